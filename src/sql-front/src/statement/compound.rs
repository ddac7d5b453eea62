//! A statement of several parts that read one snapshot and write together: a MERGE, or one whose WITH changes rows.
//!
//! Each part is an ordinary query, INSERT, UPDATE or DELETE without the outer WITH. `Definitions` gives it the WITH
//! queries that it reads, so that it can be authorized, described, explained and planned as a statement by itself.

use crate::statement::returning::with_extra_sources;
use crate::statement::traversal::walk_whole_statement;
use crate::statement::{Delete, Statement, Update};
use model::{Code, Error, Result, Value, sqlstate};
use sql_cluster::Schema;
use sql_syntax::parts::{attach_with, select, table};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case, literal};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{Cte, ObjectNamePart, Query, SelectItem, TableAlias, TableFactor, With};

/// The maximum number of WITH queries.
const WITH_QUERIES_MAX: usize = 100;

/// A statement with several parts that change rows: a MERGE, or one whose WITH changes rows.
#[derive(Clone, Debug, PartialEq)]
pub struct Compound {
    /// The WITH queries, and then the main statement.
    pub parts: Vec<Part>,
    pub is_recursive: bool,
    /// Whether the main statement is a MERGE. It has a part for each action, and before them queries of its conditions,
    /// which are only checked.
    pub is_merge: bool,
}

/// A WITH query or the main statement of a compound statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Part {
    /// The name and the columns of a WITH query; None for the main statement.
    pub alias: Option<TableAlias>,
    pub statement: Statement,
    /// The positions of the earlier parts that it names, once for each reference.
    pub reads: Vec<usize>,
}

impl Part {
    pub fn name(&self) -> Option<String> {
        self.alias.as_ref().map(|alias| fold_case(&alias.name).text)
    }

    pub fn is_change(&self) -> bool {
        !matches!(self.statement, Statement::Query(_))
    }

    /// The table that it changes, the name by which it knows that table, and its RETURNING.
    pub fn target(&self) -> Option<(&Name, &Name, Option<&[SelectItem]>)> {
        let (table, alias, returning) = match &self.statement {
            Statement::Insert(insert) => (&insert.table, &insert.alias, &insert.returning),
            Statement::Update(update) => (&update.table, &update.alias, &update.returning),
            Statement::Delete(delete) => (&delete.table, &delete.alias, &delete.returning),
            _ => return None,
        };
        Some((table, alias.as_ref().unwrap_or(table), returning.as_deref()))
    }
}

impl Compound {
    /// Finds the references between the parts.
    ///
    /// Errors: `InvalidStatement`, `Unsupported` for a reference that is not allowed; `LimitExceeded`.
    pub fn new(written: Vec<(Option<TableAlias>, Statement)>, is_recursive: bool) -> Result<Self> {
        let names: Vec<String> =
            written.iter().flat_map(|(alias, _)| alias).map(|it| fold_case(&it.name).text).collect();
        if names.len() > WITH_QUERIES_MAX {
            let message = format!("a WITH that changes rows has at most {WITH_QUERIES_MAX} queries");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        if let Some((_, name)) = names.iter().enumerate().find(|(at, name)| names[..*at].contains(name)) {
            let message = format!("WITH defines \"{name}\" more than once");
            return Err(Error::precise(Code::InvalidStatement, sqlstate::DUPLICATE_ALIAS, message));
        }
        let mut parts: Vec<Part> = Vec::with_capacity(written.len());
        for (alias, statement) in written {
            let (mut part, mut named) = (Part { alias, statement, reads: Vec::new() }, TableNames::default());
            walk_whole_statement(&mut part.statement, &mut named)?;
            for read in named.0.iter().filter_map(|name| names.iter().position(|known| known == name)) {
                let name = &names[read];
                match parts.get(read) {
                    Some(earlier) if matches!(earlier.target(), Some((_, _, None))) => {
                        let message = format!("WITH query \"{name}\" has no RETURNING, so it cannot be read");
                        return Err(Error::new(Code::Unsupported, message));
                    }
                    Some(_) => part.reads.push(read),
                    None if is_recursive && read > parts.len() => {
                        let message =
                            format!("\"{name}\" of WITH RECURSIVE cannot be referenced before its definition");
                        return Err(Error::new(Code::Unsupported, message).with_hint("define it first"));
                    }
                    None if is_recursive && part.is_change() => {
                        let message = format!("WITH query \"{name}\" changes rows, so it cannot be recursive");
                        return Err(Error::new(Code::InvalidStatement, message));
                    }
                    None => {}
                }
            }
            parts.push(part);
        }
        Ok(Self { parts, is_recursive, is_merge: false })
    }

    /// Returns the positions of the parts that run, each after those that it reads. As in PostgreSQL, the changes that
    /// the main statement does not read follow it, from the last to the first, and other queries do not run.
    pub fn order(&self) -> Vec<usize> {
        fn add(parts: &[Part], at: usize, order: &mut Vec<usize>) {
            if !order.contains(&at) {
                parts[at].reads.iter().for_each(|read| add(parts, *read, order));
                order.push(at);
            }
        }
        let (positions, mut order) = (0..self.parts.len(), Vec::new());
        let main = positions.clone().filter(|at| self.parts[*at].alias.is_none() && !self.is_condition(*at));
        for at in main.chain(positions.rev().filter(|at| self.parts[*at].is_change())) {
            add(&self.parts, at, &mut order);
        }
        order
    }

    /// Whether a part is a query of the conditions of a MERGE.
    pub fn is_condition(&self, at: usize) -> bool {
        self.is_merge && self.parts[at].alias.is_none() && !self.parts[at].is_change()
    }

    /// The part whose rows or count are the result; None for a MERGE.
    pub fn result(&self) -> Option<&Part> {
        self.parts.last().filter(|_| !self.is_merge)
    }

    /// The number of references to a part.
    pub fn read_count(&self, at: usize) -> usize {
        self.parts.iter().flat_map(|part| &part.reads).filter(|read| **read == at).count()
    }
}

/// Collects the names in FROM that have no schema. An inner WITH may hide one; an unused definition then does no harm.
#[derive(Default)]
struct TableNames(Vec<String>);

impl RewritingVisitor for TableNames {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, args: None, .. } = &*factor
            && let [ObjectNamePart::Identifier(name)] = &name.0[..]
        {
            self.0.push(fold_case(name).text);
        }
        Ok(())
    }
}

