//! Limits the size of the values that are produced at once.
//!
//! A query's memory pool tracks what operators keep, but not the intermediate values of a batch, which may be far
//! larger: a short statement can request terabytes. So a function call whose results would be too large fails before
//! allocating them, and rows are copied a few megabytes at a time.

use crate::errors::to_datafusion_error;
use crate::letter_case;
use crate::limits::null_arrays::empty_null_arrays;
use crate::limits::{budget_error, check_budget, function_memory, pairwise};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringViewBuilder, new_empty_array};
use datafusion::arrow::compute::concat;
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::interval_arithmetic::Interval;
use datafusion::logical_expr::preimage::PreimageResult;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::sort_properties::{ExprProperties, SortProperties};
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExpressionPlacement, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, StructFieldMapping,
};
use datafusion::scalar::ScalarValue;
use generics::Plan;
use model::budget::{self, Meter};
use model::program::TEXT_BYTES_MAX;
use model::{Code, Error};
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

/// The limit on the results of one function call, for a whole batch.
pub const BYTES_MAX: usize = 256 << 20;

/// The limit on a constant that is folded during planning. It becomes part of the plan and of column names, where its
/// memory is not tracked.
const FOLDED_BYTES_MAX: usize = 4 << 20;
/// The limit on the total size of the values that are computed while a query is planned.
const PLANNED_BYTES_MAX: usize = 64 << 20;

/// The limit on the columns of a query, since each may hold a batch of values too short to be tracked. An UPDATE of the
/// widest table needs twice the table's columns.
const COLUMNS_MAX: usize = 4096;

/// The approximate number of string bytes that are copied at once.
const COPIED_BYTES: usize = 8 << 20;

/// A result up to this size is harmless even if each row of a batch has a copy.
const SHORT_RESULT_BYTES: usize = 1 << 10;

/// The overhead of a list element, apart from its string.
const ELEMENT_BYTES: usize = 16;

/// A builder of a string column that enforces the limit on its total size.
pub struct LimitedStringBuilder {
    pub builder: StringViewBuilder,
    bytes: usize,
    meter: Meter,
}

impl LimitedStringBuilder {
    pub fn new(rows: usize) -> Self {
        Self { builder: StringViewBuilder::with_capacity(rows), bytes: 0, meter: Meter::default() }
    }

    /// Accounts for a string of this many bytes, before it is built.
    ///
    /// Errors: `LimitExceeded`.
    pub fn reserve(&mut self, bytes: usize) -> DfResult<()> {
        self.bytes = self.bytes.saturating_add(bytes);
        charge(self.bytes)?;
        self.meter.add(bytes).map_err(budget_error)?;
        // The string is built, and then copied into the column.
        check_room(bytes.saturating_mul(2))
    }

    pub fn finish(mut self) -> ArrayRef {
        Arc::new(self.builder.finish())
    }
}

/// Checks the budget after each result of an aggregate or a window function. DataFusion collects these results one by
/// one, and then copies them all into a column.
#[derive(Debug, Default)]
pub(crate) struct CollectedResults {
    bytes: usize,
}

impl CollectedResults {
    pub fn add(&mut self, result: ScalarValue) -> DfResult<ScalarValue> {
        let bytes = match &result {
            ScalarValue::List(_) => size_of_scalar(&result)?.total(),
            ScalarValue::Binary(Some(bytes)) | ScalarValue::BinaryView(Some(bytes)) => bytes.len(),
            other => other.try_as_str().flatten().map_or(0, str::len),
        };
        if bytes > SHORT_RESULT_BYTES {
            self.bytes = self.bytes.saturating_add(bytes);
            budget::check_room_for_copy(self.bytes).map_err(budget_error)?;
            // The state that it was copied from may be from earlier polls, which the budget does not count.
            check_room(bytes + bytes / 2)?;
        }
        Ok(result)
    }
}

/// The allocation budget of this thread.
#[derive(Clone, Copy)]
struct Budget {
    /// The maximum bytes of one allocation.
    each: usize,
    /// The bytes that may still be allocated in total.
    left: usize,
}

