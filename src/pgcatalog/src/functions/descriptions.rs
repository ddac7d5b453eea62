//! The functions that return the definitions of objects, their names and their comments. All return NULL for an OID
//! that no object of the right kind has.

use super::{Call, found};
use crate::comments::COMMENTED_CATALOGS;
use crate::definitions::{Defaults, TextForm};
use crate::objects::{Class, ClassKind};
use crate::{builtins, definitions};
use model::{Code, Error, Generated, Result, Rights, Table, Value};
use postgres::oids;
use postgres::types::Type;

const UNKNOWN_TYPE: &str = "???";
const UNKNOWN_ROLE: &str = "unknown (OID=";

/// Whether a result says that there is no such object.
pub fn is_unknown(value: &Value) -> bool {
    value.is_null() || matches!(value, Value::Text(text) if text == UNKNOWN_TYPE || text.starts_with(UNKNOWN_ROLE))
}

fn table_of(class: Option<&Class>) -> Option<&Table> {
    match &class?.kind {
        ClassKind::Table(table) => Some(table),
        _ => None,
    }
}

/// Reads the optional argument `pretty` at this position.
fn form_argument(call: &Call<'_>, at: usize) -> Result<TextForm> {
    Ok(if call.flag(at)? { TextForm::Pretty } else { TextForm::Plain })
}

pub fn format_type(call: &Call<'_>) -> Result<Value> {
    let (oid, has_modifier) = (call.oid(0)?, call.arguments.get(1).is_some_and(|modifier| !modifier.is_null()));
    let modifier =
        if has_modifier { Some(i32::try_from(call.integer(1)?).map_err(|_| call.wrong_type())?) } else { None };
    found(match Type(oid) {
        Type(0) => "-".to_owned(),
        _ => call.catalog.type_name(oid, modifier).unwrap_or_else(|| UNKNOWN_TYPE.to_owned()),
    })
}

pub fn oid_vector_types(call: &Call<'_>) -> Result<Value> {
    let Value::Array(oids) = call.catalog.cast(call.arguments[0].clone(), Type::UNKNOWN, Type::OIDVECTOR)? else {
        return Err(call.wrong_type());
    };
    let names = oids.into_iter().map(|oid| match call.catalog.cast(oid, Type::REGTYPE, Type::TEXT)? {
        Value::Text(name) => Ok(name),
        _ => Err(call.wrong_type()),
    });
    found(names.collect::<Result<Vec<_>>>()?.join(", "))
}

pub fn user_name(call: &Call<'_>) -> Result<Value> {
    let oid = call.oid(0)?;
    found(call.catalog.role(oid).map_or_else(|| format!("{UNKNOWN_ROLE}{oid})"), |role| role.name.clone()))
}

pub fn object_comment(call: &Call<'_>) -> Result<Value> {
    let oid = call.oid(0)?;
    if call.arguments.len() > 1 {
        return found(call.catalog.object_comment(call.text(1)?, oid));
    }
    found(COMMENTED_CATALOGS.into_iter().find_map(|name| call.catalog.object_comment(name, oid)))
}

pub fn column_comment(call: &Call<'_>) -> Result<Value> {
    let (oid, number) = (call.oid(0)?, call.integer(1)?);
    if number == 0 {
        return found(call.catalog.object_comment("pg_class", oid));
    }
    found(call.catalog.class(oid).and_then(|class| call.catalog.column_comment(class, number)))
}

pub fn constraint_definition(call: &Call<'_>) -> Result<Value> {
    let (constraint, form) = (call.catalog.objects().constraints.get(&call.oid(0)?), form_argument(call, 1)?);
    let oid = call.oid(0)?;
    let of_domain = || {
        call.catalog
            .domain_checks()
            .find(|(known, ..)| *known == oid)
            .map(|(.., check)| format!("CHECK ({})", call.catalog.text_with_schemas(&check.program.text)))
    };
    let of_trigger = || {
        let is_constraint = call.catalog.objects().triggers.get(&oid)?.trigger.is_constraint;
        is_constraint.then(|| "TRIGGER".to_owned())
    };
    found(constraint.map(|it| call.catalog.constraint_text(it, form)).or_else(of_domain).or_else(of_trigger))
}

pub fn trigger_definition(call: &Call<'_>) -> Result<Value> {
    let (known, form) = (call.catalog.objects().triggers.get(&call.oid(0)?), form_argument(call, 1)?);
    found(known.map(|known| call.catalog.trigger_text(&known.table, &known.trigger, form)))
}

