//! SEARCH and CYCLE, which add columns to a recursive query. Each term gets a query around it that computes them: the
//! first from its own row, and the second also from the row of the work table that it comes from.
//!
//! | column         | first term          | second term                         |
//! |----------------|---------------------|-------------------------------------|
//! | DEPTH FIRST    | an array of the key | the earlier array and the key       |
//! | BREADTH FIRST  | 0 and the key       | the earlier depth + 1, and the key  |
//! | CYCLE, mark    | that of DEFAULT     | that of TO if the path has the key  |
//! | CYCLE, path    | an array of the key | the earlier path and the key        |
//!
//! The *key* is a record of the columns that the clause lists. A row that closes a cycle is not followed.

use crate::Binder;
use crate::errors::{invalid, malformed, unsupported};
use crate::overloads::{array_constructor, syntax_call, syntax_entry};
use crate::relation::{Output, Query, Relation, Source, Step};
use model::{Error, Result, Value, sqlstate};
use scalar::{ColumnId, Expr, Field, Operation, Type};
use sql_syntax::search_and_cycle::{Traversal, TraversalKind};
use sqlparser::ast::{self, SetExpr};
use std::collections::BTreeSet;

/// A bound SEARCH or CYCLE.
pub struct Clause {
    kind: Kind,
    /// The positions of the key's columns.
    key: Vec<usize>,
    /// The names of the columns that it adds.
    added: Vec<String>,
}

enum Kind {
    DepthFirst,
    BreadthFirst,
    Cycle { found: Expr, otherwise: Expr },
}

pub fn not_recursive() -> Error {
    malformed("SEARCH and CYCLE need a WITH query that reads itself")
}

fn is_set_operation(mut term: &SetExpr) -> bool {
    while let SetExpr::Query(inner) = term
        && sql_syntax::has_only_body(inner)
    {
        term = &inner.body;
    }
    matches!(term, SetExpr::SetOperation { .. })
}

pub fn check_terms(first: &SetExpr, second: &SetExpr) -> Result<()> {
    match (is_set_operation(first), is_set_operation(second)) {
        (true, _) => {
            Err(unsupported("SEARCH or CYCLE after more than two terms").with_hint("put the first ones in a subquery"))
        }
        (_, true) => Err(malformed("with SEARCH or CYCLE, the second term must be a SELECT")),
        _ => Ok(()),
    }
}

fn key_positions(names: &[String], fields: &[Field]) -> Result<Vec<usize>> {
    let mut key = Vec::new();
    for name in names {
        let position = fields.iter().position(|field| field.name == *name);
        let position = position.ok_or_else(|| malformed(format!("the WITH query has no column \"{name}\"")))?;
        if key.contains(&position) {
            return Err(invalid(sqlstate::DUPLICATE_COLUMN, format!("SEARCH or CYCLE lists \"{name}\" twice")));
        }
        key.push(position);
    }
    Ok(key)
}

fn check_added_names(clauses: &[Clause], fields: &[Field]) -> Result<()> {
    let mut taken: BTreeSet<&String> = fields.iter().map(|field| &field.name).collect();
    let repeated = clauses.iter().flat_map(|clause| &clause.added).find(|name| !taken.insert(name));
    repeated.map_or(Ok(()), |name| Err(malformed(format!("the WITH query already has a column \"{name}\""))))
}

/// Finds the columns of a work table in FROM, and lets them reach the outputs. None if only a subquery reads it.
fn expose_work_table(relation: &mut Relation, position: usize) -> Result<Option<Vec<ColumnId>>> {
    match relation {
        Relation::Source(Source::WorkTable(read), columns) if *read == position => Ok(Some(columns.clone())),
        Relation::OneRow | Relation::Source(..) => Ok(None),
        Relation::Join { left, right, .. } => {
            Ok(expose_work_table(left, position)?.or(expose_work_table(right, position)?))
        }
        Relation::Step(_, Step::Aggregate { .. }) => Err(unsupported("SEARCH or CYCLE of a term with groups")),
        Relation::Step(input, step) => {
            // As in PostgreSQL, the added columns do not make rows distinct.
            if let Step::Distinct(keys) = step {
                *step = Step::DistinctOn { keys: std::mem::take(keys), order: Vec::new() };
            }
            expose_work_table(input, position)
        }
    }
}

fn bigint(value: i64) -> Expr {
    Expr::constant(Value::Integer(value), Type::INT8)
}

