//! A participant's checks of a transaction's tables and reads. Mirrors `definitions` and `validation` of the module's
//! `storage::transactions`.

use super::fibers::Fiber;
use super::instance::InstanceState;
use crate::cluster::node::Process;
use crate::scenario::Defect;
use model::{Result, Timestamp, TransactionId};
use transactions::intents::serialization_error;
use transactions::participant::lost_error;
use transactions::protocol::TRANSACTION_SNAPSHOT;

impl Fiber {
    /// Checks that a transaction's locks and intents are valid for the present definition of their table.
    pub fn check_definitions(&self, id: TransactionId) -> Result<()> {
        if self.world(|world| world.options.has_drafts) {
            return self.process(|process| process.check_undrafted_tables(id));
        }
        if !self.has_defect(Defect::KeepsLocksAcrossTiers) {
            self.process(|process| process.check_held_tables(id))?;
        }
        if self.process(|process| {
            process.relocating.is_sealed(&process.state) && process.transactions.holdings(id).has_locks
        }) {
            return Err(serialization_error("the table is sealed"));
        }
        self.state(|all| all.check_intents(id))
    }
}

impl Process {
    fn check_held_tables(&self, id: TransactionId) -> Result<()> {
        let participants = self.transactions.participants.borrow();
        let mut held = participants.find(id).ok_or_else(lost_error)?.held_tables.iter();
        held.try_for_each(|held| held.check(self.state.schema.tables.get(&held.table.name).map(|now| &**now), 0))
    }
}

impl InstanceState {
    fn check_intents(&self, id: TransactionId) -> Result<()> {
        let now = self.tables()?.sharded;
        for intents in self.participants.borrow_mut().get(id)?.intents.values() {
            let mut rows = intents.rows.borrow_mut();
            if now.table.version != rows.layout().table.version {
                if !now.accepts_tuples_of(rows.layout()) {
                    return Err(serialization_error("the table was changed"));
                }
                rows.set_layout(now.clone());
            }
        }
        Ok(())
    }

    /// Checks that the transaction's reads would return the same rows at its commit timestamp.
    pub fn validate_reads(&self, id: TransactionId, at: Timestamp) -> Result<()> {
        let participants = self.participants.borrow();
        let reads = &participants.find(id).ok_or_else(lost_error)?.reads;
        if reads.is_empty() {
            return Ok(());
        }
        let snapshot = self.snapshots.get(&(id, TRANSACTION_SNAPSHOT)).filter(|it| !it.has_lost_keys);
        let (snapshot, tables) = (snapshot.ok_or_else(lost_error)?, self.tables()?);
        for layout in [&tables.sharded, &tables.global] {
            snapshot.old_versions(layout, &[])?;
            let check = |tuple: &[u8]| match reads.covers(layout, tuple)? {
                true => Err(serialization_error("a row that was read has changed")),
                false => Ok(()),
            };
            let is_between = |time: Timestamp| snapshot.view.timestamp() < time && time <= at;
            let changes = snapshot.changes.iter().filter(|it| it.table == layout.table.id && is_between(it.at));
            changes.flat_map(|change| change.tuples()).try_for_each(|tuple| check(tuple))?;
            let commits = participants.commits().filter(|(other, from, _)| *other != id && *from <= at);
            for rows in commits.filter_map(|(.., other)| other.rows_of(layout.table.id)) {
                rows.borrow().after(&[]).try_for_each(|(_, version)| check(&version.tuple))?;
            }
        }
        Ok(())
    }
}
