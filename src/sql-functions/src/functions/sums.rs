//! Exact SUM and AVG. Sums of integers and decimals are kept in 128 bits, and overflow is an error where DataFusion's
//! would wrap around. An average of decimals has the scale of a quotient.
//!
//! Floats are summed by `float_aggregates`, intervals are averaged by `interval_average`, and other types are left to
//! DataFusion. A partial state is the sum and the count, or for DISTINCT the list of values.

use crate::errors::to_datafusion_error;
use crate::functions::arithmetic::quotient;
use crate::functions::interval_average::{self, INTERVAL};
use crate::functions::{float_aggregates, out_of_range, wrong_types_error};
use datafusion::arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Decimal128Array, Int64Array, ListArray, PrimitiveArray,
};
use datafusion::arrow::datatypes::{ArrowPrimitiveType, DataType, Decimal128Type, Field, FieldRef, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::functions_aggregate::average::Avg;
use datafusion::functions_aggregate::sum::Sum;
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::format_state_name;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, Coercion, EmitTo, GroupsAccumulator, Signature, TypeSignature,
    TypeSignatureClass,
};
use datafusion::scalar::ScalarValue;
use model::{Code, Error};
use std::collections::HashSet;
use std::sync::Arc;

const PRECISION: u8 = 38;

pub fn functions() -> Vec<Arc<AggregateUDF>> {
    let make = |kind, signature| {
        Arc::new(AggregateUDF::from(ExactAggregate { kind, signature, sum: Sum::new(), avg: Avg::new() }))
    };
    let mut averaged = Avg::new().signature().clone();
    if let TypeSignature::OneOf(arguments) = &mut averaged.type_signature {
        arguments.push(TypeSignature::Coercible(vec![Coercion::new_exact(TypeSignatureClass::Interval)]));
    }
    vec![make(Kind::Sum, Sum::new().signature().clone()), make(Kind::Average, averaged)]
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Kind {
    Sum,
    Average,
}

/// Our replacement for DataFusion's `sum` or `avg`.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ExactAggregate {
    kind: Kind,
    signature: Signature,
    sum: Sum,
    avg: Avg,
}

/// Computes the final result from a sum and a count.
#[derive(Clone, Debug)]
struct Finalizer {
    kind: Kind,
    /// The scale of the input values.
    scale: i8,
    result: DataType,
}

impl ExactAggregate {
    fn inner(&self) -> &dyn AggregateUDFImpl {
        match self.kind {
            Kind::Sum => &self.sum,
            Kind::Average => &self.avg,
        }
    }

    /// Returns the finalizer for an input type; None if DataFusion's own function is used.
    fn finish(&self, input: &DataType) -> Option<Finalizer> {
        let (scale, result) = match (self.kind, input) {
            (Kind::Sum, DataType::Int64) => (0, DataType::Int64),
            (Kind::Sum, DataType::Decimal128(_, scale)) => (*scale, DataType::Decimal128(PRECISION, *scale)),
            (Kind::Average, DataType::Decimal128(_, scale)) => {
                (*scale, DataType::Decimal128(PRECISION, crate::functions::arithmetic::quotient_scale(*scale, 0)))
            }
            _ => return None,
        };
        Some(Finalizer { kind: self.kind, scale, result })
    }

    fn finish_of(&self, fields: &[FieldRef]) -> Option<Finalizer> {
        fields.first().and_then(|field| self.finish(field.data_type()))
    }

    fn averages_intervals(&self, fields: &[FieldRef]) -> bool {
        self.kind == Kind::Average && fields.first().is_some_and(|field| *field.data_type() == INTERVAL)
    }

    /// Returns the float aggregate to use; None for other inputs, and for DISTINCT.
    fn of_floats(&self, fields: &[FieldRef], is_distinct: bool) -> Option<float_aggregates::FloatAggregate> {
        let is_float = fields.first().is_some_and(|field| field.data_type().is_floating());
        (is_float && !is_distinct).then_some(match self.kind {
            Kind::Sum => float_aggregates::FloatAggregate::Sum,
            Kind::Average => float_aggregates::FloatAggregate::Average,
        })
    }
}

