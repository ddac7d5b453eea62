//! Opens Tarantool's log and storage with `box.cfg`, and changes its dynamic options.

use super::notes::{self, SpaceSpec};
use crate::host::lua::internal;
use crate::host::lua::script::Script;
use crate::host::{Deadline, FiberMutex, cpu_yield, endpoint, logger};
use crate::net::{self, follower};
use boot::config::WalMode;
use boot::{Address, Config};
use model::msgpack::*;
use model::{Code, Error, Result};
use std::cell::Cell;
use std::fs::OpenOptions;
use std::path::Path;
use std::rc::Rc;

/// A larger readahead than Tarantool's default, so that batches arrive in one piece.
const READAHEAD_BYTES: u64 = 1 << 20;
/// The most requests that Tarantool processes at once; the default throttles routers.
const NET_MSG_MAX: u64 = 16_384;

/// How long a change of upstreams waits for this instance's own rows; after that the caller polls for them.
const OWN_ROWS_SYNC_S: u64 = 1;
/// The connect timeout for the members from which this instance fetches its own lost rows.
const CONNECT_S: u64 = 5;

/// Prefixes of the `log` option that do not name a file.
const NO_FILE: [&str; 3] = ["|", "pipe:", "syslog:"];

/// The name of the log file; None if the log is not a file.
pub fn log_file(config: &Config) -> Option<&str> {
    let log = config.log.as_deref().filter(|log| !NO_FILE.iter().any(|prefix| log.starts_with(prefix)))?;
    Some(log.strip_prefix("file:").unwrap_or(log))
}

/// Opens the configured log. `box.cfg` would do that too, but it runs only after the cluster has been found.
///
/// Errors: `Config` when the log is not writable, or this process has already opened another.
pub fn open_log(config: &Config, folder: &Path) -> Result<()> {
    let failed = |cause: &dyn std::fmt::Display, hint: &str| {
        Error::new(Code::Config, format!("picodata.start: the log cannot be opened: {cause}")).with_hint(hint)
    };
    let mut options = Options::default();
    options.uint("level", config.log_level.into());
    if let Some(log) = &config.log {
        options.text("log", log);
    }
    if config.is_log_json {
        options.text("format", "json");
    }
    if let Some(path) = log_file(config).map(|name| folder.join(name)) {
        // Tarantool exits if it cannot write there.
        let opened = OpenOptions::new().create(true).append(true).open(&path);
        opened.map_err(|e| failed(&format!("{}: {e}", path.display()), "log takes a file name, or 'pipe: ...'"))?;
    }
    // Relative paths are resolved against the data folder, as in `box.cfg`.
    let before = std::env::current_dir();
    std::env::set_current_dir(folder).map_err(|e| failed(&e, "data_dir takes a folder that this process may enter"))?;
    let opened = call(&internal::BOX_CFG, "open_log", &options.finish());
    if let Ok(before) = before {
        // This fails only if the old directory was deleted, which is harmless.
        let _ = std::env::set_current_dir(before);
    }
    opened.map_err(|error| failed(&error.message, "call picodata.start in a new process"))?;
    if config.is_log_json {
        logger::use_json();
    }
    Ok(())
}

/// Opens the storage in `folder` with the given instance and replicaset UUIDs. The first member of a replicaset
/// bootstraps it. Clients cannot connect yet.
///
/// Errors: `Storage` with Tarantool's message.
pub fn open(config: &Config, folder: &Path, instance_uuid: &str, replicaset_uuid: &str, is_first: bool) -> Result<()> {
    let folder = folder.to_str().ok_or_else(|| Error::new(Code::Config, "data_dir is not valid UTF-8"))?;
    let mut options = Options::default();
    for key in ["work_dir", "memtx_dir", "wal_dir", "vinyl_dir"] {
        options.text(key, folder);
    }
    options.text("instance_uuid", instance_uuid);
    options.text("replicaset_uuid", replicaset_uuid);
    options.text("wal_mode", if config.wal_mode == WalMode::Fsync { "fsync" } else { "write" });
    options.uint("memtx_memory", super::headroom::restore(Path::new(folder), config));
    options.uint("readahead", READAHEAD_BYTES);
    options.uint("net_msg_max", NET_MSG_MAX);
    options.uint("log_level", config.log_level.into());
    if let Some(log) = &config.log {
        options.text("log", log);
    }
    if config.is_log_json {
        options.text("log_format", "json");
    }
    options.uint("replication_connect_quorum", 0);
    options.bool("read_only", !is_first);
    // This reads all of the instance's files in one call, which must not starve other processes on the machine.
    cpu_yield::with_periodic_yield(|| call(&internal::BOX_CFG, "open", &options.finish()))
}

