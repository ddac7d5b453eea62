//! Encodes tasks for users as MessagePack maps, omitting absent fields.

use crate::{FailedAttempt, Task, TaskState};
use model::msgpack::{write_array_len, write_int, write_map_len, write_str};
use model::nested::invalid_text_as_binary;
use model::temporal::format_timestamp;
use serde_bytes::ByteBuf;

/// A map that is being written.
struct MapWriter {
    bytes: Vec<u8>,
}

impl MapWriter {
    fn of(task: &Task) -> MapWriter {
        // A map header whose last byte counts the fields.
        let mut map = MapWriter { bytes: Vec::with_capacity(128) };
        map.bytes.extend([0xde, 0, 0]);
        map.text("id", Some(&task.id().to_string()));
        map
    }

    fn field(&mut self, name: &str) -> &mut Vec<u8> {
        self.bytes[2] += 1;
        write_str(&mut self.bytes, name);
        &mut self.bytes
    }

    fn text(&mut self, name: &str, text: Option<&str>) {
        text.inspect(|text| write_str(self.field(name), text));
    }

    fn payload(&mut self, name: &str, bytes: &Option<ByteBuf>) {
        bytes.iter().for_each(|bytes| self.field(name).extend_from_slice(&invalid_text_as_binary(bytes)));
    }

    fn time(&mut self, name: &str, time_us: i64) {
        write_str(self.field(name), &format_timestamp(time_us, true));
    }

    fn outcome(&mut self, task: &Task, is_trusted: bool) {
        self.text("state", task.state.name());
        if is_trusted {
            self.payload("result", &task.result);
            self.text("error", task.error.as_deref());
        }
    }

    fn errors(&mut self, errors: &[FailedAttempt]) {
        let out = self.field("errors");
        write_array_len(out, errors.len());
        for failed in errors {
            write_map_len(out, 3);
            write_str(out, "attempt");
            write_int(out, failed.attempt.into());
            for text in ["at", &format_timestamp(failed.at_us, true), "error", &failed.error] {
                write_str(out, text);
            }
        }
    }

    fn assignment(&mut self, task: &Task, is_trusted: bool) {
        self.text("task", Some(&task.name));
        self.text("table", task.table.as_deref());
        write_int(self.field("attempt"), task.attempt.into());
        if is_trusted {
            key(task).inspect(|key| self.field("key").extend_from_slice(&invalid_text_as_binary(key)));
            self.payload("args", &task.args);
            self.text("idempotency_key", task.idempotency_key.as_deref());
        }
    }
}

/// The MessagePack of the key: its value if it has one column, an array otherwise.
pub fn key(task: &Task) -> Option<&[u8]> {
    task.key.as_ref().map(|key| key.strip_prefix(&[0x91]).unwrap_or(key))
}

/// Encodes `{id, state, result, error}`. An untrusted reader sees no user data.
pub fn encode_summary(task: &Task, is_trusted: bool) -> Vec<u8> {
    let mut map = MapWriter::of(task);
    map.outcome(task, is_trusted);
    map.bytes
}

/// Encodes all fields of a task.
pub fn encode_full(task: &Task, is_trusted: bool, waits_for: Option<&str>) -> Vec<u8> {
    let mut map = MapWriter::of(task);
    map.outcome(task, is_trusted);
    map.assignment(task, is_trusted);
    map.text("queue", Some(task.queue()));
    map.text("semantics", Some(if task.at_most_once { "at_most_once" } else { "exactly_once" }));
    map.text("worker", task.worker.as_deref());
    map.text("waits_for", waits_for);
    if let Some(details) = task.details.as_ref().filter(|details| is_trusted && !details.errors.is_empty()) {
        map.errors(&details.errors);
    }
    write_int(map.field("attempts"), task.attempts_max.into());
    write_int(map.field("priority"), task.priority.into());
    map.time("created_at", task.created_us);
    match task.state {
        TaskState::Running => map.time("lease_until", task.at_us),
        state if state.is_finished() => map.time("ended_at", task.at_us),
        _ => map.time("run_at", task.at_us.max(task.created_us)),
    }
    map.bytes
}

/// Encodes the fields that a worker needs to run a task. An external worker also gets a token.
pub fn encode_assignment(task: &Task, token: Option<&str>) -> Vec<u8> {
    let mut map = MapWriter::of(task);
    map.assignment(task, true);
    map.text("token", token);
    map.bytes
}
