//! Tracks writes in flight, so that a fiber can wait for those that have already begun without waiting for later ones.

use sharding::BucketRange;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

#[derive(Default)]
pub struct InFlightWrites {
    /// A reference count of the transactions begun since the last barrier. Each holds a clone, and each barrier starts
    /// a new count.
    cohort: RefCell<Rc<()>>,
    earlier: RefCell<Vec<Weak<()>>>,
    /// Users' functions may run for long, so a barrier waits only for those of selected buckets.
    functions: RefCell<Vec<(BucketRange, Weak<()>)>>,
}

/// The writes that were in flight when the barrier was created.
#[derive(Default)]
pub struct Barrier(Vec<Weak<()>>);

impl Barrier {
    pub fn is_passed(&self) -> bool {
        self.0.iter().all(|write| write.strong_count() == 0)
    }
}

impl InFlightWrites {
    /// Registers a transaction until the result is dropped.
    pub fn begin_transaction(&self) -> Rc<()> {
        Rc::clone(&self.cohort.borrow())
    }

    /// Registers a user's function that may write to these buckets. It counts as in flight until the returned value is
    /// dropped.
    pub fn register_writing_function(&self, buckets: &[BucketRange]) -> Rc<()> {
        let (running, mut functions) = (Rc::default(), self.functions.borrow_mut());
        if functions.len() + buckets.len() > functions.capacity() {
            functions.retain(|(_, function)| function.strong_count() > 0);
        }
        functions.extend(buckets.iter().map(|range| (*range, Rc::downgrade(&running))));
        running
    }

    /// Returns a barrier for all running transactions, and for the running functions of the selected buckets.
    pub fn barrier(&self, is_selected: impl Fn(BucketRange) -> bool) -> Barrier {
        let (mut earlier, functions) = (self.earlier.borrow_mut(), self.functions.borrow());
        earlier.push(Rc::downgrade(&self.cohort.take()));
        earlier.retain(|cohort| cohort.strong_count() > 0);
        let functions = functions.iter().filter(|(range, _)| is_selected(*range)).map(|(_, function)| function);
        Barrier(earlier.iter().chain(functions).cloned().collect())
    }
}
