//! The functions for casts to enums and domains, and those that list an enum's labels.
//!
//! Only `domain_value` is ever evaluated. `plan::semantics::marked_types` replaces the others once types are known.

use crate::errors::to_datafusion_error;
use crate::functions::convert::type_from_name;
use crate::functions::values::value_of;
use crate::functions::{Function, nullable, text, wrong_types_error};
use crate::types::arrow_type;
use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF};
use model::ColumnType;
use model::domain::Domain;
use sql_syntax::call::CAST_TO_MARKED;
use std::sync::Arc;

/// `domain_value(value, encoded domain)`: the value, or an error if it violates a constraint.
pub const DOMAIN_VALUE: &str = "domain_value";

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let named = |args: &ReturnFieldArgs<'_>| {
        Ok(nullable(arrow_type(type_from_name(args.scalar_arguments.get(1).copied().flatten())?)))
    };
    let same = |args: &ReturnFieldArgs<'_>| {
        args.arg_fields
            .first()
            .map_or_else(|| wrong_types_error(DOMAIN_VALUE), |it| Ok(it.as_ref().clone().with_nullable(true)))
    };
    let labels = |_: &ReturnFieldArgs<'_>| Ok(nullable(arrow_type(ColumnType::Text.array())));
    vec![
        Function::new(CAST_TO_MARKED, any::<2>, named, |_, _| wrong_types_error("CAST")).udf(),
        Function::new(DOMAIN_VALUE, any::<2>, same, check_domain).passing_times().udf(),
        Function::new("enum_first", any::<1>, text, |_, _| wrong_types_error("enum_first")).udf(),
        Function::new("enum_last", any::<1>, text, |_, _| wrong_types_error("enum_last")).udf(),
        Function::new(
            "enum_range",
            |types| any::<1>(types).or_else(|_| any::<2>(types)),
            labels,
            |_, _| wrong_types_error("enum_range"),
        )
        .udf(),
    ]
}

fn any<const COUNT: usize>(types: &[DataType]) -> DfResult<Vec<DataType>> {
    if types.len() == COUNT { Ok(types.to_vec()) } else { wrong_types_error("CAST") }
}

fn check_domain(args: &[ArrayRef], call: &ScalarFunctionArgs) -> DfResult<ArrayRef> {
    let ColumnarValue::Scalar(ScalarValue::BinaryView(Some(encoded))) = &call.args[1] else {
        return wrong_types_error(DOMAIN_VALUE);
    };
    let domain: Domain = wire::message::decode(encoded).map_err(to_datafusion_error)?;
    for row in 0..args[0].len() {
        let Some(value) = value_of(ScalarValue::try_from_array(&args[0], row)?) else {
            return wrong_types_error(DOMAIN_VALUE);
        };
        value.coerce(domain.ty).and_then(|value| domain.check(&value)).map_err(to_datafusion_error)?;
    }
    Ok(args[0].clone())
}
