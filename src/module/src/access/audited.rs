//! Writes the statements of audited users (`ALTER USER ... SET audit`) to the audit file.

use crate::host::{Session, audit, endpoint};
use catalog::State;
use model::msgpack::Reader;
use model::options::{entries, items};
use model::{AuditScope, RoleId};
use sql::front::TextLimits;
use sql::front::parse::secrets;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;

/// Names are truncated to this length in the audit; no object has a longer one.
const NAME_BYTES_MAX: usize = 1_024;
/// The longest list that `task.cancel` and `task.retry` accept.
const TASK_IDS_MAX: usize = 1_000;
/// Longer statements are not searched for keywords, and count as both reading and writing.
const SEARCHED_BYTES_MAX: usize = 16 << 10;

tx_local! {
    static AUDITED: RefCell<HashMap<RoleId, AuditScope>> = RefCell::default();
    /// The access version that `AUDITED` was built from.
    static VERSION: Cell<u64> = const { Cell::new(0) };
}

/// Updates the set of audited users after a catalog change. Calls are observed only while that set is not empty.
pub fn on_catalog_change(state: &State) {
    if VERSION.replace(state.access.version) == state.access.version {
        return;
    }
    audit::clear_client_cache();
    let users = state.access.roles.values().filter(|role| !role.audited.is_none());
    let users: HashMap<RoleId, AuditScope> = users.map(|role| (role.id, role.audited)).collect();
    let is_wanted = audit::is_open() && !users.is_empty();
    AUDITED.replace(users);
    endpoint::set_call_observer(is_wanted.then_some(observe));
}

fn observe(session: &Session, function: &'static str, args: &[u8]) {
    let user = session.user();
    let Some(audited) = AUDITED.with_borrow(|users| users.get(&user).copied()) else { return };
    let is_audited =
        |is_read: Option<bool>| is_read.is_none_or(|is_read| if is_read { audited.reads } else { audited.writes });
    let first = string_at(args, 0);
    let (is_read, (key, name)) = match function.strip_prefix("picodata.") {
        Some("sql") => {
            // Truncate the SQL text to the statement size limit: a longer statement is rejected anyway.
            let text = prefix(first, TextLimits::default().bytes_max);
            if audited.reads && audited.writes || is_audited(is_read_only(text)) {
                record_sql(session, text);
            }
            return;
        }
        // Audit these as both a read and a write, because they return the changed row.
        Some("crud.update" | "crud.delete") => (None, ("table", first)),
        Some("crud.get" | "crud.select" | "crud.count" | "crud.min" | "crud.max" | "crud.len") => {
            (Some(true), ("table", first))
        }
        // The function name follows a table, a key and a mode.
        Some("call") => (None, ("called", string_at(args, 3))),
        Some("backup_step") if first == "begin" => (Some(true), ("step", first)),
        Some("role.call") => (None, ("called", first)),
        Some("task.submit" | "task.run") => (Some(false), ("task", option_at(args, "task"))),
        Some("task.claim") => (Some(false), ("queue", option_at(args, "queue"))),
        Some("task.cancel" | "task.retry") if is_audited(Some(false)) && first.is_empty() => {
            let ids = task_ids(args).join(",");
            return audit::record_for_session(
                session,
                "statement",
                &[("function", function.into()), ("id", ids.into())],
            );
        }
        Some(name @ ("task.get" | "task.wait" | "task.cancel" | "task.retry" | "task.finish" | "task.fail")) => {
            (Some(matches!(name, "task.get" | "task.wait")), ("id", task_id(first)))
        }
        Some(name) if name.starts_with("crud.") && name != "crud.cut_rows" => (Some(false), ("table", first)),
        // Cluster changes are audited separately, as `change` events.
        _ => return,
    };
    if is_audited(is_read) {
        let name = prefix(name, NAME_BYTES_MAX);
        audit::record_for_session(session, "statement", &[("function", function.into()), (key, name.into())]);
    }
}

/// Records a statement whose functions have tried to write, if `observe` has left it out as a mere query.
pub fn record_write_of_query(session: &Session, text: &str) {
    let audited = AUDITED.with_borrow(|users| users.get(&session.user()).copied());
    if audited.is_some_and(|audited| audited.writes && !audited.reads) && is_read_only(text) == Some(true) {
        record_sql(session, text);
    }
}

fn record_sql(session: &Session, text: &str) {
    let statement = audit::Statement { text: text.to_owned(), mask_passwords: secrets::mask_passwords };
    audit::record_statement(session, &[("function", "picodata.sql".into())], statement);
}

/// Returns the id with which a task's token begins; the rest of a token is secret.
fn task_id(id_or_token: &str) -> &str {
    id_or_token.get(..32).unwrap_or_default()
}

/// Returns the task ids in the first argument if it is a list. A list longer than `TASK_IDS_MAX` is rejected anyway.
fn task_ids(args: &[u8]) -> Vec<&str> {
    let mut reader = Reader::new(args);
    let count = reader.array_len().and_then(|_| reader.array_len()).unwrap_or(0);
    (0..count.min(TASK_IDS_MAX)).map_while(|_| reader.str().ok()).map(task_id).collect()
}

fn prefix(text: &str, bytes_max: usize) -> &str {
    let end = (0..=bytes_max.min(text.len())).rfind(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}

/// Returns the argument at this position if it is a string, and "" otherwise.
fn string_at(args: &[u8], at: usize) -> &str {
    let mut reader = Reader::new(args);
    let is_there = reader.array_len().is_ok_and(|count| count > at) && (0..at).all(|_| reader.skip().is_ok());
    if is_there { reader.str().unwrap_or_default() } else { "" }
}

/// Returns an option of the first argument if it is a string, and "" otherwise.
fn option_at<'a>(args: &'a [u8], name: &str) -> &'a str {
    let options = items(args).ok().and_then(|args| entries(args.first()?).ok()).unwrap_or_default();
    let value = options.into_iter().find(|(key, _)| *key == name);
    value.and_then(|(_, value)| Reader::new(value).str().ok()).unwrap_or_default()
}

/// Whether a statement only reads (true) or only writes (false); None when it may do both. Keywords in comments and
/// literals count too: they can add a statement to the audit, but never hide one.
fn is_read_only(text: &str) -> Option<bool> {
    let text = text.trim_start_matches([' ', '\n', '\t', '\r', '(']);
    let mut words = text.split(|c: char| !c.is_ascii_alphabetic());
    let first = words.next().filter(|word| word.len() < 16)?.to_ascii_uppercase();
    let is_query = matches!(first.as_str(), "SELECT" | "VALUES" | "TABLE" | "SHOW");
    // The words with which a query also writes, or another statement also reads.
    let mixing: &[&str] = match first.as_str() {
        _ if is_query => &["into", "nextval", "setval"],
        "TRUNCATE" | "GRANT" | "REVOKE" => return Some(false),
        "INSERT" | "UPDATE" => &["select", "returning", "from", "table"],
        "DELETE" => &["select", "returning", "using", "table"],
        "CREATE" | "ALTER" | "DROP" => &["select", "as"],
        // A statement that begins with a comment, WITH, EXPLAIN, BEGIN, CALL or DO may read or write.
        _ => return None,
    };
    let is_mixing = |word: &str| mixing.iter().any(|known| word.eq_ignore_ascii_case(known));
    (text.len() <= SEARCHED_BYTES_MAX && !words.any(is_mixing)).then_some(is_query)
}
