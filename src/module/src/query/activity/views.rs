//! The rows of `pg_stat_activity`, `pg_stat_ssl` and `pg_locks`, and the blockers of sessions, from the instances that
//! answer.

use super::cluster::{self, SessionInfo, TransactionOwners};
use crate::bridge;
use crate::query::{advisory, transaction_tables};
use crate::router::coordinator::table_locks::{self, Listing};
use crate::storage::transactions::deadlocks::collect_waits;
use catalog::{Identity, State};
use model::DatabaseId;
use model::access::MONITOR;
use model::table_lock::LockTarget;
use model::{LockMode, Result, Value};
use postgres::oids;
use sql::front::parse::secrets::mask_passwords_in_prefix;
use std::collections::BTreeMap;
use std::sync::Arc;
use transactions::advisory::{Key, Owner, pid_of};

/// A session that waits for a lock.
struct Waiter {
    /// PostgreSQL's `wait_event`.
    event: &'static str,
    blockers: Vec<Owner>,
}

/// Returns the sessions that wait for locks, by their pids.
fn waiters() -> Result<BTreeMap<i32, Waiter>> {
    let for_rows = collect_waits()?.into_iter().map(|wait| ("transactionid", wait));
    let for_tables = table_locks::list(false)?.waits.into_iter().map(|it| ("relation", it.wait));
    let waits: Vec<_> = for_rows.chain(for_tables).collect();
    let owners = if waits.is_empty() { TransactionOwners::default() } else { TransactionOwners::collect()? };
    let of_transactions = waits.into_iter().map(|(event, wait)| {
        let blockers = wait.blockers.into_iter().map(|id| owners.of(id)).collect();
        (owners.of(wait.waiter), Waiter { event, blockers })
    });
    let for_advisory = advisory::waiting_claims()
        .into_iter()
        .map(|info| (info.claim.owner, Waiter { event: "advisory", blockers: info.blockers.unwrap_or_default() }));
    Ok(of_transactions.chain(for_advisory).filter_map(|(owner, waiter)| Some((pid_of(owner)?, waiter))).collect())
}

/// Returns the result of `pg_blocking_pids` for each session that waits. A blocker without a session is 0, as a
/// prepared transaction is in PostgreSQL.
pub fn blocking_pids() -> Result<BTreeMap<i32, Vec<i32>>> {
    let pids = |waiter: Waiter| {
        let mut pids: Vec<i32> = waiter.blockers.into_iter().map(|owner| pid_of(owner).unwrap_or(0)).collect();
        pids.sort_unstable();
        pids.dedup();
        pids
    };
    Ok(waiters()?.into_iter().map(|(pid, waiter)| (pid, pids(waiter))).collect())
}

fn text(text: impl Into<String>) -> Value {
    Value::Text(text.into())
}

fn integer(number: impl Into<i64>) -> Value {
    Value::Integer(number.into())
}

/// Builds `pg_stat_activity` for a user.
pub async fn activity_rows(by: Identity) -> Result<Vec<Vec<Value>>> {
    let (mut sessions, waiters) = bridge::on_tx_fiber(|| Ok((cluster::sessions()?, waiters()?))).await?;
    sessions.sort_by_key(|session| session.pid);
    let row = |session: SessionInfo| activity_row(&session, waiters.get(&session.pid), may_watch(&by, &session));
    Ok(sessions.into_iter().map(row).collect())
}

fn may_watch(by: &Identity, session: &SessionInfo) -> bool {
    by.is_admin() || by.has_role(MONITOR) || by.has_role(session.role)
}

/// Builds `pg_stat_ssl` for a user. Its last columns, about the client's certificate, are NULL.
pub async fn encryption_rows(by: Identity) -> Result<Vec<Vec<Value>>> {
    let mut sessions = bridge::on_tx_fiber(cluster::sessions).await?;
    sessions.retain(|session| may_watch(&by, session));
    sessions.sort_by_key(|session| session.pid);
    let row = |session: SessionInfo| {
        let mut row = vec![integer(session.pid), Value::Boolean(session.encryption.is_some())];
        if let Some((version, cipher, key_bits)) = session.encryption {
            row.extend([text(version), text(cipher), integer(key_bits)]);
        }
        row
    };
    Ok(sessions.into_iter().map(row).collect())
}

fn activity_row(session: &SessionInfo, waiter: Option<&Waiter>, is_visible: bool) -> Vec<Value> {
    let time = |us: Option<i64>| us.map_or(Value::Null, Value::TimestampTz);
    let wait = match waiter {
        Some(waiter) => [text("Lock"), text(waiter.event)],
        None if session.state == "active" => [Value::Null, Value::Null],
        None => [text("Client"), text("ClientRead")],
    };
    let public = [
        integer(oids::of_database(session.database_id)),
        text(&session.database),
        integer(session.pid),
        Value::Null, // leader_pid
        integer(oids::of_role(session.role)),
        text(&session.user),
        text(&session.application),
    ];
    let [wait_event_type, wait_event] = wait;
    let private = [
        text(session.peer.ip().to_canonical().to_string()),
        Value::Null, // client_hostname
        integer(session.peer.port()),
        time(Some(session.connected_us)),
        time(session.transaction_start_us),
        time(session.query_start_us),
        time(Some(session.state_change_us)),
        wait_event_type,
        wait_event,
        text(&session.state),
        Value::Null, // backend_xid
        Value::Null, // backend_xmin
        Value::Null, // query_id
    ];
    let last = match is_visible {
        true => [text(mask_passwords_in_prefix(&session.query)), text("client backend")],
        false => [text("<insufficient privilege>"), Value::Null],
    };
    let private = private.map(|value| if is_visible { value } else { Value::Null });
    public.into_iter().chain(private).chain(last).collect()
}

