//! One established connection: its buffers, its requests in flight, and the two fibers that write and read it.
//!
//! A request may have been executed as soon as one byte of its chunk has been passed to the kernel. If the connection
//! breaks before that, it certainly was not. A broken link stays broken; the `Peer` creates a new one.

mod parts;

use super::error::CallError;
use super::expiry::{DeadlineTimer, ExpiringCalls};
use super::socket::Socket;
use super::{BATCH_PROCEDURE, Priority, protocol};
use crate::host::clock::Deadline;
use crate::host::error::from_wire;
use crate::host::fiber::{self, Event, FiberHandle, Waiter};
use crate::host::logical_clock;
use model::{Code, Durability, Error, Result};
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use wire::batch::{self, BatchArgs};
use wire::frame::{self, ResponseBody};
use wire::inbound::{Inbound, InboundItem};
use wire::outbound::{ChunkId, Outbound};
use wire::parts::PART_BYTES;
use wire::slots::{Key, Slots};

/// The most fibers that wait for a response on one link; further ones wait for capacity.
const WAITING_MAX: usize = 16 << 10;
/// The most frames without a response, including those whose callers have given up.
const FRAMES_MAX: usize = 16 << 10;
/// The most unwritten bytes. Beyond it calls wait for capacity, and one-way messages are refused.
const OUTBOUND_BYTES_MAX: usize = 64 << 20;
/// The number of consecutive reads that fill the whole buffer after which the reader yields.
const FULL_READS_MAX: usize = 8;
/// The size limit of one frame's arguments, and so of any request to an older version that does not accept parts.
pub const ARGS_BYTES_MAX: usize = wire::FRAME_BYTES_MAX / 2;
/// The IPROTO sync (request id) of one-way messages: no fiber waits for their responses.
pub(super) const NO_SYNC: Key = 0;

type Outcome = Result<Vec<u8>, CallError>;

/// A fiber that waits for a response.
struct PendingCall {
    waiter: Waiter,
    deadline: Deadline,
    outcome: Option<Outcome>,
}

/// A request that has no response yet.
struct Frame {
    chunk: ChunkId,
    content: Content,
}

enum Content {
    Call(Key),
    /// The keys of the fibers that wait for a batch's operations, in order.
    Batch(Vec<Key>),
}

/// The operations of this loop turn that are sent together.
#[derive(Default)]
struct Batch {
    args: BatchArgs,
    waits: Vec<Key>,
}

pub struct Link {
    address: String,
    socket: Socket,
    outbound: RefCell<Outbound>,
    /// One batch for each durability level, so that a write that needs only the master's WAL does not wait for others.
    batches: [RefCell<Batch>; Durability::ALL.len()],
    waits: RefCell<Slots<PendingCall>>,
    frames: RefCell<Slots<Frame>>,
    /// Whether the writer has been woken for pending data.
    write_requested: Cell<bool>,
    writer: RefCell<Option<FiberHandle>>,
    capacity_freed: Event,
    waiting_for_capacity: Cell<usize>,
    broken: RefCell<Option<Error>>,
    was_closed: Cell<bool>,
    /// The other side's protocol version; None until it is queried.
    protocol: Cell<Option<u64>>,
    expiry: Rc<DeadlineTimer>,
}

/// Unregisters a waiting fiber when it stops waiting, for any reason.
struct PendingCallGuard<'a> {
    link: &'a Link,
    key: Key,
}

impl Drop for PendingCallGuard<'_> {
    fn drop(&mut self) {
        self.link.waits.borrow_mut().remove(self.key);
        self.link.notify_capacity();
    }
}

