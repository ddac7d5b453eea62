//! Tracks the memory of long function results for as long as they are in use.
//!
//! Operators account for the rows that they keep. The intermediate values of a batch's expressions, in many columns or
//! in nested calls, are tracked only here. They have a separate account, and an operator that keeps them may count them
//! again. The account holds a reference to each buffer that a function returned, and releases the buffer when no other
//! reference is left. So results are not modified, and a buffer that a function passes through is recognised by its
//! address.
//!
//! A function does not know its query. So the code that polls a plan sets the query's account in a thread-local for the
//! duration of the poll, and tasks that the plan spawns inherit it.

use crate::limits::memory::QueryPool;
use crate::limits::value_size::{ValueSize, check_allocation, may_be_large, size_of, size_of_scalar};
use datafusion::arrow::array::{Array, ArrayData, ArrayRef, AsArray, UInt32Array};
use datafusion::arrow::buffer::Buffer;
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use datafusion::error::Result as DfResult;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use futures::stream::poll_fn;
use futures::{FutureExt, StreamExt};
use model::budget::Budget;
use std::any::Any;
use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Results up to this size are not tracked. They are harmless even if every column of a query has one.
const SHORT_BYTES: usize = 128 << 10;
/// Unused buffers are released each time this many bytes have been allocated.
const SWEEP_BYTES: usize = 16 << 20;

/// The memory account for the function results of one query in this process.
#[derive(Debug)]
pub struct FunctionMemory {
    account: Mutex<Account>,
    /// Is current whenever the account is.
    budget: Budget,
}

#[derive(Debug)]
struct Account {
    /// The buffers that functions returned, by address.
    buffers: HashMap<usize, Buffer>,
    reservation: MemoryReservation,
    /// Bytes allocated since unused buffers were last released.
    new_bytes: usize,
}

impl FunctionMemory {
    /// Creates a memory tracker for one query's function results, limited by its budget within the instance's pool.
    pub fn new(instance: Arc<dyn MemoryPool>, budget: Budget) -> Self {
        let pool: Arc<dyn MemoryPool> = Arc::new(QueryPool::new(instance, budget.memory_bytes_max));
        let counted = MemoryConsumer::new("values of functions").register(&pool);
        Self { account: Mutex::new(Account { buffers: HashMap::new(), reservation: counted, new_bytes: 0 }), budget }
    }

    fn account(&self) -> MutexGuard<'_, Account> {
        self.account.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The parsers of values have checkpoints, and nothing else catches their unwinding in a fragment or a task.
    fn run<T>(&self, step: impl FnOnce() -> DfResult<T>) -> DfResult<T> {
        self.budget.run(step).map_err(super::budget_error)?
    }

    /// Evaluates expressions outside a plan, and charges their results to this account.
    pub fn evaluate<T>(self: &Arc<Self>, step: impl FnOnce() -> T) -> T {
        let result = with_account(self, step);
        self.sweep_if_due();
        result
    }

    /// Tracks a result for as long as it is in use. Errors: `LimitExceeded`.
    fn track(&self, result: &ArrayRef) -> DfResult<()> {
        if size_of(result).total() <= SHORT_BYTES {
            return Ok(());
        }
        self.account().track(&result.to_data())
    }

    /// Reserves memory until the query ends, for values whose lifetime is unknown. Errors: `LimitExceeded`.
    pub fn reserve_until_end(&self, bytes: usize) -> DfResult<()> {
        self.account().grow(bytes)
    }

    /// Frees the results that only the account still keeps.
    pub(super) fn release_unused(&self) {
        self.account().sweep();
    }

    fn sweep_if_due(&self) {
        let mut account = self.account();
        if account.new_bytes > SWEEP_BYTES {
            account.sweep();
        }
    }

