//! Makes a bound query read the [key columns](model::index) of partial and expression indexes. The planners of both
//! executors then choose such an index like any other.
//!
//! With an index on `(doc ->> 'name') WHERE active`, and one on the JSONB `doc`:
//!
//! | as written                           | as planned                                                     |
//! |--------------------------------------|----------------------------------------------------------------|
//! | `WHERE active AND doc ->> 'name' = $1` | `WHERE active AND _pico_key_4 = $1`, of the rows with `_pico_key_3` |
//! | `WHERE doc ->> 'name' = $1`          | the same, because the index lacks some of these rows           |
//! | `WHERE doc = $1`                     | the same, of the rows with `_pico_key_5 = index_key($1)`       |
//!
//! An outer join pads rows with NULL in the key columns too, while `coalesce(a, 0)` would be 0. So only the
//! expressions that see a table unpadded are rewritten.

use crate::relation::{BoundQuery, Column, JoinKind, Relation, Source, Step};
use crate::{Binder, TableDescription};
use scalar::table::Volatility;
use scalar::{Base, ColumnId, Expr, Field, Operation, builtins};
use std::sync::Arc;

/// A hidden column that stores the value of an expression. A `ColumnId` is a position in the table's description.
pub struct KeyColumn {
    pub field: Field,
    pub value: Expr,
    /// Whether it has the sort key of the value instead.
    pub is_sort_key: bool,
}

pub struct KeyedIndex {
    /// The key columns are NULL for the rows that do not meet it.
    pub predicate: Option<KeyColumn>,
    pub keys: Vec<KeyColumn>,
}

/// The expressions above a relation that see its rows unpadded.
#[derive(Default)]
struct Uses<'e> {
    /// A row matters only if all are true for it.
    conditions: Vec<&'e mut Expr>,
    values: Vec<&'e mut Expr>,
}

impl Uses<'_> {
    fn with<'n>(&'n mut self, condition: Option<&'n mut Expr>) -> Uses<'n> {
        let conditions = self.conditions.iter_mut().map(|it| &mut **it).chain(condition).collect();
        Uses { conditions, values: self.values.iter_mut().map(|it| &mut **it).collect() }
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.conditions.iter_mut().chain(&mut self.values).map(|it| &mut **it)
    }
}

struct Rewriter<'r, 'a> {
    binder: Binder<'a>,
    columns: &'r mut Vec<Column>,
    indexes_of: &'r dyn Fn(&TableDescription) -> Vec<KeyedIndex>,
}

impl Binder<'_> {
    /// `indexes_of` must list only the key columns whose stored values are those of their trees.
    pub fn use_key_columns(self, bound: &mut BoundQuery, indexes_of: &dyn Fn(&TableDescription) -> Vec<KeyedIndex>) {
        let BoundQuery { query, subqueries, with_queries, columns, .. } = bound;
        let mut rewriter = Rewriter { binder: self, columns, indexes_of };
        let terms = with_queries.iter_mut().flat_map(|with| {
            std::iter::once(&mut with.query).chain(with.recursion.as_mut().map(|recursion| &mut recursion.query))
        });
        for query in subqueries.iter_mut().map(|it| &mut it.query).chain(terms).chain([query]) {
            rewriter.relation(&mut query.relation, Uses::default());
        }
    }
}

fn on_scan(mut tree: Expr, ids: &[ColumnId]) -> Expr {
    if let Operation::Column(position) = &mut tree.operation {
        *position = ids[position.0];
    }
    tree.operands = tree.operands.into_iter().map(|operand| on_scan(operand, ids)).collect();
    tree
}

/// The operands of a subquery's node are the columns that it reads, so they stay.
fn replace(tree: &mut Expr, old: &Expr, new: &mut dyn FnMut() -> Expr) {
    model::budget::checkpoint();
    match tree.operation {
        _ if tree == old => *tree = new(),
        Operation::Subquery(_) => {}
        _ => tree.operands.iter_mut().for_each(|operand| replace(operand, old, new)),
    }
}

fn conjuncts(condition: &Expr) -> Vec<&Expr> {
    match condition.operation {
        Operation::And => condition.operands.iter().flat_map(conjuncts).collect(),
        _ => vec![condition],
    }
}

fn is_same_for_all_rows(value: &Expr) -> bool {
    value.volatility() < Volatility::Volatile && value.nodes().all(|it| !matches!(it.operation, Operation::Column(_)))
}

