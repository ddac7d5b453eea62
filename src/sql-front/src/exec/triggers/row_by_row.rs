//! Runs a statement whose VOLATILE functions read its table (`dml::row_by_row`), whether or not it fires triggers.
//!
//! Its functions must see the earlier rows and be called once, like a BEFORE ROW trigger that runs SQL. So it takes
//! the same steps, and writes each row before it computes the next.

use super::firing::{Firing, ReturnedRows, compare_old_keys};
use super::statements::{ComputedChange, StatementTriggers};
use crate::dml::{DmlExecution, EvaluatedInsert, LateInputs, RowByRow, TargetRow, TargetRowsQuery};
use model::Result;
use sql_cluster::result::RowSet;

impl Firing<'_> {
    /// Computes the late values of each row, and writes it. Returns the rows of RETURNING.
    pub async fn write_row_by_row(
        &mut self,
        dml: &DmlExecution<'_>,
        triggers: &StatementTriggers,
        split: &RowByRow,
        computed: ComputedChange,
    ) -> Result<Option<RowSet>> {
        // The functions see the earlier actions of a MERGE too.
        self.flush().await?;
        let mut steps = Steps { firing: self, dml, split, triggers, returned: None };
        match computed {
            ComputedChange::Insert(insert, inputs) => Box::pin(steps.insert(*insert, &inputs)).await?,
            ComputedChange::Existing(target, rows) => Box::pin(steps.change(&target, rows)).await?,
        }
        Ok(steps.returned)
    }
}

struct Steps<'s, 'f> {
    firing: &'s mut Firing<'f>,
    dml: &'s DmlExecution<'s>,
    split: &'s RowByRow,
    triggers: &'s StatementTriggers,
    /// The rows of RETURNING so far.
    returned: Option<RowSet>,
}

impl Steps<'_, '_> {
    async fn insert(&mut self, mut insert: EvaluatedInsert, inputs: &LateInputs) -> Result<()> {
        let (dml, given) = (self.dml, std::mem::take(&mut insert.given));
        self.firing.returned = insert.returning.is_some().then(ReturnedRows::default);
        if given.is_empty() {
            dml.complete_given_row(self.split, &insert, inputs, 0, None).await?;
        }
        for (at, mut row) in given.into_iter().enumerate() {
            dml.complete_given_row(self.split, &insert, inputs, at, Some(&mut row)).await?;
            insert.given = vec![row];
            Box::pin(self.firing.insert_rows(dml, self.triggers, &mut insert)).await?;
            self.firing.flush().await?;
            if self.split.returns_late {
                self.return_inserted(&insert).await?;
            }
        }
        self.return_inserted(&insert).await
    }

    async fn change(&mut self, target: &TargetRowsQuery, mut rows: Vec<TargetRow>) -> Result<()> {
        self.firing.returned = target.returning.is_some().then(ReturnedRows::default);
        if rows.is_empty() {
            self.dml.complete_new_version(self.split, target, None).await?;
        }
        rows.sort_by(|a, b| compare_old_keys(&target.table, &a.versions, &b.versions));
        for mut row in rows {
            self.dml.complete_new_version(self.split, target, Some(&mut row.versions)).await?;
            Box::pin(self.firing.change_existing_rows(self.dml, self.triggers, target, vec![row])).await?;
            self.firing.flush().await?;
            if self.split.returns_late {
                self.return_changed(target).await?;
            }
        }
        self.return_changed(target).await
    }

    async fn return_inserted(&mut self, insert: &EvaluatedInsert) -> Result<()> {
        if let Some((returning, ReturnedRows { rows, are_updated })) = insert.returning.as_ref().zip(self.new_rows()) {
            let set = self.dml.compute_upserted(returning, &are_updated, rows).await?;
            self.add_returned(set);
        }
        Ok(())
    }

    async fn return_changed(&mut self, target: &TargetRowsQuery) -> Result<()> {
        if let Some((returning, new)) = target.returning.as_ref().zip(self.new_rows()) {
            let set = self.dml.compute_changed(returning, target, &new.rows).await?;
            self.add_returned(set);
        }
        Ok(())
    }

    /// Takes the rows that RETURNING has yet to get. The first call yields a list even if it is empty, so that the
    /// result has its columns.
    fn new_rows(&mut self) -> Option<ReturnedRows> {
        let new = self.firing.returned.as_mut().map(std::mem::take);
        new.filter(|new| !new.rows.is_empty() || self.returned.is_none())
    }

    fn add_returned(&mut self, set: RowSet) {
        match &mut self.returned {
            Some(all) => {
                all.rows.extend(set.rows);
                all.count += set.count;
            }
            none => *none = Some(set),
        }
    }
}
