//! Limits the number of concurrent queries on an instance. A query that finds no free slot waits for one.
//!
//! Only queries take slots; their fragments on other instances do not. So a query that holds its slot while it waits
//! for another instance cannot cause a deadlock.

use model::{Code, Error, Result};
use std::pin::pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;
use tokio::sync::Notify;

/// A semaphore for queries, which can be resized at any time.
#[derive(Debug)]
pub struct QuerySlots {
    count: Mutex<Count>,
    freed: Notify,
}

#[derive(Debug)]
struct Count {
    taken: usize,
    max: usize,
}

/// A slot that is taken until this is dropped.
#[derive(Debug)]
pub struct QuerySlot<'a> {
    slots: &'a QuerySlots,
}

impl QuerySlots {
    pub fn new(max: usize) -> Self {
        Self { count: Mutex::new(Count { taken: 0, max }), freed: Notify::new() }
    }

    fn count(&self) -> MutexGuard<'_, Count> {
        // The two counters are consistent even after a panic.
        self.count.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the number of slots. Running queries are not affected.
    pub fn resize(&self, max: usize) {
        self.count().max = max;
        self.freed.notify_waiters();
    }

    fn try_take(&self) -> Option<QuerySlot<'_>> {
        let mut count = self.count();
        (count.taken < count.max).then(|| {
            count.taken += 1;
            QuerySlot { slots: self }
        })
    }

    /// Waits for a slot.
    ///
    /// Errors: `LimitExceeded` when none is free by the deadline.
    pub async fn take(&self, deadline: Instant) -> Result<QuerySlot<'_>> {
        loop {
            let mut freed = pin!(self.freed.notified());
            // Register before checking, so that a slot freed in between is not missed.
            freed.as_mut().enable();
            if let Some(slot) = self.try_take() {
                return Ok(slot);
            }
            if tokio::time::timeout_at(deadline.into(), freed).await.is_err() {
                let max = self.count().max;
                let message = format!("timed out waiting for a query slot: all {max} are in use");
                return Err(Error::new(Code::LimitExceeded, message).with_hint(
                    "send the query to another instance, increase its timeout, or raise the setting sql_concurrent_max",
                ));
            }
        }
    }
}

impl Drop for QuerySlot<'_> {
    fn drop(&mut self) {
        self.slots.count().taken -= 1;
        self.slots.freed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    fn run(test: impl Future<Output = ()>) {
        sql::engine::runtime(1).unwrap().block_on(test);
    }

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(60)
    }

    #[test]
    fn a_query_waits_for_a_free_slot() {
        run(async {
            let slots = QuerySlots::new(1);
            let first = slots.take(soon()).await.unwrap();
            let mut second = Box::pin(slots.take(soon()));
            assert!(second.as_mut().now_or_never().is_none());
            drop(first);
            drop(second.await.unwrap());
            assert_eq!(slots.count().taken, 0);
        });
    }

    #[test]
    fn a_cancelled_waiter_passes_the_slot_to_the_next() {
        run(async {
            let slots = QuerySlots::new(1);
            let first = slots.take(soon()).await.unwrap();
            let mut gives_up = Box::pin(slots.take(soon()));
            let mut waits = Box::pin(slots.take(soon()));
            assert!(gives_up.as_mut().now_or_never().is_none());
            assert!(waits.as_mut().now_or_never().is_none());
            drop(first);
            drop(gives_up);
            waits.await.unwrap();
        });
    }

    #[test]
    fn waiting_past_the_deadline_fails_with_limit_exceeded() {
        run(async {
            let slots = QuerySlots::new(1);
            let _first = slots.take(soon()).await.unwrap();
            let error = slots.take(Instant::now()).await.unwrap_err();
            assert_eq!(error.code, Code::LimitExceeded, "{error}");
        });
    }

    #[test]
    fn adding_slots_wakes_waiting_queries() {
        run(async {
            let slots = QuerySlots::new(1);
            let first = slots.take(soon()).await.unwrap();
            let mut second = Box::pin(slots.take(soon()));
            assert!(second.as_mut().now_or_never().is_none());
            slots.resize(2);
            let second = second.await.unwrap();
            slots.resize(1);
            drop(second);
            assert!(slots.try_take().is_none(), "the first one holds the only slot that is left");
            drop(first);
            assert!(slots.try_take().is_some());
        });
    }
}
