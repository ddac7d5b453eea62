//! Fills in column defaults: constants, expressions evaluated for each row, queries, and sequence values.

use crate::dml::{DmlExecution, coerce_to_column, null_violation};
use crate::expand::calls::keep_functions;
use crate::parse::template::parse_query_template;
use crate::program::rules_of;
use crate::program::session_calls::substitute_user;
use crate::program::times::{reads_clock, reads_statement_start};
use crate::program::user_calls::parse_if_postponed;
use model::program::{EvalContext, Step};
use model::{
    Code, ColumnType, CompiledExpression, Error, Generated, PrivilegeTarget, Result, Sequence, Table, Value, sqlstate,
};
use postgres::local_time::convert_for_assignment;
use sql_cluster::Cluster;
use sql_cluster::expression::plan;
use sqlparser::ast::{SelectItem, SetExpr};
use std::time::{SystemTime, UNIX_EPOCH};
use zones::TimeZone;

/// The inputs of a column's generated values.
pub(crate) struct DefaultInputs<'a> {
    /// The value of `now()`, in microseconds since 1970-01-01 UTC.
    pub now_us: i64,
    /// The value of `statement_timestamp()`.
    pub statement_us: i64,
    pub zone: TimeZone,
    pub random: &'a dyn Fn() -> Result<[u8; 16]>,
    /// The next values of the column's sequence, if it has one.
    pub numbers: Vec<i64>,
}

impl DefaultInputs<'_> {
    /// The default of a column, for `count` rows.
    ///
    /// Errors: those of the expression.
    pub fn values(&self, table: &Table, position: usize, count: usize) -> Result<Vec<Value>> {
        let at = |now_us| DefaultInputs { now_us, numbers: Vec::new(), ..*self };
        match &table.columns[position].generated {
            Some(Generated::Computed(program)) if reads_clock(program) => {}
            Some(Generated::Computed(program)) if self.statement_us > self.now_us && reads_statement_start(program) => {
                return at(self.statement_us).values_at_one_time(table, position, count);
            }
            _ => return self.values_at_one_time(table, position, count),
        }
        let mut values = Vec::with_capacity(count);
        for _ in 0..count {
            let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let now_us = i64::try_from(since_epoch.as_micros()).unwrap_or(i64::MAX);
            values.extend(at(now_us).values_at_one_time(table, position, 1)?);
        }
        Ok(values)
    }

    fn values_at_one_time(&self, table: &Table, position: usize, count: usize) -> Result<Vec<Value>> {
        let column = &table.columns[position];
        match &column.generated {
            None => Ok(vec![column.default.clone().unwrap_or(Value::Null); count]),
            Some(Generated::Computed(program)) if !self.zone.is_utc() && reads_local_time(program, column.ty) => {
                let value = convert_for_assignment(self.time_in_zone(program)?, column.ty, self.zone)?;
                Ok(vec![coerce_to_column(table, position, value)?; count])
            }
            Some(Generated::Computed(program)) => {
                (0..count).map(|_| coerce_to_column(table, position, program.evaluate(self)?)).collect()
            }
            Some(Generated::Identity { .. } | Generated::NextOf { .. }) => {
                self.numbers.iter().map(|number| coerce_to_column(table, position, Value::Integer(*number))).collect()
            }
        }
    }

    /// Evaluates a default that reads the time. Its stored steps compute in UTC, so its text is planned again.
    fn time_in_zone(&self, program: &CompiledExpression) -> Result<Value> {
        if program.steps.iter().any(|step| matches!(step, Step::Random | Step::NewUuid)) {
            let message = format!("DEFAULT {} is supported only if the session's time zone is UTC", program.text);
            return Err(Error::new(Code::Unsupported, message).with_hint("give the column a value"));
        }
        // The text of the step has users' functions inlined. Its inputs are unused, and only name types.
        let (text, inputs) = match program.sql_step() {
            Some(sql) => (sql.text(), sql.inputs().to_vec()),
            None => (program.text.as_str(), Vec::from_iter(program.uses_jsonb().then_some(model::ColumnType::Jsonb))),
        };
        let operands = std::iter::once(Value::TimestampTz(self.now_us)).chain(inputs.iter().map(|_| Value::Null));
        plan(text, &inputs, rules_of(program)?.in_zone(self.zone))?.evaluate(operands.collect())
    }
}

