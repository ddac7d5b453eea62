//! Gives the function or the condition of a trigger its variables and transition tables, and takes the row that it
//! returns.

use super::Interpreter;
use super::assignments::record_of_datum;
use crate::body::datum::{Datum, RowType};
use crate::exec::row_arrays::RowArrays;
use crate::routine::triggers::{row_variable, trigger_variables};
use crate::routine::values::{as_column, convert_record};
use crate::trigger_call::TriggerCall;
use model::msgpack::write_array_len;
use model::trigger::{TriggerLevel, TriggerTiming};
use model::{Code, ColumnType, Error, Result, Value, sqlstate};
use sqlparser::ast::Query;

impl<'a> Interpreter<'a> {
    fn table_row_type(&self) -> Result<&'a RowType> {
        let compiled = self.compiled;
        compiled.table.as_ref().map(|(_, ty)| ty).ok_or_else(|| Error::internal("a body is not that of a trigger"))
    }

    /// Assigns NEW and OLD, and returns the position of the variable that follows them.
    pub fn set_trigger_rows(&mut self, call: &TriggerCall<'_>) -> Result<usize> {
        let ty = self.table_row_type()?;
        let first = self.compiled.body.new_row.ok_or_else(|| Error::internal("a trigger's function has no NEW"))?;
        for (variable, row) in [(first, call.new), (first + 1, call.old)] {
            self.store(variable, row_variable(row.map(<[Value]>::to_vec), ty))?;
        }
        Ok(first + 2)
    }

    /// Runs the function of a trigger. Returns the values of the row that it returns, in the types of the table.
    pub async fn run_trigger(&mut self, call: &'a TriggerCall<'a>) -> Result<Option<Vec<Value>>> {
        self.trigger = Some(call);
        self.set_trigger_variables(call)?;
        self.run().await?;
        let returned = self.take_returned()?;
        let row = record_of_datum(returned)?;
        let ty = self.table_row_type()?;
        // The result of any other trigger is ignored, whatever its columns are.
        let is_before_row = call.trigger.timing == TriggerTiming::Before && call.trigger.level == TriggerLevel::Row;
        if row.values.is_none() || !is_before_row && row.fields().len() != ty.len() {
            return Ok(None);
        }
        if row.fields().len() != ty.len() {
            let message = format!("the row that the trigger returns is not one of table \"{}\"", call.table.name);
            return Err(Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, message));
        }
        let values = convert_record(row, ty, &self.style())?.values.unwrap_or_default();
        values.into_iter().zip(ty.iter()).map(|(it, field)| as_column(it, field.ty.ty)).collect::<Result<_>>().map(Some)
    }

    fn set_trigger_variables(&mut self, call: &TriggerCall<'_>) -> Result<()> {
        let (first, values) = (self.set_trigger_rows(call)?, trigger_variables(call, &*self.schema()));
        values.into_iter().enumerate().try_for_each(|(at, value)| self.store(first + at, Datum::Scalar(value)))
    }

    pub(super) fn has_transition_tables(&self) -> bool {
        self.trigger.is_some_and(|call| call.trigger.old_table.is_some() || call.trigger.new_table.is_some())
    }

    /// Returns a query of the rows of the transition table that has this name.
    ///
    /// Errors: `LimitExceeded`.
    pub(super) fn transition_table(&self, name: &str) -> Result<Option<Box<Query>>> {
        let rows = match self.trigger {
            Some(call) if call.trigger.old_table.as_deref() == Some(name) => call.old_rows,
            Some(call) if call.trigger.new_table.as_deref() == Some(name) => call.new_rows,
            _ => return Ok(None),
        };
        let (ty, mut bytes, mut encoded) = (self.table_row_type()?, 0, Vec::new());
        let mut arrays = RowArrays::new(ty.len(), &mut bytes);
        for row in rows {
            encoded.clear();
            write_array_len(&mut encoded, row.len());
            row.iter().for_each(|value| value.write_external(&mut encoded));
            let subject = |error: Error| error.with_subject(format_args!("transition table \"{name}\""));
            arrays.extend(&encoded, 1).map_err(subject)?;
        }
        let cast_type = |ty: ColumnType| if ty == ColumnType::Unsigned { ColumnType::BigInt } else { ty };
        let columns: Vec<_> = ty.iter().map(|field| (field.name.clone(), cast_type(field.ty.ty).to_string())).collect();
        arrays.into_query(&columns, &*self.schema()).map(Some)
    }
}