/// Makes Tarantool accept clients: on the public port, or behind the gateway. Users and functions must already exist.
///
/// Errors: `Storage` when Tarantool cannot load the libraries of the functions, or listen.
pub fn listen(config: &Config) -> Result<()> {
    internal::FUNCTIONS.call_msgpack("load_libraries", &[0x90]).map_err(|error| {
        let hint = "set TMPDIR to a folder that has free space and is not mounted noexec";
        error.with_subject("Tarantool could not load picodata's libraries through the temporary folder").with_hint(hint)
    })?;
    crate::host::lua::decoder::guard_requests();
    crate::host::stored_functions::install();
    internal::AUTHENTICATION.call_msgpack("install", &[0x90])?;
    let mut listen = Options::default();
    if config.tls.is_some() {
        internal::AUTHENTICATION.call_msgpack("resolve_relayed_peers", &[0x90])?;
        listen.text("listen", &net::tls::tarantool_uri());
    } else {
        listen.text("listen", &config.listen.to_string());
    }
    call(&internal::BOX_CFG, "configure", &listen.finish())
}

/// Whether this process has called `box.cfg`.
pub fn is_configured() -> Result<bool> {
    Reader::new(&internal::BOX_CFG.call_msgpack("is_open", &[0x90])?).bool()
}

/// Sets the members that this instance replicates from.
pub fn set_replication(members: &[Address]) -> Result<()> {
    // Tarantool takes one password, and all members of a replicaset accept the same.
    let secret = members.first().map(|member| net::secret_for(&member.to_string())).unwrap_or_default();
    let addresses = match net::tls::gateway() {
        Some(gateway) => net::tls::open_tunnels(&gateway, members)?,
        None => {
            follower::set_upstream_ports(members.iter().map(|member| member.port).collect());
            members.iter().map(Address::to_string).collect()
        }
    };
    internal::REPLICATION.call_msgpack("follow", &wire::message::encode(&(secret, addresses))?).map(drop)
}

/// Sets whether upstreams that are added from now on also send this instance's own rows. Tarantool requests those only
/// in orphan mode, which lasts until one member is connected and its rows have arrived.
pub fn set_fetch_own_rows(is_enabled: bool) -> Result<()> {
    let mut options = Options::default();
    options.uint("replication_connect_quorum", is_enabled.into());
    options.uint("replication_connect_timeout", CONNECT_S);
    options.uint("replication_sync_timeout", OWN_ROWS_SYNC_S);
    call(&internal::BOX_CFG, "configure", &options.finish())
}

/// The size limit of a tuple.
pub fn tuple_bytes_max(engine: model::Engine) -> Result<usize> {
    let mut args = Vec::new();
    write_array_len(&mut args, 1);
    write_str(&mut args, engine.name());
    Ok(Reader::new(&internal::BOX_CFG.call_msgpack("tuple_bytes_max", &args)?).uint()? as usize)
}

/// Runs `work` while Tarantool begins no automatic checkpoint. Yields.
pub fn without_checkpoints(work: impl FnOnce() -> Result<()>) -> Result<()> {
    tx_local! {
        static CALLS: Cell<usize> = const { Cell::new(0) };
        /// `box.cfg` may yield.
        static SWITCHING: Result<Rc<FiberMutex>> = FiberMutex::new("the options of checkpoints");
    }
    let switch = || {
        let function = || if CALLS.get() > 0 { "suspend" } else { "resume" };
        SWITCHING.with(Clone::clone)?.run(Deadline::NEVER, || internal::CHECKPOINTS.call_msgpack(function(), &[0x90]))
    };
    CALLS.set(CALLS.get() + 1);
    let result = switch().and_then(|_| crate::host::guard::catch_panic(work));
    CALLS.set(CALLS.get() - 1);
    switch().and(result)
}

