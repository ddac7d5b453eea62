//! The functions that plans call. Fragments name them, so all that tells two calls apart is in their arguments.
//!
//! The first argument of a scalar one is a NULL with the form of its result.

mod decimals;
mod frame_bounds;
mod frames;
mod mean;
mod numeric_sum;
mod object_names;
mod partitions;
mod printing;
mod real_sum;
mod trees;

pub use frame_bounds::{Bound, FrameBounds, KeyOrder};
pub use frames::FrameKernel;
pub use mean::NAME as NUMERIC_MEAN;
pub use numeric_sum::NAME as NUMERIC_SUM;
pub use object_names::NameConversion;
pub use partitions::{Computation, PartitionCall, PartitionFunction, count_error};
pub use printing::print_call;
pub use real_sum::NAME as REAL_SUM;
pub use trees::{FOLDING_WORK_MAX, call_definition, definition, read_definition};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{
    AggregateUDF, ColumnarValue, Expr, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility, lit,
};
use datafusion::scalar::ScalarValue;
use sql_functions::limits::function_memory::call_with_memory_accounting;
use sql_functions::limits::value_size::call_in_parts;
use std::sync::{Arc, LazyLock};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kernel {
    /// Takes a `definition`, and the columns that it reads.
    Tree,
    /// The same for a tree that fails at most by an overflow. The engine may compute it for rows that a join then drops.
    TotalTree,
    DecimalAdd,
    DecimalSubtract,
    DecimalMultiply,
    /// Like `Tree`, with NULL for a row whose values cause an error. Since format 24.
    TreeOrNull,
}

static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 6]> = LazyLock::new(|| {
    [
        Kernel::Tree,
        Kernel::TotalTree,
        Kernel::DecimalAdd,
        Kernel::DecimalSubtract,
        Kernel::DecimalMultiply,
        Kernel::TreeOrNull,
    ]
    .map(|it| Arc::new(it.into()))
});

/// The functions that each instance must register.
pub fn functions() -> (Vec<Arc<ScalarUDF>>, Vec<Arc<AggregateUDF>>) {
    (
        FUNCTIONS.to_vec(),
        mean::function()
            .into_iter()
            .chain([numeric_sum::function(), real_sum::function()])
            .chain(frames::functions())
            .collect(),
    )
}

impl Kernel {
    pub fn call(self, form: &DataType, arguments: impl IntoIterator<Item = Expr>) -> DfResult<Expr> {
        Ok(FUNCTIONS[self as usize]
            .call([lit(ScalarValue::try_new_null(form)?)].into_iter().chain(arguments).collect()))
    }

    fn run(self, call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
        let (form, rows) = (call.return_type(), call.number_rows);
        match (self, &call.args[..]) {
            (
                Self::Tree | Self::TotalTree | Self::TreeOrNull,
                [_, ColumnarValue::Scalar(ScalarValue::Binary(Some(definition))), inputs @ ..],
            ) => trees::evaluate(definition, inputs, rows, form, self == Self::TreeOrNull),
            (_, [_, left, right]) => decimals::compute(self, [left, right], rows, form),
            _ => sql_functions::functions::wrong_types_error(self.name()),
        }
    }
}

impl ScalarUDFImpl for Kernel {
    fn name(&self) -> &str {
        match self {
            Self::Tree => sql_engine::planning::PARTIAL_FUNCTION,
            Self::TotalTree => sql_engine::planning::TOTAL_FUNCTION,
            Self::DecimalAdd => "exact_add",
            Self::DecimalSubtract => "exact_subtract",
            Self::DecimalMultiply => "exact_multiply",
            Self::TreeOrNull => sql_engine::planning::PARTIAL_FUNCTION_OR_NULL,
        }
    }

    /// DataFusion takes expressions with equal names for equal, and would print only the start of a definition.
    fn schema_name(&self, arguments: &[Expr]) -> DfResult<String> {
        model::budget::checkpoint();
        let name = |argument: &Expr| match argument.as_literal() {
            Some(ScalarValue::Binary(Some(definition))) => format!("{:x}", xxhash_rust::xxh3::xxh3_128(definition)),
            _ => argument.schema_name().to_string(),
        };
        Ok(format!("{}({})", self.name(), arguments.iter().map(name).collect::<Vec<_>>().join(",")))
    }

    fn signature(&self) -> &Signature {
        static ANY: LazyLock<Signature> = LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));
        &ANY
    }

    fn return_type(&self, forms: &[DataType]) -> DfResult<DataType> {
        model::budget::checkpoint();
        crate::expected(forms.first().cloned(), "the form of a result")
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        call_with_memory_accounting(call, |call| match self {
            Self::Tree | Self::TotalTree | Self::TreeOrNull => {
                call_in_parts(self.name(), call, &|part| self.run(&part).map(ColumnarValue::Array))
            }
            _ => self.run(&call).map(ColumnarValue::Array),
        })
    }
}
