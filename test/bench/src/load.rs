//! Keeps a fixed number of requests in flight for a given time, and summarizes throughput and latency.

use crate::Settings;
use crate::iproto::Connection;
use crate::operation::Operation;
use crate::socket::Pipeline;
use model::Result;
use std::time::{Duration, Instant};

/// The load on one connection. Sending stops at `duration` or at `requests`, whichever comes first.
#[derive(Clone, Copy)]
pub struct Limits {
    pub in_flight: u64,
    pub duration: Duration,
    pub requests: u64,
}

impl Limits {
    pub fn new(settings: &Settings) -> Result<Self> {
        Ok(Self {
            in_flight: settings.number("in_flight", 1)?.max(1),
            duration: Duration::from_millis(settings.number("milliseconds", 5000)?),
            requests: settings.number("requests", u64::MAX)?,
        })
    }
}

/// Runs the operation and returns its `summary`.
pub fn run(address: &str, operation: Operation, settings: &Settings) -> Result<String> {
    let limits = Limits::new(settings)?;
    let mut connection = connect(address, settings)?;
    let started = Instant::now();
    let mut latencies_ns = drive(&mut connection, limits, |connection, n| operation.send(connection, n))?;
    Ok(summary(&mut latencies_ns, operation.rows(), started.elapsed()))
}

/// Connects to an instance, and logs in if the settings have `login`.
pub fn connect(address: &str, settings: &Settings) -> Result<Connection> {
    let mut connection = Connection::open(address)?;
    if let Some((user, password)) = settings.text("login", "").split_once(':') {
        connection.log_in(user, password)?;
    }
    Ok(connection)
}

/// Calls `send` to buffer the requests with the ids 0, 1, ..., and returns their latencies in nanoseconds.
pub fn drive<C: Pipeline>(connection: &mut C, limits: Limits, send: impl Fn(&mut C, u64)) -> Result<Vec<u64>> {
    let Limits { in_flight, duration, requests } = limits;
    let mut latencies_ns: Vec<u64> = Vec::new();
    // The send times of the requests in flight, by slot. Responses arrive in any order.
    let mut sent_at: Vec<Instant> = Vec::new();
    let mut slot_of = std::collections::HashMap::with_capacity(in_flight as usize);
    let mut free: Vec<usize> = (0..in_flight as usize).rev().collect();
    let started = Instant::now();
    sent_at.resize(in_flight as usize, started);
    let mut next = 0;
    loop {
        let now = Instant::now();
        let sending = now - started < duration;
        while sending && next < requests {
            let Some(slot) = free.pop() else { break };
            sent_at[slot] = now;
            slot_of.insert(next, slot);
            send(connection, next);
            next += 1;
        }
        connection.socket().flush()?;
        if slot_of.is_empty() {
            break;
        }
        connection.socket().fill()?;
        let now = Instant::now();
        while let Some(sync) = connection.next_response()? {
            if let Some(slot) = slot_of.remove(&sync) {
                latencies_ns.push((now - sent_at[slot]).as_nanos() as u64);
                free.push(slot);
            }
        }
    }
    Ok(latencies_ns)
}

/// Returns a line of JSON: operations, rows, seconds, percentiles in microseconds.
pub fn summary(latencies_ns: &mut [u64], rows: u64, elapsed: Duration) -> String {
    latencies_ns.sort_unstable();
    let percentile_us = |percent: usize| {
        let at = (latencies_ns.len() * percent / 100).min(latencies_ns.len().saturating_sub(1));
        latencies_ns.get(at).map_or(0.0, |ns| *ns as f64 / 1000.0)
    };
    let (operations, seconds) = (latencies_ns.len(), elapsed.as_secs_f64());
    format!(
        r#"{{"operations": {operations}, "rows": {}, "seconds": {seconds:.3}, "p50_us": {:.1}, "p99_us": {:.1}}}"#,
        operations as u64 * rows,
        percentile_us(50),
        percentile_us(99),
    )
}
