//! `picodata.console_sql`: runs a statement of the command `picodata sql` in the console session of its connection.
//!
//! The session begins with the first call, and ends with the connection. A statement's error is part of the result,
//! because an error over IPROTO could not also carry the state of the transaction.

use super::console::{ConsoleSession, StatementOptions};
use crate::bridge;
use crate::host::session::{self, Settings};
use crate::host::{Call, Session, logical_clock};
use crate::query::databases;
use catalog::State;
use foldhash::HashMap;
use model::database::MAIN_ALIAS;
use model::msgpack::{Reader, write_map_len, write_str};
use model::options::{Options, items};
use model::{Code, Error, Result};
use postgres::console::{Block, Outcome};
use postgres::excerpt::message_has_location;
use postgres::session::Port;
use serde::Serialize;
use sql::result::StatementResult;
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use wire::message::encode;

const APPLICATION_NAME: &str = "picodata sql";
const OPTIONS: &[&str] = &["database", "in_transaction", "line", "column", "timeout", "lock_timeout", "idle_timeout"];
const MESSAGE_BYTES_MAX: usize = 4_096;
const NO_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The session of a connection. A running call has the only other reference to it.
struct Prompt(Arc<ConsoleSession>);

tx_local! {
    static PROMPTS: RefCell<HashMap<u64, Rc<Prompt>>> = RefCell::default();
}

#[derive(Serialize)]
struct StatementError {
    code: u32,
    message: String,
    /// Whether the message names a line of the script.
    is_located: bool,
}

/// `picodata.console_sql(text[, opts])`: returns `{transaction=}` with one of `result`, `error` and `deferred`.
///
/// Errors, after which the session has not seen the statement: `Argument`; `InvalidStatement` while another one runs;
/// `Unsupported` without a connection, or in a cluster without interactive transactions.
pub fn serve_console_sql(call: &mut Call<'_>) -> Result<()> {
    let bytes = call.copy_args();
    let (text, database, options) = read_arguments(&bytes)?;
    let prompt = find_or_open(call.session(), &*databases::connect(database, call.session().user())?)?;
    let console = &prompt.0;
    console.begin_statement(text);
    let outcome = console.run(text, options);
    let state = console.become_idle();
    let (key, value) = match outcome {
        Ok(Outcome::Executed(result)) => ("result", result.into_map()),
        Ok(Outcome::Done) => {
            ("result", console.transaction().map_or(StatementResult::Count(0), StatementResult::Begun).into_map())
        }
        Ok(Outcome::Deferred) => ("deferred", encode(&true)?),
        Err(error) => {
            let (code, message) = (error.number(), error.to_text(MESSAGE_BYTES_MAX));
            ("error", encode(&StatementError { code, message, is_located: message_has_location(&error) })?)
        }
    };
    let mut reply = Vec::new();
    write_map_len(&mut reply, 2);
    ["transaction", state, key].iter().for_each(|text| write_str(&mut reply, text));
    reply.extend(value);
    call.reply(&reply)
}

/// Returns the statement, the name of its database, and the other options.
fn read_arguments(args: &[u8]) -> Result<(&str, &str, StatementOptions)> {
    let (text, options) = match items(args)?[..] {
        [text] => (text, None),
        [text, options] => (text, Some(options)),
        _ => return Err(Error::new(Code::Argument, "picodata.console_sql takes a statement and options")),
    };
    let options = Options::read(options, &[OPTIONS])?;
    let duration = |name| options.duration_ms(name, 0.001..=86_400.0).map(|ms| ms.map(Duration::from_millis));
    let ordinal = |name| options.integer(name, 1..=u32::MAX.into()).map(|number| number.unwrap_or(1));
    let settings = Settings {
        timeout: duration("timeout")?,
        lock_timeout: duration("lock_timeout")?,
        idle_timeout: duration("idle_timeout")?,
        ..Settings::default()
    };
    let (start, is_in_transaction) = (Some((ordinal("line")?, ordinal("column")?)), options.flag("in_transaction")?);
    let database = options.short_string("database")?.unwrap_or(MAIN_ALIAS);
    Ok((Reader::new(text).str()?, database, StatementOptions { settings, start, is_in_transaction }))
}

/// Returns the console session of the caller's connection, opening one if needed.
///
/// Does not yield, so the connection cannot be closed before its session is recorded.
fn find_or_open(caller: &Session, state: &State) -> Result<Rc<Prompt>> {
    if !session::is_connected() || caller.is_impersonating() || !logical_clock::cluster_has_transactions() {
        let message = "a console session needs a client's connection, and a cluster with interactive transactions";
        return Err(Error::new(Code::Unsupported, message).with_hint("call picodata.sql"));
    }
    let connection = caller.origin().id;
    if PROMPTS.with_borrow(|all| all.get(&connection).is_some_and(|prompt| Rc::strong_count(prompt) > 1)) {
        let error = Error::new(Code::InvalidStatement, "the console session is running another statement");
        return Err(error.with_hint("wait for each result before you send the next statement"));
    }
    let block = match PROMPTS.with_borrow(|all| all.get(&connection).cloned()) {
        Some(prompt) if !prompt.0.is_ended() && prompt.0.is_of(caller.user(), state.database()) => return Ok(prompt),
        // An operator has terminated the session, or the client has logged in as another user or chosen another database.
        Some(prompt) if prompt.0.is_in_transaction_block() => Block::Lost,
        _ => Block::None,
    };
    let prompt = Rc::new(open(caller, state, block)?);
    PROMPTS.with_borrow_mut(|all| all.insert(connection, Rc::clone(&prompt))).inspect(|replaced| replaced.0.end());
    Ok(prompt)
}

fn open(caller: &Session, state: &State, block: Block) -> Result<Prompt> {
    let (user, origin) = (caller.user(), caller.origin().clone());
    // Users created outside picodata act as `admin`.
    let name = state.access.roles.get(&user).map_or("admin", |role| &role.name).to_owned();
    let peer = session::peer_of(origin.id).unwrap_or(NO_ADDRESS);
    // Only PostgreSQL's dialect shows the server's end of a connection.
    let port = Port { address: NO_ADDRESS, sessions_max: 0, encryption: None };
    let registration = super::register(user, name, state, peer, port)?;
    registration.client.variables().set("application_name", Some(APPLICATION_NAME), false)?;
    let console = Arc::new(ConsoleSession::new(Session::new(user, origin), registration, block));
    bridge::spawn(Arc::clone(&console).close_when_ended())?;
    Ok(Prompt(console))
}

/// Ends the session of a closed connection, which cancels its statement.
pub fn on_disconnect(connection: u64) {
    PROMPTS.with_borrow_mut(|all| all.remove(&connection)).inspect(|prompt| prompt.0.end());
}
