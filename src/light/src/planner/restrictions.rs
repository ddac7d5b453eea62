//! Finds what conditions say about single columns, in the forms that an index can search for.
//!
//! A condition restricts a column if it compares the column with an expression whose value is known before the scan.

use crate::expr::Slots;
use crate::plan::{Bound, KeyValues, Range};
use crate::{Expr, Slot};
use model::program::Comparison;

/// The restriction that a condition puts on a column.
pub(super) struct Restriction {
    pub column: Slot,
    pub kind: Kind,
    /// The index of the condition, if this restriction enforces all of it, so that no filter needs to check it.
    pub replaces: Option<usize>,
}

#[derive(Clone)]
pub(super) enum Kind {
    Values(KeyValues),
    Lower(Bound),
    Upper(Bound),
    Pattern(Expr),
    NotNull,
}

/// The restrictions of a list of conditions.
pub(super) struct Restrictions(pub Vec<Restriction>);

impl Restrictions {
    /// Includes those that all branches of an OR imply.
    pub fn of(conditions: &[Expr], known: &Slots) -> Self {
        Self(conditions.iter().enumerate().flat_map(|(number, it)| restrictions_of(it, number, known)).collect())
    }

    pub fn on(&self, column: Slot) -> impl Iterator<Item = &Restriction> {
        self.0.iter().filter(move |restriction| restriction.column == column)
    }

    /// The expressions that a column must equal.
    pub fn equalities(&self, column: Slot) -> impl Iterator<Item = &Expr> {
        self.on(column).filter_map(|restriction| match &restriction.kind {
            Kind::Values(KeyValues::One(value)) => Some(value),
            _ => None,
        })
    }

    /// The narrowest set of values that a column must be in, and the condition that says so.
    pub fn values(&self, column: Slot) -> Option<(&KeyValues, Option<usize>)> {
        let sets = self.on(column).filter_map(|restriction| match &restriction.kind {
            Kind::Values(values) => Some((values, restriction.replaces)),
            _ => None,
        });
        sets.min_by_key(|(values, _)| !values.is_single())
    }

    /// The range that a column must be in. Adds the conditions that it enforces to `enforced`.
    pub fn range(&self, column: Slot, enforced: &mut Vec<usize>) -> Range {
        let mut range = Range::default();
        for restriction in self.on(column) {
            match &restriction.kind {
                Kind::Lower(bound) if range.lower.is_none() => range.lower = Some(bound.clone()),
                Kind::Upper(bound) if range.upper.is_none() => range.upper = Some(bound.clone()),
                _ => continue,
            }
            enforced.extend(restriction.replaces);
        }
        if range.is_open() {
            range.pattern = self.on(column).find_map(|restriction| match &restriction.kind {
                Kind::Pattern(pattern) => Some(pattern.clone()),
                _ => None,
            });
        }
        range.excludes_nulls = range.is_open() && self.on(column).any(|it| matches!(it.kind, Kind::NotNull));
        range
    }
}

fn restrictions_of(condition: &Expr, number: usize, known: &Slots) -> Vec<Restriction> {
    let Expr::Or(branches) = condition else { return restriction(condition, number, known).into_iter().collect() };
    let of_branch = |branch: &Expr| -> Vec<_> {
        branch.conjuncts().iter().flat_map(|one| restrictions_of(one, number, known)).collect()
    };
    let branches: Vec<_> = branches.iter().map(of_branch).collect();
    let columns: Slots = branches.first().into_iter().flatten().map(|first| first.column).collect();
    let implied = |column| {
        let kind = common_values(&branches, column).or_else(|| common_bound(&branches, column))?;
        Some(Restriction { column, kind, replaces: None })
    };
    columns.into_iter().filter_map(implied).collect()
}

