//! Endpoints that let a test script use the connections.

use crate::host::{Call, Deadline, endpoint, fiber};
use crate::net::{CallError, DiscoveryServer, LinkEvent, Passwords, Pool, Priority, protocol, secrets};
use model::msgpack::{self, Reader};
use model::{Code, Durability, Error, Result};
use std::cell::{Cell, RefCell};
use std::mem::ManuallyDrop;
use std::rc::Rc;

const SECRET: &str = "s3cret";
const NIL: &[u8] = &[0xc0];
const STOP_TIMEOUT_MS: u64 = 5_000;

thread_local! {
    static POOL: RefCell<Option<Rc<Pool>>> = const { RefCell::new(None) };
    /// Never dropped with the thread: Tarantool's event loop has stopped by then.
    static SERVER: RefCell<Option<ManuallyDrop<DiscoveryServer>>> = const { RefCell::new(None) };
    /// The numbers of `Up`, `Down` and `Failed` link events.
    static EVENTS: Cell<[u64; 3]> = const { Cell::new([0; 3]) };
    static BATCHES: Cell<u64> = const { Cell::new(0) };
}

pub fn register() {
    endpoint::register("floor.call", |call| {
        call_peer(call, |pool, address, what, argument, deadline| {
            let args = [&[0x91], argument].concat();
            pool.peer(address).map_err(CallError::not_sent)?.call(what, &args, Priority::Normal, deadline)
        })
    });
    endpoint::register("floor.operate", |call| {
        call_peer(call, |pool, address, _, argument, deadline| {
            let peer = pool.peer(address).map_err(CallError::not_sent)?.with_expected_uuid("");
            peer.call_batched(argument, Durability::Replicated, deadline)
        })
    });
    endpoint::register("floor.send", |call| {
        call_peer(call, |pool, address, what, argument, _| {
            let args = [&[0x91], argument].concat();
            pool.peer(address).map_err(CallError::not_sent)?.send(what, &args).map(|()| NIL.to_vec())
        })
    });
    endpoint::register("floor.events", |call| reply_numbers(call, &EVENTS.get()));
    endpoint::register("floor.batches", |call| reply_numbers(call, &[BATCHES.get()]));
    endpoint::register("floor.serve", serve);
    endpoint::register("floor.stop", stop);
    endpoint::register("picodata.peer.batch", batch);
    endpoint::register(protocol::RAFT_LOG_END_RPC, |call| {
        let mut out = Vec::new();
        protocol::write_log_end([0; 3], &mut out);
        call.reply(&out)
    });
}

fn pool() -> Result<Rc<Pool>> {
    if let Some(pool) = POOL.with_borrow(Clone::clone) {
        return Ok(pool);
    }
    secrets::set(&[SECRET.into()]);
    let pool = Pool::new()?;
    pool.subscribe(|_, event| {
        let mut events = EVENTS.get();
        events[match event {
            LinkEvent::Up => 0,
            LinkEvent::Down => 1,
            LinkEvent::Failed => 2,
        }] += 1;
        EVENTS.set(events);
    });
    POOL.set(Some(Rc::clone(&pool)));
    Ok(pool)
}

fn reply_numbers(call: &mut Call<'_>, numbers: &[u64]) -> Result<()> {
    let mut out = Vec::new();
    msgpack::write_array_len(&mut out, numbers.len());
    numbers.iter().for_each(|number| msgpack::write_uint(&mut out, *number));
    call.reply(&out)
}

/// `(address, procedure, argument, timeout in ms)` -> `[outcome, code, value]`; the outcome is "Ok" on success.
fn call_peer(
    call: &mut Call<'_>,
    question: impl FnOnce(&Pool, &str, &str, &[u8], Deadline) -> Result<Vec<u8>, CallError>,
) -> Result<()> {
    let args = call.copy_args();
    let mut reader = Reader::new(&args);
    reader.array_len()?;
    let (address, what, argument) = (reader.str()?, reader.str()?, reader.raw()?);
    let deadline = Deadline::after_ms(reader.uint()?);
    let answer = question(&*pool()?, address, what, argument, deadline);
    let mut out = vec![0x93];
    match answer {
        Ok(value) => {
            msgpack::write_str(&mut out, "Ok");
            msgpack::write_uint(&mut out, 0);
            out.extend_from_slice(&value);
        }
        Err(CallError { error, status: fate }) => {
            msgpack::write_str(&mut out, &format!("{fate:?}"));
            msgpack::write_uint(&mut out, error.number().into());
            msgpack::write_str(&mut out, &error.to_string());
        }
    }
    call.reply(&out)
}

/// Echoes each operation as its response.
fn batch(call: &mut Call<'_>) -> Result<()> {
    BATCHES.set(BATCHES.get() + 1);
    let operations = wire::batch::operations(call.args())?;
    let mut out = Vec::new();
    wire::batch::write_results_head(&mut out, operations.len());
    operations.iter().for_each(|operation| out.extend_from_slice(operation));
    call.reply(&out)
}

/// Starts the server that runs before `box.cfg`, listening on `(address)`.
fn serve(call: &mut Call<'_>) -> Result<()> {
    let args = call.copy_args();
    let mut reader = Reader::new(&args);
    reader.array_len()?;
    let answer = |function: &str, args: &[u8]| match function {
        "echo" => Ok(args.to_vec()),
        "slow" => {
            fiber::sleep(0.2);
            Ok(NIL.to_vec())
        }
        "panic" => panic!("on purpose"),
        _ => Err(Error::new(Code::ForeignCluster, "another cluster")),
    };
    let passwords = Passwords { service: vec![SECRET.into()], admin: None };
    let server = DiscoveryServer::start(reader.str()?, passwords, answer, || "it waits for others".into())?;
    SERVER.set(Some(ManuallyDrop::new(server)));
    call.reply(NIL)
}

fn stop(call: &mut Call<'_>) -> Result<()> {
    if let Some(server) = SERVER.take() {
        ManuallyDrop::into_inner(server).stop(Deadline::after_ms(STOP_TIMEOUT_MS))?;
    }
    call.reply(NIL)
}
