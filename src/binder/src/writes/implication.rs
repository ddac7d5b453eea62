//! Proves that the predicate of a partial index holds wherever another condition does. A proof is never wrong, but
//! only simple ones are found: by AND, OR and IN, by NULLs, and by comparisons with constants, as from `a > 5` to `a > 0`.

use crate::Binder;
use model::Value;
use scalar::evaluate::Inputs;
use scalar::table::{Kind, Volatility};
use scalar::{Expr, Operation};

/// Each comparison, the one that says the same with its operands swapped, and its negation.
const COMPARISONS: [[&str; 3]; 6] =
    [["=", "=", "<>"], ["<>", "<>", "="], ["<", ">", ">="], ["<=", ">=", ">"], [">", "<", "<="], [">=", "<=", "<"]];
/// The maximum length of an IN list that is read item by item, as in PostgreSQL.
const ITEMS_MAX: usize = 100;

fn is_constant(expr: &Expr) -> bool {
    expr.volatility() == Volatility::Immutable
        && expr.nodes().all(|node| !matches!(node.operation, Operation::Column(_) | Operation::Parameter(_)))
}

/// Reads a condition as `subject operator constant`.
fn comparison(condition: &Expr) -> Option<(&Expr, &'static str, &Expr)> {
    let row = |name: &str| COMPARISONS.into_iter().find(|[known, ..]| *known == name);
    if let (Operation::Not, [negated]) = (&condition.operation, &condition.operands[..]) {
        let (subject, name, bound) = comparison(negated)?;
        return row(name).map(|[.., negation]| (subject, negation, bound));
    }
    let (Operation::Call(entry), [left, right]) = (&condition.operation, &condition.operands[..]) else { return None };
    let [name, swapped, _] = row(&entry.signature.name)?;
    let is_usable = entry.kind == Kind::Operator && entry.volatility == Volatility::Immutable;
    [(left, name, right), (right, swapped, left)].into_iter().find(|(_, _, bound)| is_usable && is_constant(bound))
}

/// Reads `a IN (1, 2)` as `a = 1 OR a = 2`, and NOT IN likewise with AND.
fn itemized(condition: &Expr) -> Option<Expr> {
    let (connective, entry) = match condition.operation {
        Operation::Any(entry) => (Operation::Or, entry),
        Operation::All(entry) => (Operation::And, entry),
        _ => return None,
    };
    let [subject, Expr { operation: Operation::Call(list), operands: items, .. }] = &condition.operands[..] else {
        return None;
    };
    let is_flat = items.iter().all(|item| item.ty.element().is_none());
    let test = |item: &Expr| Expr::predicate(Operation::Call(entry), [subject.clone(), item.clone()]);
    (list.id == "array(any)" && is_flat && items.len() <= ITEMS_MAX)
        .then(|| Expr::predicate(connective, items.iter().map(test).collect::<Vec<_>>()))
}

/// Whether `expr` is NULL whenever `value` is.
fn is_strict_in(expr: &Expr, value: &Expr) -> bool {
    let is_strict = match expr.operation {
        Operation::Call(entry) => entry.is_strict,
        Operation::Not | Operation::CastViaText => true,
        _ => false,
    };
    expr == value || is_strict && expr.operands.iter().any(|operand| is_strict_in(operand, value))
}

/// Reads `flag = true` as `flag`, and `flag = false` as `NOT flag`. Returns the flag with the value that it must have.
fn flag_test(condition: &Expr) -> (&Expr, bool) {
    match (comparison(condition), &condition.operation, &condition.operands[..]) {
        (Some((flag, name @ ("=" | "<>"), bound)), ..) if let Some(Value::Boolean(truth)) = bound.as_constant() => {
            (flag, *truth == (name == "="))
        }
        (_, Operation::Not, [flag]) => (flag, false),
        _ => (condition, true),
    }
}

impl Binder<'_> {
    pub(crate) fn implies(&mut self, fact: &Expr, goal: &Expr) -> bool {
        model::budget::checkpoint();
        match (&fact.operation, &goal.operation) {
            _ if flag_test(fact) == flag_test(goal) => true,
            _ if let Some(fact) = itemized(fact) => self.implies(&fact, goal),
            _ if let Some(goal) = itemized(goal) => self.implies(fact, &goal),
            (_, Operation::And) => goal.operands.iter().all(|goal| self.implies(fact, goal)),
            (Operation::Or, _) => fact.operands.iter().all(|fact| self.implies(fact, goal)),
            (Operation::And, _) if fact.operands.iter().any(|fact| self.implies(fact, goal)) => true,
            (_, Operation::Or) => goal.operands.iter().any(|goal| self.implies(fact, goal)),
            _ => match flag_test(goal) {
                (Expr { operation: Operation::IsNull, operands, .. }, false) => {
                    operands.iter().any(|value| is_strict_in(fact, value))
                }
                _ => self.implies_by_bounds(fact, goal) == Some(true),
            },
        }
    }

    fn implies_by_bounds(&mut self, fact: &Expr, goal: &Expr) -> Option<bool> {
        let (subject, known, known_bound) = comparison(fact)?;
        let (_, wanted, wanted_bound) = comparison(goal).filter(|(other, ..)| *other == subject)?;
        let test = match (known, wanted) {
            ("=", _) => wanted,
            ("<>", "<>") => "=",
            ("<", "<" | "<=" | "<>") | ("<=", "<=") => "<=",
            ("<=", "<" | "<>") => "<",
            (">", ">" | ">=" | "<>") | (">=", ">=") => ">=",
            (">=", ">" | "<>") => ">",
            _ => return None,
        };
        // Bounds that cannot be compared, or whose computation fails, prove nothing.
        let test = self.operator(test, [known_bound.clone(), wanted_bound.clone()]).ok().filter(is_constant)?;
        Some(*Inputs::new(&[], &[], self.style).evaluate(&test).ok()? == Value::Boolean(true))
    }
}