pub fn set_memtx_quota(bytes: u64) -> Result<()> {
    let mut options = Options::default();
    options.uint("memtx_memory", bytes);
    call(&internal::BOX_CFG, "configure", &options.finish())
}

pub fn set_read_only(read_only: bool) -> Result<()> {
    let mut options = Options::default();
    options.bool("read_only", read_only);
    call(&internal::BOX_CFG, "configure", &options.finish())
}

/// Creates any missing picodata users, functions and spaces, including the `local` spaces, and sets the password of
/// `admin` if one is given. The instance must be writable.
pub fn create(password: Option<&str>, local: &[SpaceSpec]) -> Result<()> {
    let mut spec = Vec::new();
    write_map_len(&mut spec, 3 + usize::from(password.is_some()));
    write_str(&mut spec, "secrets");
    let secrets = net::secrets::known();
    write_array_len(&mut spec, secrets.len());
    secrets.iter().for_each(|secret| write_str(&mut spec, secret));
    if let Some(password) = password {
        write_str(&mut spec, "admin_password");
        write_str(&mut spec, password);
    }
    write_str(&mut spec, "functions");
    let names: Vec<&str> = endpoint::names().into_iter().filter(|name| *name != "picodata.start").collect();
    write_array_len(&mut spec, names.len());
    for name in names {
        write_map_len(&mut spec, 2);
        write_str(&mut spec, "name");
        write_str(&mut spec, name);
        write_str(&mut spec, "peer");
        write_bool(&mut spec, name.starts_with(endpoint::PEER_PREFIX));
    }
    write_str(&mut spec, "spaces");
    let spaces = local
        .iter()
        .chain([&notes::LOCAL_STATE_SPEC])
        .map(|space| (space, true))
        .chain(notes::REPLICATED_SPECS.iter().map(|space| (space, false)));
    write_array_len(&mut spec, local.len() + 1 + notes::REPLICATED_SPECS.len());
    for ((id, name, fields), is_local) in spaces {
        write_map_len(&mut spec, 5);
        write_str(&mut spec, "is_local");
        write_bool(&mut spec, is_local);
        write_str(&mut spec, "id");
        write_uint(&mut spec, (*id).into());
        write_str(&mut spec, "name");
        write_str(&mut spec, name);
        write_str(&mut spec, "format");
        write_array_len(&mut spec, fields.len());
        for (name, ty) in *fields {
            write_array_len(&mut spec, 2);
            write_str(&mut spec, name);
            write_str(&mut spec, ty);
        }
        write_str(&mut spec, "parts");
        write_array_len(&mut spec, 1);
        write_array_len(&mut spec, 2);
        write_uint(&mut spec, 1);
        write_str(&mut spec, fields[0].1);
    }
    call(&internal::BOOTSTRAP, "create", &spec)
}

fn call(script: &Script, name: &str, argument: &[u8]) -> Result<()> {
    let mut args = Vec::with_capacity(argument.len() + 1);
    write_array_len(&mut args, 1);
    args.extend_from_slice(argument);
    script.call_msgpack(name, &args).map(|_| ())
}

/// A builder for a map of `box.cfg` options.
#[derive(Default)]
struct Options {
    count: usize,
    body: Vec<u8>,
}

impl Options {
    fn key(&mut self, key: &str) -> &mut Vec<u8> {
        self.count += 1;
        write_str(&mut self.body, key);
        &mut self.body
    }

    fn text(&mut self, key: &str, value: &str) {
        write_str(self.key(key), value);
    }

    fn uint(&mut self, key: &str, value: u64) {
        write_uint(self.key(key), value);
    }

    fn bool(&mut self, key: &str, value: bool) {
        write_bool(self.key(key), value);
    }

    fn finish(self) -> Vec<u8> {
        let mut map = Vec::with_capacity(self.body.len() + 3);
        write_map_len(&mut map, self.count);
        map.extend_from_slice(&self.body);
        map
    }
}
