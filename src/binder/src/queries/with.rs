//! WITH queries. A recursive one is `first UNION [ALL] next`, where `next` reads the query once, and `first` decides
//! the types of the columns. Those of the statement's own WITH may be writes.

use super::from::{check_no_types, rename_columns};
use super::order::Tail;
use super::search_and_cycle::{check_terms, not_recursive};
use crate::Binder;
use crate::errors::{INVALID_RECURSION, at, invalid, mismatch, refuse_present, unsupported};
use crate::relation::{Query, Recursion, Relation, SetOperator, Source, WithQuery};
use crate::scope::{FromItem, Reference, folded};
use crate::writes::{start_of, written_statement};
use model::{Error, Result, sqlstate};
use scalar::{Field, Type};
use sql_syntax::search_and_cycle::traversals;
use sqlparser::ast::{self, SetExpr};
use std::ops::Range;

/// How often a lenient binder binds the second term again with wider types. Each time may widen the next column.
const WIDENINGS_MAX: usize = 8;

/// A WITH query as FROM sees it.
pub struct WithName {
    name: String,
    /// In `Binder::with_queries`.
    position: usize,
    fields: Vec<Field>,
    /// The number of the last `fields` that come from SEARCH and CYCLE.
    added_count: usize,
    /// The level of the query that has the WITH, once all queries of that are bound.
    own_level: Option<usize>,
    state: State,
    /// Its part of `Binder::table_uses`, as long as nothing makes it run.
    idle_uses: Range<usize>,
}

enum State {
    /// A later query of a WITH RECURSIVE.
    Waiting,
    /// It is being bound, and cannot read itself in this part.
    Started,
    /// Its second term is being bound.
    Recursing { is_read: bool },
    /// With the columns of enclosing queries that it reads.
    Bound(Vec<Reference>),
}

pub fn misplaced_recursion(place: &str) -> Error {
    invalid(INVALID_RECURSION, format!("a recursive query cannot read itself in {place}"))
}

fn named_fields(query: &Query, alias: &ast::TableAlias) -> Result<Vec<Field>> {
    let mut fields = query.fields();
    fields.iter_mut().filter(|field| field.ty.is_unknown()).for_each(|field| field.ty = Type::TEXT);
    rename_columns(fields.iter_mut().map(|field| &mut field.name), alias)?;
    Ok(fields)
}

fn check_same_types(first_term: &[Field], overall: &[Field]) -> Result<()> {
    first_term.iter().zip(overall).find(|(first, all)| first.ty != all.ty).map_or(Ok(()), |(first, all)| {
        let message =
            format!("column \"{}\" is {:#} in the first term, but {:#} overall", first.name, first.ty, all.ty);
        Err(mismatch(message).with_hint("add a cast to the first term"))
    })
}