impl Binder<'_> {
    /// `fields` are the query's own columns.
    pub(super) fn traversal_clauses(&mut self, written: Vec<Traversal>, fields: &[Field]) -> Result<Vec<Clause>> {
        let mut clauses: Vec<Clause> = Vec::new();
        for Traversal { kind, columns, added } in written {
            let key = key_positions(&columns, fields)?;
            let kind = match kind {
                TraversalKind::DepthFirst => Kind::DepthFirst,
                TraversalKind::BreadthFirst => Kind::BreadthFirst,
                TraversalKind::Cycle { found, otherwise } => {
                    let (mut found, mut otherwise) = (self.cycle_mark(&found)?, self.cycle_mark(&otherwise)?);
                    let mark = self.unify([&mut found, &mut otherwise], "CYCLE")?;
                    self.check_comparable(&mark)?;
                    key.iter().try_for_each(|position| self.check_comparable(&fields[*position].ty))?;
                    Kind::Cycle { found, otherwise }
                }
            };
            clauses.push(Clause { kind, key, added });
        }
        Ok(clauses)
    }

    fn cycle_mark(&self, written: &ast::Expr) -> Result<Expr> {
        let mut binder = Binder::new(self.catalog, self.style, Vec::new());
        match binder.expr(written)? {
            mark if binder.parameters.is_empty() => Ok(mark),
            _ => Err(malformed("the marks of CYCLE must be constants")),
        }
    }

    /// The columns that the clauses add to these.
    pub(super) fn traversal_fields(&mut self, clauses: &[Clause], fields: &[Field]) -> Result<Vec<Field>> {
        let null = |it: &Field| Output { name: it.name.clone(), value: Expr::constant(Value::Null, it.ty.clone()) };
        let (row, mut added) = (fields.iter().map(null).collect::<Vec<_>>(), Vec::new());
        for clause in clauses {
            let outputs = self.added_outputs(clause, &row, None)?;
            added.extend(outputs.into_iter().map(|output| Field { name: output.name, ty: output.value.ty }));
        }
        Ok(added)
    }

    /// Adds the columns to both terms of the WITH query at `position`. `fields` are its own columns.
    pub(super) fn traversing(
        &mut self,
        clauses: &[Clause],
        [first, mut second]: [Query; 2],
        fields: &[Field],
        position: usize,
    ) -> Result<[Query; 2]> {
        check_added_names(clauses, fields)?;
        let work_table = expose_work_table(&mut second.relation, position)?
            .ok_or_else(|| unsupported("SEARCH or CYCLE of a query that reads itself in a subquery"))?;
        for (id, name) in work_table[fields.len()..].iter().zip(clauses.iter().flat_map(|clause| &clause.added)) {
            self.columns[id.0].is_used = true;
            second.outputs.push(Output { name: name.clone(), value: self.column(*id) });
        }
        Ok([self.extended_term(clauses, first, fields)?, self.extended_term(clauses, second, fields)?])
    }

    /// After its own outputs, the second term has the added columns of the row that it comes from.
    fn extended_term(&mut self, clauses: &[Clause], term: Query, fields: &[Field]) -> Result<Query> {
        let all = fields.iter().cloned().chain(term.fields().split_off(fields.len())).collect();
        let (mut relation, item) = self.source(Source::Derived(Box::new(term)), all, None)?;
        let mut outputs = Vec::new();
        for column in item.columns {
            self.columns[column.id.0].is_used = true;
            outputs.push(Output { name: column.name, value: self.column(column.id) });
        }
        let mut earlier = outputs.split_off(fields.len()).into_iter().map(|output| output.value);
        for clause in clauses {
            if let Kind::Cycle { found, .. } = &clause.kind
                && let Some(mark) = earlier.next()
            {
                relation = relation.then(Step::Filter(self.operator("<>", [mark, found.clone()])?));
            }
            let added = self.added_outputs(clause, &outputs, earlier.next())?;
            outputs.extend(added);
        }
        Ok(Query::new(relation, outputs))
    }

    /// `earlier` is the last column of the clause in the row that this one comes from.
    fn added_outputs(&mut self, clause: &Clause, row: &[Output], earlier: Option<Expr>) -> Result<Vec<Output>> {
        let key = clause.key.iter().map(|at| Output { name: row[*at].name.clone(), value: row[*at].value.clone() });
        let path = |key: Expr, earlier: Option<Expr>| {
            let ty = key.ty.clone();
            match earlier {
                Some(path) => syntax_call("||(anycompatiblearray,anycompatible)", vec![path, key], ty.array()),
                None => array_constructor(vec![key], ty),
            }
        };
        let values = match &clause.kind {
            Kind::DepthFirst => vec![path(self.record(key.collect())?, earlier)?],
            Kind::BreadthFirst => {
                let depth = earlier.map(|record| Expr::new(Operation::Field(0), [record], Type::INT8));
                let value = depth.map_or(Ok(bigint(0)), |depth| self.operator("+", [depth, bigint(1)]))?;
                vec![self.record([Output { name: "*DEPTH*".into(), value }].into_iter().chain(key).collect())?]
            }
            Kind::Cycle { found, otherwise } => {
                let (key, equality) = (self.record(key.collect())?, syntax_entry("=(record,record)")?);
                let mark = earlier.iter().fold(otherwise.clone(), |otherwise, path| {
                    let is_visited = Expr::predicate(Operation::Any(equality), [key.clone(), path.clone()]);
                    let ty = otherwise.ty.clone();
                    Expr::new(Operation::Case, [is_visited, found.clone(), otherwise], ty)
                });
                vec![mark, path(key, earlier)?]
            }
        };
        Ok(clause.added.iter().cloned().zip(values).map(|(name, value)| Output { name, value }).collect())
    }
}
