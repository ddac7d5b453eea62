//! Makes a resolved SELECT read the [key columns](model::index) of partial and expression indexes. The planners of both
//! executors then choose such an index like any other.
//!
//! With an index on `(lower(email)) WHERE active`:
//!
//! | as written                           | as planned                                           |
//! |--------------------------------------|------------------------------------------------------|
//! | `WHERE active AND lower(email) = $1` | `WHERE active AND _pico_key_4 = $1 AND _pico_key_3`  |
//! | `WHERE active ORDER BY lower(email)` | `WHERE active AND _pico_key_3 ORDER BY _pico_key_4`  |
//! | `WHERE lower(email) = $1`            | the same, because the index lacks some of these rows |
//!
//! A key column with sort keys cannot stand for its value, so `index_keys` adds conditions on it instead.
//!
//! An outer join pads rows with NULL in the key columns too, while `coalesce(a, 0)` would be 0. So a clause is
//! rewritten only for the tables that it sees unpadded.
//!
//! Equal texts may have different values, if another protocol or release has created the index. So it is used only if
//! its expressions have the same plans under the rules of the query.

use crate::resolve::index_keys::key_condition;
use crate::resolve::scope::QueryLevel;
use model::expression::SqlExpression;
use model::program::Step;
use model::{CompiledExpression, Index, Table};
use sql_cluster::expression::{computes_same, may_exceed_scale};
use sql_cluster::rules::Rules;
use sql_cluster::{HIDDEN_COLUMNS_SCHEMA, Schema};
use sql_syntax::fold_case;
use sql_syntax::index_matching::{
    IndexPattern, compared_operands, conjuncts, implied_conditions, leaf_conditions, normal_form,
};
use sql_syntax::parts::{alias, column, quoted};
use sqlparser::ast::{
    BinaryOperator, Expr, GroupByExpr, JoinConstraint, JoinOperator, ObjectName, OrderByExpr, Select, TableFactor,
};

pub fn use_key_columns(select: &mut Select, sorts: &mut [OrderByExpr], level: &QueryLevel, schema: &dyn Schema) {
    if !level.relations().flat_map(|it| &it.table).any(|table| table.indexes.iter().any(Index::has_key_columns)) {
        return;
    }
    let mut rules = Rules::of_query(schema);
    // An index refuses the rows with a date that depends on this setting.
    rules.dialect.date_order = None;
    let sorts_table_rows =
        select.distinct.is_none() && matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty());
    let sorts = if sorts_table_rows { sorts } else { &mut [] };
    for item in &mut select.from {
        if item.joins.iter_mut().any(|join| inner_or_left(&mut join.join_operator).is_none()) {
            continue;
        }
        rewrite_table(&mut item.relation, level, rules, select.selection.iter_mut().collect(), sorts);
        for join in &mut item.joins {
            match inner_or_left(&mut join.join_operator) {
                Some((on, true)) => {
                    let conditions = on.into_iter().chain(&mut select.selection).collect();
                    rewrite_table(&mut join.relation, level, rules, conditions, sorts);
                }
                Some((on, false)) => rewrite_table(&mut join.relation, level, rules, Vec::from_iter(on), &mut []),
                None => {}
            }
        }
    }
}

/// Returns the condition of a join and whether it is an inner one; None if it may pad its left side.
fn inner_or_left(join: &mut JoinOperator) -> Option<(Option<&mut Expr>, bool)> {
    let (constraint, is_inner) = match join {
        JoinOperator::Join(on) | JoinOperator::Inner(on) | JoinOperator::CrossJoin(on) => (on, true),
        JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (on, false),
        _ => return None,
    };
    Some((if let JoinConstraint::On(condition) = constraint { Some(condition) } else { None }, is_inner))
}

/// A row of the table reaches the result only if all `conditions` are true for it.
fn rewrite_table(
    factor: &mut TableFactor,
    level: &QueryLevel,
    rules: Rules,
    conditions: Vec<&mut Expr>,
    sorts: &mut [OrderByExpr],
) {
    let TableFactor::Table { name, alias: known_as, .. } = factor else { return };
    let planned = known_as.as_ref().map(|it| &it.name).or_else(|| name.0.last()?.as_ident()).map(fold_case);
    if let Some(relation) = planned.and_then(|name| level.relations().find(|it| it.planned == name.text))
        && let Some(table) = relation.table.as_ref().filter(|_| !relation.is_counted)
        && rewrite_clauses(table, &relation.planned, rules, conditions, sorts)
    {
        *name = ObjectName::from(vec![quoted(HIDDEN_COLUMNS_SCHEMA), quoted(&table.name)]);
        *known_as = Some(alias(&relation.planned));
    }
}

