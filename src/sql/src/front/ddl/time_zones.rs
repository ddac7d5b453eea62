//! Keeps the copies of a global table equal when instances have different time zone data.
//!
//! Every instance evaluates the constraints and conversions of a global table for itself. The rules of a named time
//! zone come from the instance's operating system, so such expressions may use only fixed offsets.

use crate::engine::functions::zones;
use crate::syntax::{fold_case, literal};
use generics::walk::{self, ReadingVisitor};
use model::{Code, Error, Result, Table, Value};
use sqlparser::ast::{Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectNamePart};

/// Errors: `Unsupported` if the table is global and the expression may look up a time zone by its name.
pub(super) fn check_no_named_zones(table: &Table, expr: &Expr) -> Result<()> {
    if table.is_global() { walk::read(expr, &mut OnlyFixedZones) } else { Ok(()) }
}

struct OnlyFixedZones;

impl ReadingVisitor for OnlyFixedZones {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let zone = match expr {
            Expr::AtTimeZone { time_zone, .. } => Some(&**time_zone),
            Expr::Function(function) => zone_argument(function),
            _ => None,
        };
        if zone.is_none_or(is_fixed) {
            return Ok(());
        }
        let message = "a constraint or a conversion of a global table cannot use a named time zone, whose rules may \
                       differ between instances";
        Err(Error::new(Code::Unsupported, message).with_hint("use 'UTC', or an offset such as INTERVAL '2 hours'"))
    }
}

/// Returns the zone in a call of `timezone`.
fn zone_argument(function: &Function) -> Option<&Expr> {
    let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) = (&function.name.0[..], &function.args)
    else {
        return None;
    };
    match list.args.first()? {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(zone)) if fold_case(name).text == zones::NAME => Some(zone),
        _ => None,
    }
}

fn is_fixed(zone: &Expr) -> bool {
    match (zone, literal::constant(zone)) {
        (Expr::Interval(_), _) => true,
        (_, Some(Ok(Value::Text(name)))) => zones::is_fixed(&name),
        _ => false,
    }
}