    /// Repeats one row's value for all rows. The rows share it if the type allows.
    fn repeat_for_rows(&self, one: ArrayRef, rows: usize) -> DfResult<ColumnarValue> {
        let (size, ty): (ValueSize, DataType) = (size_of(&one), one.data_type().clone());
        if size.total() <= SHORT_BYTES {
            return ScalarValue::try_from_array(&one, 0).map(ColumnarValue::Scalar);
        }
        let is_shared = matches!(ty, DataType::Utf8View | DataType::BinaryView);
        if !is_shared {
            check_allocation(size.total().saturating_mul(rows))?;
        }
        let column = match ty.is_nested() {
            // Return a nested value as a scalar. DataFusion copies it for each row only when it needs a column.
            true => ScalarValue::try_from_array(&one, 0).map(ColumnarValue::Scalar)?,
            false => ColumnarValue::Array(take(&one, &UInt32Array::from_value(0, rows), None)?),
        };
        match &column {
            ColumnarValue::Array(column) => self.track(column)?,
            ColumnarValue::Scalar(_) => self.track(&one)?,
        }
        Ok(column)
    }
}

impl Account {
    fn track(&mut self, data: &ArrayData) -> DfResult<()> {
        for buffer in data.buffers() {
            let address = buffer.data_ptr().addr().get();
            if !self.buffers.contains_key(&address) {
                self.grow(buffer.capacity())?;
                self.buffers.insert(address, buffer.clone());
            }
        }
        data.child_data().iter().try_for_each(|child| self.track(child))
    }

    fn grow(&mut self, bytes: usize) -> DfResult<()> {
        self.new_bytes = self.new_bytes.saturating_add(bytes);
        if self.new_bytes > SWEEP_BYTES {
            self.sweep();
        }
        // With a small limit, unused buffers fill it before a sweep is due.
        self.reservation.try_grow(bytes).or_else(|_| {
            self.sweep();
            self.reservation.try_grow(bytes)
        })
    }

    /// Releases the buffers that nothing else references.
    fn sweep(&mut self) {
        self.new_bytes = 0;
        let counted = &self.reservation;
        self.buffers.retain(|_, buffer| {
            let is_used = buffer.strong_count() > 1;
            if !is_used {
                counted.shrink(buffer.capacity());
            }
            is_used
        });
    }
}

thread_local! {
    /// The account of the query that is currently running on this thread.
    static CURRENT_ACCOUNT: RefCell<Option<Arc<FunctionMemory>>> = const { RefCell::new(None) };
}

/// Runs a step of a query, charging function results to this account.
fn with_account<T>(made: &Arc<FunctionMemory>, step: impl FnOnce() -> T) -> T {
    struct Outer(Option<Arc<FunctionMemory>>);
    impl Drop for Outer {
        fn drop(&mut self) {
            CURRENT_ACCOUNT.set(self.0.take());
        }
    }
    let _outer = Outer(CURRENT_ACCOUNT.replace(Some(made.clone())));
    made.budget.enter(step)
}

/// Returns the function memory tracker of the query that is running on this thread; None during planning.
pub fn current_function_memory() -> Option<Arc<FunctionMemory>> {
    CURRENT_ACCOUNT.with_borrow(Clone::clone)
}

/// Executes a plan. If the context has a `FunctionMemory`, function results are charged to it.
pub fn execute_tracked(plan: Arc<dyn ExecutionPlan>, context: Arc<TaskContext>) -> DfResult<SendableRecordBatchStream> {
    let Some(made) = context.session_config().get_extension::<FunctionMemory>() else {
        return execute_stream(plan, context);
    };
    let mut rows = with_account(&made, || execute_stream(plan, context))?;
    let schema = rows.schema();
    let stream = poll_fn(move |context| {
        let step = with_account(&made, || rows.poll_next_unpin(context));
        made.sweep_if_due();
        step
    });
    Ok(Box::pin(RecordBatchStreamAdapter::new(schema, stream)))
}

/// Makes the tasks that a plan spawns inherit its query's account. Takes effect once per process.
pub fn propagate_to_spawned_tasks() {
    // Setting the tracer fails only if another engine in this process has already set it.
    let _ = set_join_set_tracer(&AccountPropagator);
}

struct AccountPropagator;