impl Link {
    /// Starts the fibers of a connection whose handshake is done. `on_break` is called once, by the reading fiber.
    pub fn start(
        address: &str,
        socket: Socket,
        inbound: Inbound,
        expiry: &Rc<DeadlineTimer>,
        on_break: impl FnOnce(&Error) + 'static,
    ) -> Result<Rc<Link>> {
        let link = Rc::new(Link {
            address: address.to_owned(),
            socket,
            outbound: RefCell::default(),
            batches: Default::default(),
            waits: RefCell::new(Slots::new(WAITING_MAX)),
            frames: RefCell::new(Slots::new(FRAMES_MAX)),
            write_requested: Cell::new(false),
            writer: RefCell::new(None),
            capacity_freed: Event::new()?,
            waiting_for_capacity: Cell::new(0),
            broken: RefCell::new(None),
            was_closed: Cell::new(false),
            protocol: Cell::new(None),
            expiry: Rc::clone(expiry),
        });
        let writing = Rc::clone(&link);
        let writer = fiber::spawn("pico_write", move || writing.write_all())?;
        *link.writer.borrow_mut() = Some(writer);
        let reading = Rc::clone(&link);
        let reader = fiber::spawn("pico_read", move || {
            let cause = reading.read_all(inbound);
            reading.disconnect(cause.clone());
            on_break(&cause);
        });
        if let Err(error) = reader {
            link.disconnect(error.clone());
            return Err(error);
        }
        let as_expire: Rc<dyn ExpiringCalls> = link.clone();
        expiry.watch(Rc::downgrade(&as_expire));
        Ok(link)
    }

    pub fn is_broken(&self) -> bool {
        self.broken.borrow().is_some()
    }

    pub fn is_encrypted(&self) -> bool {
        self.socket.is_encrypted()
    }

    /// Calls `procedure` and waits for what it returns.
    pub fn call(&self, procedure: &str, args: &[u8], priority: Priority, deadline: Deadline) -> Outcome {
        if args.len() > PART_BYTES && self.supports(protocol::VERSION_WITH_MULTIPART, deadline)? {
            return self.call_in_parts(procedure, args, priority, deadline);
        }
        self.call_whole(procedure, args, priority, deadline)
    }

    fn call_whole(&self, procedure: &str, args: &[u8], priority: Priority, deadline: Deadline) -> Outcome {
        let wait = self.push_call(procedure, args, priority, deadline)?;
        self.await_outcome(&wait)
    }

