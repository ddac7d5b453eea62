//! Makes the casts of a PostgreSQL client to NUMERIC without a precision keep their values. For other protocols that
//! type is DECIMAL(38,10).
//!
//! | as written                     | as planned                                                     |
//! |--------------------------------|----------------------------------------------------------------|
//! | `1.25::numeric`, `$1::numeric` | `1.25::numeric(38,2)`, with the scale of the value             |
//! | `a::numeric`                   | `exact_numeric(a, 'decimal(38,20)')`                           |
//! | `a::numeric * b::numeric`      | the same with a smaller scale, since a product adds the scales |
//! | `round(a::numeric / b, 2)`     | `round((a::numeric / b)::numeric(38,2), 2)`                    |
//! | `a::numeric::numeric(38,2)`    | `a::numeric(38,2)`, which takes a value of any scale           |

use crate::rewrite::typed::cast;
use crate::rewrite::{call, null, text};
use model::types::DECIMAL_PRECISION_MAX;
use model::{Code, ColumnType, Error, Result, Value};
use sql_functions::functions::exact_numeric::{self, decimal_from_float, too_many_digits};
use sql_syntax::literal;
use sql_syntax::parameter::{FRACTION_DIGITS_MAX, ParameterType, Parameters, fraction_digits};
use sql_syntax::types::{array_type, column_type, dimensions_and_element, is_plain_numeric, limit_cast_precision};
use sql_syntax::walk;
use sqlparser::ast::{
    self, BinaryOperator, CastKind, DataType, ExactNumberInfo, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, GroupByExpr, Query, Select,
};

/// The scale of floats and strings. It holds the 15 digits of every float from 1e-6 to 1e18.
const ROW_SCALE: u8 = 20;
/// The scale of floats and strings if both factors of a product have such a cast. It leaves 14 digits before the point
/// of the product.
const FACTOR_SCALE: u8 = 12;

/// Rewrites the casts of a query in place.
///
/// Errors: `ValueOutOfRange` for a constant with too many digits; `Unsupported` if the scale depends on the value of a
/// placeholder, so that the plan cannot be cached.
pub fn rewrite(query: &mut Query, parameters: Option<&Parameters>) -> Result<()> {
    walk::change(query, &mut Rewriter { parameters, grouped: Vec::new(), row_scale: ROW_SCALE })
}

/// Applies `limit_cast_precision` to each cast of a query, for all protocols.
pub fn limit_precisions(query: &mut Query) -> Result<()> {
    struct Casts;
    impl walk::RewritingVisitor for Casts {
        fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, data_type, .. } = expr {
                limit_cast_precision(data_type);
            }
            Ok(())
        }
    }
    walk::change(query, &mut Casts)
}

struct Rewriter<'a> {
    parameters: Option<&'a Parameters>,
    /// The casts that are keys of GROUP BY. Their other occurrences must stay equal to them, whatever surrounds those.
    grouped: Vec<Expr>,
    row_scale: u8,
}

impl walk::RewritingVisitor for Rewriter<'_> {
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        if let GroupByExpr::Expressions(keys, _) = &select.group_by {
            self.grouped.extend(keys.iter().map(unnested).filter(|key| is_plain_cast(key)).cloned());
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        match expr {
            Expr::Function(function) => self.cast_before_rounding(function)?,
            Expr::BinaryOp { left, op: BinaryOperator::Multiply, right }
                if has_plain_cast(right) && has_plain_cast(left) =>
            {
                let outer_scale = std::mem::replace(&mut self.row_scale, FACTOR_SCALE);
                walk::change(&mut **left, self)?;
                walk::change(&mut **right, self)?;
                self.row_scale = outer_scale;
            }
            Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: operand, data_type, .. }
                if scale_of_type(data_type).is_some() && self.is_free_cast(operand) =>
            {
                if let Expr::Cast { data_type: inner, .. } = unnested_mut(operand) {
                    *inner = data_type.clone();
                }
            }
            Expr::TypedString(typed) if is_plain_numeric(&typed.data_type) => {
                let scale = self.known_scale(&Expr::Value(typed.value.clone()))?;
                typed.data_type = decimal(scale.unwrap_or(0));
            }
            _ => self.rewrite_cast(expr)?,
        }
        Ok(())
    }
}

