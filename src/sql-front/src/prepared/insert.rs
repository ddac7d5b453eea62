//! Executes a prepared INSERT, on a fiber. The steps are those of `dml::insert`: get the given values, fill in the
//! defaults, look up conflicting rows, compute RETURNING, and write.

use super::run::write_changes;
use super::text::{statement_time_us, transaction_time_us};
use super::triggers::{RowTriggers, StatementTriggers};
use super::{Host, Returning};
use crate::dml::{self, Arbiter, ChangedRow, DefaultInputs, SourceCasts};
use crate::statement::OnConflict;
use light::value::heap_bytes;
use light::{Abort, Budget, KeyLookup, Outcome, Plan, Projection};
use model::{Code, Generated, Sequence, Table, Value};
use sql_cluster::RowChange;
use sql_cluster::result::StatementResult;
use std::sync::Arc;

#[derive(Debug)]
pub(super) struct Insert {
    pub table: Arc<Table>,
    /// The positions of the columns that the statement gives values for.
    pub columns: Vec<usize>,
    pub source: Source,
    pub conflicts: Conflicts,
    pub triggers: StatementTriggers,
    /// Whether the statement has OVERRIDING SYSTEM VALUE.
    pub overrides: bool,
    pub returning: Option<Returning>,
    pub zone: zones::TimeZone,
    /// Whether a date that is not in ISO 8601 is left to the other executor, which reads PostgreSQL's forms.
    pub has_dialect: bool,
}

/// The source of the rows of a prepared INSERT.
#[derive(Debug)]
pub(super) enum Source {
    /// `computed` is a query of one row, with the values that are expressions.
    Values {
        rows: Vec<Vec<Cell>>,
        computed: Option<ValuesQuery>,
    },
    Query(ValuesQuery),
}

/// A query whose values are assigned to columns.
#[derive(Debug)]
pub(super) struct ValuesQuery {
    pub plan: Plan,
    pub casts: SourceCasts,
}

/// A value of VALUES.
#[derive(Debug)]
pub(super) enum Cell {
    Default,
    Argument(usize),
    Constant(Value),
    NextValue(Sequence),
    /// A column of `Source::Values::computed`.
    Computed(usize),
}

/// The handling of rows whose key exists.
#[derive(Debug)]
pub(super) enum Conflicts {
    /// The storage fails, skips or replaces, by the primary key.
    LeaveToStorage(OnConflict),
    LookUpAndSkip {
        arbiters: Vec<Arbiter>,
        lookups: Vec<KeyLookup>,
    },
    Update(Box<Update>),
}

/// ON CONFLICT DO UPDATE.
#[derive(Debug)]
pub(super) struct Update {
    pub arbiter: Arbiter,
    pub lookup: KeyLookup,
    /// The assigned columns, and those whose old values the expressions read.
    pub set: Vec<usize>,
    pub read: Vec<usize>,
    /// The new values, over the existing and the proposed row.
    pub values: Projection,
    pub casts: SourceCasts,
}

/// The values that an execution has taken from each sequence.
#[derive(Default)]
struct TakenNumbers<'s>(Vec<(&'s Sequence, Vec<i64>)>);

impl<'s> TakenNumbers<'s> {
    fn next(&mut self, sequence: &'s Sequence, count: usize, host: &dyn Host) -> Outcome<Vec<i64>> {
        let numbers = host.next_sequence_values(sequence, count)?;
        match self.0.iter_mut().find(|(known, _)| known.id == sequence.id) {
            Some((_, earlier)) => earlier.extend(&numbers),
            None => self.0.push((sequence, numbers.clone())),
        }
        Ok(numbers)
    }
}

impl Insert {
    /// The plan of the query in INSERT ... SELECT.
    pub fn source_plan(&self) -> Option<&Plan> {
        if let Source::Query(query) = &self.source { Some(&query.plan) } else { None }
    }

    pub fn plans(&self) -> Vec<&Plan> {
        let source = match &self.source {
            Source::Values { computed, .. } => computed.as_ref(),
            Source::Query(query) => Some(query),
        };
        let lookups = match &self.conflicts {
            Conflicts::LeaveToStorage(_) => &[],
            Conflicts::LookUpAndSkip { lookups, .. } => &lookups[..],
            Conflicts::Update(update) => std::slice::from_ref(&update.lookup),
        };
        source.map(|query| &query.plan).into_iter().chain(lookups.iter().map(|lookup| &lookup.plan)).collect()
    }

