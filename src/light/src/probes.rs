//! The estimates of a plan that depend on the values of its arguments.
//!
//! `state = $1` may keep ten rows or a million, and the best plan differs. A probe repeats such an estimate for other
//! arguments, and rounds it to a power of 8. Arguments for which all probes agree are of one *class*, and share a plan.

use crate::plan::{Bound, KeyValues, Plan, Range};
use crate::relation::RowRange;
use crate::statistics::{ColumnStatistics, TableStatistics};
use crate::value::prefix_range;
use crate::{Budget, Expr};
use model::Value;
use std::sync::Arc;

/// The number of rows up to which estimates are not told apart.
const FEW_ROWS: f64 = 256.0;

/// An estimate whose expressions read only arguments.
#[derive(Clone, Debug)]
pub(crate) enum Probe {
    Column { statistics: Arc<TableStatistics>, position: usize, test: ColumnTest },
    Limit(RowRange),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ColumnTest {
    Values(KeyValues),
    Range(Box<Range>),
}

impl Plan {
    /// Returns the class of these arguments. A plan suits the class of the arguments that it was made for.
    pub fn class_of(&self, arguments: &[Value]) -> u64 {
        let magnitude =
            |probe: &Probe| (probe.rows(arguments).unwrap_or(0.0) / FEW_ROWS).log(8.0).ceil().clamp(0.0, 15.0);
        self.probes.iter().fold(0, |class, probe| class << 4 | magnitude(probe) as u64)
    }
}

impl PartialEq for Probe {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Column { statistics, position, test },
                Self::Column { statistics: of, position: at, test: other },
            ) => Arc::ptr_eq(statistics, of) && position == at && test == other,
            (Self::Limit(rows), Self::Limit(other)) => rows == other,
            _ => false,
        }
    }
}

impl Probe {
    fn rows(&self, arguments: &[Value]) -> Option<f64> {
        match self {
            Self::Column { statistics, position, test } => {
                Some(test.share(statistics.column(*position)?, arguments)? * statistics.rows as f64)
            }
            Self::Limit(rows) => rows_needed(rows, arguments),
        }
    }

    /// Whether other arguments could change the estimate much.
    pub(crate) fn depends_on_arguments(&self) -> bool {
        let reads_arguments = |expr: &Expr| !expr.reads_only(&|_| false);
        match self {
            Self::Column { statistics, .. } if !statistics.is_large() => false,
            Self::Column { statistics, position, test: ColumnTest::Values(values) } => {
                let has_any_length = matches!(values, KeyValues::Any(Expr::ListOfArray(..)));
                let is_skewed = statistics.column(*position).is_some_and(ColumnStatistics::is_skewed);
                reads_arguments(values.expr()) && (has_any_length || is_skewed)
            }
            Self::Column { test: ColumnTest::Range(range), .. } => {
                range.clone().exprs_mut().any(|it| reads_arguments(it))
            }
            Self::Limit(rows) => reads_arguments(&rows.offset) || reads_arguments(&rows.count),
        }
    }
}

impl ColumnTest {
    /// The share of the rows that pass; None if an expression fails, or if statistics cannot tell.
    pub(crate) fn share(&self, column: &ColumnStatistics, arguments: &[Value]) -> Option<f64> {
        match self {
            Self::Values(values) => {
                Some(match (values, &*values.expr().evaluate(arguments, &Budget::default()).ok()?) {
                    (KeyValues::Any(_), Value::Array(items)) => items.iter().map(|item| column.share_of(item)).sum(),
                    (KeyValues::NotDistinct(_), Value::Null) => column.null_share,
                    (_, value) => column.share_of(value),
                })
            }
            Self::Range(range) => {
                if let Some(pattern) = &range.pattern {
                    let Value::Text(pattern) = value_of(pattern, arguments)? else { return Some(0.0) };
                    let (start, end) = prefix_range(&pattern);
                    return Some(column.share_between(Some((&start, true)), end.as_ref().map(|end| (end, false))));
                }
                let evaluated = |bound: &Option<Bound>| match bound {
                    Some(bound) => value_of(&bound.value, arguments).map(|value| Some((value, bound.is_inclusive))),
                    None => Some(None),
                };
                let (lower, upper) = (evaluated(&range.lower)?, evaluated(&range.upper)?);
                let [lower, upper] = [&lower, &upper].map(|it| it.as_ref().map(|(value, is_in)| (value, *is_in)));
                Some(column.share_between(lower, upper))
            }
        }
    }
}

pub(crate) fn value_of(expr: &Expr, arguments: &[Value]) -> Option<Value> {
    expr.evaluate(arguments, &Budget::default()).ok().map(|value| value.into_owned())
}

/// The sum of OFFSET and LIMIT; None without a LIMIT.
pub(crate) fn rows_needed(rows: &RowRange, arguments: &[Value]) -> Option<f64> {
    let number =
        |expr| if let Value::Integer(number) = value_of(expr, arguments)? { Some(number as f64) } else { None };
    Some((number(&rows.count)? + number(&rows.offset).unwrap_or(0.0)).max(1.0))
}