/// The value of `statement_timestamp()`. It differs from that of `now()` only for a PostgreSQL client.
pub(crate) fn statement_start_us(cluster: &dyn Cluster, now_us: i64) -> i64 {
    cluster.client_session().map_or(now_us, |client| client.activity.statement_start_us())
}

/// Whether the time zone can affect a default. It is of no importance for a random UUID with a timestamp.
fn reads_local_time(program: &CompiledExpression, ty: ColumnType) -> bool {
    program.steps.contains(&Step::Now) && !(ty == ColumnType::Uuid && program.steps.contains(&Step::NewUuid))
}

impl EvalContext for DefaultInputs<'_> {
    fn column(&self, _: usize) -> Result<Value> {
        Err(Error::internal("a DEFAULT expression cannot read a column"))
    }

    fn now(&self) -> Result<i64> {
        Ok(self.now_us)
    }

    fn new_uuid(&self) -> Result<[u8; 16]> {
        let mut uuid = (self.random)()?;
        // Set the version (4, random) and variant bits of the UUID, as RFC 9562 defines them.
        uuid[6] = (uuid[6] & 0x0f) | 0x40;
        uuid[8] = (uuid[8] & 0x3f) | 0x80;
        Ok(uuid)
    }
}

impl DmlExecution<'_> {
    /// The default of a column, for `count` rows.
    ///
    /// Errors: those of the expression; those of `DataWriter::next_sequence_values`.
    pub(super) async fn defaults(&self, table: &Table, position: usize, count: usize) -> Result<Vec<Value>> {
        if let Some(default) = table.columns[position].queried_default() {
            let values = Box::pin(self.query_default(default, table.columns[position].ty, count)).await?;
            return values.into_iter().map(|value| coerce_to_column(table, position, value)).collect();
        }
        let numbers = match sequence_of(table, position) {
            Some(sequence) => self.cluster.next_sequence_values(sequence, count, self.deadline).await?,
            None => Vec::new(),
        };
        let (now_us, statement_us) = (self.now_us, statement_start_us(&**self.cluster, self.now_us));
        let inputs =
            DefaultInputs { now_us, statement_us, zone: self.zone, random: &|| self.cluster.random(), numbers };
        inputs.values(table, position, count)
    }

    /// Computes a default with a query of `count` rows, as the statement's user.
    pub(crate) async fn query_default(
        &self,
        default: &CompiledExpression,
        ty: ColumnType,
        count: usize,
    ) -> Result<Vec<Value>> {
        if count == 0 {
            return Ok(Vec::new());
        }
        let (schema, needs) = (self.cluster.schema(), default.query_needs().unwrap_or_default());
        self.cluster.authorize(needs)?;
        let mut value = parse_if_postponed(default).ok_or_else(|| Error::internal("a default calls no function"))?;
        if schema.client_session().is_none() {
            substitute_user(&mut value, self.cluster.user())?;
        }
        let is_kept =
            |name: &str| needs.iter().any(|it| matches!(&it.on, PrivilegeTarget::Routine(own) if own == name));
        keep_functions(&mut value, &is_kept, &*schema)?;
        let rows = if count == 1 { String::new() } else { format!("FROM generate_series(1, {count})") };
        let mut query = parse_query_template(&format!("SELECT 1 {rows}"))?;
        if let SetExpr::Select(select) = &mut *query.body {
            select.projection = vec![SelectItem::UnnamedExpr(value)];
        }
        let values = self.rows(query, &vec![Some(ty)]).await?.concat();
        if values.len() != count {
            return Err(Error::new(Code::InvalidStatement, format!("DEFAULT {} has an aggregate", default.text)));
        }
        values.into_iter().map(|value| convert_for_assignment(value, ty, self.zone)).collect()
    }

    /// Builds complete rows from the values of some columns; None stands for DEFAULT.
    ///
    /// Errors: those of `missing_defaults`, `coerce_given_values`, the defaults and `complete_rows`.
    pub(super) async fn fill_defaults(
        &self,
        table: &Table,
        columns: &[usize],
        mut given: Vec<Vec<Option<Value>>>,
    ) -> Result<Vec<Vec<Value>>> {
        let (missing, mut generated) = (missing_defaults(table, columns, &given, self.overrides)?, Vec::new());
        coerce_given_values(table, columns, &mut given)?;
        for (position, count) in missing {
            generated.push((position, self.defaults(table, position, count).await?));
        }
        complete_rows(table, columns, given, generated)
    }

    /// Does the part of the assignment of given values that depends on the session.
    ///
    /// Errors: `WrongType`, `ValueOutOfRange`.
    pub(crate) fn apply_dialect(
        &self,
        table: &Table,
        columns: &[usize],
        given: &mut [Vec<Option<Value>>],
    ) -> Result<()> {
        let Some(dialect) = self.cluster.schema().dialect() else { return Ok(()) };
        let context = dialect.date_context(Some(self.now_us));
        for (value, column) in given.iter_mut().flat_map(|row| row.iter_mut().zip(columns)) {
            value.iter_mut().try_for_each(|value| context.prepare_assignment(value, table.columns[*column].ty))?;
        }
        apply_time_zone(table, columns, given, self.zone)
    }
}

