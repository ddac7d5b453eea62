//! Adapts DataFusion's window functions. Ranks become BIGINT, since differences of unsigned integers wrap around.
//! IGNORE NULLS checks the budget, since it may search the whole partition for each row. So do long results.

use crate::limits::value_size::{CollectedResults, may_be_large, to_signed_type};
use crate::limits::{Checkpoint, check_budget};
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::{SortOptions, cast};
use datafusion::arrow::datatypes::FieldRef;
use datafusion::error::Result as DfResult;
use datafusion::functions_window::row_number::row_number_udwf;
use datafusion::logical_expr::function::{ExpressionArgs, PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::window_state::WindowAggState;
use datafusion::logical_expr::{
    Expr, LimitEffect, PartitionEvaluator, ReversedUDWF, Signature, WindowUDF, WindowUDFImpl,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::scalar::ScalarValue;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

const RANKING_FUNCTIONS: [&str; 4] = ["row_number", "rank", "dense_rank", "ntile"];

static ROW_NUMBER: LazyLock<Arc<WindowUDF>> = LazyLock::new(|| adapt_window_function(&row_number_udwf()));

/// Builds a call of `row_number`.
pub fn row_number() -> Expr {
    ROW_NUMBER.call(Vec::new())
}

pub fn adapt_window_function(function: &Arc<WindowUDF>) -> Arc<WindowUDF> {
    Arc::new(AdaptedFunction(Checkpoint(function.clone())).into())
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct AdaptedFunction(Checkpoint<Arc<WindowUDF>>);

impl WindowUDFImpl for AdaptedFunction {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn aliases(&self) -> &[String] {
        self.0.aliases()
    }

    fn signature(&self) -> &Signature {
        self.0.signature()
    }

    fn expressions(&self, args: ExpressionArgs) -> Vec<Arc<dyn PhysicalExpr>> {
        self.0.expressions(args)
    }

    fn partition_evaluator(&self, args: PartitionEvaluatorArgs) -> DfResult<Box<dyn PartitionEvaluator>> {
        let (is_ranking, ignores_nulls) = (RANKING_FUNCTIONS.contains(&self.name()), args.ignore_nulls());
        let copies_values = args.input_fields().iter().any(|field| may_be_large(field.data_type()));
        let inner = self.0.partition_evaluator_factory(args)?;
        if !is_ranking && !ignores_nulls && !copies_values {
            return Ok(inner);
        }
        Ok(Box::new(AdaptedEvaluator {
            inner,
            is_ranking,
            needs_whole_partition: ignores_nulls && self.name() == "lead",
            results: CollectedResults::default(),
        }))
    }

    fn field(&self, args: WindowUDFFieldArgs) -> DfResult<FieldRef> {
        let field = self.0.field(args)?;
        if !RANKING_FUNCTIONS.contains(&self.name()) {
            return Ok(field);
        }
        let ty = to_signed_type(field.data_type());
        Ok(Arc::new(field.as_ref().clone().with_data_type(ty)))
    }

    fn sort_options(&self) -> Option<SortOptions> {
        self.0.sort_options()
    }

    fn reverse_expr(&self) -> ReversedUDWF {
        self.0.reverse_expr()
    }

    fn limit_effect(&self, args: &[Arc<dyn PhysicalExpr>]) -> LimitEffect {
        self.0.inner().limit_effect(args)
    }
}

#[derive(Debug)]
struct AdaptedEvaluator {
    inner: Box<dyn PartitionEvaluator>,
    is_ranking: bool,
    /// Row by row, `lead` takes quadratic time over a run of NULLs. Over a whole partition it is linear.
    needs_whole_partition: bool,
    results: CollectedResults,
}

impl AdaptedEvaluator {
    fn with_sign(&self, values: ArrayRef) -> DfResult<ArrayRef> {
        Ok(if self.is_ranking { cast(&values, &to_signed_type(values.data_type()))? } else { values })
    }
}

impl PartitionEvaluator for AdaptedEvaluator {
    fn memoize(&mut self, state: &mut WindowAggState) -> DfResult<()> {
        self.inner.memoize(state)
    }

    fn get_range(&self, at: usize, rows: usize) -> DfResult<Range<usize>> {
        self.inner.get_range(at, rows)
    }

    fn is_causal(&self) -> bool {
        self.inner.is_causal()
    }

    fn evaluate_all(&mut self, values: &[ArrayRef], rows: usize) -> DfResult<ArrayRef> {
        self.inner.evaluate_all(values, rows).and_then(|values| self.with_sign(values))
    }

    fn evaluate(&mut self, values: &[ArrayRef], range: &Range<usize>) -> DfResult<ScalarValue> {
        if !self.is_ranking {
            check_budget()?;
            return self.results.add(self.inner.evaluate(values, range)?);
        }
        let count = self.inner.evaluate(values, range)?;
        count.cast_to(&to_signed_type(&count.data_type()))
    }

    fn evaluate_all_with_rank(&self, rows: usize, ranks: &[Range<usize>]) -> DfResult<ArrayRef> {
        self.with_sign(self.inner.evaluate_all_with_rank(rows, ranks)?)
    }

    fn supports_bounded_execution(&self) -> bool {
        !self.needs_whole_partition && self.inner.supports_bounded_execution()
    }

    fn uses_window_frame(&self) -> bool {
        self.inner.uses_window_frame()
    }

    fn include_rank(&self) -> bool {
        self.inner.include_rank()
    }
}
