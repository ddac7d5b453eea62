//! Expands views: each reference is replaced by the view's query, as a subquery with the view's name.
//!
//! A common table expression hides a view of the same name, but does not affect names inside a view. A view keeps the
//! meaning that it had when it was created: its stored SQL has all column names qualified, so tables may gain columns,
//! and its tables are schema-qualified here, so no name of the outer query can capture them.

pub(crate) mod for_binder;
pub(crate) mod standard_forms;

use crate::expand::function::{self, ExpansionBudget};
use crate::names::Relation;
use crate::parse::old_rules::keep_meaning_of_view;
use crate::parse::parse_stored_with;
use crate::parse::template::parse_query_template;
use crate::statement::Statement;
use model::schema::VIEW_DEPTH_MAX;
use model::{Code, Error, PrivilegeTarget, RequiredRights, Result, Rights, View};
use sql_cluster::Schema;
use sql_cluster::rules::Rules;
use sql_syntax::extension_calls::set_public_prefix;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::locks::reject_locks;
use sql_syntax::parts::quoted;
use sql_syntax::printing::to_sql;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, SECURITY_BARRIER_ALIAS, fold_case};
use sqlparser::ast::{Expr, ObjectNamePart, Query, SelectItem, SetExpr, TableAlias, TableFactor, With};
use std::collections::BTreeSet;

/// The maximum number of view references in one statement, including nested ones.
pub(super) const EXPANSIONS_MAX: usize = 1_000;
/// The maximum total size of the SQL text of the views expanded in one statement. A view is parsed once for each
/// reference.
pub(super) const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// Replaces references to views with their queries, and attaches the queries of functions to their calls.
///
/// Errors: `LimitExceeded` for too many or too deep views; `Unsupported` for a locking clause; those of
/// `function::expand`.
pub(crate) fn expand(tree: &mut impl walk::Tree, schema: &dyn Schema) -> Result<()> {
    if schema.uses_binder() {
        return reject_locks(tree);
    }
    expand_within(tree, schema, &mut ExpansionBudget::default())
}

/// Like `expand`, as a part of a statement that has expanded others already.
pub(super) fn expand_within(
    tree: &mut impl walk::Tree,
    schema: &dyn Schema,
    budget: &mut ExpansionBudget,
) -> Result<()> {
    function::expand(tree, schema, budget)?;
    // Every query passes here on its way to an executor, which would ignore a locking clause.
    reject_locks(tree)?;
    expand_views(tree, schema, budget)
}

/// Like `expand_within`, for a tree whose own calls are expanded already.
pub(super) fn expand_views(
    tree: &mut impl walk::Tree,
    schema: &dyn Schema,
    budget: &mut ExpansionBudget,
) -> Result<()> {
    if !schema.has_views() {
        return Ok(());
    }
    let mut expansion = Expansion { schema, budget };
    walk_tables(tree, |factor, name| expansion.replace(factor, &name, 0))
}

/// The tables and views that a query names, not those inside views.
pub(crate) fn referenced_relations(query: &Query) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    walk_tables(&mut query.clone(), |_, name| {
        names.insert(name);
        Ok(())
    })?;
    Ok(names)
}

/// Calls `on_table` for each table or view in FROM, except common table expressions and `information_schema`.
///
/// Errors: `NoSuchTable` for a schema that does not exist; those of `on_table`.
pub(crate) fn walk_tables(
    tree: &mut impl walk::Tree,
    on_table: impl FnMut(&mut TableFactor, String) -> Result<()>,
) -> Result<()> {
    walk::change(tree, &mut Walker { scopes: Vec::new(), detached_withs: Vec::new(), on_table })
}

struct Walker<F> {
    /// The names of the common table expressions that are in scope.
    scopes: Vec<Vec<String>>,
    /// The WITH clauses of the enclosing queries, detached because they have been walked already.
    detached_withs: Vec<Option<With>>,
    on_table: F,
}

