//! Binds the clauses of a SELECT, and stacks their steps in the order in which they apply:
//! FROM, WHERE, groups, HAVING, windows, QUALIFY, set-returning calls, DISTINCT, ORDER BY, LIMIT.

use super::order::{Tail, sort_key};
use super::output_names::{output_name, refuse_literal_as_alias};
use crate::Binder;
use crate::declared_domains::DeclaredDomain;
use crate::errors::{invalid, malformed, refuse_present, unsupported};
use crate::expressions::{reads_any, without_parentheses};
use crate::relation::{Computed, Output, Query, Relation, SortKey, Source, Step};
use crate::scope::{Clause, folded};
use model::{Result, sqlstate};
use scalar::{Expr, Field, Operation};
use sqlparser::ast::{self, AccessExpr, SelectItemQualifiedWildcardKind};
use std::collections::BTreeSet;

pub struct SelectItem<'a> {
    pub output: Output,
    /// None for a column of `*`.
    pub written: Option<&'a ast::Expr>,
}

/// The expressions that are computed after the rows have been grouped.
#[derive(Default)]
pub struct Results<'a> {
    pub items: Vec<SelectItem<'a>>,
    domains: Vec<Option<DeclaredDomain>>,
    order: Vec<SortKey>,
    distinct: Option<Vec<Expr>>,
    is_distinct_on: bool,
    qualify: Option<Expr>,
}

impl Results<'_> {
    pub fn exprs_mut(&mut self) -> impl Iterator<Item = &mut Expr> {
        let keys = self.order.iter_mut().map(|key| &mut key.value).chain(self.distinct.iter_mut().flatten());
        self.items.iter_mut().map(|item| &mut item.output.value).chain(keys).chain(&mut self.qualify)
    }
}

fn check_clauses(select: &ast::Select) -> Result<()> {
    refuse_present([
        (select.into.is_some(), "INTO in this place"),
        (select.top.is_some(), "TOP"),
        (select.select_modifiers.is_some() || select.value_table_mode.is_some(), "this modifier of SELECT"),
        (select.exclude.is_some(), "EXCLUDE"),
        (!select.lateral_views.is_empty(), "LATERAL VIEW"),
        (select.prewhere.is_some(), "PREWHERE"),
        (!select.connect_by.is_empty(), "CONNECT BY"),
        (!select.cluster_by.is_empty(), "CLUSTER BY"),
        (!select.distribute_by.is_empty(), "DISTRIBUTE BY"),
        (!select.sort_by.is_empty(), "SORT BY"),
        (select.flavor != ast::SelectFlavor::Standard, "FROM before SELECT"),
    ])
}

fn expanded<'a>(outputs: Vec<Output>) -> Vec<SelectItem<'a>> {
    outputs.into_iter().map(|output| SelectItem { output, written: None }).collect()
}

/// Adds the steps of set-returning calls. One that reads the rows of another comes in a later step.
pub fn expand(mut relation: Relation, mut calls: Vec<Computed>) -> Relation {
    while !calls.is_empty() {
        let mut waits = calls.iter().map(|call| reads_any(&call.value, &calls)).collect::<Vec<_>>().into_iter();
        let ready = calls.extract_if(.., |_| waits.next() == Some(false)).collect();
        relation = relation.then(Step::Expand { calls: ready, ordinality: None });
    }
    relation
}

