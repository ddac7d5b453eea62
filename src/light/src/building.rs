//! Rules for those who build a `Relation`: its limits, and the forms in which the planner recognizes a use of an index.

use crate::expr::Conversion;
use crate::planner::unsupported;
use crate::relation::{JoinKind, SubqueryKind};
use crate::{Expr, Relation, Slot};
use model::program::Comparison;
use model::{Engine, Error, Result, Table, Value};

/// The maximum depth of an expression. It is evaluated recursively, on the small stack of a fiber.
pub const DEPTH_MAX: usize = 32;
/// The maximum memory of all expressions of a query.
const EXPR_BYTES_MAX: usize = 2 << 20;

/// A subquery of an expression, and the join that computes its value.
pub type Subquery = (Relation, JoinKind);

/// The error for an expression beyond `DEPTH_MAX`.
pub fn too_deep_error() -> Error {
    unsupported(format!("an expression in it is nested more than {DEPTH_MAX} levels deep"))
}

/// Adds to the memory of a query's expressions. Copies must be counted before they are made: nested ones multiply.
///
/// Errors: `Unsupported`.
pub fn charge(total_bytes: &mut usize, bytes: usize) -> Result<()> {
    *total_bytes = total_bytes.saturating_add(bytes);
    match *total_bytes {
        ..=EXPR_BYTES_MAX => Ok(()),
        _ => Err(unsupported(format!("its expressions take more than {} MiB", EXPR_BYTES_MAX >> 20))),
    }
}

/// Errors: `Unsupported` if the executor cannot read the table.
pub fn check_table(table: &Table) -> Result<()> {
    match table.engine {
        _ if table.is_internal() => Err(unsupported("it reads a system table or a table function")),
        // A read of vinyl may yield, so a fragment would not see one snapshot.
        Engine::Vinyl => Err(unsupported("it reads a table on vinyl")),
        Engine::Memtx => Ok(()),
    }
}

/// A subquery runs for every row, also where its expression would be skipped.
///
/// Errors: `Unsupported` if it may fail there.
pub fn check_conditional_subquery(relation: &Relation, kind: SubqueryKind) -> Result<()> {
    match matches!(kind, SubqueryKind::Scalar(_)) && !relation.has_at_most_one_row() || relation.may_fail() {
        true => Err(unsupported("a subquery that may fail is evaluated only under a condition")),
        false => Ok(()),
    }
}

impl Relation {
    pub fn with_subqueries(self, subqueries: impl IntoIterator<Item = Subquery>) -> Relation {
        subqueries.into_iter().fold(self, |relation, (subquery, kind)| relation.join(subquery, kind))
    }

    /// Applies the conditions that cannot fail first, and the others in their order, each after its subqueries.
    pub fn filter_in_safe_order(self, conditions: Vec<(Vec<Subquery>, Expr)>) -> Relation {
        let (first, later): (Vec<_>, Vec<_>) =
            conditions.into_iter().partition(|(subqueries, condition)| subqueries.is_empty() && !condition.may_fail());
        let relation = self.filter(Expr::all(first.into_iter().map(|(_, condition)| condition).collect()));
        later.into_iter().fold(relation, |rows, (subqueries, test)| rows.with_subqueries(subqueries).filter(test))
    }
}

impl Expr {
    /// Decides the leading constant conditions, so that `CASE WHEN $1 THEN a = $2 ELSE TRUE END` can use an index.
    pub fn case(mut parts: Vec<Expr>) -> Expr {
        while let [Expr::Constant(condition), _, _, ..] = &parts[..] {
            if *condition == Value::Boolean(true) {
                return parts.swap_remove(1);
            }
            parts.drain(..2);
        }
        if parts.len() == 1 { parts.swap_remove(0) } else { Expr::Case(parts) }
    }

    /// Drops conversions that do not change a value's place in the order, so that the planner sees the column.
    pub fn for_comparison(self) -> Expr {
        match self {
            Expr::Convert(Conversion::ToDecimal { .. } | Conversion::ToTimestamp { .. }, operand) => {
                operand.for_comparison()
            }
            other => other,
        }
    }

    /// Finds a slot that holds an array argument, apart from those that comparisons have turned into lists.
    pub fn find_array(&self, is_array: &dyn Fn(Slot) -> bool) -> Option<Slot> {
        match self {
            Expr::Slot(slot) => is_array(*slot).then_some(*slot),
            Expr::ListOfArray(..) => None,
            other => other.operands().into_iter().find_map(|operand| operand.find_array(is_array)),
        }
    }

    /// Builds a comparison. The front end writes `a = ANY($1)` as `a = $1`, with the type of the array's elements.
    ///
    /// Errors: `Unsupported` for any other use of an array argument on the right.
    pub fn compare(comparison: Comparison, [left, right]: [Expr; 2], is_array: &dyn Fn(Slot) -> bool) -> Result<Expr> {
        match right.find_array(is_array) {
            Some(slot) if comparison == Comparison::Equal && right.reads_only(&|read| read == slot) => {
                Ok(Expr::In(Box::new(left), Box::new(Expr::ListOfArray(slot, Box::new(right)))))
            }
            Some(_) => Err(unsupported("it compares with an expression over an array")),
            None => Ok(Expr::Compare(comparison, Box::new(left), Box::new(right))),
        }
    }

    /// Turns `a = $1 OR a = $2` into a list, which an index can look up.
    pub fn equalities_as_list(self, argument_count: usize) -> Expr {
        let Expr::Or(branches) = &self else { return self };
        let (mut tested, mut items) = (None, Vec::new());
        for branch in branches {
            let (value, values) = match branch {
                Expr::Compare(Comparison::Equal, value, item) => (value, std::slice::from_ref(&**item)),
                Expr::In(value, list) => match &**list {
                    Expr::List(values) => (value, &values[..]),
                    _ => return self,
                },
                _ => return self,
            };
            let is_constant = |item: &Expr| !item.is_volatile() && item.reads_only(&|slot| slot < argument_count);
            if *tested.get_or_insert(value) != value || !values.iter().all(is_constant) {
                return self;
            }
            items.extend_from_slice(values);
        }
        match tested.cloned() {
            Some(value) => Expr::In(value, Box::new(Expr::List(items))),
            None => self,
        }
    }
}
