//! The window function for the calls that DataFusion cannot compute. It sees a whole partition at once.
//!
//! Its arguments are those of the call, and then a record for `frame_bounds`. It keeps the rest of the call to itself,
//! so no fragment can name it, and it runs on the router.

use super::frame_bounds::{FrameBounds, FrameParts};
use crate::{expected, forms};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, Int64Array, UInt64Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::function::{PartitionEvaluatorArgs, WindowUDFFieldArgs};
use datafusion::logical_expr::{AggregateUDF, PartitionEvaluator, Signature, Volatility, WindowUDFImpl};
use datafusion::physical_expr::PhysicalExpr;
use model::Value;
use scalar::Type;
use scalar::call::from_value;
use scalar::errors::data_error;
use sql_engine::planning::FrameAggregate;
use sql_functions::errors::to_datafusion_error;
use sql_functions::limits::function_memory::within_budget;
use std::hash::{Hash, Hasher};
use std::ops::Range;
use std::sync::{Arc, LazyLock};

#[derive(Debug)]
pub enum Computation {
    Aggregate { function: Arc<AggregateUDF>, is_distinct: bool },
    FirstValue,
    LastValue,
    NthValue,
    Lag,
    Lead,
    Ntile,
}

#[derive(Debug)]
pub struct PartitionCall {
    pub computation: Computation,
    pub bounds: FrameBounds,
    /// The type of the last argument.
    pub record: Type,
}

/// Two calls are never equal.
#[derive(Debug)]
pub struct PartitionFunction(pub Arc<PartitionCall>);

impl PartialEq for PartitionFunction {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for PartitionFunction {}

impl Hash for PartitionFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        Arc::as_ptr(&self.0).hash(state);
    }
}

impl PartitionCall {
    /// `inputs` lacks the record.
    fn result_form(&self, inputs: &[FieldRef]) -> DfResult<DataType> {
        match &self.computation {
            Computation::Aggregate { function, .. } => Ok(function.return_field(inputs)?.data_type().clone()),
            _ => expected(inputs.first().map(|field| field.data_type().clone()), "an argument"),
        }
    }
}

fn without_record<T>(arguments: &[T]) -> &[T] {
    arguments.split_last().map_or(&[], |(_, rest)| rest)
}

impl WindowUDFImpl for PartitionFunction {
    fn name(&self) -> &str {
        "evaluate_partition"
    }

    fn signature(&self) -> &Signature {
        static ANY: LazyLock<Signature> = LazyLock::new(|| Signature::variadic_any(Volatility::Immutable));
        &ANY
    }

    fn field(&self, call: WindowUDFFieldArgs<'_>) -> DfResult<FieldRef> {
        Ok(Arc::new(Field::new(call.name(), self.0.result_form(without_record(call.input_fields()))?, true)))
    }

    fn partition_evaluator(&self, call: PartitionEvaluatorArgs<'_>) -> DfResult<Box<dyn PartitionEvaluator>> {
        let (exprs, fields) = (without_record(call.input_exprs()).into(), without_record(call.input_fields()).into());
        Ok(Box::new(Evaluator { call: Arc::clone(&self.0), exprs, fields }))
    }
}

/// `function` is `ntile` or `nth_value`.
pub fn count_error(function: &str) -> datafusion::error::DataFusionError {
    let state = if function == "ntile" { "22014" } else { "22016" };
    to_datafusion_error(data_error(state, format!("the count of {function} must be positive")))
}

#[derive(Debug)]
struct Evaluator {
    call: Arc<PartitionCall>,
    exprs: Vec<Arc<dyn PhysicalExpr>>,
    fields: Vec<FieldRef>,
}

impl PartitionEvaluator for Evaluator {
    fn evaluate_all(&mut self, arguments: &[ArrayRef], _: usize) -> DfResult<ArrayRef> {
        let (records, arguments) = expected(arguments.split_last(), "the rows of a partition")?;
        let frames = || within_budget(|| self.frames(records).map_err(to_datafusion_error));
        let counts = || expected(arguments.last().and_then(|it| it.as_primitive_opt::<Int64Type>()), "a count");
        let row_in = |rows: Range<usize>, at: i64| usize::try_from(at).ok().filter(|at| rows.contains(at));
        let shifted = |sign: i64| -> DfResult<Vec<_>> {
            let source = |(at, count): (usize, Option<i64>)| row_in(0..records.len(), at as i64 + sign * count?);
            Ok(counts()?.iter().enumerate().map(source).collect())
        };
        let sources: Vec<Option<usize>> = match &self.call.computation {
            Computation::Aggregate { function, is_distinct } => {
                let (exprs, fields) = (&self.exprs, &self.fields);
                let aggregate = FrameAggregate { function, is_distinct: *is_distinct, exprs, fields };
                return match self.call.bounds.exclusion {
                    Some(_) => aggregate.evaluate_parts(arguments, &frames()?),
                    None => {
                        aggregate.evaluate(arguments, None, &Vec::from_iter(frames()?.into_iter().map(|[all, ..]| all)))
                    }
                };
            }
            Computation::Ntile => return buckets(counts()?),
            Computation::Lag => shifted(-1)?,
            Computation::Lead => shifted(1)?,
            Computation::FirstValue => frames()?.into_iter().map(|parts| parts.into_iter().flatten().next()).collect(),
            Computation::LastValue => {
                frames()?.into_iter().map(|parts| parts.into_iter().flatten().next_back()).collect()
            }
            Computation::NthValue => {
                let source = |(parts, count): (FrameParts, Option<i64>)| match count {
                    Some(..=0) => Err(count_error("nth_value")),
                    count => Ok(count.and_then(|count| parts.into_iter().flatten().nth(count as usize - 1))),
                };
                frames()?.into_iter().zip(counts()?).map(source).collect::<DfResult<_>>()?
            }
        };
        let sources: UInt64Array = sources.into_iter().map(|at| at.map(|at| at as u64)).collect();
        Ok(take(expected(arguments.first(), "an argument")?, &sources, None)?)
    }
}

impl Evaluator {
    fn frames(&self, records: &ArrayRef) -> model::Result<Vec<FrameParts>> {
        let records = forms::read(records, &self.call.record)?;
        let rows = records.iter().map(from_value::<&[Value]>).collect::<model::Result<Vec<_>>>()?;
        self.call.bounds.frames(&rows)
    }
}

/// As in PostgreSQL, the first count that is not NULL holds for the rest of the partition.
fn buckets(counts: &Int64Array) -> DfResult<ArrayRef> {
    let Some(first) = counts.iter().position(|count| count.is_some()) else { return Ok(Arc::new(counts.clone())) };
    let (rows, count) = (counts.len() as i64, counts.value(first));
    if count <= 0 {
        return Err(count_error("ntile"));
    }
    // The first buckets have one row more than the others.
    let (size, larger) = (rows / count, rows % count);
    let bucket = |at: i64| 1 + if at < larger * (size + 1) { at / (size + 1) } else { (at - larger) / size };
    Ok(Arc::new((0..rows).map(|at| at - first as i64).map(|at| (at >= 0).then(|| bucket(at))).collect::<Int64Array>()))
}