/// The meaning of each WITH query during one execution. Until it is given its rows, a change stands for a query that
/// has the columns of its RETURNING and no rows.
pub(crate) struct Definitions<'c> {
    compound: &'c Compound,
    schema: &'c dyn Schema,
    rows: Vec<Option<Box<Query>>>,
}

impl<'c> Definitions<'c> {
    pub fn new(compound: &'c Compound, schema: &'c dyn Schema) -> Self {
        Self { compound, schema, rows: vec![None; compound.parts.len()] }
    }

    /// Makes a WITH query stand for a query of its rows.
    pub fn set_rows(&mut self, at: usize, rows: Box<Query>) {
        self.rows[at] = Some(rows);
    }

    /// Builds `SELECT *` of a WITH query.
    pub fn query(&self, at: usize) -> Box<Query> {
        let name = self.compound.parts[at].name().unwrap_or_default();
        let all = select(vec![SelectItem::Wildcard(Default::default())], vec![table(&[name.as_str()], &name)], None);
        Box::new(Query { with: self.with(&[at]), ..all })
    }

    /// Returns a part as a statement by itself.
    pub fn statement(&self, at: usize) -> Result<Statement> {
        let part = &self.compound.parts[at];
        if part.alias.is_some() && !part.is_change() {
            return Ok(Statement::Query(self.query(at)));
        }
        let mut statement = part.statement.clone();
        let mut queries = OuterQueries { definitions: self, reads: &part.reads, depth: 0 };
        match &mut statement {
            _ if part.reads.is_empty() => {}
            Statement::Update(Update { with, returning, .. }) | Statement::Delete(Delete { with, returning, .. }) => {
                walk::change(returning, &mut queries)?;
                let own = std::mem::replace(with, self.with(&part.reads));
                if let (Some(outer), Some(own)) = (with, own) {
                    outer.recursive |= own.recursive;
                    outer.cte_tables.extend(own.cte_tables);
                }
            }
            other => walk_whole_statement(other, &mut queries)?,
        }
        Ok(statement)
    }

    /// Builds the WITH that defines these parts, and those that they read in turn.
    fn with(&self, reads: &[usize]) -> Option<With> {
        let parts = &self.compound.parts;
        let mut is_needed = vec![false; parts.len()];
        reads.iter().for_each(|read| is_needed[*read] = true);
        for (at, part) in parts.iter().enumerate().rev() {
            if is_needed[at] && self.rows[at].is_none() {
                part.reads.iter().for_each(|read| is_needed[*read] = true);
            }
        }
        let cte_tables: Vec<Cte> = (0..parts.len()).filter(|at| is_needed[*at]).filter_map(|at| self.cte(at)).collect();
        let recursive = self.compound.is_recursive;
        (!cte_tables.is_empty()).then(|| With { with_token: AttachedToken::empty(), recursive, cte_tables })
    }

    fn cte(&self, at: usize) -> Option<Cte> {
        let part = &self.compound.parts[at];
        let query = match (&self.rows[at], &part.statement) {
            (Some(query), _) | (None, Statement::Query(query)) => query.clone(),
            (None, _) => {
                let (changed, known_as, returning) = part.target()?;
                let from = table(&[PUBLIC_SCHEMA, changed.text.as_str()], &known_as.text);
                let query = select(returning?.to_vec(), vec![from], Some(literal::expression(&Value::Boolean(false))));
                let definition = self.schema.table(&changed.text).filter(|_| self.schema.uses_binder());
                Box::new(with_extra_sources(query, &part.statement, definition.as_deref(), &known_as.text, self.schema))
            }
        };
        let (alias, closing_paren_token) = (part.alias.clone()?, AttachedToken::empty());
        Some(Cte { alias, query, from: None, materialized: None, closing_paren_token })
    }
}

/// Gives each outermost query of a statement the WITH queries that it names.
struct OuterQueries<'d> {
    definitions: &'d Definitions<'d>,
    reads: &'d [usize],
    depth: usize,
}

impl RewritingVisitor for OuterQueries<'_> {
    fn enter_query(&mut self, _: &mut Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        self.depth -= 1;
        if self.depth > 0 {
            return Ok(());
        }
        let mut named = TableNames::default();
        walk::change(query, &mut named)?;
        let (parts, reads) = (&self.definitions.compound.parts, self.reads);
        let is_named = |at: &usize| reads.contains(at) && parts[*at].name().is_some_and(|it| named.0.contains(&it));
        let with = self.definitions.with(&Vec::from_iter((0..parts.len()).filter(is_named)));
        let inner = std::mem::replace(query, select(Vec::new(), Vec::new(), None));
        *query = *attach_with(Box::new(inner), with);
        Ok(())
    }
}
