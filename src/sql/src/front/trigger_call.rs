//! The inputs of one call of a trigger, which the statement that fires it hands to the trigger's function.

use model::trigger::{Trigger, TriggerEvent};
use model::{Table, Value};
use std::sync::Arc;

pub struct TriggerCall<'a> {
    pub table: &'a Arc<Table>,
    pub trigger: &'a Trigger,
    pub event: TriggerEvent,
    /// The visible columns, in the order of `Table::visible_positions`. None where PostgreSQL has NULL.
    pub old: Option<&'a [Value]>,
    pub new: Option<&'a [Value]>,
    /// The rows of the transition tables, if the trigger has any.
    pub old_rows: &'a [Vec<Value>],
    pub new_rows: &'a [Vec<Value>],
}