impl Rewriter<'_> {
    fn is_free_cast(&self, expr: &Expr) -> bool {
        let expr = unnested(expr);
        is_plain_cast(expr) && !self.grouped.contains(expr)
    }

    /// Rewrites an expression if it is a cast to NUMERIC or to an array of it.
    fn rewrite_cast(&self, expr: &mut Expr) -> Result<()> {
        let row_scale = if self.is_free_cast(expr) { self.row_scale } else { ROW_SCALE };
        let Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: operand, data_type, format: None, .. } =
            expr
        else {
            return Ok(());
        };
        let (depth, element) = dimensions_and_element(data_type);
        if !is_plain_numeric(element) {
            return Ok(());
        }
        // The type of a string parameter has the scale of one number, not that of the elements of an array.
        if depth > 0 && self.parameter_type(operand).is_some() {
            return Err(depends_on_value_error());
        }
        if let Some(scale) = self.known_scale(operand)? {
            *data_type = array_type(decimal(scale), depth);
            return Ok(());
        }
        let value = std::mem::replace(&mut **operand, null());
        // The operand of a cast to an array may also be a string that spells one.
        let may_be_text = depth > 0 && !matches!(value, Expr::Array(_));
        let value = if may_be_text { cast(value, array_type(DataType::Text, depth)) } else { value };
        let ty = ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, scale: row_scale };
        *expr = call(exact_numeric::NAME, vec![value, text(&ty.to_string())]);
        Ok(())
    }

    /// Casts the argument of `round` to the scale of the result, if it has a cast to NUMERIC. The result then has as
    /// many digits as in PostgreSQL, also for integers.
    fn cast_before_rounding(&self, function: &mut Function) -> Result<()> {
        let FunctionArguments::List(list) = &mut function.args else { return Ok(()) };
        let [FunctionArg::Unnamed(FunctionArgExpr::Expr(value)), rest @ ..] = &mut list.args[..] else { return Ok(()) };
        if !function.name.to_string().trim_matches('"').eq_ignore_ascii_case("round") || !has_plain_cast(value) {
            return Ok(());
        }
        let digits = match &*rest {
            [] if is_plain_cast(unnested(value)) => Some(Value::Integer(0)),
            [FunctionArg::Unnamed(FunctionArgExpr::Expr(digits))] => match unnested(digits) {
                Expr::Cast { expr: digits, .. } => self.constant(digits)?,
                digits => self.constant(digits)?,
            },
            _ => None,
        };
        if let Some(Value::Integer(digits)) = digits
            && let Ok(scale @ ..=DECIMAL_PRECISION_MAX) = u8::try_from(digits)
        {
            *value = cast(std::mem::replace(value, null()), decimal(scale.into()));
        }
        Ok(())
    }

    /// Returns the scale of a constant or a parameter, or the largest one in an array of them.
    fn known_scale(&self, expr: &Expr) -> Result<Option<usize>> {
        match (unnested(expr), self.parameter_type(expr)) {
            (_, Some(ParameterType::Integer | ParameterType::BigInt)) => Ok(Some(0)),
            (_, Some(ParameterType::Decimal { scale, .. })) => Ok(Some(scale.into())),
            (_, Some(ParameterType::Text { fraction_digits: digits, .. }))
                if usize::from(digits) < FRACTION_DIGITS_MAX =>
            {
                Ok(Some(digits.into()))
            }
            (Expr::Array(array), _) => {
                let scales = array.elem.iter().map(|item| self.known_scale(item)).collect::<Result<Vec<_>>>()?;
                Ok(scales.into_iter().try_fold(0, |largest: usize, scale| Some(largest.max(scale?))))
            }
            // The form in which a float parameter is substituted.
            (Expr::Cast { expr: operand, data_type: DataType::DoublePrecision | DataType::Float8, .. }, _) => {
                let float = match self.constant(operand)? {
                    Some(Value::Text(written)) => written.trim().parse::<f64>().ok(),
                    Some(Value::Decimal(number)) => Some(number.to_f64()),
                    Some(Value::Integer(number)) => Some(number as f64),
                    Some(Value::Double(float)) => Some(float),
                    _ => None,
                };
                float
                    .map(|float| decimal_from_float(float, f64::DIGITS).map(|number| usize::from(number.scale)))
                    .transpose()
            }
            (Expr::Cast { data_type, .. }, _) => Ok(scale_of_type(data_type)),
            (Expr::TypedString(_), _) => Ok(None),
            (other, _) => match self.constant(other)? {
                Some(Value::Null | Value::Integer(_)) => Ok(Some(0)),
                Some(Value::Decimal(number)) => Ok(Some(number.scale.into())),
                Some(Value::Text(written)) => Ok(written.split(['{', '}', ',', '"']).map(fraction_digits).max()),
                // A literal is a float only if it has too many digits for a decimal.
                Some(Value::Double(float)) => Err(too_many_digits(float)),
                _ => Ok(None),
            },
        }
    }

    fn parameter_type(&self, expr: &Expr) -> Option<ParameterType> {
        let Expr::Value(value) = unnested(expr) else { return None };
        let (ast::Value::Placeholder(name), Some(parameters)) = (&value.value, self.parameters) else { return None };
        parameters.types.get(parameters.argument(name)?).map(|(ty, _)| *ty)
    }

    /// Returns the value of a literal.
    ///
    /// Errors: `Unsupported` for a placeholder that stands for one.
    fn constant(&self, expr: &Expr) -> Result<Option<Value>> {
        match self.parameter_type(expr) {
            Some(_) => Err(depends_on_value_error()),
            None => literal::constant_value(expr).transpose(),
        }
    }
}

