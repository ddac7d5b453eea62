//! The catalog functions. Each takes values and returns one; the SQL engine calls it for each row.

mod acl_items;
mod addresses;
mod descriptions;
mod index_properties;
mod records;
mod rights;
mod sizes;

use crate::builtins;
use crate::definitions::Defaults;
use crate::objects::ClassKind;
use crate::snapshot::Catalog;
use descriptions as describe;
use model::DatabaseId;
use model::{Code, Error, Result, Value};
use postgres::types::Type;

const BOOL: Type = Type::BOOL;
const CLASS: Type = Type::REGCLASS;
const INT4: Type = Type::INT4;
const INT8: Type = Type::INT8;
const NAME: Type = Type::NAME;
const OID: Type = Type::OID;
const TEXT: Type = Type::TEXT;
const TREE: Type = Type::PG_NODE_TREE;

/// The size of a `name` in PostgreSQL.
const NAME_BYTES: usize = 64;

type Signatures = &'static [&'static [Type]];

#[derive(Debug)]
pub struct Function {
    pub name: &'static str,
    /// The types of the parameters of each overload.
    pub signatures: Signatures,
    pub returns: Type,
    run: fn(&Call<'_>) -> Result<Value>,
}

const fn function(
    name: &'static str,
    signatures: Signatures,
    returns: Type,
    run: fn(&Call<'_>) -> Result<Value>,
) -> Function {
    Function { name, signatures, returns, run }
}

const BY_OID: Signatures = &[&[OID]];
const BY_TEXT: Signatures = &[&[TEXT]];
const BY_CLASS: Signatures = &[&[CLASS]];
const MAYBE_PRETTY: Signatures = &[&[OID], &[OID, BOOL]];
/// An optional role, an object and a list of privileges. Roles and objects are names or OIDs.
const OF_PRIVILEGES: Signatures = &[&[TEXT, TEXT], &[OID, TEXT], &[NAME, TEXT, TEXT], &[NAME, OID, TEXT]];
const OF_COLUMN_PRIVILEGES: Signatures = &[&[TEXT, TEXT, TEXT], &[NAME, TEXT, TEXT, TEXT]];
/// A catalog, an OID in it, and the number of a column or 0.
const BY_ADDRESS: Signatures = &[&[OID, OID, INT4]];

/// The functions whose results have several columns. They return the text of a record, or of an array of records.
pub static RECORD_FUNCTIONS: &[Function] = &[
    function("aclexplode", &[&[Type::ACLITEM_ARRAY]], TEXT, acl_items::explode),
    function("pg_get_object_address", &[&[TEXT, Type::TEXT_ARRAY, Type::TEXT_ARRAY]], TEXT, addresses::address),
    function("pg_identify_object", BY_ADDRESS, TEXT, addresses::identify),
    function("pg_identify_object_as_address", BY_ADDRESS, TEXT, addresses::names),
];

/// `name[n]`, which has no name in SQL.
pub static NAME_SUBSCRIPT: Function = function("name_subscript", &[&[NAME, INT4]], Type::CHAR, byte_of_name);

pub static FUNCTIONS: &[Function] = &[
    function("acldefault", &[&[Type::CHAR, OID]], Type::ACLITEM_ARRAY, |call| {
        found(call.catalog.default_acl(call.text(0)?, call.oid(1)?)?)
    }),
    function("col_description", &[&[OID, INT4]], TEXT, describe::column_comment),
    function("format_type", &[&[OID, INT4]], TEXT, describe::format_type),
    function("getdatabaseencoding", &[&[]], NAME, |_| found("UTF8")),
    function("has_any_column_privilege", OF_PRIVILEGES, BOOL, rights::has_any_column_privilege),
    function("has_column_privilege", OF_COLUMN_PRIVILEGES, BOOL, rights::has_column_privilege),
    function("has_database_privilege", OF_PRIVILEGES, BOOL, rights::has_database_privilege),
    function("has_foreign_data_wrapper_privilege", OF_PRIVILEGES, BOOL, |call| {
        rights::has_superusers_privilege(call, "pg_foreign_data_wrapper", "foreign-data wrapper", "USAGE")
    }),
    function("has_function_privilege", OF_PRIVILEGES, BOOL, rights::has_function_privilege),
    function("has_language_privilege", OF_PRIVILEGES, BOOL, rights::has_language_privilege),
    function("has_parameter_privilege", &[&[TEXT, TEXT], &[NAME, TEXT, TEXT]], BOOL, rights::has_parameter_privilege),
    function("has_schema_privilege", OF_PRIVILEGES, BOOL, rights::has_schema_privilege),
    function("has_sequence_privilege", OF_PRIVILEGES, BOOL, rights::has_sequence_privilege),
    function("has_server_privilege", OF_PRIVILEGES, BOOL, |call| {
        rights::has_superusers_privilege(call, "pg_foreign_server", "server", "USAGE")
    }),
    function("has_table_privilege", OF_PRIVILEGES, BOOL, rights::has_table_privilege),
    function("has_tablespace_privilege", OF_PRIVILEGES, BOOL, |call| {
        rights::has_superusers_privilege(call, "pg_tablespace", "tablespace", "CREATE")
    }),
    function("has_type_privilege", OF_PRIVILEGES, BOOL, rights::has_type_privilege),
    function("makeaclitem", &[&[OID, OID, TEXT, BOOL]], Type::ACLITEM, acl_items::make),
    function("obj_description", &[&[OID], &[OID, NAME]], TEXT, describe::object_comment),
    function("oidvectortypes", &[&[Type::OIDVECTOR]], TEXT, describe::oid_vector_types),
    function("pg_char_to_encoding", &[&[NAME]], INT4, encoding_number),
    function("pg_collation_is_visible", BY_OID, BOOL, |call| is_among(call, builtins::COLLATIONS.map(|(oid, _)| oid))),
    function("pg_column_is_updatable", &[&[CLASS, Type::INT2, BOOL]], BOOL, is_column_updatable),
    function("pg_conversion_is_visible", BY_OID, BOOL, no_such_object),
    function("pg_database_size", &[&[NAME], &[OID]], INT8, sizes::database_size),
    function("pg_describe_object", BY_ADDRESS, TEXT, addresses::describe),
    function("pg_encoding_to_char", &[&[INT4]], NAME, encoding_name),
    function("pg_function_is_visible", BY_OID, BOOL, is_function_visible),
    function("pg_get_constraintdef", MAYBE_PRETTY, TEXT, describe::constraint_definition),
    function("pg_get_expr", &[&[TREE, OID], &[TREE, OID, BOOL]], TEXT, describe::expression_definition),
    function("pg_get_function_arguments", BY_OID, TEXT, |call| describe::routine_parameters(call, Defaults::Shown)),
    function("pg_get_function_identity_arguments", BY_OID, TEXT, |call| {
        describe::routine_parameters(call, Defaults::Omitted)
    }),
    function("pg_get_function_result", BY_OID, TEXT, describe::routine_result),
    // Bodies are stored as strings, for which PostgreSQL returns NULL too.
    function("pg_get_function_sqlbody", BY_OID, TEXT, describe::standard_body),
    function("pg_get_functiondef", BY_OID, TEXT, describe::routine_definition),
    function("pg_get_indexdef", &[&[OID], &[OID, INT4, BOOL]], TEXT, describe::index_definition),
    function("pg_get_partition_constraintdef", BY_OID, TEXT, no_such_object),
    function("pg_get_partkeydef", BY_OID, TEXT, no_such_object),
    function("pg_get_ruledef", MAYBE_PRETTY, TEXT, describe::rule_definition),
    function("pg_get_serial_sequence", &[&[TEXT, TEXT]], TEXT, describe::serial_sequence),
    function("pg_get_statisticsobjdef", BY_OID, TEXT, no_such_object),
    function("pg_get_statisticsobjdef_columns", BY_OID, TEXT, no_such_object),
    function("pg_get_triggerdef", MAYBE_PRETTY, TEXT, describe::trigger_definition),
    function("pg_get_userbyid", BY_OID, NAME, describe::user_name),
    function(
        "pg_get_viewdef",
        &[&[OID], &[TEXT], &[OID, BOOL], &[TEXT, BOOL], &[OID, INT4]],
        TEXT,
        describe::view_definition,
    ),
    function("pg_has_role", OF_PRIVILEGES, BOOL, rights::has_role),
    function("pg_index_column_has_property", &[&[CLASS, INT4, TEXT]], BOOL, index_properties::of_column),
    function("pg_index_has_property", &[&[CLASS, TEXT]], BOOL, index_properties::of_index),
    function("pg_indexam_has_property", &[&[OID, TEXT]], BOOL, index_properties::of_method),
    function("pg_indexes_size", BY_CLASS, INT8, sizes::indexes_size),
    function("pg_is_other_temp_schema", BY_OID, BOOL, |call| {
        let (catalog, oid) = (call.catalog, call.oid(0)?);
        found(catalog.schema_name(oid).is_some_and(|name| catalog.is_other_temporary_schema(name)))
    }),
    function("pg_is_wal_replay_paused", &[&[]], BOOL, |_| found(false)),
    function("pg_my_temp_schema", &[&[]], OID, |call| {
        found(call.catalog.schema_oid(model::temporary::ALIAS).unwrap_or(0))
    }),
    function("pg_opclass_is_visible", BY_OID, BOOL, |call| is_among(call, builtins::OPERATOR_CLASSES.map(|c| c.1))),
    function("pg_operator_is_visible", BY_OID, BOOL, no_such_object),
    function("pg_opfamily_is_visible", BY_OID, BOOL, |call| is_among(call, builtins::OPERATOR_FAMILIES.map(|f| f.0))),
    function("pg_relation_is_publishable", BY_CLASS, BOOL, is_users_table),
    function("pg_relation_is_updatable", &[&[CLASS, BOOL]], INT4, supported_writes),
    function("pg_relation_size", &[&[CLASS], &[CLASS, TEXT]], INT8, sizes::relation_size),
    function("pg_size_pretty", &[&[INT8]], TEXT, sizes::size_pretty),
    // Scans are not counted, so there is no result for any object.
    function("pg_stat_get_numscans", BY_OID, INT8, no_such_object),
    function("pg_statistics_obj_is_visible", BY_OID, BOOL, no_such_object),
    function("pg_table_is_visible", BY_OID, BOOL, is_class_visible),
    function("pg_table_size", BY_CLASS, INT8, sizes::relation_size),
    function("pg_tablespace_location", BY_OID, TEXT, tablespace_location),
    function("pg_total_relation_size", BY_CLASS, INT8, sizes::total_relation_size),
    function("pg_ts_config_is_visible", BY_OID, BOOL, no_such_object),
    function("pg_ts_dict_is_visible", BY_OID, BOOL, no_such_object),
    function("pg_ts_parser_is_visible", BY_OID, BOOL, no_such_object),
    function("pg_ts_template_is_visible", BY_OID, BOOL, no_such_object),
    function("pg_type_is_visible", BY_OID, BOOL, is_type_visible),
    // No table has policies.
    function("row_security_active", &[&[OID], &[TEXT]], BOOL, |call| call.class(0).and_then(|_| found(false))),
    // Roles, databases and tablespaces cannot have comments.
    function("shobj_description", &[&[OID, NAME]], TEXT, shared_description),
    function("to_regclass", BY_TEXT, CLASS, |call| find(call, CLASS)),
    function("to_regnamespace", BY_TEXT, Type::REGNAMESPACE, |call| find(call, Type::REGNAMESPACE)),
    function("to_regproc", BY_TEXT, Type::REGPROC, |call| find(call, Type::REGPROC)),
    function("to_regprocedure", BY_TEXT, Type::REGPROCEDURE, |call| find(call, Type::REGPROCEDURE)),
    function("to_regrole", BY_TEXT, Type::REGROLE, |call| find(call, Type::REGROLE)),
    function("to_regtype", BY_TEXT, Type::REGTYPE, |call| find(call, Type::REGTYPE)),
];

fn shared_description(call: &Call<'_>) -> Result<Value> {
    let (oid, is_database) = (call.oid(0)?, call.text(1)? == "pg_database");
    let database =
        call.catalog.state.access.databases().find(|it| is_database && postgres::oids::of_database(it.id) == oid);
    found(database.and_then(|it| it.comment.as_deref()))
}

impl Function {
    /// Calls the function with as many arguments as one of its signatures has.
    ///
    /// Errors: `WrongType`, `Argument`; those for the name of an object that does not exist.
    pub fn call(&self, catalog: &Catalog, arguments: &[Value]) -> Result<Value> {
        // Only the modifier of `format_type` may be NULL.
        let required = if self.name == "format_type" { 1 } else { arguments.len() };
        if arguments.iter().take(required).any(Value::is_null) {
            return Ok(Value::Null);
        }
        let run = |catalog| (self.run)(&Call { function: self, catalog, arguments });
        let Some(earlier) = catalog.earlier.as_deref() else { return run(catalog) };
        match self.name {
            "col_description" | "obj_description" | "shobj_description" => run(earlier),
            // A definition must agree with the rows of the snapshot, unless its object is newer.
            name if name == "format_type" || name.starts_with("pg_get_") => {
                run(earlier).ok().filter(|value| !describe::is_unknown(value)).map_or_else(|| run(catalog), Ok)
            }
            _ => run(catalog),
        }
    }
}

/// The arguments of a call. A literal has no type yet, so a string is accepted for any parameter.
struct Call<'a> {
    function: &'a Function,
    catalog: &'a Catalog,
    arguments: &'a [Value],
}

impl Call<'_> {
    fn wrong_type(&self) -> Error {
        Error::new(Code::WrongType, format!("function \"{}\" does not take values of these types", self.function.name))
    }

