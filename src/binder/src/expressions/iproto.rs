//! The dialect of IPROTO and Lua, whose programs rely on the types that results had before the binder.
//!
//! It only adds casts around what is written, so both dialects choose among the same entries:
//!
//! | written | bound as |
//! |---|---|
//! | `SELECT 1`, `coalesce(i, 0)` | `1::bigint`, `coalesce(i, 0::bigint)`; but `i + 1` stays an `integer` |
//! | `sqrt(price)` | `sqrt(price::float8)` |
//! | `sum(big)`, `cardinality(a)` | `sum(big)::bigint`, `cardinality(a)::bigint` |
//! | `extract(year FROM d)` | `extract(year FROM d)::integer` |
//!
//! Each method leaves its expression alone in PostgreSQL's dialect. `python -m binding.iproto_forms` finds the forms
//! that still differ.

use super::literals::{signed_number, untyped};
use super::without_parentheses;
use crate::Binder;
use crate::errors::unsupported;
use crate::overloads::{in_rust_dialect, is_listed};
use model::{Code, Error, Result, Value};
use scalar::types::Category;
use scalar::{Base, Expr, Modifier, Operation, Type};
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, UnaryOperator};

/// These pass on the type of their arguments, so an integer literal among them is a `bigint`.
const PASSING_TYPE: &str = "
    abs any_value array_agg bit_and bit_or bit_xor coalesce div first_value greatest lag last_value lead least make_array
    max min mod nth_value nullif nvl nvl2 sign
";
/// The second argument of these is a number of rows.
const WITH_OFFSET: &str = "lag lead nth_value";
const TAKING_FLOATS: &str = "
    ^ exp ln log log10 pow power sqrt stddev stddev_pop stddev_samp var_pop var_samp variance
";
const TAKING_BIGINTS: &str = "gcd generate_series lcm to_hex";
const RETURNING_BIGINT: &str = "
    array_length array_lower array_ndims array_position array_upper cardinality factorial ntile regexp_count
    regexp_instr
";
/// These return a `real` for one.
const KEEPING_REAL: &str = "
    acosh approx_median asinh atanh ceil ceiling cosh cot floor log2 median nanvl round sign sinh tanh trunc
";
/// Other functions get a CHAR without its padding. See also `drop_mixed_padding`.
const KEEPING_PADDING: &str = "coalesce greatest grouping least nullif nvl nvl2 octet_length";
/// The fields of EXTRACT that have a fraction, by the beginnings of their spellings.
const FRACTIONAL_FIELDS: [&str; 7] = ["epoch", "julian", "microsec", "millisec", "ms", "s", "us"];

fn is_integer(ty: &Type) -> bool {
    matches!(ty.base(), Base::INT2 | Base::INT4 | Base::INT8)
}

fn is_exact_number(ty: &Type) -> bool {
    is_integer(ty) || ty.base() == Base::NUMERIC
}

fn has_base(values: &[Expr], base: Base) -> bool {
    values.iter().any(|value| value.ty.base() == base)
}

/// A quoted literal or a parameter with a string, as opposed to a bare NULL.
pub(super) fn is_quoted(value: &Expr) -> bool {
    value.ty.is_unknown() && value.as_constant() != Some(&Value::Null)
}

fn is_padded(value: &Expr) -> bool {
    matches!(value.ty, Type::Base(Base::BPCHAR, Modifier::Length(_)))
}

fn is_operator(name: &str) -> bool {
    !name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
}

/// The type to which an argument is cast before the overload is chosen.
fn argument_base(name: &str, argument: &Expr, all: &[Expr]) -> Option<Base> {
    let is_arithmetic = matches!(name, "+" | "-" | "*" | "/" | "%");
    Some(match argument.ty.base() {
        _ if is_exact_number(&argument.ty) && is_listed(name, TAKING_FLOATS) => Base::FLOAT8,
        Base::INT2 | Base::INT4 if is_listed(name, TAKING_BIGINTS) => Base::INT8,
        Base::FLOAT4 if name == "sum" => Base::FLOAT8,
        Base::DATE if name == "date_trunc" => Base::TIMESTAMP,
        _ if is_padded(argument) && !is_operator(name) && !is_listed(name, KEEPING_PADDING) => Base::TEXT,
        _ if is_arithmetic && is_quoted(argument) && has_base(all, Base::INT2) => Base::INT4,
        _ if is_arithmetic && is_quoted(argument) && has_base(all, Base::FLOAT4) => Base::FLOAT8,
        _ => return None,
    })
}