/// The condition on the sort key of `keyed` that follows from `=` or IN.
fn sort_key_condition(condition: &Expr, keyed: &Expr, column: &mut dyn FnMut() -> Expr) -> Option<Expr> {
    let (key, equality) = (builtins().by_id("index_key(any)")?, builtins().by_id("=(bytea,bytea)")?);
    let key_of = |value: Expr| Expr::new(Operation::Call(key), [value], Base::BYTEA.into());
    let [left, right] = &condition.operands[..] else { return None };
    match condition.operation {
        Operation::Call(entry) if entry.signature.name == "=" => {
            let (_, value) = [(left, right), (right, left)].into_iter().find(|(own, _)| *own == keyed)?;
            let value = is_same_for_all_rows(value).then(|| key_of(value.clone()))?;
            Some(Expr::predicate(Operation::Call(equality), [column(), value]))
        }
        Operation::Any(entry) if entry.signature.name == "=" && left == keyed && is_same_for_all_rows(right) => {
            let each = key_of(Expr::new(Operation::Subject, [], keyed.ty.clone()));
            let keys = Expr::new(Operation::ForEach, [right.clone(), each.clone()], each.ty.array());
            Some(Expr::predicate(Operation::Any(equality), [column(), keys]))
        }
        _ => None,
    }
}

impl Rewriter<'_, '_> {
    fn relation(&mut self, relation: &mut Relation, mut uses: Uses<'_>) {
        model::budget::checkpoint();
        match relation {
            Relation::Source(Source::Table(table), ids) if uses.all().next().is_some() => {
                let mut conditions = self.scan(table, ids, uses);
                let condition = match conditions.len() {
                    0 | 1 => conditions.pop(),
                    _ => Some(Expr::predicate(Operation::And, conditions)),
                };
                *relation = std::mem::replace(relation, Relation::OneRow).filtered(condition);
            }
            Relation::Source(Source::Derived(query), _) => self.relation(&mut query.relation, Uses::default()),
            Relation::Source(Source::SetOperation { operands, .. }, _) => {
                operands.iter_mut().for_each(|query| self.relation(&mut query.relation, Uses::default()));
            }
            Relation::Source(..) | Relation::OneRow => {}
            Relation::Join { kind, left, right, condition } => {
                for (side, own) in [(left, JoinKind::Left), (right, JoinKind::Right)] {
                    match *kind {
                        JoinKind::Inner => self.relation(side, uses.with(condition.as_mut())),
                        JoinKind::Full => self.relation(side, Uses::default()),
                        kept if kept == own => self.relation(side, uses.with(None)),
                        _ => self.relation(side, Uses::default().with(condition.as_mut())),
                    }
                }
            }
            Relation::Step(input, step) => {
                let mut uses = uses.with(None);
                match step {
                    Step::Filter(condition) => uses.conditions.push(condition),
                    Step::Compute(values) => uses.values.extend(values.iter_mut().map(|it| &mut it.value)),
                    Step::Sort(keys) => uses.values.extend(keys.iter_mut().map(|it| &mut it.value)),
                    Step::Mark(_) => {}
                    _ => uses = Uses::default(),
                }
                self.relation(input, uses);
            }
        }
    }

    /// Returns the conditions on key columns that all rows meet which matter.
    fn scan(&mut self, table: &mut Arc<TableDescription>, ids: &mut Vec<ColumnId>, mut uses: Uses<'_>) -> Vec<Expr> {
        let (mut indexes, mut implied) = ((self.indexes_of)(table), Vec::new());
        indexes.retain(|index| {
            let Some(predicate) = index.predicate.as_ref().map(|it| on_scan(it.value.clone(), ids)) else {
                return true;
            };
            let mut is_implied = |goal| uses.conditions.iter().any(|fact| self.binder.implies(fact, goal));
            conjuncts(&predicate).into_iter().all(&mut is_implied)
        });
        for KeyedIndex { predicate, keys } in indexes {
            implied.extend(predicate.map(|it| self.key_column(&it.field, table, ids)));
            for KeyColumn { field, value, is_sort_key } in keys {
                let value = on_scan(value, ids);
                let mut column = || self.key_column(&field, table, ids);
                if is_sort_key {
                    let conditions = uses.conditions.iter().flat_map(|it| conjuncts(it));
                    implied.extend(conditions.filter_map(|it| sort_key_condition(it, &value, &mut column)));
                } else {
                    uses.all().for_each(|tree| replace(tree, &value, &mut column));
                }
            }
        }
        implied
    }

    /// Adds a column to a scan, unless it has it.
    fn key_column(&mut self, field: &Field, table: &mut Arc<TableDescription>, ids: &mut Vec<ColumnId>) -> Expr {
        let position = table.columns.iter().position(|it| it.name == field.name).unwrap_or(ids.len());
        if position == ids.len() {
            ids.push(ColumnId(self.columns.len()));
            self.columns.push(Column { ty: field.ty.clone(), is_used: true, is_hidden: true });
            let columns = table.columns.iter().chain([field]).cloned().collect();
            *table = Arc::new(TableDescription { name: table.name.clone(), columns, primary_key: Vec::new() });
        }
        self.columns[ids[position].0].is_used = true;
        Expr::column(ids[position], field.ty.clone())
    }
}