thread_local! {
    static BUDGET: Cell<Budget> = const { Cell::new(Budget { each: BYTES_MAX, left: usize::MAX }) };
}

/// Runs a step with the given budget. Also returns the remaining budget.
fn with_budget<T>(budget: Budget, step: impl FnOnce() -> T) -> (T, Budget) {
    struct Outer(Budget);
    impl Drop for Outer {
        fn drop(&mut self) {
            BUDGET.set(self.0);
        }
    }
    let _outer = Outer(BUDGET.replace(budget));
    (step(), BUDGET.get())
}

/// Runs the optimiser with a small budget. Function calls with long results then fail, so DataFusion does not fold
/// them, and they are evaluated at run time.
pub fn with_folding_budget<T>(plan: impl FnOnce() -> T) -> T {
    with_budget(Budget { each: FOLDED_BYTES_MAX, left: PLANNED_BYTES_MAX }, plan).0
}

pub fn is_folding() -> bool {
    BUDGET.get().each == FOLDED_BYTES_MAX
}

/// Evaluates an expression of a table's definition or of a procedure for one row, with the budget for that.
pub fn with_row_budget<T>(evaluate: impl FnOnce() -> T) -> T {
    with_budget(Budget { each: TEXT_BYTES_MAX, left: TEXT_BYTES_MAX }, evaluate).0
}

/// Runs physical planning, which computes the rows of VALUES, with the planning budget.
pub async fn with_planning_budget<T>(plan: impl Future<Output = T>) -> T {
    let (mut plan, mut budget) = (pin!(plan), Budget { each: PLANNED_BYTES_MAX, left: PLANNED_BYTES_MAX });
    poll_fn(|context| {
        let (step, left) = with_budget(budget, || plan.as_mut().poll(context));
        budget = left;
        step
    })
    .await
}

/// Checks that this many bytes may be allocated at once, and charges them to the thread's budget.
///
/// Errors: `LimitExceeded`.
pub fn check_allocation(bytes: usize) -> DfResult<()> {
    charge(bytes)?;
    check_room(bytes)
}

/// Asks the statement's budget before a large allocation. Small ones are noticed afterwards.
pub(crate) fn check_room(bytes: usize) -> DfResult<()> {
    if bytes < COPIED_BYTES {
        return Ok(());
    }
    if let Some(made) = function_memory::current_function_memory() {
        made.release_unused();
    }
    budget::check_room(bytes).map_err(budget_error)
}

fn charge(bytes: usize) -> DfResult<()> {
    let Budget { each, left } = BUDGET.get();
    if bytes <= each.min(left) {
        BUDGET.set(Budget { each, left: left - bytes });
        return Ok(());
    }
    let (max, how) = if bytes > each { (each, "at once") } else { (PLANNED_BYTES_MAX, "together") };
    let message = format!("the results of functions take more than {} MiB {how}", max >> 20);
    Err(to_datafusion_error(Error::new(Code::LimitExceeded, message).with_hint("select shorter values or fewer rows")))
}

/// Whether values of a type may be long.
pub fn may_be_large(ty: &DataType) -> bool {
    ty.is_string() || ty.is_binary() || ty.is_nested()
}

/// An upper bound on the size of a function's results, in terms of its arguments.
enum Growth {
    /// The results are parts of the arguments or have a fixed size, or the function enforces the limit itself.
    None,
    /// The total size of all arguments.
    SumOfArguments,
    /// The result is a list with one element for each character of the input.
    ElementPerCharacter,
    /// The result has one string for each element of a list argument.
    StringPerElement,
}

fn growth_of(function: &str) -> Growth {
    match function {
        "substr" | "left" | "right" | "btrim" | "ltrim" | "rtrim" | "trim_padding" | "md5" | "sha224" | "sha256"
        | "sha384" | "sha512" | "digest" | "digest_of_array" | "json_part" | "json_part_text" | "json_extract_path"
        | "array_element" | "convert_to" | "as_written" | "only_row" | "repeat" | "replace" | "lpad" | "rpad"
        | "regexp_replace" => Growth::None,
        "string_to_array" => Growth::ElementPerCharacter,
        "array_to_string" | "array_replace" | "array_replace_n" | "array_replace_all" => Growth::StringPerElement,
        _ => Growth::SumOfArguments,
    }
}