    fn text(&self, at: usize) -> Result<&str> {
        match self.arguments.get(at) {
            Some(Value::Text(text)) => Ok(text),
            _ => Err(self.wrong_type()),
        }
    }

    /// The elements of an array.
    fn texts(&self, at: usize) -> Result<Vec<&str>> {
        let Some(Value::Array(items)) = self.arguments.get(at) else { return Err(self.wrong_type()) };
        let texts = items.iter().map(|item| if let Value::Text(text) = item { Some(text.as_str()) } else { None });
        let message =
            || format!("function \"{}\" takes only arrays of one dimension without NULLs", self.function.name);
        texts.collect::<Option<_>>().ok_or_else(|| Error::new(Code::Argument, message()))
    }

    fn integer(&self, at: usize) -> Result<i64> {
        match self.arguments.get(at) {
            Some(Value::Integer(number)) => Ok(*number),
            // Decimals are accepted because `sum` returns one, as in `pg_size_pretty(sum(size))`.
            Some(value @ (Value::Text(_) | Value::Decimal(_))) => {
                match model::text::assignment_cast(value.clone(), model::ColumnType::BigInt)? {
                    Value::Integer(number) => Ok(number),
                    _ => Err(self.wrong_type()),
                }
            }
            _ => Err(self.wrong_type()),
        }
    }

