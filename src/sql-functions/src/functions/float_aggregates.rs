//! Aggregates over floats: sums, averages, variances and standard deviations.
//!
//! DataFusion's own give infinity when finite numbers overflow, and 0 as the variance of an infinity. Over a sliding
//! frame they subtract the values that leave, so 1e20 + 1 - 1e20 gives 0, and a NaN stays forever. These never
//! subtract.
//!
//! A partial state is the count, the sum, and the sum of squared deviations from the mean (Youngs and Cramer 1971).

use crate::functions::out_of_range;
use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array, Int64Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Float64Type, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::functions_aggregate::stddev::{stddev_pop_udaf, stddev_udaf};
use datafusion::functions_aggregate::variance::{var_pop_udaf, var_samp_udaf};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, Signature};
use datafusion::scalar::ScalarValue;
use std::sync::Arc;

pub fn functions() -> Vec<Arc<AggregateUDF>> {
    let make = |kind, inner| Arc::new(AggregateUDF::from(VarianceFunction { kind, inner }));
    vec![
        make(FloatAggregate::Variance { of_sample: true }, var_samp_udaf()),
        make(FloatAggregate::Variance { of_sample: false }, var_pop_udaf()),
        make(FloatAggregate::Deviation { of_sample: true }, stddev_udaf()),
        make(FloatAggregate::Deviation { of_sample: false }, stddev_pop_udaf()),
    ]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FloatAggregate {
    Sum,
    /// Rounds to REAL after each addition, as PostgreSQL does.
    RealSum,
    Average,
    Variance {
        of_sample: bool,
    },
    Deviation {
        of_sample: bool,
    },
}

impl FloatAggregate {
    fn has_squares(self) -> bool {
        !matches!(self, FloatAggregate::Sum | FloatAggregate::RealSum | FloatAggregate::Average)
    }

    fn add(self, left: f64, right: f64) -> f64 {
        if self == Self::RealSum { f64::from(left as f32 + right as f32) } else { left + right }
    }

    /// Errors: `ValueOutOfRange` if finite values overflowed to infinity.
    fn result(self, of: FloatStats) -> DfResult<Option<f64>> {
        let count = of.count as f64;
        let variance = |of_sample: bool| {
            let divisor = if of_sample { count - 1.0 } else { count };
            (divisor > 0.0).then(|| of.squares / divisor)
        };
        let value = match self {
            _ if of.count == 0 => None,
            FloatAggregate::Sum | FloatAggregate::RealSum => Some(of.sum),
            FloatAggregate::Average => Some(of.sum / count),
            FloatAggregate::Variance { of_sample } => variance(of_sample),
            FloatAggregate::Deviation { of_sample } => variance(of_sample).map(f64::sqrt),
        };
        match value {
            Some(value) if value.is_infinite() && !of.squares.is_nan() => Err(out_of_range()),
            value => Ok(value),
        }
    }
}

/// The count, sum and sum of squared deviations of some values. `squares` is NaN once a value is not finite.
#[derive(Clone, Copy, Debug, Default)]
struct FloatStats {
    count: i64,
    sum: f64,
    squares: f64,
}

impl FloatStats {
    fn add(&mut self, value: f64, kind: FloatAggregate) {
        self.count += 1;
        self.sum = kind.add(self.sum, value);
        if !value.is_finite() {
            self.squares = f64::NAN;
        } else if kind.has_squares() && self.count > 1 {
            let count = self.count as f64;
            let distance = value * count - self.sum;
            self.squares += distance * distance / (count * (count - 1.0));
        }
    }

    fn merge(self, other: Self, kind: FloatAggregate) -> Self {
        if self.count == 0 || other.count == 0 {
            return if self.count == 0 { other } else { self };
        }
        let mut squares = self.squares + other.squares;
        if kind.has_squares() {
            let (a, b) = (self.count as f64, other.count as f64);
            let distance = self.sum / a - other.sum / b;
            squares += a * b * distance * distance / (a + b);
        }
        Self { count: self.count + other.count, sum: kind.add(self.sum, other.sum), squares }
    }
}

pub fn state_fields(name: &str) -> Vec<FieldRef> {
    let field = |part: &str, ty| Arc::new(Field::new(format_state_name(name, part), ty, true));
    vec![field("count", DataType::Int64), field("sum", DataType::Float64), field("squares", DataType::Float64)]
}

pub fn accumulator(kind: FloatAggregate) -> Box<dyn Accumulator> {
    Box::new(FloatAccumulator { kind, all: FloatStats::default() })
}

pub fn sliding_accumulator(kind: FloatAggregate) -> Box<dyn Accumulator> {
    Box::new(SlidingAccumulator { kind, oldest: Vec::new(), newest: Vec::new(), of_newest: FloatStats::default() })
}

pub fn groups_accumulator(kind: FloatAggregate) -> Box<dyn GroupsAccumulator> {
    Box::new(GroupedAccumulator { kind, groups: Vec::new() })
}

fn doubles(values: &ArrayRef) -> DfResult<Float64Array> {
    Ok(cast(values, &DataType::Float64)?.as_primitive::<Float64Type>().clone())
}

fn states(columns: &[ArrayRef]) -> impl Iterator<Item = FloatStats> {
    let counts = columns[0].as_primitive::<Int64Type>().iter();
    let (sums, squares) = (columns[1].as_primitive::<Float64Type>(), columns[2].as_primitive::<Float64Type>());
    counts.zip(sums).zip(squares).map(|((count, sum), squares)| FloatStats {
        count: count.unwrap_or(0),
        sum: sum.unwrap_or(0.0),
        squares: squares.unwrap_or(0.0),
    })
}

fn state_of(all: FloatStats) -> Vec<ScalarValue> {
    vec![all.count.into(), all.sum.into(), all.squares.into()]
}

fn columns_of(groups: &[FloatStats]) -> Vec<ArrayRef> {
    let column = |part: fn(&FloatStats) -> f64| groups.iter().map(|group| Some(part(group))).collect::<Float64Array>();
    let counts: Int64Array = groups.iter().map(|group| Some(group.count)).collect();
    vec![Arc::new(counts), Arc::new(column(|group| group.sum)), Arc::new(column(|group| group.squares))]
}

/// The state of one group.
#[derive(Debug)]
struct FloatAccumulator {
    kind: FloatAggregate,
    all: FloatStats,
}

impl Accumulator for FloatAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        doubles(&values[0])?.iter().flatten().for_each(|value| self.all.add(value, self.kind));
        Ok(())
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        self.kind.result(self.all).map(ScalarValue::Float64)
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        Ok(state_of(self.all))
    }

    fn merge_batch(&mut self, columns: &[ArrayRef]) -> DfResult<()> {
        self.all = states(columns).fold(self.all, |all, state| all.merge(state, self.kind));
        Ok(())
    }
}