impl JoinSetTracer for AccountPropagator {
    fn trace_future(
        &self,
        mut task: BoxFuture<'static, Box<dyn Any + Send>>,
    ) -> BoxFuture<'static, Box<dyn Any + Send>> {
        let Some(made) = current_function_memory() else { return task };
        std::future::poll_fn(move |context| with_account(&made, || task.poll_unpin(context))).boxed()
    }

    fn trace_block(
        &self,
        block: Box<dyn FnOnce() -> Box<dyn Any + Send> + Send>,
    ) -> Box<dyn FnOnce() -> Box<dyn Any + Send> + Send> {
        let Some(made) = current_function_memory() else { return block };
        Box::new(move || with_account(&made, block))
    }
}

/// Runs a step of an aggregate, which a checkpoint may end.
pub fn within_budget<T>(step: impl FnOnce() -> DfResult<T>) -> DfResult<T> {
    match current_function_memory() {
        Some(made) => made.run(step),
        None => step(),
    }
}

/// Calls a function and tracks its long results. A long value that is the same for all rows becomes a column whose rows
/// share it, and is counted once. If all arguments are such columns or constants, `call` gets one row, so the size
/// limit applies to one row.
pub fn call_with_memory_accounting(
    args: ScalarFunctionArgs,
    call: impl FnOnce(ScalarFunctionArgs) -> DfResult<ColumnarValue>,
) -> DfResult<ColumnarValue> {
    super::check_budget()?;
    let Some(made) = current_function_memory() else { return call(args) };
    let call = |args| made.run(|| call(args));
    let rows = args.number_rows;
    if is_same_for_all(&args) {
        let one = |arg: ColumnarValue| match arg {
            ColumnarValue::Array(array) => ColumnarValue::Array(array.slice(0, 1)),
            scalar => scalar,
        };
        let args = ScalarFunctionArgs { args: args.args.into_iter().map(one).collect(), number_rows: 1, ..args };
        return made.repeat_for_rows(call(args)?.into_array(1)?, rows);
    }
    if !may_be_large(args.return_field.data_type()) {
        return call(args);
    }
    match call(args)? {
        ColumnarValue::Array(column) => {
            made.track(&column)?;
            Ok(ColumnarValue::Array(column))
        }
        ColumnarValue::Scalar(value) if size_of_scalar(&value)?.total() > SHORT_BYTES => {
            made.repeat_for_rows(value.to_array()?, rows)
        }
        short => Ok(short),
    }
}

/// Whether all arguments are the same for all rows, and one of them is a long string.
fn is_same_for_all(args: &ScalarFunctionArgs) -> bool {
    args.number_rows > 1
        && args.args.iter().any(|arg| matches!(arg, ColumnarValue::Array(_)))
        && args.args.iter().all(|arg| match arg {
            ColumnarValue::Array(column) => is_one_long_value(column),
            ColumnarValue::Scalar(_) => true,
        })
}

