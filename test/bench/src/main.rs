//! A load generator: it keeps a number of requests in flight on each of its connections.
//!
//! It takes an address, an operation and a duration, and prints one line of JSON with the rate and the latencies. It
//! measures only from the outside; the benchmarks in test/cluster/bench start the servers and read their CPU time.
//!
//!     picodata-bench load ADDRESS OPERATION in_flight=32 milliseconds=500 keys=1000 [table=kv] [space=512] [first=1]
//!     picodata-bench load ADDRESS call function=NAME arguments=HEX[,HEX...] [login=USER:PASSWORD]
//!     picodata-bench sql picodata|postgresql ADDRESS[,ADDRESS...] text=SQL values=1000,+99 connections=8 [literals=1]
//!     picodata-bench transaction picodata|postgresql ADDRESS[,ADDRESS...] text=SQL;SQL values=1000 connections=8
//!     picodata-bench ping ADDRESS          until standard input ends: the longest wait of a ping sent each millisecond
//!
//! The server `postgresql` may also be picodata's PostgreSQL port, with `pg_login=USER:PASSWORD`.
//! IPROTO uses TLS if PICODATA_TLS_CA names the file of a CA.

mod iproto;
mod load;
mod operation;
mod ping;
mod postgres;
mod scram;
mod socket;
mod sql;
mod statement;
mod transaction;

use model::{Code, Error, Result};
use std::collections::BTreeMap;

fn main() {
    let words: Vec<String> = std::env::args().skip(1).collect();
    if let Err(error) = run(&words) {
        eprintln!("picodata-bench: {error}");
        std::process::exit(1);
    }
}

fn run(words: &[String]) -> Result<()> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["load", address, operation, settings @ ..] => {
            let settings = Settings::read(settings)?;
            println!("{}", load::run(address, operation::Operation::new(operation, &settings)?, &settings)?);
        }
        ["sql", server, addresses, settings @ ..] => sql::run(server, addresses, &Settings::read(settings)?)?,
        ["transaction", server, addresses, settings @ ..] => {
            transaction::run(server, addresses, &Settings::read(settings)?)?;
        }
        ["ping", address] => println!("{}", ping::run(address)?),
        _ => {
            let usage =
                "load ADDRESS OPERATION name=value..., sql|transaction SERVER ADDRESSES name=value..., ping ADDRESS";
            return Err(usage_error(usage));
        }
    }
    Ok(())
}

/// The `name=value` arguments of the command line.
pub struct Settings(BTreeMap<String, String>);

impl Settings {
    fn read(words: &[&str]) -> Result<Self> {
        let pair = |word: &&str| {
            let (name, value) =
                word.split_once('=').ok_or_else(|| usage_error("a setting must have the form name=value"))?;
            Ok((name.to_owned(), value.to_owned()))
        };
        words.iter().map(pair).collect::<Result<_>>().map(Self)
    }

    pub fn text(&self, name: &str, default: &str) -> String {
        self.0.get(name).cloned().unwrap_or_else(|| default.to_owned())
    }

    pub fn number(&self, name: &str, default: u64) -> Result<u64> {
        match self.0.get(name) {
            None => Ok(default),
            Some(text) => text.parse().map_err(|_| usage_error(&format!("{name} must be a number, not {text}"))),
        }
    }
}

/// Returns the error for an invalid command line.
pub fn usage_error(message: &str) -> Error {
    Error::new(Code::Argument, message)
}

/// Returns the error for a network failure.
pub fn network_error(error: std::io::Error) -> Error {
    Error::new(Code::Unreachable, error.to_string())
}
