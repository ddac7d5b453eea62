//! Finds the tables that the locking clauses of a query apply to.

use crate::names::{NameResolver, Relation};
use model::{Code, Error, LockMode, LockWait, Result, Rights, Table};
use sql_cluster::Schema;
use sql_syntax::locks::Lock;
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{JoinOperator, Query, SetExpr, TableFactor, TableWithJoins};
use std::sync::Arc;

/// A table whose rows a query locks.
#[derive(Clone, Debug)]
pub struct Target {
    pub table: Arc<Table>,
    /// The table's name in the query.
    pub(crate) qualifier: String,
    pub(crate) mode: LockMode,
    pub(crate) wait: LockWait,
    /// The columns that the rewritten query returns: the primary key, then those that must be unchanged when locked.
    pub(super) columns: Vec<usize>,
}

impl Target {
    /// The privileges that the lock needs. That of a global row is only checked at COMMIT, and so blocks nobody.
    pub fn rights(&self) -> Rights {
        if self.table.is_global() { Rights::SELECT } else { Rights::UPDATE }
    }

    /// Whether the lock conflicts with changes of a column. Only such a change makes the query read the newest row.
    pub(super) fn conflicts_with_change_of(&self, column: usize) -> bool {
        self.mode != LockMode::KeyShare || self.table.unique_indexes().any(|index| index.columns.contains(&column))
    }
}

/// An item of FROM other than a join.
struct Item<'q> {
    factor: &'q TableFactor,
    qualifier: Option<String>,
    /// Whether an outer join may fill it with NULLs.
    is_nullable: bool,
}

/// The recursion depth is that of parentheses, which the parser limits.
fn collect<'q>(from: &'q TableWithJoins, items: &mut Vec<Item<'q>>) {
    let start = items.len();
    collect_factor(&from.relation, items);
    for join in &from.joins {
        let middle = items.len();
        collect_factor(&join.relation, items);
        let nullable = match join.join_operator {
            JoinOperator::Left(_) | JoinOperator::LeftOuter(_) => &mut items[middle..],
            JoinOperator::Right(_) | JoinOperator::RightOuter(_) => &mut items[start..middle],
            JoinOperator::FullOuter(_) => &mut items[start..],
            _ => &mut [],
        };
        nullable.iter_mut().for_each(|item| item.is_nullable = true);
    }
}

fn collect_factor<'q>(factor: &'q TableFactor, items: &mut Vec<Item<'q>>) {
    let name = match factor {
        TableFactor::NestedJoin { table_with_joins, alias: None } => return collect(table_with_joins, items),
        TableFactor::Table { name, alias: None, .. } => name.0.last().and_then(|part| part.as_ident()),
        TableFactor::Table { alias, .. }
        | TableFactor::NestedJoin { alias, .. }
        | TableFactor::Derived { alias, .. }
        | TableFactor::Function { alias, .. }
        | TableFactor::UNNEST { alias, .. } => alias.as_ref().map(|alias| &alias.name),
        _ => None,
    };
    items.push(Item { factor, qualifier: name.map(|name| fold_case(name).text), is_nullable: false });
}

