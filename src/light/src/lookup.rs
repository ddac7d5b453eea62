//! Looks up whole rows by a unique key, for many keys at once. ON CONFLICT finds the existing rows this way.

use crate::executor::Flow;
use crate::plan::Node;
use crate::planner::{self, Query};
use crate::value::to_expression_value;
use crate::{Budget, Expr, Outcome, Plan, Relation, Transport};
use model::program::Comparison;
use model::{Error, Result, Table, Value};
use std::sync::Arc;

#[derive(Debug)]
pub struct KeyLookup {
    table: Arc<Table>,
    columns: Vec<usize>,
    pub plan: Plan,
}

impl KeyLookup {
    /// `columns` are the positions of a unique key.
    ///
    /// Errors: those of `planner::plan`.
    pub fn new(table: &Arc<Table>, columns: &[usize]) -> Result<Self> {
        let slot_of = |position: usize| columns.len() + position;
        let all = 0..table.columns.len();
        let equality = |(argument, position): (usize, &usize)| {
            Expr::Compare(Comparison::Equal, Box::new(Expr::Slot(slot_of(*position))), Box::new(Expr::Slot(argument)))
        };
        let rows =
            Relation::Table { table: Arc::clone(table), columns: all.clone().map(|at| (at, slot_of(at))).collect() };
        let query = Query {
            expr_bytes: 0,
            argument_count: columns.len(),
            slot_count: slot_of(table.columns.len()),
            uncorrelated: Vec::new(),
            relation: rows.filter(Expr::all(columns.iter().enumerate().map(equality).collect())),
            outputs: all.map(slot_of).collect(),
            output_types: table.columns.iter().map(|column| Some(column.ty)).collect(),
            changes: None,
        };
        let plan = planner::plan(query, &Default::default())?;
        Ok(Self { table: Arc::clone(table), columns: columns.to_vec(), plan })
    }

    /// For each row, returns the stored row with the same key, if there is one. Sends one message to each replicaset.
    pub fn find(&self, rows: &[Vec<Value>], transport: &dyn Transport) -> Outcome<Vec<Option<Vec<Value>>>> {
        let Node::Gather(gather) = &self.plan.root else {
            return Err(Error::internal("the plan of a lookup is not one fragment").into());
        };
        let (budget, mut batch) = (Budget::default(), Default::default());
        let mut execution = self.plan.start(&[], transport, &budget)?;
        for row in rows {
            let key = self.columns.iter().map(|at| to_expression_value(row[*at].clone()));
            execution.frame.iter_mut().zip(key).for_each(|(slot, value)| *slot = value);
            execution.add_to_batch(gather, &mut batch)?;
        }
        let fetched = execution.send(batch)?;
        let mut found = vec![None; rows.len()];
        for (at, found) in found.iter_mut().enumerate() {
            fetched.read(at, &gather.fragment, &mut execution, &mut |execution| {
                let values = self.plan.outputs.iter().zip(&self.table.columns);
                let row = values.map(|(slot, column)| execution.frame[*slot].clone().coerce(column.ty));
                *found = Some(row.collect::<Result<_>>()?);
                Ok(Flow::Stop)
            })?;
        }
        Ok(found)
    }
}
