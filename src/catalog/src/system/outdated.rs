//! The system table of definitions that keep the rules of an earlier release: see `model::rules`.
//!
//! The expressions of tables and domains are listed if their plans differ from those of queries. Those of a routine or a
//! trigger are planned only when they run, so all old ones are listed.

use super::objects::{columns, tables};
use super::{Rows, SystemTable, TEXT, optional, text};
use crate::state::State;
use model::expression::SqlExpression;
use model::routine::{Language, RoutineKind};
use model::rules::SqlRules;
use model::user_type::UserType;
use model::{CompiledExpression, Generated, Table, Value};

pub const TABLES: &[SystemTable] = &[SystemTable::own(
    "_pico_outdated_definition",
    &[("kind", TEXT), ("table_name", TEXT), ("name", TEXT)],
    |state, _| tables(state).flat_map(rows_of_table).chain(other_rows(state)).collect(),
)];

fn row(kind: &str, table: Option<&str>, name: &str) -> Vec<Value> {
    vec![text(kind), optional(table, text), text(name)]
}

fn is_outdated(program: &CompiledExpression) -> bool {
    program.sql_step().is_some_and(SqlExpression::is_outdated)
}

fn is_outdated_default(default: Option<&Generated>) -> bool {
    matches!(default, Some(Generated::Computed(program)) if is_outdated(program))
}

fn rows_of_table(table: &Table) -> Rows {
    let mut found: Vec<(&str, &String)> = Vec::new();
    found.extend(table.checks.iter().filter(|it| is_outdated(&it.program)).map(|it| ("check", &it.name)));
    found.extend(table.indexes.iter().filter(|it| it.expressions().any(is_outdated)).map(|it| ("index", &it.name)));
    for column in columns(table) {
        if column.expression.as_deref().is_some_and(is_outdated) {
            found.push(("generated column", &column.name));
        } else if is_outdated_default(column.generated.as_ref()) {
            found.push(("default", &column.name));
        }
    }
    let triggers = table.triggers.iter().filter(|it| it.condition.is_some() && it.rules.is_none());
    found.extend(triggers.map(|it| ("trigger", &it.name)));
    found.into_iter().map(|(kind, name)| row(kind, Some(&table.name), name)).collect()
}

/// Whether a view or a routine has earlier rules. Those of format 10 are recorded only where they matter.
fn is_old(rules: Option<SqlRules>, may_differ: bool) -> bool {
    rules.map_or(may_differ, |rules| !rules.has_format_17())
}

fn may_have_pattern(sql: &str) -> bool {
    let sql = sql.to_ascii_lowercase();
    ["~", "regexp_", "substring"].iter().any(|word| sql.contains(word))
}

fn other_rows(state: &State) -> Rows {
    let mut rows = Vec::new();
    for ty in state.schema.types.values() {
        if let UserType::Domain(domain) = &ty.definition
            && (domain.checks.iter().any(|it| is_outdated(&it.program))
                || is_outdated_default(domain.generated.as_ref()))
        {
            rows.push(row("domain", None, &domain.name));
        }
    }
    let views = state.schema.views.values().filter(|view| is_old(view.rules, may_have_pattern(&view.text)));
    rows.extend(views.map(|view| row("view", None, &view.name)));
    for routine in state.schema.routines.values().filter(|routine| routine.language != Language::Lua) {
        let has_own_expressions = routine.kind == RoutineKind::Procedure || routine.is_interpreted;
        if is_old(routine.rules, has_own_expressions || may_have_pattern(&routine.body)) {
            rows.push(row(&routine.kind.to_string(), None, routine.sql_name()));
        }
    }
    rows
}
