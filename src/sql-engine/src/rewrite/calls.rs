//! Rewrites calls of functions that DataFusion has under other names, or that are composed of other functions.
//!
//! | as written                                   | as planned                                          |
//! |----------------------------------------------|-----------------------------------------------------|
//! | `every(a)`, `variance(a)`                    | `bool_and(a)`, `var_samp(a)`                        |
//! | `string_agg(a, ',') OVER (w)`                | `string_agg_over`, which tracks its memory           |
//! | CURRENT_TIMESTAMP and similar                 | the time at which the statement began               |
//! | `to_date(a, 'DD.MM.YYYY')`                   | `date_by_template`; DataFusion's has strftime's `%` |
//! | `generate_series(1, 3)`, `regexp_matches(a, p)` in SELECT | `unnest` of an array                   |
//! | `mode() WITHIN GROUP (ORDER BY a)`, `percentile_disc` | a function of `array_agg(a ORDER BY a)`    |
//! | `json_agg(a)`, `json_object_agg(a, b)`       | the same of the values as JSON                      |

use crate::rewrite::{QueryRewriter, boolean, call, text, time_precision};
use model::precision::{DIGITS_MAX, round_timestamp};
use model::{Code, ColumnType, Error, Result};
use postgres::local_time::to_local;
use sql_functions::functions::window_lists::window_variant_name;
use sql_functions::functions::{bytes, json_build, matches, ordered_set, templates};
use sql_syntax::fold_case;
use sql_syntax::literal;
use sql_syntax::set_functions::{UNNEST, rows_as_array};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    CaseWhen, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArgumentList,
    FunctionArguments, Ident, ObjectNamePart, OrderByExpr, WindowType,
};

/// Functions that DataFusion has under another name.
const RENAMED: [(&str, &str); 9] = [
    ("convert_to", bytes::CONVERT_TO),
    ("every", "bool_and"),
    ("gen_random_uuid", "uuid"),
    ("like_escape", "like_pattern"),
    ("variance", "var_samp"),
    ("stddev_samp", "stddev"),
    ("regexp_match", matches::FIRST_MATCH_FUNCTION),
    ("array_remove", "array_remove_all"),
    ("array_replace", "array_replace_all"),
];

/// Aggregates that are rewritten here, because DataFusion lacks them or has them under other names.
const AGGREGATES: [&str; 9] = [
    "every",
    "list_agg",
    "variance",
    "mode",
    "percentile_disc",
    "json_agg",
    "jsonb_agg",
    "json_object_agg",
    "jsonb_object_agg",
];

pub fn is_rewritten_aggregate(name: &str) -> bool {
    AGGREGATES.contains(&name)
}