impl<F: FnMut(&mut TableFactor, String) -> Result<()>> RewritingVisitor for Walker<F> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let mut with = query.with.take();
        let mut names: Vec<String> = Vec::new();
        if let Some(with) = &mut with {
            let all = with.cte_tables.iter().map(|cte| fold_case(&cte.alias.name).text);
            if with.recursive {
                names.extend(all);
            }
            for cte in &mut with.cte_tables {
                // A CTE sees the earlier CTEs and, with RECURSIVE, also itself.
                self.scopes.push(names.clone());
                let walked = walk::change(&mut cte.query, self);
                self.scopes.pop();
                walked?;
                names.push(fold_case(&cte.alias.name).text);
            }
        }
        self.scopes.push(names);
        self.detached_withs.push(with);
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.scopes.pop();
        query.with = self.detached_withs.pop().flatten();
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let TableFactor::Table { name, args: None, .. } = &*factor else { return Ok(()) };
        match Relation::named(name)? {
            Relation::Unqualified(name) if self.scopes.iter().flatten().any(|known| *known == name.text) => Ok(()),
            Relation::Unqualified(name) | Relation::Public(name) | Relation::WithHiddenColumns(name) => {
                (self.on_table)(factor, name.text)
            }
            Relation::Information => Ok(()),
        }
    }
}

/// Schema-qualifies a table in FROM, so that no common table expression can hide it.
pub(crate) fn qualify(factor: &mut TableFactor, name: &str) {
    let TableFactor::Table { name: written, alias, .. } = factor else { return };
    if written.0.len() == 1 {
        // Without an alias, `t.*` would no longer match the table.
        alias.get_or_insert_with(|| TableAlias { explicit: true, name: quoted(name), columns: Vec::new(), at: None });
        written.0.insert(0, ObjectNamePart::Identifier(quoted(PUBLIC_SCHEMA)));
    }
}

struct Expansion<'a> {
    schema: &'a dyn Schema,
    budget: &'a mut ExpansionBudget,
}

impl Expansion<'_> {
    /// Replaces a FROM item with its query if it is a view. `depth` is the number of enclosing views.
    fn replace(&mut self, factor: &mut TableFactor, name: &str, depth: usize) -> Result<()> {
        let TableFactor::Table { alias, .. } = &mut *factor else { return Ok(()) };
        let Some(view) = self.schema.view(name) else {
            if depth > 0 {
                qualify(factor, name);
            }
            return Ok(());
        };
        let too_many = |message: String| Err(Error::new(Code::LimitExceeded, message));
        if depth >= VIEW_DEPTH_MAX {
            return too_many(format!("views can be nested at most {VIEW_DEPTH_MAX} deep"));
        }
        self.budget.views = match self.budget.views.checked_sub(1) {
            Some(left) => left,
            None => return too_many(format!("a statement reads at most {EXPANSIONS_MAX} views")),
        };
        self.budget.view_bytes = match self.budget.view_bytes.checked_sub(view.text.len()) {
            Some(left) => left,
            None => {
                let mib = EXPANDED_BYTES_MAX >> 20;
                return too_many(format!("the views that a statement reads have at most {mib} MiB of text together"));
            }
        };
        let alias = alias.take().unwrap_or_else(|| TableAlias {
            explicit: true,
            name: quoted(name),
            columns: Vec::new(),
            at: None,
        });
        let subquery = self.query_of(&view, depth + 1)?;
        *factor = TableFactor::Derived { lateral: false, subquery, alias: Some(alias), sample: None };
        Ok(())
    }

    /// `SELECT inner AS outer, ... FROM (the view's query) AS name`
    fn query_of(&mut self, view: &View, depth: usize) -> Result<Box<Query>> {
        let mut inner = parse_view_query(view)?;
        keep_meaning_of_view(&mut inner, view.rules, Rules::of_query(self.schema).recorded)?;
        function::expand_in_view(&mut inner, view, self.schema, self.budget)?;
        walk_tables(&mut inner, |factor, name| self.replace(factor, &name, depth))?;
        let mut query = parse_query_template("SELECT 1 FROM (SELECT 1) AS v")?;
        let SetExpr::Select(select) = &mut *query.body else {
            return Err(Error::internal("generated SQL is not SELECT"));
        };
        let item = |(inner, outer): &(String, String)| SelectItem::ExprWithAlias {
            expr: Expr::Identifier(quoted(inner)),
            alias: quoted(outer),
        };
        select.projection = view.columns.iter().map(item).collect();
        for from in &mut select.from {
            if let TableFactor::Derived { subquery, alias: Some(alias), .. } = &mut from.relation {
                std::mem::swap(subquery, &mut inner);
                alias.name =
                    quoted(if hides_rows(view, self.schema) { SECURITY_BARRIER_ALIAS } else { view.name.as_str() });
            }
        }
        Ok(query)
    }
}

