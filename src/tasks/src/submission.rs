//! Parses a user's request for a task and converts it into a row.

use crate::id::hash;
use crate::{DEFAULT_QUEUE, MILLISECOND_US, SECONDS_PER_DAY, Task, payload};
use model::msgpack::Reader;
use model::options::{Options, entries};
use model::temporal::parse_timestamp;
use model::{Code, Error, Result, RoleId, TableId};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const ATTEMPTS_DEFAULT: u32 = 10;
const REMEMBER_MS_DEFAULT: u64 = 86_400_000;
const KEY_BYTES_MAX: usize = 8 << 10;
const TEN_YEARS_S: f64 = 3_650.0 * SECONDS_PER_DAY;
/// The start of the year 3000. A larger timestamp was probably given in milliseconds by mistake.
const TIME_US_MAX: i64 = 32_503_680_000_000_000;

/// Execution options of a task. Options that a submission omits are taken from its handler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskPolicy {
    pub queue: Option<String>,
    pub at_most_once: Option<bool>,
    pub attempts: Option<u32>,
    pub timeout_ms: Option<u64>,
    pub priority: Option<i8>,
}

impl TaskPolicy {
    pub const OPTIONS: &[&str] = &["queue", "semantics", "attempts", "timeout", "priority"];

    /// Reads the policy from the options of a submission or a handler. Errors: `Argument`.
    pub fn read(options: &Options<'_>) -> Result<TaskPolicy> {
        Ok(TaskPolicy {
            queue: options.short_string("queue")?.map(str::to_owned),
            at_most_once: options.choice("semantics", &[("exactly_once", false), ("at_most_once", true)])?,
            attempts: options.integer("attempts", 1..=1_000_000)?,
            timeout_ms: options.duration_ms("timeout", 0.001..=7.0 * SECONDS_PER_DAY)?,
            priority: options.integer("priority", -100..=100)?,
        })
    }
}

/// The table and hashes of a task's key, which determine its bucket.
#[derive(Clone, Copy, Debug)]
pub struct HashedShardingKey {
    /// `Table::stable_id`, so that ADD PRIMARY KEY does not separate a table from its tasks.
    pub table: TableId,
    /// The hash of the sharding key.
    pub hash: u64,
    /// A hash of the table and the whole key: idempotency keys are unique within it.
    pub scope: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Submission {
    pub task: String,
    /// The table, and the key as a MessagePack array.
    pub place: Option<(String, ByteBuf)>,
    pub args: ByteBuf,
    pub args_digest: u64,
    pub policy: TaskPolicy,
    /// The time after its due time within which the task must start.
    pub expires_ms: Option<u64>,
    pub idempotency_key: Option<String>,
    pub remember_ms: Option<u64>,
    pub run_at_us: Option<i64>,
    pub delay_ms: Option<u64>,
}

impl Submission {
    /// The options shared with schedules, besides those of `TaskPolicy`.
    pub const SHARED_OPTIONS: &[&str] = &["task", "table", "key", "args", "expires"];
    const SUBMIT_OPTIONS: &[&str] = &["idempotency_key", "remember", "run_at", "delay"];

    /// Parses the options of `submit`. Errors: `Argument`, `LimitExceeded`.
    pub fn read(map: &[u8]) -> Result<Submission> {
        match Options::read(Some(map), &[Self::SHARED_OPTIONS, Self::SUBMIT_OPTIONS, TaskPolicy::OPTIONS]) {
            Err(error) if entries(map)?.iter().any(|(name, _)| *name == "transaction") => {
                Err(error.with_hint("pass the handle in the second argument: submit(task, {transaction = handle})"))
            }
            options => Self::of(&options?),
        }
    }

