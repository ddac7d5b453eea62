//! Runs transactions on picodata or PostgreSQL as pgbench does: one thread serves all connections, and each connection
//! sends BEGIN, the statements and COMMIT one at a time.
//!
//! The setting `text` has the statements, separated by semicolons. They share the parameters of `statement`, which are
//! drawn once for each transaction. The caller gets the same two lines as from `sql`. Any error ends the run.

use crate::socket::Pipeline;
use crate::statement::Statement;
use crate::{Settings, iproto, load, network_error, postgres, sql, usage_error};
use model::Result;
use model::msgpack::{Reader, write_array_len, write_map_len, write_str, write_uint};
use std::time::{Duration, Instant};

const WARM_UP: Duration = Duration::from_millis(200);

/// A statement with its own numbering of parameters, and their positions among those of the transaction.
struct Step {
    text: String,
    parameters: Vec<usize>,
}

impl Step {
    fn new(text: &str) -> Result<Self> {
        let mut pieces = text.trim().split('$');
        let mut step = Self { text: pieces.next().unwrap_or_default().to_owned(), parameters: Vec::new() };
        for piece in pieces {
            let rest = piece.trim_start_matches(|c: char| c.is_ascii_digit());
            let position = piece[..piece.len() - rest.len()].parse::<usize>().ok().and_then(|n| n.checked_sub(1));
            step.parameters.push(position.ok_or_else(|| usage_error("a parameter must be $1, $2, ..."))?);
            step.text += &format!("${}{rest}", step.parameters.len());
        }
        Ok(step)
    }
}

trait Session: Sized {
    type Connection: Pipeline;

    fn start(address: &str, steps: &[Step], settings: &Settings) -> Result<Self>;

    fn connection(&mut self) -> &mut Self::Connection;

    /// Buffers the step with this number. The response to the previous one has arrived.
    fn send(&mut self, number: usize, step: &Step, values: &[u64]) -> Result<()>;
}

struct PicodataSession {
    connection: iproto::Connection,
    handle: String,
}

impl Session for PicodataSession {
    type Connection = iproto::Connection;

    fn start(address: &str, _: &[Step], settings: &Settings) -> Result<Self> {
        Ok(Self { connection: load::connect(address, settings)?, handle: String::new() })
    }

    fn connection(&mut self) -> &mut Self::Connection {
        &mut self.connection
    }

    fn send(&mut self, number: usize, step: &Step, values: &[u64]) -> Result<()> {
        if number == 1 {
            self.handle = read_handle(self.connection.last_body())?.to_owned();
        }
        self.connection.call(0, "picodata.sql", |out| {
            write_array_len(out, if number == 0 { 2 } else { 3 });
            write_str(out, &step.text);
            write_array_len(out, values.len());
            values.iter().for_each(|value| write_uint(out, *value));
            if number > 0 {
                write_map_len(out, 1);
                write_str(out, "transaction");
                write_str(out, &self.handle);
            }
        });
        Ok(())
    }
}

/// Returns the handle in the body of the response to BEGIN.
fn read_handle(body: &[u8]) -> Result<&str> {
    let mut reader = Reader::new(body);
    reader.map_len().and_then(|_| reader.uint()).and_then(|_| reader.array_len())?;
    for _ in 0..reader.map_len()? {
        if reader.str()? == "transaction" {
            return reader.str();
        }
        reader.skip()?;
    }
    Err(usage_error("BEGIN has returned no handle"))
}

impl Session for postgres::Connection {
    type Connection = Self;

    fn start(address: &str, steps: &[Step], settings: &Settings) -> Result<Self> {
        let mut connection = Self::open(address, settings)?;
        steps.iter().enumerate().try_for_each(|(number, step)| connection.prepare(number, &step.text))?;
        Ok(connection)
    }

    fn connection(&mut self) -> &mut Self {
        self
    }

    fn send(&mut self, number: usize, _: &Step, values: &[u64]) -> Result<()> {
        self.execute(0, number, values);
        Ok(())
    }
}

