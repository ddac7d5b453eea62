//! The signatures of the functions of `sql_syntax::server_functions`. `plan::server_calls` replaces their calls before a
//! plan is optimised, so they are never evaluated as expressions.

use crate::errors::to_datafusion_error;
use crate::functions::{is_text, nullable, wrong_types_error};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use model::{Code, Error};
use sql_syntax::server_functions::{BLOCKING_PIDS, Effect, FUNCTIONS, SequenceFunction};
use std::sync::Arc;

#[derive(Debug, PartialEq, Eq, Hash)]
struct ServerFunction {
    name: &'static str,
    /// The side effect of a call; None for `pg_blocking_pids`, which has none.
    effect: Option<Effect>,
    signature: Signature,
}

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    let all = FUNCTIONS.into_iter().map(|(name, effect)| (name, Some(effect))).chain([(BLOCKING_PIDS, None)]);
    all.map(|(name, effect)| {
        let volatility = if effect.is_some() { Volatility::Volatile } else { Volatility::Stable };
        Arc::new(ScalarUDF::from(ServerFunction { name, effect, signature: Signature::user_defined(volatility) }))
    })
    .collect()
}

/// Returns the field of PostgreSQL's type `void`, whose value is an empty string.
pub fn void_field() -> Field {
    nullable(DataType::Utf8View)
        .with_metadata([(crate::types::POSTGRES_TYPE_MARK.to_owned(), "2278".to_owned())].into())
}

/// Returns the field of a function's result.
pub fn result_field(effect: Effect) -> Field {
    match effect {
        Effect::Lock { waits: true, .. } | Effect::UnlockAll | Effect::Sleep | Effect::Notify => void_field(),
        Effect::SetConfig | Effect::ReadSetting | Effect::ExportSnapshot => nullable(DataType::Utf8View),
        Effect::Sequence(_) => nullable(DataType::Int64),
        _ => nullable(DataType::Boolean),
    }
}

/// The error for a call in a place where it cannot be made once for each row.
pub fn misplaced_call_error(name: &str, place: &str) -> DataFusionError {
    let error = Error::new(Code::Unsupported, format!("{name} cannot be called {place}"));
    to_datafusion_error(error.with_hint("call it in the select list or in WHERE of a query"))
}

impl ScalarUDFImpl for ServerFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> DfResult<Vec<DataType>> {
        use DataType::{Boolean, Float64, Int32, Int64, Utf8View};
        // A sequence is given by its name, or as a `regclass`.
        let sequence = if types.first().is_some_and(DataType::is_integer) { Int64 } else { Utf8View };
        let wanted = match (self.effect, types.len()) {
            (Some(Effect::Lock { .. } | Effect::Unlock { .. }), 1) => vec![Int64],
            (Some(Effect::Lock { .. } | Effect::Unlock { .. }), 2) => vec![Int32, Int32],
            (Some(Effect::UnlockAll | Effect::ExportSnapshot | Effect::Sequence(SequenceFunction::Last)), 0) => {
                Vec::new()
            }
            (Some(Effect::Cancel | Effect::Terminate) | None, 1) => vec![Int32],
            (Some(Effect::Terminate), 2) => vec![Int32, Int64],
            (Some(Effect::Sleep), 1) => vec![Float64],
            (Some(Effect::Notify), 2) => vec![Utf8View, Utf8View],
            (Some(Effect::SetConfig), 3) => vec![Utf8View, Utf8View, Boolean],
            (Some(Effect::ReadSetting), 2) => vec![Utf8View, Boolean],
            (Some(Effect::Sequence(SequenceFunction::Next | SequenceFunction::Current)), 1) => vec![sequence],
            (Some(Effect::Sequence(SequenceFunction::Set)), 2) => vec![sequence, Int64],
            (Some(Effect::Sequence(SequenceFunction::Set)), 3) => vec![sequence, Int64, Boolean],
            _ => return wrong_types_error(self.name),
        };
        let fits = |(ty, wanted): (&DataType, &DataType)| match wanted {
            _ if ty == wanted || is_text(ty) => true,
            Float64 => ty.is_numeric(),
            _ => ty.is_integer() && wanted.is_integer(),
        };
        if types.iter().zip(&wanted).all(fits) { Ok(wanted) } else { wrong_types_error(self.name) }
    }

    fn return_type(&self, _: &[DataType]) -> DfResult<DataType> {
        Ok(self
            .effect
            .map_or_else(|| DataType::new_list(DataType::Int32, true), |it| result_field(it).data_type().clone()))
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> DfResult<FieldRef> {
        let field = match self.effect {
            Some(effect) => result_field(effect),
            None => nullable(self.return_type(&[])?),
        };
        Ok(Arc::new(field.with_name(self.name)))
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> DfResult<ColumnarValue> {
        Err(misplaced_call_error(self.name, "here"))
    }
}
