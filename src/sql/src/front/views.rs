//! Views in queries: each gives way to its own query, in parentheses and under its name.
//!
//! Names follow their scopes: a common table expression hides a view of its name, but not inside the view. What a view
//! reads is read as it was meant when the view was made: its text has every name in full, so that a table may grow, and its
//! tables are qualified here, so that no name of the outer query can come between.

use crate::cluster::Schema;
use crate::front::change::{quoted, template};
use crate::front::names::Relation;
use crate::front::parse::parse_stored;
use crate::front::routine::function;
use crate::front::statement::Statement;
use crate::syntax::{BARRIER, Name, PUBLIC, fold};
use generics::walk::{self, Change};
use model::schema::VIEW_DEPTH_MAX;
use model::{Code, Error, Need, Result, Rights, Target, View};
use sqlparser::ast::{
    Expr, ObjectNamePart, Query, SelectItem, SetExpr, TableAlias, TableFactor, Value, ValueWithSpan, With,
};
use std::collections::BTreeSet;

/// Views in one statement, those in views included.
const EXPANSIONS_MAX: usize = 1_000;
/// The bytes that their texts may have together: each is parsed as often as it is read.
const EXPANDED_BYTES_MAX: usize = 4 << 20;

/// Puts the queries of views in place of their names, and what functions say in place of their calls.
///
/// Errors: `LimitExceeded` for too many or too deep views; those of `function::expand`.
pub(super) fn expand(tree: &mut impl walk::Tree, schema: &dyn Schema) -> Result<()> {
    let mut functions = function::Budget::default();
    function::expand(tree, schema, &mut functions)?;
    if !schema.has_views() {
        return Ok(());
    }
    let mut expansion = Expansion { schema, left: EXPANSIONS_MAX, bytes_left: EXPANDED_BYTES_MAX, functions };
    walk_tables(tree, |factor, name| expansion.replace(factor, &name, 0))
}

/// The tables and views that a query names, not those inside views.
pub(super) fn names_of(query: &Query) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    walk_tables(&mut query.clone(), |_, name| {
        names.insert(name);
        Ok(())
    })?;
    Ok(names)
}

/// Calls `on_table` for each table or view in FROM, but for common table expressions and `information_schema`.
///
/// Errors: `NoSuchTable` for a schema that does not exist; those of `on_table`.
pub(super) fn walk_tables(
    tree: &mut impl walk::Tree,
    on_table: impl FnMut(&mut TableFactor, String) -> Result<()>,
) -> Result<()> {
    walk::change(tree, &mut Walker { scopes: Vec::new(), held: Vec::new(), on_table })
}

struct Walker<F> {
    /// Names of the common table expressions that the place can see.
    scopes: Vec<Vec<String>>,
    /// WITH clauses of the queries around, which have been walked already.
    held: Vec<Option<With>>,
    on_table: F,
}

impl<F: FnMut(&mut TableFactor, String) -> Result<()>> Change for Walker<F> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let mut with = query.with.take();
        let mut names: Vec<String> = Vec::new();
        if let Some(with) = &mut with {
            let all = with.cte_tables.iter().map(|cte| fold(&cte.alias.name).text);
            if with.recursive {
                names.extend(all);
            }
            for cte in &mut with.cte_tables {
                // The expression sees those before it, and itself where it may be recursive.
                self.scopes.push(names.clone());
                let walked = walk::change(&mut cte.query, self);
                self.scopes.pop();
                walked?;
                names.push(fold(&cte.alias.name).text);
            }
        }
        self.scopes.push(names);
        self.held.push(with);
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.scopes.pop();
        query.with = self.held.pop().flatten();
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let TableFactor::Table { name, args: None, .. } = &*factor else { return Ok(()) };
        match Relation::named(name)? {
            Relation::Unqualified(name) if self.scopes.iter().flatten().any(|known| *known == name.text) => Ok(()),
            Relation::Unqualified(name) | Relation::Public(name) | Relation::Whole(name) => {
                (self.on_table)(factor, name.text)
            }
            Relation::Information => Ok(()),
        }
    }
}

/// Says that a name in FROM is a table's, whatever the query calls so.
pub(super) fn qualify(factor: &mut TableFactor, name: &str) {
    let TableFactor::Table { name: written, alias, .. } = factor else { return };
    if written.0.len() == 1 {
        // Without one, `t.*` is of no table any more.
        alias.get_or_insert_with(|| TableAlias { explicit: true, name: quoted(name), columns: Vec::new(), at: None });
        written.0.insert(0, ObjectNamePart::Identifier(quoted(PUBLIC)));
    }
}

struct Expansion<'a> {
    schema: &'a dyn Schema,
    left: usize,
    bytes_left: usize,
    functions: function::Budget,
}