    /// A flag that is false if it is missing.
    fn flag(&self, at: usize) -> Result<bool> {
        match self.arguments.get(at) {
            None => Ok(false),
            Some(Value::Boolean(flag)) => Ok(*flag),
            Some(Value::Text(text)) => Ok(model::text::read(text, model::ColumnType::Boolean)? == Value::Boolean(true)),
            _ => Err(self.wrong_type()),
        }
    }

    fn oid(&self, at: usize) -> Result<u32> {
        self.object(at, OID)
    }

    /// An OID, or the name of an object if `ty` is `regclass` or one of its kin.
    fn object(&self, at: usize, ty: Type) -> Result<u32> {
        debug_assert!(ty == OID || ty.is_oid_alias());
        match self.arguments.get(at) {
            Some(Value::Text(text)) => self.catalog.read_oid(text, ty),
            _ => crate::casts::oid_of_number(self.integer(at)?),
        }
    }

    fn class(&self, at: usize) -> Result<Option<&crate::objects::Class>> {
        Ok(self.catalog.class(self.object(at, CLASS)?))
    }

    /// The database whose OID or name an argument is; None for an unknown OID.
    ///
    /// Errors: `InvalidStatement` for an unknown name.
    fn database(&self, at: usize) -> Result<Option<DatabaseId>> {
        if let Some(Value::Text(name)) = self.arguments.get(at) {
            let found = self.catalog.state.database_named(name);
            return found.map(Some).map_err(|error| Error { code: Code::InvalidStatement, ..error });
        }
        let oid = self.oid(at)?;
        Ok(self.catalog.state.database_ids().into_iter().find(|id| postgres::oids::of_database(*id) == oid))
    }
}

