//! The lenient entries that have no body, and that a kernel of the engine computes.

use super::Lowered;
use crate::forms::general_form;
use crate::{Planner, unsupported};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::{self as df, cast, lit};
use datafusion::scalar::ScalarValue;
use model::Value;
use scalar::{Base, Entry, Operation, Type};
use sql_syntax::extension_calls::{BYTES_OF_SEED, KEYED_DIGEST, PLAIN_DIGEST, UUID_OF_NAME, UUID_OF_TIME};

impl Planner<'_> {
    pub(super) fn engine_call(&self, entry: &'static Entry, operands: &[Lowered], ty: Type) -> DfResult<Lowered> {
        let name = entry.signature.name.as_str();
        let arguments = operands.iter().map(|it| self.engine_argument(name, it)).collect::<DfResult<Vec<_>>>()?;
        let random = || self.function("uuid", Vec::new());
        let is_blake = |it: &Lowered| matches!(it.as_constant(), Some(Value::Text(text)) if text.starts_with("blake"));
        if let ("arrow_field_part", [value, part]) = (name, &arguments[..]) {
            let field = self.function("arrow_field", vec![value.clone()])?;
            let part = self.function("get_field", vec![field, part.clone()])?;
            return Ok(Lowered::general(cast(part, general_form(&ty)), ty));
        }
        let (kernel, added) = match name {
            "digest" if !operands.last().is_some_and(is_blake) => (PLAIN_DIGEST, Vec::new()),
            "hmac" => (KEYED_DIGEST, Vec::new()),
            // A random UUID has 122 random bits, and three of them fill the state of SHA-256.
            "gen_random_bytes" => (BYTES_OF_SEED, vec![random()?, random()?, random()?]),
            "uuid_generate_v1" | "uuid_generate_v1mc" => {
                let now = ScalarValue::TimestampMicrosecond(self.style.now_us, Some("UTC".into()));
                (UUID_OF_TIME, vec![lit(now), random()?])
            }
            "uuid_generate_v3" => (UUID_OF_NAME, vec![lit("md5")]),
            "uuid_generate_v4" => ("uuid", Vec::new()),
            "uuid_generate_v5" => (UUID_OF_NAME, vec![lit("sha1")]),
            _ => (name, Vec::new()),
        };
        let call = self.function(kernel, [arguments, added].concat())?;
        Ok(Lowered::general(cast(call, general_form(&ty)), ty))
    }

    /// The engine's kernels know neither packed values nor the session's time zone.
    fn engine_argument(&self, function: &str, value: &Lowered) -> DfResult<df::Expr> {
        match value.ty.base() {
            _ if function.starts_with("arrow_") && value.as_constant().is_none() || function == "arrow_typeof" => {
                Ok(value.expr.clone())
            }
            Base::TIMESTAMPTZ if matches!(function, "date_format" | "to_time") && !self.style.time_zone.is_utc() => {
                Err(unsupported(format_args!("{function} of a TIMESTAMPTZ in another time zone than UTC")))
            }
            Base::NUMERIC => {
                let float = self.apply(&Operation::CastViaText, std::slice::from_ref(value), Base::FLOAT8.into());
                float.map(|float| float.expr)
            }
            // Some kernels take only this form of a constant.
            Base::TEXT if value.as_constant().is_some() => value.cast_to(&DataType::Utf8),
            Base::INT2 | Base::INT4 => value.cast_to(&DataType::Int64),
            _ if value.ty.element().is_some() || value.ty.base() == Base::RECORD => {
                Err(unsupported(format_args!("{function} of the type {}", value.ty)))
            }
            _ => Ok(value.expr.clone()),
        }
    }
}
