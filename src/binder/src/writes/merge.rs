//! MERGE, as `sql_syntax::merge` parses it. Its input joins the source with the target, and keeps the rows of the source
//! without a partner if a clause is for them. Such a clause sees only the source.

use super::insert::InsertedColumns;
use super::target::Target;
use super::{Action, MergeClause, Returned};
use crate::Binder;
use crate::errors::{at, malformed, refuse_present};
use crate::privileges::add_columns;
use crate::queries::check_distinct_names;
use crate::relation::{JoinKind, Query, Relation, Source, Step};
use crate::scope::Clause;
use model::Result;
use scalar::{ColumnId, Type};
use sql_syntax::writes::DetachedClauses;
use sqlparser::ast::{self, MergeAction, MergeClauseKind, MergeInsertKind};

fn is_matched(clause: &ast::MergeClause) -> Result<bool> {
    match clause.clause_kind {
        MergeClauseKind::Matched => Ok(true),
        MergeClauseKind::NotMatched => Ok(false),
        _ => Err(at(clause.when_token.0.span)(malformed("WHEN NOT MATCHED takes no BY"))),
    }
}

fn check_reachable(clauses: &[ast::MergeClause]) -> Result<()> {
    let mut is_covered = [false; 2];
    for clause in clauses {
        if std::mem::replace(&mut is_covered[usize::from(is_matched(clause)?)], clause.predicate.is_none()) {
            let error = malformed("this WHEN follows one of its kind without a condition, so it cannot apply");
            return Err(at(clause.when_token.0.span)(error));
        }
    }
    Ok(())
}

impl<'a> Binder<'a> {
    pub(super) fn merge(&mut self, merge: &'a ast::Merge, detached: &DetachedClauses) -> Result<Query> {
        if merge.output.is_some() || !merge.into {
            return Err(malformed("MERGE needs INTO, and takes no RETURNING or OUTPUT"));
        }
        check_reachable(&merge.clauses)?;
        let target = self.target_of_factor(&merge.table)?;
        self.level.clause = Clause::Plain("FROM");
        let left = Box::new(self.joined(&merge.source, &[])?);
        let source_count = self.level.items.len();
        let (item, old_row) = self.target_row(&target)?;
        self.level.items.push(item);
        check_distinct_names(&self.level.items, source_count)?;
        let condition = self.row_condition(Some(&merge.on), "ON")?;

        let mut clauses = Vec::new();
        for written in &merge.clauses {
            let is_matched = is_matched(written)?;
            let hidden = if is_matched { None } else { self.level.items.pop() };
            let condition = self.row_condition(written.predicate.as_ref(), "WHEN")?;
            let action =
                self.merge_action(&target, &old_row, written, detached).map_err(at(written.when_token.0.span))?;
            clauses.push(MergeClause { is_matched, condition, action });
            self.level.items.extend(hidden);
        }

        let mark = self.new_column(Type::BOOL);
        self.columns[mark.0].is_used = true;
        let right =
            Box::new(Relation::Source(Source::Table(target.table.clone()), old_row.clone()).then(Step::Mark(mark)));
        let kind = if clauses.iter().all(|clause| clause.is_matched) { JoinKind::Inner } else { JoinKind::Left };
        let input = Relation::Join { kind, left, right, condition };
        Ok(target.write(input, old_row, Action::Merge { is_matched: mark, clauses }, Returned::default()))
    }

    fn merge_action(
        &mut self,
        target: &Target,
        old_row: &[ColumnId],
        clause: &'a ast::MergeClause,
        detached: &DetachedClauses,
    ) -> Result<Option<Action>> {
        Ok(Some(match (&clause.action, is_matched(clause)?) {
            // DO NOTHING needs no privilege to write, but a user without any must not run the join.
            (MergeAction::Update(update), _) if update.assignments.is_empty() => {
                add_columns(&mut self.needs(target).select, []);
                return Ok(None);
            }
            (MergeAction::Update(update), true) => {
                let has_where = update.update_predicate.is_some() || update.delete_predicate.is_some();
                refuse_present([(has_where, "WHERE in an action of MERGE")])?;
                Action::Update(self.assignments(target, old_row, &update.assignments)?)
            }
            (MergeAction::Delete { .. }, true) => {
                self.needs(target).delete = true;
                Action::Delete
            }
            (MergeAction::Insert(insert), false) => {
                refuse_present([(insert.insert_predicate.is_some(), "WHERE in an action of MERGE")])?;
                let rows = if let MergeInsertKind::Values(values) = &insert.kind { &values.rows[..] } else { &[] };
                let [row] = rows else { return Err(malformed("the INSERT of a MERGE takes one row of VALUES")) };
                let columns = InsertedColumns::new(target, &insert.columns, &insert.insert_token, detached)?;
                let row = self.in_clause(Clause::Plain("VALUES"), |binder| binder.given_row(row.iter()))?;
                Action::Insert(self.new_row(target, &columns, row)?, None)
            }
            _ => return Err(malformed("WHEN MATCHED takes UPDATE or DELETE, and WHEN NOT MATCHED takes INSERT")),
        }))
    }
}
