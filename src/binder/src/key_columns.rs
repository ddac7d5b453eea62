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

use crate::overloads::{resolve_operator, syntax_call};
use crate::relation::{BoundQuery, Column, JoinKind, Relation, Source, Step};
use crate::{Binder, TableDescription};
use model::Value;
use scalar::table::Volatility;
use scalar::{Base, ColumnId, Expr, Field, Operation, Type, builtins};
use std::sync::Arc;

const COMPARISONS: [&str; 6] = ["=", "<>", "<", "<=", ">", ">="];

/// A hidden column that stores the value of an expression. A `ColumnId` is a position in the table's description.
pub struct KeyColumn {
    pub field: Field,
    pub value: Expr,
    pub kind: KeyKind,
}

/// How a stored key relates to the value of its expression.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyKind {
    Identical,
    /// It may have another type or scale, so only comparisons and sorts can read it.
    Equal,
    /// A number with this many digits after the point.
    Rounded(u8),
    SortKey,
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
    sort_keys: Vec<&'e mut Expr>,
}

impl Uses<'_> {
    fn with<'n>(&'n mut self, condition: Option<&'n mut Expr>) -> Uses<'n> {
        let conditions = self.conditions.iter_mut().map(|it| &mut **it).chain(condition).collect();
        let values = self.values.iter_mut().map(|it| &mut **it).collect();
        Uses { conditions, values, sort_keys: self.sort_keys.iter_mut().map(|it| &mut **it).collect() }
    }

    fn all(&mut self) -> impl Iterator<Item = &mut Expr> {
        self.conditions.iter_mut().chain(&mut self.values).chain(&mut self.sort_keys).map(|it| &mut **it)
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

fn is_integer(ty: &Type) -> bool {
    matches!(ty.base(), Base::INT2 | Base::INT4 | Base::INT8)
}

/// The condition on the rounded value of `keyed` that follows from a comparison. Rounding keeps the order of numbers,
/// but can make two of them equal.
fn rounded_condition(condition: &Expr, keyed: &Expr, scale: u8, column: &mut dyn FnMut() -> Expr) -> Option<Expr> {
    let (Operation::Call(entry), [left, right]) = (&condition.operation, &condition.operands[..]) else { return None };
    let sign = match entry.signature.name.as_str() {
        "=" => "=",
        "<" | "<=" => "<=",
        ">" | ">=" => ">=",
        _ => return None,
    };
    let (_, other) =
        [(left, right), (right, left)].into_iter().find(|(own, it)| *own == keyed && is_same_for_all_rows(it))?;
    let digits = Expr::constant(Value::Integer(scale.into()), Type::INT4);
    let rounded = syntax_call("round(numeric,int4)", vec![other.clone(), digits], Type::NUMERIC).ok()?;
    let operands = if left == keyed { vec![column(), rounded] } else { vec![rounded, column()] };
    syntax_call(&format!("{sign}(numeric,numeric)"), operands, Type::BOOL).ok()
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
                    Step::Sort(keys) => uses.sort_keys.extend(keys.iter_mut().map(|it| &mut it.value)),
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
            implied.extend(predicate.map(|it| key_column(&it.field, table, ids, self.columns)));
            for KeyColumn { field, value, kind } in keys {
                let value = on_scan(value, ids);
                let mut keys = KeyUse {
                    binder: &mut self.binder,
                    value: &value,
                    field: &field,
                    table,
                    ids,
                    columns: self.columns,
                };
                let conditions = uses.conditions.iter().flat_map(|it| conjuncts(it));
                match kind {
                    KeyKind::SortKey => implied
                        .extend(conditions.filter_map(|it| sort_key_condition(it, &value, &mut || keys.column()))),
                    KeyKind::Rounded(scale) => implied.extend(
                        conditions.filter_map(|it| rounded_condition(it, &value, scale, &mut || keys.column())),
                    ),
                    KeyKind::Identical => uses.all().for_each(|tree| replace(tree, &value, &mut || keys.column())),
                    KeyKind::Equal => {
                        uses.all().for_each(|tree| keys.replace_compared(tree));
                        uses.sort_keys.iter_mut().filter(|key| ***key == value).for_each(|key| **key = keys.column());
                    }
                }
            }
        }
        implied
    }
}

/// Adds a column to a scan, unless it has it.
fn key_column(
    field: &Field,
    table: &mut Arc<TableDescription>,
    ids: &mut Vec<ColumnId>,
    columns: &mut Vec<Column>,
) -> Expr {
    let position = table.columns.iter().position(|it| it.name == field.name).unwrap_or(ids.len());
    if position == ids.len() {
        ids.push(ColumnId(columns.len()));
        columns.push(Column {
            ty: field.ty.clone(),
            is_used: true,
            is_hidden: true,
            is_always_null: false,
            domain: None,
        });
        let columns = table.columns.iter().chain([field]).cloned().collect();
        *table = Arc::new(TableDescription { name: table.name.clone(), columns, primary_key: Vec::new() });
    }
    columns[ids[position].0].is_used = true;
    Expr::column(ids[position], field.ty.clone())
}

/// One key column of a scan.
struct KeyUse<'k, 'a> {
    binder: &'k mut Binder<'a>,
    value: &'k Expr,
    field: &'k Field,
    table: &'k mut Arc<TableDescription>,
    ids: &'k mut Vec<ColumnId>,
    columns: &'k mut Vec<Column>,
}

impl KeyUse<'_, '_> {
    fn column(&mut self) -> Expr {
        key_column(self.field, self.table, self.ids, self.columns)
    }

    /// Makes the comparisons of the value read its key, with the operators for the key's type.
    fn replace_compared(&mut self, tree: &mut Expr) {
        model::budget::checkpoint();
        let found =
            tree.operands.iter().position(|it| it.cast_operand().unwrap_or(it) == self.value || it == self.value);
        match (&tree.operation, found) {
            (Operation::Subquery(_), _) => {}
            (Operation::IsNull, Some(at)) => tree.operands[at] = self.column(),
            (Operation::Call(entry) | Operation::Any(entry) | Operation::All(entry), Some(at))
                if COMPARISONS.contains(&entry.signature.name.as_str()) =>
            {
                if let Some(comparison) = self.comparison(tree, &entry.signature.name, at) {
                    *tree = comparison;
                }
            }
            _ => tree.operands.iter_mut().for_each(|operand| self.replace_compared(operand)),
        }
    }

    fn comparison(&mut self, old: &Expr, sign: &str, at: usize) -> Option<Expr> {
        let mut operands = old.operands.clone();
        operands[at] = self.column();
        // A whole number is compared with an integer key as an integer, so that the key needs no cast.
        let other = &mut operands[1 - at];
        if let Some(integer) = other.cast_operand().filter(|it| is_integer(&it.ty) && is_integer(&self.field.ty)) {
            *other = integer.clone();
        }
        let compared = |it: &'_ Expr| it.ty.element().unwrap_or(&it.ty).clone();
        let resolved = resolve_operator(sign, &[&compared(&operands[0]), &compared(&operands[1])]).ok()?;
        for (operand, target) in operands.iter_mut().zip(&resolved.targets) {
            let target = if operand.ty.element().is_some() { target.clone().array() } else { target.clone() };
            self.binder.coerce_in_place(operand, &target).ok()?;
        }
        let operation = match old.operation {
            Operation::Any(_) => Operation::Any(resolved.entry),
            Operation::All(_) => Operation::All(resolved.entry),
            _ => Operation::Call(resolved.entry),
        };
        Some(Expr::predicate(operation, operands))
    }
}