fn depends_on_value_error() -> Error {
    Error::new(Code::Unsupported, "the scale of a cast to numeric in it depends on a value")
}

/// Returns the widest decimal type with this scale. A longer fraction is refused when it is read.
fn decimal(scale: usize) -> DataType {
    let scale = scale.min(DECIMAL_PRECISION_MAX.into()) as i64;
    DataType::Decimal(ExactNumberInfo::PrecisionAndScale(DECIMAL_PRECISION_MAX.into(), scale))
}

/// Returns the scale of a decimal type that has a precision.
fn scale_of_type(ty: &DataType) -> Option<usize> {
    match column_type(ty) {
        Ok(ColumnType::Decimal { scale, .. }) if !is_plain_numeric(ty) => Some(scale.into()),
        _ => None,
    }
}

/// Whether `rewrite_cast` replaces this cast. Accepting any other would double the work at each level of a product.
fn is_plain_cast(expr: &Expr) -> bool {
    let Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, data_type, format: None, .. } = expr else {
        return false;
    };
    is_plain_numeric(data_type)
}

fn has_plain_cast(expr: &Expr) -> bool {
    struct Finder(bool);
    impl walk::ReadingVisitor for Finder {
        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.0 |= is_plain_cast(expr);
            Ok(())
        }
    }
    let mut finder = Finder(false);
    walk::read(expr, &mut finder).is_ok() && finder.0
}

fn unnested(expr: &Expr) -> &Expr {
    match expr {
        Expr::Nested(inner) => unnested(inner),
        other => other,
    }
}

fn unnested_mut(expr: &mut Expr) -> &mut Expr {
    match expr {
        Expr::Nested(inner) => unnested_mut(inner),
        other => other,
    }
}
