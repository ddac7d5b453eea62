//! The clauses SEARCH and CYCLE of a recursive query. The syntax tree has them as keys of the query's ORDER BY:
//!
//! | clause                                     | key                                       |
//! |--------------------------------------------|-------------------------------------------|
//! | `SEARCH DEPTH FIRST BY a, b SET s`         | `('pico$depth', 's', 'a', 'b')`           |
//! | `CYCLE a, b SET m TO 1 DEFAULT 0 USING p`  | `('pico$cycle', 'm', 'p', 1, 0, 'a', 'b')` |

use crate::parts::quoted_text;
use sqlparser::ast::{Expr, OrderBy, OrderByKind, Value, ValueWithSpan};

pub const DEPTH_FIRST: &str = "pico$depth";
pub const BREADTH_FIRST: &str = "pico$breadth";
pub const CYCLE: &str = "pico$cycle";

/// The planner's names of the columns that the clauses add begin with this.
pub const TRAVERSAL_COLUMN_PREFIX: &str = "__added_";
/// The same for all columns of the recursive term.
pub const NEXT_PREFIX: &str = "__next_";

/// A clause, with the columns that identify a row.
pub struct Traversal {
    pub kind: TraversalKind,
    pub columns: Vec<String>,
    /// The names of the columns that it adds.
    pub added: Vec<String>,
}

pub enum TraversalKind {
    DepthFirst,
    BreadthFirst,
    /// The marks of a row that closes a cycle, and of the others.
    Cycle {
        found: Box<Expr>,
        otherwise: Box<Expr>,
    },
}

/// Prints the clause as it is written after a WITH query.
impl std::fmt::Display for Traversal {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let names = |names: &[String]| names.iter().map(|name| quoted_text(name)).collect::<Vec<_>>().join(", ");
        let (first, rest) = self.added.split_at(1);
        let (columns, set) = (names(&self.columns), names(first));
        match &self.kind {
            TraversalKind::DepthFirst => write!(out, "SEARCH DEPTH FIRST BY {columns} SET {set}"),
            TraversalKind::BreadthFirst => write!(out, "SEARCH BREADTH FIRST BY {columns} SET {set}"),
            TraversalKind::Cycle { found, otherwise } => {
                write!(out, "CYCLE {columns} SET {set} TO {found} DEFAULT {otherwise} USING {}", names(rest))
            }
        }
    }
}

/// Returns the clauses that an ORDER BY stands for; none for a real one.
pub fn traversals(order_by: Option<&OrderBy>) -> Vec<Traversal> {
    let Some(OrderBy { kind: OrderByKind::Expressions(keys), .. }) = order_by else { return Vec::new() };
    keys.iter().filter_map(|key| traversal(&key.expr)).collect()
}

fn traversal(key: &Expr) -> Option<Traversal> {
    let Expr::Tuple(items) = key else { return None };
    let (kind, added, columns) = match (string(items.first()?)?.as_str(), &items[1..]) {
        (DEPTH_FIRST, [_, columns @ ..]) => (TraversalKind::DepthFirst, &items[1..2], columns),
        (BREADTH_FIRST, [_, columns @ ..]) => (TraversalKind::BreadthFirst, &items[1..2], columns),
        (CYCLE, [_, _, found, otherwise, columns @ ..]) => {
            let (found, otherwise) = (Box::new(found.clone()), Box::new(otherwise.clone()));
            (TraversalKind::Cycle { found, otherwise }, &items[1..3], columns)
        }
        _ => return None,
    };
    let strings = |items: &[Expr]| items.iter().map(string).collect::<Option<Vec<_>>>();
    Some(Traversal { kind, columns: strings(columns)?, added: strings(added)? })
}

fn string(expr: &Expr) -> Option<String> {
    let Expr::Value(ValueWithSpan { value: Value::SingleQuotedString(text), .. }) = expr else { return None };
    Some(text.clone())
}
