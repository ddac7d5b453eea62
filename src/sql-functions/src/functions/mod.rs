//! Functions with PostgreSQL's semantics, where DataFusion lacks them or defines them differently.
//!
//! Fragments refer to functions by name, so every instance registers all of them. A `Function` is plain data: its
//! argument types, its result type, and the code that computes a batch. Users may call only those that
//! `sql_syntax::functions` lists and documents.

pub mod ages;
pub mod arithmetic;
mod array_assignment;
pub mod array_digest;
mod array_fill;
mod array_rows;
pub mod array_slices;
pub mod arrays;
pub mod bits;
pub mod byte_parts;
pub mod bytes;
pub mod casts;
pub mod catalog;
pub mod catalog_values;
pub mod concat;
pub mod convert;
pub mod date_input;
mod date_trunc;
pub mod deferred_error;
mod determination;
mod digests;
pub mod exact_numeric;
pub mod float_aggregates;
pub mod float_extremes;
pub mod floats;
mod growing_strings;
mod hashtext;
mod identifiers;
pub mod inet;
pub mod infinite_times;
pub mod interpreted;
mod interval_average;
pub mod intervals;
mod json;
pub mod json_build;
mod json_rows;
pub mod jsonb;
mod jsonpath;
pub mod like;
pub mod local_time;
mod make_date;
pub mod markers;
pub mod matches;
pub mod name_subscripts;
mod null_counts;
mod numeric;
pub mod ordered_set;
pub mod packed_numbers;
pub mod periods;
pub mod quantified;
mod quoting;
pub mod ranks;
pub mod regex;
pub mod rounded_product;
mod rows;
pub mod series;
pub mod server;
pub mod session;
pub mod similar;
mod sliding;
pub mod sort_keys;
pub mod sorted;
mod string_literals;
mod strings;
mod subscripts;
mod sums;
pub mod templates;
pub mod temporal;
pub mod time_precision;
pub mod user_types;
pub mod values;
mod width_bucket;
pub mod window_lists;
pub mod zones;

use crate::errors::to_datafusion_error;
use crate::limits::function_memory;
use crate::limits::value_size::{LimitedStringBuilder, call_in_parts};
use datafusion::arrow::array::{Array, ArrayRef};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::{
    AggregateUDF, ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::scalar::ScalarValue;
pub use intervals::interval_text;
use model::{Code, Error};
pub use rows::{single_row_value, too_many_rows};
use sql_syntax::array_rows::NUMBERED_ROWS;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::{extension_calls, set_functions};
use std::collections::HashSet;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};
pub use strings::{byte_length, trim_padding};
pub use temporal::interval_length;
use temporal::{date_part, plan_binary_operator as plan_temporal};

/// A scalar function: how its arguments are coerced, the field of its result, and how it computes a batch.
pub struct Function {
    name: &'static str,
    coerce: fn(&[DataType]) -> DfResult<Vec<DataType>>,
    returns: fn(&ReturnFieldArgs<'_>) -> DfResult<Field>,
    run: fn(&[ArrayRef], &ScalarFunctionArgs) -> DfResult<ArrayRef>,
    signature: Signature,
    /// The symbol of the operator that the function implements.
    operator_symbol: Option<&'static str>,
    /// Returns a better expression for a call with these arguments, if there is one.
    simplify: fn(&[Expr]) -> Option<Expr>,
    accepts_infinite_times: bool,
}

impl Function {
    pub fn new(
        name: &'static str,
        coerce: fn(&[DataType]) -> DfResult<Vec<DataType>>,
        returns: fn(&ReturnFieldArgs<'_>) -> DfResult<Field>,
        run: fn(&[ArrayRef], &ScalarFunctionArgs) -> DfResult<ArrayRef>,
    ) -> Self {
        Self {
            name,
            coerce,
            returns,
            run,
            signature: Signature::user_defined(Volatility::Immutable),
            operator_symbol: None,
            simplify: |_| None,
            accepts_infinite_times: false,
        }
    }

    /// Marks the function as the implementation of an operator. It is NULL if any operand is.
    fn operator(self, sign: &'static str) -> Self {
        Self { operator_symbol: Some(sign), ..self }
    }

    fn with(self, volatility: Volatility) -> Self {
        Self { signature: Signature::user_defined(volatility), ..self }
    }

    fn simplified_by(self, simplify: fn(&[Expr]) -> Option<Expr>) -> Self {
        Self { simplify, ..self }
    }

    /// Marks a function that does not compute with dates and timestamps: it compares, converts or returns them.
    fn passing_times(self) -> Self {
        Self { accepts_infinite_times: true, ..self }
    }

    pub fn udf(self) -> Arc<ScalarUDF> {
        Arc::new(ScalarUDF::from(self))
    }

    fn call(&self, args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        let is_constant = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) && !args.args.is_empty();
        let rows = if is_constant { 1 } else { args.number_rows };
        // A call that was decoded from another instance's plan has not been type-checked.
        self.coerce_types(&args.args.iter().map(ColumnarValue::data_type).collect::<Vec<_>>())?;
        let arrays = args.args.iter().map(|arg| arg.to_array(rows)).collect::<DfResult<Vec<_>>>()?;
        if !self.accepts_infinite_times {
            infinite_times::check_arguments(&arrays)?;
        }
        let result = (self.run)(&arrays, &args)?;
        if is_constant {
            return ScalarValue::try_from_array(&result, 0).map(ColumnarValue::Scalar);
        }
        Ok(ColumnarValue::Array(result))
    }
}

impl std::fmt::Debug for Function {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.name)
    }
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Function {}

