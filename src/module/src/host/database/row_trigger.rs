//! A native `on_replace` trigger. It costs a few nanoseconds per row, where a Lua trigger costs microseconds.
//!
//! Tarantool's C API has no triggers, so this links a `struct trigger` into the space's own list, and reads the old and
//! the new tuple from `struct txn_stmt`. The version number is not trusted. `probe` verifies the list, and then finds
//! the other offsets by watching writes whose tuples it knows. If that fails, the caller uses a Lua trigger.

use crate::host::raw_memory::{CheckedMemory, DirectMemory, MemoryReader};
use crate::host::{Space, Transaction, Tuple, symbols};
use model::{Error, Result};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::c_int;

const WORD: usize = size_of::<usize>();
/// The offset of the list `on_replace` in `struct space`, after the privileges of 32 users and `before_replace`.
const ON_REPLACE: usize = 160;
/// `_space`, which has native triggers of Tarantool's own in every version.
const SYSTEM_SPACE: Space = Space(280);
/// How much of `struct txn` and of `struct txn_stmt` is searched.
const TXN_BYTES: usize = 512;
const STATEMENT_BYTES: usize = 48;

/// Is called for each changed row. A nonzero result refuses the write with the error that the handler has set.
pub type Handler = fn(Space, RowChange) -> c_int;

/// The statement that has fired a trigger. It is valid until the handler returns.
#[derive(Clone, Copy)]
pub struct RowChange {
    event: usize,
    layout: StatementLayout,
}

/// Leads from a trigger's event to the tuples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct StatementLayout {
    /// None where the event is the statement itself.
    transaction: Option<TransactionLayout>,
    /// The offset of the statement's space. The old and the new tuple follow it.
    space: usize,
}

/// Offsets in `struct txn`. A statement begins with the pointer to the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TransactionLayout {
    /// The offset of the pointer to the first statement.
    first: usize,
    /// The offset of the number of nested statements that are running.
    depth: usize,
    /// The offset of the array that holds, for each running statement, the statement before it or null.
    previous: usize,
}

/// A `struct trigger`, large enough for all versions: one or two list nodes, then `run`, `data` and `destroy`.
#[repr(C)]
struct Trigger {
    words: [Cell<usize>; 10],
    space: Space,
    handler: Handler,
}

type Run = unsafe extern "C" fn(*const Trigger, usize) -> c_int;

tx_local! {
    /// The position of `run` among a trigger's words, and the layout of statements, once both are verified.
    static LAYOUT: Cell<Option<(usize, StatementLayout)>> = const { Cell::new(None) };
    /// Triggers are never freed, because a fiber that has yielded in another trigger may still point to them.
    static TRIGGERS: RefCell<BTreeMap<u32, &'static Trigger>> = const { RefCell::new(BTreeMap::new()) };
    /// The event of the last write of `probe`, and the bytes that it had while the trigger ran.
    static PROBED: RefCell<(usize, Vec<u8>)> = const { RefCell::new((0, Vec::new())) };
    /// The layout that `probe` is verifying, and what it has read in the last write.
    static CANDIDATE: Cell<Option<StatementLayout>> = const { Cell::new(None) };
    static CANDIDATE_FIELDS: Cell<Option<[usize; 3]>> = const { Cell::new(None) };
}

fn checked<T: Copy + Default>(address: usize) -> Option<T> {
    // SAFETY: the reader checks the address, and only numbers are read.
    unsafe { CheckedMemory.read(address) }
}

