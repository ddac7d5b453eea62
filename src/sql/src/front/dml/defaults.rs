//! Fills in column defaults: constants, expressions evaluated for each row, and sequence values.

use crate::front::dml::{DmlExecution, coerce_to_column, null_violation};
use model::program::EvalContext;
use model::{Code, Error, Generated, Result, Table, Value};

/// The inputs of a computed default: the statement's start time and random bytes.
struct DefaultInputs<'a> {
    changer: &'a DmlExecution<'a>,
}

impl EvalContext for DefaultInputs<'_> {
    fn column(&self, _: usize) -> Result<Value> {
        Err(Error::internal("a DEFAULT expression cannot read a column"))
    }

    fn now(&self) -> Result<i64> {
        Ok(self.changer.now_us)
    }

    fn new_uuid(&self) -> Result<[u8; 16]> {
        let mut uuid = self.changer.cluster.random()?;
        // Version 4, the variant of RFC 9562.
        uuid[6] = (uuid[6] & 0x0f) | 0x40;
        uuid[8] = (uuid[8] & 0x3f) | 0x80;
        Ok(uuid)
    }
}

/// A complete row, as the input of CHECK constraints.
struct CompleteRow<'a>(&'a [Value]);

impl EvalContext for CompleteRow<'_> {
    fn column(&self, position: usize) -> Result<Value> {
        self.0.get(position).cloned().ok_or_else(|| Error::internal("a row is shorter than its table"))
    }
}

impl DmlExecution<'_> {
    /// The default of a column, for `count` rows.
    ///
    /// Errors: those of the expression; those of `DataWriter::next_sequence_values`.
    pub(super) async fn defaults(&self, table: &Table, position: usize, count: usize) -> Result<Vec<Value>> {
        let column = &table.columns[position];
        match &column.generated {
            None => Ok(vec![column.default.clone().unwrap_or(Value::Null); count]),
            Some(Generated::Computed(program)) => {
                let inputs = DefaultInputs { changer: self };
                (0..count).map(|_| coerce_to_column(table, position, program.evaluate(&inputs)?)).collect()
            }
            Some(Generated::Identity { sequence, .. } | Generated::NextOf { sequence, .. }) => {
                let numbers = self.cluster.next_sequence_values(sequence, count, self.deadline).await?;
                numbers.into_iter().map(|number| coerce_to_column(table, position, Value::Integer(number))).collect()
            }
        }
    }

    /// Builds complete rows from the values of some columns; None stands for DEFAULT.
    ///
    /// Errors: `NullViolation`, `CheckViolation`, `WrongType`, `ValueOutOfRange`, and those of defaults.
    pub(super) async fn fill_defaults(
        &self,
        table: &Table,
        columns: &[usize],
        given: Vec<Vec<Option<Value>>>,
    ) -> Result<Vec<Vec<Value>>> {
        let pattern: Vec<Value> = table.columns.iter().map(|c| c.default.clone().unwrap_or(Value::Null)).collect();
        let mut rows = vec![pattern; given.len()];
        let mut place_of = vec![None; table.columns.len()];
        columns.iter().enumerate().for_each(|(place, column)| place_of[*column] = Some(place));
        for (position, column) in table.columns.iter().enumerate().filter(|(_, column)| column.generated.is_some()) {
            let is_missing = |given: &[Option<Value>]| {
                place_of[position].is_none_or(|place: usize| given.get(place).is_none_or(Option::is_none))
            };
            let with_given = rows.iter_mut().zip(&given);
            let mut missing: Vec<&mut Vec<Value>> =
                with_given.filter(|(_, given)| is_missing(given)).map(|(row, _)| row).collect();
            if missing.len() < given.len() && column.is_always_generated() && !self.overrides {
                return Err(generated_always_error(table, position));
            }
            let values = self.defaults(table, position, missing.len()).await?;
            missing.iter_mut().zip(values).for_each(|(row, value)| row[position] = value);
        }
        for (row, given) in rows.iter_mut().zip(given) {
            for (column, value) in columns.iter().zip(given) {
                if let Some(value) = value {
                    row[*column] = coerce_to_column(table, *column, value)?;
                }
            }
            let broken = row.iter().zip(&table.columns).position(|(value, column)| value.is_null() && !column.nullable);
            if let Some(column) = broken {
                return Err(null_violation(table, column));
            }
            // Check here, because each storage checks only its own rows and the others would still write theirs.
            if table.needs_row_checks() {
                table.check_row(&CompleteRow(row))?;
            }
        }
        Ok(rows)
    }
}

fn generated_always_error(table: &Table, position: usize) -> Error {
    let name = &table.columns[position].name;
    let message =
        format!("column \"{name}\" of table \"{}\" is GENERATED ALWAYS AS IDENTITY and cannot be set", table.name);
    Error::new(Code::InvalidStatement, message)
        .with_hint("leave it out or write DEFAULT; INSERT can also say OVERRIDING SYSTEM VALUE")
}

/// Rejects explicit values for GENERATED ALWAYS columns.
pub(super) fn check_assigned(table: &Table, assigned: impl Iterator<Item = usize>) -> Result<()> {
    for position in assigned {
        if table.columns[position].is_always_generated() {
            return Err(generated_always_error(table, position));
        }
    }
    Ok(())
}
