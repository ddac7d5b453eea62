//! `to_iso_8601(text, 'type', 'zone', 'order', now)` rewrites PostgreSQL's forms of dates and times for a CAST.
//!
//! The other arguments are constants, so that a plan means the same on every instance.

use crate::errors::to_datafusion_error;
use crate::functions::arrays::{build_list_array, dimensions_and_element_type};
use crate::functions::local_time::zone_argument;
use crate::functions::{Function, nullable, wrong_types_error};
use crate::limits::budget_error;
use crate::types::{parse_type, type_text};
use datafusion::arrow::array::{Array, ArrayRef, AsArray, StringViewBuilder};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, Int64Type};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{Expr, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, lit};
use datafusion::scalar::ScalarValue;
use model::ColumnType;
use postgres::datetime::{DateContext, DateOrder};
use std::sync::{Arc, LazyLock};

pub const NAME: &str = "to_iso_8601";

static TO_ISO: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
    let coerce = |types: &[DataType]| match types {
        [value, DataType::Utf8, DataType::Utf8, DataType::Utf8, DataType::Int64] if has_strings(value) => {
            Ok(types.to_vec())
        }
        _ => wrong_types_error(NAME),
    };
    let returns = |args: &ReturnFieldArgs<'_>| match args.arg_fields.first() {
        Some(field) => Ok(nullable(field.data_type().clone())),
        None => wrong_types_error(NAME),
    };
    Function::new(NAME, coerce, returns, run).udf()
});

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    vec![TO_ISO.clone()]
}

/// Whether a type is that of strings, or of arrays of them.
pub fn has_strings(ty: &DataType) -> bool {
    dimensions_and_element_type(ty).1.is_string()
}

/// Builds a call. `ty` is the type that each string spells.
pub fn to_iso(value: Expr, ty: ColumnType, context: DateContext) -> Expr {
    let (zone, order) = (context.zone.to_string(), context.order.map_or("", DateOrder::name));
    TO_ISO.call(vec![value, lit(type_text(ty)), lit(zone), lit(order), lit(ScalarValue::Int64(context.now_us))])
}

fn run(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    if args[0].is_empty() {
        return Ok(args[0].clone());
    }
    let [ty, order] = [1, 3].map(|at| args[at].as_string::<i32>().value(0));
    let Some(ty) = parse_type(ty) else { return wrong_types_error(NAME) };
    let now_us = args[4].as_primitive::<Int64Type>().iter().next().flatten();
    rewrite(&args[0], ty, DateContext { zone: zone_argument(call, 2)?, order: DateOrder::of_style(order), now_us })
}

fn rewrite(array: &ArrayRef, ty: ColumnType, context: DateContext) -> DfResult<ArrayRef> {
    if let Some(list) = array.as_list_opt::<i32>() {
        let values = rewrite(list.values(), ty, context)?;
        return Ok(cast(&build_list_array(values, list.offsets().clone(), list.nulls().cloned())?, array.data_type())?);
    }
    let mut texts = StringViewBuilder::with_capacity(array.len());
    let mut meter = model::budget::Meter::default();
    for written in cast(array, &DataType::Utf8View)?.as_string_view() {
        meter.add(1 + written.map_or(0, str::len)).map_err(budget_error)?;
        let iso = written.map_or(Ok(None), |written| context.to_iso(written, ty)).map_err(to_datafusion_error)?;
        texts.append_option(iso.as_deref().or(written));
    }
    Ok(cast(&texts.finish(), array.data_type())?)
}