/// A sliding frame as a queue of two stacks. `newest` holds the values added since `oldest` was built. `oldest` holds,
/// for each older value, the state of that value and all later ones in the stack.
#[derive(Debug)]
struct SlidingAccumulator {
    kind: FloatAggregate,
    /// The last element starts at the first value of the frame.
    oldest: Vec<FloatStats>,
    newest: Vec<f64>,
    of_newest: FloatStats,
}

impl SlidingAccumulator {
    fn all(&self) -> FloatStats {
        self.oldest.last().copied().unwrap_or_default().merge(self.of_newest, self.kind)
    }
}

impl Accumulator for SlidingAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        for value in doubles(&values[0])?.iter().flatten() {
            self.newest.push(value);
            self.of_newest.add(value, self.kind);
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        for _ in 0..values[0].len() - values[0].null_count() {
            if self.oldest.is_empty() {
                let mut suffix = FloatStats::default();
                for value in self.newest.drain(..).rev() {
                    let mut one = FloatStats::default();
                    one.add(value, self.kind);
                    suffix = one.merge(suffix, self.kind);
                    self.oldest.push(suffix);
                }
                self.of_newest = FloatStats::default();
            }
            self.oldest.pop();
        }
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        self.kind.result(self.all()).map(ScalarValue::Float64)
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.oldest.capacity() * size_of::<FloatStats>() + self.newest.capacity() * size_of::<f64>()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        Ok(state_of(self.all()))
    }

    fn merge_batch(&mut self, columns: &[ArrayRef]) -> DfResult<()> {
        self.of_newest = states(columns).fold(self.of_newest, |all, state| all.merge(state, self.kind));
        Ok(())
    }
}

/// The state of many groups at once.
#[derive(Debug)]
struct GroupedAccumulator {
    kind: FloatAggregate,
    groups: Vec<FloatStats>,
}

