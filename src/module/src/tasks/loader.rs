//! Reads the rows of buckets that this instance has begun to write into its agenda, in slices.

use super::compute;
use super::master::{self, Master};
use crate::host::{IteratorKind, Space, clock, fiber};
use crate::replication::acks;
use model::Result;
use tasks::{State, Task};

const SLICE_NS: u64 = 2_000_000;
const RETRY_S: f64 = 0.1;

pub fn run(master: &'static Master) {
    while !fiber::is_cancelled() {
        master.unread.wait();
        while master.agenda.borrow().next_unread().is_some() && !fiber::is_cancelled() {
            if let Err(error) = load(master) {
                log::debug!("tasks: they are read again: {error}");
                fiber::sleep(RETRY_S);
                master.doubt();
            }
            fiber::sleep_zero();
        }
    }
}

fn load(master: &Master) -> Result<()> {
    let due = read_slice(master)?;
    acks::settle()?;
    due.iter().for_each(|task| master.agenda.borrow_mut().offer(task));
    master.announce();
    Ok(())
}

/// Returns the tasks that can begin at once.
fn read_slice(master: &Master) -> Result<Vec<Task>> {
    let (table, (offset, _)) = (master::table()?, master.buckets.get());
    let (space, until_ns) = (Space(table.layout.table.id), clock::precise_ns() + SLICE_NS);
    let (state, mut agenda, mut due) = (master.node.state(), master.agenda.borrow_mut(), Vec::new());
    while let Some((bucket, behind)) = agenda.next_unread().filter(|_| clock::precise_ns() < until_ns) {
        let mut bytes = Vec::new();
        master::write_key(&mut bytes, offset + bucket, behind);
        let mut rows = space.iterate(0, IteratorKind::Gt, &bytes)?;
        while clock::precise_ns() < until_ns {
            bytes.clear();
            let row = rows.copy_next(&mut bytes)?.then(|| Task::from_tuple(&bytes)).transpose()?;
            let row = row.filter(|task| task.bucket == offset + bucket);
            if let Some(hidden) = row.as_ref().filter(|_| !table.layout.shows(&bytes)) {
                agenda.skip(bucket, hidden.id());
                continue;
            }
            agenda.load(bucket, row.as_ref());
            let Some(task) = row else { break };
            let is_orphan = || task.holder().is_some_and(|worker| master::is_gone(&state, &worker));
            match task.state {
                State::Waiting if task.at_us == 0 => due.push(task),
                State::Running if is_orphan() => agenda.timers.set(0, task.id()),
                // The previous master may not have told its worker. If the mark is lost yet, the attempt is only repeated.
                State::Running if task.is_cancelling() => compute::request_stop(master.node, &task),
                // Its schedule may be gone.
                State::Cursor => agenda.timers.set(0, task.id()),
                _ => {}
            }
        }
    }
    Ok(due)
}
