//! Pools of fibers that run other threads' requests that may yield. Fibers are reused while there is work.

use crate::host::clock::Deadline;
use crate::host::fiber::{self, Event, WaitOutcome};
use model::Result;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;

/// An idle fiber exits after this time.
const IDLE_MS: u64 = 5_000;

pub type Job = Box<dyn FnOnce()>;

#[derive(Clone, Copy)]
pub enum Pool {
    /// The fibers that run the requests of worker threads.
    Workers,
    /// For the statements of clients. They wait for worker threads and for each other's locks, so they must neither take
    /// the fibers that those need, nor queue behind each other. The limit on connections bounds their number.
    Clients,
    /// For calls that wait for the rows of fragments. Those may need the first pool, or further such calls, on this
    /// instance too. So a call must never queue: `on_tx_fiber_for_fragment` refuses too many.
    Fragments,
}

struct Fibers {
    jobs: RefCell<VecDeque<Job>>,
    work: Event,
    running: Cell<usize>,
    idle: Cell<usize>,
}

tx_local! {
    static POOLS: RefCell<[Option<Rc<Fibers>>; 3]> = const { RefCell::new([None, None, None]) };
}

impl Pool {
    /// The name of the pool's fibers, and their maximum number. Further jobs wait for a free fiber.
    fn name_and_fibers_max(self) -> (&'static str, usize) {
        match self {
            Self::Workers => ("pico_bridge", 512),
            Self::Fragments => ("pico_fragment", usize::MAX),
            Self::Clients => ("pico_statement", usize::MAX),
        }
    }

    fn fibers(self) -> Result<Rc<Fibers>> {
        POOLS.with_borrow_mut(|pools| {
            let slot = &mut pools[self as usize];
            if let Some(fibers) = slot {
                return Ok(Rc::clone(fibers));
            }
            let fibers = Rc::new(Fibers {
                jobs: RefCell::default(),
                work: Event::new()?,
                running: Cell::new(0),
                idle: Cell::new(0),
            });
            Ok(Rc::clone(slot.insert(fibers)))
        })
    }

    /// Queues `job` to run in a fiber. The callers limit the number of jobs. If no fiber can be allocated, the job is
    /// dropped, which its sender notices.
    pub fn submit(self, job: Job) {
        let (name, fibers_max) = self.name_and_fibers_max();
        let fibers = match self.fibers() {
            Ok(fibers) => fibers,
            Err(error) => return log::error!("no fiber for another thread's request: {error}"),
        };
        fibers.jobs.borrow_mut().push_back(job);
        if fibers.jobs.borrow().len() <= fibers.idle.get() {
            return fibers.work.notify_one();
        }
        if fibers.running.get() < fibers_max {
            let worker = Rc::clone(&fibers);
            match fiber::spawn(name, move || worker.work()) {
                Ok(_) => fibers.running.set(fibers.running.get() + 1),
                Err(error) if fibers.running.get() == 0 => {
                    log::error!("no fiber for another thread's request: {error}");
                    fibers.jobs.borrow_mut().clear();
                }
                // No fiber could be started, but a running one will pick the job up.
                Err(_) => {}
            }
        }
    }
}

impl Fibers {
    fn work(&self) {
        loop {
            self.run_jobs();
            self.idle.set(self.idle.get() + 1);
            let outcome = self.work.wait(Deadline::after_ms(IDLE_MS));
            self.idle.set(self.idle.get() - 1);
            // A fiber stays even if another one has taken the job for which it was woken.
            if outcome != WaitOutcome::Woken && self.jobs.borrow().is_empty() {
                break;
            }
        }
        self.running.set(self.running.get() - 1);
    }

    fn run_jobs(&self) {
        loop {
            let job = self.jobs.borrow_mut().pop_front();
            let Some(job) = job else { return };
            // The job catches its own panics.
            job();
        }
    }
}
