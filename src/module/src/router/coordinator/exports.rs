//! `pg_export_snapshot` and SET TRANSACTION SNAPSHOT.
//!
//! The name of a snapshot is the id of the transaction that has it. An importer asks that one's coordinator where it is
//! pinned, and then shares the old versions on each of those instances. They stay until the last sharer has ended.

use super::snapshot_catalog::definitions_version;
use super::snapshot_routes::{BucketOwners, SnapshotRoutes};
use super::{Member, ReleaseMode, StatementScope, Transaction, registry};
use crate::bridge;
use crate::host::{Call, Deadline, Session};
use crate::node::{self, propose};
use crate::storage::transactions::messages;
use catalog::State;
use catalog::op::FORMAT_WITH_DRAFTS;
use model::{Code, DatabaseId, Error, InstanceName, IsolationLevel, ReplicasetName, Result, TransactionId, sqlstate};
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use transactions::intents::serialization_error;
use transactions::protocol::{Request, SnapshotRef};
use wire::message::{decode, encode};

pub const EXPORTED_SNAPSHOT_RPC: &str = "picodata.peer.exported_snapshot";
pub const EXPORTED_CATALOG_RPC: &str = "picodata.peer.exported_catalog";

const HOLDERS_MAX: usize = 64;
const ANSWER_MS: u64 = 3_000;

/// The snapshots that a transaction has exported.
#[derive(Default)]
pub(super) struct Exports {
    /// The database of the transaction, once it has exported its own snapshot.
    database: Cell<Option<DatabaseId>>,
    /// At READ COMMITTED it has no snapshot, so a further transaction holds each.
    holders: RefCell<Vec<Rc<Transaction>>>,
}

impl Exports {
    /// Does not wait for the masters.
    #[inline]
    pub fn end(&self) {
        self.database.set(None);
        self.holders.take().iter().for_each(|holder| holder.release(ReleaseMode::Background));
    }
}

#[derive(Serialize, Deserialize)]
struct Description {
    database: DatabaseId,
    snapshot: SnapshotRef,
    owners: BucketOwners,
    /// The instances that have it, with the replicasets of the masters.
    pinned: BTreeMap<InstanceName, Option<ReplicasetName>>,
    is_serializable: bool,
    is_read_only: bool,
    are_global_rows_unordered: bool,
    /// None if the exporter's build lacks `EXPORTED_CATALOG_RPC`.
    #[serde(default)]
    definitions_version: Option<u64>,
}

fn describe(id: TransactionId) -> Option<Description> {
    let transaction = registry::find(id)?;
    let members = transaction.members.borrow();
    let pinned = members.iter().filter(|(_, member)| !member.is_left_out);
    Some(Description {
        database: transaction.exports.database.get()?,
        snapshot: transaction.snapshot.get()?,
        owners: transaction.bucket_owners()?,
        pinned: pinned.map(|(name, member)| (name.clone(), member.replicaset.clone())).collect(),
        is_serializable: transaction.is_serializable(),
        is_read_only: transaction.is_read_only(),
        are_global_rows_unordered: transaction.global_rows.is_unordered.get(),
        definitions_version: transaction.snapshot_catalog().map(|it| definitions_version(&it.state)),
    })
}

/// `picodata.peer.exported_snapshot(transaction)`: returns a list with the description, if there is one.
pub fn serve(call: &mut Call<'_>) -> Result<()> {
    let [id] = decode(call.args())?;
    call.reply(&encode(&Vec::from_iter(describe(id)))?)
}

/// `picodata.peer.exported_catalog(transaction)`: returns a list with the state at its snapshot, if it has one.
pub fn serve_catalog(call: &mut Call<'_>) -> Result<()> {
    let [id] = decode(call.args())?;
    let catalog = registry::find(id).and_then(|it| it.snapshot_catalog());
    let encoded = async move { encode(&Vec::from_iter(catalog.iter().map(|it| &*it.state))) };
    call.reply(&bridge::run(Deadline::after_ms(ANSWER_MS), encoded)?)
}

/// Returns a state with the exporter's definitions. It crosses the network only if they have changed since.
fn definitions_of(exporter: TransactionId, found: &Description, deadline: Deadline) -> Result<Arc<State>> {
    let newest = node::get()?.state();
    if found.definitions_version.is_none_or(|version| version == definitions_version(&newest)) {
        return Ok(newest);
    }
    if let Some(local) = registry::find(exporter).and_then(|it| it.snapshot_catalog()) {
        return Ok(Arc::clone(&local.state));
    }
    let answer = ask_exporter(exporter, EXPORTED_CATALOG_RPC, deadline)?;
    let mut states: Vec<State> = bridge::run(deadline, async move { decode(&answer) })?;
    states.pop().map(Arc::new).ok_or_else(|| invalid_name_error(&name_of(exporter)))
}

fn name_of(id: TransactionId) -> String {
    format!("{:08X}-{:016X}-1", id.coordinator, id.number)
}

/// Errors: `Argument` unless an open transaction has exported a snapshot of this name.
fn find(name: &str, deadline: Deadline) -> Result<(TransactionId, Description)> {
    let invalid = || invalid_name_error(name);
    let mut numbers = name.split('-').map_while(|part| u64::from_str_radix(part, 16).ok());
    let id = numbers.next().zip(numbers.next()).map(|(coordinator, number)| TransactionId { coordinator, number });
    let id = id.filter(|id| name_of(*id) == name).ok_or_else(invalid)?;
    let answer = ask_exporter(id, EXPORTED_SNAPSHOT_RPC, deadline)?;
    Ok((id, decode::<Vec<Description>>(&answer)?.pop().ok_or_else(invalid)?))
}