/// Rejects a call of a function that returns strings or lists, if its results may be too large.
pub fn check_function_result(function: &str, args: &ScalarFunctionArgs) -> DfResult<()> {
    let result_type = args.return_field.data_type();
    let growth = growth_of(function);
    if matches!(growth, Growth::None) || !may_be_large(result_type) {
        return Ok(());
    }
    let mut size = ValueSize::default();
    for arg in &args.args {
        let of_arg = match arg {
            ColumnarValue::Array(array) => size_of(array),
            ColumnarValue::Scalar(value) => size_of_scalar(value)?.times(args.number_rows),
        };
        size.bytes = size.bytes.saturating_add(of_arg.bytes);
        size.elements = size.elements.saturating_add(of_arg.elements);
        size.longest = size.longest.max(of_arg.longest);
    }
    check_allocation(match growth {
        Growth::None => 0,
        Growth::SumOfArguments => size.total(),
        Growth::ElementPerCharacter => size.bytes.saturating_mul(ELEMENT_BYTES),
        Growth::StringPerElement => size.total().saturating_add(size.elements.saturating_mul(size.longest)),
    })
}

/// Returns the number of rows to pass to one call, so that it reads or copies a few megabytes.
fn rows_per_call(args: &ScalarFunctionArgs) -> DfResult<usize> {
    let (mut row_bytes, rows) = (0_usize, args.number_rows.max(1));
    for arg in &args.args {
        row_bytes = row_bytes.saturating_add(match arg {
            ColumnarValue::Array(array) => size_of(array).total() / rows,
            ColumnarValue::Scalar(value) => size_of_scalar(value)?.total(),
        });
    }
    Ok((COPIED_BYTES / row_bytes.max(1)).clamp(1, rows))
}

/// The functions that limit the results of a whole batch themselves, or return a view of their argument.
const CALLED_WHOLE: [&str; 11] = [
    "substr",
    "left",
    "right",
    "as_written",
    "convert_to",
    "only_row",
    "repeat",
    "replace",
    "lpad",
    "rpad",
    "regexp_replace",
];

/// Calls a function. If its arguments are long, it gets a few rows at a time, with checks of the budget in between.
pub fn call_in_parts(
    function: &str,
    args: ScalarFunctionArgs,
    call: &dyn Fn(ScalarFunctionArgs) -> DfResult<ColumnarValue>,
) -> DfResult<ColumnarValue> {
    check_function_result(function, &args)?;
    let rows = args.number_rows;
    let is_by_row = rows > 1 && args.args.iter().any(|arg| matches!(arg, ColumnarValue::Array(_)));
    let at_once = if is_by_row && !CALLED_WHOLE.contains(&function) { rows_per_call(&args)? } else { rows };
    if at_once >= rows {
        return call(args);
    }
    let mut parts = Vec::with_capacity(rows.div_ceil(at_once));
    for first in (0..rows).step_by(at_once) {
        check_budget()?;
        let number_rows = at_once.min(rows - first);
        let part = |arg: &ColumnarValue| match arg {
            ColumnarValue::Array(array) => ColumnarValue::Array(array.slice(first, number_rows)),
            scalar => scalar.clone(),
        };
        let args = ScalarFunctionArgs { args: args.args.iter().map(part).collect(), number_rows, ..args.clone() };
        parts.push(call(args)?.into_array(number_rows)?);
    }
    let parts: Vec<&dyn Array> = parts.iter().map(|part| &**part).collect();
    Ok(ColumnarValue::Array(concat(&parts)?))
}

