//! Shares one read view among all fragments of a query that run on this instance. It is kept under the query's key
//! until the router reports the end of the query, or the query's deadline passes.

use super::replicas::{ReplicaChoice, reader_of};
use super::scans;
use crate::host::{Call, Deadline, fiber, inbox};
use crate::node;
use model::msgpack::{Reader, write_array_len, write_str, write_uint};
use model::{ReplicasetName, Result, TableId};
use sql::cluster::{QueryKey, ReadView};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Instant, SystemTime};
use tokio::task::AbortHandle;

pub const END_READ_VIEW_RPC: &str = "picodata.peer.moment_end";

/// The timeout for telling a storage that a query has ended.
const END_TIMEOUT_MS: u64 = 1_000;

static SHARED: Mutex<Option<HashMap<QueryKey, QueryReadView>>> = Mutex::new(None);
static LAST_READ_VIEW: AtomicU64 = AtomicU64::new(0);
static LAST_QUERY: AtomicU64 = AtomicU64::new(0);

/// A read view kept for further fragments of its query, and the task that ends it at the query's deadline.
struct QueryReadView {
    view: Arc<ReadView>,
    expiry: AbortHandle,
    /// The fragments that have used it.
    fragments: Vec<QueryKey>,
}

fn shared<T>(f: impl FnOnce(&mut HashMap<QueryKey, QueryReadView>) -> T) -> T {
    f(SHARED.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_default())
}

/// The number of shared read views on this instance.
pub fn count() -> usize {
    shared(|views| views.len())
}

/// Returns a query number that no earlier incarnation of this instance has used.
pub fn next_query_number() -> u64 {
    if LAST_QUERY.load(Ordering::Relaxed) == 0 {
        let since_1970 = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let first = since_1970.as_nanos() as u64;
        // Ignore a failure: another thread has already initialized the counter.
        let _ = LAST_QUERY.compare_exchange(0, first, Ordering::Relaxed, Ordering::Relaxed);
    }
    LAST_QUERY.fetch_add(1, Ordering::Relaxed)
}

/// Returns the query's existing read view on this instance, or a new one. Called on a worker thread.
///
/// A router cancels the fragments of a query before it reports the end of the query. A cancelled fragment may get
/// here after that report. Its read view is not kept, because nothing would end it.
pub fn begin(
    tables: Vec<TableId>,
    scans: usize,
    query: Option<(QueryKey, Instant)>,
    fragment: Option<&QueryKey>,
) -> Arc<ReadView> {
    let fresh = |scans| {
        let number = LAST_READ_VIEW.fetch_add(1, Ordering::Relaxed) + 1;
        Arc::new(ReadView::new(number, tables, scans, scans::end_read_view))
    };
    let Some((key, deadline)) = query else { return fresh(scans) };
    shared(|views| {
        if let Some(kept) = views.get_mut(&key) {
            kept.fragments.extend(fragment.cloned());
            return Arc::clone(&kept.view);
        }
        // Pass the maximum scan count: later fragments of the query may add any number of scans to this read view.
        let view = fresh(usize::MAX);
        // Checked under the lock, so that a concurrent `end` runs entirely before or after this.
        if !fragment.is_none_or(super::fragments::is_fragment_running) {
            return view;
        }
        let ending = key.clone();
        let expiry = tokio::spawn(async move {
            tokio::time::sleep_until(deadline.into()).await;
            end(&ending);
        });
        let fragments = fragment.into_iter().cloned().collect();
        views.insert(key, QueryReadView { view: Arc::clone(&view), expiry: expiry.abort_handle(), fragments });
        view
    })
}

fn end(key: &QueryKey) {
    if let Some(kept) = shared(|views| views.remove(key)) {
        kept.expiry.abort();
    }
}

/// Ends the read view of a query that cannot finish, because this fragment was ended without its router's request.
pub fn end_after_lost_fragment(fragment: &QueryKey) {
    let query =
        shared(|views| views.iter().find(|(_, it)| it.fragments.contains(fragment)).map(|(key, _)| key.clone()));
    query.iter().for_each(end);
}

/// Ends the read views of a finished query: on this instance, on the masters of these replicasets, and on the replicas
/// that it may have read instead.
pub fn end_everywhere(key: &QueryKey, replicasets: Vec<ReplicasetName>, replicas: Option<Arc<ReplicaChoice>>) {
    end(key);
    if replicasets.is_empty() {
        return;
    }
    let mut args = Vec::new();
    write_array_len(&mut args, 2);
    write_str(&mut args, key.router.as_str());
    write_uint(&mut args, key.number);
    inbox::post(move || {
        let Ok(node) = node::get() else { return };
        let readers = |replicaset| [None, replicas.as_deref()].map(|choice| reader_of(replicaset, choice));
        let mut instances: Vec<_> = replicasets.iter().flat_map(readers).flatten().collect();
        instances.dedup_by(|a, b| a.uuid == b.uuid);
        // Each call has a fiber, so that an instance that does not answer delays no other.
        for instance in instances.into_iter().filter(|instance| instance.uuid != node.me.uuid) {
            let args = args.clone();
            // If the call is lost, the storage ends the read view at the query's deadline.
            let notify =
                move || drop(node.call(&instance, END_READ_VIEW_RPC, &args, Deadline::after_ms(END_TIMEOUT_MS)));
            let _ = fiber::spawn("pico_moment_end", notify);
        }
    });
}

/// `picodata.peer.moment_end(router, number)`.
pub fn serve_end_read_view(call: &mut Call<'_>) -> Result<()> {
    let mut reader = Reader::new(call.args());
    reader.array_len()?;
    end(&QueryKey { router: reader.str()?.into(), number: reader.uint()? });
    Ok(())
}