impl Finalizer {
    fn state_type(&self) -> DataType {
        DataType::Decimal128(PRECISION, self.scale)
    }

    /// Returns the values of a batch as 128-bit integers.
    fn values(&self, array: &ArrayRef) -> DfResult<Vec<Option<i128>>> {
        Ok(match array.data_type() {
            DataType::Int64 => array.as_primitive::<Int64Type>().iter().map(|v| v.map(i128::from)).collect(),
            DataType::Decimal128(..) => array.as_primitive::<Decimal128Type>().iter().collect(),
            _ => return wrong_types_error("sum"),
        })
    }

    fn result(&self, sum: i128, count: i64) -> DfResult<Option<i128>> {
        if count == 0 {
            return Ok(None);
        }
        let value = match (self.kind, &self.result) {
            (Kind::Sum, DataType::Int64) => i64::try_from(sum).map_err(|_| out_of_range())?.into(),
            (Kind::Average, DataType::Decimal128(_, scale)) => {
                quotient(sum, count.into(), (scale - self.scale).unsigned_abs())?
            }
            _ => sum,
        };
        match &self.result {
            DataType::Int64 => Ok(Some(value)),
            _ if value.unsigned_abs() < 10_u128.pow(PRECISION.into()) => Ok(Some(value)),
            _ => Err(out_of_range()),
        }
    }

    fn array(&self, values: Vec<Option<i128>>) -> DfResult<ArrayRef> {
        Ok(match &self.result {
            DataType::Decimal128(precision, scale) => {
                Arc::new(Decimal128Array::from(values).with_precision_and_scale(*precision, *scale)?)
            }
            _ => Arc::new(values.into_iter().map(|v| v.and_then(|v| i64::try_from(v).ok())).collect::<Int64Array>()),
        })
    }

    fn scalar(&self, value: Option<i128>) -> ScalarValue {
        match &self.result {
            DataType::Decimal128(precision, scale) => ScalarValue::Decimal128(value, *precision, *scale),
            _ => ScalarValue::Int64(value.and_then(|value| i64::try_from(value).ok())),
        }
    }
}

impl AggregateUDFImpl for ExactAggregate {
    fn name(&self) -> &str {
        self.inner().name()
    }

    fn aliases(&self) -> &[String] {
        self.inner().aliases()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        self.inner().coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        match types.first().and_then(|ty| self.finish(ty)) {
            Some(finish) => Ok(finish.result),
            None if types == [INTERVAL] => Ok(INTERVAL),
            None => self.inner().return_type(types),
        }
    }