    /// Queues a call and returns the handle with which to wait for its response.
    fn push_call(
        &self,
        procedure: &str,
        args: &[u8],
        priority: Priority,
        deadline: Deadline,
    ) -> Result<PendingCallGuard<'_>, CallError> {
        self.wait_for_capacity(deadline)?;
        let wait = self.register(deadline)?;
        self.push_frame(priority, procedure, args, Content::Call(wait.key))?;
        Ok(wait)
    }

    /// Adds `operation` to the batch for its durability, which is sent at the end of this loop turn, and waits for its
    /// result.
    pub fn call_batched(&self, operation: &[u8], durability: Durability, deadline: Deadline) -> Outcome {
        if operation.len() > PART_BYTES {
            return self.call_in_own_batch(operation, deadline);
        }
        self.wait_for_capacity(deadline)?;
        let wait = self.register(deadline)?;
        let batch = &self.batches[durability as usize];
        let is_full = {
            let mut batch = batch.borrow_mut();
            batch.args.push(operation);
            batch.waits.push(wait.key);
            batch.args.is_full()
        };
        if is_full {
            self.close_batch(batch);
        }
        self.request_write();
        self.await_outcome(&wait)
    }

    /// Queues a one-way call ahead of all others. Never yields.
    pub fn send(&self, procedure: &str, args: &[u8]) -> Result<(), CallError> {
        self.check_up()?;
        if self.outbound.borrow().len_bytes() + args.len() > OUTBOUND_BYTES_MAX {
            return Err(CallError::not_sent(self.congested()));
        }
        self.outbound.borrow_mut().push(Priority::Urgent, |out| frame::write_call(out, NO_SYNC, procedure, args));
        self.request_write();
        Ok(())
    }

    /// Closes the connection; waiting fibers fail with `cause`.
    pub fn disconnect(&self, cause: Error) {
        if self.is_broken() {
            return;
        }
        *self.broken.borrow_mut() = Some(cause.clone());
        self.socket.shut_down();
        self.fail_frames(&cause);
        // The remaining operations were never put into a frame.
        for wait in self.waits.borrow_mut().iter_mut() {
            settle(wait, Err(CallError::not_sent(cause.clone())));
        }
        self.capacity_freed.notify_all();
        if let Some(writer) = &*self.writer.borrow() {
            writer.wake();
        }
    }

    /// Fails the callers of all frames, as `Sent` or `NotSent` depending on whether any of their bytes were written.
    fn fail_frames(&self, cause: &Error) {
        let outbound = self.outbound.borrow();
        let mut waits = self.waits.borrow_mut();
        for frame in self.frames.borrow_mut().iter_mut() {
            let error = match outbound.is_unwritten(frame.chunk) {
                true => CallError::not_sent(cause.clone()),
                false => CallError::after_send(cause.clone()),
            };
            for key in frame.content.keys() {
                if let Some(wait) = waits.get_mut(*key) {
                    settle(wait, Err(error.clone()));
                }
            }
        }
    }

    fn check_up(&self) -> Result<(), CallError> {
        match &*self.broken.borrow() {
            None => Ok(()),
            Some(cause) => Err(CallError::not_sent(cause.clone())),
        }
    }

    fn has_capacity(&self) -> bool {
        !self.waits.borrow().is_full()
            && self.frames.borrow().len() < FRAMES_MAX - 1
            && self.outbound.borrow().len_bytes() < OUTBOUND_BYTES_MAX
    }

    fn congested(&self) -> Error {
        Error::new(Code::LimitExceeded, format!("too many requests are waiting for {}", self.address))
    }

    fn wait_for_capacity(&self, deadline: Deadline) -> Result<(), CallError> {
        self.check_up()?;
        while !self.has_capacity() {
            self.waiting_for_capacity.set(self.waiting_for_capacity.get() + 1);
            let parked = self.capacity_freed.wait(deadline);
            self.waiting_for_capacity.set(self.waiting_for_capacity.get() - 1);
            self.check_up()?;
            if parked == fiber::WaitOutcome::TimedOut && !self.has_capacity() {
                return Err(CallError::not_sent(self.congested()));
            }
            if parked == fiber::WaitOutcome::Cancelled {
                return Err(CallError::not_sent(cancelled()));
            }
        }
        Ok(())
    }

    #[inline]
    fn notify_capacity(&self) {
        if self.waiting_for_capacity.get() > 0 && self.has_capacity() {
            self.capacity_freed.notify_one();
        }
    }

    fn register(&self, deadline: Deadline) -> Result<PendingCallGuard<'_>, CallError> {
        let wait = PendingCall { waiter: Waiter::new(), deadline, outcome: None };
        let key = self.waits.borrow_mut().insert(wait).map_err(|_| CallError::not_sent(self.congested()))?;
        self.expiry.add_deadline(deadline);
        Ok(PendingCallGuard { link: self, key })
    }

    /// Parks the fiber until the response arrives, the link breaks or the deadline passes.
    fn await_outcome(&self, wait: &PendingCallGuard<'_>) -> Outcome {
        loop {
            match self.waits.borrow_mut().get_mut(wait.key) {
                Some(pending) => {
                    if let Some(outcome) = pending.outcome.take() {
                        return outcome;
                    }
                }
                None => return Err(CallError::after_send(Error::internal("a waiting call is no longer registered"))),
            }
            if fiber::is_cancelled() {
                return Err(CallError::after_send(cancelled()));
            }
            fiber::suspend();
        }
    }

    fn push_frame(&self, priority: Priority, procedure: &str, args: &[u8], content: Content) -> Result<(), CallError> {
        if args.len() > ARGS_BYTES_MAX {
            return Err(CallError::not_sent(self.too_large_error(args.len(), ARGS_BYTES_MAX)));
        }
        let mut frames = self.frames.borrow_mut();
        let key =
            frames.insert(Frame { chunk: ChunkId::MAX, content }).map_err(|_| CallError::not_sent(self.congested()))?;
        let chunk = self.outbound.borrow_mut().push(priority, |out| frame::write_call(out, key, procedure, args));
        if let Some(frame) = frames.get_mut(key) {
            frame.chunk = chunk;
        }
        drop(frames);
        self.request_write();
        Ok(())
    }

    /// Turns the operations gathered so far into one frame.
    fn close_batch(&self, batch: &RefCell<Batch>) {
        let mut batch = batch.borrow_mut();
        if batch.args.is_empty() {
            return;
        }
        let waits = std::mem::take(&mut batch.waits);
        let args = match logical_clock::cluster_has_transactions() {
            true => batch.args.finish_with_clock(logical_clock::now()),
            false => batch.args.finish(),
        };
        let refused = self.push_frame(Priority::Normal, BATCH_PROCEDURE, args, Content::Batch(waits.clone()));
        if let Err(error) = refused {
            self.settle_all(&waits, &error);
        }
    }

    fn settle_all(&self, keys: &[Key], error: &CallError) {
        let mut waits = self.waits.borrow_mut();
        for key in keys {
            if let Some(wait) = waits.get_mut(*key) {
                settle(wait, Err(error.clone()));
            }
        }
    }

    #[inline]
    fn request_write(&self) {
        if !self.write_requested.replace(true)
            && let Some(writer) = &*self.writer.borrow()
        {
            writer.wake();
        }
    }

    /// The writer fiber: writes once in each loop turn, after the fibers that queued requests.
    fn write_all(&self) {
        while !self.is_broken() && !fiber::is_cancelled() {
            if !self.write_requested.replace(false) {
                fiber::suspend();
                continue;
            }
            self.batches.iter().for_each(|batch| self.close_batch(batch));
            if let Err(error) = self.write_pending() {
                self.disconnect(self.lost(&error));
            }
        }
    }

    fn write_pending(&self) -> std::io::Result<()> {
        while !self.is_broken() && !fiber::is_cancelled() && self.socket.has_to_write(&self.outbound.borrow()) {
            self.socket.write_some(&self.outbound)?;
            self.notify_capacity();
        }
        Ok(())
    }

    /// The reader fiber: runs until the connection breaks, and returns the cause.
    fn read_all(&self, mut inbound: Inbound) -> Error {
        let mut full_reads = 0usize;
        loop {
            if let Some(cause) = &*self.broken.borrow() {
                return cause.clone();
            }
            // Tarantool 3 cancels all fibers when the process ends, and waits for them.
            if fiber::is_cancelled() {
                return self.lost(&"this process is exiting");
            }
            let free_space = inbound.free_space();
            let free_bytes = free_space.len();
            let is_drained = match self.socket.read(free_space) {
                Ok(Some(0)) => {
                    self.was_closed.set(true);
                    return self.lost(&"the other side closed the connection");
                }
                Ok(Some(count)) => {
                    inbound.on_read(count);
                    if let Err(error) = self.take_frames(&mut inbound) {
                        return self.lost(&error);
                    }
                    count < free_bytes
                }
                Ok(None) => true,
                Err(error) => {
                    self.was_closed.set(error.kind() == std::io::ErrorKind::ConnectionReset);
                    return self.lost(&error);
                }
            };
            full_reads = if is_drained { 0 } else { full_reads + 1 };
            if is_drained {
                self.socket.wait_readable(Deadline::NEVER);
            } else if full_reads.is_multiple_of(FULL_READS_MAX) {
                fiber::sleep_zero();
            }
        }
    }

    /// Whether the other side closed or reset the connection.
    pub fn was_closed(&self) -> bool {
        self.was_closed.get()
    }

    fn lost(&self, cause: &dyn std::fmt::Display) -> Error {
        Error::new(Code::Unreachable, format!("the connection to {} broke: {cause}", self.address))
    }

    fn take_frames(&self, inbound: &mut Inbound) -> Result<()> {
        while let Some(arrival) = inbound.next_item()? {
            let (sync, answer) = match arrival {
                InboundItem::Frame(frame) => (frame.sync, frame.response().map_err(|error| self.unreadable(&error))),
                InboundItem::TooLarge { sync, bytes } => (sync, Err(self.answer_too_large(bytes))),
            };
            let Some(request) = self.frames.borrow_mut().remove(sync) else { continue };
            match answer {
                Ok(answer) => self.deliver(request.content, answer),
                // This affects no other request, and the request may have been executed.
                Err(error) => self.settle_all(request.content.keys(), &CallError::after_send(error)),
            }
            self.notify_capacity();
        }
        Ok(())
    }

    fn unreadable(&self, cause: &Error) -> Error {
        let message = format!("cannot decode the response from {}: {}", self.address, cause.message);
        Error::new(Code::Unreachable, message)
    }

    fn answer_too_large(&self, bytes: usize) -> Error {
        let (mib, max) = (bytes >> 20, wire::FRAME_BYTES_MAX >> 20);
        let message = format!("the response from {} is {mib} MiB, but the limit is {max} MiB", self.address);
        Error::new(Code::LimitExceeded, message).with_hint("request less data at a time")
    }

    fn malformed_batch_error(&self) -> Error {
        Error::internal(format!("{} sent a malformed response to a batch", self.address))
    }

    /// Delivers a response to the fibers that wait for it.
    fn deliver(&self, content: Content, answer: ResponseBody<'_>) {
        match (content, self.result_of(answer)) {
            (Content::Call(key), result) => {
                if let Some(wait) = self.waits.borrow_mut().get_mut(key) {
                    settle(wait, result.map(<[u8]>::to_vec));
                }
            }
            (Content::Batch(keys), Ok(value)) => match batch::split_results(value) {
                Ok(answers) if (keys.len()..=keys.len() + 1).contains(&answers.len()) => {
                    answers
                        .get(keys.len())
                        .and_then(|it| batch::read_clock(it).ok())
                        .into_iter()
                        .for_each(logical_clock::observe);
                    let mut waits = self.waits.borrow_mut();
                    for (key, answer) in keys.iter().zip(answers) {
                        if let Some(wait) = waits.get_mut(*key) {
                            settle(wait, Ok(answer.to_vec()));
                        }
                    }
                }
                _ => {
                    self.settle_all(&keys, &CallError::after_send(self.malformed_batch_error()));
                }
            },
            (Content::Batch(keys), Err(failure)) => self.settle_all(&keys, &failure),
        }
    }

    /// Returns the values of a response, or its error in either form.
    fn result_of<'a>(&self, answer: ResponseBody<'a>) -> Result<&'a [u8], CallError> {
        match answer {
            ResponseBody::Values(values) => match wire::failure::decode(values) {
                Ok(None) => Ok(values),
                Ok(Some(error)) => Err(CallError::from_response(error)),
                Err(cause) => Err(CallError::after_send(self.unreadable(&cause))),
            },
            ResponseBody::Error(number, text) => Err(CallError::from_response(from_wire(number, &text))),
        }
    }
}

impl Content {
    fn keys(&self) -> &[Key] {
        match self {
            Content::Call(key) => std::slice::from_ref(key),
            Content::Batch(keys) => keys,
        }
    }
}

fn cancelled() -> Error {
    Error::new(Code::Cancelled, "the fiber was cancelled while waiting for another instance")
}

/// Sets a waiting call's outcome, unless it already has one, and wakes its fiber.
fn settle(wait: &mut PendingCall, outcome: Outcome) {
    if wait.outcome.is_none() {
        wait.outcome = Some(outcome);
        wait.waiter.wake();
    }
}

impl ExpiringCalls for Link {
    fn expire(&self) -> Deadline {
        let mut next = Deadline::NEVER;
        for wait in self.waits.borrow_mut().iter_mut().filter(|wait| wait.outcome.is_none()) {
            if wait.deadline.has_passed() {
                let error = Error::new(Code::Timeout, format!("{} did not answer in time", self.address));
                settle(wait, Err(CallError::after_send(error)));
            } else {
                next = next.min(wait.deadline);
            }
        }
        next
    }
}
