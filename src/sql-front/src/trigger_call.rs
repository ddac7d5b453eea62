//! The inputs of one call of a trigger, which the statement that fires it hands to the trigger's function.

use model::trigger::{Trigger, TriggerEvent, TriggerTiming};
use model::{Code, Error, Result, Table, Value, sqlstate};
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

impl TriggerCall<'_> {
    /// Implements `suppress_redundant_updates_trigger`: returns the new row, unless it would be stored as the old one is.
    ///
    /// Errors: `Procedure` unless it fires before the update of a row.
    pub fn suppress_redundant_update(&self) -> Result<Option<Vec<Value>>> {
        let (Some(old), Some(new), TriggerTiming::Before) = (self.old, self.new, self.trigger.timing) else {
            let message = "suppress_redundant_updates_trigger must be called BEFORE UPDATE FOR EACH ROW";
            return Err(Error::precise(Code::Procedure, sqlstate::TRIGGER_PROTOCOL_VIOLATED, message));
        };
        let stored = |row: &[Value]| {
            let (mut bytes, values) = (Vec::new(), self.table.visible_positions().zip(row));
            // The generated columns of the new row are not computed yet.
            let given = values.filter(|(at, _)| self.table.columns[*at].expression.is_none());
            given.for_each(|(_, value)| value.write_stored(&mut bytes));
            bytes
        };
        Ok((stored(old) != stored(new)).then(|| new.to_vec()))
    }
}