/// The object of a lock.
enum Locked {
    /// A row, or a value of a unique index, of the table with this OID.
    Tuple(u32),
    /// The table or sequence with this OID.
    Relation(u32),
    Advisory(Key),
}

/// Builds `pg_locks`. Every user sees all of it, as in PostgreSQL; it has no keys of rows.
pub async fn lock_rows(state: Arc<State>) -> Result<Vec<Vec<Value>>> {
    let collect = || Ok((transaction_tables::locks()?, TransactionOwners::collect()?, advisory::all_claims()));
    let (on_rows, owners, advisory) = bridge::on_tx_fiber(collect).await?;
    let on_rows = on_rows.into_iter().filter_map(|lock| {
        let locked = Locked::Tuple(oids::of_table(state.schema_in(lock.database).tables.get(&lock.table)?));
        Some(lock_row(lock.database, &locked, owners.of(lock.id), tuple_mode_name(lock.mode), lock.blockers.is_none()))
    });
    let advisory = advisory.into_iter().map(|info| {
        let (claim, is_granted) = (info.claim, info.blockers.is_none());
        lock_row(
            claim.key.database(),
            &Locked::Advisory(claim.key),
            claim.owner,
            advisory::mode_name(claim.is_shared),
            is_granted,
        )
    });
    let (listing, newest) = bridge::on_tx_fiber(|| Ok((table_locks::list(true)?, crate::node::get()?.state()))).await?;
    Ok(on_rows.chain(advisory).chain(relation_rows(&state, &newest, &listing)).collect())
}

fn relation_rows(view: &State, state: &State, listing: &Listing) -> Vec<Vec<Value>> {
    let tables = state.all_tables().chain(view.all_tables());
    let table_oids: BTreeMap<_, _> =
        tables.map(|table| (table.id, (table.location.database, oids::of_table(table)))).collect();
    let in_catalog = state
        .transactions
        .locks
        .iter()
        .map(|it| ((table_locks::owner_of(state, it.holder), it.target, it.mode), it.is_granted));
    let awaited =
        listing.waits.iter().filter_map(|it| it.lock.map(|(target, mode)| ((it.wait.waiter, target, mode), false)));
    let locks: BTreeMap<_, _> =
        listing.weak_locks.iter().map(|lock| (*lock, true)).chain(in_catalog).chain(awaited).collect();
    let rows = locks.into_iter().filter_map(|((owner, target, mode), is_granted)| {
        let (database, oid) = match target {
            LockTarget::Table(id) => *table_oids.get(&id)?,
            LockTarget::Sequence(id) => (state.sequences_with(id)?.0, oids::of_sequence(id)),
        };
        Some(lock_row(database, &Locked::Relation(oid), owner, &format!("{mode:?}Lock"), is_granted))
    });
    rows.collect()
}

fn tuple_mode_name(mode: LockMode) -> &'static str {
    match mode {
        LockMode::KeyShare => "AccessShareLock",
        LockMode::Share => "RowShareLock",
        LockMode::NoKeyUpdate => "ExclusiveLock",
        LockMode::Update => "AccessExclusiveLock",
    }
}

fn lock_row(database: DatabaseId, locked: &Locked, owner: Owner, mode: &str, is_granted: bool) -> Vec<Value> {
    let (kind, relation, numbers) = match *locked {
        Locked::Relation(oid) => ("relation", integer(oid), None),
        Locked::Tuple(table) => ("tuple", integer(table), None),
        Locked::Advisory(Key::One(key) | Key::OneIn(_, key)) => {
            ("advisory", Value::Null, Some([(key >> 32) as u32, key as u32, 1]))
        }
        Locked::Advisory(Key::Two(first, second) | Key::TwoIn(_, first, second)) => {
            ("advisory", Value::Null, Some([first.cast_unsigned(), second.cast_unsigned(), 2]))
        }
    };
    let [classid, objid, objsubid] = numbers.map_or([const { Value::Null }; 3], |numbers| numbers.map(integer));
    let pid = pid_of(owner);
    vec![
        text(kind),
        integer(oids::of_database(database)),
        relation,
        Value::Null, // page
        Value::Null, // tuple
        Value::Null, // virtualxid
        Value::Null, // transactionid
        classid,
        objid,
        objsubid,
        text(pid.map_or_else(|| owner.to_string(), |pid| format!("{pid}/0"))),
        pid.map_or(Value::Null, integer),
        text(mode),
        Value::Boolean(is_granted),
        Value::Boolean(false), // fastpath
        Value::Null,           // waitstart
    ]
}