/// Does the part of the assignment of given values to their columns that depends on the session's time zone.
///
/// Errors: `WrongType`, `ValueOutOfRange`.
pub(crate) fn apply_time_zone(
    table: &Table,
    columns: &[usize],
    given: &mut [Vec<Option<Value>>],
    zone: TimeZone,
) -> Result<()> {
    if zone.is_utc() {
        return Ok(());
    }
    for (value, column) in given.iter_mut().flat_map(|row| row.iter_mut().zip(columns)) {
        *value =
            value.take().map(|value| convert_for_assignment(value, table.columns[*column].ty, zone)).transpose()?;
    }
    Ok(())
}

/// The sequence that gives a column its default.
pub(crate) fn sequence_of(table: &Table, position: usize) -> Option<&Sequence> {
    match table.columns[position].generated.as_ref()? {
        Generated::Identity { sequence, .. } | Generated::NextOf { sequence, .. } => Some(sequence),
        Generated::Computed(_) => None,
    }
}

/// Whether a row has no value for the column at this position of the table.
fn is_missing(row: &[Option<Value>], columns: &[usize], position: usize) -> bool {
    columns.iter().zip(row).all(|(column, value)| *column != position || value.is_none())
}

/// Returns each column with a generated default that some rows have no value for, and the number of these rows.
///
/// Errors: `InvalidStatement` for a value of a GENERATED ALWAYS column, unless the statement `overrides` that.
pub(crate) fn missing_defaults(
    table: &Table,
    columns: &[usize],
    given: &[Vec<Option<Value>>],
    overrides: bool,
) -> Result<Vec<(usize, usize)>> {
    let has_value = |at: &usize| given.iter().any(|row| !is_missing(row, columns, *at));
    check_assigned(table, table.generated_columns().map(|(at, _)| at).filter(has_value))?;
    let mut missing = Vec::new();
    for (position, column) in table.columns.iter().enumerate().filter(|(_, column)| column.generated.is_some()) {
        let count = given.iter().filter(|row| is_missing(row, columns, position)).count();
        if count < given.len() && column.is_always_generated() && !overrides {
            return Err(generated_always_error(table, position));
        }
        missing.extend((count > 0).then_some((position, count)));
    }
    Ok(missing)
}

