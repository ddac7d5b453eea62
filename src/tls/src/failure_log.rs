//! Counts failed handshakes, and logs each cause once in a while: instances retry several times a second.

use std::collections::HashSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The period in which each distinct line is logged once, and the number of lines in it.
const PERIOD: Duration = Duration::from_secs(60);
const LINES_MAX: usize = 100;

#[derive(Default)]
pub struct FailureLog(Mutex<State>);

#[derive(Default)]
struct State {
    count: u64,
    period_start: Option<Instant>,
    logged: HashSet<String>,
}

impl FailureLog {
    pub fn record(&self, line: String) {
        let mut state = self.state();
        state.count += 1;
        if state.period_start.is_none_or(|start| start.elapsed() >= PERIOD) {
            (state.period_start, state.logged) = (Some(Instant::now()), HashSet::new());
        }
        if state.logged.len() < LINES_MAX && !state.logged.contains(&line) {
            log::warn!("tls: {line}");
            state.logged.insert(line);
        }
    }

    pub fn count(&self) -> u64 {
        self.state().count
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
