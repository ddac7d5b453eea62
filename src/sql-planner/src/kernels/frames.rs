//! Aggregates over window frames that evaluate a typed tree. Since format 24.
//!
//! A list of the frame's rows for each row would take memory in proportion to the square of their number. Here the
//! rows stay in the accumulator, and only the results leave it.
//!
//! The arguments are a NULL with the form of the result, a definition, and the record of a row. The definition reads
//! one column: an array of such records, in which NULL stands for no row.

use super::trees::read_call_definition;
use crate::{expected, forms};
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Expr, Signature, Volatility, lit};
use datafusion::physical_expr::expressions::Literal;
use datafusion::scalar::ScalarValue;
use model::Value;
use postgres::values::Style;
use scalar::evaluate::Inputs;
use scalar::{Operation, Type};
use sql_functions::errors::to_datafusion_error;
use sql_functions::functions::window_lists::with_tracked_results;
use sql_functions::limits::function_memory::within_budget;
use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FrameKernel {
    /// Evaluates the tree over all rows of each frame.
    Collecting,
    /// For an aggregate that gives the same result if some rows are replaced with their result, as `sum` and `min` do.
    /// The time for a row does not depend on the size of its frame.
    Associative,
}

pub fn functions() -> [Arc<AggregateUDF>; 2] {
    [FrameKernel::Collecting, FrameKernel::Associative].map(|it| Arc::new(it.into()))
}

impl FrameKernel {
    pub fn function_name(self) -> &'static str {
        match self {
            Self::Collecting => "evaluate_frame",
            Self::Associative => "reduce_frame",
        }
    }

    pub fn arguments(form: &DataType, definition: Vec<u8>, row: Expr) -> DfResult<Vec<Expr>> {
        // A window repeats each argument for all of its rows, and the rows of a view share their bytes.
        Ok(vec![lit(ScalarValue::try_new_null(form)?), lit(ScalarValue::BinaryView(Some(definition))), row])
    }

    fn start(self, call: &AccumulatorArgs<'_>, is_sliding: bool) -> DfResult<Box<dyn Accumulator>> {
        let tree = Tree::of(call)?;
        Ok(match self {
            Self::Collecting => with_tracked_results(Box::new(Frame { tree, rows: CollectedRows::default() })),
            Self::Associative => {
                let newer_rows = is_sliding.then(Vec::new);
                Box::new(Frame { tree, rows: PartialResults { older: Vec::new(), newer: Value::Null, newer_rows } })
            }
        })
    }
}

impl AggregateUDFImpl for FrameKernel {
    fn name(&self) -> &str {
        self.function_name()
    }

    fn signature(&self) -> &Signature {
        static ANY: LazyLock<Signature> = LazyLock::new(|| Signature::any(3, Volatility::Immutable));
        &ANY
    }

    fn return_type(&self, forms: &[DataType]) -> DfResult<DataType> {
        expected(forms.first().cloned(), "the form of a result")
    }

    fn accumulator(&self, call: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.start(&call, false)
    }

    fn create_sliding_accumulator(&self, call: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.start(&call, true)
    }
}

#[derive(Debug)]
struct Tree {
    expr: scalar::Expr,
    style: Style,
    record: Type,
    form: DataType,
}

impl Tree {
    fn of(call: &AccumulatorArgs<'_>) -> DfResult<Self> {
        let definition = call.exprs.get(1).and_then(|it| match it.downcast_ref::<Literal>()?.value() {
            ScalarValue::BinaryView(definition) => definition.as_deref(),
            _ => None,
        });
        let definition = expected(definition, "the definition of an aggregate")?;
        let (expr, style) = within_budget(|| read_call_definition(definition).map_err(to_datafusion_error))?;
        let rows = expr.nodes().find(|node| matches!(node.operation, Operation::Column(_)));
        let record = expected(rows.and_then(|it| it.ty.element().cloned()), "the rows of an aggregate")?;
        Ok(Self { expr, style, record, form: call.return_type().clone() })
    }

    /// Lends the records to the tree, without a copy.
    fn evaluate(&self, records: &mut Vec<Value>) -> DfResult<Value> {
        let inputs = [Value::Array(std::mem::take(records))];
        let result = within_budget(|| {
            let inputs = Inputs::new(&inputs, &[], &self.style);
            inputs.evaluate(&self.expr).map(|it| it.into_owned()).map_err(to_datafusion_error)
        });
        if let [Value::Array(lent)] = inputs {
            *records = lent;
        }
        result
    }

