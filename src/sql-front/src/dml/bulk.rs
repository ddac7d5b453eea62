//! Completes rows that arrive as values instead of as a statement, by the rules of INSERT. A row that breaks them fails
//! by itself, so that a bulk load can go on without it.

use crate::dml::coerce_to_column;
use crate::dml::defaults::{DefaultInputs, assign_given_values, default_rows, missing_defaults, sequence_of};
use model::{Result, Sequence, Table, Value};
use sql_cluster::DataWriter;
use std::collections::HashSet;
use std::iter::successors;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The equivalent of `(columns) [OVERRIDING SYSTEM VALUE] VALUES rows`.
pub struct GivenRows {
    /// Positions in the table.
    pub columns: Vec<usize>,
    pub overrides: bool,
    /// None stands for DEFAULT.
    pub rows: Vec<Vec<Option<Value>>>,
}

impl GivenRows {
    /// The integers that the rows give for the column at this position of the table.
    fn integers(&self, table: &Table, position: usize) -> HashSet<i64> {
        let Some(place) = self.columns.iter().position(|column| *column == position) else { return HashSet::new() };
        let integer = |row: &Vec<Option<Value>>| match coerce_to_column(table, position, row[place].clone()?) {
            Ok(Value::Integer(integer)) => Some(integer),
            _ => None,
        };
        self.rows.iter().filter_map(integer).collect()
    }
}

/// Takes `count` values of a sequence, and skips those that are `used`. A sequence that cycles repeats its values
/// anyway, and may have no others.
async fn unused_numbers(
    source: &dyn DataWriter,
    sequence: &Sequence,
    count: usize,
    used: HashSet<i64>,
    deadline: Instant,
) -> Result<Vec<i64>> {
    let is_used = |number: &i64| !sequence.cycle && used.contains(number);
    let (mut numbers, mut used_ahead) = (Vec::with_capacity(count), 0);
    while numbers.len() < count {
        let taken = source.next_sequence_values(sequence, count - numbers.len() + used_ahead, deadline).await?;
        // A run of used values is skipped in one request.
        let following = successors(taken.last().copied(), |number| sequence.value_after(*number)).skip(1);
        used_ahead = following.take_while(is_used).count();
        numbers.extend(taken.into_iter().filter(|number| !is_used(number)));
    }
    numbers.truncate(count);
    Ok(numbers)
}

/// Returns each row with all its columns converted and checked, or its error. `source` gives the generated values.
/// Unlike in INSERT, a sequence gives no row a value that another of these rows has.
///
/// Errors: those of the defaults; `InvalidStatement` for a value of a GENERATED ALWAYS column.
pub async fn complete(
    source: &dyn DataWriter,
    table: &Table,
    given: GivenRows,
    deadline: Instant,
) -> Result<Vec<Result<Vec<Value>>>> {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let (now_us, mut generated) = (i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX), Vec::new());
    for (position, count) in missing_defaults(table, &given.columns, &given.rows, given.overrides)? {
        let numbers = match sequence_of(table, position) {
            Some(sequence) => {
                unused_numbers(source, sequence, count, given.integers(table, position), deadline).await?
            }
            None => Vec::new(),
        };
        let inputs = DefaultInputs {
            now_us,
            statement_us: now_us,
            zone: zones::TimeZone::UTC,
            random: &|| source.random(),
            numbers,
        };
        generated.push((position, inputs.values(table, position, count)?));
    }
    let rows = default_rows(table, &given.columns, &given.rows, generated).into_iter().zip(given.rows);
    Ok(rows.map(|(row, values)| assign_given_values(table, &given.columns, row, values)).collect())
}