impl Trigger {
    fn leak(space: Space, handler: Handler, run_at: usize, run: Run) -> &'static Self {
        let trigger: &'static Self = Box::leak(Box::new(Self { words: Default::default(), space, handler }));
        for node in (0..run_at).step_by(2) {
            trigger.words[node..node + 2].iter().for_each(|word| word.set(trigger.words[node].as_ptr() as usize));
        }
        trigger.words[run_at].set(run as usize);
        trigger
    }

    /// Puts the trigger first in a space's list. A list node is a pair of pointers: to the previous and the next node.
    ///
    /// # Safety
    /// `list` is the head of a list of triggers, and this one is in no list.
    unsafe fn link(&'static self, list: usize) {
        let (head, node) = (list as *mut usize, self.words[0].as_ptr() as usize);
        // SAFETY: guaranteed by the caller.
        unsafe {
            let next = head.add(1).replace(node);
            (next as *mut usize).write(node);
            self.words[0].set(list);
            self.words[1].set(next);
        }
    }

    fn is_linked(&self) -> bool {
        self.words[0].get() != self.words[0].as_ptr() as usize
    }

    /// Takes the trigger out of its lists, if it is in any. Tarantool does that itself when it drops a space.
    fn unlink(&self, run_at: usize) {
        for node in self.words[..run_at].as_chunks::<2>().0 {
            let own = node[0].as_ptr() as usize;
            let (previous, next) = (node[0].replace(own), node[1].replace(own));
            // SAFETY: the neighbours are nodes of the same list, or this node itself.
            unsafe {
                (previous as *mut usize).add(1).write(next);
                (next as *mut usize).write(previous);
            }
        }
    }
}

impl RowChange {
    /// The old and the new tuple.
    pub fn tuples(self) -> (Option<Tuple>, Option<Tuple>) {
        // SAFETY: `probe` has verified the layout, and the statement keeps its tuples alive while its triggers run.
        unsafe {
            let [_, old, new] = self.layout.fields(&DirectMemory, self.event).unwrap_or_default();
            (Tuple::from_ptr(old as *mut _), Tuple::from_ptr(new as *mut _))
        }
    }
}

impl StatementLayout {
    /// Reads the pointers to the space, the old and the new tuple.
    ///
    /// # Safety
    /// The layout is right for the event, unless the reader checks addresses.
    unsafe fn fields(self, memory: &impl MemoryReader, event: usize) -> Option<[usize; 3]> {
        // SAFETY: guaranteed by the caller.
        unsafe {
            let statement = match self.transaction {
                Some(TransactionLayout { first, depth, previous }) => {
                    let level = usize::from(memory.read::<u8>(event + depth)?).checked_sub(1)?;
                    let previous: usize = memory.read(event + previous + level * WORD)?;
                    memory.read(if previous == 0 { event + first } else { previous })?
                }
                None => event,
            };
            memory.read(statement.checked_add(self.space)?)
        }
    }
}

unsafe extern "C" fn run_handler(trigger: *const Trigger, event: usize) -> c_int {
    // SAFETY: Tarantool passes the trigger that it has found in its list, which is one of ours.
    let trigger = unsafe { &*trigger };
    LAYOUT.get().map_or(0, |(_, layout)| (trigger.handler)(trigger.space, RowChange { event, layout }))
}

unsafe extern "C" fn run_probe(_: *const Trigger, event: usize) -> c_int {
    let words = (0..TXN_BYTES).step_by(WORD).map_while(|at| checked::<[u8; WORD]>(event + at));
    PROBED.set((event, words.flatten().collect()));
    // SAFETY: the reader checks addresses.
    CANDIDATE_FIELDS.set(CANDIDATE.get().and_then(|layout| unsafe { layout.fields(&CheckedMemory, event) }));
    0
}

/// Returns the head of a space's list `on_replace`, if the memory there looks like one.
fn list_of(space: Space) -> Option<usize> {
    let head = symbols::space_by_id(space.0)? + ON_REPLACE;
    let [previous, next] = checked::<[usize; 2]>(head)?;
    (checked(previous.checked_add(WORD)?) == Some(head) && checked(next) == Some(head)).then_some(head)
}

/// Finds the position of `run` in one of Tarantool's own triggers. Newer versions have a second list node before it,
/// whose two pointers are equal while the trigger does not run.
fn position_of_run() -> Option<usize> {
    let head = list_of(SYSTEM_SPACE)?;
    let words: [usize; 5] = checked(checked(head).filter(|last| *last != head)?)?;
    let at = if words[2] == words[3] { 4 } else { 2 };
    symbols::is_in_executable(words[at]).then_some(at)
}