/// Rejects a query with too many columns.
pub fn check_column_count(plan: &LogicalPlan) -> DfResult<()> {
    plan.apply_deep(&mut |node| match node {
        LogicalPlan::Projection(projection) => {
            check_column_limit(projection.expr.len()).map(|()| TreeNodeRecursion::Continue).map_err(to_datafusion_error)
        }
        _ => Ok(TreeNodeRecursion::Continue),
    })
    .map(drop)
}

/// Errors: `LimitExceeded` for too many columns.
pub fn check_column_limit(columns: usize) -> model::Result<()> {
    if columns <= COLUMNS_MAX {
        return Ok(());
    }
    let message = format!("a query has more than {COLUMNS_MAX} columns");
    Err(Error::new(Code::LimitExceeded, message).with_hint("select fewer columns, or combine them into arrays"))
}

/// The size of some values: the bytes of all strings, the longest string outside lists, and the number of list
/// elements.
#[derive(Clone, Copy, Default)]
pub struct ValueSize {
    bytes: usize,
    pub(super) longest: usize,
    elements: usize,
}

impl ValueSize {
    pub fn total(self) -> usize {
        self.bytes.saturating_add(self.elements.saturating_mul(ELEMENT_BYTES))
    }

    fn times(self, rows: usize) -> Self {
        let Self { bytes, longest, elements } = self;
        Self { bytes: bytes.saturating_mul(rows), longest, elements: elements.saturating_mul(rows) }
    }
}

/// Returns the bytes of all strings in a batch, counting a shared string once per row.
pub fn text_bytes(batch: &RecordBatch) -> usize {
    batch.columns().iter().map(|column| size_of(column).bytes).fold(0, usize::saturating_add)
}

/// Returns how many leading rows of a batch fit in `COPIED_BYTES` when each gets its own copy of shared strings.
///
/// Errors: `LimitExceeded` if the first row alone is too large.
pub fn rows_within_copy_limit(batch: &RecordBatch) -> DfResult<usize> {
    let rows = sub_batch_row_counts(batch, 0).first().copied().unwrap_or(0);
    let row_bytes = if rows == 1 { text_bytes(&batch.slice(0, 1)) } else { 0 };
    if row_bytes > BYTES_MAX {
        let message = format!("a row has more than {} MiB", BYTES_MAX >> 20);
        return Err(to_datafusion_error(
            Error::new(Code::LimitExceeded, message).with_hint("select fewer columns or shorter values"),
        ));
    }
    Ok(rows)
}

/// Splits a batch into runs of rows that fit in `COPIED_BYTES`, and returns their lengths. Each row counts `more` extra
/// bytes.
pub fn sub_batch_row_counts(batch: &RecordBatch, more: usize) -> Vec<usize> {
    let rows = batch.num_rows();
    if text_bytes(batch).saturating_add(more.saturating_mul(rows)) <= COPIED_BYTES {
        return vec![rows];
    }
    let mut lengths = vec![more; rows];
    let mut add = |at: usize, length: usize| lengths[at] = lengths[at].saturating_add(length);
    for column in batch.columns() {
        match column.as_string_view_opt() {
            Some(texts) => texts.lengths().enumerate().for_each(|(at, length)| add(at, length as usize)),
            None => {
                let each = size_of(column).bytes / rows;
                (0..rows).for_each(|at| add(at, each));
            }
        }
    }
    let (mut portions, mut bytes) = (Vec::new(), 0_usize);
    for length in lengths {
        bytes = bytes.saturating_add(length);
        match portions.last_mut() {
            Some(fit) if bytes <= COPIED_BYTES => *fit += 1,
            _ => {
                portions.push(1);
                bytes = length;
            }
        }
    }
    portions
}

pub fn size_of_scalar(value: &ScalarValue) -> DfResult<ValueSize> {
    match value.try_as_str() {
        Some(text) => {
            let length = text.map_or(0, str::len);
            Ok(ValueSize { bytes: length, longest: length, elements: 0 })
        }
        None if value.data_type().is_primitive() => Ok(ValueSize::default()),
        None => Ok(size_of(&value.to_array()?)),
    }
}