impl Hash for Function {
    fn hash<H: Hasher>(&self, state: &mut H) {
        model::budget::checkpoint();
        self.name.hash(state);
    }
}

impl ScalarUDFImpl for Function {
    fn name(&self) -> &str {
        self.name
    }

    /// Names an operator as written, so that column names do not change when it becomes a function.
    fn schema_name(&self, args: &[Expr]) -> DfResult<String> {
        model::budget::checkpoint();
        let names: Vec<String> = args.iter().map(|arg| arg.schema_name().to_string()).collect();
        Ok(match self.operator_symbol {
            Some(sign) => names.join(&format!(" {sign} ")),
            None => format!("{}({})", self.name, names.join(",")),
        })
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn is_strict(&self) -> bool {
        self.operator_symbol.is_some()
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        // Several functions share one `coerce`, which does not know the name to report.
        (self.coerce)(types).or_else(|_| match self.name {
            quantified::NAME => wrong_types_error(quantified::NAME_IN_ERRORS),
            name if extension_calls::INTERNAL_FUNCTIONS.contains(&name) => {
                wrong_types_error(extension_calls::written_name(name))
            }
            matches::OPERATOR => wrong_types_error("~"),
            matches::TEST => wrong_types_error("regexp_like"),
            NUMBERED_ROWS => wrong_types_error(set_functions::UNNEST),
            name => wrong_types_error(
                set_functions::set_function_of_array_function(name)
                    .filter(|_| !is_callable_by_users(name))
                    .unwrap_or(name),
            ),
        })
    }

    fn simplify(&self, args: Vec<Expr>, _: &SimplifyContext) -> DfResult<ExprSimplifyResult> {
        Ok((self.simplify)(&args).map_or_else(|| ExprSimplifyResult::Original(args), ExprSimplifyResult::Simplified))
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        let fields: Vec<FieldRef> = types.iter().map(|ty| Arc::new(Field::new("", ty.clone(), true))).collect();
        let scalars = vec![None; types.len()];
        let args = ReturnFieldArgs { arg_fields: &fields, scalar_arguments: &scalars };
        (self.returns)(&args).map(|field| field.data_type().clone())
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> DfResult<FieldRef> {
        model::budget::checkpoint();
        (self.returns)(&args).map(|field| Arc::new(field.with_name(self.name)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        function_memory::call_with_memory_accounting(args, |args| {
            call_in_parts(self.name, args, &|args| self.call(args))
        })
    }
}

/// Returns all our scalar functions, for registration in the session.
pub fn scalar_functions() -> Vec<Arc<ScalarUDF>> {
    [
        arithmetic::functions(),
        rounded_product::functions(),
        numeric::functions(),
        convert::functions(),
        exact_numeric::functions(),
        packed_numbers::functions(),
        strings::functions(),
        concat::functions(),
        growing_strings::functions(),
        regex::functions(),
        like::functions(),
        bytes::functions(),
        byte_parts::functions(),
        null_counts::functions(),
        periods::functions(),
        digests::functions(),
        arrays::functions(),
        array_assignment::functions(),
        array_digest::functions(),
        array_fill::functions(),
        width_bucket::functions(),
        array_rows::functions(),
        subscripts::functions(),
        quantified::functions(),
        identifiers::functions(),
        temporal::functions(),
        intervals::functions(),
        date_input::functions(),
        date_trunc::functions(),
        make_date::functions(),
        time_precision::functions(),
        zones::functions(),
        local_time::functions(),
        session::functions(),
        json::functions(),
        json_build::functions(),
        json_rows::functions(),
        jsonb::functions(),
        inet::functions(),
        bits::functions(),
        array_slices::functions(),
        sort_keys::functions(),
        user_types::functions(),
        ordered_set::functions(),
        matches::functions(),
        similar::functions(),
        quoting::functions(),
        ages::functions(),
        series::functions(),
        templates::functions(),
        rows::functions(),
        deferred_error::functions(),
        sorted::functions(),
        hashtext::functions(),
        server::functions(),
        vec![opaque_predicate()],
        markers::functions(),
    ]
    .concat()
}

/// Returns the identity function on conditions. Fragments from instances of earlier builds call it during an upgrade.
fn opaque_predicate() -> Arc<ScalarUDF> {
    let coerce = |types: &[DataType]| if types.len() == 1 { Ok(types.to_vec()) } else { wrong_types_error("one_way") };
    Function::new("one_way", coerce, |_| Ok(nullable(DataType::Boolean)), |args, _| Ok(args[0].clone())).udf()
}

/// Whether a scalar function is one of ours.
pub fn is_own_function(name: &str) -> bool {
    static NAMES: LazyLock<HashSet<String>> =
        LazyLock::new(|| scalar_functions().iter().map(|function| function.name().to_owned()).collect());
    NAMES.contains(name)
}

/// Returns all our aggregates, for registration in the session.
pub fn aggregate_functions() -> Vec<Arc<AggregateUDF>> {
    [
        sums::functions(),
        float_aggregates::functions(),
        float_extremes::functions(),
        sliding::functions(),
        window_lists::functions(),
    ]
    .concat()
}

/// Builds a call of a function.
fn call(function: Arc<ScalarUDF>, args: Vec<Expr>) -> Expr {
    function.call(args)
}

fn out_of_range() -> DataFusionError {
    to_datafusion_error(Error::new(Code::ValueOutOfRange, "the result of a computation does not fit its type"))
}

fn wrong_value(message: impl Into<String>) -> DataFusionError {
    to_datafusion_error(Error::new(Code::ValueOutOfRange, message))
}

/// Like `wrong_value`, with a more precise SQLSTATE.
fn range_error(sqlstate: &str, message: impl Into<String>) -> DataFusionError {
    to_datafusion_error(Error::precise(Code::ValueOutOfRange, sqlstate, message))
}

/// Returns the error for a call with unsupported argument types.
pub fn wrong_types_error<T>(name: &str) -> DfResult<T> {
    let message = format!("function \"{name}\" does not take values of these types");
    Err(to_datafusion_error(Error::new(Code::WrongType, message)))
}

/// Whether a type is a string or an untyped NULL.
fn is_text(ty: &DataType) -> bool {
    matches!(ty, DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8 | DataType::Null)
}

/// Returns the result field of a function that returns a string.
fn text(_: &ReturnFieldArgs<'_>) -> DfResult<Field> {
    Ok(nullable(DataType::Utf8View))
}

/// Builds a string column by calling `make` for each row. A row with a NULL argument gives NULL.
fn each_row(
    args: &[ArrayRef],
    mut make: impl FnMut(usize, &mut LimitedStringBuilder) -> DfResult<()>,
) -> DfResult<ArrayRef> {
    let rows = args[0].len();
    let mut texts = LimitedStringBuilder::new(rows);
    for row in 0..rows {
        if args.iter().any(|arg| arg.is_null(row)) {
            texts.builder.append_null();
        } else {
            make(row, &mut texts)?;
        }
    }
    Ok(texts.finish())
}

fn nullable(ty: DataType) -> Field {
    Field::new("", ty, true)
}
