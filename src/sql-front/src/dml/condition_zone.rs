//! Refuses a WHERE of COPY FROM whose result may depend on the session's time zone. It is compiled like a CHECK, which
//! computes in UTC before format 17.

use crate::names::NameResolver;
use crate::statement::CopyFrom;
use ::zones::TimeZone;
use model::{Code, ColumnType, Error, Result, Table};
use postgres::local_time::read_instant;
use sql_syntax::fold_case;
use sql_syntax::types::column_type;
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{self, BinaryOperator, Expr, Ident, TypedString, ValueWithSpan};

/// The functions that can build a `timestamptz` from values of other types.
const CONSTRUCTORS: [&str; 3] = ["make_timestamptz", "timezone", "to_timestamp"];

/// Errors: `Unsupported` if the zone is not UTC, and the condition does more with an instant than to compare it with
/// others, to test it for NULL, or to convert it with AT TIME ZONE.
pub(crate) fn check_condition_zone(copy: &CopyFrom, names: NameResolver<'_>) -> Result<()> {
    let zone = names.schema.time_zone();
    let Some(condition) = copy.condition.as_deref().filter(|_| !zone.is_utc()) else { return Ok(()) };
    let table = names.table(&copy.table)?;
    let mut instants = Instants { table: &table, zone, found: 0, harmless: 0 };
    walk::read(condition, &mut instants)?;
    if instants.found == instants.harmless {
        return Ok(());
    }
    let message = "this use of a TIMESTAMPTZ in WHERE of COPY is supported only if the session's time zone is UTC";
    Err(Error::new(Code::Unsupported, message)
        .with_hint("compare it with a value such as '2024-01-01 00:00+01', or convert it with AT TIME ZONE"))
}

/// Counts the expressions that yield instants, and those of them whose use needs no zone.
struct Instants<'a> {
    table: &'a Table,
    zone: TimeZone,
    found: usize,
    harmless: usize,
}

impl Instants<'_> {
    fn is_instant(&self, expr: &Expr) -> bool {
        let is_instant_type = |ty: ColumnType| ty.scalar() == ColumnType::TimestampTz;
        let is_instant_column = |name: &Ident| {
            let position = self.table.column_position(&fold_case(name).text);
            position.is_some_and(|at| is_instant_type(self.table.columns[at].ty))
        };
        match expr {
            Expr::Identifier(name) => is_instant_column(name),
            Expr::CompoundIdentifier(path) => path.last().is_some_and(is_instant_column),
            Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => {
                column_type(data_type).is_ok_and(is_instant_type)
            }
            Expr::AtTimeZone { timestamp, .. } => !self.is_instant(without_parentheses(timestamp)),
            Expr::Function(function) => {
                let name = function.name.0.last().and_then(|part| part.as_ident());
                name.is_some_and(|name| CONSTRUCTORS.contains(&fold_case(name).text.as_str()))
            }
            _ => false,
        }
    }

    /// Whether an operand is the same instant in all zones.
    fn is_fixed(&self, expr: &Expr) -> bool {
        let has_offset = |value: &ValueWithSpan| {
            let ast::Value::SingleQuotedString(text) = &value.value else { return false };
            read_instant(text, self.zone).is_ok_and(|instant| read_instant(text, TimeZone::UTC).ok() == Some(instant))
        };
        match expr {
            Expr::Value(value) => has_offset(value),
            _ if !self.is_instant(expr) => false,
            Expr::Identifier(_) | Expr::CompoundIdentifier(_) => true,
            Expr::TypedString(TypedString { value, .. }) => has_offset(value),
            Expr::Cast { expr, .. } => matches!(&**expr, Expr::Value(value) if has_offset(value)),
            _ => false,
        }
    }
}

impl ReadingVisitor for Instants<'_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
        self.found += usize::from(self.is_instant(expr));
        let operands: Vec<&Expr> = match expr {
            Expr::IsNull(value) | Expr::IsNotNull(value) | Expr::AtTimeZone { timestamp: value, .. } => vec![&**value],
            Expr::BinaryOp { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right } => vec![&**left, &**right],
            Expr::Between { expr, low, high, .. } => vec![&**expr, &**low, &**high],
            Expr::InList { expr, list, .. } => list.iter().chain([&**expr]).collect(),
            _ => return Ok(()),
        };
        let operands: Vec<&Expr> = operands.into_iter().map(without_parentheses).collect();
        if operands.iter().all(|operand| self.is_fixed(operand)) {
            self.harmless += operands.iter().filter(|operand| self.is_instant(operand)).count();
        }
        Ok(())
    }
}

fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}
