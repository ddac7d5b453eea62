//! The statements of users whom `ALTER USER ... SET audit` names, as lines of the audit.

use crate::host::{audit, door, session};
use catalog::State;
use model::msgpack::Reader;
use model::options::{entries, items};
use model::{Audited, RoleId};
use std::cell::{Cell, RefCell};
use std::collections::HashMap;

/// How much of a statement's text a line has.
const TEXT_CHARS_MAX: usize = 10_000;

thread_local! {
    static AUDITED: RefCell<HashMap<RoleId, Audited>> = RefCell::default();
    /// The version of users and rights that it is of.
    static VERSION: Cell<u64> = const { Cell::new(0) };
}

/// The catalog changed. Calls are looked at only while somebody is audited here.
pub fn on_change(state: &State) {
    if VERSION.replace(state.access.version) == state.access.version {
        return;
    }
    audit::forget_names();
    let users = state.access.roles.values().filter(|role| !role.audited.is_none());
    let users: HashMap<RoleId, Audited> = users.map(|role| (role.id, role.audited)).collect();
    let is_wanted = audit::is_open() && !users.is_empty();
    AUDITED.replace(users);
    door::observe(is_wanted.then_some(observe));
}

fn observe(function: &'static str, args: &[u8]) {
    let user = session::user();
    let Some(audited) = AUDITED.with_borrow(|users| users.get(&user).copied()) else { return };
    let first = text_at(args, 0);
    let (is_read, about) = match function.strip_prefix("picodata.") {
        Some("sql") => {
            let text = sql::front::secrets::shown(first);
            (reads(&text), ("text", text.chars().take(TEXT_CHARS_MAX).collect::<String>().into()))
        }
        Some("crud.get" | "crud.select" | "crud.count" | "crud.min" | "crud.max" | "crud.len") => {
            (Some(true), ("table", first.into()))
        }
        // A table, a key and a mode stand before it.
        Some("call") => (None, ("called", text_at(args, 3).into())),
        Some("role.call") => (None, ("called", first.into())),
        Some("task.submit" | "task.run") => (Some(false), ("task", option_at(args, "task").into())),
        Some("task.claim") => (Some(false), ("queue", option_at(args, "queue").into())),
        // A token begins with the id of its task; the rest is secret.
        Some(name @ ("task.get" | "task.wait" | "task.cancel" | "task.retry" | "task.finish" | "task.fail")) => {
            (Some(matches!(name, "task.get" | "task.wait")), ("id", first.get(..32).unwrap_or_default().into()))
        }
        Some(name) if name.starts_with("crud.") && name != "crud.cut_rows" => (Some(false), ("table", first.into())),
        // What changes the cluster is in the audit as a change.
        _ => return,
    };
    if is_read.map_or(!audited.is_none(), |is_read| if is_read { audited.reads } else { audited.writes }) {
        audit::note_of_client("statement", &[("function", function.into()), about]);
    }
}

/// An argument, if it is a text.
fn text_at(args: &[u8], at: usize) -> &str {
    let mut reader = Reader::new(args);
    let is_there = reader.array_len().is_ok_and(|count| count > at) && (0..at).all(|_| reader.skip().is_ok());
    if is_there { reader.str().unwrap_or_default() } else { "" }
}

/// An option in the first argument, if it is a text.
fn option_at<'a>(args: &'a [u8], name: &str) -> &'a str {
    let options = items(args).ok().and_then(|args| entries(args.first()?).ok()).unwrap_or_default();
    let value = options.into_iter().find(|(given, _)| *given == name);
    value.and_then(|(_, value)| Reader::new(value).str().ok()).unwrap_or_default()
}

/// Whether a statement reads only, by its first word; None where that does not say it.
fn reads(text: &str) -> Option<bool> {
    let word: String =
        text.trim_start_matches([' ', '\n', '\t', '\r', '(']).chars().take_while(char::is_ascii_alphabetic).collect();
    match word.to_ascii_uppercase().as_str() {
        "SELECT" | "VALUES" | "TABLE" | "SHOW" => Some(true),
        "INSERT" | "UPDATE" | "DELETE" | "TRUNCATE" | "CREATE" | "ALTER" | "DROP" | "GRANT" | "REVOKE" => Some(false),
        // A comment, WITH, EXPLAIN, BEGIN, CALL, DO: it may be either.
        _ => None,
    }
}
