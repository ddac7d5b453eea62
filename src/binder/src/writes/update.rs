//! UPDATE and DELETE. Their input is a scan of the target, joined with the items of FROM or USING and filtered.

use super::target::{Target, not_a_table};
use super::{Action, Returned};
use crate::Binder;
use crate::errors::{invalid, malformed, refuse_present};
use crate::queries::check_distinct_names;
use crate::relation::{JoinKind, Query, Relation, Source};
use model::{Result, sqlstate};
use scalar::ColumnId;
use sqlparser::ast::{self, FromTable, TableWithJoins, UpdateTableFromKind};

impl<'a> Binder<'a> {
    pub(super) fn update(&mut self, update: &'a ast::Update) -> Result<Query> {
        refuse_present([
            (update.output.is_some(), "OUTPUT"),
            (update.or.is_some(), "UPDATE OR"),
            (!update.order_by.is_empty() || update.limit.is_some(), "ORDER BY or LIMIT in UPDATE"),
        ])?;
        let others = match &update.from {
            None => &[][..],
            Some(UpdateTableFromKind::AfterSet(items)) => items,
            Some(UpdateTableFromKind::BeforeSet(_)) => return Err(malformed("FROM must follow SET")),
        };
        let target = self.only_target(std::slice::from_ref(&update.table))?;
        let (input, old_row) = self.changed_rows(&target, others, update.selection.as_ref())?;
        let returned = self.returning_beside_others(&target, update.returning.as_deref())?;
        let assignments = self.assignments(&target, &old_row, &update.assignments)?;
        Ok(target.write(input, old_row, Action::Update(assignments), returned))
    }

    pub(super) fn delete(&mut self, delete: &'a ast::Delete) -> Result<Query> {
        refuse_present([
            (delete.output.is_some(), "OUTPUT"),
            (!delete.order_by.is_empty() || delete.limit.is_some(), "ORDER BY or LIMIT in DELETE"),
        ])?;
        let (FromTable::WithFromKeyword(tables), []) = (&delete.from, &delete.tables[..]) else {
            return Err(malformed("FROM must follow DELETE"));
        };
        let target = self.only_target(tables)?;
        self.needs(&target).delete = true;
        let others = delete.using.as_deref().unwrap_or_default();
        let (input, old_row) = self.changed_rows(&target, others, delete.selection.as_ref())?;
        let returned = self.returning_beside_others(&target, delete.returning.as_deref())?;
        Ok(target.write(input, old_row, Action::Delete, returned))
    }

    fn only_target(&mut self, tables: &[TableWithJoins]) -> Result<Target> {
        match tables {
            [only] if only.joins.is_empty() => self.target_of_factor(&only.relation),
            _ => Err(not_a_table()),
        }
    }

    /// Returns the input with the columns of the target in it. The level then has the target and the other items.
    fn changed_rows(
        &mut self,
        target: &Target,
        others: &'a [TableWithJoins],
        condition: Option<&'a ast::Expr>,
    ) -> Result<(Relation, Vec<ColumnId>)> {
        let (item, old_row) = self.target_row(target)?;
        self.level.items.push(item);
        let mut input = Relation::Source(Source::Table(target.table.clone()), old_row.clone());
        if !others.is_empty() {
            let right = Box::new(self.from(others)?);
            check_distinct_names(&self.level.items, 1)?;
            if old_row.iter().any(|id| self.columns[id.0].is_used) {
                let message = format!("the items of FROM or USING cannot read the changed table \"{}\"", target.name);
                return Err(invalid(sqlstate::INVALID_COLUMN_REFERENCE, message));
            }
            input = Relation::Join { kind: JoinKind::Inner, left: Box::new(input), right, condition: None };
        }
        Ok((input.filtered(self.row_condition(condition, "WHERE")?), old_row))
    }

    /// Binds RETURNING, in which the written row takes the place of the old one.
    fn returning_beside_others(&mut self, target: &Target, items: Option<&'a [ast::SelectItem]>) -> Result<Returned> {
        let mut others = self.level.items.split_off(1);
        let returned = self.seeing(&mut others, |binder| binder.returning(target, items, false));
        self.level.items.extend(others);
        returned
    }
}
