//! The planner's result for a relation: its operators, the place where they run, their order and their cost.

use super::Needs;
use super::cost::Cost;
use crate::plan::{Fragment, Gather, Join, Node, Routing, Sort, WideScan};
use crate::relation::{JoinKind, RowRange, SortKey};
use crate::{Expr, Slot};
use model::Table;
use std::sync::Arc;

/// The expressions that equal each column of the sharding key of a stream's rows. The first is a slot of the stream.
#[derive(Clone)]
pub(super) struct ShardingKey {
    pub table: Arc<Table>,
    pub columns: Vec<Vec<Expr>>,
}

/// The physical plan of a relation.
pub(super) struct Stream {
    pub node: Node,
    pub location: Location,
    pub sharding_key: Option<ShardingKey>,
    /// The number of leading keys of `Needs::order` by which the rows are sorted, on each storage.
    pub sorted: usize,
    pub has_at_most_one_row: bool,
    /// Slots in which no two rows are equal.
    pub row_key: Option<Vec<Slot>>,
    /// Whether it reads only as many outer rows as `Needs::page` says.
    pub is_paged: bool,
    /// The estimated rows of one run. Less than 1 if most runs have none.
    pub rows: f64,
    pub cost: Cost,
    pub wide_scans: Vec<WideScan>,
}

pub(super) enum Location {
    /// All rows are available wherever the outer row is: the stream reads only global or co-located tables, if any.
    Anywhere {
        reads_tables: bool,
    },
    /// The rows are the union of what these storages return. `is_one_storage`: the routing never names several.
    Storages {
        routing: Routing,
        is_one_storage: bool,
    },
    Router,
}

impl Node {
    pub(super) fn join(outer: Node, inner: Node, kind: JoinKind) -> Node {
        Node::Join(Box::new(Join { outer, inner, kind, outer_slots: Vec::new(), inner_slots: Vec::new() }))
    }
}

impl Stream {
    pub fn single() -> Self {
        Self {
            node: Node::Single,
            location: Location::Anywhere { reads_tables: false },
            sharding_key: None,
            sorted: 0,
            has_at_most_one_row: true,
            row_key: None,
            is_paged: false,
            rows: 1.0,
            cost: Cost::default(),
            wide_scans: Vec::new(),
        }
    }

    /// Concatenates streams that run in the same place. The caller sets the location.
    pub fn append(streams: Vec<Stream>) -> Stream {
        let mut all = Stream { has_at_most_one_row: false, rows: 0.0, ..Stream::single() };
        let mut nodes = Vec::with_capacity(streams.len());
        for stream in streams {
            all.rows += stream.rows;
            all.cost.startup += stream.cost.startup;
            all.cost.total += stream.cost.total;
            all.wide_scans.extend(stream.wide_scans);
            nodes.push(stream.node);
        }
        Stream { node: Node::Append(nodes), ..all }
    }

    /// The cost of the rows that the operators above are expected to read. An order that they want counts in its favour.
    pub fn cost_for(&self, needs: &Needs) -> f64 {
        let wanted = needs.stops_after.filter(|_| needs.order.is_empty() || self.sorted > 0);
        let cost = wanted.map_or(self.cost.total, |wanted| self.cost.of_first(wanted, self.rows));
        if self.sorted > 0 { 0.9 * cost } else { cost }
    }

    /// Adds an operator that runs where the stream does.
    pub fn then(self, operator: impl FnOnce(Box<Node>) -> Node) -> Self {
        Self { node: operator(Box::new(self.node)), ..self }
    }

    pub fn filter(self, conditions: Vec<Expr>) -> Self {
        match Expr::all(conditions) {
            condition if condition.conjuncts().is_empty() => self,
            condition => self.then(|input| Node::Filter { input, condition }),
        }
    }

    pub fn is_on_several_storages(&self) -> bool {
        matches!(self.location, Location::Storages { is_one_storage: false, .. })
    }

    /// Brings the rows to the router.
    pub fn on_router(self) -> Self {
        let sorted = if self.is_on_several_storages() { 0 } else { self.sorted };
        let gather =
            |root, routing| Node::Gather(Box::new(Gather { fragment: Arc::new(Fragment::new(root)), routing }));
        let node = match self.location {
            Location::Router | Location::Anywhere { reads_tables: false } => self.node,
            Location::Anywhere { reads_tables: true } => gather(self.node, Routing::Local),
            Location::Storages { routing, .. } => gather(self.node, routing),
        };
        Self { node, location: Location::Router, sharding_key: None, sorted, ..self }
    }

    /// Sorts the rows that are in one place, and keeps the first ones.
    pub fn sort_in_place(self, keys: &[SortKey], limit: Option<&RowRange>) -> Self {
        let presorted = if self.has_at_most_one_row { keys.len() } else { self.sorted.min(keys.len()) };
        let stream = Self { sorted: keys.len(), ..self };
        if presorted == keys.len() && (limit.is_none() || stream.has_at_most_one_row) {
            return stream;
        }
        let (keys, limit) = (keys.to_vec(), limit.cloned());
        stream.then(|input| Node::Sort(Box::new(Sort { input: *input, keys, presorted, limit, slots: Vec::new() })))
    }

    /// Sorts all rows, and keeps the first ones. With a limit, each storage sends only its own first rows.
    pub fn sort(self, keys: &[SortKey], limit: Option<&RowRange>) -> Self {
        let stops_early = limit.is_some() && (self.sorted > 0 || keys.is_empty());
        let stream = Self { cost: if stops_early { self.cost } else { self.cost.blocking() }, ..self };
        match (stream.is_on_several_storages(), limit) {
            (false, _) => stream,
            (true, None) => stream.on_router(),
            (true, Some(_)) => stream.sort_in_place(keys, limit).on_router(),
        }
        .sort_in_place(keys, limit)
    }
}
