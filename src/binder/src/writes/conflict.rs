//! ON CONFLICT. Its target chooses the *arbiters*: the unique keys whose violation leads to the action.
//!
//! A list chooses each key that has exactly these columns and expressions, in any order. A partial index also needs a
//! WHERE after the list from which its predicate follows.

use super::target::{Target, UniqueKey};
use super::{ConflictAction, ConflictUpdate, OnConflict};
use crate::Binder;
use crate::errors::{at, invalid, malformed, unsupported};
use crate::privileges::add_columns;
use crate::scope::{Clause, FromItem, folded, idents};
use model::{Result, sqlstate};
use scalar::{ColumnId, Expr, Operation};
use sql_syntax::writes::DetachedClauses;
use sqlparser::ast::{self, ConflictTarget, Ident, OnConflictAction, OnInsert, Spanned};

/// Numbers the columns of `row` by their positions, as the catalog's expressions do.
fn renumber(expr: &mut Expr, row: &[ColumnId]) {
    if let Operation::Column(id) = &mut expr.operation
        && let Ok(position) = row.binary_search(id)
    {
        *id = ColumnId(position);
    }
    expr.operands.iter_mut().for_each(|operand| renumber(operand, row));
}

fn primary_key(target: &Target) -> Option<&UniqueKey> {
    let columns = || target.table.primary_key.iter().map(|position| Operation::Column(ColumnId(*position)));
    let mut constraints = target.rules.unique_keys.iter().filter(|key| key.is_constraint);
    constraints.find(|key| key.parts.iter().map(|part| part.operation.clone()).eq(columns()))
}

fn key_of_constraint<'t>(target: &'t Target, written: &ast::ObjectName) -> Result<&'t UniqueKey> {
    let [name] = idents(written)?[..] else { return Err(malformed("ON CONSTRAINT takes an unqualified name")) };
    let name = folded(name);
    target.rules.unique_keys.iter().find(|key| key.is_constraint && key.name == name).ok_or_else(|| {
        let (state, fault) = match target.rules.other_constraints.contains(&name) {
            true => (sqlstate::WRONG_OBJECT_TYPE, "is not a unique key"),
            false => (sqlstate::UNDEFINED_OBJECT, "does not exist"),
        };
        invalid(state, format!("constraint \"{name}\" of table \"{}\" {fault}", target.table.name))
    })
}

impl<'a> Binder<'a> {
    /// Also returns the columns of the stored row, for DO UPDATE.
    pub(super) fn on_conflict(
        &mut self,
        target: &Target,
        written: &'a OnInsert,
        detached: &'a DetachedClauses,
    ) -> Result<(OnConflict, Vec<ColumnId>)> {
        let OnInsert::OnConflict(ast::OnConflict { conflict_target, action }) = written else {
            return Err(unsupported("ON DUPLICATE KEY").with_hint("write ON CONFLICT"));
        };
        if self.replaces && *action == OnConflictAction::DoNothing {
            return Ok((self.replacement(target, conflict_target.as_ref(), detached)?, Vec::new()));
        }
        let (item, old_row) = self.target_row(target)?;
        self.seeing(&mut vec![item], |binder| {
            let arbiters = match conflict_target {
                None if *action != OnConflictAction::DoNothing => {
                    return Err(malformed("ON CONFLICT DO UPDATE needs a list of columns or ON CONSTRAINT"));
                }
                None => target.rules.unique_keys.iter().map(|key| key.name.clone()).collect(),
                Some(written) => binder.arbiters(target, &old_row, written, detached)?,
            };
            let OnConflictAction::DoUpdate(written) = action else {
                return Ok((OnConflict { arbiters, action: ConflictAction::Nothing }, Vec::new()));
            };
            let (item, excluded) = binder.target_row(target)?;
            binder.level.items.push(FromItem::new(Some("excluded".into()), item.columns));
            let assignments = binder.assignments(target, &old_row, &written.assignments)?;
            let condition = binder.row_condition(written.selection.as_ref(), "WHERE")?;
            let action = ConflictAction::Update(ConflictUpdate { excluded, assignments, condition });
            Ok((OnConflict { arbiters, action }, old_row))
        })
    }

