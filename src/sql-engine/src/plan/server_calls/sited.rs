//! The calls with effects in the plan of a `Planner`.
//!
//! Each has a *site*, which tells a copy of a call from another call with the same arguments. So a planner may copy
//! one, as `coalesce` does, and a function on sequences may stand wherever an interpreted function may.

use super::{expr_calls, may_write};
use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use sql_syntax::server_functions::{Effect, SequenceFunction, effect_of};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Debug, PartialEq, Eq, Hash)]
struct SitedFunction {
    site: u64,
    function: Arc<ScalarUDF>,
    signature: Signature,
}

/// Builds a call of one of `sql_syntax::server_functions::FUNCTIONS`. The calls of a row must be built in the order in
/// which they are made.
pub fn call_with_effect(function: Arc<ScalarUDF>, arguments: Vec<Expr>) -> Expr {
    static NEXT_SITE: AtomicU64 = AtomicU64::new(0);
    // It is declared stable for the same reason as an interpreted function.
    let signature = Signature::user_defined(Volatility::Stable);
    ScalarUDF::from(SitedFunction { site: NEXT_SITE.fetch_add(1, Ordering::Relaxed), function, signature })
        .call(arguments)
}

pub fn site_of(call: &ScalarFunction) -> Option<u64> {
    call.func.inner().downcast_ref::<SitedFunction>().map(|function| function.site)
}

pub fn is_sited(call: &ScalarFunction) -> bool {
    site_of(call).is_some()
}

/// The function on sequences of a call that has a site.
pub fn sequence_function(call: &ScalarFunction) -> Option<SequenceFunction> {
    match site_of(call).and_then(|_| effect_of(call.name()))? {
        Effect::Sequence(function) => Some(function),
        _ => None,
    }
}

pub fn is_sequence_call(call: &ScalarFunction) -> bool {
    sequence_function(call).is_some()
}

/// Whether the order of the rows matters for the calls in an expression.
pub fn depends_on_row_order(expr: &Expr) -> bool {
    expr_calls(expr, |call| match effect_of(call.name()) {
        Some(Effect::ReadSetting | Effect::Sequence(SequenceFunction::Current | SequenceFunction::Last)) => false,
        Some(_) => true,
        None => may_write(call),
    })
}

impl ScalarUDFImpl for SitedFunction {
    fn name(&self) -> &str {
        self.function.name()
    }

    /// DataFusion takes expressions with equal names for equal.
    fn schema_name(&self, _: &[Expr]) -> DfResult<String> {
        Ok(format!("{}:{}", self.name(), self.site))
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        self.function.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        self.function.return_type(types)
    }

    fn return_field_from_args(&self, arguments: ReturnFieldArgs<'_>) -> DfResult<FieldRef> {
        self.function.return_field_from_args(arguments)
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        self.function.invoke_with_args(call)
    }
}
