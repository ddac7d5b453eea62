//! The uses of the current time in a table's definition that a program has no step for.
//!
//! A default with `clock_timestamp()` or `statement_timestamp()` has the steps of `now()`, and keeps its text, by which
//! `dml::defaults` knows which time to give it. In the USING of a type change, the statement's time becomes a literal.

use super::{Scope, compile_for_column};
use model::program::Step;
use model::temporal::MICROS_PER_DAY;
use model::{ColumnType, CompiledExpression, Result, Value};
use postgres::local_time::to_local;
use sql_syntax::call::builtin_call;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{Expr, FunctionArguments, ObjectNamePart};
use zones::TimeZone;

const CLOCK: &str = "clock_timestamp";
const STATEMENT_START: &str = "statement_timestamp";
/// With their kin, such as `localtimestamp`, which begin with the same letters.
const TRANSACTION_START: [&str; 5] = ["now(", "transaction_timestamp", "current_date", "current_time", "localtime"];

/// Returns a copy of a default with `now()` for `clock_timestamp()`. Returns None if it does not call that function, or
/// also reads the statement's time, because a program is given only one time.
pub(crate) fn with_now_for_clock(default: &Expr, ty: ColumnType, scope: Scope<'_>) -> Option<Expr> {
    let with = |time: Expr| replace_calls(default, &|name| (name == CLOCK).then(|| time.clone())).ok();
    let fixed = with(literal::expression(&Value::TimestampTz(0))).filter(|fixed| fixed != default)?;
    let (program, _) = compile_for_column(&fixed, Some(ty), scope).ok()?;
    with(builtin_call("now", [])).filter(|_| !program.steps.contains(&Step::Now))
}

fn mentions(default: &CompiledExpression, name: &str) -> bool {
    default.text.as_bytes().windows(name.len()).any(|word| word.eq_ignore_ascii_case(name.as_bytes()))
}

/// Whether the time that a default reads is that of the clock.
pub(crate) fn reads_clock(default: &CompiledExpression) -> bool {
    default.steps.contains(&Step::Now) && mentions(default, CLOCK)
}

/// Whether the only time that a default reads is the start of the statement.
pub(crate) fn reads_statement_start(default: &CompiledExpression) -> bool {
    default.steps.contains(&Step::Now)
        && mentions(default, STATEMENT_START)
        && !TRANSACTION_START.iter().any(|name| mentions(default, name))
}

/// Returns a copy of an expression with literals for the statement's time.
///
/// Errors: `ValueOutOfRange`.
pub(crate) fn at_time(expr: &Expr, now_us: i64, zone: TimeZone) -> Result<Expr> {
    let local_us = to_local(now_us, zone)?;
    replace_calls(expr, &|name| {
        Some(literal::expression(&match name {
            "now" | "current_timestamp" | "transaction_timestamp" => Value::TimestampTz(now_us),
            "localtimestamp" => Value::Timestamp(local_us),
            "current_date" => Value::Date(local_us.div_euclid(MICROS_PER_DAY)),
            _ => return None,
        }))
    })
}

/// Returns a copy in which the calls of built-in functions without arguments are replaced, if `value_of` knows them.
fn replace_calls(expr: &Expr, value_of: &dyn Fn(&str) -> Option<Expr>) -> Result<Expr> {
    struct Replacer<'a>(&'a dyn Fn(&str) -> Option<Expr>);
    impl RewritingVisitor for Replacer<'_> {
        fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
            if let Expr::Function(function) = &*expr
                && let [ObjectNamePart::Identifier(name)] = &function.name.0[..]
                && (function.args == FunctionArguments::None || *expr == builtin_call(&name.value, []))
                && let Some(value) = (self.0)(&fold_case(name).text)
            {
                *expr = value;
            }
            Ok(())
        }
    }
    let mut copy = expr.clone();
    walk::change(&mut copy, &mut Replacer(value_of)).map(|()| copy)
}
