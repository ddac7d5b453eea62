//! The routes of all tables. Those that a catalog change has left alone are taken over from the last snapshot.

use super::{TableRoute, TierRoute};
use crate::storage::TableSet;
use catalog::State;
use crud::Layout;
use foldhash::{HashMap, HashMapExt};
use model::{Distribution, ForeignKey, Table, TableId, TierName};
use std::rc::Rc;
use std::sync::Arc;

pub(super) type TierRoutes = HashMap<TierName, Rc<TierRoute>>;

#[derive(Clone, Default)]
pub(super) struct TableRoutes {
    /// The committed tables of the main database.
    pub by_name: HashMap<Rc<str>, Rc<TableRoute>>,
    pub by_id: HashMap<TableId, Rc<TableRoute>>,
    pub tasks: Option<Rc<TableRoute>>,
    source: Rc<TableSet>,
}

impl TableRoutes {
    pub fn new(state: &State, tiers: &TierRoutes, tables: &Rc<TableSet>) -> Rc<Self> {
        let mut routes =
            Self { by_name: HashMap::new(), by_id: HashMap::new(), tasks: None, source: Rc::clone(tables) };
        tables.iter().for_each(|layout| routes.add(state, tiers, layout));
        Rc::new(routes)
    }

    /// Like `new`, with the same routes of tiers as before.
    pub fn updated(self: &Rc<Self>, state: &State, tiers: &TierRoutes, tables: &Rc<TableSet>) -> Rc<Self> {
        if Rc::ptr_eq(&self.source, tables) {
            return Rc::clone(self);
        }
        let mut changed = tables.changed_since(&self.source);
        // Whether masters can check a foreign key depends on its parent.
        let children =
            changed.iter().filter_map(|id| tables.get(*id)).flat_map(|it| &it.table.constraints.referenced_by);
        changed.extend(children.copied().collect::<Vec<_>>());
        let mut routes = Self::clone(self);
        changed.iter().for_each(|id| routes.remove(*id));
        routes.source = Rc::clone(tables);
        changed.iter().filter_map(|id| tables.get(*id)).for_each(|layout| routes.add(state, tiers, layout));
        Rc::new(routes)
    }

    fn remove(&mut self, id: TableId) {
        self.by_id.remove(&id);
        self.tasks.take_if(|route| route.layout.table.id == id);
        if let Some(layout) = self.source.committed(id).filter(|it| it.table.location.database.is_main()) {
            self.by_name.remove(layout.table.name.as_str());
        }
    }

    fn add(&mut self, state: &State, all_tiers: &TierRoutes, layout: &Arc<Layout>) {
        let table = &layout.table;
        let tier = match &table.distribution {
            Distribution::Global => None,
            Distribution::Sharded { tier, .. } if !all_tiers.contains_key(tier) => return,
            Distribution::Sharded { tier, .. } => all_tiers.get(tier).cloned(),
        };
        let names = if table.is_internal() { state.placement.maps.keys().collect() } else { table.tiers() };
        let tiers = names.into_iter().filter_map(|name| all_tiers.get(name).cloned()).collect();
        let is_checked_by_masters = tier.is_some() && self.has_only_local_constraints(table);
        let route = Rc::new(TableRoute { layout: Arc::clone(layout), tier, tiers, is_checked_by_masters });
        if table.is_internal() {
            self.tasks = Some(Rc::clone(&route));
        } else if let Some(committed) = self.source.committed(table.id).filter(|_| table.location.database.is_main()) {
            let named = match Arc::ptr_eq(committed, layout) {
                true => Rc::clone(&route),
                false => Rc::new(TableRoute { layout: Arc::clone(committed), ..TableRoute::clone(&route) }),
            };
            self.by_name.insert(committed.table.name.as_str().into(), named);
        }
        self.by_id.insert(table.id, route);
    }

    fn has_only_local_constraints(&self, table: &Table) -> bool {
        let is_local = |key: &ForeignKey| {
            self.source.get(key.parent).is_some_and(|it| crud::references::is_within_bucket(table, key, &it.table))
        };
        table.constraints.global_unique.is_empty() && table.constraints.foreign_keys.iter().all(is_local)
    }
}
