//! Recognises `INSERT INTO _pico_task`, which submits tasks instead of inserting rows.

use crate::cluster::Schema;
use crate::front::statement::{Insert, Statement};
use model::table::TASKS;

/// The statement, if it submits tasks.
pub(super) fn submission<'s>(statement: &'s Statement, schema: &dyn Schema) -> Option<&'s Insert> {
    let Statement::Insert(insert) = statement else { return None };
    submits(insert, schema).then_some(insert)
}

pub(super) fn submits(insert: &Insert, schema: &dyn Schema) -> bool {
    insert.table.text == TASKS && schema.table(TASKS).is_none()
}
