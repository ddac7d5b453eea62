//! Implements `sql::cluster::GroupWriter`: the constraints of a statement that fires triggers.
//!
//! The rows that such a statement changes leave the transaction's queue as soon as their unique keys are checked, and
//! wait in its group. So the statements of its triggers check only their own rows. The group also keeps the state of
//! its rounds while the front end runs a referential action that fires triggers.

use super::{ROUNDS_PER_YIELD, Rounds, net_changes};
use crate::host::{Deadline, fiber, logical_clock};
use crate::router;
use crate::router::changes::encode_changes;
use crate::router::coordinator::{LocksOnRollback, StatementScope};
use model::{Code, Error, Result, Table, TableId};
use sql::cluster::{ReferentialWrite, RowChange, WriteGroup};
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use transactions::intents::serialization_error;
use transactions::protocol::ChangedRow;

/// The groups of a transaction that have not ended, each by the command with which it began.
#[derive(Default)]
pub(super) struct WriteGroups(RefCell<BTreeMap<u32, Group>>);

#[derive(Default)]
struct Group {
    changed: VecDeque<Round>,
    rounds: Rounds,
}

/// The net changes of one command in one table.
type Round = (TableId, Vec<ChangedRow>);

impl WriteGroups {
    /// A statement is rolled back as a whole or not at all, so the groups that began earlier stay as they are.
    pub fn rollback_to(&self, command: u32) {
        self.0.borrow_mut().retain(|began, _| *began < command);
    }
}

fn ended_error() -> Error {
    Error::new(Code::TransactionAborted, "the statement has been rolled back")
}

impl StatementScope {
    fn groups(&self) -> &RefCell<BTreeMap<u32, Group>> {
        &self.transaction.checks.groups.0
    }

    pub fn begin_group(&self, deadline: Deadline) -> Result<WriteGroup> {
        self.check_writable()?;
        self.open(deadline)?;
        let (command, mut group) = (self.transaction.next_command(), Group::default());
        group.rounds.actions.can_fire_triggers = true;
        self.groups().borrow_mut().insert(command, group);
        Ok(WriteGroup(command))
    }

    /// Errors: `Internal` if a statement was abandoned before the foreign keys of its rows were checked.
    pub fn check_groups_ended(&self) -> Result<()> {
        let is_unchecked = |group: &Group| !group.changed.is_empty() || !group.rounds.references.is_empty();
        match self.groups().borrow().values().any(is_unchecked) {
            true => Err(Error::internal("a statement with triggers has ended before its foreign keys were checked")),
            false => Ok(()),
        }
    }

    pub fn write_in_group(
        &self,
        group: WriteGroup,
        table: &Table,
        changes: Vec<RowChange>,
        deadline: Deadline,
    ) -> Result<u64> {
        self.check_constraints(deadline)?;
        let needs_absent_rows = changes.iter().any(|change| matches!(change, RowChange::InsertAbsent { .. }));
        let count = match self.stage_changes(table, changes, deadline) {
            // The rows of a global table have no locks, so the conflict may be with another transaction.
            Err(error) if error.code == Code::Conflict && table.is_global() => {
                self.check_locked_global_rows(deadline).map_err(|error| self.fail(error))?;
                return Err(if needs_absent_rows { self.fail(serialization_error(&error.message)) } else { error });
            }
            staged => staged?,
        };
        let rounds = self.take_rounds(deadline)?;
        self.groups().borrow_mut().get_mut(&group.0).ok_or_else(ended_error)?.changed.extend(rounds);
        Ok(count)
    }

    pub fn reserve_keys(&self, table: &Table, insertions: Vec<RowChange>, deadline: Deadline) -> Result<()> {
        self.check_constraints(deadline)?;
        let command = self.transaction.next_command();
        let tried = self.stage_changes(table, insertions, deadline).and_then(|_| self.take_rounds(deadline));
        self.rollback_to(command, LocksOnRollback::Keep, deadline).and(tried.map(drop))
    }

    fn stage_changes(&self, table: &Table, changes: Vec<RowChange>, deadline: Deadline) -> Result<u64> {
        let route = router::get()?.route_of(table)?;
        self.stage(&route.layout.table, encode_changes(&route, changes)?, deadline)
    }

    /// Takes the rows that the masters have reported out of the queue, and checks their unique keys.
    fn take_rounds(&self, deadline: Deadline) -> Result<Vec<Round>> {
        let mut rounds = Vec::new();
        while let Some((table, rows)) = self.transaction.checks.next_round() {
            crate::node::get()?.raft.wait_written(logical_clock::now().index, deadline);
            let routes = router::get()?.routes();
            let layout = &routes.table_by_id(table)?.layout;
            let rows = net_changes(layout, rows);
            self.check_unique_indexes(layout, &rows, deadline)?;
            rounds.push((table, rows));
        }
        Ok(rounds)
    }

    pub fn check_group(&self, id: WriteGroup, deadline: Deadline) -> Result<Option<ReferentialWrite>> {
        self.check_constraints(deadline)?;
        let mut group = self.groups().borrow_mut().remove(&id.0).ok_or_else(ended_error)?;
        let mut count = 0_usize;
        loop {
            // The actions of a round come before the next round, as they do without triggers.
            if let Some(write) = self.next_triggered_action(&mut group.rounds.actions, deadline)? {
                self.groups().borrow_mut().insert(id.0, group);
                return Ok(Some(write));
            }
            let Some((table, rows)) = group.changed.pop_front() else { break };
            self.follow_references(&router::get()?.routes(), table, &rows, &mut group.rounds, deadline)?;
            group.changed.extend(self.take_rounds(deadline)?);
            count += 1;
            if count.is_multiple_of(ROUNDS_PER_YIELD.get()) {
                fiber::sleep_zero();
                self.check()?;
            }
        }
        if !group.rounds.references.is_empty() {
            self.check_references(group.rounds.references, deadline)?;
        }
        Ok(None)
    }
}
