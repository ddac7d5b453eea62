//! Finds the cheapest tree of joins by dynamic programming over connected sets of inputs.
//!
//! Of the sets of each size, only the most promising are extended. So the search is exact for up to 8 inputs, and
//! beyond that each further input adds about the same time.

use super::graph::{ColumnId, Inputs, JoinGraph};
use crate::distribution::column_sources::{Source, plain_scan, source_of_column};
use crate::distribution::conditions::{columns_of, selectivity};
use crate::distribution::estimates::{Estimate, KeySources, estimate, key_share, with_margin};
use crate::distribution::join::BROADCAST_ROWS_MAX;
use crate::run::lookups::can_look_up;
use crate::run::scan::ScanExec;
use foldhash::HashMap;
use generics::Tree;
use model::Table;
use std::collections::BTreeMap;

/// The number of sets of one size that are extended.
const SETS_MAX: usize = 72;
/// The number of inputs of the side of a join that has fewer.
const BRANCH_INPUTS_MAX: usize = 4;
/// The costs for one row, relative to a probe of a hash table.
const SCAN: f64 = 2.0;
const BUILD: f64 = 4.0;
const OUTPUT: f64 = 2.0;
const GATHER: f64 = 6.0;
const BROADCAST: f64 = 20.0;
const LOOKUP: f64 = 100.0;
/// The cost of another fragment.
const ROUND: f64 = 20_000.0;
/// The share of the written order's cost that another must save, because estimates are uncertain.
const GAIN_MIN: f64 = 0.1;

/// A tree of joins.
pub(super) enum JoinTree {
    Input(usize),
    /// The smaller side, and the side that stays where it is.
    Join(Box<[JoinTree; 2]>),
}

#[derive(Clone, Copy, PartialEq)]
enum Location {
    Anywhere,
    /// On the storages. Two sets with the same number are sharded alike, by columns that are equal.
    Storages(Option<usize>),
    Router,
}

/// The best tree so far for a set of inputs.
#[derive(Clone, Copy)]
struct Candidate {
    inputs: Inputs,
    /// The inputs that have a column in the same class as one of these.
    neighbors: Inputs,
    /// The estimate, which may be far below one row, and the number of rows to plan for.
    estimated_rows: f64,
    rows: f64,
    cost: f64,
    location: Location,
    /// The positions of the two sides among the candidates.
    sides: Option<[usize; 2]>,
}

struct Search<'g> {
    graph: &'g JoinGraph,
    estimates: Vec<Estimate>,
    /// The table column that each column copies.
    sources: Vec<Option<Source<'g>>>,
    /// The inputs that have a column in each class.
    classes: Vec<Inputs>,
    /// The inputs that each condition reads, and its selectivity.
    conditions: Vec<(Inputs, f64)>,
    /// For each input, the other inputs by whose keys an index can look it up.
    lookups: Vec<Inputs>,
    /// The rows of each set. They are estimated once, or the search would favour the order that underestimates most.
    rows: HashMap<Inputs, f64>,
    /// First those of the single inputs.
    candidates: Vec<Candidate>,
}

/// Returns None if the size of an input is unknown.
pub(super) fn cheapest_tree(graph: &JoinGraph) -> Option<JoinTree> {
    let mut search = Search::new(graph)?;
    // The candidates with one input, those with two, and so on.
    let singles = 0..graph.inputs.len();
    let mut levels = vec![singles];
    while levels.len() < graph.inputs.len() {
        let mut best: BTreeMap<Inputs, Candidate> = BTreeMap::new();
        for (small, large) in
            levels.iter().zip(levels.iter().rev()).take(levels.len().div_ceil(2).min(BRANCH_INPUTS_MAX))
        {
            for sides in small.clone().flat_map(|a| large.clone().map(move |b| [a, b])) {
                let Some(new) = search.join(sides) else { continue };
                best.entry(new.inputs)
                    .and_modify(|old| *old = if new.cost < old.cost { new } else { *old })
                    .or_insert(new);
            }
        }
        let (mut kept, first) = (Vec::from_iter(best.into_values()), search.candidates.len());
        let priority = |candidate: &Candidate| candidate.cost + candidate.rows * BROADCAST;
        kept.sort_by(|a, b| priority(a).total_cmp(&priority(b)));
        search.candidates.extend(kept.into_iter().take(SETS_MAX));
        levels.push(first..search.candidates.len());
    }
    let (best, written) = (levels.pop()?.next()?, search.add_written_order()?);
    let cost = |at: usize| search.candidates[at].cost;
    Some(search.tree(if cost(best) < (1.0 - GAIN_MIN) * cost(written) { best } else { written }))
}

