//! Completes rows that arrive as values instead of as a statement, by the rules of INSERT. A row that breaks them fails
//! by itself, so that a bulk load can go on without it.

use crate::cluster::DataWriter;
use crate::front::dml::defaults::{DefaultInputs, assign, default_rows, missing_defaults, sequence_of};
use model::{Result, Table, Value};
use std::time::{Instant, SystemTime, UNIX_EPOCH};

/// The equivalent of `(columns) [OVERRIDING SYSTEM VALUE] VALUES rows`.
pub struct GivenRows {
    /// Positions in the table.
    pub columns: Vec<usize>,
    pub overrides: bool,
    /// None stands for DEFAULT.
    pub rows: Vec<Vec<Option<Value>>>,
}

/// Returns each row with all its columns converted and checked, or its error. `source` gives the generated values.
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
            Some(sequence) => source.next_sequence_values(sequence, count, deadline).await?,
            None => Vec::new(),
        };
        let inputs = DefaultInputs { now_us, zone: zones::TimeZone::UTC, random: &|| source.random(), numbers };
        generated.push((position, inputs.values(table, position, count)?));
    }
    let rows = default_rows(table, &given.columns, &given.rows, generated).into_iter().zip(given.rows);
    Ok(rows.map(|(row, values)| assign(table, &given.columns, row, values)).collect())
}