fn found(value: impl crate::rows::IntoValue) -> Result<Value> {
    Ok(value.value())
}

/// Returns NULL, for the kinds of objects that picodata lacks. PostgreSQL does that for an OID that no object has.
fn no_such_object(call: &Call<'_>) -> Result<Value> {
    call.oid(0).map(|_| Value::Null)
}

fn is_among(call: &Call<'_>, oids: impl IntoIterator<Item = u32>) -> Result<Value> {
    let oid = call.oid(0)?;
    found(oids.into_iter().find(|known| *known == oid).map(|_| true))
}

/// Implements `name[n]`. In PostgreSQL a name is an array of bytes that counts from 0, and is filled with zeros.
fn byte_of_name(call: &Call<'_>) -> Result<Value> {
    let (name, at) = (call.text(0)?, usize::try_from(call.integer(1)?).ok());
    found(at.and_then(|at| match name.as_bytes().get(at) {
        Some(byte) if byte.is_ascii() => Some(char::from(*byte).to_string()),
        Some(byte) => Some(format!("\\{byte:o}")),
        None => (at < NAME_BYTES).then(String::new),
    }))
}

fn is_class_visible(call: &Call<'_>) -> Result<Value> {
    found(call.catalog.class(call.oid(0)?).map(|class| call.catalog.is_visible(class)))
}

