//! The latency and errors of calls of users' functions.
//!
//! Functions are grouped into a fixed set of operations. So the number of series is constant, and each exists from the
//! start, which `rate` needs to see the first call.

use crate::{Counter, Histogram, Snapshot, registry};
use model::Code;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Get,
    Insert,
    Replace,
    Upsert,
    Update,
    Delete,
    Select,
    Batch,
    Sql,
    Call,
    Task,
    Wait,
    Other,
}

#[derive(Debug)]
pub struct OperationStats {
    pub duration: Histogram,
    pub errors: Counter,
}

static STATS: [OperationStats; Operation::ALL.len()] =
    [const { OperationStats { duration: Histogram::new(), errors: Counter::new() } }; Operation::ALL.len()];
static ERRORS_BY_CODE: [Counter; Code::ALL.len()] = [const { Counter::new() }; Code::ALL.len()];

impl Operation {
    pub const ALL: [Operation; 13] = {
        use Operation::*;
        [Get, Insert, Replace, Upsert, Update, Delete, Select, Batch, Sql, Call, Task, Wait, Other]
    };

    /// The operation of a function such as `picodata.crud.get`.
    pub fn of_function(function: &str) -> Self {
        let function = function.strip_prefix("picodata.").unwrap_or(function);
        match function.split_once('.').unwrap_or(("", function)) {
            ("crud", name) => match name.strip_suffix("_object").unwrap_or(name) {
                "get" => Self::Get,
                "insert" => Self::Insert,
                "replace" => Self::Replace,
                "upsert" => Self::Upsert,
                "update" => Self::Update,
                "delete" => Self::Delete,
                "select" | "count" | "min" | "max" | "len" => Self::Select,
                name if name.ends_with("_many") => Self::Batch,
                _ => Self::Other,
            },
            ("", "sql") => Self::Sql,
            ("" | "role", "call") => Self::Call,
            ("task", "claim" | "wait" | "run") => Self::Wait,
            ("task", _) => Self::Task,
            _ => Self::Other,
        }
    }

    /// The value of the label `operation`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::Insert => "insert",
            Self::Replace => "replace",
            Self::Upsert => "upsert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Select => "select",
            Self::Batch => "batch",
            Self::Sql => "sql",
            Self::Call => "call",
            Self::Task => "task",
            Self::Wait => "wait",
            Self::Other => "other",
        }
    }

    #[inline]
    pub fn is_on_one_row(self) -> bool {
        matches!(self, Self::Get | Self::Insert | Self::Replace | Self::Upsert | Self::Update | Self::Delete)
    }

    #[inline]
    pub fn stats(self) -> &'static OperationStats {
        &STATS[self as usize]
    }

    /// Counts a finished call. Call on the tx thread.
    #[inline]
    pub fn record(self, seconds: f64, error: Option<Code>) {
        self.stats().duration.observe(seconds);
        if let Some(code) = error {
            self.record_error(code);
        }
    }

    #[cold]
    fn record_error(self, code: Code) {
        self.stats().errors.increment();
        if let Some(index) = Code::ALL.iter().position(|known| *known == code) {
            ERRORS_BY_CODE[index].increment();
        }
    }
}

pub fn collect(snapshot: &mut Snapshot) {
    for operation in Operation::ALL {
        let (labels, stats) = (&[operation.name()], operation.stats());
        snapshot.add_histogram(&registry::REQUEST_DURATION, labels, &stats.duration);
        snapshot.add(&registry::REQUEST_ERRORS, labels, stats.errors.get());
    }
    for (code, count) in Code::ALL.iter().zip(&ERRORS_BY_CODE) {
        snapshot.add(&registry::ERRORS, &[code.name()], count.get());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_are_grouped_into_operations() {
        for (function, operation) in [
            ("crud.get", "get"),
            ("crud.insert_object", "insert"),
            ("crud.insert_object_many", "batch"),
            ("crud.len", "select"),
            ("crud.truncate", "other"),
            ("sql", "sql"),
            ("call", "call"),
            ("role.call", "call"),
            ("task.submit", "task"),
            ("task.get", "task"),
            ("task.claim", "wait"),
            ("schedule.run", "other"),
            ("status", "other"),
        ] {
            assert_eq!(Operation::of_function(&format!("picodata.{function}")).name(), operation, "{function}");
        }
    }

    #[test]
    fn an_error_is_counted_by_operation_and_by_code() {
        Operation::Other.record(0.002, None);
        Operation::Other.record(0.002, Some(Code::RoleFailed));
        let mut snapshot = Snapshot::default();
        collect(&mut snapshot);
        let text = snapshot.encode();
        for line in [
            "picodata_request_duration_seconds_count{operation=\"other\"} 2\n",
            "picodata_request_errors_total{operation=\"other\"} 1",
            "picodata_errors_total{code=\"ROLE_FAILED\"} 1",
            "picodata_errors_total{code=\"SYNTAX\"} 0",
        ] {
            assert!(text.contains(line), "{line}");
        }
    }
}
