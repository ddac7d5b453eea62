//! Calls of users' functions that the binder has not inlined. The engine takes them out of the plan, and the front end
//! interprets them for each row, with the values of typed trees.

use super::Lowered;
use crate::Planner;
use crate::forms::{self, general_form, mismatch};
use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use model::{Result, Value};
use scalar::{Base, Type};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::interpreted::{CallForms, ReturnedRows, function_with_forms};

#[derive(Debug)]
struct Signature {
    arguments: Vec<Type>,
    /// That of one row.
    result: Type,
    is_set: bool,
}

/// Takes a value of this type from the columns of a row, which has those of a record in its place.
fn take_value(ty: &Type, columns: &mut std::slice::Iter<'_, Value>) -> Result<Value> {
    match ty {
        Type::Record(fields) => {
            fields.iter().map(|field| take_value(&field.ty, columns)).collect::<Result<_>>().map(Value::Array)
        }
        Type::Base(Base::VOID, _) => Ok(Value::Text(String::new())),
        _ => columns.next().cloned().ok_or_else(mismatch),
    }
}

impl CallForms for Signature {
    fn result_type(&self) -> DataType {
        let form = general_form(&self.result);
        if self.is_set { DataType::new_list(form, true) } else { form }
    }

    fn argument(&self, position: usize, column: &dyn Array) -> Result<Value> {
        forms::read(column, self.arguments.get(position).ok_or_else(mismatch)?)?.pop().ok_or_else(mismatch)
    }

    fn results(&self, results: &[ReturnedRows]) -> Result<ArrayRef> {
        let value = |row: &Vec<Value>| take_value(&self.result, &mut row.iter());
        let result = |rows: &ReturnedRows| match self.is_set {
            true => rows.iter().map(value).collect::<Result<_>>().map(Value::Array),
            false => rows.first().map_or(Ok(Value::Null), value),
        };
        forms::write(&results.iter().map(result).collect::<Result<Vec<_>>>()?, &self.result, &self.result_type())
    }
}

impl Planner<'_> {
    pub(super) fn routine_call(&self, number: usize, operands: &[Lowered], ty: Type) -> DfResult<Lowered> {
        let (callee, number) = self.catalog.callee(number, &ty).map_err(to_datafusion_error)?;
        let arguments = operands.iter().map(|operand| operand.ty.clone()).collect();
        let signature = Signature { arguments, result: ty.clone(), is_set: callee.is_set };
        let form = signature.result_type();
        let function = function_with_forms(callee, number, Some(Box::new(signature)));
        Ok(Lowered::new(function.call(operands.iter().map(|operand| operand.expr.clone()).collect()), ty, form))
    }
}