/// Returns whether the clauses now read a key column.
fn rewrite_clauses(
    table: &Table,
    name: &str,
    rules: Rules,
    mut conditions: Vec<&mut Expr>,
    sorts: &mut [OrderByExpr],
) -> bool {
    let mut patterns: Vec<IndexPattern<'_>> = IndexPattern::all(table).collect();
    if patterns.is_empty() {
        return false;
    }
    let facts: Vec<Expr> = conditions.iter_mut().flat_map(|it| implied_conditions(it, table, Some(name))).collect();
    let is_replaceable = |program: &CompiledExpression| is_replaceable(program, rules);
    let has_same_values = |at: usize| table.columns[at].expression.as_deref().is_some_and(is_replaceable);
    patterns.retain(|pattern| pattern.covers(&facts) && pattern.index.predicate().is_none_or(is_replaceable));
    let keys = patterns.iter().flat_map(|pattern| pattern.keys.iter().zip(pattern.index.columns_of_keys()));
    let (sort_keys, mut keys): (Vec<_>, Vec<_>) = keys.partition(|(_, at)| table.columns[**at].keyed_type().is_some());
    keys.retain(|(key, _)| !matches!(key, Expr::Identifier(_)));
    let mut is_changed = false;
    let stored_key = |operand: &Expr| {
        let normal = normal_form(operand, table, Some(name))?;
        let (_, at) = sort_keys.iter().find(|(key, at)| **key == normal && has_same_values(**at))?;
        Some((column(name, &table.columns[**at].name), table.columns[**at].keyed_type()?))
    };
    for conjunct in conditions.iter_mut().filter(|_| !sort_keys.is_empty()).flat_map(|it| conjuncts(it)) {
        if let Some(implied) = key_condition(conjunct, &stored_key) {
            let (left, right) = (Box::new(conjunct.clone()), Box::new(implied));
            *conjunct = Expr::Nested(Box::new(Expr::BinaryOp { left, op: BinaryOperator::And, right }));
            is_changed = true;
        }
    }
    let operands = conditions.iter_mut().flat_map(|it| leaf_conditions(it)).flat_map(compared_operands);
    for operand in operands.chain(sorts.iter_mut().map(|sort| &mut sort.expr)) {
        let normal = normal_form(operand, table, Some(name));
        if let Some((_, at)) = keys.iter().find(|(key, at)| Some(*key) == normal.as_ref() && has_same_values(**at)) {
            (*operand, is_changed) = (column(name, &table.columns[**at].name), true);
        }
    }
    let partial = patterns.iter().filter(|pattern| !pattern.conditions.is_empty());
    for at in std::collections::BTreeSet::from_iter(partial.filter_map(|pattern| pattern.index.columns.first())) {
        let Some(condition) = conditions.first_mut() else { break };
        let right = Box::new(column(name, &table.columns[*at].name));
        let left = Box::new(Expr::Nested(Box::new(std::mem::replace(&mut **condition, (*right).clone()))));
        (**condition, is_changed) = (Expr::BinaryOp { left, op: BinaryOperator::And, right }, true);
    }
    is_changed
}

/// Whether a key column can stand for this expression in a query. A constant cannot, because its place gives it its
/// type.
fn is_replaceable(program: &CompiledExpression, rules: Rules) -> bool {
    // The key column of a partial index reads that of the predicate first.
    let reads_row = program.columns().count() > usize::from(program.steps.last() == Some(&Step::OnlyIf));
    reads_row
        && program
            .sql_step()
            .is_none_or(|sql| computes_same(sql, rules) && !may_exceed_scale(sql) && !depends_on_other_columns(sql))
}

/// Whether the value in a query may depend on whether any of its tables has an array: see `semantics::array_rules`.
fn depends_on_other_columns(sql: &SqlExpression) -> bool {
    let text = sql.text().to_ascii_lowercase();
    ["array_to_string", "array_join"].iter().any(|name| text.contains(name))
        && sql.inputs().iter().all(|ty| ty.element().is_none())
}