    fn state_fields(&self, args: StateFieldsArgs) -> DfResult<Vec<FieldRef>> {
        if self.of_floats(args.input_fields, args.is_distinct).is_some() {
            return Ok(float_aggregates::state_fields(args.name));
        }
        if self.averages_intervals(args.input_fields) {
            return Ok(interval_average::state_fields(args.name));
        }
        let Some(finish) = self.finish_of(args.input_fields) else { return self.inner().state_fields(args) };
        let sum = finish.state_type();
        if args.is_distinct {
            let items = Field::new_list_field(sum, true);
            return Ok(vec![Arc::new(Field::new_list(format_state_name(args.name, "distinct"), items, true))]);
        }
        Ok(vec![
            Arc::new(Field::new(format_state_name(args.name, "sum"), sum, true)),
            Arc::new(Field::new(format_state_name(args.name, "count"), DataType::Int64, true)),
        ])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> DfResult<Box<dyn Accumulator>> {
        if let Some(kind) = self.of_floats(args.expr_fields, args.is_distinct) {
            return Ok(float_aggregates::accumulator(kind));
        }
        if self.averages_intervals(args.expr_fields) {
            return match args.is_distinct {
                true => Err(to_datafusion_error(Error::new(
                    Code::Unsupported,
                    "avg of DISTINCT intervals is not supported",
                ))),
                false => Ok(Box::new(interval_average::IntervalAverage::default())),
            };
        }
        match self.finish_of(args.expr_fields) {
            None => self.inner().accumulator(args),
            Some(finish) if args.is_distinct => Ok(Box::new(DistinctAccumulator { finish, values: HashSet::new() })),
            Some(finish) => Ok(Box::new(SumAccumulator { finish, sum: 0, count: 0 })),
        }
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs) -> DfResult<Box<dyn Accumulator>> {
        if let Some(kind) = self.of_floats(args.expr_fields, args.is_distinct) {
            return Ok(float_aggregates::sliding_accumulator(kind));
        }
        match self.finish_of(args.expr_fields) {
            Some(_) => self.accumulator(args),
            None if self.averages_intervals(args.expr_fields) => self.accumulator(args),
            None => self.inner().create_sliding_accumulator(args),
        }
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs) -> bool {
        if self.of_floats(args.expr_fields, args.is_distinct).is_some() {
            return true;
        }
        match self.finish_of(args.expr_fields) {
            Some(_) => !args.is_distinct,
            None => !self.averages_intervals(args.expr_fields) && self.inner().groups_accumulator_supported(args),
        }
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs) -> DfResult<Box<dyn GroupsAccumulator>> {
        if let Some(kind) = self.of_floats(args.expr_fields, args.is_distinct) {
            return Ok(float_aggregates::groups_accumulator(kind));
        }
        match self.finish_of(args.expr_fields) {
            Some(finish) => Ok(Box::new(GroupedAccumulator { finish, sums: Vec::new(), counts: Vec::new() })),
            None => self.inner().create_groups_accumulator(args),
        }
    }
}

/// The state of one group.
#[derive(Debug)]
struct SumAccumulator {
    finish: Finalizer,
    sum: i128,
    count: i64,
}

impl SumAccumulator {
    fn add(&mut self, values: &[Option<i128>], forwards: bool) -> DfResult<()> {
        for value in values.iter().flatten() {
            let (sum, count) = match forwards {
                true => (self.sum.checked_add(*value), self.count + 1),
                false => (self.sum.checked_sub(*value), self.count - 1),
            };
            (self.sum, self.count) = (sum.ok_or_else(out_of_range)?, count);
        }
        Ok(())
    }
}

impl Accumulator for SumAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        let values = self.finish.values(&values[0])?;
        self.add(&values, true)
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        let values = self.finish.values(&values[0])?;
        self.add(&values, false)
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        self.finish.result(self.sum, self.count).map(|value| self.finish.scalar(value))
    }

    fn size(&self) -> usize {
        size_of_val(self)
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        let sum = ScalarValue::Decimal128(Some(self.sum), PRECISION, self.finish.scale);
        Ok(vec![sum, ScalarValue::Int64(Some(self.count))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        let (sums, counts) = (states[0].as_primitive::<Decimal128Type>(), states[1].as_primitive::<Int64Type>());
        for (sum, count) in sums.iter().zip(counts) {
            self.sum = self.sum.checked_add(sum.unwrap_or(0)).ok_or_else(out_of_range)?;
            self.count += count.unwrap_or(0);
        }
        Ok(())
    }
}

/// The state of one group, for DISTINCT.
#[derive(Debug)]
struct DistinctAccumulator {
    finish: Finalizer,
    values: HashSet<i128>,
}

impl Accumulator for DistinctAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> DfResult<()> {
        self.values.extend(self.finish.values(&values[0])?.into_iter().flatten());
        Ok(())
    }

    fn evaluate(&mut self) -> DfResult<ScalarValue> {
        let sum = self.values.iter().try_fold(0_i128, |sum, value| sum.checked_add(*value)).ok_or_else(out_of_range)?;
        self.finish.result(sum, self.values.len() as i64).map(|value| self.finish.scalar(value))
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.capacity() * size_of::<i128>()
    }

    fn state(&mut self) -> DfResult<Vec<ScalarValue>> {
        let ty = self.finish.state_type();
        let values: Vec<ScalarValue> = self
            .values
            .iter()
            .map(|value| ScalarValue::Decimal128(Some(*value), PRECISION, self.finish.scale))
            .collect();
        Ok(vec![ScalarValue::List(ScalarValue::new_list_nullable(&values, &ty))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> DfResult<()> {
        let lists: &ListArray = states[0].as_list();
        for list in lists.iter().flatten() {
            self.values.extend(list.as_primitive::<Decimal128Type>().iter().flatten());
        }
        Ok(())
    }
}

/// The state of many groups at once.
#[derive(Debug)]
struct GroupedAccumulator {
    finish: Finalizer,
    sums: Vec<i128>,
    counts: Vec<i64>,
}

impl GroupedAccumulator {
    fn add<T: ArrowPrimitiveType<Native: Into<i128>>>(
        &mut self,
        values: &PrimitiveArray<T>,
        groups: &[usize],
        filter: Option<&BooleanArray>,
    ) -> DfResult<()> {
        let (sums, counts, mut has_overflowed) = (&mut self.sums[..], &mut self.counts[..], false);
        let add = |(&group, &value): (&usize, &T::Native)| {
            let (sum, overflows) = sums[group].overflowing_add(value.into());
            sums[group] = sum;
            counts[group] += 1;
            has_overflowed |= overflows;
        };
        let rows = groups.iter().zip(values.values());
        if values.null_count() == 0 && filter.is_none() {
            rows.for_each(add);
        } else {
            let is_added =
                |row| values.is_valid(row) && filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
            rows.enumerate().filter_map(|(row, pair)| is_added(row).then_some(pair)).for_each(add);
        }
        if has_overflowed { Err(out_of_range()) } else { Ok(()) }
    }
}

impl GroupsAccumulator for GroupedAccumulator {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> DfResult<()> {
        self.sums.resize(total, 0);
        self.counts.resize(total, 0);
        match values[0].data_type() {
            DataType::Int64 => self.add(values[0].as_primitive::<Int64Type>(), groups, filter),
            DataType::Decimal128(..) => self.add(values[0].as_primitive::<Decimal128Type>(), groups, filter),
            _ => wrong_types_error("sum"),
        }
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> DfResult<ArrayRef> {
        let (sums, counts) = (emit_to.take_needed(&mut self.sums), emit_to.take_needed(&mut self.counts));
        let values = sums.into_iter().zip(counts).map(|(sum, count)| self.finish.result(sum, count));
        self.finish.array(values.collect::<DfResult<_>>()?)
    }

    fn state(&mut self, emit_to: EmitTo) -> DfResult<Vec<ArrayRef>> {
        let (sums, counts) = (emit_to.take_needed(&mut self.sums), emit_to.take_needed(&mut self.counts));
        let sums = Decimal128Array::from(sums).with_precision_and_scale(PRECISION, self.finish.scale)?;
        Ok(vec![Arc::new(sums), Arc::new(Int64Array::from(counts))])
    }

    fn merge_batch(&mut self, states: &[ArrayRef], groups: &[usize], total: usize) -> DfResult<()> {
        self.sums.resize(total, 0);
        self.counts.resize(total, 0);
        let (sums, counts) = (states[0].as_primitive::<Decimal128Type>(), states[1].as_primitive::<Int64Type>());
        for ((group, sum), count) in groups.iter().zip(sums).zip(counts) {
            self.sums[*group] = self.sums[*group].checked_add(sum.unwrap_or(0)).ok_or_else(out_of_range)?;
            self.counts[*group] += count.unwrap_or(0);
        }
        Ok(())
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> DfResult<Vec<ArrayRef>> {
        let counted = |row: usize, value: &Option<i128>| {
            value.is_some() && filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row))
        };
        let values = self.finish.values(&values[0])?;
        let counts: Vec<i64> = values.iter().enumerate().map(|(row, value)| counted(row, value).into()).collect();
        let sums = values.iter().zip(&counts).map(|(value, count)| if *count > 0 { value.unwrap_or(0) } else { 0 });
        let sums = Decimal128Array::from_iter_values(sums).with_precision_and_scale(PRECISION, self.finish.scale)?;
        Ok(vec![Arc::new(sums), Arc::new(Int64Array::from(counts))])
    }

    fn size(&self) -> usize {
        self.sums.capacity() * size_of::<i128>() + self.counts.capacity() * size_of::<i64>()
    }
}