    /// The expressions of ON CONFLICT DO UPDATE.
    pub fn update_values(&self) -> Option<&Projection> {
        if let Conflicts::Update(update) = &self.conflicts { Some(&update.values) } else { None }
    }

    pub fn execute(&self, arguments: &[Value], host: &dyn Host) -> Outcome<StatementResult> {
        let mut taken = TakenNumbers::default();
        let given = self.given_rows(arguments, host, &mut taken);
        let rows = given.and_then(|given| self.complete_rows(given, arguments, host, &mut taken));
        let outcome = rows.and_then(|rows| self.insert(rows, arguments, host));
        if let Err(Abort::TooLarge | Abort::Evaluation(_) | Abort::RowsChanged) = outcome {
            taken.0.into_iter().for_each(|(sequence, numbers)| host.give_back_sequence_values(sequence, numbers));
        }
        outcome
    }

    fn insert(&self, rows: Vec<Vec<Value>>, arguments: &[Value], host: &dyn Host) -> Outcome<StatementResult> {
        let changes = match &self.conflicts {
            Conflicts::LeaveToStorage(action) => {
                rows.into_iter().map(|row| dml::unconditional_insert_change(action, row)).collect()
            }
            Conflicts::LookUpAndSkip { arbiters, lookups } => {
                let mut exists = vec![false; rows.len()];
                for lookup in lookups {
                    exists.iter_mut().zip(lookup.find(&rows, host)?).for_each(|(exists, old)| *exists |= old.is_some());
                }
                dml::inserts_for_absent_rows(arbiters, rows, exists)
                    .into_iter()
                    .map(|(change, _)| change)
                    .collect::<Vec<_>>()
            }
            Conflicts::Update(update) => {
                let (changes, rows): (_, Vec<_>) =
                    update.changes(&self.table, rows, &self.triggers.on_change, arguments, host)?.into_iter().unzip();
                return self.finish(changes, Some(rows), arguments, host);
            }
        };
        self.finish(changes, None, arguments, host)
    }

    /// Computes RETURNING and writes. `rows` are the rows afterwards, unless the changes contain them.
    fn finish(
        &self,
        changes: Vec<RowChange>,
        rows: Option<Vec<Vec<Value>>>,
        arguments: &[Value],
        host: &dyn Host,
    ) -> Outcome<StatementResult> {
        let returned = self.returning.as_ref().map(|returning| match rows {
            Some(rows) => returning.evaluate(&self.table, rows.into_iter(), arguments),
            None => returning.evaluate(
                &self.table,
                changes.iter().map(|change| change.known_values(&self.table)),
                arguments,
            ),
        });
        let returned = returned.transpose()?;
        let count = write_changes(&self.table, changes, &self.triggers, host).map_err(|abort| match abort {
            // Another statement may have inserted the key since the lookup. DataFusion's path looks again.
            Abort::Failed(failure)
                if self.looks_up_secondary_keys()
                    && failure.error().code == Code::DuplicateKey
                    && !failure.error().is_partly_applied() =>
            {
                Abort::evaluation(failure.error().clone())
            }
            other => other,
        })?;
        Ok(returned.map_or(StatementResult::Count(count), StatementResult::Rows))
    }

    fn looks_up_secondary_keys(&self) -> bool {
        match &self.conflicts {
            Conflicts::LeaveToStorage(_) => false,
            Conflicts::LookUpAndSkip { arbiters, .. } => arbiters.iter().any(|arbiter| !arbiter.is_primary),
            Conflicts::Update(update) => !update.arbiter.is_primary,
        }
    }