/// Implements `pg_get_expr`. A stored expression is SQL text already. Its pretty form is printed from the definition
/// that it came from, so that no text of a caller is ever parsed.
pub fn expression_definition(call: &Call<'_>) -> Result<Value> {
    let (catalog, text, is_pretty) = (call.catalog, call.text(0)?, call.flag(2)?);
    let table = table_of(catalog.class(call.oid(1)?)).filter(|_| is_pretty && text.contains('('));
    let pretty = table.and_then(|table| {
        let mut computed = table
            .columns
            .iter()
            .filter(|column| column.default_text.is_some() || matches!(column.generated, Some(Generated::Computed(_))));
        match computed.find(|column| catalog.default_text(table, column, TextForm::Plain).as_deref() == Some(text)) {
            Some(column) => catalog.default_text(table, column, TextForm::Pretty),
            None => {
                let program =
                    table.row_expressions().find(|it| catalog.expression_text(table, it, TextForm::Plain) == text)?;
                Some(catalog.expression_text(table, program, TextForm::Pretty))
            }
        }
    });
    found(pretty.as_deref().unwrap_or(text))
}

/// Implements `pg_get_indexdef`. With a column number other than 0, it returns only that column of the index.
pub fn index_definition(call: &Call<'_>) -> Result<Value> {
    let number = if call.arguments.len() > 1 { call.integer(1)? } else { 0 };
    let Some(Class { name, kind: ClassKind::Index(key), .. }) = call.catalog.class(call.oid(0)?) else {
        return Ok(Value::Null);
    };
    if number == 0 {
        return found(call.catalog.index_text(name, key, form_argument(call, 2)?));
    }
    let mut columns = call.catalog.index_columns(key, form_argument(call, 2)?).into_iter();
    found(usize::try_from(number).ok().and_then(|number| columns.nth(number - 1)).unwrap_or_default())
}

/// Implements `pg_get_viewdef`. A line width as the second argument asks for the pretty form.
pub fn view_definition(call: &Call<'_>) -> Result<Value> {
    let has_width = matches!(call.arguments.get(1), Some(Value::Integer(_)));
    let form = if has_width { TextForm::Pretty } else { form_argument(call, 1)? };
    found(call.class(0)?.and_then(|class| call.catalog.view_text(class, form)))
}

pub fn rule_definition(call: &Call<'_>) -> Result<Value> {
    let (oid, form) = (call.oid(0)?, form_argument(call, 1)?);
    let view = call.catalog.class(oid - oid % oids::VIEW_BLOCK).filter(|view| oids::of_rule(view.oid) == oid);
    found(view.and_then(|view| {
        let query = call.catalog.view_text(view, form)?;
        Some(format!(
            "CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {} DO INSTEAD {query}",
            call.catalog.relation_text(&view.stored_name(), form)
        ))
    }))
}

pub fn serial_sequence(call: &Call<'_>) -> Result<Value> {
    let (class, name) = (call.class(0)?, call.text(1)?);
    let Some(table) = table_of(class) else { return Ok(Value::Null) };
    let (position, catalog) = (table.require_column(name)?, call.catalog);
    let is_owned = |class: &&Class| match &class.kind {
        ClassKind::Sequence(_, Some((owner, at))) => owner.id == table.id && *at == position,
        _ => false,
    };
    found(catalog.classes().find(is_owned).map(|sequence| catalog.qualified_name(&sequence.stored_name())))
}

pub fn routine_parameters(call: &Call<'_>, defaults: Defaults) -> Result<Value> {
    let oid = call.oid(0)?;
    let types = |types: &[Type]| types.iter().map(|ty| ty.to_string()).collect::<Vec<_>>().join(", ");
    found(match call.catalog.objects().routines.get(&oid) {
        Some(routine) => Some(definitions::parameters_text(call.catalog, routine, defaults)),
        None => builtins::find_procedure(oid).map(|procedure| types(procedure.parameters)),
    })
}

pub fn routine_result(call: &Call<'_>) -> Result<Value> {
    let oid = call.oid(0)?;
    found(match call.catalog.objects().routines.get(&oid) {
        Some(routine) => definitions::returns_text(call.catalog, routine),
        None => builtins::find_procedure(oid).map(|procedure| procedure.returns.to_string()),
    })
}

/// NULL for a role that may not call the routine, like `prosrc`.
pub fn standard_body(call: &Call<'_>) -> Result<Value> {
    let routine = call.catalog.objects().routines.get(&call.oid(0)?).filter(|it| call.catalog.may_execute(it));
    found(routine.and_then(|routine| definitions::standard_body_text(routine)))
}

/// Errors: `AccessDenied`, because only those who may call a routine see its body.
pub fn routine_definition(call: &Call<'_>) -> Result<Value> {
    let Some(routine) = call.catalog.objects().routines.get(&call.oid(0)?) else { return Ok(Value::Null) };
    if routine.aggregate.is_some() {
        let message = format!("\"{}\" is an aggregate", routine.sql_name());
        return Err(Error::precise(Code::InvalidStatement, model::sqlstate::WRONG_OBJECT_TYPE, message));
    }
    if !call.catalog.may_execute(routine) {
        let message = format!(
            "the body of {} \"{}\" is shown only with the right to {}",
            routine.kind,
            routine.name,
            Rights::EXECUTE
        );
        return Err(Error::new(Code::AccessDenied, message));
    }
    found(definitions::create_routine_text(call.catalog, routine))
}
