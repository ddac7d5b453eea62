//! Lets CASCADE drop the dependent objects of other owners, so that nobody can keep an owner from dropping its own.
//!
//! Such a batch drops each object before the one that it depends on. The last of each chain is authorized as usual, and
//! if that fails, so does the batch.

use crate::op::FORMAT_17;
use crate::state::State;
use model::trigger::TriggerChange;
use model::{Alteration, SchemaChange};

impl State {
    /// Whether a change drops an object that cannot outlive the `later` changes of its batch.
    pub(super) fn is_dropped_by_cascade(&self, change: &SchemaChange, later: &[SchemaChange]) -> bool {
        let drops_table =
            |used: &str| later.iter().any(|it| matches!(it, SchemaChange::DropTable { table, .. } if table == used));
        let drops_routine =
            |called: &String| later.iter().any(|it| matches!(it, SchemaChange::DropRoutine { name } if name == called));
        let detaches_readers = |used: &String| {
            later.iter().any(|it| matches!(it, SchemaChange::Readers { relation, .. } if relation == used))
        };
        let schema = &self.schema;
        match change {
            _ if self.format < FORMAT_17 => false,
            SchemaChange::DropRoutine { name } => schema.routines.get(name).is_some_and(|routine| {
                routine.row_types().any(drops_table) || routine.depends_on.iter().any(drops_routine)
            }),
            SchemaChange::DropView { view, .. } => schema
                .views
                .get(view)
                .is_some_and(|view| view.calls.iter().any(drops_routine) || view.uses.iter().any(detaches_readers)),
            SchemaChange::AlterTable {
                table, alteration: Alteration::Trigger(TriggerChange::Drop { name }), ..
            } => {
                let mut triggers = schema.tables.get(table).into_iter().flat_map(|table| &table.triggers);
                triggers.any(|trigger| trigger.name == *name && trigger.functions().any(drops_routine))
            }
            _ => false,
        }
    }
}
