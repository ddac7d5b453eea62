//! Opens Tarantool's log and its storage, with `box.cfg`, and changes what may change while that is open.

use super::notes::{self, SpaceSpec};
use crate::host::{door, processor, setup};
use crate::net::follower;
use boot::config::WalMode;
use boot::{Address, Config};
use model::msgpack::*;
use model::{Code, Error, Result};
use std::fs::OpenOptions;
use std::path::Path;

/// A larger readahead than Tarantool's default, so that batches arrive in one piece.
const READAHEAD_BYTES: u64 = 1 << 20;
/// Requests that Tarantool reads before it waits for answers; the default throttles routers.
const NET_MSG_MAX: u64 = 16_384;

/// How long a change of the followed members waits for rows of this instance's own; its caller looks by itself after
/// that.
const OWN_ROWS_SYNC_S: u64 = 1;
/// How long members whose rows are asked for may take to answer.
const CONNECT_S: u64 = 5;

/// What the option `log` begins with where it names no file.
const NO_FILE: [&str; 3] = ["|", "pipe:", "syslog:"];

/// Has the log go where the configuration says. `box.cfg` would do it too, but only once the cluster is found.
///
/// Errors: `Config` when it can not be written, or this process has opened another one.
pub fn open_log(config: &Config, folder: &Path) -> Result<()> {
    let failed = |cause: &dyn std::fmt::Display, hint: &str| {
        Error::new(Code::Config, format!("picodata.start: the log can not be opened: {cause}")).with_hint(hint)
    };
    let mut options = Options::default();
    options.uint("level", config.log_level.into());
    if let Some(log) = &config.log {
        options.text("log", log);
        if !NO_FILE.iter().any(|prefix| log.starts_with(prefix)) {
            // Tarantool ends the process when it can not write there.
            let path = folder.join(log.strip_prefix("file:").unwrap_or(log));
            let opened = OpenOptions::new().create(true).append(true).open(&path);
            opened.map_err(|e| failed(&format!("{}: {e}", path.display()), "log takes a file name, or 'pipe: ...'"))?;
        }
    }
    // A relative name is one in the data folder, as it is for `box.cfg`.
    let before = std::env::current_dir();
    std::env::set_current_dir(folder).map_err(|e| failed(&e, "data_dir takes a folder that this process may enter"))?;
    let opened = call("open_log", &options.finish());
    if let Ok(before) = before {
        // Where it is gone, there is nothing to go back to.
        let _ = std::env::set_current_dir(before);
    }
    opened.map_err(|error| failed(&error.message, "call picodata.start in a new process"))
}

/// Opens what is in the folder, as the instance with the first of the two UUIDs in the replicaset with the second. The
/// first member of a replicaset makes it. No client can connect yet.
///
/// Errors: `Storage` with Tarantool's words.
pub fn open(config: &Config, folder: &Path, (instance, replicaset): (&str, &str), is_first: bool) -> Result<()> {
    let folder = folder.to_str().ok_or_else(|| Error::new(Code::Config, "data_dir is not valid UTF-8"))?;
    let mut options = Options::default();
    for key in ["work_dir", "memtx_dir", "wal_dir", "vinyl_dir"] {
        options.text(key, folder);
    }
    options.text("instance_uuid", instance);
    options.text("replicaset_uuid", replicaset);
    options.text("wal_mode", if config.wal_mode == WalMode::Fsync { "fsync" } else { "write" });
    options.uint("memtx_memory", config.memtx_memory_bytes);
    options.uint("readahead", READAHEAD_BYTES);
    options.uint("net_msg_max", NET_MSG_MAX);
    options.uint("log_level", config.log_level.into());
    if let Some(log) = &config.log {
        options.text("log", log);
    }
    options.uint("replication_connect_quorum", 0);
    options.bool("read_only", !is_first);
    // It reads all files of the instance before it comes back, and others run on this machine.
    processor::giving_way(|| call("open", &options.finish()))
}

/// Lets clients connect, which find users and functions in place.
///
/// Errors: `Storage` when Tarantool can not load the libraries of the functions, or listen.
pub fn listen(config: &Config) -> Result<()> {
    setup::call("load_libraries", &[0x90]).map_err(|error| {
        let hint = "set TMPDIR to a folder that has room and is not mounted noexec";
        error.about("Tarantool could not load picodata's libraries through the temporary folder").with_hint(hint)
    })?;
    crate::host::stored_functions::install();
    let mut listen = Options::default();
    listen.text("listen", &config.listen.to_string());
    call("configure", &listen.finish())
}

/// Whether this process has called `box.cfg`.
pub fn is_open() -> Result<bool> {
    Reader::new(&setup::call("is_open", &[0x90])?).bool()
}

/// Sets which members this instance follows.
pub fn set_replication(config: &Config, members: &[Address]) -> Result<()> {
    let mut args = Vec::new();
    write_array_len(&mut args, 2);
    write_str(&mut args, &config.cluster_secret);
    write_array_len(&mut args, members.len());
    members.iter().for_each(|member| write_str(&mut args, &member.to_string()));
    follower::follow(members.iter().map(|member| member.port).collect());
    setup::call("follow", &args).map(drop)
}

/// Whether members that are followed from now on are asked for this instance's own rows too. Tarantool does that in its
/// orphan mode only, which it keeps until one member is connected and what that has is here.
pub fn ask_for_own_rows(asks: bool) -> Result<()> {
    let mut options = Options::default();
    options.uint("replication_connect_quorum", asks.into());
    options.uint("replication_connect_timeout", CONNECT_S);
    options.uint("replication_sync_timeout", OWN_ROWS_SYNC_S);
    call("configure", &options.finish())
}

pub fn set_read_only(read_only: bool) -> Result<()> {
    let mut options = Options::default();
    options.bool("read_only", read_only);
    call("configure", &options.finish())
}

/// Makes users, functions and spaces of ours that are missing, `local` ones among them, and sets the password of `admin`
/// if one is given; on a writable instance.
pub fn create(config: &Config, password: Option<&str>, local: &[SpaceSpec]) -> Result<()> {
    let mut spec = Vec::new();
    write_map_len(&mut spec, 3 + usize::from(password.is_some()));
    write_str(&mut spec, "secret");
    write_str(&mut spec, &config.cluster_secret);
    if let Some(password) = password {
        write_str(&mut spec, "admin_password");
        write_str(&mut spec, password);
    }
    write_str(&mut spec, "functions");
    let names: Vec<&str> = door::names().into_iter().filter(|name| *name != "picodata.start").collect();
    write_array_len(&mut spec, names.len());
    for name in names {
        write_map_len(&mut spec, 2);
        write_str(&mut spec, "name");
        write_str(&mut spec, name);
        write_str(&mut spec, "peer");
        write_bool(&mut spec, name.starts_with(door::PEERS));
    }
    write_str(&mut spec, "spaces");
    let spaces = local.iter().chain([&notes::LOCAL]).map(|space| (space, true)).chain([(&notes::REPLICATED, false)]);
    write_array_len(&mut spec, local.len() + 2);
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
    call("create", &spec)
}

fn call(name: &str, argument: &[u8]) -> Result<()> {
    let mut args = Vec::with_capacity(argument.len() + 1);
    write_array_len(&mut args, 1);
    args.extend_from_slice(argument);
    setup::call(name, &args).map(|_| ())
}

/// A map of box.cfg's options under construction.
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
