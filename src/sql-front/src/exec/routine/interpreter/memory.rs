//! Limits the memory of variables, cursors, the rows of loops, and results.
//!
//! Each call has a limit of its own. Calls nest and run concurrently, so all calls of an instance share another one.

use crate::body::datum::Datum;
use light::value::heap_bytes;
use model::{Code, Error, Result, Value};
use std::sync::atomic::{AtomicUsize, Ordering};

/// The maximum size of one value, or of one record.
const VALUE_BYTES_MAX: usize = 64 << 20;
/// The maximum size of the operands with which an expression that exceeds the limits of a program runs as a query.
const RETRIED_BYTES_MAX: usize = 8 << 20;
/// The maximum size of all that one call holds. It has room for the largest result of a query.
const CALL_BYTES_MAX: usize = 384 << 20;
const INSTANCE_BYTES_MAX: usize = 1 << 30;
/// Calls reserve the instance's memory in such steps, so that small ones never touch the shared counter.
const RESERVATION_BYTES: usize = 64 << 10;

static INSTANCE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The memory that one call holds.
#[derive(Default)]
pub(super) struct Memory {
    bytes: usize,
    /// Its part of `INSTANCE_BYTES`.
    reserved_bytes: usize,
}

fn exceeded(what: &str, bytes_max: usize) -> Error {
    Error::new(Code::LimitExceeded, format!("{what} more than {} MiB", bytes_max >> 20))
        .with_hint("work on fewer rows or shorter values at a time")
}

/// Errors: `LimitExceeded` for a value of this size.
pub(super) fn check_value_size(bytes: usize) -> Result<()> {
    if bytes > VALUE_BYTES_MAX { Err(exceeded("a value in a routine takes", VALUE_BYTES_MAX)) } else { Ok(()) }
}

/// Errors: `LimitExceeded` for operands of this size.
pub(super) fn check_retried_size(bytes: usize) -> Result<()> {
    if bytes <= RETRIED_BYTES_MAX {
        return Ok(());
    }
    Err(exceeded("an expression needs too much memory or work for operands of", RETRIED_BYTES_MAX))
}

pub(super) fn row_bytes(values: &[Value]) -> usize {
    size_of_val(values) + values.iter().map(heap_bytes).sum::<usize>()
}

pub(super) fn datum_bytes(datum: &Datum) -> usize {
    match datum {
        Datum::Scalar(scalar) => heap_bytes(&scalar.value),
        Datum::Record(record) => record.values.as_deref().map_or(0, row_bytes),
    }
}

impl Memory {
    /// Errors: `LimitExceeded`, after which nothing is counted.
    pub fn grow(&mut self, more_bytes: usize) -> Result<()> {
        let bytes = self.bytes + more_bytes;
        if bytes > CALL_BYTES_MAX {
            return Err(exceeded("the variables, cursors and result of a routine take", CALL_BYTES_MAX));
        }
        let missing = (bytes - bytes % RESERVATION_BYTES).saturating_sub(self.reserved_bytes);
        if missing > 0 {
            let reserve = |total: usize| Some(total + missing).filter(|total| *total <= INSTANCE_BYTES_MAX);
            INSTANCE_BYTES
                .try_update(Ordering::Relaxed, Ordering::Relaxed, reserve)
                .map_err(|_| exceeded("the running routines of this instance take", INSTANCE_BYTES_MAX))?;
            self.reserved_bytes += missing;
        }
        self.bytes = bytes;
        Ok(())
    }

    pub fn shrink(&mut self, bytes: usize) {
        self.bytes = self.bytes.saturating_sub(bytes);
        let spare = self.reserved_bytes.saturating_sub(self.bytes - self.bytes % RESERVATION_BYTES);
        if spare > 0 {
            INSTANCE_BYTES.fetch_sub(spare, Ordering::Relaxed);
            self.reserved_bytes -= spare;
        }
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}
