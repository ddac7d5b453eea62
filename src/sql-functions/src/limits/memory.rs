//! The memory of queries: one limited pool for the instance, and a limit for each query within it.

use datafusion::error::{DataFusionError, Result as DfResult};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation};
use sql_cluster::QueryKey;
use std::collections::HashMap;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The part of the instance's pool that one query, or one fragment of it in this process, may take.
#[derive(Debug)]
pub struct QueryPool {
    parent: Arc<dyn MemoryPool>,
    /// The pool of the whole query, if this is that of one of its stages. It is then also the parent.
    query: Option<Arc<QueryPool>>,
    bytes_max: usize,
    bytes: AtomicUsize,
    peak_bytes: AtomicUsize,
}

impl QueryPool {
    pub fn new(parent: Arc<dyn MemoryPool>, bytes_max: usize) -> Self {
        Self { parent, query: None, bytes_max, bytes: AtomicUsize::new(0), peak_bytes: AtomicUsize::new(0) }
    }

    /// Creates an empty pool with the same limit, within the same instance's pool.
    pub fn empty_with_same_limit(&self) -> Arc<dyn MemoryPool> {
        Arc::new(Self::new(self.query.as_deref().unwrap_or(self).parent.clone(), self.bytes_max))
    }

    /// Creates the pool of a stage, which shares this pool's limit with the query's other stages.
    pub fn for_stage(self: Arc<Self>) -> Self {
        Self { query: Some(self.clone()), ..Self::new(self.clone(), self.bytes_max) }
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// Returns the most that was reserved at once.
    pub fn peak_bytes(&self) -> usize {
        self.peak_bytes.load(Ordering::Relaxed)
    }

    /// Returns how much more the query can reserve, within its own limit and that of the instance.
    pub fn free_bytes(&self) -> usize {
        if let Some(query) = &self.query {
            return query.free_bytes();
        }
        let own = self.bytes_max.saturating_sub(self.reserved());
        match self.parent.memory_limit() {
            MemoryLimit::Finite(limit) => own.min(limit.saturating_sub(self.parent.reserved())),
            MemoryLimit::Infinite | MemoryLimit::Unknown => own,
        }
    }
}

/// The pools of the queries whose stages run on this instance for other routers.
#[derive(Default)]
pub struct SharedPools(Mutex<HashMap<QueryKey, Weak<QueryPool>>>);

impl SharedPools {
    /// Returns the pool of a query; `unused` if none of its stages has one.
    pub fn get_or(&self, query: &QueryKey, unused: Arc<QueryPool>) -> Arc<QueryPool> {
        let mut pools = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pools.get(query).and_then(Weak::upgrade).unwrap_or_else(|| {
            pools.retain(|_, pool| pool.strong_count() > 0);
            pools.insert(query.clone(), Arc::downgrade(&unused));
            unused
        })
    }
}

impl fmt::Display for QueryPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "query({} of {} bytes)", self.reserved(), self.bytes_max)
    }
}

impl MemoryPool for QueryPool {
    fn name(&self) -> &str {
        "query"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.parent.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.parent.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.parent.grow(reservation, additional);
        self.bytes.fetch_add(additional, Ordering::Relaxed);
        self.peak_bytes.fetch_max(self.reserved(), Ordering::Relaxed);
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.parent.shrink(reservation, shrink);
        self.bytes.fetch_sub(shrink, Ordering::Relaxed);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> DfResult<()> {
        let grown = self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, |bytes| {
            bytes.checked_add(additional).filter(|bytes| *bytes <= self.bytes_max)
        });
        if grown.is_err() {
            let message = format!("its limit is {} bytes", self.bytes_max);
            return Err(DataFusionError::ResourcesExhausted(message));
        }
        self.parent.try_grow(reservation, additional).inspect_err(|_| {
            self.bytes.fetch_sub(additional, Ordering::Relaxed);
        })?;
        self.peak_bytes.fetch_max(self.reserved(), Ordering::Relaxed);
        Ok(())
    }

    fn reserved(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.bytes_max)
    }
}
