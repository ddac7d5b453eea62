//! Finds the first locking subquery of a statement, and the outer WITH queries that it needs to run by itself.

use super::LockingLateral;
use crate::expand::views::referenced_relations;
use crate::statement::traversal::walk_whole_statement;
use crate::statement::{Delete, Statement, Update};
use model::{Code, Error, Result};
use sql_syntax::fold_case;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{Cte, Query, With};

/// A query with a locking clause, and the WITH queries that are visible at its place, from the outermost on.
pub(crate) struct LockingSubquery {
    pub query: Query,
    visible: Vec<Definition>,
    /// Set if it is LATERAL, and reads the item before it.
    pub lateral: Option<LockingLateral>,
}

#[derive(Clone)]
struct Definition {
    name: String,
    /// None if it cannot run before the subquery: it changes rows, or a WITH RECURSIVE defines it later.
    cte: Option<Cte>,
    is_recursive: bool,
}

impl LockingSubquery {
    pub fn first_of(statement: &Statement) -> Result<Option<Self>> {
        let mut finder = Finder::default();
        finder.statement(statement.clone())?;
        Ok(finder.found)
    }

    /// Gives a query in this place the WITH queries that it reads, before its own. Also returns their number.
    ///
    /// Errors: `Unsupported` if one of them cannot run first, or would not keep its meaning in a single WITH.
    pub fn standalone(&self, mut query: Query) -> Result<(Query, usize)> {
        let (mut wanted, mut count) = (referenced_relations(&query)?, 0);
        for Definition { name, cte, is_recursive } in self.visible.iter().rev() {
            if !wanted.remove(name) {
                continue;
            }
            let with_token = AttachedToken::empty();
            let with = query.with.get_or_insert(With { with_token, recursive: *is_recursive, cte_tables: Vec::new() });
            let is_taken = with.cte_tables.iter().any(|other| fold_case(&other.alias.name).text == *name);
            let Some(cte) = cte.as_ref().filter(|_| with.recursive == *is_recursive && !is_taken) else {
                let message = format!("a subquery with a locking clause cannot read the WITH query \"{name}\"");
                let error = Error::new(Code::Unsupported, message);
                return Err(error.with_hint("use separate statements in a transaction"));
            };
            with.cte_tables.insert(0, cte.clone());
            wanted.extend(referenced_relations(&cte.query)?.into_iter().filter(|it| !is_recursive || it != name));
            count += 1;
        }
        Ok((query, count))
    }
}

/// Walks a copy of the statement, from which it detaches each WITH to visit its queries in their scopes.
#[derive(Default)]
struct Finder {
    visible: Vec<Definition>,
    /// The length of `visible` outside each enclosing query.
    outer_counts: Vec<usize>,
    /// The enclosing queries that have a locking LATERAL subquery, each with its depth.
    laterals: Vec<(usize, LockingLateral)>,
    found: Option<LockingSubquery>,
}

impl Finder {
    fn statement(&mut self, mut statement: Statement) -> Result<()> {
        let outer_count = self.visible.len();
        match &mut statement {
            Statement::Compound(compound) => {
                let (parts, is_recursive) = (std::mem::take(&mut compound.parts), compound.is_recursive);
                self.reserve(parts.iter().filter_map(|part| part.name()).filter(|_| is_recursive));
                for part in parts {
                    self.statement(part.statement.clone())?;
                    let Some(alias) = part.alias else { continue };
                    let (name, closing_paren_token) = (fold_case(&alias.name).text, AttachedToken::empty());
                    let query = if let Statement::Query(query) = part.statement { Some(query) } else { None };
                    let cte =
                        query.map(|query| Cte { alias, query, from: None, materialized: None, closing_paren_token });
                    self.visible.push(Definition { name, cte, is_recursive });
                }
            }
            Statement::Update(Update { with, .. }) | Statement::Delete(Delete { with, .. }) => {
                self.define(with.take())?
            }
            _ => {}
        }
        walk_whole_statement(&mut statement, self)?;
        self.visible.truncate(outer_count);
        Ok(())
    }

    fn define(&mut self, with: Option<With>) -> Result<()> {
        let Some(With { recursive: is_recursive, cte_tables, .. }) = with else { return Ok(()) };
        self.reserve(cte_tables.iter().filter(|_| is_recursive).map(|cte| fold_case(&cte.alias.name).text));
        for cte in cte_tables {
            walk::change(&mut cte.query.clone(), self)?;
            self.visible.push(Definition { name: fold_case(&cte.alias.name).text, cte: Some(cte), is_recursive });
        }
        Ok(())
    }

    /// The names of a WITH RECURSIVE hide tables even before their definitions.
    fn reserve(&mut self, names: impl Iterator<Item = String>) {
        self.visible.extend(names.map(|name| Definition { name, cte: None, is_recursive: true }));
    }
}

impl RewritingVisitor for Finder {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        self.outer_counts.push(self.visible.len());
        if self.found.is_none() && !query.locks.is_empty() {
            let is_own =
                |(depth, it): &(usize, LockingLateral)| depth + 1 == self.outer_counts.len() && it.subquery == *query;
            let lateral = self.laterals.last().filter(|it| is_own(it)).map(|(_, lateral)| lateral.clone());
            self.found = Some(LockingSubquery { query: query.clone(), visible: self.visible.clone(), lateral });
        }
        self.laterals.extend(LockingLateral::of(query).map(|lateral| (self.outer_counts.len(), lateral)));
        self.define(query.with.take())
    }

    fn leave_query(&mut self, _: &mut Query) -> Result<()> {
        self.laterals.retain(|(depth, _)| *depth < self.outer_counts.len());
        self.visible.truncate(self.outer_counts.pop().unwrap_or_default());
        Ok(())
    }
}
