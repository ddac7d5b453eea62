//! The description of a version of a role: its `role.yaml`, and the exports of its `init.lua`.

use super::RolePlacement;
use super::config::{Config, Field};
use model::access::ADMIN;
use model::msgpack::Reader;
use model::options::{Options, items};
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use tasks::{Schedule, TaskPolicy};

/// Limit on the functions, on the tasks and on the schedules of one role.
const MEMBERS_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 63;
/// These prefixes already have a meaning in qualified names.
const RESERVED: [&str; 3] = ["picodata", "box", "public"];
const TIMEOUT_MS_DEFAULT: u64 = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HandlerKind {
    /// One transaction at the master.
    Transaction,
    /// A task handler that runs on the instances where the role is placed, which claim its tasks from the master.
    Compute,
    /// Claimed by workers outside the cluster.
    Outside,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handler {
    pub kind: HandlerKind,
    pub has_apply: bool,
    /// The C function that implements `compute`.
    pub native: Option<String>,
    pub policy: TaskPolicy,
}

impl Handler {
    /// Parses a task's Lua table, in which each function is replaced by `true`.
    fn read(map: &[u8]) -> Result<Handler> {
        let options = Options::read(Some(map), &[&["run", "compute", "apply"], TaskPolicy::OPTIONS])?;
        let has =
            |name| options.get(name, || "a function".into(), |mut value| value.bool().ok()).map(|is| is.is_some());
        let native = options.short_string("compute").unwrap_or(None).map(str::to_owned);
        let has_apply = has("apply")?;
        let kind = match (has("run")?, native.is_some() || has("compute")?) {
            (true, false) if !has_apply => HandlerKind::Transaction,
            (true, _) => return Err(Error::new(Code::Argument, "a task needs either run, or compute and apply")),
            (false, true) => HandlerKind::Compute,
            (false, false) => HandlerKind::Outside,
        };
        Ok(Handler { kind, has_apply, native, policy: TaskPolicy::read(&options)? })
    }
}

/// Names of functions, tasks and schedules are qualified: `shop.total`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub name: String,
    pub version: String,
    pub place: RolePlacement,
    pub needs: BTreeSet<String>,
    pub config: Config,
    pub schedules: BTreeMap<String, Schedule>,
    /// The timeout of each lifecycle step.
    pub timeout_ms: u64,
    pub functions: BTreeSet<String>,
    pub tasks: BTreeMap<String, Handler>,
    /// The hooks that it defines, out of `start`, `stop`, `configure`, `check` and `validate`.
    pub hooks: BTreeSet<String>,
}

impl Manifest {
    /// Reads `role.yaml` as MessagePack. Errors: `Config`.
    pub fn read(yaml: &[u8], now_us: i64) -> Result<Manifest> {
        let read = || {
            let known = ["name", "version", "description", "place", "needs", "config", "schedules", "timeout"];
            let options = Options::read(Some(yaml), &[&known])?;
            let name = options.required_name("name")?;
            check_name(name)?;
            if RESERVED.contains(&name) {
                return Err(Error::new(Code::Config, format!("the name \"{name}\" is taken: choose another")));
            }
            Ok(Manifest {
                name: name.to_owned(),
                version: options.required_name("version")?.to_owned(),
                place: options
                    .raw("place")
                    .map_or(Ok(RolePlacement::default()), RolePlacement::read)
                    .map_err(|e| e.with_subject("place"))?,
                needs: names(options.array("needs")?)?,
                config: Config { schema: options.map("config", Field::read)?, given: BTreeMap::new() },
                schedules: members(name, options.map("schedules", |map| Schedule::read(map, ADMIN, now_us))?)?,
                timeout_ms: options.duration_ms("timeout", 0.01..=3_600.0)?.unwrap_or(TIMEOUT_MS_DEFAULT),
                functions: BTreeSet::new(),
                tasks: BTreeMap::new(),
                hooks: BTreeSet::new(),
            })
        };
        read().map_err(|error| Error { code: Code::Config, ..error.with_subject("role.yaml") })
    }

    /// Adds the exports of `init.lua`: `{functions = {name = true}, tasks = {name = {...}}, hooks = {name, ...}}`.
    ///
    /// Errors: `Config`.
    pub fn with_exports(self, offers: &[u8]) -> Result<Manifest> {
        let read = || -> Result<Manifest> {
            let options = Options::read(Some(offers), &[&["functions", "tasks", "hooks"]])?;
            Ok(Manifest {
                functions: members(&self.name, options.map("functions", |_| Ok(()))?)?.into_keys().collect(),
                tasks: members(&self.name, options.map("tasks", Handler::read)?)?,
                hooks: names(options.array("hooks")?)?,
                ..self
            })
        };
        read().map_err(|error| Error { code: Code::Config, ..error.with_subject("init.lua") })
    }
}

fn names(array: &[u8]) -> Result<BTreeSet<String>> {
    items(array)?.into_iter().map(|name| Reader::new(name).str().map(str::to_owned)).collect()
}

fn members<T>(role: &str, by_name: BTreeMap<String, T>) -> Result<BTreeMap<String, T>> {
    if by_name.len() > MEMBERS_MAX {
        return Err(Error::new(
            Code::Config,
            format!("a role has {MEMBERS_MAX} functions, tasks and schedules at most"),
        ));
    }
    by_name.into_iter().map(|(name, member)| check_name(&name).map(|()| (format!("{role}.{name}"), member))).collect()
}

fn check_name(name: &str) -> Result<()> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_plain && name.len() <= NAME_BYTES_MAX && name.starts_with(|first: char| !first.is_ascii_digit()) {
        return Ok(());
    }
    Err(Error::new(Code::Config, format!("\"{name}\" is not a valid name"))
        .with_hint(format!("use up to {NAME_BYTES_MAX} Latin letters, digits and _, and no digit first")))
}
