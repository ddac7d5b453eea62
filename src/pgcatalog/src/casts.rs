//! Conversions to and from the types of the catalog. A value of `regclass` and its kin is an OID that is read and
//! printed as the name of its object.

use crate::names::{identifier, parse_qualified};
use crate::objects::Class;
use crate::snapshot::Catalog;
use crate::{builtins, definitions, relations};
use model::{Code, Error, Result, Value};
use postgres::oids;
use postgres::types::Type;

fn invalid_syntax(ty: Type, text: &str) -> Error {
    Error::precise(Code::WrongType, "22P02", format!("invalid input syntax for type {ty}: \"{text}\""))
}

/// Errors: `ValueOutOfRange`. As in PostgreSQL, a negative 32-bit integer wraps around.
pub(crate) fn oid_of_number(number: i64) -> Result<u32> {
    let oid = u32::try_from(number).or_else(|_| i32::try_from(number).map(i32::cast_unsigned));
    oid.map_err(|_| Error::new(Code::ValueOutOfRange, "OID out of range"))
}

/// Parses an OID that is written as a number.
///
/// Errors: `WrongType`, `ValueOutOfRange`.
fn parse_oid(text: &str) -> Result<u32> {
    oid_of_number(text.trim().parse().map_err(|_| invalid_syntax(Type::OID, text))?)
}

/// The error for the name of an object that does not exist.
pub(crate) fn no_such_object(ty: Type, name: &str) -> Error {
    let (code, sqlstate, kind) = match ty {
        Type::REGCLASS => (Code::NoSuchTable, "42P01", "relation"),
        Type::REGTYPE => (Code::InvalidStatement, "42704", "type"),
        Type::REGNAMESPACE => (Code::InvalidStatement, "3F000", "schema"),
        Type::REGROLE => (Code::NoSuchRole, "42704", "role"),
        _ => (Code::NoSuchFunction, "42883", "function"),
    };
    Error::precise(code, sqlstate, format!("{kind} \"{name}\" does not exist"))
}

impl Catalog {
    /// Converts a value. One of the types belongs to the catalog; the other may be TEXT, an integer or an array of them.
    ///
    /// Errors: `WrongType`, `ValueOutOfRange`; those of `no_such_object`.
    pub fn cast(&self, value: Value, from: Type, to: Type) -> Result<Value> {
        let is_oid = to == Type::OID || to == Type::XID || to.is_oid_alias();
        let each = |items: Vec<Value>, to: Type| {
            let from = from.element().unwrap_or(from);
            let cast = |item: Value| match item {
                Value::Array(_) => self.cast(item, from, to.array().unwrap_or(to)),
                item => self.cast(item, from, to),
            };
            items.into_iter().map(cast).collect::<Result<Vec<_>>>().map(Value::Array)
        };
        let cannot = || Error::precise(Code::WrongType, "42846", format!("cannot cast to type {to}"));
        Ok(match (value, to.element()) {
            (Value::Null, _) => Value::Null,
            (Value::Array(items), Some(to)) => each(items, to)?,
            (Value::Array(items), None) if from.is_vector() && !is_oid => {
                Value::Text(items.iter().map(Value::to_string).collect::<Vec<_>>().join(" "))
            }
            (Value::Text(text), Some(item)) if to.is_vector() => {
                each(text.split_whitespace().map(|word| Value::Text(word.to_owned())).collect(), item)?
            }
            (Value::Integer(number), None) if is_oid => Value::Integer(oid_of_number(number)?.into()),
            (Value::Text(text), None) if is_oid => Value::Integer(self.read_oid(&text, to)?.into()),
            (value @ (Value::Integer(_) | Value::Text(_)), None) if to == Type::INT2 => {
                model::text::assignment_cast(value, model::ColumnType::SmallInt)?
            }
            (Value::Integer(oid), None) if from.is_oid_alias() => {
                Value::Text(self.print_oid(oid_of_number(oid)?, from))
            }
            (Value::Integer(code @ 1..128), None) if to == Type::CHAR => Value::Text(char::from(code as u8).into()),
            (Value::Integer(number), None) if to != Type::CHAR => Value::Text(number.to_string()),
            (Value::Text(text), None) if to == Type::CHAR => Value::Text(text.chars().take(1).collect()),
            (text @ Value::Text(_), None) => text,
            _ => return Err(cannot()),
        })
    }

