//! The variables and the condition of a trigger, for both ways in which it can run.

use super::values::settle;
use crate::body::datum::{Datum, Record, RowType, Scalar};
use crate::body::names::TRIGGER_VARIABLES;
use crate::body::{Action, Body};
use crate::expand::calls::keep_functions;
use crate::parse::body::parse_trigger_condition;
use crate::trigger_call::TriggerCall;
use model::routine::Routine;
use model::trigger::Trigger;
use model::{ColumnType, Result, Value};
use postgres::oids;
use sql_cluster::Schema;

/// Returns NEW or OLD for the visible columns of a row.
pub(crate) fn row_variable(row: Option<Vec<Value>>, ty: &RowType) -> Datum {
    let values = row.map(|row| row.into_iter().zip(ty.iter()).map(|(it, field)| settle(it, &field.ty)).collect());
    Datum::Record(Record { ty: Some(ty.clone()), values })
}

/// Returns the values of `TRIGGER_VARIABLES`.
pub(crate) fn trigger_variables(call: &TriggerCall<'_>, schema: &dyn Schema) -> [Scalar; TRIGGER_VARIABLES.len()] {
    let (trigger, (namespace, table)) = (call.trigger, schema.split_name(&call.table.name));
    let arguments = match &trigger.arguments[..] {
        [] => Value::Null,
        given => Value::Array(given.iter().cloned().map(Value::Text).collect()),
    };
    [
        Scalar::text(trigger.name.as_str()),
        Scalar::text(trigger.timing.name()),
        Scalar::text(trigger.level.name()),
        Scalar::text(call.event.name()),
        Scalar::text(table),
        Scalar::text(table),
        Scalar::text(namespace),
        Scalar::new(Value::Integer(oids::of_table(call.table).into()), ColumnType::BigInt),
        Scalar::new(Value::Integer(trigger.arguments.len() as i64), ColumnType::Integer),
        Scalar::new(arguments, ColumnType::Text.array()),
    ]
}

/// Parses the WHEN of an existing trigger, which is the text of `routine`. It does not call overloads created since.
pub(crate) fn parse_condition(routine: &Routine, trigger: &Trigger, schema: &dyn Schema) -> Result<Body> {
    let mut body = parse_trigger_condition(routine)?;
    if let Some(Action::Return(Some(condition))) = body.block.steps.first_mut().map(|step| &mut step.action) {
        keep_functions(&mut condition.tree, &|name| trigger.condition_functions.iter().any(|it| it == name), schema)?;
    }
    Ok(body)
}