/// Finds the layout from the third of three statements of a running transaction, whose fields are known.
fn find_layout(fields: [usize; 3]) -> Option<StatementLayout> {
    let (event, during) = PROBED.take();
    let space_in = |statement: usize| {
        (0..STATEMENT_BYTES).step_by(WORD).find(|at| statement.checked_add(*at).and_then(checked) == Some(fields))
    };
    if let Some(space) = space_in(event) {
        return Some(StatementLayout { transaction: None, space });
    }
    let words = || during.as_chunks().0.iter().enumerate().map(|(at, word)| (at * WORD, usize::from_ne_bytes(*word)));
    words().skip(1).find_map(|(previous, second)| {
        let space = space_in(checked(second)?)?;
        let (first, _) = words().find(|(_, word)| checked(*word) == Some(second))?;
        // The depth is just before the array. It was 1 in the trigger, and is 0 between statements.
        let is_depth = |at: &usize| during[*at] == 1 && checked::<u8>(event + at) == Some(0);
        let depth = (previous - WORD..previous).find(is_depth)?;
        Some(StatementLayout { transaction: Some(TransactionLayout { first, depth, previous }), space })
    })
}

/// Finds out whether native triggers work in this Tarantool. `replace` writes a new version of one row of a memtx
/// space, which is rolled back. Does not yield.
///
/// Errors: any Tarantool error; `Internal` when the structures are not as expected.
pub fn probe(space: Space, replace: impl Fn() -> Result<Option<Tuple>>) -> Result<()> {
    let unknown = || Error::internal("the structures of this Tarantool are not as expected");
    let (run_at, list) = position_of_run().zip(list_of(space)).ok_or_else(unknown)?;
    let trigger = Trigger::leak(space, |_, _| 0, run_at, run_probe);
    let write = || replace().map(|tuple| tuple.map_or(0, |tuple| tuple.as_ptr() as usize));
    let find_and_verify = || {
        let (transaction, _, old, new) = (Transaction::begin()?, write()?, write()?, write()?);
        let layout = find_layout([list - ON_REPLACE, old, new]).ok_or_else(unknown)?;
        drop(transaction);
        CANDIDATE.set(Some(layout));
        let _rolled_back = Transaction::begin()?;
        for _ in 0..2 {
            let (new, [owner, _, found]) = (write()?, CANDIDATE_FIELDS.take().ok_or_else(unknown)?);
            (found == new && owner == list - ON_REPLACE).then_some(()).ok_or_else(unknown)?;
        }
        Ok(layout)
    };
    // SAFETY: `list_of` has verified the list, and the trigger is new.
    unsafe { trigger.link(list) };
    let layout: Result<StatementLayout> = find_and_verify();
    trigger.unlink(run_at);
    layout.map(|layout| LAYOUT.set(Some((run_at, layout))))
}

/// Whether `probe` has succeeded.
pub fn is_available() -> bool {
    LAYOUT.get().is_some()
}

/// Sets the trigger on a space. It follows the space through ALTER and TRUNCATE. Returns false if there is no space.
pub fn add(space: Space, handler: Handler) -> bool {
    let (Some((run_at, _)), Some(address)) = (LAYOUT.get(), symbols::space_by_id(space.0)) else { return false };
    let new = || Trigger::leak(space, handler, run_at, run_handler);
    let trigger = TRIGGERS.with_borrow_mut(|triggers| *triggers.entry(space.0).or_insert_with(new));
    if !trigger.is_linked() {
        // SAFETY: `probe` has verified the offset of the list.
        unsafe { trigger.link(address + ON_REPLACE) };
    }
    true
}

/// Removes the trigger from a space, if that is safe. The handler must tolerate further calls.
pub fn remove(space: Space) {
    let (Some((run_at, _)), Some(trigger)) = (LAYOUT.get(), TRIGGERS.with_borrow(|all| all.get(&space.0).copied()))
    else {
        return;
    };
    // Without a second list node, a fiber that has yielded in the preceding trigger goes on with this one's pointers.
    let is_first = symbols::space_by_id(space.0).is_some_and(|address| trigger.words[0].get() == address + ON_REPLACE);
    if run_at > 2 || is_first {
        trigger.unlink(run_at);
    }
}