impl<'g> Search<'g> {
    fn new(graph: &'g JoinGraph) -> Option<Self> {
        let conditions = graph.conditions.iter().map(|it| (graph.inputs_of(&columns_of([it])), selectivity(&**it)));
        let mut search = Self {
            graph,
            estimates: graph.inputs.iter().map(|input| estimate(&**input, &[])).collect::<Option<_>>()?,
            sources: graph.columns.iter().map(|it| source_of_column(&*graph.inputs[it.input], it.at, &[])).collect(),
            classes: graph.classes.iter().map(|class| graph.inputs_of(class)).collect(),
            conditions: conditions.collect(),
            lookups: vec![0; graph.inputs.len()],
            rows: HashMap::default(),
            candidates: Vec::new(),
        };
        for (class, inputs) in graph.classes.iter().zip(&search.classes) {
            for id in class {
                let input = graph.columns[*id].input;
                let source = search.sources[*id].filter(|_| plain_scan(&*graph.inputs[input]).is_some());
                search.lookups[input] |=
                    if source.is_some_and(|it| can_look_up(it.scan, it.column)) { *inputs } else { 0 };
            }
        }
        let mut shardings = Vec::new();
        for (input, size) in search.estimates.iter().enumerate() {
            let inputs = 1 << input;
            let neighbors = search.classes.iter().filter(|class| *class & inputs != 0).fold(0, |all, it| all | it);
            let (estimated_rows, rows) = (size.rows.max(1.0), size.planned_rows().max(1.0));
            let read = plain_scan(&*graph.inputs[input]).and_then(|scan| estimate(scan, &[]));
            let (cost, location) = (read.map_or(0.0, |read| read.rows * SCAN), search.location(input, &mut shardings)?);
            search.candidates.push(Candidate { inputs, neighbors, estimated_rows, rows, cost, location, sides: None });
        }
        Some(search)
    }

