//! The read views (snapshots) of the storages that a query sees.
//!
//! All scans of a fragment use one read view of their storage. Most queries have one fragment per replicaset, and need
//! nothing more. A query with several parts (subqueries that run first, several stages, scans on the router) gets a
//! key. The first part to reach a storage opens a read view there for all tables of the query, and later parts reuse
//! it.

use crate::run::gather::GatherExec;
use crate::run::scan::ScanExec;
use crate::run::shuffle::ShuffleExec;
use crate::run::site::ExecutionSite;
use datafusion::physical_plan::ExecutionPlan;
use model::{ReplicasetName, TableId};
use sql_cluster::{DataReader, QueryKey, QueryReads, ReadView};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};

/// The read views that the parts of one query share. Dropping the router's value closes them; dropping a storage's copy
/// does not.
pub struct SharedReadViews {
    pub key: QueryKey,
    /// All tables of the query.
    pub tables: Vec<TableId>,
    owner: Option<Owner>,
}

/// The router's state for closing the read views.
struct Owner {
    cluster: Arc<dyn DataReader>,
    /// The replicasets on which parts of the query ran.
    replicasets: Mutex<BTreeSet<ReplicasetName>>,
}

impl SharedReadViews {
    /// Creates the router's handle, which owns the read views, with a new query key.
    pub fn new(cluster: Arc<dyn DataReader>, tables: Vec<TableId>) -> Self {
        let key = cluster.query_key();
        Self { key, tables, owner: Some(Owner { cluster, replicasets: Mutex::default() }) }
    }

    /// Creates the query's read view state on a storage, from the query key and tables in a fragment request.
    pub fn from_request(key: QueryKey, tables: Vec<TableId>) -> Self {
        Self { key, tables, owner: None }
    }

    /// Records that a part of the query runs on this replicaset.
    pub fn add_replicaset(&self, replicaset: &ReplicasetName) {
        if let Some(owner) = &self.owner {
            owner.replicasets.lock().unwrap_or_else(PoisonError::into_inner).insert(replicaset.clone());
        }
    }
}

impl Drop for SharedReadViews {
    fn drop(&mut self) {
        if let Some(Owner { cluster, replicasets }) = &mut self.owner {
            let replicasets = std::mem::take(replicasets.get_mut().unwrap_or_else(PoisonError::into_inner));
            cluster.end_query(&self.key, replicasets.into_iter().collect());
        }
    }
}

impl std::fmt::Debug for SharedReadViews {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "SharedReadViews({:?})", self.key)
    }
}

/// Opens the read view for running `plan` in this process; None if it scans no table here.
pub fn open_read_view(site: &ExecutionSite, plan: &Arc<dyn ExecutionPlan>) -> Option<Arc<ReadView>> {
    let scans = local_scans(plan);
    if scans.is_empty() {
        return None;
    }
    let query = site.shared_read_views.as_ref().map(|shared| (shared.key.clone(), site.deadline));
    let tables: BTreeSet<TableId> = match &site.shared_read_views {
        Some(shared) => shared.tables.iter().copied().collect(),
        None => scans.iter().copied().collect(),
    };
    Some(site.cluster.read_view(tables.into_iter().collect(), scans.len(), query))
}

/// Describes what a query reads, given the plan of its first part.
pub fn query_reads(plan: &Arc<dyn ExecutionPlan>, tables: Vec<TableId>, has_later_parts: bool) -> QueryReads {
    fn add_targets(plan: &Arc<dyn ExecutionPlan>, all: &mut Vec<ReplicasetName>) {
        all.extend(plan.downcast_ref::<GatherExec>().into_iter().flat_map(GatherExec::replicasets).cloned());
        let sources = plan.downcast_ref::<ShuffleExec>().map(ShuffleExec::sources).unwrap_or_default();
        all.extend(sources.iter().map(|source| source.replicaset.clone()));
        plan.children().into_iter().for_each(|child| add_targets(child, all));
    }
    let mut replicasets = Vec::new();
    add_targets(plan, &mut replicasets);
    let has_local_scans = has_later_parts || !local_scans(plan).is_empty();
    QueryReads { tables, replicasets: (!has_later_parts).then_some(replicasets), has_local_scans }
}

/// Counts the parts of a distributed plan that read storages: its gathers and shuffles, and its local scans as one.
pub fn count_storage_readers(plan: &Arc<dyn ExecutionPlan>) -> usize {
    count_stages(plan) + usize::from(!local_scans(plan).is_empty())
}

fn count_stages(plan: &Arc<dyn ExecutionPlan>) -> usize {
    let below: usize = plan.children().into_iter().map(count_stages).sum();
    below + usize::from(plan.is::<GatherExec>() || plan.is::<ShuffleExec>())
}

/// Returns the table of each storage scan that runs in this process. Skips the fragments of gathers, but not their
/// broadcast inputs.
fn local_scans(plan: &Arc<dyn ExecutionPlan>) -> Vec<TableId> {
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        return vec![scan.table.id; scan.storage_scan_count()];
    }
    let fragments = usize::from(plan.downcast_ref::<GatherExec>().is_some());
    plan.children().into_iter().skip(fragments).flat_map(local_scans).collect()
}
