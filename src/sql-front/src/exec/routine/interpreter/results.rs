//! Collects the rows that a routine returns, and converts them to the types of its result.

use super::Interpreter;
use super::assignments::record_of_datum;
use super::memory::row_bytes;
use crate::body::Expression;
use crate::body::datum::{ANY_CHAR, Datum, Record, Scalar, plain_type, unconstrained_type};
use crate::expand::variables::Expected;
use crate::plain_numeric::{PADDED_SCALE, PLAIN_NUMERIC};
use crate::routine::column_count_error;
use crate::routine::compiled::StoredType;
use crate::routine::operands::{argument_of, as_operand};
use crate::routine::values::{as_column, read_row};
use model::msgpack::{Reader, write_array_len};
use model::routine::{Language, Returns, Routine, RoutineKind};
use model::types::TypeSpelling;
use model::{Code, ColumnType, Error, Result, Value, precision, sqlstate};
use sql_cluster::result::{ResultColumns, RowSet, StatementResult};
use sql_syntax::fold_case;
use sqlparser::ast::Expr;
use std::borrow::Cow;

/// The result so far. A function's rows are values, and a procedure's are encoded for its client.
#[derive(Default)]
pub(super) struct ResultRows {
    /// Empty if the routine returns nothing.
    types: Vec<ColumnType>,
    /// For the row type of a table, the spellings of its columns, which have the precisions of times.
    spellings: Vec<Option<TypeSpelling>>,
    values: Vec<Vec<Value>>,
    encoded: Vec<u8>,
    count: usize,
    /// Whether a typed tree takes the result, so that a NUMERIC keeps its scale.
    is_operand: bool,
}

fn fields_of(record: &Record) -> Vec<Scalar> {
    (0..record.fields().len()).map(|at| record.field(at)).collect()
}

/// As in PostgreSQL, only the columns of a table or of a definition list keep their lengths and scales.
fn keeps_modifiers(function: &Routine) -> bool {
    match function.returns {
        Returns::RowOf { .. } => true,
        Returns::Record { .. } => function.outputs().next().is_none(),
        _ => false,
    }
}