    /// DO REPLACE changes every column, and shows nothing of the stored row, so it needs UPDATE and no SELECT.
    fn replacement(
        &mut self,
        target: &Target,
        written: Option<&ConflictTarget>,
        detached: &'a DetachedClauses,
    ) -> Result<OnConflict> {
        let primary = primary_key(target).map(|key| key.name.clone());
        if let Some(written) = written {
            let (item, row) = self.target_row(target)?;
            let named = self.seeing(&mut vec![item], |binder| binder.arbiters(target, &row, written, detached))?;
            if !primary.as_ref().is_some_and(|primary| named.contains(primary)) {
                return Err(unsupported("DO REPLACE of a key that is not the primary one").with_hint("use DO UPDATE"));
            }
            row.iter().for_each(|id| self.columns[id.0].is_used = false);
            self.needs(target).select = None;
        }
        add_columns(&mut self.needs(target).update, 0..target.table.columns.len());
        Ok(OnConflict { arbiters: primary.into_iter().collect(), action: ConflictAction::Replace })
    }

    fn arbiters(
        &mut self,
        target: &Target,
        row: &[ColumnId],
        written: &ConflictTarget,
        detached: &'a DetachedClauses,
    ) -> Result<Vec<String>> {
        match written {
            ConflictTarget::OnConstraint(name) => {
                self.named_arbiter(target, name).map_err(|error| at(name.span())(error))
            }
            ConflictTarget::Columns(names) => {
                let span = names.first().map_or(sqlparser::tokenizer::Span::empty(), |first| first.span);
                self.inferred_arbiters(target, row, names, detached).map_err(at(span))
            }
        }
    }

    /// A conflict shows that a key exists, so its columns count as read.
    fn named_arbiter(&mut self, target: &Target, name: &ast::ObjectName) -> Result<Vec<String>> {
        let key = key_of_constraint(target, name)?;
        let position = |node: &Expr| if let Operation::Column(id) = node.operation { Some(id.0) } else { None };
        add_columns(&mut self.needs(target).select, key.parts.iter().flat_map(Expr::nodes).filter_map(position));
        Ok(vec![key.name.clone()])
    }

    fn inferred_arbiters(
        &mut self,
        target: &Target,
        row: &[ColumnId],
        names: &[Ident],
        detached: &'a DetachedClauses,
    ) -> Result<Vec<String>> {
        self.level.clause = Clause::Standalone;
        let start = names.first().map(|first| first.span.start);
        let (mut parts, mut fact) =
            match detached.conflict_targets.iter().find(|(location, _)| Some(*location) == start) {
                Some((_, index)) => {
                    (self.exprs(&index.keys)?, index.predicate.as_ref().map(|it| self.expr(it)).transpose()?)
                }
                None => (names.iter().map(|name| self.name(&[name])).collect::<Result<_>>()?, None),
            };
        parts.iter_mut().chain(&mut fact).for_each(|expr| renumber(expr, row));
        let fact = fact.unwrap_or_else(|| Expr::boolean(true));
        let mut arbiters = Vec::new();
        for key in &target.rules.unique_keys {
            let has_parts =
                key.parts.iter().all(|it| parts.contains(it)) && parts.iter().all(|it| key.parts.contains(it));
            if has_parts && key.predicate.as_ref().is_none_or(|predicate| self.implies(&fact, predicate)) {
                arbiters.push(key.name.clone());
            }
        }
        if arbiters.is_empty() {
            let error = invalid(sqlstate::INVALID_COLUMN_REFERENCE, "no unique key matches the target of ON CONFLICT");
            return Err(error.with_hint("name all parts of one, and the predicate of a partial index"));
        }
        Ok(arbiters)
    }
}
