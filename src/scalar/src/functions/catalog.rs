//! The functions and casts of PostgreSQL's catalog. The executor supplies the bodies of those that read it.

use super::arrays::Array;
use crate::Base;
use crate::call::{Body, Call, IntoValue, body, from_value};
use crate::errors::out_of_range;
use crate::table::CastContext::{Assignment, Implicit};
use crate::table::{Kind, Table, Volatility};
use model::{Result, Value};

const OID_ALIASES: [&str; 6] = ["regclass", "regnamespace", "regproc", "regprocedure", "regrole", "regtype"];

/// Names, the parameters of each overload with semicolons between them, and the result.
type Family = (&'static str, &'static str, &'static str);

const IMMUTABLE: [Family; 3] = [
    ("acldefault", "\"char\", oid", "aclitem[]"),
    ("makeaclitem", "oid, oid, text, bool", "aclitem"),
    ("pg_size_pretty", "int8;numeric", "text"),
];

/// The parameters of the functions that take the address of an object.
const ADDRESS: &str = "classid oid, objid oid, objsubid int4";

const STABLE: [Family; 33] = [
    ("aclexplode", "acl aclitem[]", "SETOF (grantor oid, grantee oid, privilege_type text, is_grantable bool)"),
    ("col_description", "oid, int4", "text"),
    ("getdatabaseencoding", "", "name"),
    ("has_parameter_privilege", "text, text;name, text, text;oid, text, text", "bool"),
    ("obj_description", "oid;oid, name", "text"),
    ("oidvectortypes", "oidvector", "text"),
    ("pg_char_to_encoding", "name", "int4"),
    ("pg_column_is_updatable", "regclass, int2, bool", "bool"),
    ("pg_describe_object", "oid, oid, int4", "text"),
    ("pg_encoding_to_char", "int4", "name"),
    ("pg_get_constraintdef pg_get_ruledef pg_get_triggerdef", "oid;oid, bool", "text"),
    ("pg_get_expr", "pg_node_tree, oid;pg_node_tree, oid, bool", "text"),
    ("pg_get_function_arguments pg_get_function_identity_arguments pg_get_function_result", "oid", "text"),
    ("pg_get_function_sqlbody pg_get_functiondef", "oid", "text"),
    ("pg_get_indexdef", "oid;oid, int4, bool", "text"),
    (
        "pg_get_object_address",
        "type text, object_names text[], object_args text[]",
        "(classid oid, objid oid, objsubid int4)",
    ),
    ("pg_get_partition_constraintdef pg_get_partkeydef", "oid", "text"),
    ("pg_get_statisticsobjdef pg_get_statisticsobjdef_columns pg_tablespace_location", "oid", "text"),
    ("pg_get_serial_sequence", "text, text", "text"),
    ("pg_get_userbyid", "oid", "name"),
    ("pg_get_viewdef", "oid;oid, bool;oid, int4;text;text, bool", "text"),
    ("pg_identify_object", ADDRESS, "(type text, schema text, name text, identity text)"),
    ("pg_identify_object_as_address", ADDRESS, "(type text, object_names text[], object_args text[])"),
    ("pg_index_column_has_property", "regclass, int4, text", "bool"),
    ("pg_index_has_property", "regclass, text", "bool"),
    ("pg_indexam_has_property", "oid, text", "bool"),
    ("pg_is_other_temp_schema", "oid", "bool"),
    ("pg_my_temp_schema", "", "oid"),
    ("pg_relation_is_publishable", "regclass", "bool"),
    ("pg_relation_is_updatable", "regclass, bool", "int4"),
    ("pg_stat_get_numscans", "oid", "int8"),
    ("row_security_active", "oid;text", "bool"),
    ("shobj_description", "oid, name", "text"),
];

const VOLATILE: [Family; 4] = [
    ("pg_database_size", "name;oid", "int8"),
    ("pg_indexes_size pg_table_size pg_total_relation_size", "regclass", "int8"),
    ("pg_is_wal_replay_paused", "", "bool"),
    ("pg_relation_size", "regclass;regclass, text", "int8"),
];

/// Each has a function `pg_…_is_visible`.
const KINDS_IN_SCHEMAS: &str = "collation conversion function opclass operator opfamily statistics_obj table \
    ts_config ts_dict ts_parser ts_template type";
/// Each has a function `has_…_privilege`.
const KINDS_WITH_PRIVILEGES: &str =
    "any_column database foreign_data_wrapper function language schema sequence server table tablespace type";

pub(super) fn register(table: &mut Table) {
    declare_functions(table);
    add_casts(table);
    add_vectors(table);
    table.declare(Kind::Syntax, "object_names(any) -> any").stable();
    table.declare(Kind::Syntax, "objects_named(any) -> any").stable();
    table.declare(Kind::Syntax, "name_subscript(name, int4) -> \"char\"");

    let (equal, unequal): (Body, Body) = (body!(|a: &Value, b: &Value| a == b), body!(|a: &Value, b: &Value| a != b));
    for operands in ["xid, xid", "xid, int4", "int2vector, int2vector", "oidvector, oidvector"] {
        table.operator(&format!("=({operands}) -> bool"), equal);
        table.operator(&format!("<>({operands}) -> bool"), unequal);
    }
    table.operator("=(aclitem, aclitem) -> bool", equal);

    let options = "pg_options_to_table(options_array text[]) -> SETOF (option_name text, option_value text)";
    table.function(options, body!(|array| split_options(array)?)).stable();
    // There are no partitions.
    let ancestors = "pg_partition_ancestors(partitionid regclass) -> SETOF (relid regclass)";
    let tree = "pg_partition_tree(rootrelid regclass) -> \
        SETOF (relid regclass, parentrelid regclass, isleaf bool, level int4)";
    for signature in [ancestors, tree] {
        table.function(signature, body!(|| Value::Array(Vec::new()))).volatile();
    }
    table.function("pg_partition_root(regclass) -> regclass", body!(|| Value::Null));
    table.syntax("expand_array(anyarray) -> SETOF record", body!(|array| numbered_elements(array)));
}

fn declare_functions(table: &mut Table) {
    let mut declare = |name: &str, parameters: &str, result: &str, volatility| {
        table.declare(Kind::Function, &format!("{name}({parameters}) -> {result}")).volatility = volatility;
    };
    let groups =
        [(&IMMUTABLE[..], Volatility::Immutable), (&STABLE, Volatility::Stable), (&VOLATILE, Volatility::Volatile)];
    for (families, volatility) in groups {
        for (names, overloads, result) in families {
            for name in names.split(' ') {
                overloads.split(';').for_each(|parameters| declare(name, parameters, result, volatility));
            }
        }
    }
    for alias in OID_ALIASES {
        declare(&format!("to_{alias}"), "text", alias, Volatility::Stable);
    }
    let mut test = |name: &str, parameters: String| declare(name, &parameters, "bool", Volatility::Stable);
    for kind in KINDS_IN_SCHEMAS.split(' ') {
        test(&format!("pg_{kind}_is_visible"), "oid".to_owned());
    }
    for role in ["", "name, ", "oid, "] {
        for other in ["name", "oid"] {
            test("pg_has_role", format!("{role}{other}, text"));
        }
        for object in ["text", "oid"] {
            for kind in KINDS_WITH_PRIVILEGES.split(' ') {
                test(&format!("has_{kind}_privilege"), format!("{role}{object}, text"));
            }
            for column in ["text", "int2"] {
                test("has_column_privilege", format!("{role}{object}, {column}, text"));
            }
        }
    }
    table.declare(Kind::Function, "format_type(oid, int4) -> text").stable().called_on_null();
    // The binder replaces each call with a constant.
    table.declare(Kind::Function, "pg_typeof(any) -> regtype").stable().called_on_null();
}

fn add_casts(table: &mut Table) {
    let same: Body = body!(|it: &Value| it);
    for alias in OID_ALIASES {
        table.cast(Implicit, "oid", alias, same);
        table.cast(Implicit, alias, "oid", same);
        for ty in ["int2", "int4"] {
            table.cast(Implicit, ty, alias, body!(|it: i32| i64::from(it.cast_unsigned())));
        }
        table.cast(Implicit, "int8", alias, body!(|it| bigint_to_oid(it)?));
        table.cast(Assignment, alias, "int4", body!(|it: i64| it as i32));
        table.cast(Assignment, alias, "int8", same);
    }
    table.cast(Implicit, "regproc", "regprocedure", same);
    table.cast(Implicit, "regprocedure", "regproc", same);
    table.cast(Implicit, "pg_node_tree", "text", same);
}

fn bigint_to_oid(integer: i64) -> Result<i64> {
    u32::try_from(integer).map(i64::from).map_err(|_| out_of_range(&Base::OID.into()))
}

/// `int2vector` and `oidvector` count from 0, and have one dimension even without elements. `vector_f` is the function
/// `f` of arrays for them.
fn add_vectors(table: &mut Table) {
    let functions: [(&str, Body); 7] = [
        ("vector_subscript(int4) -> int4", body!(|it: i32| it.saturating_add(1))),
        ("vector_elements(any) -> any", body!(|it: &Value| it)),
        ("vector_array_length(VARIADIC any) -> int4", body!(|call| vector_length(call)?)),
        ("vector_array_lower(VARIADIC any) -> int4", body!(|call| vector_length(call)?.map(|_| 0_i64))),
        ("vector_array_upper(VARIADIC any) -> int4", body!(|call| vector_length(call)?.map(|length| length - 1))),
        ("vector_array_dims(VARIADIC any) -> text", body!(|it: &[Value]| format!("[0:{}]", it.len() as i64 - 1))),
        ("vector_generate_subscripts(VARIADIC any) -> SETOF int4", body!(|call| vector_subscripts(call)?)),
    ];
    for (signature, body) in functions {
        table.syntax(signature, body);
    }
}

/// Takes a vector and the number of a dimension.
fn vector_length(call: &Call<'_>) -> Result<Option<i64>> {
    let [vector, dimension, ..] = call.values else { return Ok(None) };
    let items: &[Value] = from_value(vector)?;
    Ok((**dimension == Value::Integer(1)).then_some(items.len() as i64))
}

fn vector_subscripts(call: &Call<'_>) -> Result<Vec<Value>> {
    let all = (0..vector_length(call)?.unwrap_or(0)).map(Value::Integer);
    let is_reversed = call.values.get(2).is_some_and(|it| **it == Value::Boolean(true));
    Ok(if is_reversed { all.rev().collect() } else { all.collect() })
}

/// Without `=`, the value is NULL.
fn split_options(options: Array<'_>) -> Result<Vec<Value>> {
    let row = |option: &Value| -> Result<Value> {
        let option: Option<&str> = from_value(option)?;
        let (name, value) = option.and_then(|it| it.split_once('=')).unzip();
        Ok(Value::Array(vec![name.or(option).into_value(), value.into_value()]))
    };
    options.elements().map(row).collect()
}

fn numbered_elements(array: Array<'_>) -> Vec<Value> {
    array
        .elements()
        .zip(1..)
        .map(|(element, number)| Value::Array(vec![element.clone(), Value::Integer(number)]))
        .collect()
}
