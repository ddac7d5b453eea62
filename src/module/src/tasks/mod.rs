//! Runs background tasks using box, fibers and connections. Their rules are in the crate `tasks`.
//!
//! | where | | |
//! |---|---|---|
//! | any instance | `functions`, `admin` | `picodata.task.*`, `picodata.schedule.*` |
//! | | `long_poll`, `compute`, `report` | workers wait here for the masters; the `compute` of roles is such a worker |
//! | a master | `master`, `loader` | its in-memory state, and loading it from the rows |
//! | | `batch` | many jobs in one transaction |
//! | | `requests`, `waiting` | requests and waits of other instances |
//! | | `dispatcher` | starts due work: `runner`, `timers`, `outbox`, `timetable` |
//! | | `handler` | a handler within a job |
//! | | `journal`, `monitoring` | log lines about failures; the metrics of queues |

pub mod admin;
mod batch;
pub mod compute;
mod dispatcher;
pub mod functions;
mod handler;
mod journal;
mod loader;
mod long_poll;
mod master;
pub mod monitoring;
mod outbox;
mod report;
pub mod requests;
mod runner;
mod timers;
mod timetable;
pub mod waiting;

use crate::host::{Deadline, fiber};
use crate::node::Node;
use crate::roles;
use crate::storage;
use model::Result;
use tasks::Worker;

pub fn start(node: &'static Node) -> Result<()> {
    let master = master::open(node)?;
    let pool = compute::start(node)?;
    for event in [&storage::get()?.reassigned, roles::change_event()?] {
        // The loop yields only in `wait`, so it misses no notification.
        fiber::spawn("pico_task_news", move || {
            while !fiber::is_cancelled() {
                master.sync_with_catalog();
                long_poll::wake_one_per_kind();
                pool.changed.notify_all();
                event.wait(Deadline::NEVER);
            }
        })?;
    }
    crate::storage::transactions::commit::set_task_observer(master::on_committed_task_row);
    fiber::spawn("pico_task_loader", move || loader::run(master))?;
    fiber::spawn("pico_tasks", move || dispatcher::run(master)).map(drop)
}

/// Wakes the master and the waiting workers after the shutdown phase has changed.
pub fn wake() {
    _ = master::get().inspect(|master| master.notify_workers());
    long_poll::wake_all();
}

/// Returns the worker identity of this process: its instance name and incarnation.
fn as_worker(node: &Node) -> Worker {
    Worker { name: node.me.name.to_string(), incarnation: Some(node.status.incarnation.get()) }
}