    /// `shardings` has a table and the classes of its sharding key for each number that a location has so far.
    fn location(&self, input: usize, shardings: &mut Vec<(&'g Table, Vec<usize>)>) -> Option<Location> {
        let is_sharded = |scan: &ScanExec| !scan.table.is_global();
        if !self.graph.inputs[input].exists(&mut |node| Ok(node.downcast_ref().is_some_and(is_sharded))).ok()? {
            return Some(Location::Anywhere);
        }
        let keys =
            self.graph.classes.iter().enumerate().flat_map(|(class, ids)| ids.iter().map(move |id| (class, *id)));
        let own = keys.filter(|(_, id)| self.graph.columns[*id].input == input);
        let own: Vec<(usize, Source<'g>)> = own.filter_map(|(class, id)| Some((class, self.sources[id]?))).collect();
        let sharding = own.iter().find_map(|(_, Source { scan, .. })| {
            let class_of = |at: &usize| Some(own.iter().find(|(_, it)| it.scan.id == scan.id && it.column == *at)?.0);
            Some((&*scan.table, scan.table.sharding_key()?.iter().map(class_of).collect::<Option<Vec<_>>>()?))
        });
        Some(Location::Storages(sharding.map(|(table, classes)| {
            let is_alike = |other: &Table| other.has_same_tiering(table) && other.has_same_key_hashing(table);
            shardings.iter().position(|(other, its)| *its == classes && is_alike(other)).unwrap_or_else(|| {
                shardings.push((table, classes));
                shardings.len() - 1
            })
        })))
    }

    /// Joins two candidates as the distribution planner would. Returns None if they overlap or have no equality.
    fn join(&mut self, mut sides: [usize; 2]) -> Option<Candidate> {
        let [a, b] = sides.map(|at| &self.candidates[at]);
        if a.inputs & b.inputs != 0 || a.neighbors & b.inputs == 0 {
            return None;
        }
        if a.rows > b.rows {
            sides.reverse();
        }
        let [small, large] = sides.map(|at| self.candidates[at]);
        let (inputs, neighbors) = (small.inputs | large.inputs, small.neighbors | large.neighbors);
        let estimated_rows = self.rows.get(&inputs).copied().unwrap_or_else(|| self.estimate_rows(&small, &large));
        self.rows.insert(inputs, estimated_rows);
        let rows = with_margin(estimated_rows);
        let gathering =
            |side: &Candidate| if side.location == Location::Router { 0.0 } else { ROUND + side.rows * GATHER };
        let (location, network) = match (small.location, large.location) {
            (Location::Anywhere, location) | (location, Location::Anywhere) => (location, 0.0),
            (Location::Storages(Some(a)), Location::Storages(Some(b))) if a == b => (large.location, 0.0),
            (_, Location::Storages(_)) if small.rows <= BROADCAST_ROWS_MAX as f64 => {
                (large.location, gathering(&small) + small.rows * BROADCAST)
            }
            _ => (Location::Router, gathering(&small) + gathering(&large)),
        };
        let mut probes = large.cost + large.rows;
        if location != Location::Router && self.lookups.get(sides[1]).is_some_and(|by| by & small.inputs != 0) {
            // The lookups also find the rows that the input's conditions then drop.
            let table_rows = self.estimates[sides[1]].table_rows;
            probes = probes.min((small.rows + with_margin(estimated_rows * table_rows / large.rows)) * LOOKUP);
        }
        let cost = small.cost + network + small.rows * BUILD + probes + rows * OUTPUT;
        Some(Candidate { inputs, neighbors, estimated_rows, rows, cost, location, sides: Some(sides) })
    }

    fn estimate_rows(&self, a: &Candidate, b: &Candidate) -> f64 {
        let is_in = |inputs: Inputs, id: ColumnId| inputs & 1 << self.graph.columns[id].input != 0;
        // Among columns that are already equal, only the values of the one with the fewest are left.
        let narrowest = |class: &[ColumnId], side: &Candidate| {
            let distinct = |source: &Source<'_>| source.distinct().or(source.scan.table_rows.map(|rows| rows as f64));
            let sources = class.iter().filter(|id| is_in(side.inputs, **id)).filter_map(|id| self.sources[*id]);
            sources.min_by(|a, b| distinct(a).unwrap_or(f64::MAX).total_cmp(&distinct(b).unwrap_or(f64::MAX)))
        };
        let classes = self.graph.classes.iter().zip(&self.classes);
        let shared = classes.filter(|(_, inputs)| *inputs & a.inputs != 0 && *inputs & b.inputs != 0);
        let keys: Vec<KeySources<'_>> = shared.map(|(class, _)| [a, b].map(|side| narrowest(class, side))).collect();
        let largest_table = |side: &Candidate| {
            let own = self.estimates.iter().enumerate().filter(|(input, _)| side.inputs & 1 << input != 0);
            own.map(|(_, estimate)| estimate.table_rows).fold(1.0, f64::max)
        };
        let is_new = |read: Inputs| read & !(a.inputs | b.inputs) == 0 && read & a.inputs != 0 && read & b.inputs != 0;
        let share: f64 = self.conditions.iter().filter(|(read, _)| is_new(*read)).map(|(_, share)| share).product();
        a.estimated_rows * b.estimated_rows * share * key_share(&keys, largest_table(a).min(largest_table(b)))
    }

    /// Adds the candidates for the joins as they were written, and returns the position of the last.
    fn add_written_order(&mut self) -> Option<usize> {
        for sides in &self.graph.written {
            let [a, b] = sides.map(|inputs| self.candidates.iter().rposition(|it| it.inputs == inputs));
            let joined = self.join([a?, b?])?;
            self.candidates.push(joined);
        }
        Some(self.candidates.len() - 1)
    }

    fn tree(&self, candidate: usize) -> JoinTree {
        match self.candidates[candidate].sides {
            Some(sides) => JoinTree::Join(Box::new(sides.map(|side| self.tree(side)))),
            None => JoinTree::Input(candidate),
        }
    }
}
