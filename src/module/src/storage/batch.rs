//! `picodata.peer.batch`: operations that routers sent to the master of their buckets, run as one transaction.

use super::{BoxStore, Storage};
use crate::host::concurrently::{self, Task};
use crate::host::{Call, cpu_yield, logical_clock};
use crud::batch::{Batch, BatchResponses, RESPONSES_BYTES_MAX, StepRunner, response_full_error};
use crud::wire;
use model::msgpack::{self, Reader};
use model::{Code, Error, Result};
use std::cell::Cell;
use std::rc::Rc;

pub const BATCH_RPC: &str = "picodata.peer.batch";
/// Maximum number of operations in one call.
pub const OPERATIONS_MAX: usize = 16_384;
/// Maximum number of yielding (vinyl) operations that one call runs concurrently.
const CONCURRENCY_MAX: usize = 16;

/// Takes an array of operations, and returns an array of their results in the same order. If the sender's clock follows
/// the operations, this instance's follows the results.
pub fn serve_batch(call: &mut Call<'_>) -> Result<()> {
    cpu_yield::note_short_request();
    let storage = super::get()?;
    let (operations, has_clock) = read_operations(call.args())?;
    let mut reply = Vec::with_capacity(operations.len() * 16 + 32);
    msgpack::write_array_len(&mut reply, operations.len() + usize::from(has_clock));
    if operations.iter().any(|operation| light::protocol::is_request(operation)) {
        // Such a batch may yield between its operations, which invalidates the arguments of the call.
        storage.run_with_fragments(&read_operations(&call.copy_args())?.0, &mut reply)?;
    } else {
        write_results(storage, storage.run(&operations), &mut reply)?;
    }
    if has_clock {
        ::wire::batch::write_clock(&mut reply, logical_clock::now());
    }
    call.reply(&reply)
}

/// Returns the operations, and whether the sender's clock came with them.
fn read_operations(args: &[u8]) -> Result<(Vec<&[u8]>, bool)> {
    let mut reader = Reader::new(args);
    let count = reader.array_len()?;
    if !(1..=2).contains(&count) {
        return Err(Error::new(Code::Argument, "a batch request takes one or two arguments"));
    }
    let len = reader.array_len()?;
    if len > OPERATIONS_MAX {
        return Err(Error::new(
            Code::LimitExceeded,
            format!("{len} operations in one call, at most {OPERATIONS_MAX} are allowed"),
        ));
    }
    let mut operations = Vec::with_capacity(len);
    for _ in 0..len {
        operations.push(reader.raw()?);
    }
    if count > 1 {
        logical_clock::observe(::wire::batch::read_clock(reader.raw()?)?);
    }
    Ok((operations, count > 1))
}

/// Runs the deferred operations and appends all results in order.
pub(super) fn write_results(storage: &'static Storage, mut answers: BatchResponses, out: &mut Vec<u8>) -> Result<()> {
    if answers.deferred.is_empty() {
        out.append(&mut answers.bytes);
        return Ok(());
    }
    let deferred = std::mem::take(&mut answers.deferred);
    let (positions, operations): (Vec<usize>, Vec<Vec<u8>>) = deferred.into_iter().unzip();
    let alone = storage.run_concurrently(operations)?;
    let mut alone = positions.into_iter().zip(alone).peekable();
    for at in 0..answers.ends.len() {
        match alone.next_if(|(position, _)| *position == at) {
            Some((_, answer)) => out.extend(answer),
            None => out.extend_from_slice(answers.get(at)),
        }
    }
    Ok(())
}

impl Storage {
    /// Runs operations as one transaction. Those that may yield are returned as deferred.
    pub fn run(&'static self, operations: impl IntoIterator<Item = impl AsRef<[u8]>>) -> BatchResponses {
        self.check_lease();
        let tables = self.served_tables();
        let _begun = self.in_flight.begin_transaction();
        let answers = Batch::new(BoxStore::for_routers(), &*tables, &self.guard).run(operations);
        self.operation_ended.notify_all();
        answers
    }

    /// Runs operations that depend on each other's results as one transaction.
    ///
    /// Errors: as `Batch::run_steps`.
    pub fn run_steps(
        &'static self,
        store: BoxStore,
        run: impl FnOnce(&mut StepRunner<'_>) -> Result<()>,
    ) -> Result<()> {
        self.check_lease();
        let tables = self.served_tables();
        let _begun = self.in_flight.begin_transaction();
        let result = Batch::new(store, &*tables, &self.guard).run_steps(run);
        self.operation_ended.notify_all();
        result
    }

    /// Runs one operation in a transaction of its own and returns its encoded result.
    pub fn run_one(&'static self, operation: &[u8]) -> Vec<u8> {
        self.run_in(BoxStore::for_routers(), operation)
    }

    /// Like `run_one`, for the rows of a backup.
    pub fn run_restore_operation(&'static self, operation: &[u8]) -> Vec<u8> {
        self.run_in(BoxStore::for_restored_rows(), operation)
    }

    fn run_in(&'static self, store: BoxStore, operation: &[u8]) -> Vec<u8> {
        self.check_lease();
        let tables = self.served_tables();
        let _begun = self.in_flight.begin_transaction();
        let mut answer = Vec::new();
        Batch::new(store, &*tables, &self.guard).run_in_own_transaction(operation, &mut answer);
        self.operation_ended.notify_all();
        answer
    }

    /// Runs operations concurrently, each in its own transaction. Once the results reach the size limit of a batch, the
    /// remaining operations are rejected.
    ///
    /// Errors: `Cancelled`, with some operations done.
    fn run_concurrently(&'static self, operations: Vec<Vec<u8>>) -> Result<Vec<Vec<u8>>> {
        let result_bytes = Rc::new(Cell::new(0));
        let task = |operation: Vec<u8>| -> Task<Vec<u8>> {
            let result_bytes = Rc::clone(&result_bytes);
            Box::new(move || {
                let mut answer = Vec::new();
                match result_bytes.get() {
                    0..RESPONSES_BYTES_MAX => answer = self.run_one(&operation),
                    _ => wire::write_refused(&mut answer, &response_full_error(), self.guard.borrow().version()),
                }
                result_bytes.set(result_bytes.get() + answer.len());
                answer
            })
        };
        concurrently::run("pico_batch", CONCURRENCY_MAX, operations.into_iter().map(task).collect())
    }
}
