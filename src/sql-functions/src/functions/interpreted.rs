//! The signatures of interpreted functions, and their results as columns. `plan::server_calls` replaces their calls
//! before a plan is optimised, so they are never evaluated as expressions.
//!
//! A row is a struct, and a set is a list. Type marks are added by the expressions around the call. A planner that has
//! other Arrow types for its values brings its own `CallForms`.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::build_list_array;
use crate::functions::nullable;
use crate::functions::server::{misplaced_call_error, void_field};
use crate::functions::values::scalar_of;
use crate::types::arrow_type;
use datafusion::arrow::array::{Array, ArrayRef, StringViewArray, StructArray, new_empty_array};
use datafusion::arrow::buffer::OffsetBuffer;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use model::{ColumnType, Error, Value};
use sql_syntax::interpreted::{Callee, field_name};
use std::fmt::Debug;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// The rows that one call has returned. A call that was not made has none.
pub type ReturnedRows = Vec<Vec<Value>>;

/// Converts between the columns of a plan and the values of one function.
pub trait CallForms: Debug + Send + Sync {
    fn result_type(&self) -> DataType;
    /// Reads the argument at this position from a column of one row.
    fn argument(&self, position: usize, column: &dyn Array) -> model::Result<Value>;
    /// Builds a column of `result_type`, with a value for each call.
    fn results(&self, results: &[ReturnedRows]) -> model::Result<ArrayRef>;
}

#[derive(Debug)]
pub struct InterpretedFunction {
    name: String,
    pub callee: Callee,
    pub forms: Option<Box<dyn CallForms>>,
    signature: Signature,
}

impl PartialEq for InterpretedFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name && self.callee == other.callee
    }
}

impl Eq for InterpretedFunction {}

impl Hash for InterpretedFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

impl InterpretedFunction {
    /// None for a function that is not interpreted.
    pub fn of(function: &ScalarUDF) -> Option<&Self> {
        function.inner().downcast_ref()
    }

    pub fn result_field(&self) -> Field {
        self.forms.as_ref().map_or_else(|| result_field(&self.callee), |forms| nullable(forms.result_type()))
    }

    /// Builds the column of `result_field`, with a value for each call.
    ///
    /// Errors: `Internal` for a value that does not have its declared type.
    pub fn results_array(&self, results: &[ReturnedRows]) -> DfResult<ArrayRef> {
        match &self.forms {
            Some(forms) => forms.results(results).map_err(to_datafusion_error),
            None => results_array(&self.callee, results),
        }
    }
}

/// Creates the function for the calls of one query. `number` makes its name unique there.
pub fn function(callee: Callee, number: usize) -> Arc<ScalarUDF> {
    function_with_forms(callee, number, None)
}

pub fn function_with_forms(callee: Callee, number: usize, forms: Option<Box<dyn CallForms>>) -> Arc<ScalarUDF> {
    // Even a volatile function is declared stable. The rules for `random()` would move its calls out of their CASE,
    // and the copies of a call are recognised by its site instead.
    let signature = Signature::user_defined(Volatility::Stable);
    let name = format!("call{number}:{}", callee.function.to_lowercase());
    Arc::new(ScalarUDF::from(InterpretedFunction { name, callee, forms, signature }))
}

/// None for a function that is not interpreted.
pub fn callee_of(function: &ScalarUDF) -> Option<&Callee> {
    InterpretedFunction::of(function).map(|function| &function.callee)
}

/// The function as errors name it.
pub fn subject(callee: &Callee) -> String {
    format!("function \"{}\"", callee.function)
}

fn result_field(callee: &Callee) -> Field {
    let element = match callee.columns.first() {
        None => void_field(),
        Some(_) if callee.is_row => nullable(DataType::Struct(row_fields(callee))),
        Some((_, ty)) => nullable(arrow_type(*ty)),
    };
    if callee.is_set { nullable(DataType::new_list(element.data_type().clone(), true)) } else { element }
}

fn row_fields(callee: &Callee) -> Fields {
    callee.columns.iter().enumerate().map(|(at, (_, ty))| Field::new(field_name(at), arrow_type(*ty), true)).collect()
}

fn results_array(callee: &Callee, results: &[ReturnedRows]) -> DfResult<ArrayRef> {
    if !callee.is_set {
        return elements(callee, &results.iter().map(|rows| rows.first()).collect::<Vec<_>>());
    }
    let all = elements(callee, &results.iter().flatten().map(Some).collect::<Vec<_>>())?;
    Ok(Arc::new(build_list_array(all, OffsetBuffer::from_lengths(results.iter().map(Vec::len)), None)?))
}

fn elements(callee: &Callee, rows: &[Option<&Vec<Value>>]) -> DfResult<ArrayRef> {
    match callee.columns.first() {
        None => Ok(Arc::new(rows.iter().map(|_| Some("")).collect::<StringViewArray>())),
        Some(_) if callee.is_row => {
            let columns = callee.columns.iter().enumerate().map(|(at, (_, ty))| column(rows, at, *ty));
            Ok(Arc::new(StructArray::try_new(row_fields(callee), columns.collect::<DfResult<_>>()?, None)?))
        }
        Some((_, ty)) => column(rows, 0, *ty),
    }
}

fn column(rows: &[Option<&Vec<Value>>], at: usize, ty: ColumnType) -> DfResult<ArrayRef> {
    let arrow = arrow_type(ty);
    if rows.is_empty() {
        return Ok(new_empty_array(&arrow));
    }
    let scalars = rows.iter().map(|row| scalar_of(row.and_then(|row| row.get(at)).unwrap_or(&Value::Null), &arrow));
    let wrong = || to_datafusion_error(Error::internal(format!("a function returned a value that is not {ty}")));
    generics::array(scalars.collect::<Option<_>>().ok_or_else(wrong)?)
}

impl ScalarUDFImpl for InterpretedFunction {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        Ok(types.to_vec())
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(self.result_field().data_type().clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> DfResult<FieldRef> {
        Ok(Arc::new(self.result_field().with_name(&self.name)))
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        Err(misplaced_call_error(&subject(&self.callee), "here"))
    }
}
