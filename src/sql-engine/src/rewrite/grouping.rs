//! Expands ROLLUP and CUBE into GROUPING SETS if they contain lists, as in `ROLLUP ((a, b), c)`, or are nested in
//! GROUPING SETS.

use model::{Code, Error, Result};
use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments};
use std::collections::HashSet;

/// The maximum number of grouping sets in one GROUP BY.
const SETS_MAX: usize = 4_096;
/// The maximum total number of expressions in all sets.
const ITEMS_MAX: usize = 50_000;

/// The maximum number of keys in a CUBE that is left to the planner.
const CUBE_KEYS_MAX: usize = 16;

/// DataFusion supports 64 different keys, but compares all of them with each other before it refuses more. This limit
/// leaves room for different spellings of one key.
const KEYS_MAX: usize = 512;

type Sets = Vec<Vec<Expr>>;

/// Whether the planner cannot handle this grouping expression.
pub fn needs_expansion(expr: &Expr) -> bool {
    match expr {
        // The planner would build all its sets before it counts them.
        Expr::Cube(lists) if lists.len() > CUBE_KEYS_MAX => true,
        Expr::Rollup(lists) | Expr::GroupingSets(lists) if lists.len() > SETS_MAX || has_too_many_keys(lists) => true,
        Expr::Rollup(lists) | Expr::Cube(lists) => {
            let mut seen = HashSet::new();
            lists.iter().any(|list| list.len() > 1 || matches!(&list[..], [Expr::Tuple(_)]) || !seen.insert(list))
        }
        Expr::GroupingSets(sets) => {
            sets.iter().any(|set| matches!(&set[..], [only] if nested_rollup_or_cube(only).is_some()))
        }
        _ => false,
    }
}

fn has_too_many_keys(sets: &[Vec<Expr>]) -> bool {
    sets.iter().flatten().collect::<HashSet<_>>().len() > KEYS_MAX
}

/// Rewrites a grouping expression as plain GROUPING SETS.
///
/// Errors: `LimitExceeded` if it has too many sets or expressions.
pub fn expand_to_sets(expr: &mut Expr) -> Result<()> {
    let mut left = SetBudget { sets: SETS_MAX, items: ITEMS_MAX };
    let sets = match expr {
        Expr::Rollup(lists) => rollup(&lists.drain(..).map(flat).collect::<Vec<_>>(), &mut left)?,
        Expr::Cube(lists) => cube(&lists.drain(..).map(flat).collect::<Vec<_>>(), &mut left)?,
        Expr::GroupingSets(sets) => {
            let mut all = Sets::new();
            for set in sets.drain(..) {
                match &set[..] {
                    [only] => match nested_rollup_or_cube(only) {
                        Some((Kind::Rollup, lists)) => all.extend(rollup(&lists, &mut left)?),
                        Some((Kind::Cube, lists)) => all.extend(cube(&lists, &mut left)?),
                        None => all.push(left.take_set(set)?),
                    },
                    _ => all.push(left.take_set(set)?),
                }
            }
            all
        }
        _ => return Ok(()),
    };
    if has_too_many_keys(&sets) {
        return Err(Error::new(Code::Unsupported, "grouping sets with more than 64 columns are not supported"));
    }
    *expr = Expr::GroupingSets(sets.into_iter().map(without_duplicates).collect());
    Ok(())
}

/// Removes repeated expressions from a set.
fn without_duplicates(mut set: Vec<Expr>) -> Vec<Expr> {
    let mut seen = HashSet::new();
    set.retain(|item| seen.insert(item.clone()));
    set
}

/// The remaining number of sets and expressions that may be generated.
struct SetBudget {
    sets: usize,
    items: usize,
}

impl SetBudget {
    fn take(&mut self, sets: usize, items: usize) -> Result<()> {
        match (self.sets.checked_sub(sets), self.items.checked_sub(items)) {
            (Some(sets), Some(items)) => {
                *self = SetBudget { sets, items };
                Ok(())
            }
            _ => {
                let message =
                    format!("GROUP BY has more than {SETS_MAX} grouping sets, or {ITEMS_MAX} expressions in them");
                Err(Error::new(Code::LimitExceeded, message))
            }
        }
    }

    fn take_set(&mut self, set: Vec<Expr>) -> Result<Vec<Expr>> {
        self.take(1, set.len())?;
        Ok(set)
    }
}

enum Kind {
    Rollup,
    Cube,
}

/// Recognises a ROLLUP or CUBE inside GROUPING SETS, which the parser reads as a function call.
fn nested_rollup_or_cube(expr: &Expr) -> Option<(Kind, Sets)> {
    let Expr::Function(function) = expr else { return None };
    let kind = match function.name.to_string().to_lowercase().as_str() {
        "rollup" => Kind::Rollup,
        "cube" => Kind::Cube,
        _ => return None,
    };
    let FunctionArguments::List(list) = &function.args else { return None };
    let arg = |arg: &FunctionArg| match arg {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(flat(vec![expr.clone()])),
        _ => None,
    };
    Some((kind, list.args.iter().map(arg).collect::<Option<_>>()?))
}

fn flat(list: Vec<Expr>) -> Vec<Expr> {
    match <[Expr; 1]>::try_from(list) {
        Ok([Expr::Tuple(items)]) => items,
        Ok([Expr::Nested(only)]) => vec![*only],
        Ok([only]) => vec![only],
        Err(list) => list,
    }
}

/// Returns the sets of a ROLLUP: all lists, then all but the last, and so on.
fn rollup(lists: &[Vec<Expr>], left: &mut SetBudget) -> Result<Sets> {
    let items = lists.iter().rev().enumerate().map(|(times, list)| (times + 1).saturating_mul(list.len()));
    left.take(lists.len() + 1, items.fold(0, usize::saturating_add))?;
    Ok((0..=lists.len()).rev().map(|count| lists[..count].concat()).collect())
}

/// Returns the sets of a CUBE: every subset of the lists.
fn cube(lists: &[Vec<Expr>], left: &mut SetBudget) -> Result<Sets> {
    let choices = u32::try_from(lists.len()).ok().and_then(|count| 1_usize.checked_shl(count)).unwrap_or(usize::MAX);
    let items: usize = lists.iter().map(Vec::len).sum();
    left.take(choices, (choices / 2).saturating_mul(items))?;
    let chosen = |choice: usize| {
        let is_chosen = |at: &usize| choice >> (lists.len() - 1 - at) & 1 == 1;
        (0..lists.len()).filter(is_chosen).flat_map(|at| lists[at].clone()).collect()
    };
    Ok((0..1 << lists.len()).rev().map(chosen).collect())
}