    /// Returns a record that can replace these.
    fn reduce(&self, mut records: Vec<Value>) -> DfResult<Value> {
        Ok(Value::Array(vec![self.evaluate(&mut records)?]))
    }
}

/// The state of an aggregate: the rows of its frame, or partial results for them.
trait FrameRows: std::fmt::Debug + Send + Sync + 'static {
    fn add(&mut self, tree: &Tree, records: Vec<Value>) -> DfResult<()>;
    fn remove_first(&mut self, tree: &Tree, count: usize) -> DfResult<()>;
    fn result(&mut self, tree: &Tree) -> DfResult<Value>;
}

#[derive(Debug, Default)]
struct CollectedRows {
    /// Whether each row has passed FILTER. Only those that have are in `records`.
    have_passed: VecDeque<bool>,
    records: Vec<Value>,
}

impl FrameRows for CollectedRows {
    fn add(&mut self, _: &Tree, records: Vec<Value>) -> DfResult<()> {
        self.have_passed.extend(records.iter().map(|record| !record.is_null()));
        self.records.extend(records.into_iter().filter(|record| !record.is_null()));
        Ok(())
    }

    fn remove_first(&mut self, _: &Tree, count: usize) -> DfResult<()> {
        let kept = (0..count).filter(|_| self.have_passed.pop_front() == Some(true)).count();
        self.records.drain(..kept);
        Ok(())
    }

    fn result(&mut self, tree: &Tree) -> DfResult<Value> {
        tree.evaluate(&mut self.records)
    }
}

/// A queue of two stacks. Unlike that of `sql_functions::functions::sliding` it keeps the order of the rows, which
/// decides whether the greater of 1.0 and 1.00 has one zero or two.
#[derive(Debug)]
struct PartialResults {
    /// For each older row, the result of that row and of the later ones in this stack. The oldest row's is last.
    older: Vec<Value>,
    /// The result of all other rows.
    newer: Value,
    /// None if no row ever leaves the frame.
    newer_rows: Option<Vec<Value>>,
}

impl FrameRows for PartialResults {
    fn add(&mut self, tree: &Tree, mut records: Vec<Value>) -> DfResult<()> {
        if let Some(rows) = &mut self.newer_rows {
            rows.extend_from_slice(&records);
        }
        records.insert(0, std::mem::replace(&mut self.newer, Value::Null));
        self.newer = tree.reduce(records)?;
        Ok(())
    }

    fn remove_first(&mut self, tree: &Tree, count: usize) -> DfResult<()> {
        for _ in 0..count {
            if self.older.is_empty() {
                for row in self.newer_rows.replace(Vec::new()).into_iter().flatten().rev() {
                    let later = self.older.last().cloned().unwrap_or(Value::Null);
                    self.older.push(tree.reduce(vec![row, later])?);
                }
                self.newer = Value::Null;
            }
            self.older.pop();
        }
        Ok(())
    }

    fn result(&mut self, tree: &Tree) -> DfResult<Value> {
        tree.evaluate(&mut self.older.last().into_iter().chain([&self.newer]).cloned().collect())
    }
}

#[derive(Debug)]
struct Frame<R> {
    tree: Tree,
    rows: R,
}

impl<R: FrameRows> Accumulator for Frame<R> {
    fn update_batch(&mut self, arguments: &[ArrayRef]) -> DfResult<()> {
        let records = expected(arguments.last(), "the rows of an aggregate")?;
        let records = within_budget(|| forms::read(records, &self.tree.record).map_err(to_datafusion_error))?;
        self.rows.add(&self.tree, records)
    }

    fn retract_batch(&mut self, arguments: &[ArrayRef]) -> DfResult<()> {
        self.rows.remove_first(&self.tree, arguments.last().map_or(0, |records| records.len()))
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let Tree { expr, form, .. } = &self.tree;
        let column = forms::write_owned(vec![self.rows.result(&self.tree)?], &expr.ty, form);
        ScalarValue::try_from_array(&column.map_err(to_datafusion_error)?, 0)
    }

    /// A window does not ask for it.
    fn size(&self) -> usize {
        size_of_val(self)
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        datafusion::common::internal_err!("a window frame has no partial state")
    }

    fn merge_batch(&mut self, _: &[ArrayRef]) -> DfResult<()> {
        datafusion::common::internal_err!("a window frame takes rows, not partial states")
    }
}
