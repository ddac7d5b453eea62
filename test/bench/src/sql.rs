//! Sends an SQL statement to picodata or PostgreSQL over several connections, each on its own thread.
//!
//! The caller measures the servers' CPU time, which must exclude connecting and warming up, and a PostgreSQL backend
//! exits with its connection. So the generator prints `ready` after the warm-up and the summary after the run, and
//! after each it waits for a line on standard input, or for its end.

use crate::load::{self, Limits};
use crate::socket::Pipeline;
use crate::statement::Statement;
use crate::{Settings, iproto, postgres, usage_error};
use model::Result;
use model::msgpack::{write_array_len, write_str, write_uint};
use std::time::{Duration, Instant};

/// PostgreSQL plans a prepared statement five times before it considers a generic plan.
const WARM_UP_ROUNDS: u64 = 10;
/// Ends the warm-up of a slow statement early.
const WARM_UP_MAX: Duration = Duration::from_millis(200);

/// A connection that runs a statement.
trait Session: Pipeline + Send + Sized {
    fn start(address: &str, statement: &Statement, settings: &Settings) -> Result<Self>;

    /// Buffers request `n` of the statement under the given id.
    fn send(&mut self, id: u64, statement: &Statement, n: u64);
}

impl Session for iproto::Connection {
    fn start(address: &str, _: &Statement, settings: &Settings) -> Result<Self> {
        load::connect(address, settings)
    }

    fn send(&mut self, id: u64, statement: &Statement, n: u64) {
        self.call(id, "picodata.sql", |out| {
            if statement.uses_literals {
                write_array_len(out, 1);
                write_str(out, &statement.with_literals(n));
            } else {
                let values = statement.values(n);
                write_array_len(out, 2);
                write_str(out, &statement.text);
                write_array_len(out, values.len());
                values.into_iter().for_each(|value| write_uint(out, value));
            }
        });
    }
}

impl Session for postgres::Connection {
    fn start(address: &str, statement: &Statement, settings: &Settings) -> Result<Self> {
        let mut connection = Self::open(address, settings)?;
        if !statement.uses_literals {
            connection.prepare(0, &statement.text)?;
        }
        Ok(connection)
    }

    fn send(&mut self, id: u64, statement: &Statement, n: u64) {
        if statement.uses_literals {
            self.query(id, &statement.with_literals(n));
        } else {
            self.execute(id, 0, &statement.values(n));
        }
    }
}

/// Runs the statement on `server`, with the connections spread over the comma-separated addresses.
pub fn run(server: &str, addresses: &str, settings: &Settings) -> Result<()> {
    match server {
        "picodata" => measure::<iproto::Connection>(addresses, settings),
        "postgresql" => measure::<postgres::Connection>(addresses, settings),
        _ => Err(usage_error(&format!("the server must be picodata or postgresql, not {server}"))),
    }
}

fn measure<S: Session>(addresses: &str, settings: &Settings) -> Result<()> {
    let (statement, limits) = (Statement::new(settings)?, Limits::new(settings)?);
    let addresses = addresses.split(',').cycle().take(settings.number("connections", 1)?.max(1) as usize);
    let mut sessions = addresses.map(|address| S::start(address, &statement, settings)).collect::<Result<Vec<_>>>()?;

    let first = settings.number("first", 0)?;
    let warm_up = Limits { duration: WARM_UP_MAX, requests: WARM_UP_ROUNDS * limits.in_flight, ..limits };
    drive_all(&mut sessions, &statement, warm_up, first)?;
    report("ready");

    let first = first + warm_up.requests * sessions.len() as u64;
    let started = Instant::now();
    let mut latencies_ns = drive_all(&mut sessions, &statement, limits, first)?;
    report(&load::summary(&mut latencies_ns, 1, started.elapsed()));
    Ok(())
}

/// Loads all sessions at once, and returns their latencies. Requests get distinct numbers from `first` on.
fn drive_all<S: Session>(sessions: &mut [S], statement: &Statement, limits: Limits, first: u64) -> Result<Vec<u64>> {
    let count = sessions.len() as u64;
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (session, start) in sessions.iter_mut().zip(first..) {
            let send = move |session: &mut S, id: u64| session.send(id, statement, start + id * count);
            threads.push(scope.spawn(move || load::drive(session, limits, send)));
        }
        let mut latencies_ns = Vec::new();
        for thread in threads {
            latencies_ns.extend(thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
        }
        Ok(latencies_ns)
    })
}

/// Prints a line, and waits until the caller has read the servers' CPU time.
pub fn report(line: &str) {
    println!("{line}");
    // A read error means that no caller is waiting.
    let _ = std::io::stdin().read_line(&mut String::new());
}