impl<'a> Binder<'a> {
    /// Runs a step that can name these queries.
    pub(crate) fn with_clause<T>(
        &mut self,
        with: Option<&'a ast::With>,
        step: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        let Some(with) = with else { return step(self) };
        let (start, first_position) = (self.with_names.len(), self.with_queries.len());
        self.with_queries.resize_with(first_position + with.cte_tables.len(), || None);
        let mut names = (first_position..).zip(&with.cte_tables).map(|(position, cte)| WithName {
            name: folded(&cte.alias.name),
            position,
            fields: Vec::new(),
            added_count: 0,
            own_level: None,
            state: State::Waiting,
            idle_uses: 0..0,
        });
        if with.recursive {
            self.with_names.extend(&mut names);
        }
        for (slot, cte) in (start..).zip(&with.cte_tables) {
            let name = folded(&cte.alias.name);
            if self.with_names[start..slot].iter().any(|earlier| earlier.name == name) {
                let message = format!("WITH query name \"{name}\" specified more than once");
                return Err(at(cte.alias.name.span)(invalid(sqlstate::DUPLICATE_ALIAS, message)));
            }
            refuse_present([(cte.from.is_some(), "FROM after a WITH query")])?;
            check_no_types(Some(&cte.alias))?;
            self.check_write(cte, first_position)?;
            let (references, first_use) = (self.references.len(), self.table_uses.len());
            let (query, recursion) = self.nested(|binder| match with.recursive {
                true => binder.recursive_query(cte, slot),
                false => Ok((binder.query_or_write(&cte.query)?, None)),
            })?;
            self.with_names.extend(names.next());
            let mut outer: Vec<Reference> = self.references_since(references).collect();
            outer.sort_by_key(|reference| reference.id);
            outer.dedup_by_key(|reference| reference.id);
            let entry = &mut self.with_names[slot];
            (entry.fields, entry.state) = (named_fields(&query, &cte.alias)?, State::Bound(outer));
            entry.idle_uses = if query.is_write() { 0..0 } else { first_use..self.table_uses.len() };
            let is_materialized = cte.materialized.map(|it| it == ast::CteAsMaterialized::Materialized);
            self.with_queries[entry.position] = Some(WithQuery { name, query, recursion, is_materialized });
        }
        let own_level = Some(self.level_number() + 1);
        self.with_names[start..].iter_mut().for_each(|entry| entry.own_level = own_level);
        let result = step(self);
        // PostgreSQL checks no privileges for a query that nothing reads.
        for position in self.with_names.drain(start..).flat_map(|entry| entry.idle_uses) {
            self.table_uses[position].is_checked = false;
        }
        result
    }

    /// Refuses a write where it could not run exactly once. `first_position` is that of its WITH in `with_queries`.
    fn check_write(&self, cte: &ast::Cte, first_position: usize) -> Result<()> {
        let Some(statement) = written_statement(&cte.query.body) else { return Ok(()) };
        let is_nested = first_position > 0 || self.level_number() > 0;
        let is_merge = matches!(statement, ast::Statement::Merge(_));
        refuse_present([(is_merge, "MERGE in WITH"), (is_nested, "a write in a WITH below the top of the statement")])
            .map_err(at(start_of(statement)))
    }

    /// Binds a query of WITH RECURSIVE, which need not read itself. `slot` is its position in `with_names`.
    fn recursive_query(&mut self, cte: &'a ast::Cte, slot: usize) -> Result<(Query, Option<Recursion>)> {
        self.with_names[slot].state = State::Started;
        let (mut query, written) = (&*cte.query, traversals(cte.query.order_by.as_ref()));
        if let (SetExpr::Query(inner), None, false) = (&*query.body, &query.with, written.is_empty()) {
            query = inner;
        }
        while let (SetExpr::Query(inner), true) = (&*query.body, sql_syntax::has_only_body(query)) {
            query = inner;
        }
        let SetExpr::SetOperation { left, op: ast::SetOperator::Union, set_quantifier, right } = &*query.body else {
            return Ok((self.query_or_write(&cte.query)?, None));
        };
        super::check_clauses(query)?;
        refuse_present([(!query.locks.is_empty(), "a locking clause after UNION")])?;
        let (is_all, tail) = (super::is_all(*set_quantifier)?, Tail::of_recursive(query)?);
        self.with_clause(query.with.as_ref(), |binder| {
            let first = binder.body(left, Tail::default())?;
            let mut own = named_fields(&first, &cte.alias)?;
            let clauses = binder.traversal_clauses(written, &own)?;
            let added = binder.traversal_fields(&clauses, &own)?;
            let entry = &mut binder.with_names[slot];
            (entry.added_count, entry.fields) = (added.len(), [&own[..], &added].concat());
            entry.state = State::Recursing { is_read: false };
            let mut terms = [first, binder.body(right, Tail::default())?];
            let mut fields = binder.unify_outputs(&mut terms, "UNION", !is_all)?;
            let is_read = matches!(binder.with_names[slot].state, State::Recursing { is_read: true });
            let widenings =
                if is_read && binder.catalog.is_lenient() && clauses.is_empty() { WIDENINGS_MAX } else { 0 };
            for _ in 0..widenings {
                if check_same_types(&own, &fields).is_ok() {
                    break;
                }
                own.iter_mut().zip(&fields).for_each(|(own, overall)| own.ty = overall.ty.clone());
                let entry = &mut binder.with_names[slot];
                (entry.fields, entry.state) = (own.clone(), State::Recursing { is_read: false });
                terms[1] = binder.body(right, Tail::default())?;
                fields = binder.unify_outputs(&mut terms, "UNION", !is_all)?;
            }
            let WithName { state, position, .. } = &mut binder.with_names[slot];
            if matches!(std::mem::replace(state, State::Started), State::Recursing { is_read: false }) {
                if !clauses.is_empty() {
                    return Err(not_recursive());
                }
                let union = Source::SetOperation { operator: SetOperator::Union, is_all, operands: Box::new(terms) };
                return Ok((binder.in_new_level(|binder| binder.select_all(union, fields, tail))?, None));
            }
            refuse_present([(!tail.is_empty(), "ORDER BY or LIMIT in a recursive query")])?;
            check_same_types(&own, &fields)?;
            if !clauses.is_empty() {
                let position = *position;
                check_terms(left, right)?;
                terms = binder.traversing(&clauses, terms, &own, position)?;
            }
            let [first, query] = terms;
            Ok((first, Some(Recursion { query, is_all })))
        })
    }