/// The type to which the result of a call is cast.
fn result_base(name: &str, arguments: &[Expr]) -> Option<Base> {
    let (first, has) = (arguments.first()?.ty.base(), |base| has_base(arguments, base));
    Some(match name {
        _ if is_listed(name, RETURNING_BIGINT) => Base::INT8,
        "sum" if first == Base::INT8 => Base::INT8,
        "sign" if is_integer(&first.into()) => first,
        "%" if has(Base::FLOAT4) && !has(Base::FLOAT8) => Base::FLOAT4,
        _ if is_listed(name, KEEPING_REAL) && arguments.iter().all(|it| it.ty.base() == Base::FLOAT4) => Base::FLOAT4,
        "div" if arguments.iter().all(|it| is_integer(&it.ty)) => {
            [Base::INT8, Base::INT4].into_iter().find(|base| has(*base)).unwrap_or(Base::INT2)
        }
        "div" | "mod" if has(Base::FLOAT4) || has(Base::FLOAT8) => Base::NUMERIC,
        "date_trunc" if has(Base::TIME) => Base::TIME,
        _ => return None,
    })
}

impl<'a> Binder<'a> {
    /// Binds an expression whose type becomes that of a column or of a common type.
    pub(crate) fn value(&mut self, written: &'a ast::Expr) -> Result<Expr> {
        let mut value = self.expr(written)?;
        self.widen_literal(written, &mut value).map(|()| value)
    }

    /// Makes an integer literal or parameter a `bigint`. Only the syntax tells it from `CAST(1 AS integer)`.
    pub(crate) fn widen_literal(&mut self, written: &ast::Expr, value: &mut Expr) -> Result<()> {
        if !self.catalog.uses_iproto_dialect() || value.ty != Type::INT4 {
            return Ok(());
        }
        let written = without_parentheses(written);
        let is_literal = match written {
            ast::Expr::UnaryOp { op: UnaryOperator::Plus, expr } => signed_number(expr).is_some(),
            // An argument of an inlined function has the type of its parameter.
            ast::Expr::Value(_) if self.inlined.is_none() => true,
            _ => signed_number(written).is_some(),
        };
        match value.operation {
            _ if !is_literal => {}
            Operation::Constant(_) => value.ty = Type::INT8,
            _ => self.cast_in_place(value, &Type::INT8)?,
        }
        Ok(())
    }

    /// Widens the literals among the arguments of a function, if they decide the type of its result.
    pub(super) fn widen_arguments(&mut self, name: &str, written: &[FunctionArg], values: &mut [Expr]) -> Result<()> {
        if !self.catalog.uses_iproto_dialect() || !is_listed(name, PASSING_TYPE) {
            return Ok(());
        }
        for (at, (argument, value)) in written.iter().zip(values).enumerate() {
            if let FunctionArg::Unnamed(FunctionArgExpr::Expr(argument)) = argument
                && !(at == 1 && is_listed(name, WITH_OFFSET))
            {
                self.widen_literal(argument, value)?;
            }
        }
        Ok(())
    }

    /// Converts the arguments of a written call or operator. Returns the type for `with_result_base`.
    pub(super) fn adapt_to_dialect(&mut self, name: &str, values: &mut [Expr]) -> Result<Option<Base>> {
        if !self.catalog.uses_iproto_dialect() {
            return Ok(None);
        }
        let has_string = values.iter().any(|it| is_quoted(it) || it.ty.category() == Category::STRING);
        let reads_bytes_as_text = matches!(name, "concat" | "concat_ws") || name == "||" && has_string;
        for at in 0..values.len() {
            if reads_bytes_as_text && values[at].ty.base() == Base::BYTEA {
                let bytes = std::mem::replace(&mut values[at], Expr::boolean(false));
                values[at] = self.call("convert_from", [bytes, untyped("UTF8")])?;
            } else if let Some(base) = argument_base(name, &values[at], values) {
                self.cast_in_place(&mut values[at], &base.into())?;
            }
        }
        Ok(result_base(name, values))
    }