impl<'a> Binder<'a> {
    /// As in PostgreSQL, the select list is bound before WHERE. The order decides the types of parameters.
    pub(super) fn select(&mut self, select: &'a ast::Select, tail: Tail<'a>) -> Result<Query> {
        check_clauses(select)?;
        let recursions = self.recursive_references();
        let from = self.from(&select.from)?;
        let is_recursive = self.recursive_references() > recursions;
        (self.level.select, self.level.named_windows) = (Some(select), &select.named_window);
        self.level.has_keys = select.distinct.is_some()
            || matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if !keys.is_empty());
        self.level.clause = Clause::Select;
        let mut results = Results::default();
        for item in &select.projection {
            let bound = self.select_item(item)?;
            self.note(|notes| notes.add_labels(item, bound.iter().map(|it| it.output.name.clone())));
            results.items.extend(bound);
        }
        results.domains = self.domains_of_items(&results.items)?;
        let filtered = from.filtered(self.clause_condition(Clause::Plain("WHERE"), select.selection.as_ref())?);
        self.note_aliases(select, &results.items, tail)?;
        let having = self.clause_condition(Clause::Having, select.having.as_ref())?;
        results.qualify = select.qualify.as_ref().map(|written| self.qualify(written)).transpose()?;
        let groups = self.in_clause(Clause::GroupBy, |binder| binder.group_by(&select.group_by, &mut results.items))?;
        self.order_by(tail, &mut results)?;
        self.distinct(select.distinct.as_ref(), &mut results)?;
        self.level.aliases.clear();
        let limit = self.limit(tail)?;
        self.check_named_windows()?;
        if is_recursive && !self.level.aggregates.is_empty() {
            return Err(super::with::misplaced_recursion("a query with aggregates"));
        }
        self.level.lockable.obstacle = self.obstacle_to_locks(select, &results);
        let grouped = self.grouped(filtered, groups, having, &mut results)?;
        let windowed = grouped.then(Step::Window(std::mem::take(&mut self.level.windows)));
        Ok(self.finish(windowed.filtered(results.qualify.take()), results, limit))
    }

    fn domains_of_items(&self, items: &[SelectItem<'a>]) -> Result<Vec<Option<DeclaredDomain>>> {
        items.iter().take_while(|_| self.has_domains).map(|it| self.domain_of(it.written, &it.output.value)).collect()
    }

    fn clause_condition(&mut self, clause: Clause, written: Option<&'a ast::Expr>) -> Result<Option<Expr>> {
        written.map(|it| self.in_clause(clause, |binder| binder.condition(it, clause.name()))).transpose()
    }

    fn note_aliases(&mut self, select: &ast::Select, items: &[SelectItem<'a>], tail: Tail<'a>) -> Result<()> {
        if !self.catalog.is_lenient() || select.having.is_none() && select.qualify.is_none() && tail.order.is_none() {
            return Ok(());
        }
        let alias = |it: &ast::SelectItem| match it {
            ast::SelectItem::ExprWithAlias { alias, .. } => Some(folded(alias)),
            _ => None,
        };
        let names: BTreeSet<String> = select.projection.iter().filter_map(alias).collect();
        for Output { name, value } in items.iter().map(|it| &it.output).filter(|it| names.contains(&it.name)) {
            let value = self.copy(value)?;
            self.level.aliases.push(Output { name: name.clone(), value });
        }
        Ok(())
    }

    /// Filters by the results of window functions, as HAVING does by those of aggregates.
    fn qualify(&mut self, written: &'a ast::Expr) -> Result<Expr> {
        refuse_present([(!self.catalog.is_lenient(), "QUALIFY")])?;
        let condition = self.condition(written, "QUALIFY")?;
        refuse_present([(reads_any(&condition, &self.level.set_calls), "a set-returning function in QUALIFY")])?;
        if self.level.windows.is_empty() {
            return Err(malformed("QUALIFY needs a window function in the select list or in its condition"));
        }
        Ok(condition)
    }

    fn obstacle_to_locks(&self, select: &ast::Select, results: &Results<'a>) -> Option<&'static str> {
        let clauses = [
            (results.distinct.is_some(), "DISTINCT"),
            (matches!(&select.group_by, ast::GroupByExpr::Expressions(keys, _) if !keys.is_empty()), "GROUP BY"),
            (select.having.is_some(), "HAVING"),
            (!self.level.aggregates.is_empty(), "aggregate functions"),
            (!self.level.windows.is_empty(), "window functions"),
            (!self.level.set_calls.is_empty(), "set-returning functions in its select list"),
        ];
        clauses.into_iter().find(|(is_present, _)| *is_present).map(|(_, name)| name)
    }

    /// Applies ORDER BY and LIMIT to VALUES or a set operation.
    pub(super) fn select_all(&mut self, source: Source, fields: Vec<Field>, tail: Tail<'a>) -> Result<Query> {
        if matches!(source, Source::SetOperation { .. }) {
            self.level.lockable.obstacle = Some("UNION, INTERSECT or EXCEPT");
        }
        let (relation, item) = self.source(source, fields, None)?;
        self.level.items.push(item);
        self.level.clause = Clause::Plain("this ORDER BY");
        let mut results = Results { items: expanded(self.star(None)?), ..Results::default() };
        results.domains = self.domains_of_items(&results.items)?;
        self.order_by(tail, &mut results)?;
        let limit = self.limit(tail)?;
        Ok(self.finish(relation, results, limit))
    }

    /// Binds a select list whose expressions read one row each, as that of RETURNING.
    pub(crate) fn typed_outputs(&mut self, items: &'a [ast::SelectItem]) -> Result<Vec<Output>> {
        let mut outputs = Vec::new();
        for item in items {
            outputs.extend(self.select_item(item)?.into_iter().map(|item| item.output));
        }
        outputs.into_iter().map(|it| Ok(Output { value: self.with_known_type(it.value)?, name: it.name })).collect()
    }

    fn select_item(&mut self, item: &'a ast::SelectItem) -> Result<Vec<SelectItem<'a>>> {
        use ast::SelectItem as I;
        let is_plain = |options: &ast::WildcardAdditionalOptions| {
            ast::WildcardAdditionalOptions { opt_alias: None, ..options.clone() } == Default::default()
        };
        let (expr, alias) = match item {
            I::UnnamedExpr(expr) => (without_parentheses(expr), None),
            I::ExprWithAlias { expr, alias } => (without_parentheses(expr), Some(folded(alias))),
            I::Wildcard(_) if self.level.items.is_empty() => return Err(malformed("SELECT * needs FROM")),
            I::Wildcard(options) if is_plain(options) => return self.star(Some(item)).map(expanded),
            I::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(table), options) if is_plain(options) => {
                return self.star_of(table).map(expanded);
            }
            _ => return Err(unsupported("this kind of item in a select list")),
        };
        if let Some(outputs) = self.expansion(expr) {
            return outputs.map(expanded);
        }
        refuse_literal_as_alias(item, self.catalog)?;
        let value = self.value(expr)?;
        let name = alias.or_else(|| self.called_name(expr));
        let name = name.unwrap_or_else(|| output_name(expr, &value, &self.subqueries));
        let value = self.as_result(expr, value)?;
        Ok(vec![SelectItem { output: Output { name, value }, written: Some(expr) }])
    }

    /// Expands `table.*` and `(record).*`. None for any other expression.
    pub(crate) fn expansion(&mut self, expr: &'a ast::Expr) -> Option<Result<Vec<Output>>> {
        if let ast::Expr::QualifiedWildcard(table, _) = expr {
            return Some(self.star_of(table));
        }
        // The front end parses `(record).*` as a field with this name.
        if let ast::Expr::CompoundFieldAccess { root, access_chain } = expr
            && let [chain @ .., AccessExpr::Dot(ast::Expr::Identifier(last))] = &access_chain[..]
            && last.value == "*"
        {
            return Some(self.access(root, chain).and_then(|record| self.fields_of(&record)));
        }
        None
    }

    fn order_by(&mut self, tail: Tail<'a>, results: &mut Results<'a>) -> Result<()> {
        for written in tail.order.unwrap_or_default() {
            let value = self.key(&written.expr, &mut results.items, "ORDER BY")?;
            if results.order.iter().all(|earlier| earlier.value != value) {
                results.order.push(sort_key(value, written)?);
            }
        }
        Ok(())
    }

    fn distinct(&mut self, written: Option<&'a ast::Distinct>, results: &mut Results<'a>) -> Result<()> {
        let mut keys = Vec::new();
        match written {
            None | Some(ast::Distinct::All) => return Ok(()),
            Some(ast::Distinct::Distinct) => {
                for SelectItem { output, .. } in &mut results.items {
                    output.value = self.copy(&output.value).and_then(|value| self.comparable(value))?;
                    keys.push(output.value.clone());
                }
            }
            Some(ast::Distinct::On(list)) => {
                results.is_distinct_on = true;
                keys =
                    list.iter().map(|key| self.key(key, &mut results.items, "DISTINCT ON")).collect::<Result<_>>()?;
            }
        }
        let leading: Vec<&Expr> =
            results.order.iter().map(|key| &key.value).take_while(|it| keys.contains(it)).collect();
        if leading.len() < results.order.len()
            && !(results.is_distinct_on && keys.iter().all(|key| leading.contains(&key)))
        {
            let message = match results.is_distinct_on {
                true => "ORDER BY must begin with the keys of DISTINCT ON",
                false => "with DISTINCT, the keys of ORDER BY must be in the select list",
            };
            return Err(invalid(sqlstate::INVALID_COLUMN_REFERENCE, message));
        }
        results.distinct = Some(keys);
        Ok(())
    }

    /// Keys become columns, so that an output which is a key has the value by which its row was sorted.
    fn finish(&mut self, mut relation: Relation, results: Results<'a>, limit: Step) -> Query {
        let Results { items, domains, mut order, mut distinct, is_distinct_on, .. } = results;
        // As in PostgreSQL, set-returning calls follow a sort that does not read them.
        let mut set_calls = std::mem::take(&mut self.level.set_calls);
        let has_ties = matches!(limit, Step::Limit { with_ties: true, .. });
        if distinct.is_some() || has_ties || order.iter().any(|key| reads_any(&key.value, &set_calls)) {
            relation = expand(relation, std::mem::take(&mut set_calls));
        }
        let mut outputs: Vec<Output> = items.into_iter().map(|item| item.output).collect();
        let mut computed: Vec<Computed> = Vec::new();
        for key in order.iter_mut().map(|key| &mut key.value).chain(distinct.iter_mut().flatten()) {
            model::budget::checkpoint();
            if matches!(key.operation, Operation::Column(_)) {
                continue;
            }
            // Two outputs `random()` have different values, so each gets its own column.
            let output = outputs.iter_mut().find(|output| output.value == *key);
            let column = match computed.iter().find(|it| it.value == *key && output.is_none()) {
                Some(equal) => equal.column,
                None => {
                    let column = self.new_column_for(key);
                    computed.push(Computed { column, value: key.clone() });
                    column
                }
            };
            *key = self.column(column);
            output.into_iter().for_each(|output| output.value = key.clone());
        }
        let mut relation = relation.then(Step::Compute(computed));
        if let Some(keys) = distinct {
            relation = relation.then(if is_distinct_on {
                Step::DistinctOn { keys, order: order.clone() }
            } else {
                Step::Distinct(keys)
            });
        }
        let relation = expand(relation.then(Step::Sort(order)), set_calls).then(limit);
        Query { relation, outputs, lockable: std::mem::take(&mut self.level.lockable), domains }
    }
}
