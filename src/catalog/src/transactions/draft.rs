//! A draft: the uncommitted schema changes of one transaction, and the definitions that it therefore sees.
//!
//! Those are the committed definitions with the draft's steps replayed on them. Nothing committed is changed before
//! the commit, so a rollback only removes steps.

use super::Step;
use crate::access::Access;
use crate::apply::{Change, Changes};
use crate::schema::Schema;
use crate::schema::sequences::{SequenceState, Sequences};
use crate::shared::Shared;
use crate::state::State;
use model::{DatabaseId, Result, SequenceId, Table, TableId, TransactionId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Marks the versions of a draft's definitions, so that no cache takes them for committed ones.
const DRAFT_VERSION: u64 = 1 << 62;
const EARLIER_VERSION: u64 = 1 << 61;

pub fn is_draft_version(version: u64) -> bool {
    version >= DRAFT_VERSION
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Draft {
    pub steps: Vec<Shared<Step>>,
    schema: Shared<Schema>,
    access: Shared<Access>,
    sequences: Shared<Sequences>,
    /// The states of each sequence that a step has created or altered, with the command of that step. Values are taken
    /// from the last one. So a rollback undoes RESTART, but not `nextval`.
    positions: BTreeMap<SequenceId, Vec<(u32, SequenceState)>>,
}

impl Draft {
    pub fn database(&self) -> DatabaseId {
        self.access.database.id
    }

    /// The latest definitions of the tables that it has created or changed, also of those that it has dropped since.
    pub fn tables(&self) -> BTreeMap<TableId, &Shared<Table>> {
        self.steps.iter().flat_map(|step| &step.tables).map(|table| (table.id, table)).collect()
    }

    /// Whether some of its own spaces have rows.
    pub fn has_copied_rows(&self) -> bool {
        self.steps.iter().any(|step| step.copies_rows)
    }

    fn position(&self, id: SequenceId) -> Option<&SequenceState> {
        self.positions.get(&id)?.last().map(|(_, state)| state)
    }
}

impl State {
    /// The catalog as a transaction sees it: in the database of its draft, if it has one.
    pub fn view(&self, id: TransactionId) -> State {
        let Some(draft) = self.transactions.draft_of(id) else { return self.clone() };
        let (committed, mut sequences) = (self.in_database(draft.database()), draft.sequences.clone());
        for (id, known) in &draft.sequences.running {
            if let Some(now) = draft.position(*id).or(committed.sequences.running.get(id)).filter(|now| *now != known) {
                sequences.make_mut().running.insert(*id, now.clone());
            }
        }
        State { schema: draft.schema.clone(), access: draft.access.clone(), sequences, ..committed }
    }

    /// The definitions that the spaces of masters must have: the committed ones, and what drafts have added to them.
    pub fn spaces(&self) -> BTreeMap<TableId, &Table> {
        let all = self.all_tables().map(|table| &**table).chain(self.spaces_of_drafts());
        all.map(|table| (table.id, table)).collect()
    }

    /// Like `spaces`, for some ids.
    pub fn spaces_among(&self, ids: &BTreeSet<TableId>) -> BTreeMap<TableId, &Table> {
        let committed = ids.iter().filter_map(|id| self.table_by_id(*id)).map(|table| &**table);
        let all = committed.chain(self.spaces_of_drafts().filter(|table| ids.contains(&table.id)));
        all.map(|table| (table.id, table)).collect()
    }

    fn spaces_of_drafts(&self) -> impl Iterator<Item = &Table> {
        self.transactions.drafts().flat_map(|(_, draft)| &draft.steps).flat_map(|step| &step.spaces)
    }

    /// Whether a table of the current database, or of a draft in it, has given this name to its space.
    pub(super) fn has_space_named(&self, name: &str) -> bool {
        self.schema.tables.contains_key(name)
            || self.spaces_of_drafts().any(|it| it.name == name && it.location.database == self.database())
    }

    /// The spaces that drafts and the pending changes create or extend.
    pub fn uncommitted_spaces(&self) -> Vec<TableId> {
        let work = self.pending_table_work();
        self.spaces_of_drafts().chain(work.iter().map(|work| &work.table)).map(|table| table.id).collect()
    }

    /// The transaction that has created or altered a sequence.
    fn drafter_of_sequence(&self, sequence: SequenceId) -> Option<TransactionId> {
        self.transactions.drafts().find(|(_, draft)| draft.position(sequence).is_some()).map(|(id, _)| id)
    }

    /// The catalog as those see it who may take the values of a sequence.
    pub fn view_with_sequence(&self, sequence: SequenceId) -> State {
        let committed = || self.in_database(self.sequences_with(sequence).map_or(self.database(), |(id, _)| id));
        self.drafter_of_sequence(sequence).map_or_else(committed, |id| self.view(id))
    }

    /// The state from which the values of a sequence are taken.
    pub fn running_sequence(&self, id: SequenceId) -> Option<&SequenceState> {
        self.transactions
            .drafts()
            .find_map(|(_, draft)| draft.position(id))
            .or_else(|| self.sequences_with(id)?.1.running.get(&id))
    }

    pub(crate) fn running_sequence_mut(&mut self, id: SequenceId) -> Option<&mut SequenceState> {
        let Some(owner) = self.drafter_of_sequence(id) else { return self.committed_sequence_mut(id) };
        let open = self.transactions.make_mut().all.iter_mut().find(|open| open.id == owner)?;
        open.draft.as_mut()?.make_mut().positions.get_mut(&id)?.last_mut().map(|(_, state)| state)
    }

    /// The state with steps replayed on it. Errors: those of a step that does not fit it.
    pub(super) fn with_steps(&self, steps: &[Shared<Step>]) -> Result<State> {
        let mut after = self.clone();
        steps.iter().try_for_each(|step| after.replay(step)).map(|()| after)
    }

    /// This earlier state with the draft that a `view` shows, if any; None if the draft builds on later changes.
    pub fn with_draft_of(&self, view: &State) -> Option<State> {
        let mut after = self.in_database(view.database());
        if is_draft_version(view.schema.version) {
            let (_, draft) = view.transactions.drafts().find(|(_, it)| it.schema.version == view.schema.version)?;
            after = after.with_steps(&draft.steps).ok()?;
            // Caches must take it neither for the earlier state nor for the view.
            let version = view.schema.version | EARLIER_VERSION;
            (after.schema.make_mut().version, after.access.make_mut().version) = (version, version);
        }
        Some(after)
    }

    fn store_draft(&mut self, id: TransactionId, draft: Draft, view: State) {
        let State { mut schema, mut access, sequences, .. } = view;
        // One entry can change several drafts.
        let position = self.transactions.all.iter().position(|open| open.id == id).unwrap_or(0);
        let version = DRAFT_VERSION | self.index << 16 | position as u64;
        (schema.make_mut().version, access.make_mut().version) = (version, version);
        schema.make_mut().pending.0.clear();
        let draft = (!draft.steps.is_empty()).then(|| Shared::new(Draft { schema, access, sequences, ..draft }));
        self.transactions.make_mut().edit(id, |open| open.draft = draft);
    }

    /// Adds a step whose work the masters have done.
    pub(crate) fn append_step(&mut self, id: TransactionId, step: &Shared<Step>) -> Changes {
        let (mut view, mut draft) = (self.view(id), self.transactions.draft_of(id).cloned().unwrap_or_default());
        view.replay(step)?;
        for state in step.sequences.iter().filter_map(|(id, _)| view.sequences.running.get(id)) {
            draft.positions.entry(state.sequence.id).or_default().push((step.command, state.clone()));
        }
        draft.steps.push(step.clone());
        self.store_draft(id, draft, view);
        Ok(vec![Change::Draft])
    }

    pub(super) fn rebase_draft(&mut self, id: TransactionId) -> Result<()> {
        let Some(draft) = self.transactions.draft_of(id).cloned() else { return Ok(()) };
        self.with_steps(&draft.steps).map(|view| self.store_draft(id, draft, view))
    }

    /// Removes the steps from a command on.
    pub(super) fn cut_draft(&mut self, id: TransactionId, from: u32) -> Changes {
        let is_affected = |draft: &&Draft| draft.steps.last().is_some_and(|step| step.command >= from);
        let Some(mut draft) = self.transactions.draft_of(id).filter(is_affected).cloned() else {
            return Ok(Vec::new());
        };
        draft.steps.retain(|step| step.command < from);
        let (view, mut epochs) = (self.with_steps(&draft.steps)?, Vec::new());
        draft.positions.retain(|sequence, states| {
            epochs.extend(states.extract_if(.., |(command, _)| *command >= from).map(|(_, it)| (*sequence, it.epoch)));
            !states.is_empty()
        });
        self.store_draft(id, draft, view);
        // End the leases that were taken from the removed states.
        for (sequence, epoch) in epochs {
            self.running_sequence_mut(sequence).into_iter().for_each(|state| state.epoch = epoch + 1);
        }
        self.transactions.make_mut().drafts_ended += 1;
        Ok(vec![Change::Draft])
    }

    /// Makes the definitions of a draft the committed ones.
    pub(super) fn install_draft(&mut self, id: TransactionId, version: u64) -> Vec<Change> {
        let Some(draft) = self.transactions.find(id).and_then(|open| open.draft.clone()) else { return Vec::new() };
        self.within(draft.database(), |state| state.install_view(id, &draft, version))
    }

    fn install_view(&mut self, id: TransactionId, draft: &Draft, version: u64) -> Vec<Change> {
        let (mut view, changed) = (self.view(id), draft.tables());
        view.set_last_ids(self.last_ids());
        let schema = view.schema.make_mut();
        schema.copy_history_from(&self.schema);
        schema.version = version;
        for table in draft.schema.tables.with_ids(changed.into_keys()) {
            if self.schema.tables.get(&table.name) != Some(table) {
                schema.edit(&table.name, version, |table| table.rewrites.version_min = version);
            }
        }
        let access = view.access.make_mut();
        access.version = self.access.version;
        if access.logins_version != self.access.logins_version {
            access.logins_version = version;
        }
        if *access != *self.access {
            access.version = version;
        }
        *self = view;
        let transactions = self.transactions.make_mut();
        transactions.edit(id, |open| open.draft = None);
        transactions.drafts_ended += 1;
        vec![Change::DraftCommitted]
    }
}
