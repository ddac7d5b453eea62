//! An in-memory cluster that executes statements over pipes, for the differential tester (`test/differential`).
//!
//! Arguments: the number of replicasets, and optionally the executor and the statistics (`true`, `scaled` or
//! `wrong`). The executor `shuffles` is DataFusion with forced shuffles, and with joins that spill.
//! Each request is a big-endian four-byte length and the MessagePack `[text, parameters]`, which may name another
//! executor as a third element. Each response is a length and the MessagePack `[true, {metadata, rows} | {row_count}]`
//! or `[false, code, message]`. Statements run on each node in turn.

use model::ExecutorChoice;
use model::Result;
use model::msgpack::{Reader, write_array_len, write_bool, write_str};
use sql::engine::runtime;
use sql::result::StatementResult;
use sql::testing::{Session, StatisticsQuality};
use std::io::{self, Read, Write};
use std::sync::Arc;

/// The next request; None at the end of the input.
fn next(input: &mut impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut length = [0; 4];
    match input.read_exact(&mut length) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        other => other?,
    }
    let mut request = vec![0; u32::from_be_bytes(length) as usize];
    input.read_exact(&mut request)?;
    Ok(Some(request))
}

async fn run(session: &Session, number: usize, request: &[u8], default: ExecutorChoice) -> Result<StatementResult> {
    let mut reader = Reader::new(request);
    let (count, text) = (reader.array_len()?, reader.str()?);
    let params = (0..reader.array_len()?).map(|_| reader.value()).collect::<Result<Vec<_>>>()?;
    let executor = if count > 2 { ExecutorChoice::from_name(reader.str()?)? } else { default };
    session.run_with(number, text, &params, executor).await
}

fn encoded(answer: &Result<StatementResult>) -> Vec<u8> {
    let mut out = Vec::new();
    match answer {
        Ok(answer) => {
            write_array_len(&mut out, 2);
            write_bool(&mut out, true);
            out.extend(answer.clone().into_map());
        }
        Err(error) => {
            write_array_len(&mut out, 3);
            write_bool(&mut out, false);
            write_str(&mut out, error.code.name());
            write_str(&mut out, &error.message);
        }
    }
    out
}

fn main() -> io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let replicasets = arguments.next().and_then(|n| n.parse().ok()).unwrap_or(3);
    let (session, executor) = match arguments.next().as_deref().unwrap_or("auto") {
        "shuffles" => (Session::with_forced_shuffles(replicasets), ExecutorChoice::DataFusion),
        name => {
            ExecutorChoice::from_name(name).map(|it| (Session::new(replicasets, it), it)).map_err(io::Error::other)?
        }
    };
    let statistics = match arguments.next().as_deref() {
        None | Some("true") => StatisticsQuality::True,
        Some("scaled") => StatisticsQuality::Scaled,
        Some("wrong") => StatisticsQuality::Wrong,
        Some(other) => return Err(io::Error::other(format!("unknown statistics \"{other}\""))),
    };
    let session = Arc::new(session.with_statistics(statistics));
    let runtime = runtime(1).map_err(io::Error::other)?;
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    let mut number = 0;
    while let Some(request) = next(&mut input)? {
        let session = session.clone();
        number += 1;
        // On a thread of the runtime: planning needs a deep stack.
        let answer =
            runtime.block_on(runtime.spawn(async move { encoded(&run(&session, number, &request, executor).await) }));
        let answer = answer.map_err(io::Error::other)?;
        output.write_all(&(answer.len() as u32).to_be_bytes())?;
        output.write_all(&answer)?;
        output.flush()?;
    }
    Ok(())
}