fn is_type_visible(call: &Call<'_>) -> Result<Value> {
    let (catalog, oid) = (call.catalog, call.oid(0)?);
    found(match (catalog.class_of_row_type(oid), catalog.user_type_name(Type(oid))) {
        (Some((class, _)), _) => Some(catalog.is_visible(class)),
        (None, Some(stored)) => Some(catalog.is_type_visible(stored)),
        (None, None) => catalog.type_name(oid, None).map(|_| true),
    })
}

fn is_function_visible(call: &Call<'_>) -> Result<Value> {
    let (catalog, oid) = (call.catalog, call.oid(0)?);
    let own = catalog.objects().routines.get(&oid).map(|routine| catalog.is_routine_visible(routine.sql_name()));
    found(own.or_else(|| catalog.signature(oid).map(|_| true)))
}

fn is_users_table(call: &Call<'_>) -> Result<Value> {
    found(call.class(0)?.map(|class| matches!(class.kind, ClassKind::Table(_))))
}

/// Implements `pg_column_is_updatable`. Views and the catalog are read-only, and views have no triggers for the last
/// argument to include. As in PostgreSQL, the table need not have a column of that number.
fn is_column_updatable(call: &Call<'_>) -> Result<Value> {
    let (class, number, _with_triggers) = (call.class(0)?, call.integer(1)?, call.flag(2)?);
    found(number > 0 && class.is_some_and(|class| matches!(class.kind, ClassKind::Table(_))))
}

/// Implements `pg_relation_is_updatable`, which has a bit for each of UPDATE, INSERT and DELETE.
fn supported_writes(call: &Call<'_>) -> Result<Value> {
    const ALL_WRITES: i32 = 4 | 8 | 16;
    let (class, _with_triggers) = (call.class(0)?, call.flag(1)?);
    found(if class.is_some_and(|class| matches!(class.kind, ClassKind::Table(_))) { ALL_WRITES } else { 0 })
}

fn find(call: &Call<'_>, ty: Type) -> Result<Value> {
    found(call.catalog.find_oid(call.text(0)?, ty)?)
}

/// The default tablespaces have no location of their own.
fn tablespace_location(call: &Call<'_>) -> Result<Value> {
    let oid = call.oid(0)?;
    found((oid == 0 || builtins::TABLESPACES.iter().any(|(known, _)| *known == oid)).then_some(""))
}

fn encoding_name(call: &Call<'_>) -> Result<Value> {
    let number = usize::try_from(call.integer(0)?).ok();
    found(number.and_then(|number| builtins::ENCODINGS.split(' ').nth(number)).unwrap_or(""))
}

fn encoding_number(call: &Call<'_>) -> Result<Value> {
    let plain = |name: &str| name.replace(|c: char| !c.is_ascii_alphanumeric(), "").to_ascii_uppercase();
    let wanted = plain(call.text(0)?);
    found(builtins::ENCODINGS.split(' ').position(|name| plain(name) == wanted).map_or(-1, |at| at as i32))
}