    pub(crate) fn of(options: &Options<'_>) -> Result<Submission> {
        let args = options.array("args")?;
        // A worker that could not read one task would lose all others of its claim.
        model::nested::check_keys(args).map_err(|error| error.with_subject("the arguments of the task"))?;
        let takes_time = || "seconds since 1970, or a time such as '2027-01-31 08:00:00+01'".into();
        Ok(Submission {
            task: options.required_name("task")?.to_owned(),
            place: read_table_and_key(options)?,
            args_digest: payload::check("the arguments of the task", args)?,
            args: ByteBuf::from(args),
            policy: TaskPolicy::read(options)?,
            expires_ms: options.duration_ms("expires", 0.001..=TEN_YEARS_S)?,
            idempotency_key: options.short_string("idempotency_key")?.map(str::to_owned),
            remember_ms: options.duration_ms("remember", 1.0..=30.0 * SECONDS_PER_DAY)?,
            run_at_us: options.get("run_at", takes_time, time_us)?,
            delay_ms: options.duration_ms("delay", 0.0..=TEN_YEARS_S)?,
        })
    }

    /// Builds the row, except for its bucket and arrival time. `defaults` is the handler's policy; `home` is None
    /// without a table.
    pub fn into_task(
        self,
        defaults: &TaskPolicy,
        home: Option<HashedShardingKey>,
        owner: RoleId,
        now_us: i64,
        random: [i64; 2],
    ) -> Task {
        let (policy, idempotency_key) = (self.policy, self.idempotency_key);
        let scoped = |key: &String| xxh3_64_with_seed(key.as_bytes(), home.map_or(1, |home| home.scope)) as i64;
        let delayed = self.delay_ms.map(|delay_ms| self.run_at_us.unwrap_or(now_us) + delay_ms as i64 * MILLISECOND_US);
        let due_us = delayed.or(self.run_at_us);
        let (table, key) = self.place.unzip();
        let is_keyed = idempotency_key.is_some();
        Task {
            home: home.map(|home| home.hash as i64).or(idempotency_key.as_deref().map(hash)).unwrap_or(random[0]),
            number: idempotency_key.as_ref().map_or(random[1], scoped),
            queue: policy.queue.or_else(|| defaults.queue.clone()).filter(|queue| queue != DEFAULT_QUEUE),
            table,
            table_id: home.map(|home| home.table),
            key,
            args: Some(self.args),
            owner,
            at_us: due_us.unwrap_or(0),
            attempts_max: policy.attempts.or(defaults.attempts).unwrap_or(ATTEMPTS_DEFAULT),
            priority: policy.priority.or(defaults.priority).unwrap_or(0),
            at_most_once: policy.at_most_once.or(defaults.at_most_once).unwrap_or(false),
            timeout_ms: policy.timeout_ms.or(defaults.timeout_ms),
            expires_us: self.expires_ms.map(|after_ms| due_us.unwrap_or(now_us) + after_ms as i64 * MILLISECOND_US),
            digest: is_keyed.then(|| xxh3_64_with_seed(self.task.as_bytes(), self.args_digest) as i64),
            remember_s: is_keyed.then(|| self.remember_ms.unwrap_or(REMEMBER_MS_DEFAULT).div_ceil(1_000) as u32),
            idempotency_key,
            name: self.task,
            ..Task::default()
        }
    }
}

fn read_table_and_key(options: &Options<'_>) -> Result<Option<(String, ByteBuf)>> {
    match (options.short_string("table")?, options.raw("key")) {
        (None, None) => Ok(None),
        (Some(_), Some(key)) if key.len() > KEY_BYTES_MAX => {
            Err(Error::new(Code::LimitExceeded, format!("the key of a task has at most {} KiB", KEY_BYTES_MAX >> 10)))
        }
        (Some(table), Some(key)) => {
            let head: &[u8] = if Reader::new(key).array_len().is_ok() { &[] } else { &[0x91] };
            Ok(Some((table.to_owned(), [head, key].concat().into())))
        }
        _ => Err(Error::new(Code::Argument, "a task needs both \"table\" and \"key\", or neither")),
    }
}

fn time_us(mut value: Reader<'_>) -> Option<i64> {
    let time_us = match value.clone().str() {
        Ok(text) => parse_timestamp(text).ok()?,
        Err(_) => (value.number().ok().filter(|seconds| seconds.is_finite())? * 1e6) as i64,
    };
    (0..TIME_US_MAX).contains(&time_us).then_some(time_us)
}
