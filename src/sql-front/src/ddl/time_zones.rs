//! Refuses the definitions of tables whose literals or conversions would ignore the time zone of the session.
//!
//! Every instance evaluates the constraints and conversions of a global table for itself. The rules of a named time
//! zone come from the instance's operating system, so such expressions may use only fixed offsets.

use crate::names::NameResolver;
use crate::parse::scan::{TextLimits, scan};
use crate::program::user_calls::parse_if_calling;
use crate::program::{converts_instants, parse_text};
use crate::statement::{SchemaAction, TableAlterationDraft};
use model::program::Step;
use model::rules::SqlRules;
use model::user_type::{TypeAlteration, TypeChange, UserType};
use model::{
    Alteration, Check, Code, Column, ColumnType, CompiledExpression, Error, Result, SchemaChange, Table, Value,
};
use postgres::local_time::read_instant;
use sql_cluster::Schema;
use sql_syntax::time_zone::AT_TIME_ZONE;
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectNamePart};
use sqlparser::tokenizer::Token;
use zones::TimeZone;

/// Errors: `Unsupported` if the table is global and the expression may look up a time zone by its name.
pub(super) fn check_no_named_zones(table: &Table, expr: &Expr) -> Result<()> {
    if table.is_global() { walk::read(expr, &mut OnlyFixedZones) } else { Ok(()) }
}

/// Like `check_no_named_zones`, for the constraints that a change adds to a table through a domain.
pub(super) fn check_domains_of_global_tables(change: &SchemaChange, schema: &dyn Schema) -> Result<()> {
    let check_added = |before: &[Column], after: &Table| {
        let added = after.columns.iter().filter(|it| before.iter().all(|old| old.domain != it.domain));
        added.flat_map(|column| &column.domain).flat_map(|domain| &domain.checks).try_for_each(check_fixed_zone)
    };
    match change {
        SchemaChange::CreateTable { table } if table.is_global() => check_added(&[], table),
        SchemaChange::AlterTable { table, alteration } => {
            let Some(before) = schema.table(table).filter(|table| table.is_global()) else { return Ok(()) };
            let mut after = Table::clone(&before);
            // The catalog reports an invalid alteration.
            alteration.apply(&mut after).map_or(Ok(()), |()| check_added(&before.columns, &after))
        }
        SchemaChange::Type(TypeChange::Alter { name, alteration: TypeAlteration::ReplaceDomain { from, to } }) => {
            let has_domain = |column: &Column| column.domain.as_ref().is_some_and(|domain| domain.name == *name);
            let mut tables = schema.table_names().into_iter().filter_map(|table| schema.table(&table));
            let is_global = tables.any(|table| table.is_global() && table.columns.iter().any(has_domain));
            to.checks.iter().skip(from.checks.len()).filter(|_| is_global).try_for_each(check_fixed_zone)
        }
        _ => Ok(()),
    }
}

fn check_fixed_zone(check: &Check) -> Result<()> {
    let recorded = check.program.sql_step().and_then(|sql| sql.time_zone());
    if let Some(zone) = recorded.filter(|zone| !matches!(TimeZone::parse(zone), Some(TimeZone::Fixed(_)))) {
        let message = format!(
            "a global table cannot have constraint \"{}\", which computes in the named time zone \"{zone}\"",
            check.name
        );
        return Err(Error::new(Code::Unsupported, message).with_hint("define the domain after SET TIME ZONE 'UTC'"));
    }
    walk::read(&parse_text(&check.program), &mut OnlyFixedZones)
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

/// Returns the zone in a call of `timezone` or `make_timestamptz`.
fn zone_argument(function: &Function) -> Option<&Expr> {
    let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) = (&function.name.0[..], &function.args)
    else {
        return None;
    };
    let at = match fold_case(name).text.as_str() {
        AT_TIME_ZONE => 0,
        "make_timestamptz" => 6,
        _ => return None,
    };
    match list.args.get(at)? {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(zone)) => Some(zone),
        _ => None,
    }
}

fn is_fixed(zone: &Expr) -> bool {
    match (zone, literal::constant_value(zone)) {
        (Expr::Interval(_), _) => true,
        (_, Some(Ok(Value::Text(name)))) => {
            matches!(TimeZone::parse_with_abbreviations(&name), Some(TimeZone::Fixed(_)))
        }
        _ => false,
    }
}

