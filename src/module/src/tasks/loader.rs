//! Loads task rows into the task index, in slices, for buckets that have become writable on this instance.

use super::compute;
use super::master::{self, TaskMaster};
use crate::host::{IteratorKind, Space, clock, fiber};
use crate::replication::acks;
use model::Result;
use tasks::{Task, TaskState};

const SLICE_NS: u64 = 2_000_000;
const RETRY_S: f64 = 0.1;

pub fn run(master: &'static TaskMaster) {
    while !fiber::is_cancelled() {
        master.unread.wait();
        while master.index.borrow().next_load_position().is_some() && !fiber::is_cancelled() {
            if let Err(error) = load(master) {
                log::debug!("tasks: loading is restarted: {error}");
                fiber::sleep(RETRY_S);
                master.reload_index();
            }
            fiber::sleep_zero();
        }
    }
}

fn load(master: &TaskMaster) -> Result<()> {
    let due = read_slice(master)?;
    acks::await_visible_rows_replicated()?;
    due.iter().for_each(|task| master.index.borrow_mut().mark_runnable(task));
    master.notify_workers();
    Ok(())
}

/// Loads one slice of rows; returns the tasks that can start at once.
fn read_slice(master: &TaskMaster) -> Result<Vec<Task>> {
    let (table, (offset, _)) = (master::task_table_route()?, master.buckets.get());
    let (space, until_ns) = (Space(table.layout.table.id), clock::precise_ns() + SLICE_NS);
    let (state, mut index, mut due) = (master.node.state(), master.index.borrow_mut(), Vec::new());
    while let Some((bucket, after)) = index.next_load_position().filter(|_| clock::precise_ns() < until_ns) {
        let mut bytes = Vec::new();
        master::write_key(&mut bytes, offset + bucket, after);
        let mut rows = space.iterate(0, IteratorKind::Gt, &bytes)?;
        while clock::precise_ns() < until_ns {
            bytes.clear();
            let row = rows.copy_next(&mut bytes)?.then(|| Task::from_tuple(&bytes)).transpose()?;
            let row = row.filter(|task| task.bucket == offset + bucket);
            if let Some(hidden) = row.as_ref().filter(|_| !table.layout.is_visible(&bytes)) {
                index.advance_load_position(bucket, hidden.id());
                continue;
            }
            index.load_next_row(bucket, row.as_ref());
            let Some(task) = row else { break };
            let is_orphan = || task.token_holder().is_some_and(|worker| master::is_worker_dead(&state, &worker));
            match task.state {
                TaskState::Waiting if task.at_us == 0 => due.push(task),
                TaskState::Running if is_orphan() => index.timers.set(0, task.id()),
                // Repeat the stop request, which the previous master may not have sent. If a failover later loses the
                // cancellation, the task just runs again.
                TaskState::Running if task.is_cancelling() => compute::request_stop(master.node, &task),
                // Check a schedule's cursor row at once, because the schedule may have been dropped.
                TaskState::Cursor => index.timers.set(0, task.id()),
                _ => {}
            }
        }
    }
    Ok(due)
}
