//! The tables of one database, indexed by name, id and version.
//!
//! A schema change copies the schema several times, and every instance then looks for what has changed. The indexes
//! are persistent trees, so that neither takes time in proportion to the number of tables.

use crate::shared::Shared;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use model::{Table, TableId};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::{Bound, Deref};

/// It is read and stored as a map from names.
#[derive(Clone, Default)]
pub struct Tables {
    by_name: OrdMap<String, Shared<Table>>,
    by_id: OrdMap<TableId, ByAddress>,
    by_version: OrdMap<(u64, TableId), Shared<Table>>,
}

#[derive(Clone)]
struct ByAddress(Shared<Table>);

impl PartialEq for ByAddress {
    fn eq(&self, other: &Self) -> bool {
        self.0.is_same(&other.0)
    }
}

impl Tables {
    pub fn with_id(&self, id: TableId) -> Option<&Shared<Table>> {
        self.by_id.get(&id).map(|found| &found.0)
    }

    /// The tables that have these ids, each once, in the order of their names.
    pub(crate) fn with_ids(&self, ids: impl IntoIterator<Item = TableId>) -> Vec<&Shared<Table>> {
        in_order(ids.into_iter().filter_map(|id| self.with_id(id)))
    }

    /// The tables that a version has changed last, in the order of their names.
    pub(crate) fn with_version(&self, version: u64) -> Vec<&Shared<Table>> {
        in_order(self.by_version.range((version, TableId::MIN)..=(version, TableId::MAX)).map(|(_, table)| table))
    }

    /// The tables whose names begin with a prefix.
    pub(crate) fn with_prefix<'t>(&'t self, prefix: &'t str) -> impl Iterator<Item = (&'t String, &'t Shared<Table>)> {
        self.range::<_, str>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(move |(name, _)| name.starts_with(prefix))
    }

    /// The ids of all tables that were added, changed or removed. Which equal ones are among them depends on the
    /// instance, so a result of an entry must not depend on that.
    pub fn changed_since<'t>(&'t self, before: &'t Self) -> impl Iterator<Item = TableId> + 't {
        before.by_id.diff(&self.by_id).map(|item| match item {
            DiffItem::Add(id, _) | DiffItem::Remove(id, _) | DiffItem::Update { new: (id, _), .. } => *id,
        })
    }

    pub fn insert(&mut self, name: String, table: Shared<Table>) {
        if let Some(old) = self.by_name.insert(name, table.clone()) {
            self.remove_from_indexes(&old);
        }
        self.by_version.insert((table.version, table.id), table.clone());
        self.by_id.insert(table.id, ByAddress(table));
    }

    pub(crate) fn remove(&mut self, name: &str) -> Option<Shared<Table>> {
        self.by_name.remove(name).inspect(|old| self.remove_from_indexes(old))
    }

    fn remove_from_indexes(&mut self, table: &Table) {
        self.by_id.remove(&table.id);
        self.by_version.remove(&(table.version, table.id));
    }

    /// Changes a table, if there is one. It must keep its name, and not take the id of another.
    pub(crate) fn edit(&mut self, name: &str, change: impl FnOnce(&mut Table)) {
        if let Some(mut table) = self.remove(name) {
            change(table.make_mut());
            self.insert(name.to_owned(), table);
        }
    }

    /// Like `edit`, for all selected tables.
    pub(crate) fn edit_where(&mut self, is_selected: impl Fn(&Table) -> bool, mut change: impl FnMut(&mut Table)) {
        let names: Vec<_> = self.iter().filter(|(_, table)| is_selected(table)).map(|(name, _)| name.clone()).collect();
        names.iter().for_each(|name| self.edit(name, &mut change));
    }
}

fn in_order<'t>(tables: impl Iterator<Item = &'t Shared<Table>>) -> Vec<&'t Shared<Table>> {
    tables.map(|table| (&table.name, table)).collect::<BTreeMap<_, _>>().into_values().collect()
}

impl Deref for Tables {
    type Target = OrdMap<String, Shared<Table>>;

    fn deref(&self) -> &Self::Target {
        &self.by_name
    }
}

impl Extend<(String, Shared<Table>)> for Tables {
    fn extend<I: IntoIterator<Item = (String, Shared<Table>)>>(&mut self, tables: I) {
        tables.into_iter().for_each(|(name, table)| self.insert(name, table));
    }
}

impl FromIterator<(String, Shared<Table>)> for Tables {
    fn from_iter<I: IntoIterator<Item = (String, Shared<Table>)>>(tables: I) -> Self {
        let mut all = Self::default();
        all.extend(tables);
        all
    }
}

impl PartialEq for Tables {
    fn eq(&self, other: &Self) -> bool {
        self.iter().eq(other.iter())
    }
}

impl fmt::Debug for Tables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.by_name.fmt(f)
    }
}

impl Serialize for Tables {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl<'de> Deserialize<'de> for Tables {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(Self::from_iter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn entry(id: TableId, version: u64) -> (String, Shared<Table>) {
        let name = format!("t{id}");
        (name.clone(), Shared::new(Table { id, version, ..crate::tests::table(&name, false) }))
    }

    proptest! {
        #[test]
        fn indexes_and_differences_agree_with_a_plain_map(
            count in 0..700_u32,
            rounds in vec(vec((0..700_u32, 1..20_u32, any::<bool>()), 0..6), 1..6),
        ) {
            let mut plain: BTreeMap<_, _> = (0..count).map(|id| entry(id, 0)).collect();
            let mut tables = Tables::from_iter(plain.clone());
            for (version, round) in (1..).zip(rounds) {
                let (before, mut touched) = (tables.clone(), BTreeSet::new());
                for (first, length, is_removed) in round {
                    for (name, table) in (first..first + length).map(|id| entry(id, version)) {
                        touched.insert(table.id);
                        if is_removed {
                            prop_assert_eq!(tables.remove(&name), plain.remove(&name));
                        } else {
                            tables.insert(name.clone(), table.clone());
                            plain.insert(name, table);
                        }
                    }
                }
                for id in &touched {
                    prop_assert_eq!(tables.with_id(*id), plain.get(&format!("t{id}")));
                }
                touched.retain(|id| before.with_id(*id).or(tables.with_id(*id)).is_some());
                prop_assert!(tables.changed_since(&before).eq(touched));
                for version in [version - 1, version] {
                    prop_assert!(plain.values().filter(|it| it.version == version).eq(tables.with_version(version)));
                }
            }
            prop_assert_eq!(rmp_serde::to_vec_named(&tables).unwrap(), rmp_serde::to_vec_named(&plain).unwrap());
        }
    }
}