/// A session within a transaction.
struct Client<S> {
    session: S,
    /// The number of the step in flight, and when it was sent.
    step: usize,
    sent_at: Instant,
    values: Vec<u64>,
}

struct Workload {
    steps: Vec<Step>,
    statement: Statement,
    /// The number of the next transaction.
    next: u64,
}

impl Workload {
    fn send<S: Session>(&mut self, client: &mut Client<S>, number: usize) -> Result<()> {
        if number == 0 {
            client.values = self.statement.values(self.next);
            self.next += 1;
        }
        let value = |at: &usize| client.values.get(*at).copied().ok_or_else(|| usage_error("too few values"));
        let values = self.steps[number].parameters.iter().map(value).collect::<Result<Vec<_>>>()?;
        (client.step, client.sent_at) = (number, Instant::now());
        client.session.send(number, &self.steps[number], &values)?;
        client.session.connection().socket().flush()
    }

    /// Begins transactions for some time, and returns the latency of each COMMIT in nanoseconds.
    fn drive<S: Session>(&mut self, clients: &mut [Client<S>], duration: Duration) -> Result<Vec<u64>> {
        let (started, mut latencies_ns, mut watched) = (Instant::now(), Vec::new(), Vec::new());
        for client in clients.iter_mut() {
            self.send(client, 0)?;
            let fd = client.session.connection().socket().descriptor();
            watched.push(libc::pollfd { fd, events: libc::POLLIN, revents: 0 });
        }
        while watched.iter().any(|it| it.fd >= 0) {
            // SAFETY: the pointer and the length are those of the vector.
            if unsafe { libc::poll(watched.as_mut_ptr(), watched.len() as libc::nfds_t, -1) } < 0 {
                return Err(network_error(std::io::Error::last_os_error()));
            }
            for (client, watched) in clients.iter_mut().zip(&mut watched).filter(|(_, it)| it.revents != 0) {
                client.session.connection().socket().fill()?;
                if client.session.connection().next_response()?.is_none() {
                    continue;
                }
                let next = (client.step + 1) % self.steps.len();
                if next == 0 {
                    latencies_ns.push(client.sent_at.elapsed().as_nanos() as u64);
                }
                if next > 0 || started.elapsed() < duration {
                    self.send(client, next)?;
                } else {
                    // `poll` ignores a negative descriptor.
                    watched.fd = -1;
                }
            }
        }
        Ok(latencies_ns)
    }
}

/// Runs the transactions on `server`, with the connections spread over the comma-separated addresses.
pub fn run(server: &str, addresses: &str, settings: &Settings) -> Result<()> {
    match server {
        "picodata" => measure::<PicodataSession>(addresses, settings),
        "postgresql" => measure::<postgres::Connection>(addresses, settings),
        _ => Err(usage_error(&format!("the server must be picodata or postgresql, not {server}"))),
    }
}

fn measure<S: Session>(addresses: &str, settings: &Settings) -> Result<()> {
    let statement = Statement::new(settings)?;
    let steps = format!("BEGIN; {}; COMMIT", statement.text).split(';').map(Step::new).collect::<Result<Vec<_>>>()?;
    let connect = |address| {
        let session = S::start(address, &steps, settings)?;
        Ok(Client { session, step: 0, sent_at: Instant::now(), values: Vec::new() })
    };
    let addresses = addresses.split(',').cycle().take(settings.number("connections", 1)?.max(1) as usize);
    let mut clients = addresses.map(connect).collect::<Result<Vec<_>>>()?;
    let mut workload = Workload { steps, statement, next: settings.number("first", 0)? };
    workload.drive(&mut clients, WARM_UP)?;
    sql::report("ready");

    let started = Instant::now();
    let mut latencies_ns = workload.drive(&mut clients, load::Limits::new(settings)?.duration)?;
    sql::report(&load::summary(&mut latencies_ns, 1, started.elapsed()));
    Ok(())
}
