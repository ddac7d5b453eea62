//! Serves the binder to `test/cluster/binding`. Each line of the input and of the output is JSON.
//!
//! A request is a string for `Session::answer`, or `ENTRIES` for the table of functions.

#[path = "../tests/session/mod.rs"]
mod session;

use model::Error;
use model::budget::Budget;
use serde_json::json;
use session::parse;
use std::time::{Duration, Instant};

/// That of a query thread.
const STACK_BYTES: usize = 32 << 20;
const TIMEOUT: Duration = Duration::from_secs(20);

fn entries() -> serde_json::Value {
    let describe = |entry: &scalar::Entry| {
        let signature = &entry.signature;
        json!({
            "id": entry.id,
            "kind": format!("{:?}", entry.kind),
            "result": signature.result.to_string(),
            "returns_set": signature.returns_set,
            "is_variadic": signature.is_variadic,
            "names": signature.parameters.iter().filter_map(|it| it.name.as_ref()).collect::<Vec<_>>(),
            "defaults": signature.parameters.iter().filter(|it| it.default.is_some()).count(),
            "volatility": format!("{:?}", entry.volatility),
            "is_strict": entry.is_strict,
            "is_lenient": entry.is_lenient,
        })
    };
    scalar::builtins().entries().iter().map(describe).collect()
}

fn serve() {
    let mut session = session::Session::new();
    for line in std::io::stdin().lines() {
        let request: String = serde_json::from_str(&line.unwrap()).unwrap();
        if request == "ENTRIES" {
            println!("{}", entries());
            continue;
        }
        let budget = Budget { stop: Default::default(), deadline: Instant::now() + TIMEOUT, memory_bytes_max: 1 << 30 };
        let answer = model::budget::catch_panic(|| budget.run(|| session.answer(&request))?);
        match answer.unwrap_or_else(|_| Err(Error::internal("a panic"))) {
            Ok(text) => println!("{}", json!([text, ""])),
            Err(error) => println!("{}", json!([format!("error {}", error.sqlstate()), error.message])),
        }
    }
}

fn main() {
    std::thread::Builder::new().stack_size(STACK_BYTES).spawn(serve).unwrap().join().unwrap();
}