    /// The values that the statement gives for each row; None stands for DEFAULT.
    fn given_rows<'s>(
        &'s self,
        arguments: &[Value],
        host: &dyn Host,
        taken: &mut TakenNumbers<'s>,
    ) -> Outcome<Vec<Vec<Option<Value>>>> {
        let rows_of = |ValuesQuery { plan, casts }: &ValuesQuery| {
            let mut rows = Vec::new();
            plan.execute(arguments, host, &mut |row| {
                let mut values: Vec<Value> = row.values().cloned().collect();
                casts.apply(&mut values)?;
                rows.push(values.into_iter().map(Some).collect::<Vec<_>>());
                Ok(())
            })?;
            Ok(rows)
        };
        let (rows, mut computed) = match &self.source {
            Source::Query(query) => return rows_of(query),
            Source::Values { rows, computed } => {
                (rows, computed.as_ref().map(rows_of).transpose()?.unwrap_or_default().concat())
            }
        };
        let budget = Budget::default();
        let mut value = |cell: &'s Cell| {
            Ok(match cell {
                Cell::Default => None,
                Cell::Argument(at) => {
                    budget.charge_bytes(heap_bytes(&arguments[*at]))?;
                    Some(arguments[*at].clone())
                }
                Cell::Constant(value) => Some(value.clone()),
                Cell::NextValue(sequence) => taken.next(sequence, 1, host)?.pop().map(Value::Integer),
                Cell::Computed(at) => computed[*at].take(),
            })
        };
        rows.iter().map(|row| row.iter().map(&mut value).collect()).collect()
    }

    fn complete_rows<'s>(
        &'s self,
        mut given: Vec<Vec<Option<Value>>>,
        arguments: &[Value],
        host: &dyn Host,
        taken: &mut TakenNumbers<'s>,
    ) -> Outcome<Vec<Vec<Value>>> {
        let (now_us, statement_us) = (transaction_time_us(arguments), statement_time_us(arguments));
        dml::apply_time_zone(&self.table, &self.columns, &mut given, self.zone).map_err(Abort::evaluation)?;
        let abort = |error: model::Error| match &self.source {
            Source::Values { computed: None, .. }
                if !(self.has_dialect && postgres::datetime::is_format_error(&error)) =>
            {
                Abort::from(error)
            }
            _ => Abort::from_assignment_error(error),
        };
        let missing = dml::missing_defaults(&self.table, &self.columns, &given, self.overrides)?;
        dml::coerce_given_values(&self.table, &self.columns, &mut given).map_err(abort)?;
        let mut generated = Vec::new();
        for (position, count) in missing {
            let numbers = match dml::sequence_of(&self.table, position) {
                Some(sequence) => taken.next(sequence, count, host)?,
                None => Vec::new(),
            };
            let inputs = DefaultInputs { now_us, statement_us, zone: self.zone, random: &|| host.random(), numbers };
            if !matches!(self.table.columns[position].generated, Some(Generated::Computed(_))) {
                generated.push((position, inputs.values(&self.table, position, count)?));
                continue;
            }
            let mut values = Vec::with_capacity(count);
            for _ in 0..count {
                host.before_row_expressions()?;
                values.extend(inputs.values(&self.table, position, 1)?);
            }
            generated.push((position, values));
        }
        let mut rows = dml::merged_rows(&self.table, &self.columns, given, generated);
        self.triggers.on_insert.fire_for_rows(&self.table, &mut rows, arguments, host)?;
        for (at, row) in rows.iter_mut().enumerate() {
            if at > 0 {
                host.before_row_expressions()?;
            }
            dml::check_complete_row(&self.table, row).map_err(abort)?;
        }
        Ok(rows)
    }
}

impl Update {
    fn changes(
        &self,
        table: &Table,
        rows: Vec<Vec<Value>>,
        triggers: &RowTriggers,
        arguments: &[Value],
        host: &dyn Host,
    ) -> Outcome<Vec<ChangedRow>> {
        let repeated = self.arbiter.repeated_keys(&rows);
        let (found, budget) = (self.lookup.find(&rows, host)?, Budget::default());
        let mut frame = dml::RowFrame::new(arguments);
        let mut changed = Vec::with_capacity(rows.len());
        (0..found.len()).filter(|at| found[*at].is_none()).try_for_each(|at| repeated.check_may_write(at))?;
        for (at, (row, old)) in rows.into_iter().zip(found).enumerate() {
            match old {
                None => changed.push((dml::insert_change(std::slice::from_ref(&self.arbiter), row.clone()), row)),
                Some(old) => {
                    let Some(mut new) = frame.evaluate(&self.values, &table.columns, &[&old, &row], &budget)? else {
                        continue;
                    };
                    host.before_row_expressions()?;
                    self.casts.apply(&mut new)?;
                    repeated.check_may_write(at)?;
                    changed.push(
                        dml::conditional_update(table, &old, &self.set, &self.read, new)
                            .map_err(|error| triggers.abort_for(error))?,
                    );
                }
            }
        }
        triggers.fire_for_changes(table, changed.iter_mut().map(|(change, _)| change), arguments, host)?;
        for (change, row) in changed.iter_mut().filter(|_| !triggers.is_empty()) {
            if let RowChange::Update { set, .. } = change {
                set.iter().for_each(|(column, value)| row[*column] = value.clone());
                host.before_row_expressions()?;
                dml::check_complete_row(table, row).map_err(Abort::evaluation)?;
            }
        }
        Ok(changed)
    }
}
