//! The limit on the work of one execution, and the reasons why an execution ends without a result.
//!
//! Work is counted, not timed, so that a statement takes the same executor on every machine and under any load. One
//! unit is roughly the time to evaluate one node of an expression.

use crud::retry::AttemptFailure;
use model::{Code, Error};
use std::cell::Cell;

/// The number of index entries that use up a budget.
pub const ENTRIES_MAX: usize = 16_384;
/// The size of the values that use up a budget. It bounds the memory of an execution.
pub const BYTES_MAX: usize = ENTRIES_MAX * Budget::ROW * BYTES_PER_UNIT;
const BYTES_PER_UNIT: usize = 16;

/// The reason why an execution has no result. Nothing was changed, unless the error of `Failed` says so.
#[derive(Clone, Debug, PartialEq)]
pub enum Abort {
    /// The budget is used up.
    TooLarge,
    /// An expression failed, or has a value that this executor does not handle.
    Evaluation(Box<Error>),
    /// Rows that an earlier message read have changed, so the execution has no snapshot of their replicaset.
    RowsChanged,
    /// A storage refused the request or could not be reached.
    Failed(Box<AttemptFailure>),
}

pub type Outcome<T> = Result<T, Abort>;

impl Abort {
    #[cold]
    pub fn evaluation(error: Error) -> Self {
        Self::Evaluation(Box::new(error))
    }

    /// The abort for a value that only DataFusion handles.
    #[cold]
    pub(crate) fn unsupported(value: &str) -> Self {
        Self::evaluation(Error::new(Code::Unsupported, format!("it does not support {value}")))
    }
}

impl From<AttemptFailure> for Abort {
    fn from(failure: AttemptFailure) -> Self {
        Self::Failed(Box::new(failure))
    }
}

impl From<Error> for Abort {
    #[cold]
    fn from(error: Error) -> Self {
        AttemptFailure::Refused(error, 0).into()
    }
}

/// The work that an execution may still do on one instance.
#[derive(Debug)]
pub struct Budget {
    used: Cell<usize>,
    units_max: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { used: Cell::new(0), units_max: ENTRIES_MAX * Self::ROW }
    }
}

impl Budget {
    /// The cost of reading or copying a row, apart from its bytes.
    pub(crate) const ROW: usize = 16;
    /// The cost of finding a key in an index.
    pub(crate) const SEEK: usize = 24;
    /// The cost of calling one of DataFusion's functions.
    pub(crate) const CALL: usize = 96;

    /// A budget for expressions that no other executor can take over.
    pub fn unlimited() -> Self {
        Self { used: Cell::new(0), units_max: usize::MAX }
    }

    #[inline]
    pub(crate) fn charge(&self, units: usize) -> Outcome<()> {
        let used = self.used.get().saturating_add(units);
        self.used.set(used);
        if used > self.units_max { Err(Abort::TooLarge) } else { Ok(()) }
    }

    /// Charges for reading or copying a row of this size.
    #[inline]
    pub(crate) fn charge_row(&self, bytes: usize) -> Outcome<()> {
        self.charge(Self::ROW + bytes / BYTES_PER_UNIT)
    }

    #[inline]
    pub fn charge_bytes(&self, bytes: usize) -> Outcome<()> {
        self.charge(bytes / BYTES_PER_UNIT)
    }

    /// The work done so far, as a number of index entries.
    pub fn entries_used(&self) -> usize {
        self.used.get() / Self::ROW
    }
}
