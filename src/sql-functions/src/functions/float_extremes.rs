//! `min` and `max` of floats with GROUP BY.
//!
//! DataFusion starts each group at the type's finite limit, which an infinity never replaces, and its result for NaN
//! depends on the order of the rows. Here a group starts empty, and NaN is the greatest value, as in PostgreSQL.

use datafusion::arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Float64Array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, FieldRef, Float64Type};
use datafusion::error::Result as DfResult;
use datafusion::functions_aggregate::min_max::{max_udaf, min_udaf};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::utils::AggregateOrderSensitivity;
use datafusion::logical_expr::{
    Accumulator, AggregateUDF, AggregateUDFImpl, EmitTo, GroupsAccumulator, ReversedUDAF, SetMonotonicity, Signature,
};
use std::sync::Arc;

pub fn functions() -> Vec<Arc<AggregateUDF>> {
    min_and_max().into()
}

pub fn min_and_max() -> [Arc<AggregateUDF>; 2] {
    let make = |inner, is_max| Arc::new(AggregateUDF::from(Extreme { inner, is_max }));
    [make(min_udaf(), false), make(max_udaf(), true)]
}

/// DataFusion's `min` or `max`, with our accumulator for groups of floats.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Extreme {
    inner: Arc<AggregateUDF>,
    is_max: bool,
}

impl AggregateUDFImpl for Extreme {
    fn name(&self) -> &str {
        self.inner.name()
    }

    fn signature(&self) -> &Signature {
        self.inner.signature()
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        self.inner.coerce_types(types)
    }

    fn return_type(&self, types: &[DataType]) -> DfResult<DataType> {
        self.inner.return_type(types)
    }

    fn state_fields(&self, args: StateFieldsArgs<'_>) -> DfResult<Vec<FieldRef>> {
        self.inner.state_fields(args)
    }

    fn accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.inner.accumulator(args)
    }

    fn create_sliding_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn Accumulator>> {
        self.inner.create_sliding_accumulator(args)
    }

    fn groups_accumulator_supported(&self, args: AccumulatorArgs<'_>) -> bool {
        self.inner.groups_accumulator_supported(args)
    }

    fn create_groups_accumulator(&self, args: AccumulatorArgs<'_>) -> DfResult<Box<dyn GroupsAccumulator>> {
        let ty = args.return_field.data_type().clone();
        match ty.is_floating() {
            true => Ok(Box::new(GroupedExtremes { ty, is_max: self.is_max, groups: Vec::new() })),
            false => self.inner.create_groups_accumulator(args),
        }
    }

    fn is_descending(&self) -> Option<bool> {
        self.inner.is_descending()
    }

    fn order_sensitivity(&self) -> AggregateOrderSensitivity {
        self.inner.order_sensitivity()
    }

    fn reverse_expr(&self) -> ReversedUDAF {
        self.inner.inner().reverse_expr()
    }

    fn set_monotonicity(&self, ty: &DataType) -> SetMonotonicity {
        self.inner.inner().set_monotonicity(ty)
    }
}

/// The least or greatest value of each group, which is also its partial state.
#[derive(Debug)]
struct GroupedExtremes {
    ty: DataType,
    is_max: bool,
    groups: Vec<Option<f64>>,
}

fn is_less(a: f64, b: f64) -> bool {
    a < b || b.is_nan() && !a.is_nan()
}

impl GroupsAccumulator for GroupedExtremes {
    fn update_batch(
        &mut self,
        values: &[ArrayRef],
        groups: &[usize],
        filter: Option<&BooleanArray>,
        total: usize,
    ) -> DfResult<()> {
        self.groups.resize(total, None);
        let values = cast(&values[0], &DataType::Float64)?;
        for (row, (group, value)) in groups.iter().zip(values.as_primitive::<Float64Type>()).enumerate() {
            let is_counted = filter.is_none_or(|filter| filter.is_valid(row) && filter.value(row));
            let Some(value) = value.filter(|_| is_counted) else { continue };
            let extreme = &mut self.groups[*group];
            if extreme.is_none_or(|known| if self.is_max { is_less(known, value) } else { is_less(value, known) }) {
                *extreme = Some(value);
            }
        }
        Ok(())
    }

    fn evaluate(&mut self, emit_to: EmitTo) -> DfResult<ArrayRef> {
        Ok(cast(&Float64Array::from(emit_to.take_needed(&mut self.groups)), &self.ty)?)
    }

    fn state(&mut self, emit_to: EmitTo) -> DfResult<Vec<ArrayRef>> {
        Ok(vec![self.evaluate(emit_to)?])
    }

    fn convert_to_state(&self, values: &[ArrayRef], filter: Option<&BooleanArray>) -> DfResult<Vec<ArrayRef>> {
        let rows: Vec<usize> = (0..values[0].len()).collect();
        let mut each = Self { ty: self.ty.clone(), is_max: self.is_max, groups: Vec::new() };
        each.update_batch(values, &rows, filter, rows.len())?;
        each.state(EmitTo::All)
    }

    fn merge_batch(&mut self, columns: &[ArrayRef], groups: &[usize], total: usize) -> DfResult<()> {
        self.update_batch(columns, groups, None, total)
    }

    fn size(&self) -> usize {
        self.groups.capacity() * size_of::<Option<f64>>()
    }
}