impl Interpreter<'_> {
    /// Runs a function for a query. Returns exactly one row unless it returns a set. With `has_operands`, the arguments
    /// and the results are the values of typed trees.
    pub async fn run_function(
        &mut self,
        arguments: Vec<Value>,
        columns: &[(String, ColumnType)],
        has_operands: bool,
    ) -> Result<Vec<Vec<Value>>> {
        if has_operands {
            let typed = arguments.into_iter().zip(self.routine.inputs()).map(|(value, it)| argument_of(value, it.ty));
            self.set_typed_arguments(typed.collect::<Result<Vec<_>>>()?.into_iter())?;
        } else {
            self.set_arguments(arguments)?;
        }
        self.result.is_operand = has_operands;
        if let Some(table) = self.routine.row_type_table().and_then(|name| self.schema().table(name)) {
            self.result.spellings = table.visible_positions().map(|at| table.columns[at].spelling).collect();
        }
        self.run_with_result(columns).await?;
        Ok(std::mem::take(&mut self.result.values))
    }

    /// Runs a function for a typed tree, and returns an operand of the type `ty`. None means no result.
    pub(super) async fn run_for_expression(&mut self, arguments: Vec<Scalar>, ty: Option<ColumnType>) -> Result<Value> {
        self.set_typed_arguments(arguments.into_iter())?;
        self.result = ResultRows { types: Vec::from_iter(ty), is_operand: true, ..ResultRows::default() };
        self.run().await?;
        let Some(ty) = ty else {
            return Ok(if self.is_void_null() { Value::Null } else { Value::Text(String::new()) });
        };
        if let Some(returned) = self.returned.take() {
            return self.result_value(self.as_declared_result(self.scalar_of(returned)?, 0)?, ty);
        }
        self.complete_result()?;
        Ok(self.result.values.pop().and_then(|mut row| row.pop()).unwrap_or(Value::Null))
    }

    /// Runs a procedure. Its result is the rows of RETURNS TABLE, the row of its output parameters, or else a count.
    /// `passed` gives the type in which the caller gets a value of a declared type.
    pub async fn run_procedure(&mut self, passed: impl Fn(ColumnType) -> ColumnType) -> Result<StatementResult> {
        let columns: Vec<(String, ColumnType)> = match &self.routine.returns {
            Returns::Rows(columns) => columns.iter().map(|(name, ty)| (name.clone(), passed(*ty))).collect(),
            _ => self.routine.outputs().map(|output| (output.name.clone(), passed(output.ty))).collect(),
        };
        self.run_with_result(&columns).await?;
        if columns.is_empty() {
            return Ok(StatementResult::Count(self.changed));
        }
        let (rows, count) = (std::mem::take(&mut self.result.encoded), self.result.count);
        Ok(StatementResult::Rows(RowSet { columns: ResultColumns::of_declared(&columns), rows, count }))
    }

    async fn run_with_result(&mut self, columns: &[(String, ColumnType)]) -> Result<()> {
        self.result.types = columns.iter().map(|(_, ty)| *ty).collect();
        self.run().await?;
        self.complete_result()
    }

    /// Adds the only row of a routine that has ended, unless a statement has.
    fn complete_result(&mut self) -> Result<()> {
        if self.routine.returns.is_set() || self.result.count > 0 {
            return Ok(());
        }
        // A typed tree takes no row for NULL, which differs from a row of NULLs.
        let has_null_rows = self.result.is_operand && self.expected_result() == Expected::Record;
        if self.routine.language == Language::Sql && has_null_rows || self.result.is_operand && self.is_void_null() {
            return Ok(());
        }
        if self.result.types.is_empty() || self.routine.language == Language::Sql {
            return self.add_converted(vec![Value::Null; self.result.types.len()]);
        }
        if !self.compiled.body.outputs.is_empty() {
            return self.add_outputs();
        }
        let returned = self.take_returned()?;
        if has_null_rows && returned.is_null() { Ok(()) } else { self.add_returned(returned) }
    }

    /// The value after RETURN.
    pub fn take_returned(&mut self) -> Result<Datum> {
        self.returned.take().ok_or_else(|| {
            let message = format!("function \"{}\" has ended without RETURN", self.routine.sql_name());
            Error::precise(Code::Procedure, sqlstate::FUNCTION_EXECUTED_NO_RETURN_STATEMENT, message)
        })
    }

    /// The kind of value that RETURN and RETURN NEXT take.
    pub(super) fn expected_result(&self) -> Expected {
        match &self.routine.returns {
            Returns::Rows(columns) if columns.len() > 1 => Expected::Record,
            Returns::Record { .. } | Returns::RowOf { .. } | Returns::Trigger => Expected::Record,
            Returns::Nothing | Returns::Value(_) | Returns::Values(_) | Returns::Rows(_) => Expected::Any,
        }
    }

    /// Errors: `InvalidStatement` if RETURN NEXT names a RECORD variable that holds no row.
    pub(super) fn check_is_assigned(&self, value: &Expression) -> Result<()> {
        let Expr::Identifier(name) = &*value.tree else { return Ok(()) };
        let name = fold_case(name).text;
        match self.compiled.body.names.find(value.scope, &name) {
            Some(at) if matches!(self.compiled.types[at], StoredType::Record) && self.variables[at].is_null() => {
                Record::default().known_fields(&name).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Adds the value of RETURN or RETURN NEXT.
    pub(super) fn add_returned(&mut self, returned: Datum) -> Result<()> {
        let row = match self.expected_result() {
            Expected::Any => vec![self.scalar_of(returned)?],
            Expected::Record if returned.is_null() => vec![Scalar::literal(Value::Null); self.result.types.len()],
            Expected::Record => fields_of(&record_of_datum(returned)?),
        };
        self.add_row(row)
    }

    /// Adds the current values of the output parameters.
    pub(super) fn add_outputs(&mut self) -> Result<()> {
        let mut row = Vec::with_capacity(self.result.types.len());
        for output in &self.compiled.body.outputs {
            match (&self.compiled.types[*output], &self.variables[*output]) {
                // See `expand::row_outputs`.
                (StoredType::Row(_), Datum::Record(record)) => row.extend(fields_of(record)),
                (_, value) => row.push(self.scalar_of(value.clone())?),
            }
        }
        self.add_row(row)
    }

    /// Adds the rows of a statement. A routine that returns no set takes only the first.
    pub(super) fn add_result_rows(&mut self, set: &RowSet) -> Result<()> {
        if self.result.types.is_empty() {
            return Ok(());
        }
        self.check_width(set.columns.len())?;
        let (ty, mut reader) = (self.row_type(set), Reader::new(&set.rows));
        let count = if self.routine.returns.is_set() { set.count } else { set.count.min(1) };
        (0..count).try_for_each(|_| self.add_row(fields_of(&self.with_own_numbers(read_row(&mut reader, &ty)?))))
    }

    /// Checks that `add_result_rows` can convert these rows.
    pub(super) fn check_result_rows(&self, set: &RowSet) -> Result<()> {
        if self.result.types.is_empty() {
            return Ok(());
        }
        self.check_width(set.columns.len())?;
        let (ty, mut reader) = (self.row_type(set), Reader::new(&set.rows));
        (0..set.count)
            .try_for_each(|_| self.converted(fields_of(&self.with_own_numbers(read_row(&mut reader, &ty)?))).map(drop))
    }

    fn check_width(&self, width: usize) -> Result<()> {
        match self.result.types.len() {
            wanted if wanted == width => Ok(()),
            wanted => Err(column_count_error(width, wanted).with_sqlstate(sqlstate::DATATYPE_MISMATCH)),
        }
    }

    fn converted(&self, row: Vec<Scalar>) -> Result<Vec<Value>> {
        self.check_width(row.len())?;
        let convert = |(at, (scalar, ty)): (usize, (Scalar, &ColumnType))| {
            let value = self.result_value(self.as_declared_result(scalar, at)?, *ty)?;
            match self.result.spellings.get(at) {
                // The table declares this scale, so its zeros are no padding.
                Some(None) if *ty == PLAIN_NUMERIC => value.coerce(*ty),
                spelling => precision::fit(value, spelling.copied().flatten()),
            }
        };
        row.into_iter().zip(&self.result.types).enumerate().map(convert).collect()
    }

    fn result_value(&self, scalar: Scalar, ty: ColumnType) -> Result<Value> {
        if !self.result.is_operand && ty != ANY_CHAR {
            return as_column(self.assigned_value(scalar, &plain_type(ty))?, ty);
        }
        let declared = match scalar.value {
            _ if ty != PLAIN_NUMERIC && keeps_modifiers(self.routine) => plain_type(ty),
            _ if matches!(ty, ColumnType::Char { .. }) && self.routine.ignores_modifiers() => plain_type(ANY_CHAR),
            // The binder's queries give a quotient more places than a variable would keep.
            Value::Decimal(number)
                if number.scale > PADDED_SCALE
                    && matches!(ty, ColumnType::Decimal { .. })
                    && self.schema().uses_binder() =>
            {
                return Ok(scalar.value);
            }
            _ if ty == PLAIN_NUMERIC.array() && self.has_exact_numbers() => plain_type(ColumnType::NUMERIC.array()),
            _ => unconstrained_type(ty),
        };
        let Scalar { value, ty } = self.assigned_scalar(scalar, &declared)?;
        as_operand(Cow::Owned(value), ty).map(Cow::into_owned)
    }

    /// Adds the value of a SELECT without FROM, as `add_result_rows` would.
    pub(super) fn add_selected(&mut self, value: Scalar) -> Result<()> {
        if self.result.types.is_empty() { Ok(()) } else { self.add_row(vec![value]) }
    }

    fn add_row(&mut self, row: Vec<Scalar>) -> Result<()> {
        let row = self.converted(row)?;
        self.add_converted(row)
    }

    fn add_converted(&mut self, row: Vec<Value>) -> Result<()> {
        if self.routine.kind == RoutineKind::Function {
            self.memory.grow(size_of::<Vec<Value>>() + row_bytes(&row))?;
            self.result.values.push(row);
        } else {
            let mut encoded = Vec::new();
            write_array_len(&mut encoded, row.len());
            row.iter().for_each(|value| value.write_result(&mut encoded));
            self.memory.grow(encoded.len())?;
            self.result.encoded.append(&mut encoded);
        }
        self.result.count += 1;
        Ok(())
    }
}