fn is_one_long_value(column: &ArrayRef) -> bool {
    let views = match column.data_type() {
        DataType::Utf8View => column.as_string_view().views(),
        DataType::BinaryView => column.as_binary_view().views(),
        _ => return false,
    };
    // The length of a value is in the low half of its view.
    let is_long = views.first().is_some_and(|view| (*view as u32) as usize > SHORT_BYTES);
    is_long && column.null_count() == 0 && views.iter().all(|view| *view == views[0])
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::arrow::array::StringViewArray;
    use datafusion::arrow::datatypes::Field;
    use datafusion::execution::memory_pool::GreedyMemoryPool;

    const LONG: usize = 20 << 20;

    fn account() -> Arc<FunctionMemory> {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(3_600);
        let budget = Budget { stop: Default::default(), deadline, memory_bytes_max: 8 * LONG };
        Arc::new(FunctionMemory::new(Arc::new(GreedyMemoryPool::new(usize::MAX)), budget))
    }

    fn counted(made: &FunctionMemory) -> usize {
        let mut account = made.account();
        account.sweep();
        account.reservation.size()
    }

    fn args(args: Vec<ColumnarValue>, number_rows: usize) -> ScalarFunctionArgs {
        let arg_fields = args.iter().map(|arg| Arc::new(Field::new("", arg.data_type(), true))).collect();
        let return_field = Arc::new(Field::new("", DataType::Utf8View, true));
        ScalarFunctionArgs { args, arg_fields, number_rows, return_field, config_options: Arc::default() }
    }

    fn text(bytes: usize) -> ColumnarValue {
        ColumnarValue::Scalar(ScalarValue::Utf8View(Some("x".repeat(bytes))))
    }

    fn make(bytes: usize, rows: usize) -> DfResult<ColumnarValue> {
        call_with_memory_accounting(args(Vec::new(), rows), |_| Ok(text(bytes)))
    }

    #[test]
    fn a_long_value_counts_toward_the_memory_limit_until_it_is_dropped() {
        let account = account();
        with_account(&account, || {
            let column = make(LONG, 100).unwrap();
            assert!((LONG..2 * LONG).contains(&counted(&account)));
            let part = column.to_array(100).unwrap().slice(7, 1);
            drop(column);
            assert_eq!(part.as_string_view().value(0).len(), LONG);
            assert!(counted(&account) >= LONG);
            drop(part);
            assert_eq!(counted(&account), 0);
            let kept: Vec<_> = (0..100).map_while(|_| make(LONG, 1).ok()).collect();
            assert!((6..=8).contains(&kept.len()), "{}", kept.len());
            assert!(make(100, 1).is_ok());
            drop(kept);
            assert!(make(LONG, 1).is_ok());
        });
        assert_eq!(counted(&account), 0);
        assert!(make(LONG, 1).is_ok());
        assert_eq!(counted(&account), 0);
    }

    #[test]
    fn a_value_passed_through_a_function_counts_once() {
        let account = account();
        with_account(&account, || {
            let column = make(LONG, 3).unwrap();
            let (before, short) = (counted(&account), Arc::new(StringViewArray::from(vec!["a", "b", "c"])));
            let columns = vec![column, ColumnarValue::Array(short)];
            let passed = call_with_memory_accounting(args(columns, 3), |args| Ok(args.args[0].clone())).unwrap();
            assert_eq!(passed.to_array(3).unwrap().len(), 3);
            assert_eq!(counted(&account), before);
        });
    }

    #[test]
    fn a_function_is_evaluated_once_when_all_rows_share_its_argument() {
        with_account(&account(), || {
            let mut lengths = args(vec![make(LONG, 8192).unwrap(), text(1)], 8192);
            lengths.return_field = Arc::new(Field::new("", DataType::Int64, true));
            let length = call_with_memory_accounting(lengths, |args| {
                assert_eq!(args.number_rows, 1);
                let length = args.args[0].to_array(1)?.as_string_view().value(0).len();
                Ok(ColumnarValue::Scalar(ScalarValue::Int64(Some(length as i64))))
            });
            assert!(matches!(length.unwrap(), ColumnarValue::Scalar(ScalarValue::Int64(Some(n))) if n == LONG as i64));
        });
    }

    #[test]
    fn a_value_that_rows_cannot_share_is_counted_per_row() {
        let account = account();
        with_account(&account, || {
            let long = ScalarValue::Utf8View(Some("x".repeat(LONG)));
            let list = ScalarValue::List(ScalarValue::new_list(&[long], &DataType::Utf8View, true));
            let call =
                |rows| call_with_memory_accounting(args(Vec::new(), rows), |_| Ok(ColumnarValue::Scalar(list.clone())));
            assert!(call(5).is_ok());
            assert!(call(50).is_err());
            let plain = || Ok(ColumnarValue::Scalar(ScalarValue::Utf8(Some("x".repeat(LONG)))));
            let texts = call_with_memory_accounting(args(Vec::new(), 3), |_| plain()).unwrap();
            assert!(counted(&account) >= 3 * LONG);
            assert_eq!(texts.to_array(3).unwrap().as_string::<i32>().value(2).len(), LONG);
            assert!(call_with_memory_accounting(args(Vec::new(), 300), |_| plain()).is_err());
        });
    }
}