impl QueryRewriter<'_> {
    /// Rewrites a call for the planner. Returns None if the call stays, possibly renamed in place.
    ///
    /// Errors: `InvalidStatement` for clauses that the function does not take.
    pub fn rewrite_call(&self, function: &mut Function) -> Result<Option<Expr>> {
        let [ObjectNamePart::Identifier(ident)] = &function.name.0[..] else { return Ok(None) };
        let name = fold_case(ident).text;
        if let Some(other) = self.rewrite_jsonb_call(&name, function)? {
            return Ok(Some(other));
        }
        if name == sql_syntax::array_assignment::ASSIGN_FUNCTION {
            self.require_format_14("assignment to a part of an array")?;
        }
        let name = sql_syntax::functions::resolve_list_alias(&name).unwrap_or(name);
        let plain = arguments(function);
        if let ("array_fill" | "width_bucket", _) | ("enum_range", 2) = (name.as_str(), plain.len()) {
            self.require_format_14(&format!("this call of {name}"))?;
        }
        self.check_arguments_known(&name, &plain)?;
        if let Some(other) = self.rewrite_session_call(&name, &plain)? {
            return Ok(Some(other));
        }
        if let Some(ty) = current_time_type(&name) {
            return self.current_time(ty, &plain).map(Some);
        }
        let other = match (name.as_str(), &plain[..]) {
            // The argument keeps its type if that is UUID or JSON. A number would be read as a position in GROUP BY.
            ("coalesce", [only]) if !matches!(only, Expr::Value(_) | Expr::Nested(_) | Expr::UnaryOp { .. }) => {
                Some(Expr::Nested(Box::new(only.clone())))
            }
            ("similar_to_escape", [pattern]) => Some(call("similar_pattern", vec![pattern.clone(), text("\\")])),
            ("similar_to_escape", [_, _]) => Some(call("similar_pattern", plain)),
            ("age", [from]) => Some(call("age", vec![self.current_time(ColumnType::Date, &[])?, from.clone()])),
            ("to_date", [value, template]) if !is_strftime(template) => {
                Some(call(templates::TO_DATE, vec![value.clone(), template.clone()]))
            }
            ("to_timestamp", [_]) => Some(call(templates::TO_TIMESTAMP, plain)),
            ("to_timestamp", [_, template]) if !is_strftime(template) => Some(call(templates::TO_TIMESTAMP, plain)),
            ("mode", []) => Some(call(ordered_set::MODE_FUNCTION, vec![within_group_values(function)?])),
            ("percentile_disc", [fraction]) => {
                let fraction = fraction.clone();
                Some(call(ordered_set::PERCENTILE_DISC_FUNCTION, vec![within_group_values(function)?, fraction]))
            }
            // DataFusion's own function cuts the weight of its interpolation to six digits.
            ("percentile_cont" | "quantile_cont", [fraction]) if is_plain_ordered_set(function) => {
                let fraction = fraction.clone();
                Some(call(ordered_set::PERCENTILE_CONT_FUNCTION, vec![within_group_values(function)?, fraction]))
            }
            ("json_agg", [value]) => {
                let value = call(json_build::JSON_VALUE_FUNCTION, vec![value.clone()]);
                Some(call(json_build::ARRAY_FROM_LIST_FUNCTION, vec![array_agg(function, value)]))
            }
            ("json_object_agg", [_, _]) => {
                let member = call(json_build::JSON_MEMBER_FUNCTION, plain);
                Some(call(json_build::OBJECT_FUNCTION, vec![array_agg(function, member)]))
            }
            _ => rows_as_array(&name, &plain).map(|rows| call(UNNEST, vec![rows])),
        };
        if ["lag", "lead"].contains(&name.as_str()) {
            unify_default_type(function);
        }
        if other.is_none() {
            let renamed =
                RENAMED.iter().find(|(written, _)| *written == name).map_or(name.as_str(), |(_, other)| other);
            rename(function, renamed);
        }
        Ok(other)
    }

    /// Errors: `Unsupported` for arguments that an instance of an earlier build may get, and could not evaluate.
    pub(super) fn check_arguments_known(&self, name: &str, args: &[Expr]) -> Result<()> {
        use model::Value::{Integer, Text};
        let is_new = match (name, args) {
            ("regexp_substr", _) | ("regexp_replace", [_, _, _, _, _, ..]) => true,
            ("regexp_replace", [_, _, _, start]) => matches!(literal::constant_value(start), Some(Ok(Integer(_)))),
            ("timezone", [zone, ..]) if !self.schema.supports_format_17() => {
                matches!(literal::constant_value(zone), Some(Ok(Text(zone))) if zones::TimeZone::needs_format_17(&zone))
            }
            _ => false,
        };
        if is_new && !self.schema.supports_format_17() {
            let error = Error::new(Code::Unsupported, format!("this call of {name} needs cluster format 17"));
            return Err(error.with_hint("upgrade all instances"));
        }
        Ok(())
    }

    /// Returns the statement's time as a literal or a placeholder, so that it is the same throughout the statement.
    fn current_time(&self, ty: ColumnType, args: &[Expr]) -> Result<Expr> {
        let digits = precision_of(args);
        let instant = round_timestamp(self.now_us, digits.unwrap_or(DIGITS_MAX));
        let now_us = if ty == ColumnType::TimestampTz { instant } else { to_local(instant, self.zone)? };
        let literal = literal::expression(&match ty {
            ColumnType::Time => model::Value::Time(now_us.rem_euclid(model::temporal::MICROS_PER_DAY)),
            _ => model::Value::Timestamp(now_us).coerce(ty).unwrap_or(model::Value::Null),
        });
        match (&self.time_placeholder, literal) {
            (None, literal) => Ok(literal),
            // The literal is a CAST of a string to the type.
            (Some(placeholder), Expr::Cast { kind, data_type, array, format, .. }) => {
                let expr = Box::new(match digits {
                    None => Expr::value(sqlparser::ast::Value::Placeholder(placeholder.clone())),
                    Some(digits) => {
                        time_precision::round_to_precision(self.current_time(ColumnType::TimestampTz, &[])?, digits)
                    }
                });
                let name = text(&data_type.to_string());
                Ok(call("as_written", vec![Expr::Cast { kind, expr, data_type, array, format }, name]))
            }
            _ => Err(Error::new(Code::Unsupported, "the current time is out of range")),
        }
    }
}