pub fn size_of(array: &ArrayRef) -> ValueSize {
    let of_lengths = |lengths: &mut dyn Iterator<Item = usize>| {
        lengths.fold(ValueSize::default(), |ValueSize { bytes, longest, .. }, length| ValueSize {
            bytes: bytes.saturating_add(length),
            longest: longest.max(length),
            elements: 0,
        })
    };
    let inside = |values: &ArrayRef| {
        let ValueSize { bytes, elements, .. } = size_of(values);
        ValueSize { bytes, longest: 0, elements: elements.saturating_add(values.len()) }
    };
    match array.data_type() {
        DataType::Utf8View => of_lengths(&mut array.as_string_view().lengths().map(|length| length as usize)),
        DataType::BinaryView => of_lengths(&mut array.as_binary_view().lengths().map(|length| length as usize)),
        DataType::Utf8 => of_lengths(&mut array.as_string::<i32>().offsets().lengths()),
        DataType::LargeUtf8 => of_lengths(&mut array.as_string::<i64>().offsets().lengths()),
        DataType::Binary => of_lengths(&mut array.as_binary::<i32>().offsets().lengths()),
        DataType::LargeBinary => of_lengths(&mut array.as_binary::<i64>().offsets().lengths()),
        DataType::List(_) => {
            let (list, offsets) = (array.as_list::<i32>(), array.as_list::<i32>().value_offsets());
            let (first, last) = (offsets[0] as usize, offsets[offsets.len() - 1] as usize);
            inside(&list.values().slice(first, last - first))
        }
        DataType::LargeList(_) => inside(array.as_list::<i64>().values()),
        DataType::FixedSizeList(..) => inside(array.as_fixed_size_list().values()),
        _ => ValueSize::default(),
    }
}

/// A DataFusion function with a limit on the size of its results.
#[derive(Debug, PartialEq, Eq, Hash)]
struct SizeLimitedFunction(Arc<ScalarUDF>);

/// Wraps a DataFusion function in a limit on the size of its results.
pub fn with_size_limit(function: &Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    // DataFusion recognises `make_array` by its Rust type. It only combines the values that the statement lists.
    if function.inner().is::<SizeLimitedFunction>() || function.name() == "make_array" {
        return function.clone();
    }
    Arc::new(SizeLimitedFunction(function.clone()).into())
}

/// Replaces unsigned integers in a result type with BIGINT, since our functions never return unsigned types.
pub fn to_signed_type(ty: &DataType) -> DataType {
    match ty {
        ty if ty.is_unsigned_integer() => DataType::Int64,
        DataType::List(item) => {
            DataType::List(Arc::new(item.as_ref().clone().with_data_type(to_signed_type(item.data_type()))))
        }
        ty => ty.clone(),
    }
}

impl SizeLimitedFunction {
    fn call(&self, mut args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        // Some functions, such as `array_positions`, return one row for a batch that has none.
        if args.number_rows == 0 && args.args.iter().any(|arg| matches!(arg, ColumnarValue::Array(it) if it.is_empty()))
        {
            return Ok(ColumnarValue::Array(new_empty_array(args.return_type())));
        }
        args.args.iter_mut().try_for_each(empty_null_arrays)?;
        if let Some(result) = pairwise::call_if_long(self.name(), &args)? {
            return Ok(result);
        }
        if let Some(result) = letter_case::call_unless_ascii(self.name(), &args)? {
            return Ok(result);
        }
        let mut result = self.0.inner().invoke_with_args(args)?;
        if let ("array_element", ColumnarValue::Array(elements)) = (self.name(), &mut result) {
            // It has reserved room for all elements of the arrays.
            elements.shrink_to_fit();
        }
        let (made, shown) = (result.data_type(), to_signed_type(&result.data_type()));
        if made == shown { Ok(result) } else { result.cast_to(&shown, None) }
    }
}