    pub(super) fn is_with_query(&self, name: &str) -> bool {
        self.with_names.iter().any(|entry| entry.name == name)
    }

    pub(super) fn with_query_named(
        &mut self,
        name: &str,
        alias: Option<&ast::TableAlias>,
    ) -> Result<Option<(Relation, FromItem)>> {
        let level = self.level_number();
        let Some(entry) = self.with_names.iter_mut().rev().find(|entry| entry.name == name) else { return Ok(None) };
        let source = match &mut entry.state {
            State::Waiting => return Err(unsupported("a reference to a later WITH query").with_hint("reorder them")),
            State::Started => return Err(misplaced_recursion("any part but the second term of a UNION")),
            State::Recursing { is_read: true } => return Err(misplaced_recursion("more than one place")),
            State::Recursing { is_read } => {
                *is_read = true;
                Source::WorkTable(entry.position)
            }
            State::Bound(outer) => {
                let bound = self.with_queries.get(entry.position).and_then(Option::as_ref);
                if entry.fields.is_empty() && bound.is_some_and(|it| it.query.is_write()) {
                    return Err(unsupported("reading a write without RETURNING"));
                }
                entry.idle_uses = 0..0;
                self.references.extend(&*outer);
                Source::With(entry.position)
            }
        };
        // As in PostgreSQL, the columns of SEARCH and CYCLE take no alias. Only the query that has the WITH finds
        // them in `*`.
        let hidden_count = if entry.own_level == Some(level) { 0 } else { entry.added_count };
        let mut fields = entry.fields.clone();
        if let Some(alias) = alias {
            rename_columns(fields.iter_mut().rev().skip(entry.added_count).rev().map(|field| &mut field.name), alias)?;
        }
        let (relation, item) = self.source(source, fields, Some(name.to_owned()))?;
        item.columns.iter().rev().take(hidden_count).for_each(|column| self.columns[column.id.0].is_hidden = true);
        Ok(Some((relation, item)))
    }

    /// The number of enclosing recursive queries that have read themselves so far.
    pub(super) fn recursive_references(&self) -> usize {
        self.with_names.iter().filter(|entry| matches!(entry.state, State::Recursing { is_read: true })).count()
    }

    /// Binds a part in which no enclosing recursive query may read itself.
    pub(crate) fn without_recursion<T>(&mut self, place: &str, step: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let before = self.recursive_references();
        let result = step(self)?;
        if self.recursive_references() > before { Err(misplaced_recursion(place)) } else { Ok(result) }
    }
}