impl GroupsAccumulator for GroupedAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> DfResult<()> {
        self.groups.resize(total, FloatStats::default());
        let values = doubles(&values[0])?;
        for (row, (group, value)) in groups.iter().zip(&values).enumerate() {
            let is_counted = filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
            if let Some(value) = value.filter(|_| is_counted) {
                self.groups[*group].add(value, self.kind);
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> DfResult<ArrayRef> {
        let groups = emit_to.take_needed(&mut self.groups);
        let results = groups.into_iter().map(|group| self.kind.result(group));
        Ok(Arc::new(results.collect::<DfResult<Float64Array>>()?))
    }

    fn state(&mut self, emit_to: EmitTo) -> DfResult<Vec<ArrayRef>> {
        Ok(columns_of(&emit_to.take_needed(&mut self.groups)))
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> DfResult<Vec<ArrayRef>> {
        let rows: Vec<usize> = (0..values[0].len()).collect();
        let mut each = GroupedAccumulator { kind: self.kind, groups: Vec::new() };
        each.update_batch(values, &rows, filter, rows.len())?;
        Ok(columns_of(&each.groups))
    }

    fn merge_batch(&mut self, columns: &[ArrayRef], groups: &[usize], total: usize) -> DfResult<()> {
        self.groups.resize(total, FloatStats::default());
        for (group, state) in groups.iter().zip(states(columns)) {
            self.groups[*group] = self.groups[*group].merge(state, self.kind);
        }
        Ok(())
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<FloatStats>()
    }
}

/// Our `var_samp`, `var_pop`, `stddev_samp` or `stddev_pop`. DISTINCT is delegated to DataFusion's.
#[derive(Debug, PartialEq, Eq, Hash)]
struct VarianceFunction {
    kind: FloatAggregate,
    inner: Arc<AggregateUDF>,
}

impl AggregateUDFImpl for VarianceFunction {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn aliases(&self) -> &[String] {
        self.inner.aliases()
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(DataType::Float64)
    }

    fn state_fields(&self, args: StateFieldsArgs) -> DfResult<Vec<FieldRef>> {
        if args.is_distinct { self.inner.state_fields(args) } else { Ok(state_fields(args.name)) }
    }

    fn accumulator(&self, args: AccumulatorArgs) -> DfResult<Box<dyn Accumulator>> {
        if args.is_distinct { self.inner.accumulator(args) } else { Ok(accumulator(self.kind)) }
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> DfResult<Box<dyn Accumulator>> {
        if args.is_distinct { self.inner.create_sliding_accumulator(args) } else { Ok(sliding_accumulator(self.kind)) }
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        !args.is_distinct
    }

    fn create_groups_accumulator(&self, _: AccumulatorArgs) -> DfResult<Box<dyn GroupsAccumulator>> {
        Ok(groups_accumulator(self.kind))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VARIANCE: FloatAggregate = FloatAggregate::Variance { of_sample: false };

    fn column(values: &[f64]) -> [ArrayRef; 1] {
        [Arc::new(Float64Array::from(values.to_vec()))]
    }

    fn shown(value: DfResult<ScalarValue>) -> String {
        value.map_or_else(|_| "error".into(), |value| value.to_string())
    }

    fn of(kind: FloatAggregate, values: &[f64]) -> String {
        let mut all = accumulator(kind);
        all.update_batch(&column(values)).unwrap();
        shown(all.evaluate())
    }

    #[test]
    fn overflow_of_finite_numbers_is_an_error() {
        assert_eq!(of(FloatAggregate::Sum, &[1e308, 1e308]), "error");
        assert_eq!(of(FloatAggregate::Average, &[1e308, 1e308]), "error");
        assert_eq!(of(VARIANCE, &[1e200, -1e200]), "error");
        assert_eq!(of(FloatAggregate::Sum, &[f64::INFINITY, 1.0]), "inf");
        assert_eq!(of(VARIANCE, &[f64::INFINITY]), "NaN");
        assert_eq!(of(VARIANCE, &[100_000_003.0, 100_000_004.0, 100_000_006.0, 100_000_007.0]), "2.5");
        assert_eq!(of(FloatAggregate::Variance { of_sample: true }, &[1.0]), "NULL");
    }

    #[test]
    fn values_that_left_a_frame_do_not_affect_its_result() {
        let values = [1e20, 1.0, 2.0, f64::NAN, 5.0, 1.0, 3.0, f64::INFINITY, 4.0, 8.0];
        for kind in [FloatAggregate::Sum, FloatAggregate::Average, VARIANCE] {
            for width in 1..=4 {
                let mut frame = sliding_accumulator(kind);
                for at in 0..values.len() {
                    frame.update_batch(&column(&values[at..=at])).unwrap();
                    if at >= width {
                        frame.retract_batch(&column(&values[at - width..=at - width])).unwrap();
                    }
                    let first = (at + 1).saturating_sub(width);
                    let (got, wanted) = (shown(frame.evaluate()), of(kind, &values[first..=at]));
                    let [got, wanted] = [got, wanted].map(|shown| shown.parse::<f64>().unwrap());
                    let is_same = got.to_string() == wanted.to_string() || (got - wanted).abs() <= wanted.abs() * 1e-12;
                    assert!(is_same, "{kind:?} {width} {at}: {got} {wanted}");
                }
            }
        }
    }
}