/// Errors: `Unsupported` if the session's time zone is not UTC, and should affect a default, a constraint or the
/// conversion of a column.
pub(super) fn check_session_zone(action: &SchemaAction, change: &SchemaChange, names: NameResolver<'_>) -> Result<()> {
    let zone = names.schema.time_zone();
    if zone.is_utc() {
        return Ok(());
    }
    let refuse = |what: &str, hint: &str| {
        let message = format!("{what} is supported only if the session's time zone is UTC");
        Err(Error::new(Code::Unsupported, message).with_hint(hint))
    };
    let is_instant = |column: &Column| column.ty.scalar() == ColumnType::TimestampTz;
    let reads_instant = |program: &CompiledExpression, table: &Table| {
        program.columns().any(|at| table.columns.get(at).is_some_and(is_instant))
    };
    let has_instant_default = |column: &Column| column.default.as_ref().is_some_and(has_instant);
    let has_instants = match change {
        SchemaChange::Batch { changes, .. } => {
            return changes.iter().try_for_each(|one| check_session_zone(action, one, names));
        }
        SchemaChange::Type(
            TypeChange::Create(UserType::Domain(domain))
            | TypeChange::Alter { alteration: TypeAlteration::ReplaceDomain { to: domain, .. }, .. },
        ) => domain.ty.scalar() == ColumnType::TimestampTz,
        SchemaChange::CreateTable { table } => {
            let is_on_instants = |check: &Check| reads_instant(&check.program, table);
            table.columns.iter().any(has_instant_default) || table.checks.iter().any(is_on_instants)
        }
        SchemaChange::AlterTable { table, alteration } => match (alteration, names.schema.table(table)) {
            (Alteration::AddColumn { column }, _) => has_instant_default(column),
            (Alteration::SetDefault { default, .. }, _) => default.as_ref().is_some_and(has_instant),
            (Alteration::AddCheck { check }, Some(table)) => reads_instant(&check.program, &table),
            (Alteration::Convert { using, .. }, Some(table)) if converts_in_zone(using, &table, action) => {
                return refuse("this conversion to or from TIMESTAMPTZ", "write USING column AT TIME ZONE 'zone'");
            }
            _ => false,
        },
        _ => false,
    };
    // The literals have been read by now, so look for one that the zone would have changed.
    let differs = |text: &str| read_instant(text, zone).ok() != read_instant(text, TimeZone::UTC).ok();
    let is_local = |token: &Token| {
        let Token::SingleQuotedString(text) = token else { return false };
        let elements = model::array::parse_strings(text).unwrap_or_default();
        differs(text) || elements.iter().any(|element| matches!(element, Value::Text(text) if differs(text)))
    };
    // With the binder's rules, `program::literals` has fixed those whose types it could tell.
    let texts = if names.schema.uses_binder() { unfixed_texts(change, names.schema) } else { vec![names.text] };
    for text in texts.into_iter().filter(|_| has_instants) {
        if scan(text, &TextLimits::default())?.tokens.iter().any(|token| is_local(&token.token)) {
            return refuse(
                "a TIMESTAMPTZ without an offset in a table's definition",
                "write it as '2024-01-01 00:00+01'",
            );
        }
    }
    Ok(())
}

/// The texts of the new constraints that call users' functions, or that compute in UTC.
fn unfixed_texts<'c>(change: &'c SchemaChange, schema: &dyn Schema) -> Vec<&'c str> {
    let (checks, is_global) = match change {
        SchemaChange::CreateTable { table } => (&table.checks[..], table.is_global()),
        SchemaChange::AlterTable { table, alteration: Alteration::AddCheck { check } } => {
            (std::slice::from_ref(check), schema.table(table).is_some_and(|table| table.is_global()))
        }
        _ => return Vec::new(),
    };
    let programs = checks.iter().map(|check| &check.program);
    programs.filter(|it| is_global || parse_if_calling(it).is_some()).map(|it| it.text.as_str()).collect()
}

/// Whether the conversion of a column may change instants to other values, or others to instants.
fn converts_in_zone(using: &CompiledExpression, table: &Table, action: &SchemaAction) -> bool {
    let read = || using.columns().filter_map(|at| Some(table.columns.get(at)?.ty));
    let is_instant = |ty: ColumnType| ty.scalar() == ColumnType::TimestampTz;
    let has_own_zone = matches!(action, SchemaAction::AlterTable { alteration, .. }
        if matches!(&**alteration, TableAlterationDraft::SetType { using: Some(Expr::AtTimeZone { timestamp, .. }), .. }
            if matches!(**timestamp, Expr::Identifier(_))))
        && read().all(|ty| is_instant(ty) || ty == ColumnType::Timestamp);
    let records_zone =
        !table.is_global() && using.sql_step().and_then(|sql| sql.rules()).is_some_and(SqlRules::uses_binder);
    let computes = using.steps.iter().any(|step| matches!(step, Step::Sql(_))) && !has_own_zone && !records_zone;
    using.steps.iter().any(|step| match step {
        Step::Convert { to, .. } if computes => is_instant(*to) || read().any(is_instant),
        other => converts_instants(other),
    })
}

fn has_instant(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_instant),
        other => matches!(other, Value::TimestampTz(_)),
    }
}