fn ask_exporter(id: TransactionId, function: &'static str, deadline: Deadline) -> Result<Vec<u8>> {
    let node = node::get()?;
    let state = node.state();
    let instance = state.topology.instance_by_raft_id(id.coordinator).filter(|it| it.is_online());
    let instance = instance.ok_or_else(|| invalid_name_error(&name_of(id)))?;
    node.request(&instance.name, function, &encode(&[id])?, deadline.min(Deadline::after_ms(ANSWER_MS)))
        .map_err(|error| serialization_error(&format!("the exporter's instance does not answer: {}", error.message)))
}

fn invalid_name_error(name: &str) -> Error {
    Error::new(Code::Argument, format!("invalid snapshot identifier: \"{name:.64}\""))
}

fn too_late_error(message: &str) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::ACTIVE_SQL_TRANSACTION, message)
}

impl StatementScope {
    /// Returns the name under which others can import the snapshot, until this transaction ends.
    ///
    /// Errors: `InvalidStatement` after a savepoint; `LimitExceeded`; those of taking a snapshot.
    pub fn export_snapshot(&self, database: DatabaseId, has_savepoints: bool, deadline: Deadline) -> Result<String> {
        propose::await_format(node::get()?, FORMAT_WITH_DRAFTS, deadline)?;
        self.check()?;
        if has_savepoints {
            return Err(too_late_error("cannot export a snapshot from a subtransaction"));
        }
        let (mut holder, holders) = (Rc::clone(&self.transaction), &self.transaction.exports.holders);
        if !holder.has_snapshot() {
            if holders.borrow().len() >= HOLDERS_MAX {
                return Err(Error::new(
                    Code::LimitExceeded,
                    format!("a transaction exports at most {HOLDERS_MAX} snapshots"),
                ));
            }
            holder = Transaction::implicit(holder.user)?;
            holder.isolation.set(IsolationLevel::RepeatableRead);
            holders.borrow_mut().push(Rc::clone(&holder));
            holder.begin_call().take_snapshot(deadline)?;
        }
        holder.exports.database.set(Some(database));
        Ok(name_of(holder.current_id()))
    }

    /// Makes an exported snapshot that of the transaction.
    ///
    /// Errors: `InvalidStatement` after a query or a savepoint; `Unsupported` for unsuitable modes; as `find`.
    pub fn import_snapshot(
        &self,
        name: &str,
        has_savepoints: bool,
        session: &Session,
        deadline: Deadline,
    ) -> Result<()> {
        let transaction = &self.transaction;
        propose::await_format(node::get()?, FORMAT_WITH_DRAFTS, deadline)?;
        if has_savepoints || transaction.has_run_statement.replace(true) {
            return Err(too_late_error("SET TRANSACTION SNAPSHOT must be called before any query"));
        }
        if transaction.isolation.get() == IsolationLevel::ReadCommitted {
            return Err(Error::new(
                Code::Unsupported,
                "importing a snapshot needs the isolation level REPEATABLE READ or SERIALIZABLE",
            ));
        }
        let (exporter, found) = find(name, deadline)?;
        if found.database != session.database() {
            return Err(Error::new(Code::Unsupported, "the snapshot belongs to another database"));
        }
        if transaction.is_serializable() {
            check_serializable(
                &found,
                transaction.is_read_only(),
                session.client_session().is_some_and(|it| it.variables().current().is_deferrable),
            )?;
        }
        if !self.share_pins(exporter, &found, deadline)? {
            // The exporter may have ended meanwhile.
            find(name, deadline)?;
        }
        node::get()?.raft.wait_applied(found.snapshot.at.index, deadline.min(Deadline::after_ms(ANSWER_MS)));
        let definitions = definitions_of(exporter, &found, deadline)?;
        transaction.snapshot.set(Some(found.snapshot));
        transaction.snapshot_routes.replace(Some(Rc::new(SnapshotRoutes::new(found.owners, definitions))));
        transaction.global_rows.is_unordered.set(transaction.is_serializable() && found.are_global_rows_unordered);
        self.check()
    }

    /// Leaves out the instances that do not have the snapshot any more. Returns whether all have it.
    fn share_pins(&self, exporter: TransactionId, found: &Description, deadline: Deadline) -> Result<bool> {
        let (mut sites, mut requests) = (found.pinned.clone(), Vec::new());
        // Global tables are read on this instance.
        sites.entry(node::get()?.me.name.clone()).or_default();
        for (name, replicaset) in &sites {
            let member = Member { replicaset: replicaset.clone(), needs_release: true, ..Member::default() };
            let (context, exporter) = (
                self.transaction.context(&member, Some(found.snapshot)),
                found.pinned.contains_key(name).then_some(exporter),
            );
            self.transaction.members.borrow_mut().insert(name.clone(), member);
            requests.push((name.clone(), Request::ShareSnapshot { context, exporter }));
        }
        let answers = messages::ask_all(requests, deadline.min(Deadline::after_ms(ANSWER_MS)))?;
        for (name, answer) in sites.keys().zip(&answers) {
            self.change_member(name, |member| member.is_left_out = answer.is_err());
        }
        Ok(answers.iter().all(Result::is_ok))
    }
}

/// PostgreSQL's rules for a serializable importer.
fn check_serializable(exported: &Description, is_read_only: bool, is_deferrable: bool) -> Result<()> {
    let message = if !exported.is_serializable {
        "a serializable transaction can import only the snapshot of a serializable one"
    } else if exported.is_read_only && !is_read_only {
        "a serializable transaction must be READ ONLY to import the snapshot of one that is"
    } else if is_read_only && is_deferrable {
        "a READ ONLY DEFERRABLE transaction cannot import a snapshot"
    } else {
        return Ok(());
    };
    Err(Error::new(Code::Unsupported, message))
}
