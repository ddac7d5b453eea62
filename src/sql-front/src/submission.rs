//! Recognises `INSERT INTO _pico_task`, which submits tasks instead of inserting rows.

use crate::statement::{Insert, Statement};
use model::table::TASK_VIEW_NAME;
use sql_cluster::Schema;

/// The statement, if it submits tasks.
pub(super) fn as_task_insert<'s>(statement: &'s Statement, schema: &dyn Schema) -> Option<&'s Insert> {
    let Statement::Insert(insert) = statement else { return None };
    is_task_insert(insert, schema).then_some(insert)
}

pub(super) fn is_task_insert(insert: &Insert, schema: &dyn Schema) -> bool {
    insert.table.text == TASK_VIEW_NAME && schema.table(TASK_VIEW_NAME).is_none() && schema.database().is_main()
}