impl ScalarUDFImpl for SizeLimitedFunction {
    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        function_memory::call_with_memory_accounting(args, |args| {
            call_in_parts(self.name(), args, &|args| self.call(args))
        })
    }

    fn with_updated_config(&self, config: &ConfigOptions) -> Option<ScalarUDF> {
        self.0.inner().with_updated_config(config).map(|function| Self(Arc::new(function)).into())
    }

    fn name(&self) -> &str {
        match self.0.inner().name() {
            // Our own functions have taken these names, and another instance finds a function by its name.
            "to_char" => "date_format",
            "date_part" => "datepart",
            "date_trunc" => "datetrunc",
            name => name,
        }
    }

    fn aliases(&self) -> &[String] {
        self.0.inner().aliases()
    }

    fn schema_name(&self, args: &[Expr]) -> DfResult<String> {
        self.0.inner().schema_name(args)
    }

    fn signature(&self) -> &Signature {
        self.0.inner().signature()
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        self.0.inner().return_type(types).map(|ty| to_signed_type(&ty))
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> DfResult<FieldRef> {
        budget::checkpoint();
        let field = self.0.inner().return_field_from_args(args)?;
        let ty = to_signed_type(field.data_type());
        Ok(if ty == *field.data_type() { field } else { Arc::new(field.as_ref().clone().with_data_type(ty)) })
    }

    fn is_strict(&self) -> bool {
        self.0.inner().is_strict()
    }

    fn simplify(&self, args: Vec<Expr>, info: &SimplifyContext) -> DfResult<ExprSimplifyResult> {
        // Such a function becomes a CASE, which has all but its last argument twice.
        if self.short_circuits() {
            args.iter().rev().skip(1).try_for_each(super::depth::check_repeatable)?;
        }
        self.0.inner().simplify(args, info)
    }

    fn preimage(&self, args: &[Expr], literal: &Expr, info: &SimplifyContext) -> DfResult<PreimageResult> {
        self.0.inner().preimage(args, literal, info)
    }

    fn short_circuits(&self) -> bool {
        self.0.inner().short_circuits()
    }

    fn conditional_arguments<'a>(&self, args: &'a [Expr]) -> Option<(Vec<&'a Expr>, Vec<&'a Expr>)> {
        self.0.inner().conditional_arguments(args)
    }

    fn evaluate_bounds(&self, input: &[&Interval]) -> DfResult<Interval> {
        self.0.inner().evaluate_bounds(input)
    }

    fn propagate_constraints(&self, interval: &Interval, inputs: &[&Interval]) -> DfResult<Option<Vec<Interval>>> {
        self.0.inner().propagate_constraints(interval, inputs)
    }

    fn output_ordering(&self, inputs: &[ExprProperties]) -> DfResult<SortProperties> {
        self.0.inner().output_ordering(inputs)
    }

    fn preserves_lex_ordering(&self, inputs: &[ExprProperties]) -> DfResult<bool> {
        self.0.inner().preserves_lex_ordering(inputs)
    }

    fn strictly_order_preserving(&self, inputs: &[ExprProperties]) -> DfResult<bool> {
        self.0.inner().strictly_order_preserving(inputs)
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        self.0.inner().coerce_types(types)
    }

    fn struct_field_mapping(&self, literals: &[Option<ScalarValue>]) -> Option<StructFieldMapping> {
        self.0.inner().struct_field_mapping(literals)
    }

    fn placement(&self, args: &[ExpressionPlacement]) -> ExpressionPlacement {
        self.0.inner().placement(args)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::arrow::array::{Int64Array, ListArray, StringViewArray};
    use datafusion::arrow::datatypes::{Field, Int64Type};

    fn called(args: Vec<ColumnarValue>, result_type: DataType, number_rows: usize) -> ScalarFunctionArgs {
        let arg_fields = args.iter().map(|arg| Arc::new(Field::new("", arg.data_type(), true))).collect();
        let return_field = Arc::new(Field::new("", result_type, true));
        ScalarFunctionArgs { args, arg_fields, number_rows, return_field, config_options: Arc::default() }
    }

    fn literal(bytes: usize) -> ColumnarValue {
        ColumnarValue::Scalar(ScalarValue::Utf8View(Some("x".repeat(bytes))))
    }

    #[test]
    fn a_literal_is_counted_once_per_row() {
        let call = |bytes, result_type| called(vec![literal(bytes)], result_type, 1 << 10);
        let max = BYTES_MAX >> 10;
        assert!(check_function_result("upper", &call(max, DataType::Utf8View)).is_ok());
        assert!(check_function_result("upper", &call(max + 1, DataType::Utf8View)).is_err());
        assert!(check_function_result("length", &call(max + 1, DataType::Int64)).is_ok());
        assert!(check_function_result("left", &call(max + 1, DataType::Utf8View)).is_ok());
    }

    #[test]
    fn result_size_grows_with_the_number_of_list_elements() {
        let numbers = ListArray::from_iter_primitive::<Int64Type, _, _>([Some(vec![Some(1); 1 << 10])]);
        let joined = |bytes| {
            called(vec![ColumnarValue::Array(Arc::new(numbers.clone())), literal(bytes)], DataType::Utf8View, 1)
        };
        assert!(check_function_result("array_to_string", &joined(1 << 17)).is_ok());
        assert!(check_function_result("array_to_string", &joined(1 << 18)).is_err());
        assert!(check_function_result("array_append", &joined(1 << 18)).is_ok());
        // Splitting a string into a list multiplies its size too.
        let list = DataType::List(Arc::new(Field::new("item", DataType::Utf8View, true)));
        let apart = |bytes| called(vec![literal(bytes)], list.clone(), 1);
        assert!(check_function_result("string_to_array", &apart(BYTES_MAX / 32)).is_ok());
        assert!(check_function_result("string_to_array", &apart(BYTES_MAX / 8)).is_err());
    }

    #[test]
    fn a_call_with_a_large_constant_is_split_into_parts() {
        let numbers = ListArray::from_iter_primitive::<Int64Type, _, _>([Some((0..1 << 16).map(Some))]);
        let needles = ColumnarValue::Array(Arc::new(Int64Array::from_iter_values(-50..50)));
        let haystack = ColumnarValue::Scalar(ScalarValue::List(Arc::new(numbers)));
        let call = called(vec![haystack, needles], DataType::Boolean, 100);
        assert_eq!(rows_per_call(&call).unwrap(), 8);
        let has = with_size_limit(&Arc::new(datafusion::functions_nested::array_has::ArrayHas::new().into()));
        let found = has.inner().invoke_with_args(call).unwrap().into_array(100).unwrap();
        assert_eq!((found.len(), found.as_boolean().true_count()), (100, 50));
    }

    #[test]
    fn rows_that_share_a_string_are_copied_in_parts() {
        let batch = |text: &str| {
            let mut shared = StringViewBuilder::new();
            shared.try_append_value_n(text, 100).unwrap();
            let numbers = Arc::new(Int64Array::from(vec![1; 100])) as ArrayRef;
            let texts = Arc::new(shared.finish()) as Arc<StringViewArray>;
            RecordBatch::try_from_iter([("a", numbers), ("b", texts as ArrayRef)]).unwrap()
        };
        assert_eq!(rows_within_copy_limit(&batch("short")).unwrap(), 100);
        assert_eq!(rows_within_copy_limit(&batch(&"x".repeat(COPIED_BYTES / 10))).unwrap(), 10);
        assert_eq!(rows_within_copy_limit(&batch(&"x".repeat(COPIED_BYTES * 2))).unwrap(), 1);
        let long = "x".repeat(COPIED_BYTES);
        let texts = Arc::new(StringViewArray::from(vec![long.as_str(), "", &long, "a", "b"])) as ArrayRef;
        let batch = RecordBatch::try_from_iter([("b", texts)]).unwrap();
        assert_eq!(rows_within_copy_limit(&batch).unwrap(), 2);
        assert_eq!(rows_within_copy_limit(&batch.slice(2, 3)).unwrap(), 1);
        assert_eq!(rows_within_copy_limit(&batch.slice(3, 2)).unwrap(), 2);
    }
}
