//! The meaning of each name in a query, by the address of its node in the syntax tree.
//!
//! Positions in the text cannot identify a node, because the parser adds some that have none.

use super::items::{Item, ItemKind, Items, Origin};
use crate::scope::{FromItem, NamedColumn};
use scalar::ColumnId;
use sqlparser::ast::{self, Ident};
use std::collections::{BTreeMap, BTreeSet};

pub type Address = usize;

pub fn address<T>(node: &T) -> Address {
    std::ptr::from_ref(node).addr()
}

pub enum Meaning {
    Column(Origin),
    /// The whole row of an item.
    Row(usize),
    /// The output of the same name in this SELECT.
    Output(Address),
}

#[derive(Default)]
pub struct Notes {
    pub(super) items: Items,
    /// The item of each `TableFactor`.
    pub(super) factors: BTreeMap<Address, usize>,
    /// By the first `Ident` of a name, with the number of its parts.
    pub(super) names: BTreeMap<Address, (usize, Meaning)>,
    /// The item of each `ObjectName` in a `t.*` that is one value.
    pub(super) rows: BTreeMap<Address, usize>,
    /// By the `SelectItem` of `*`, or the `ObjectName` in a `t.*` that is expanded.
    pub(super) stars: BTreeMap<Address, Vec<Origin>>,
    /// The names of the outputs of each `SelectItem`.
    pub(super) labels: BTreeMap<Address, Vec<String>>,
    /// For each `Expr` that is a key and stands for an output, the `Select` and the position of that.
    pub(super) keys: BTreeMap<Address, (Address, usize)>,
    /// Each `Select` whose outputs a key or a name stands for.
    pub(super) named_outputs: BTreeSet<Address>,
    /// By `Select`, the columns that are read although only their table's primary key is in GROUP BY.
    pub(super) dependent_keys: BTreeMap<Address, Vec<Origin>>,
    /// By `Join`, the pairs of columns that USING or NATURAL compares.
    pub(super) joins: BTreeMap<Address, Vec<[Origin; 2]>>,
    pub(super) calls: BTreeMap<String, bool>,
    /// The alias of a join replaces the origins of its columns.
    origins: BTreeMap<ColumnId, Origin>,
    /// The columns that are read by their names or by `*`, and not only in a whole row.
    named: BTreeSet<ColumnId>,
}

impl Notes {
    /// None for a column of VALUES or of a set operation, as their ORDER BY sees it. Those names cannot change.
    pub fn origin(&self, id: ColumnId) -> Option<Origin> {
        self.origins.get(&id).cloned()
    }

    fn read_origin(&mut self, id: ColumnId) -> Option<Origin> {
        self.named.insert(id);
        self.origin(id)
    }

    /// Returns the number of the item. The second term of a recursive query may be bound several times.
    pub fn add_item(
        &mut self,
        factor: &ast::TableFactor,
        bound: &FromItem,
        kind: ItemKind,
        table: Option<ast::ObjectName>,
    ) -> usize {
        let all = || bound.columns.iter().chain(&bound.system_columns);
        let columns = all().map(|column| column.name.clone()).collect();
        let item = *self.factors.entry(address(factor)).or_insert_with(|| {
            self.items.list.push(Item { kind, name: bound.name.clone(), table, columns, is_read_whole: false });
            self.items.list.len() - 1
        });
        self.origins.extend(all().enumerate().map(|(position, it)| (it.id, Origin::Column { item, position })));
        item
    }

    pub fn add_merged_column(&mut self, id: ColumnId, origin: Origin) {
        self.origins.insert(id, origin);
    }

    pub fn add_join(&mut self, join: &ast::Join, columns: Vec<[Origin; 2]>) {
        self.joins.insert(address(join), columns);
    }

    pub fn add_name(&mut self, parts: &[&Ident], meaning: Meaning) {
        match meaning {
            Meaning::Row(item) => self.items.list[item].is_read_whole = true,
            Meaning::Output(select) => _ = self.named_outputs.insert(select),
            Meaning::Column(_) => {}
        }
        self.names.extend(parts.first().map(|first| (address(*first), (parts.len(), meaning))));
    }

    pub fn add_column(&mut self, parts: &[&Ident], id: ColumnId) {
        if let Some(origin) = self.read_origin(id) {
            self.add_name(parts, Meaning::Column(origin));
        }
    }

    pub fn add_row(&mut self, table: &ast::ObjectName, item: usize) {
        self.items.list[item].is_read_whole = true;
        self.rows.insert(address(table), item);
    }

    pub fn add_star(&mut self, node: Address, columns: &[NamedColumn]) {
        let origins = columns.iter().filter_map(|column| self.read_origin(column.id)).collect();
        self.stars.insert(node, origins);
    }

    pub fn add_labels(&mut self, item: &ast::SelectItem, labels: impl Iterator<Item = String>) {
        self.labels.insert(address(item), labels.collect());
    }

    pub fn add_key(&mut self, key: &ast::Expr, select: Address, position: usize) {
        self.named_outputs.insert(select);
        self.keys.insert(address(key), (select, position));
    }

    pub fn add_dependent_keys(&mut self, select: Address, columns: &[ColumnId]) {
        let origins = columns.iter().filter(|id| self.named.contains(id)).filter_map(|id| self.origin(*id)).collect();
        self.dependent_keys.insert(select, origins);
    }

    pub fn add_call(&mut self, routine: &str, is_in_from: bool) {
        *self.calls.entry(routine.to_owned()).or_default() |= is_in_from;
    }
}
