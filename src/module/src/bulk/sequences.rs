//! Moves the sequences of a table past the ids that an import has written.
//!
//! Other clients may be taking values meanwhile, and `setval` could set the sequence back behind those. So the import
//! leases the values up to its ids, and discards them. If an id is among the values that were leased before, an ALTER
//! SEQUENCE without options ends all leases.

use crate::host::Deadline;
use crate::node::{self, schema_change};
use crate::router::sequences::{await_end_of_leases, set_position};
use catalog::access::Object;
use catalog::{Op, SequencePosition, SequenceState, State};
use import::sequences::LoadedIds;
use model::sequence_change::{SequenceChange, SequenceOptions};
use model::{
    Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, RoleId, SchemaChange, Sequence, SequenceId, Table,
    Value,
};
use sql::front::dml::bulk::GivenRows;
use std::cell::RefCell;
use std::collections::BTreeMap;

tx_local! {
    /// For each sequence, an epoch and a value before which nothing is leased in that epoch. Without it, a file that is
    /// not sorted by id would end the leases after each batch.
    static LEASES_BEGIN: RefCell<BTreeMap<SequenceId, (u64, i64)>> = const { RefCell::new(BTreeMap::new()) };
}

/// The values that a batch gives for a column whose default is taken from a sequence.
pub struct ExplicitSequenceValues {
    column: usize,
    sequence: Sequence,
    /// The positions of the rows that give one, with the values after `read_values`.
    rows: Vec<(usize, Option<i64>)>,
}

impl ExplicitSequenceValues {
    /// Finds such columns. A sequence that cycles repeats its values anyway.
    pub fn find(table: &Table, given: &GivenRows) -> Vec<Self> {
        let of_column = |(place, &column): (usize, &usize)| {
            let sequence = table.columns[column].generated.as_ref()?.sequence().filter(|it| !it.cycle)?.clone();
            let rows = given.rows.iter().enumerate().filter(|(_, row)| row[place].is_some());
            Some(Self { column, sequence, rows: rows.map(|(at, _)| (at, None)).collect() })
        };
        given.columns.iter().enumerate().filter_map(of_column).filter(|ids| !ids.rows.is_empty()).collect()
    }

    /// Takes the values from the rows as they are converted for the table.
    pub fn read_values(&mut self, converted: &[Result<Vec<Value>>]) {
        for (at, id) in &mut self.rows {
            if let Ok(Value::Integer(value)) = converted[*at].as_ref().map(|row| &row[self.column]) {
                *id = Some(*value);
            }
        }
    }

    /// Moves the sequence past the ids of the written rows, on behalf of the role `by`. Returns a warning if that is
    /// needed but not allowed.
    pub fn advance(
        &self,
        table: &Table,
        is_written: impl Fn(usize) -> bool,
        by: RoleId,
        deadline: Deadline,
    ) -> Result<Option<String>> {
        let (node, id) = (node::get()?, self.sequence.id);
        let ids =
            LoadedIds::new(&self.sequence, self.rows.iter().filter_map(|(at, id)| id.filter(|_| is_written(*at))));
        loop {
            node.catch_up(deadline)?;
            let state = node.state().in_database(table.location.database);
            let Some(running) = state.sequences.running.get(&id) else { return Ok(None) };
            if !ids.has_any_between(leases_begin(running), None) {
                return Ok(None);
            }
            let name = match name_for_update(&state, id, by) {
                Ok(name) => name,
                Err(Error { message, .. }) => {
                    let column = &table.columns[self.column].name;
                    let risk = format!("the sequence of column \"{column}\" may repeat imported values");
                    return Ok(Some(format!("{risk} until setval moves it: {message}")));
                }
            };
            match move_past(&state, name, running, &ids, by, deadline) {
                // Retry, because another instance has leased values of the sequence first.
                Err(error) if error.code == Code::Conflict && !deadline.has_passed() => {}
                result => return result.map(|()| None),
            }
        }
    }
}

/// One large id can exhaust a sequence, so moving it needs the privilege that `setval` does.
fn name_for_update(state: &State, id: SequenceId, by: RoleId) -> Result<&str> {
    let name = state.sequences.name_of(id).ok_or_else(|| Error::new(Code::NotReady, "that needs cluster format 11"))?;
    let needed = RequiredRights { on: PrivilegeTarget::Sequence(name.to_owned()), rights: Rights::UPDATE };
    state.check_privileges(&state.caller_identity(by)?, &[needed]).map(|()| name)
}

/// Returns a value before which no instance has a lease, if one is known.
fn leases_begin(running: &SequenceState) -> Option<i64> {
    if !running.position().is_called {
        return running.next;
    }
    let known = LEASES_BEGIN.with_borrow(|known| known.get(&running.sequence.id).copied());
    known.filter(|(epoch, _)| *epoch == running.epoch).map(|(_, value)| value)
}

/// Advances a sequence past the imported ids.
///
/// Errors: `Conflict` if the sequence has moved since `state`.
fn move_past(
    state: &State,
    name: &str,
    running: &SequenceState,
    ids: &LoadedIds,
    by: RoleId,
    deadline: Deadline,
) -> Result<()> {
    let (node, id, begin) = (node::get()?, running.sequence.id, leases_begin(running));
    let (mut epoch, mut next) = (running.epoch, running.next);
    if let Some(from) = next
        && let Some((count, last)) = ids.values_to_skip(from)
    {
        let Ok(count) = u32::try_from(count) else {
            // Too many values to skip with a lease, so set the position: no other lease can pass it meanwhile.
            return set_position(id, SequencePosition { last, is_called: true }, by, deadline);
        };
        node.propose(Op::SequenceLease { id, from, count }, deadline)?;
        next = running.sequence.value_after(last);
    }
    if ids.has_any_between(begin, running.next) {
        // Only the owner may alter a sequence, but this does less than the `setval` that `by` is allowed.
        let owner = state.access.owner(&Object::Sequence(id));
        let change = SequenceChange::Alter { name: name.to_owned(), options: SequenceOptions::default() };
        let alter = || schema_change::propose_and_wait(SchemaChange::Sequence(change), owner, deadline);
        node::propose::in_database(state.database(), alter)?;
        await_end_of_leases(node, deadline)?;
        epoch += 1;
    } else if begin != running.next {
        // The earlier leases stay valid.
        return Ok(());
    }
    LEASES_BEGIN.with_borrow_mut(|known| {
        known.retain(|id, _| state.sequences_with(*id).is_some());
        known.extend(next.map(|next| (id, (epoch, next))));
    });
    Ok(())
}
