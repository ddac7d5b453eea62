//! Opens the scans of a backup on all masters, at one snapshot that lasts as long as its transaction.

use super::{StatementScope, WorkTarget};
use crate::host::Deadline;
use crate::host::concurrently::{self, Task};
use crate::node;
use crate::router::{self, MasterRoute, RoutingSnapshot};
use crate::storage::transactions::backup_scan::{BACKUP_SCAN_RPC, BackupScanRequest, BackupScanScope};
use crate::storage::transactions::messages::TARGETS_MAX;
use catalog::State;
use model::{Code, Error, InstanceName, Result, TableId};
use sharding::BucketRange;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use wire::message::encode;

/// The scans of a snapshot, which together have each of its rows once.
pub struct BackupScans {
    /// The catalog at the snapshot. Its sequences may be further, but never behind the rows.
    pub state: Arc<State>,
    pub instances: Vec<InstanceName>,
}

impl StatementScope {
    /// Takes a snapshot of one table or of all, including that of tasks, and opens its scans.
    ///
    /// Errors: `Timeout` while a schema change or a rollout is under way; those of a master that does not serve.
    pub fn open_backup_scans(&self, only: Option<TableId>, with_rows: bool, deadline: Deadline) -> Result<BackupScans> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            match self.try_open_backup_scans(only, with_rows, deadline) {
                // Retry, because a bucket move or a schema change has ended while the snapshot was taken.
                Err(Error { code: Code::SchemaChanged | Code::WrongBucket, .. })
                    if router::get()?.pause_before_restart(attempts, deadline) => {}
                result => return result,
            }
        }
    }

    fn try_open_backup_scans(&self, only: Option<TableId>, with_rows: bool, deadline: Deadline) -> Result<BackupScans> {
        let node = node::get()?;
        node.catch_up(deadline)?;
        if let Some(change) = node.state().change_that_delays_backup() {
            node.wait_for(deadline, &change, |state| state.change_that_delays_backup().is_none().then_some(()))?;
        }
        let (before, routes) = (node.state(), router::get()?.routes());
        let permanent = || before.all_tables().filter(|table| !model::temporary::is_temporary(&table.name));
        let tables = || permanent().filter(|table| only.is_none_or(|only| only == table.id));
        let mut buckets: BTreeMap<InstanceName, Vec<BucketRange>> = [(node.me.name.clone(), Vec::new())].into();
        for target in routes.replicasets() {
            let name = match router::execute::master_of(target).map_err(|failure| failure.error().clone())? {
                MasterRoute::Remote(_, name) => name,
                MasterRoute::Local => &node.me.name,
            };
            buckets.insert(name.clone(), target.ranges.clone());
        }
        let sites: Vec<WorkTarget<'_>> = routes.replicasets().map(|target| Some(&**target)).chain([None]).collect();
        let snapshot = self.pin_statement(tables().map(|table| table.id).collect(), &sites, deadline)?;
        let request = |(name, buckets): (&InstanceName, &Vec<BucketRange>)| {
            // This instance reads the global tables.
            let own = tables().filter(|it| if it.is_global() { *name == node.me.name } else { !buckets.is_empty() });
            let tables = own.map(|table| (table.id, table.version)).collect();
            let foreign_schedules = foreign_schedules(&before, &routes, name);
            let open = Some(BackupScanScope { tables, buckets: buckets.clone(), with_rows, foreign_schedules });
            (name.clone(), BackupScanRequest { id: self.transaction.id, snapshot: snapshot.reference, open })
        };
        ask_all(buckets.iter().map(request).collect(), deadline)?;
        // Each scan has waited for the entries up to the snapshot, and so has this instance.
        let state = node.state();
        let versions = |state: &State| (state.schema.version, state.programs.version);
        if versions(&state) != versions(&before) {
            return Err(Error::new(Code::SchemaChanged, "the schema or the roles keep changing"));
        }
        self.transaction.backup_snapshot.set(Some(self.keep_snapshot(snapshot)));
        Ok(BackupScans { state, instances: buckets.into_keys().collect() })
    }

    /// Returns the next encoded chunk of each of these scans.
    ///
    /// Errors: any, after which the scans cannot be continued.
    pub fn read_backup_scans(&self, instances: Vec<InstanceName>, deadline: Deadline) -> Result<Vec<Vec<u8>>> {
        let none = || Error::new(Code::InvalidStatement, "the transaction has not begun a backup");
        let (id, snapshot) = (self.transaction.id, self.transaction.backup_snapshot.get().ok_or_else(none)?);
        self.check()?;
        ask_all(
            instances.into_iter().map(|name| (name, BackupScanRequest { id, snapshot, open: None })).collect(),
            deadline,
        )
    }
}

fn foreign_schedules(state: &State, routes: &RoutingSnapshot, instance: &InstanceName) -> BTreeSet<String> {
    let own = state.topology.instances.get(instance).map(|instance| &instance.tier);
    let foreign = state.programs.schedules.iter().filter(|(_, schedule)| {
        routes.tier_of_tasks(state.schedule_key(schedule)).zip(own).is_some_and(|(its, own)| its.tier != *own)
    });
    foreign.map(|(name, _)| name.clone()).collect()
}

fn ask_all(requests: Vec<(InstanceName, BackupScanRequest)>, deadline: Deadline) -> Result<Vec<Vec<u8>>> {
    let task = |(name, request): (InstanceName, BackupScanRequest)| -> Task<Result<Vec<u8>>> {
        Box::new(move || {
            let answer = node::get()?.request(&name, BACKUP_SCAN_RPC, &encode(&[request])?, deadline);
            answer.map_err(|error| error.with_subject(format_args!("instance {name}")))
        })
    };
    concurrently::run("pico_export", TARGETS_MAX, requests.into_iter().map(task).collect())?.into_iter().collect()
}