/// Returns the type of a current-time function; None for any other function.
fn current_time_type(name: &str) -> Option<ColumnType> {
    Some(match name {
        "localtime" | "current_time" => ColumnType::Time,
        "localtimestamp" => ColumnType::Timestamp,
        "current_date" | "today" => ColumnType::Date,
        "current_timestamp" | "now" | "transaction_timestamp" | "statement_timestamp" => ColumnType::TimestampTz,
        _ => return None,
    })
}

/// The precision of `CURRENT_TIMESTAMP(digits)` or `now(digits)`, if it rounds. Other arguments have no effect: earlier
/// releases accepted them.
fn precision_of(args: &[Expr]) -> Option<u8> {
    let [digits] = args else { return None };
    let Some(Ok(model::Value::Integer(digits))) = literal::constant_value(digits) else { return None };
    u8::try_from(digits).ok().filter(|digits| *digits < DIGITS_MAX)
}

/// Renames a function. Some aggregates have a separate implementation for windows.
fn rename(function: &mut Function, name: &str) {
    let over = function.over.as_ref().and_then(|_| window_variant_name(name));
    if let [ObjectNamePart::Identifier(ident)] = &mut function.name.0[..] {
        *ident = Ident::new(over.unwrap_or(name));
    }
}

/// Makes `lag(value, n, default)` return a type that holds a fractional default, by putting both in one CASE.
fn unify_default_type(function: &mut Function) {
    let [value, away, default] = &arguments(function)[..] else { return };
    if !matches!(literal::constant_value(default), Some(Ok(model::Value::Decimal(_)))) {
        return;
    }
    let either = |taken: &Expr, other: &Expr| Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: None,
        conditions: vec![CaseWhen { condition: boolean(true), result: taken.clone() }],
        else_result: Some(Box::new(other.clone())),
    };
    let args = [either(value, default), away.clone(), either(default, value)];
    if let FunctionArguments::List(list) = &mut function.args {
        list.args = args.map(|arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg))).into();
    }
}

/// Returns the positional arguments; an empty list if any argument is not a plain expression.
pub(super) fn arguments(function: &Function) -> Vec<Expr> {
    let FunctionArguments::List(list) = &function.args else { return Vec::new() };
    let plain = |arg: &FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
        _ => None,
    };
    list.args.iter().map(plain).collect::<Option<_>>().unwrap_or_default()
}

/// Whether a pattern is in `strftime` format, which PostgreSQL does not support.
fn is_strftime(pattern: &Expr) -> bool {
    matches!(literal::constant_value(pattern), Some(Ok(model::Value::Text(text))) if text.contains('%'))
}

/// Builds `array_agg(value)` with the clauses of another aggregate.
fn array_agg(function: &Function, value: Expr) -> Expr {
    let mut all = function.clone();
    if let FunctionArguments::List(list) = &mut all.args {
        list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(value))];
    }
    rename(&mut all, "array_agg");
    Expr::Function(all)
}

/// Whether a call has WITHIN GROUP, and neither DISTINCT nor OVER.
fn is_plain_ordered_set(function: &Function) -> bool {
    let is_plain = matches!(&function.args, FunctionArguments::List(list) if list.duplicate_treatment.is_none());
    is_plain && !function.within_group.is_empty() && function.over.is_none()
}

/// Builds an aggregate that collects the values of `WITHIN GROUP (ORDER BY value)` in that order.
fn within_group_values(function: &Function) -> Result<Expr> {
    let [OrderByExpr { expr, .. }] = &function.within_group[..] else {
        let message = format!("{} takes WITHIN GROUP (ORDER BY value)", function.name);
        return Err(Error::new(Code::InvalidStatement, message));
    };
    if matches!(function.over, Some(WindowType::WindowSpec(_) | WindowType::NamedWindow(_))) {
        return Err(Error::new(Code::Unsupported, format!("{} with OVER is not supported", function.name)));
    }
    let mut all = function.clone();
    all.args = FunctionArguments::List(FunctionArgumentList {
        duplicate_treatment: None,
        args: vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(expr.clone()))],
        clauses: vec![FunctionArgumentClause::OrderBy(std::mem::take(&mut all.within_group))],
    });
    rename(&mut all, "array_agg");
    Ok(Expr::Function(all))
}
