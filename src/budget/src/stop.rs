//! A cancellation flag for work whose result is no longer needed.
//!
//! A future can be cancelled only between polls, so long computations within one poll check this flag through
//! their `Budget`.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Debug, Default)]
pub struct StopFlag {
    is_set: Arc<AtomicBool>,
    /// The flag of the enclosing work.
    parent: Option<Arc<StopFlag>>,
}

impl StopFlag {
    /// Returns a flag for a subtask. It is set when this flag is set, and can also be set on its own.
    pub fn child(&self) -> Self {
        Self { is_set: Arc::default(), parent: Some(Arc::new(self.clone())) }
    }

    /// Cancels the work: sets all clones and children of this flag.
    pub fn set(&self) {
        self.is_set.store(true, Ordering::Relaxed);
    }

    pub fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Relaxed) || self.parent.as_ref().is_some_and(|whole| whole.is_set())
    }
}
