//! Computes assignments over rows that are already in memory, with the light executor's evaluator.
//!
//! A query would have to plan each value of these rows as a literal. It still runs if the evaluator lacks an
//! expression or fails, and then reports the error.

use crate::dml::{DmlExecution, SourceCasts, TargetTypes, as_scanned};
use crate::expand::views;
use crate::locking::table_references;
use light::value::{to_expression_value, wide_number};
use light::{Abort, Budget, Outcome, Projection};
use model::numeric::column::is_wide;
use model::{Column, ExecutorChoice, Value};
use sql_syntax::parameter::{ParameterType, Parameters};
use sqlparser::ast::Query;
use std::sync::{Arc, PoisonError};
use std::time::Instant;

/// The frame of a `Projection`. The arguments are copied once, for all rows.
pub(crate) struct RowFrame {
    values: Vec<Value>,
    argument_count: usize,
}

impl RowFrame {
    pub fn new(arguments: &[Value]) -> Self {
        Self { values: arguments.to_vec(), argument_count: arguments.len() }
    }

    /// Evaluates a projection over rows that have these columns. In its frame, each has a row number before them.
    pub fn evaluate<'c>(
        &mut self,
        projection: &Projection,
        columns: impl IntoIterator<Item = &'c Column, IntoIter: Clone>,
        rows: &[&[Value]],
        budget: &Budget,
    ) -> Outcome<Option<Vec<Value>>> {
        self.values.truncate(self.argument_count);
        let columns = columns.into_iter();
        for row in rows {
            self.values.push(Value::Null);
            for (value, column) in row.iter().zip(columns.clone()) {
                self.values.push(to_expression_value(match column.ty.has_wide_numbers() {
                    true if is_wide(value) => return Err(wide_number()),
                    true if !projection.has_own_scales => {
                        value.clone().coerce(column.ty.with_numeric_as_decimal()).map_err(Abort::evaluation)?
                    }
                    false if projection.has_own_scales => as_scanned(value, column).into_owned(),
                    _ => value.clone(),
                }));
            }
        }
        projection.evaluate(&self.values, budget)
    }
}

/// The values that a statement assigns, and its condition.
pub(super) struct Assignments {
    projection: Arc<Projection>,
    casts: SourceCasts,
    frame: RowFrame,
}

/// The outcome of `Assignments` for one row.
pub(super) enum Assigned {
    Values(Vec<Value>),
    /// The row does not satisfy the condition.
    Skipped,
    NeedsQuery,
}

impl DmlExecution<'_> {
    /// Lowers a query whose FROM has only relations of `literal_rows`. Returns None if it must run as a query.
    pub(super) fn lower_assignments(&self, query: Box<Query>, targets: &TargetTypes) -> Option<Assignments> {
        Some(self.assignments_of(self.lower_projection(query)?, targets))
    }

    /// Like `lower_assignments`, from a cache. Within one schema, equal keys must mean equal queries.
    pub(super) fn cached_assignments(
        &self,
        mut key: String,
        query: impl FnOnce() -> Option<Box<Query>>,
        targets: &TargetTypes,
    ) -> Option<Assignments> {
        let schema = (self.executor != ExecutorChoice::DataFusion).then(|| self.cluster.schema())?;
        let path = (!schema.has_plain_names()).then(|| schema.search_path());
        key += &format!("\0{path:?}");
        schema.dialect().inspect(|dialect| dialect.write_key(&mut key));
        let (version, cache) =
            (schema.definitions_version(), || self.projections.lock().unwrap_or_else(PoisonError::into_inner));
        let known = cache().get(&key, version).cloned();
        let projection = known.or_else(|| {
            let lowered = self.lower_projection(query()?)?;
            cache().insert_sized(&key, version, Arc::clone(&lowered), lowered.size_bytes());
            Some(lowered)
        });
        Some(self.assignments_of(projection?, targets))
    }

    fn lower_projection(&self, mut query: Box<Query>) -> Option<Arc<Projection>> {
        if self.executor == ExecutorChoice::DataFusion || !table_references(&query).ok()?.is_empty() {
            return None;
        }
        let schema = self.cluster.schema();
        views::expand(&mut query, &*schema).ok()?;
        let parameters = Parameters { skipped: 0, types: vec![(ParameterType::StatementTime, false)] };
        Some(Arc::new(self.engine.lower_projection(&schema, &query, &parameters).ok()?.0))
    }

    fn assignments_of(&self, projection: Arc<Projection>, targets: &TargetTypes) -> Assignments {
        let (casts, frame) = (
            SourceCasts::of_query(&projection.types, targets, &*self.cluster.schema()),
            RowFrame::new(&[Value::TimestampTz(self.now_us)]),
        );
        Assignments { projection, casts, frame }
    }

    /// Evaluates assignments. `rows` has a row for each relation of their query.
    pub(super) fn evaluate_assignments<'c>(
        &self,
        assignments: &mut Assignments,
        columns: impl IntoIterator<Item = &'c Column, IntoIter: Clone>,
        rows: &[&[Value]],
    ) -> Assigned {
        if self.stop.is_set() || Instant::now() >= self.deadline {
            return Assigned::NeedsQuery;
        }
        let Assignments { projection, casts, frame } = assignments;
        match frame.evaluate(projection, columns, rows, &Budget::default()) {
            Ok(Some(mut values)) => {
                casts.apply(&mut values).map_or(Assigned::NeedsQuery, |()| Assigned::Values(values))
            }
            Ok(None) => Assigned::Skipped,
            Err(_) => Assigned::NeedsQuery,
        }
    }
}
