//! Writes that have begun and not ended, for those who have to wait for the earlier ones but not for later ones.

use model::BucketId;
use std::cell::RefCell;
use std::rc::{Rc, Weak};

#[derive(Default)]
pub struct Underway {
    /// Each transaction holds a clone of this; barriers replace it.
    cohort: RefCell<Rc<()>>,
    earlier: RefCell<Vec<Weak<()>>>,
    /// Users' functions may run for long, so only those of some buckets are waited for.
    functions: RefCell<Vec<(BucketId, Weak<()>)>>,
}

/// What was under way at some time.
#[derive(Default)]
pub struct Barrier(Vec<Weak<()>>);

impl Barrier {
    pub fn is_passed(&self) -> bool {
        self.0.iter().all(|write| write.strong_count() == 0)
    }
}

impl Underway {
    /// Counts a transaction until the answer is dropped.
    pub fn transaction(&self) -> Rc<()> {
        Rc::clone(&self.cohort.borrow())
    }

    /// The same for a function that writes.
    pub fn function(&self, bucket: BucketId) -> Rc<()> {
        let (running, mut functions) = (Rc::default(), self.functions.borrow_mut());
        if functions.len() == functions.capacity() {
            functions.retain(|(_, function)| function.strong_count() > 0);
        }
        functions.push((bucket, Rc::downgrade(&running)));
        running
    }

    /// All transactions, and the functions of these buckets.
    pub fn barrier(&self, of: impl Fn(BucketId) -> bool) -> Barrier {
        let (mut earlier, functions) = (self.earlier.borrow_mut(), self.functions.borrow());
        earlier.push(Rc::downgrade(&self.cohort.take()));
        earlier.retain(|cohort| cohort.strong_count() > 0);
        let functions = functions.iter().filter(|(bucket, _)| of(*bucket)).map(|(_, function)| function);
        Barrier(earlier.iter().chain(functions).cloned().collect())
    }
}