/// Returns the tables that a query's own clauses lock, in the order of FROM.
///
/// Errors: `NoSuchTable`; `Unsupported` or `InvalidStatement` for an item of FROM that cannot be locked.
pub(crate) fn locked_tables(query: &Query, names: NameResolver<'_>) -> Result<Vec<Target>> {
    let locks = query.locks.iter().map(Lock::new).collect::<Result<Vec<_>>>()?;
    let mut items = Vec::new();
    let mut body = &*query.body;
    while let SetExpr::Query(inner) = body {
        body = &inner.body;
    }
    if let SetExpr::Select(select) = body {
        select.from.iter().for_each(|from| collect(from, &mut items));
    }
    for lock in &locks {
        if let Some(name) = &lock.of
            && !items.iter().any(|item| item.qualifier.as_ref() == Some(&name.text))
        {
            let message = format!("table \"{}\" of {} is not in the FROM clause", name.text, lock.title());
            return Err(Error::new(Code::InvalidStatement, message).with_hint("if it has an alias, write the alias"));
        }
    }
    let (mut targets, is_join) = (Vec::new(), items.len() > 1);
    for item in items {
        let applies = |lock: &&Lock| lock.of.as_ref().is_none_or(|of| item.qualifier.as_ref() == Some(&of.text));
        let locks: Vec<&Lock> = locks.iter().filter(applies).collect();
        let Some(strongest) = locks.iter().max_by_key(|lock| lock.mode) else { continue };
        let is_named = locks.iter().any(|lock| lock.of.is_some());
        let refusal = |what: &str, hint: &str| {
            let name = item.qualifier.as_ref().map_or(String::new(), |name| format!(" \"{name}\""));
            let message = format!("{} cannot be applied to {what}{name}", strongest.title());
            Err(Error::new(Code::Unsupported, message).with_hint(hint))
        };
        let table = match lockable(item.factor, query, names.schema, names.text)? {
            Lockable::Skipped(_) if !is_named => continue,
            Lockable::Skipped(what) | Lockable::Refused(what) => {
                return refusal(what, "only rows of tables in FROM can be locked: name them after OF");
            }
            // A query may join any global table for lookups, also where its rows could not be locked.
            Lockable::Table(table)
                if table.is_global() && !is_named && (item.is_nullable || is_join && table.has_hidden_key()) =>
            {
                continue;
            }
            Lockable::Table(_) if item.is_nullable => {
                return refusal("the nullable side of an outer join,", "name the other tables after OF");
            }
            Lockable::Table(table) => table,
        };
        // As in PostgreSQL, NOWAIT in any clause wins over SKIP LOCKED, and that over waiting.
        let is_asked = |wait: &LockWait| locks.iter().any(|lock| lock.wait == *wait);
        let wait = [LockWait::NoWait, LockWait::SkipLocked].into_iter().find(is_asked).unwrap_or_default();
        let (qualifier, columns) = (item.qualifier.unwrap_or_default(), table.primary_key.clone());
        targets.push(Target { table, qualifier, mode: strongest.mode, wait, columns });
    }
    Ok(targets)
}

enum Lockable {
    Table(Arc<Table>),
    /// The item has no rows to lock, so a locking clause without OF ignores it.
    Skipped(&'static str),
    Refused(&'static str),
}

fn lockable(factor: &TableFactor, query: &Query, schema: &dyn Schema, text: &str) -> Result<Lockable> {
    let (name, alias) = match factor {
        TableFactor::Table { name, alias, args: None, .. } => (name, alias),
        TableFactor::Derived { subquery, .. } if !has_from(subquery) => return Ok(Lockable::Skipped("the values")),
        TableFactor::Derived { .. } => return Ok(Lockable::Refused("the subquery")),
        TableFactor::NestedJoin { .. } => return Ok(Lockable::Refused("the join")),
        _ => return Ok(Lockable::Skipped("the function")),
    };
    let mut ctes = query.with.iter().flat_map(|with| &with.cte_tables);
    let name = match Relation::named(name)? {
        Relation::Unqualified(name) if ctes.any(|cte| fold_case(&cte.alias.name).text == name.text) => {
            return Ok(Lockable::Skipped("the WITH query"));
        }
        Relation::Unqualified(name) | Relation::Public(name) | Relation::WithHiddenColumns(name) => name,
        Relation::Information => return Ok(Lockable::Refused("the system table")),
    };
    if schema.view(&name.text).is_some() {
        return Ok(Lockable::Refused("the view"));
    }
    if schema.table(&name.text).is_none() && schema.system_columns(PUBLIC_SCHEMA, &name.text).is_some() {
        return Ok(Lockable::Refused("the system table"));
    }
    Ok(match (NameResolver { schema, text }).table(&name)? {
        table if alias.as_ref().is_none_or(|alias| alias.columns.is_empty()) => Lockable::Table(table),
        table if table.is_global() => Lockable::Skipped("a table with column aliases,"),
        _ => Lockable::Refused("a table with column aliases,"),
    })
}

fn has_from(query: &Query) -> bool {
    struct Finder(bool);
    impl ReadingVisitor for Finder {
        fn enter_select(&mut self, select: &sqlparser::ast::Select) -> Result<()> {
            self.0 |= !select.from.is_empty();
            Ok(())
        }
    }
    let mut finder = Finder(false);
    walk::read(query, &mut finder).is_err() || finder.0
}