/// Converts the given values to the types of their columns. As in PostgreSQL, this precedes the defaults, so that a
/// value which does not fit uses up no numbers of sequences.
///
/// Errors: `WrongType`, `ValueOutOfRange`.
pub(crate) fn coerce_given_values(table: &Table, columns: &[usize], given: &mut [Vec<Option<Value>>]) -> Result<()> {
    for (value, column) in given.iter_mut().flat_map(|row| row.iter_mut().zip(columns)) {
        *value = value.take().map(|value| coerce_to_column(table, *column, value)).transpose()?;
    }
    Ok(())
}

/// Builds complete rows from the coerced values, the values generated for `missing_defaults`, and constant defaults.
///
/// Errors: `NullViolation`, `CheckViolation`.
fn complete_rows(
    table: &Table,
    columns: &[usize],
    given: Vec<Vec<Option<Value>>>,
    generated: Vec<(usize, Vec<Value>)>,
) -> Result<Vec<Vec<Value>>> {
    let mut rows = merged_rows(table, columns, given, generated);
    rows.iter_mut().try_for_each(|row| check_complete_row(table, row))?;
    Ok(rows)
}

/// Like `complete_rows`, without the checks.
pub(crate) fn merged_rows(
    table: &Table,
    columns: &[usize],
    given: Vec<Vec<Option<Value>>>,
    generated: Vec<(usize, Vec<Value>)>,
) -> Vec<Vec<Value>> {
    let mut rows = default_rows(table, columns, &given, generated);
    for (row, given) in rows.iter_mut().zip(given) {
        for (column, value) in columns.iter().zip(given) {
            if let Some(value) = value {
                row[*column] = value;
            }
        }
    }
    rows
}

/// Returns for each given row the defaults that it needs, in a row of the table's width.
pub(super) fn default_rows(
    table: &Table,
    columns: &[usize],
    given: &[Vec<Option<Value>>],
    generated: Vec<(usize, Vec<Value>)>,
) -> Vec<Vec<Value>> {
    let pattern: Vec<Value> = table.columns.iter().map(|c| c.default.clone().unwrap_or(Value::Null)).collect();
    let mut rows = vec![pattern; given.len()];
    for (position, values) in generated {
        let missing = rows.iter_mut().zip(given).filter(|(_, given)| is_missing(given, columns, position));
        missing.zip(values).for_each(|((row, _), value)| row[position] = value);
    }
    rows
}

/// Puts the given values into a row of `default_rows`, and checks it.
///
/// Errors: those of `coerce_given_values` and `complete_rows`.
pub(super) fn assign_given_values(
    table: &Table,
    columns: &[usize],
    mut row: Vec<Value>,
    given: Vec<Option<Value>>,
) -> Result<Vec<Value>> {
    for (column, value) in columns.iter().zip(given) {
        if let Some(value) = value {
            row[*column] = coerce_to_column(table, *column, value)?;
        }
    }
    check_complete_row(table, &mut row).map(|()| row)
}

/// Checks a row, and fills in its computed columns.
///
/// Errors: `NullViolation`, `CheckViolation`.
pub(crate) fn check_complete_row(table: &Table, row: &mut [Value]) -> Result<()> {
    let broken = row.iter().zip(&table.columns).position(|(value, column)| value.is_null() && !column.accepts_null());
    if let Some(column) = broken {
        return Err(null_violation(table, column));
    }
    // Check here, because each storage checks only its own rows and the others would still write theirs.
    if table.needs_row_checks() { table.complete_row(row) } else { Ok(()) }
}

fn generated_always_error(table: &Table, position: usize) -> Error {
    if table.columns[position].expression.is_some() {
        return table.generated_column_error(position);
    }
    let name = &table.columns[position].name;
    let message =
        format!("column \"{name}\" of table \"{}\" is GENERATED ALWAYS AS IDENTITY and cannot be set", table.name);
    Error::new(Code::InvalidStatement, message)
        .with_sqlstate(sqlstate::GENERATED_ALWAYS)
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