    /// Reads a number, or the name of an object of the kind that `ty` stands for.
    pub(crate) fn read_oid(&self, text: &str, ty: Type) -> Result<u32> {
        match text {
            _ if !ty.is_oid_alias() || !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit()) => parse_oid(text),
            "-" => Ok(0),
            _ => self.find_oid(text, ty)?.ok_or_else(|| no_such_object(ty, &text.replace('"', ""))),
        }
    }

    /// Looks up the name of an object of the kind that `ty` stands for.
    ///
    /// Errors: `InvalidStatement` for a text that is no name.
    pub(crate) fn find_oid(&self, text: &str, ty: Type) -> Result<Option<u32>> {
        match ty {
            Type::REGTYPE => return Ok(self.find_type(text)),
            Type::REGPROCEDURE => return self.find_signature(text),
            _ => {}
        }
        let parts = parse_qualified(text)?;
        let (schema, name) = match &parts[..] {
            [name] => (None, name),
            [schema, name] => (Some(schema.as_str()), name),
            [database, schema, name]
                if self.state.database_named(database).is_ok_and(|id| id == self.state.database()) =>
            {
                (Some(schema.as_str()), name)
            }
            _ => return Ok(None),
        };
        Ok(match (ty, schema) {
            (Type::REGCLASS, None) => self.visible_class(name).map(|class| class.oid),
            (Type::REGCLASS, Some(schema)) => {
                self.schema_oid(schema).and_then(|oid| self.objects().class_named(oid, name)).map(|class| class.oid)
            }
            (Type::REGNAMESPACE, None) => self.schema_oid(name),
            (Type::REGROLE, None) => self.roles().find(|role| role.name == *name).map(|role| oids::of_role(role.id)),
            (Type::REGPROC, _) if schema != Some(relations::PG_CATALOG) && self.is_overloaded(name) => {
                let message = format!("more than one function is named \"{name}\"");
                let error = Error::precise(Code::InvalidStatement, model::sqlstate::AMBIGUOUS_FUNCTION, message);
                return Err(error.with_hint("use regprocedure, with the types of the parameters"));
            }
            (Type::REGPROC, _) => self.procedures_named(schema, name).next(),
            _ => None,
        })
    }

    fn procedures_named<'a>(&self, schema: Option<&'a str>, name: &'a str) -> impl Iterator<Item = u32> + 'a {
        let is_in = move |wanted: &str| schema.is_none_or(|schema| schema == wanted);
        let candidates = self.candidates(schema, name);
        let own = candidates.iter().flat_map(|stored| self.state.schema.routines_named(stored));
        let own: Vec<u32> = own.map(|routine| oids::of_routine(routine.id)).collect();
        let builtin =
            builtins::PROCEDURES.iter().filter(move |known| known.name == name && is_in(relations::PG_CATALOG));
        builtin.map(|procedure| procedure.oid).chain(own)
    }

    fn is_overloaded(&self, name: &str) -> bool {
        self.state.schema.routines_named(name).len() > 1
    }

    /// Looks up a text such as `f(integer, text)`.
    fn find_signature(&self, text: &str) -> Result<Option<u32>> {
        let parts = text.trim_end().strip_suffix(')').and_then(|text| text.split_once('('));
        let (name, list) = parts.ok_or_else(|| invalid_syntax(Type::REGPROCEDURE, text))?;
        let names = list.split(',').filter(|_| !list.trim().is_empty());
        let types: Option<Vec<Type>> = names.map(|name| self.find_type(name).map(Type)).collect();
        // A parameter that was declared VARCHAR without a length is stored as TEXT.
        let as_text = |types: Vec<Type>| {
            Vec::from_iter(types.into_iter().map(|ty| if ty == Type::VARCHAR { Type::TEXT } else { ty }))
        };
        let types = types.map(as_text);
        let parts = parse_qualified(name)?;
        let Some((name, before)) = parts.split_last() else { return Ok(None) };
        let mut candidates = self.procedures_named(before.last().map(String::as_str), name);
        Ok(candidates.find(|oid| self.signature(*oid).is_some_and(|(_, known)| Some(as_text(known)) == types)))
    }

    /// The name and the parameter types of a routine.
    pub(crate) fn signature(&self, oid: u32) -> Option<(&str, Vec<Type>)> {
        let Some(routine) = self.objects().routines.get(&oid) else {
            return builtins::find_procedure(oid).map(|procedure| (&*procedure.name, procedure.parameters.to_vec()));
        };
        Some((routine.sql_name(), definitions::input_types(self, routine)))
    }

    fn find_type(&self, text: &str) -> Option<u32> {
        let row_type = || {
            let (name, is_array) = text.trim_end().strip_suffix("[]").map_or((text, false), |name| (name, true));
            let (row, array) = self.class(self.find_oid(name, Type::REGCLASS).ok()??)?.row_types()?;
            Some(if is_array { array } else { row })
        };
        builtin_type(text).or_else(|| self.find_user_type(text)).map(|ty| ty.0).or_else(row_type)
    }

    /// Returns the table or view whose row type has this OID, and whether the OID is that of the array type.
    pub(crate) fn class_of_row_type(&self, oid: u32) -> Option<(&Class, bool)> {
        let (_, class) = self.objects().classes.range(..oid).next_back()?;
        class.row_types().filter(|(row, array)| [*row, *array].contains(&oid)).map(|(_, array)| (class, oid == array))
    }

    /// The SQL name of a type, with its modifier if it has one.
    pub(crate) fn type_name(&self, oid: u32, modifier: Option<i32>) -> Option<String> {
        match self.class_of_row_type(oid) {
            Some((class, is_array)) => Some(self.class_name(class) + if is_array { "[]" } else { "" }),
            None if self.user_type_name(Type(oid)).is_some() => Some(self.sql_name(Type(oid))),
            None => {
                Type(oid).info().map(|info| modifier.map_or_else(|| info.sql_name.to_owned(), |of| info.ty.format(of)))
            }
        }
    }

    /// Prints the name of a built-in function or a routine.
    fn procedure_name(&self, oid: u32, name: &str) -> String {
        if self.objects().routines.contains_key(&oid) { self.routine_name(name) } else { identifier(name) }
    }

    /// Prints the name of an object, or the OID if there is none.
    pub(crate) fn print_oid(&self, oid: u32, ty: Type) -> String {
        let name = match ty {
            _ if oid == 0 => Some("-".to_owned()),
            Type::REGCLASS => self.class(oid).map(|class| self.class_name(class)),
            Type::REGTYPE => self.type_name(oid, None),
            Type::REGNAMESPACE => self.schema_name(oid).map(identifier),
            Type::REGROLE => self.role(oid).map(|role| identifier(&role.name)),
            Type::REGPROC => self.signature(oid).map(|(name, _)| self.procedure_name(oid, name)),
            _ => self.signature(oid).map(|(name, types)| {
                format!(
                    "{}({})",
                    self.procedure_name(oid, name),
                    types
                        .iter()
                        .map(|ty| self.type_name(ty.0, None).unwrap_or_else(|| self.sql_name(*ty)))
                        .collect::<Vec<_>>()
                        .join(",")
                )
            }),
        };
        name.unwrap_or_else(|| oid.to_string())
    }
}

/// Looks up a type as SQL writes it, such as `pg_catalog.int4`, `VARCHAR(10)[]` or `"char"`.
fn builtin_type(text: &str) -> Option<Type> {
    let (text, is_array) = text.trim().strip_suffix("[]").map_or((text.trim(), false), |element| (element, true));
    let plain = match text.split_once('(') {
        Some((before, rest)) => format!("{before} {}", rest.split_once(')')?.1),
        None => text.to_owned(),
    };
    let plain = plain.split_whitespace().inspect(|_| model::budget::checkpoint()).collect::<Vec<_>>().join(" ");
    let by_catalog_name = |name: &str| postgres::types::TYPES.iter().find(|info| info.name == name).map(|info| info.ty);
    let ty = match parse_qualified(&plain).as_deref() {
        Ok([schema, name]) if schema == relations::PG_CATALOG => by_catalog_name(name),
        Ok([name]) if plain.starts_with('"') => by_catalog_name(name),
        _ if plain.eq_ignore_ascii_case("char") => Some(Type::BPCHAR),
        _ => Type::by_name(&plain.to_ascii_lowercase()),
    }?;
    if is_array { ty.array() } else { Some(ty) }
}
