//! Rewrites the calls of format 17 that are composed of other operations.
//!
//! | as written                    | as planned                                                    |
//! |-------------------------------|---------------------------------------------------------------|
//! | `make_timestamptz(...)`       | `make_timestamp(...)::timestamptz`                            |
//! | `make_timestamptz(..., zone)` | the same through a text that ends in the zone                 |
//! | `uuid_send(a)`                | `decode(replace(a::uuid::text, '-', ''), 'hex')`              |
//! | `overlaps(a, b, c, d)`        | the same, with `a + b` for `b` if that is an interval         |

use crate::rewrite::calls::arguments;
use crate::rewrite::typed::cast;
use crate::rewrite::{QueryRewriter, binary, call, text};
use model::{Code, Error, Result};
use sql_functions::functions::periods::END_OPERATOR;
use sql_syntax::fold_case;
use sql_syntax::time_zone::CONVERT_IN_ZONE;
use sqlparser::ast::{BinaryOperator, DataType, Expr, Function, ObjectNamePart, TimezoneInfo};

const FORMAT_17_FUNCTIONS: &str =
    "get_byte int2send int4send int8send make_timestamptz num_nonnulls num_nulls overlaps set_byte uuid_send";

impl QueryRewriter<'_> {
    pub(super) fn compose_or_rewrite_call(&mut self, function: &mut Function) -> Result<Option<Expr>> {
        match self.compose_call(function)? {
            None => self.rewrite_call(function),
            composed => Ok(composed),
        }
    }

    /// Returns None if the call stays.
    ///
    /// Errors: `Unsupported` before format 17; `WrongType` for a wrong number of arguments.
    fn compose_call(&mut self, function: &Function) -> Result<Option<Expr>> {
        let [ObjectNamePart::Identifier(name)] = &function.name.0[..] else { return Ok(None) };
        let name = fold_case(name).text;
        if !FORMAT_17_FUNCTIONS.split(' ').any(|known| known == name) {
            return Ok(None);
        }
        if !self.schema.supports_format_17() {
            let error = Error::new(Code::Unsupported, format!("{name} needs cluster format 17"));
            return Err(error.with_hint("upgrade all instances"));
        }
        Ok(Some(match (name.as_str(), &arguments(function)[..]) {
            ("overlaps", [a, b, c, d]) => {
                call(&name, vec![a.clone(), self.period_end(a, b)?, c.clone(), self.period_end(c, d)?])
            }
            ("make_timestamptz", args) if matches!(args.len(), 6 | 7) => {
                let mut time = call("make_timestamp", args[..6].to_vec());
                // AT TIME ZONE would read the sign of an offset the other way round.
                if let Some(zone) = args.get(6) {
                    let join = |left, right| binary(left, BinaryOperator::StringConcat, right);
                    let written = join(join(cast(time, DataType::Text), text(" ")), zone.clone());
                    time = call(CONVERT_IN_ZONE, vec![written, text("timestamptz"), text("UTC")]);
                }
                let instant = cast(time, DataType::Timestamp(None, TimezoneInfo::WithTimeZone));
                self.cast_named(&instant).unwrap_or(instant)
            }
            ("uuid_send", [value]) => {
                let canonical = cast(cast(value.clone(), DataType::Uuid), DataType::Text);
                call("decode", vec![call("replace", vec![canonical, text("-"), text("")]), text("hex")])
            }
            ("make_timestamptz" | "uuid_send", _) => {
                return Err(Error::new(Code::WrongType, format!("function \"{name}\" does not take these arguments")));
            }
            _ => return Ok(None),
        }))
    }

    fn period_end(&mut self, start: &Expr, end_or_length: &Expr) -> Result<Expr> {
        self.copies.take(start, 1)?;
        Ok(binary(start.clone(), BinaryOperator::Custom(END_OPERATOR.to_owned()), end_or_length.clone()))
    }
}