/// The restriction that a condition states directly. `number` is the condition's index.
pub(super) fn restriction(condition: &Expr, number: usize, known: &Slots) -> Option<Restriction> {
    let column_of =
        |expr: &Expr| if let Expr::Slot(slot) = expr { Some(*slot).filter(|it| !known.contains(it)) } else { None };
    let is_known = |expr: &Expr| expr.reads_only(&|slot| known.contains(&slot));
    let exact = |column, kind| Some(Restriction { column, kind, replaces: Some(number) });
    let inexact = |column, kind| Some(Restriction { column, kind, replaces: None });
    match condition {
        Expr::Compare(comparison, left, right) => {
            let (column, comparison, value) = match column_of(left).filter(|_| is_known(right)) {
                Some(column) => (column, *comparison, right),
                None => (column_of(right).filter(|_| is_known(left))?, mirrored(*comparison), left),
            };
            let bound = |is_inclusive| Bound { value: (**value).clone(), is_inclusive };
            let kind = match comparison {
                Comparison::Equal => Kind::Values(KeyValues::One((**value).clone())),
                Comparison::Greater => Kind::Lower(bound(false)),
                Comparison::GreaterOrEqual => Kind::Lower(bound(true)),
                Comparison::Less => Kind::Upper(bound(false)),
                Comparison::LessOrEqual => Kind::Upper(bound(true)),
                Comparison::NotEqual => return None,
            };
            exact(column, kind)
        }
        Expr::In(value, list) if is_known(list) => {
            exact(column_of(value)?, Kind::Values(KeyValues::Any((**list).clone())))
        }
        Expr::Slot(_) => exact(column_of(condition)?, Kind::Values(KeyValues::One(Expr::boolean(true)))),
        Expr::IsNull(operand) => exact(column_of(operand)?, Kind::Values(KeyValues::NotDistinct(Expr::NULL))),
        Expr::Not(operand) => match &**operand {
            // A storage of an older build ignores this restriction, so the filter must stay.
            Expr::IsNull(operand) => inexact(column_of(operand)?, Kind::NotNull),
            Expr::IsDistinct(column, value) if is_known(value) => {
                exact(column_of(column)?, Kind::Values(KeyValues::NotDistinct((**value).clone())))
            }
            _ => exact(column_of(operand)?, Kind::Values(KeyValues::One(Expr::boolean(false)))),
        },
        Expr::Like { text, pattern, ignores_case: false, .. } if is_known(pattern) => {
            inexact(column_of(text)?, Kind::Pattern((**pattern).clone()))
        }
        _ => None,
    }
}

/// Finds the values that the branches of an OR allow for a column. `(a, b) IN ((1, 2), (3, 4))` implies `a IN (1, 3)`.
fn common_values(branches: &[Vec<Restriction>], column: Slot) -> Option<Kind> {
    let mut all = Vec::new();
    for branch in branches {
        let mut of_column = branch.iter().filter(|restriction| restriction.column == column);
        all.extend_from_slice(of_column.find_map(|restriction| match &restriction.kind {
            Kind::Values(KeyValues::One(value)) => Some(std::slice::from_ref(value)),
            Kind::Values(KeyValues::Any(Expr::List(values))) => Some(&values[..]),
            _ => None,
        })?);
    }
    Some(Kind::Values(KeyValues::Any(Expr::List(all))))
}

/// Finds the bound on a column that all branches of an OR imply. `(a, b) > (x, y)` arrives as `a > x OR a = x AND
/// b > y`, which implies `a >= x`.
fn common_bound(branches: &[Vec<Restriction>], column: Slot) -> Option<Kind> {
    branches.first()?.iter().filter(|first| first.column == column).find_map(|first| {
        let mut kind = first.kind.clone();
        let is_lower = matches!(kind, Kind::Lower(_));
        let (Kind::Lower(bound) | Kind::Upper(bound)) = &mut kind else { return None };
        bound.is_inclusive = true;
        let implies = |other: &Restriction| match &other.kind {
            _ if other.column != column => false,
            Kind::Values(KeyValues::One(value)) => *value == bound.value,
            Kind::Lower(other) => is_lower && other.value == bound.value,
            Kind::Upper(other) => !is_lower && other.value == bound.value,
            Kind::Values(_) | Kind::Pattern(_) | Kind::NotNull => false,
        };
        branches.iter().all(|branch| branch.iter().any(implies)).then_some(kind)
    })
}

/// The comparison that holds when the operands are swapped.
fn mirrored(comparison: Comparison) -> Comparison {
    match comparison {
        Comparison::Less => Comparison::Greater,
        Comparison::LessOrEqual => Comparison::GreaterOrEqual,
        Comparison::Greater => Comparison::Less,
        Comparison::GreaterOrEqual => Comparison::LessOrEqual,
        symmetric => symmetric,
    }
}