impl Expansion<'_> {
    /// A table in FROM, `depth` views deep, becomes the query that it stands for if it is a view.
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
            return too_many(format!("views over views are at most {VIEW_DEPTH_MAX} deep"));
        }
        self.left = match self.left.checked_sub(1) {
            Some(left) => left,
            None => return too_many(format!("a statement reads at most {EXPANSIONS_MAX} views")),
        };
        self.bytes_left = match self.bytes_left.checked_sub(view.text.len()) {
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
        let mut inner = query_in(&view.text)?;
        function::expand(&mut inner, self.schema, &mut self.functions)?;
        walk_tables(&mut inner, |factor, name| self.replace(factor, &name, depth))?;
        let mut query = template("SELECT 1 FROM (SELECT 1) AS v")?;
        let SetExpr::Select(select) = &mut *query.body else { return Err(Error::internal("a template is no SELECT")) };
        let item = |(inner, outer): &(String, String)| SelectItem::ExprWithAlias {
            expr: Expr::Identifier(quoted(inner)),
            alias: quoted(outer),
        };
        select.projection = view.columns.iter().map(item).collect();
        for from in &mut select.from {
            if let TableFactor::Derived { subquery, alias: Some(alias), .. } = &mut from.relation {
                std::mem::swap(subquery, &mut inner);
                alias.name = quoted(if self.hides_rows(view) { BARRIER } else { view.name.as_str() });
            }
        }
        Ok(query)
    }

    /// Whether the view reads anything that its reader may not.
    fn hides_rows(&self, view: &View) -> bool {
        let need = |name: &String| Need { on: Target::Table(name.clone()), rights: Rights::SELECT };
        let call = |name: &String| Need { on: Target::Routine(name.clone()), rights: Rights::EXECUTE };
        let needs: Vec<Need> = view.uses.iter().map(need).chain(view.calls.iter().map(call)).collect();
        self.schema.judge(&needs).is_err()
    }
}

/// The same rows behind a security barrier: the caller's expressions do not see those that the query leaves out.
pub(super) fn behind_barrier(mut inner: Box<Query>) -> Result<Box<Query>> {
    let mut query = template(&format!("SELECT * FROM (SELECT 1) AS {}", quoted(BARRIER)))?;
    let SetExpr::Select(select) = &mut *query.body else { return Err(Error::internal("a template is no SELECT")) };
    if let Some(TableFactor::Derived { subquery, .. }) = select.from.first_mut().map(|from| &mut from.relation) {
        std::mem::swap(subquery, &mut inner);
    }
    Ok(query)
}

/// The query with LIMIT 0: its columns are all that is asked for.
pub(super) fn without_rows(query: &Query) -> Result<Box<Query>> {
    let mut probe = Box::new(query.clone());
    probe.limit_clause = template("SELECT 1 LIMIT 0")?.limit_clause;
    // These are refused by the engine, and a view with them could never be read.
    probe.fetch = probe.fetch.take().filter(|fetch| fetch.with_ties || fetch.percent);
    Ok(probe)
}

fn query_in(text: &str) -> Result<Box<Query>> {
    match parse_stored(text)? {
        Statement::Query(query) => Ok(query),
        other => Err(Error::internal(format!("a view is a query, not {}", other.kind()))),
    }
}

/// The query as a text that reads as the same. The parser shows a text as it is where two quotes follow one another, or one
/// follows a backslash, and takes them for escaped: so all quotes are doubled before.
fn spelled(query: &Query) -> Result<String> {
    struct Quotes;
    impl Change for Quotes {
        fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
            if let Value::SingleQuotedString(text) = &mut value.value {
                *text = text.replace('\'', "''");
            }
            Ok(())
        }
    }
    let mut query = query.clone();
    walk::change(&mut query, &mut Quotes)?;
    Ok(query.to_string())
}

/// The definition of a view. Its query's names have been resolved; `found` has what it calls its columns, and what users do.
///
/// Errors: `InvalidStatement` when columns have no name, or two the same.
pub(super) fn define(
    name: &Name,
    columns: &[Name],
    query: &Query,
    found: Vec<(String, String)>,
    schema: &dyn Schema,
) -> Result<View> {
    let calls = function::called(query, schema)?;
    if let Some(called) = calls.iter().find(|called| called.in_from) {
        let message = format!("the rows of function \"{}\" in a view are not supported", called.name);
        return Err(Error::new(Code::Unsupported, message).with_hint("write its query into the view"));
    }
    if columns.len() > found.len() {
        let message = format!("the query has {} columns, {} are named", found.len(), columns.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    let given = columns.iter().map(|name| Some(&name.text)).chain(std::iter::repeat(None));
    let pair = |((inner, own), given): ((String, String), Option<&String>)| (inner, given.cloned().unwrap_or(own));
    let pairs = found.into_iter().zip(given).map(pair).collect();
    let uses = names_of(query)?.into_iter().filter(|name| schema.system_columns(PUBLIC, name).is_none()).collect();
    let calls = calls.into_iter().map(|called| called.name).collect();
    let view = View { name: name.text.clone(), columns: pairs, text: spelled(query)?, uses, calls, version: 0 };
    view.validate()?;
    // What can not be read back could never be used.
    query_in(&view.text)?;
    Ok(view)
}