/// Whether the view reads anything that the caller has no privilege to read.
fn hides_rows(view: &View, schema: &dyn Schema) -> bool {
    let need = |name: &String| RequiredRights { on: PrivilegeTarget::Table(name.clone()), rights: Rights::SELECT };
    let call = |name: &String| RequiredRights { on: PrivilegeTarget::Routine(name.clone()), rights: Rights::EXECUTE };
    let needs: Vec<RequiredRights> = view.uses.iter().map(need).chain(view.calls.iter().map(call)).collect();
    schema.authorize(&needs).is_err()
}

/// Wraps a query in a security barrier, so that outer expressions never see the rows that it filters out.
pub(crate) fn with_security_barrier(mut inner: Box<Query>) -> Result<Box<Query>> {
    let mut query = parse_query_template(&format!("SELECT * FROM (SELECT 1) AS {}", quoted(SECURITY_BARRIER_ALIAS)))?;
    let SetExpr::Select(select) = &mut *query.body else { return Err(Error::internal("generated SQL is not SELECT")) };
    if let Some(TableFactor::Derived { subquery, .. }) = select.from.first_mut().map(|from| &mut from.relation) {
        std::mem::swap(subquery, &mut inner);
    }
    Ok(query)
}

/// Returns the query with LIMIT 0, for finding out its columns.
pub(crate) fn with_limit_zero(query: &Query) -> Result<Box<Query>> {
    let mut probe = Box::new(query.clone());
    remove_limits(&mut probe);
    probe.limit_clause = parse_query_template("SELECT 1 LIMIT 0")?.limit_clause;
    Ok(probe)
}

/// The clauses within parentheses count as those of the query around them, which cannot have a second LIMIT.
fn remove_limits(query: &mut Query) {
    query.limit_clause = None;
    // Keep FETCH with PERCENT, which the engine rejects, so that an unreadable view is not created.
    query.fetch.take_if(|fetch| !fetch.percent);
    if let SetExpr::Query(inner) = &mut *query.body {
        remove_limits(inner);
    }
}

pub(crate) fn parse_view_query(view: &View) -> Result<Box<Query>> {
    // Earlier releases stored the calls of a function that shadows a built-in one without the schema.
    let is_unqualified = |name: &&String| {
        is_callable_by_users(name)
            && !view.text.replace('"', "").to_lowercase().contains(&format!("{PUBLIC_SCHEMA}.{name}("))
    };
    match parse_stored_with(&view.text, &view.calls.iter().filter(is_unqualified).cloned().collect())? {
        Statement::Query(query) => Ok(query),
        other => Err(Error::internal(format!("a view must be a query, not {}", other.kind()))),
    }
}

/// Returns the query of a view after `finish` has changed it. With `qualifies_names`, the names of its tables and
/// functions first get their schema.
pub(crate) fn rewritten_text(
    view: &View,
    qualifies_names: bool,
    finish: impl FnOnce(&mut Query) -> Result<()>,
) -> Result<String> {
    let mut query = parse_view_query(view)?;
    if qualifies_names {
        set_public_prefix(&mut query, true)?;
        walk_tables(&mut query, |factor, name| {
            qualify(factor, &name);
            Ok(())
        })?;
    }
    finish(&mut query)?;
    to_sql(query)
}