    pub(super) fn with_result_base(&mut self, mut result: Expr, base: Option<Base>) -> Result<Expr> {
        base.map_or(Ok(()), |base| self.cast_in_place(&mut result, &base.into())).map(|()| result)
    }

    /// Among the alternatives of a conditional form, a CHAR keeps its padding only if all have its length.
    pub(super) fn drop_mixed_padding<'e>(&mut self, values: impl Iterator<Item = &'e mut Expr>) -> Result<()> {
        if !self.catalog.uses_iproto_dialect() {
            return Ok(());
        }
        let values: Vec<_> = values.filter(|it| !it.ty.is_unknown() || is_quoted(it)).collect();
        let is_mixed = values.windows(2).any(|pair| pair[0].ty != pair[1].ty);
        values.into_iter().filter(|it| is_mixed && is_padded(it)).try_for_each(|it| self.cast_in_place(it, &Type::TEXT))
    }

    /// Some forms return a UUID or JSON as text. That holds only for the client, and not for an enclosing query.
    pub(crate) fn as_result(&mut self, written: &ast::Expr, value: Expr) -> Result<Expr> {
        if !self.catalog.uses_iproto_dialect() || self.depth > 1 || self.with_queries.iter().any(Option::is_none) {
            return Ok(value);
        }
        let name = match written {
            ast::Expr::Case { .. } => "case".to_owned(),
            ast::Expr::Function(call) => self.builtin_name(&call.name).unwrap_or_default(),
            _ => return Ok(value),
        };
        let is_text = match value.ty.base() {
            Base::UUID | Base::JSON => is_listed(&name, "case coalesce greatest least max min nullif"),
            Base::JSONB => is_listed(&name, "max min"),
            _ => false,
        };
        self.with_result_base(value, is_text.then_some(Base::TEXT))
    }

    /// Binds EXTRACT. In this dialect `date_part` is the same, and a field without a fraction is an `integer`.
    pub(super) fn extract(&mut self, field: Expr, mut source: Expr) -> Result<Expr> {
        let name = match field.as_constant() {
            Some(Value::Text(name)) => name.to_lowercase(),
            _ if matches!(field.operation, Operation::Parameter(_)) => {
                return Err(unsupported("a field of date_part that a cached plan does not know"));
            }
            _ => return self.call("extract", [field, source]),
        };
        let is_of_time = ["hour", "minute", "sec", "milli", "micro"].iter().any(|it| name.starts_with(it));
        if is_of_time && source.ty.base() == Base::DATE && self.catalog.is_lenient() {
            self.cast_in_place(&mut source, &Base::TIMESTAMP.into())?;
        }
        let is_whole = self.catalog.uses_iproto_dialect() && !FRACTIONAL_FIELDS.iter().any(|it| name.starts_with(it));
        let part = self.call("extract", [field, source])?;
        self.with_result_base(part, is_whole.then_some(Base::INT4))
    }

    /// Marks each regular expression in the array of `~ ANY (...)` or the like.
    pub(super) fn with_dialect_of_patterns(&self, operator: &str, array: Expr) -> Result<Expr> {
        if !self.catalog.uses_iproto_dialect() || !matches!(operator, "~" | "!~" | "~*" | "!~*") {
            return Ok(array);
        }
        let each = in_rust_dialect(Expr::new(Operation::Subject, [], Type::TEXT))?;
        Ok(Expr::new(Operation::ForEach, [array, each], Type::TEXT.array()))
    }

    /// Gives an error the code that programs of this dialect know. Its SQLSTATE stays.
    pub(crate) fn with_iproto_code(&self, error: Error, code: Code) -> Error {
        if !self.catalog.uses_iproto_dialect() {
            return error;
        }
        let sqlstate = error.sqlstate().to_owned();
        Error { code, ..error }.with_sqlstate(&sqlstate)
    }
}
