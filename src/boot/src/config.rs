//! Decodes and validates the options of `picodata.start` before anything else happens.
//!
//! Every key's type, default and limits are defined here. `picodata.help('start')` prints the table `KEYS`.

use crate::address::Address;
use crate::http::HttpConfig;
use crate::listener::check_distinct;
use crate::pg::PgConfig;
use crate::secrets::{self, ReadFile};
use crate::tls::TlsConfig;
use crate::{size, yaml};
use model::error::closest_name;
use model::msgpack::Reader;
use model::{Code, Error, Result, Value};
use std::collections::BTreeMap;

/// The validated options of `picodata.start`.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    pub name: String,
    pub cluster: String,
    pub data_dir: String,
    pub listen: Address,
    pub advertise: Address,
    pub peers: Vec<Address>,
    pub tls: Option<TlsConfig>,
    pub http: Option<HttpConfig>,
    pub pg: Option<PgConfig>,
    pub tier: String,
    pub failure_domain: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// The dead instance that this one replaces when it joins.
    pub replaces: Option<String>,
    /// The tier's replication factor, used only when this instance bootstraps the cluster.
    pub replication_factor: u8,
    /// The tier's number of buckets, used only when this instance bootstraps the cluster.
    pub bucket_count: u32,
    pub admin_password: Option<String>,
    /// One secret; during a rotation, the new one and the old one.
    pub cluster_secrets: Vec<String>,
    /// The file that `cluster_secrets` came from.
    pub cluster_secret_file: Option<String>,
    pub memtx_memory_bytes: u64,
    pub wal_mode: WalMode,
    /// A file name or a pipe, as Tarantool's `log`; None for standard error.
    pub log: Option<String>,
    pub log_level: u8,
    pub is_log_json: bool,
    /// The audit file or named pipe; a relative path is resolved in the data folder.
    pub audit: Option<String>,
    /// Threads that plan and run SQL.
    pub sql_threads: u8,
    /// The limit on the temporary files of all queries; 0 disables spilling.
    pub sql_spill_bytes_max: u64,
    pub join_timeout_s: f64,
    /// The modules of other products that this instance provides, from `COMPAT_NAMES`.
    pub compat: Vec<String>,
}

/// The durability of a write: passed to the operating system, or synced to disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WalMode {
    Write,
    Fsync,
}

/// The description of an option: its name, its accepted values, and its default.
pub struct OptionInfo {
    pub name: &'static str,
    pub takes: &'static str,
    pub default: &'static str,
}

/// All keys of `picodata.start`.
pub const KEYS: &[OptionInfo] = &[
    OptionInfo { name: "name", takes: "the instance's name, unique in the cluster", default: "required" },
    OptionInfo {
        name: "cluster",
        takes: "the cluster's name; an instance never joins one of another name",
        default: "'demo'",
    },
    OptionInfo {
        name: "data_dir",
        takes: "the folder for this instance's data; created if missing",
        default: "the name",
    },
    OptionInfo { name: "listen", takes: "the address to listen on", default: "'127.0.0.1:3301'" },
    OptionInfo { name: "advertise", takes: "the address that others reach it by", default: "listen" },
    OptionInfo {
        name: "peers",
        takes: "one address, or a list of them, to find the cluster by",
        default: "{advertise}",
    },
    OptionInfo {
        name: "tls",
        takes: "a table such as {certificate='i1.crt', key='i1.key', ca='ca.crt'}, also with client_ca",
        default: "none: IPROTO is not encrypted",
    },
    OptionInfo {
        name: "http",
        takes: "a table such as {listen='127.0.0.1:8081'}, also with certificate and key, or tls=false, and client_ca \
                and metrics",
        default: "none: no HTTP server",
    },
    OptionInfo {
        name: "pg",
        takes: "a table such as {listen='127.0.0.1:4327'}, also with certificate and key, or tls=false, and client_ca, \
                connections_max and threads",
        default: "none: no port for PostgreSQL clients",
    },
    OptionInfo { name: "tier", takes: "the tier that the instance belongs to", default: "'default'" },
    OptionInfo { name: "failure_domain", takes: "a table such as {zone='a', rack='3'}", default: "{}" },
    OptionInfo { name: "labels", takes: "a table such as {kind='compute'}", default: "{}" },
    OptionInfo { name: "replaces", takes: "the name of a dead instance whose place this one takes", default: "none" },
    OptionInfo {
        name: "replication_factor",
        takes: "instances per replicaset, 1 to 31, when this instance bootstraps",
        default: "1",
    },
    OptionInfo {
        name: "bucket_count",
        takes: "buckets of the tier, 1 to 1000000, when this instance bootstraps",
        default: "3000",
    },
    OptionInfo {
        name: "admin_password",
        takes: "the password of the user admin",
        default: "none: admin cannot log in",
    },
    OptionInfo { name: "admin_password_file", takes: "a file with admin_password on one line", default: "none" },
    OptionInfo {
        name: "cluster_secret",
        takes: "the secret with which instances authenticate each other; for a rotation, the new and the old one",
        default: "the cluster's name, on loopback only",
    },
    OptionInfo {
        name: "cluster_secret_file",
        takes: "a file with cluster_secret; for a rotation, with the new and the old one on a line each",
        default: "none",
    },
    OptionInfo {
        name: "memtx_memory",
        takes: "bytes for memtx tables, or a size such as '2G'; 33554432 to 4398046510080",
        default: "1073741824",
    },
    OptionInfo { name: "wal_mode", takes: "'write' or 'fsync'", default: "'write'" },
    OptionInfo { name: "log", takes: "a file name, or 'pipe: ...'", default: "standard error" },
    OptionInfo { name: "log_level", takes: "0 to 7, or a name such as 'warn', 'info' or 'debug'", default: "5" },
    OptionInfo { name: "log_format", takes: "'plain' or 'json'", default: "'plain'" },
    OptionInfo { name: "audit", takes: "a file name", default: "none" },
    OptionInfo { name: "sql_threads", takes: "threads for SQL, 1 to 128", default: "the number of processors" },
    OptionInfo {
        name: "sql_spill_max",
        takes: "bytes for the temporary files of queries, or a size such as '2G'; 0 disables them",
        default: "10737418240",
    },
    OptionInfo {
        name: "join_timeout",
        takes: "seconds to search for the cluster before giving up",
        default: "no limit",
    },
    OptionInfo { name: "compat", takes: "a list of the APIs to provide, such as {'crud'}", default: "none" },
];

/// The values of the option `compat`. Each has a module in `lua/picodata/compat`.
const COMPAT_NAMES: &[&str] = &["crud", "vshard"];
/// Keys whose values must not appear in messages.
const SECRETS: [&str; 2] = ["admin_password", "cluster_secret"];
const NAME_BYTES_MAX: usize = 63;
const PEERS_MAX: usize = 1000;
/// The largest `memtx_memory` that Tarantool accepts.
const MEMTX_BYTES_MAX: i64 = 4_398_046_510_080;
/// Tarantool's names of the log levels, from 0.
const LOG_LEVELS: [&str; 8] = ["fatal", "syserror", "error", "crit", "warn", "info", "verbose", "debug"];

/// The decoded options that have not been read yet, by key.
struct RawOptions {
    values: BTreeMap<String, RawOption>,
}

enum RawOption {
    Scalar(Value),
    Strings(Vec<String>),
    Map(BTreeMap<String, String>),
}

impl Config {
    /// Like `parse_with_files`, but an option that names a file of secrets fails, as if the file did not exist.
    pub fn parse_without_files(options: &[u8], processors: usize) -> Result<Self> {
        Self::parse_with_files(options, processors, &|_| Err(std::io::ErrorKind::NotFound.into()))
    }

    /// Reads the options map, and the files of secrets that it names. `processors` is the default of `sql_threads`.
    ///
    /// Errors: `Config`, naming the key and its accepted values.
    pub fn parse_with_files(options: &[u8], processors: usize, read_file: ReadFile<'_>) -> Result<Self> {
        let mut table = RawOptions::read(options)?;
        let name = table.string("name")?.ok_or_else(|| option_error("name", "is missing"))?;
        check_name("name", &name)?;
        let cluster = table.string("cluster")?.unwrap_or_else(|| "demo".into());
        check_name("cluster", &cluster)?;
        let listen = table.address("listen")?.unwrap_or(Address { host: "127.0.0.1".into(), port: 3301 });
        let advertise = match table.address("advertise")? {
            Some(address) => address,
            None if listen.is_unspecified() => {
                return Err(option_error(
                    "advertise",
                    "is needed when listen is an address that others cannot connect to",
                ));
            }
            None => listen.clone(),
        };
        if advertise.is_unspecified() {
            return Err(option_error("advertise", "is an address that others cannot connect to"));
        }
        let peers = table.addresses("peers")?.unwrap_or_else(|| vec![advertise.clone()]);
        let admin_password = table.admin_password(read_file)?;
        let cluster_secret_file = table.path("cluster_secret_file")?;
        let secrets = table.cluster_secrets(cluster_secret_file.as_deref(), read_file)?;
        check_safety(&listen, admin_password.as_deref(), secrets.as_ref().map(|secrets| secrets[0].as_str()))?;
        let log = table.path("log")?.map(check_log).transpose()?;
        let tier = table.string("tier")?.unwrap_or_else(|| "default".into());
        check_name("tier", &tier)?;
        let tls = table.optional_map("tls").map(TlsConfig::read).transpose()?;
        let files = tls.as_ref().map(|tls| &tls.files);
        let config = Self {
            data_dir: table.path("data_dir")?.unwrap_or_else(|| name.clone()),
            listen,
            advertise,
            peers,
            http: table.optional_map("http").map(|values| HttpConfig::read(values, files)).transpose()?,
            pg: table.optional_map("pg").map(|values| PgConfig::read(values, files, processors)).transpose()?,
            tls,
            tier,
            failure_domain: table.map("failure_domain")?,
            labels: table.map("labels")?,
            replaces: table.string("replaces")?,
            replication_factor: table.integer("replication_factor", 1, 31)?.unwrap_or(1) as u8,
            bucket_count: table.integer("bucket_count", 1, 1_000_000)?.unwrap_or(3000) as u32,
            admin_password,
            cluster_secrets: secrets.unwrap_or_else(|| vec![cluster.clone()]),
            cluster_secret_file,
            memtx_memory_bytes: table.integer("memtx_memory", 32 << 20, MEMTX_BYTES_MAX)?.unwrap_or(1 << 30) as u64,
            wal_mode: match table.string("wal_mode")?.as_deref() {
                None | Some("write") => WalMode::Write,
                Some("fsync") => WalMode::Fsync,
                Some(_) => return Err(option_error("wal_mode", "is neither 'write' nor 'fsync'")),
            },
            is_log_json: table.is_log_json(log.as_deref())?,
            log,
            log_level: table.integer("log_level", 0, 7)?.unwrap_or(5) as u8,
            audit: table.path("audit")?,
            sql_threads: table.integer("sql_threads", 1, 128)?.unwrap_or(processors.clamp(1, 128) as i64) as u8,
            sql_spill_bytes_max: table.integer("sql_spill_max", 0, i64::MAX)?.unwrap_or(10 << 30) as u64,
            join_timeout_s: table.seconds("join_timeout")?.unwrap_or(f64::INFINITY),
            compat: table.choices("compat", COMPAT_NAMES)?,
            name,
            cluster,
        };
        table.finish()?;
        check_distinct(&[
            ("listen", Some(&config.listen)),
            ("http.listen", config.http.as_ref().map(|http| &http.listen)),
            ("pg.listen", config.pg.as_ref().map(|pg| &pg.listen)),
        ])?;
        Ok(config)
    }
}

/// Requires explicit passwords if the listen address is reachable from other machines.
fn check_safety(listen: &Address, admin_password: Option<&str>, secret: Option<&str>) -> Result<()> {
    for (key, value) in [("admin_password", admin_password), ("cluster_secret", secret)] {
        match value {
            Some("") => return Err(option_error(key, "is empty")),
            None if !listen.is_loopback() => {
                return Err(option_error(key, "is needed to listen on an address other than loopback"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Refuses the names that Tarantool does: it reads the text before a colon as the kind of the log.
fn check_log(log: String) -> Result<String> {
    if log.contains(':') && !["|", "file:", "pipe:", "syslog:"].iter().any(|kind| log.starts_with(kind)) {
        return Err(option_error("log", "has a colon, so it must begin with 'file:', 'pipe:' or 'syslog:'"));
    }
    Ok(log)
}

fn check_name(key: &str, name: &str) -> Result<()> {
    let fits = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.');
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.chars().all(fits) {
        return Err(option_error(
            key,
            &format!("must be 1 to {NAME_BYTES_MAX} characters from a-z, A-Z, 0-9, '_', '-' and '.', not \"{name}\""),
        ));
    }
    Ok(())
}

pub(crate) fn option_error(key: &str, why: &str) -> Error {
    let error = Error::new(Code::Config, format!("picodata.start: {key} {why}"));
    match KEYS.iter().find(|k| k.name == key) {
        Some(key) => error.with_hint(format!("{} takes {}", key.name, key.takes)),
        None => error,
    }
}

impl RawOptions {
    fn read(options: &[u8]) -> Result<Self> {
        let mut reader = Reader::new(options);
        let not_a_table = |_| Error::new(Code::Config, "picodata.start takes one table of options");
        let mut values = BTreeMap::new();
        // Lua encodes an empty table as an empty array.
        if reader.peek().map_err(not_a_table)? == 0x90 {
            return Ok(Self { values });
        }
        for _ in 0..reader.map_len().map_err(not_a_table)? {
            let key =
                reader.str().map_err(|_| Error::new(Code::Config, "picodata.start: option names must be strings"))?;
            let Some(known) = KEYS.iter().find(|k| k.name == key) else {
                let error = Error::new(Code::Config, format!("picodata.start: there is no option \"{key}\""));
                return Err(match closest_name(key, KEYS.iter().map(|k| k.name)) {
                    Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
                    None => error.with_hint("picodata.help('start') lists them"),
                });
            };
            let item = match known.name {
                "peers" | "compat" => read_strings(&mut reader),
                "tls" | "http" | "pg" if reader.take_nil() => Ok(RawOption::Scalar(Value::Null)),
                "failure_domain" | "labels" | "tls" | "http" | "pg" => read_map(key, &mut reader),
                "cluster_secret" if Reader::new(reader.rest()).array_len().is_ok() => read_strings(&mut reader),
                _ => reader.value().map(RawOption::Scalar),
            };
            let item = item.map_err(|error| match error.code {
                Code::Config => error,
                _ => option_error(known.name, "has a value of the wrong type"),
            })?;
            values.insert(key.to_owned(), item);
        }
        Ok(Self { values })
    }

    fn scalar(&mut self, key: &str) -> Option<Value> {
        match self.values.remove(key)? {
            RawOption::Scalar(Value::Null) => None,
            RawOption::Scalar(value) => Some(value),
            // Unreachable for a scalar key: `read` decodes only list and map options into these variants.
            RawOption::Strings(_) | RawOption::Map(_) => None,
        }
    }

    fn string(&mut self, key: &str) -> Result<Option<String>> {
        match self.scalar(key) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(_) if SECRETS.contains(&key) => {
                Err(option_error(key, "must be a string").with_hint("write it in quotes"))
            }
            Some(other) => Err(option_error(key, &format!("must be a string, not {other}"))),
        }
    }

    /// Reads a file or folder path. Refuses `~`, which only a shell expands.
    fn path(&mut self, key: &str) -> Result<Option<String>> {
        let path = self.string(key)?;
        match path {
            Some(path) if path == "~" || path.starts_with("~/") => Err(option_error(key, &format!("cannot be {path}"))
                .with_hint("write the home folder in full; a folder that is called ~ is ./~")),
            path => Ok(path),
        }
    }

    fn admin_password(&mut self, read_file: ReadFile<'_>) -> Result<Option<String>> {
        match (self.string("admin_password")?, self.path("admin_password_file")?) {
            (Some(_), Some(_)) => Err(option_error("admin_password_file", "cannot be given with admin_password")),
            (None, Some(path)) => secrets::read_admin_password(&path, read_file).map(Some),
            (password, None) => Ok(password),
        }
    }

    fn cluster_secrets(&mut self, file: Option<&str>, read_file: ReadFile<'_>) -> Result<Option<Vec<String>>> {
        const KEY: &str = "cluster_secret";
        let given = match self.values.get(KEY) {
            Some(RawOption::Strings(_)) => self.strings(KEY),
            _ => self.string(KEY)?.map(|secret| vec![secret]),
        };
        match (given, file) {
            (Some(_), Some(_)) => Err(option_error("cluster_secret_file", "cannot be given with cluster_secret")),
            (None, Some(path)) => secrets::read_cluster_secrets(path, read_file).map(Some),
            (given, None) => given.map(|given| secrets::check_cluster_secrets(KEY, given)).transpose(),
        }
    }

    fn is_log_json(&mut self, log: Option<&str>) -> Result<bool> {
        match self.string("log_format")?.as_deref() {
            None | Some("plain") => Ok(false),
            Some("json") if log.is_some_and(|log| log.starts_with("syslog:")) => {
                Err(option_error("log_format", "cannot be 'json' with a log in syslog"))
            }
            Some("json") => Ok(true),
            Some(_) => Err(option_error("log_format", "is neither 'plain' nor 'json'")),
        }
    }

    /// Reads a number that may be written as a string, as all values in a YAML file are.
    fn number(&mut self, key: &str) -> Option<Value> {
        let value = self.scalar(key)?;
        let Value::Text(text) = &value else { return Some(value) };
        let spelled = match key {
            "memtx_memory" | "sql_spill_max" => size::parse_bytes(text),
            "log_level" => log_level(text),
            _ => None,
        };
        Some(spelled.map(Value::Integer).or_else(|| yaml::number(text)).unwrap_or(value))
    }

    fn integer(&mut self, key: &str, min: i64, max: i64) -> Result<Option<i64>> {
        let number = match self.number(key) {
            None => return Ok(None),
            Some(Value::Integer(i)) => i,
            Some(Value::Double(d)) if d.fract() == 0.0 && d.abs() < 1e15 => d as i64,
            Some(other) => return Err(option_error(key, &format!("must be an integer, not {other}"))),
        };
        if !(min..=max).contains(&number) {
            return Err(option_error(key, &format!("cannot be {number}")));
        }
        Ok(Some(number))
    }

    fn seconds(&mut self, key: &str) -> Result<Option<f64>> {
        match self.number(key) {
            None => Ok(None),
            Some(Value::Integer(i)) if i > 0 => Ok(Some(i as f64)),
            Some(Value::Double(d)) if d > 0.0 => Ok(Some(d)),
            Some(other) => Err(option_error(key, &format!("must be a positive number of seconds, not {other}"))),
        }
    }

    fn address(&mut self, key: &str) -> Result<Option<Address>> {
        self.string(key)?.map(|text| text.parse().map_err(|e| with_option_name(key, e))).transpose()
    }

    fn strings(&mut self, key: &str) -> Option<Vec<String>> {
        if let RawOption::Strings(texts) = self.values.remove(key)? { Some(texts) } else { None }
    }

    fn addresses(&mut self, key: &str) -> Result<Option<Vec<Address>>> {
        let Some(texts) = self.strings(key) else { return Ok(None) };
        if texts.is_empty() || texts.len() > PEERS_MAX {
            return Err(option_error(key, &format!("must have 1 to {PEERS_MAX} addresses, not {}", texts.len())));
        }
        let mut addresses: Vec<Address> =
            texts.iter().map(|text| text.parse().map_err(|e| with_option_name(key, e))).collect::<Result<_>>()?;
        addresses.sort();
        addresses.dedup();
        Ok(Some(addresses))
    }

    /// Reads a list whose elements are among `known`, without duplicates.
    fn choices(&mut self, key: &str, known: &[&str]) -> Result<Vec<String>> {
        let Some(RawOption::Strings(mut names)) = self.values.remove(key) else { return Ok(Vec::new()) };
        if let Some(name) = names.iter().find(|name| !known.contains(&name.as_str())) {
            let error = option_error(key, &format!("cannot have \"{name}\""));
            return Err(error.with_hint(format!("it takes a list of these: {}", known.join(", "))));
        }
        names.sort();
        names.dedup();
        Ok(names)
    }

    fn map(&mut self, key: &str) -> Result<BTreeMap<String, String>> {
        Ok(self.optional_map(key).unwrap_or_default())
    }

    fn optional_map(&mut self, key: &str) -> Option<BTreeMap<String, String>> {
        match self.values.remove(key)? {
            RawOption::Map(map) => Some(map),
            _ => None,
        }
    }

    /// Checks that every option was read. A key in `KEYS` that nothing reads is a bug.
    fn finish(self) -> Result<()> {
        match self.values.into_keys().next() {
            None => Ok(()),
            Some(key) => Err(Error::internal(format!("option {key} is documented but not read"))),
        }
    }
}

fn with_option_name(key: &str, error: Error) -> Error {
    Error { message: format!("picodata.start: {key}: {}", error.message), ..error }
}

fn log_level(name: &str) -> Option<i64> {
    let name = if name.eq_ignore_ascii_case("warning") { "warn" } else { name };
    LOG_LEVELS.iter().position(|known| known.eq_ignore_ascii_case(name)).map(|level| level as i64)
}

fn read_strings(reader: &mut Reader<'_>) -> Result<RawOption> {
    if reader.take_nil() {
        return Ok(RawOption::Scalar(Value::Null));
    }
    let count = if Reader::new(reader.rest()).str().is_ok() { 1 } else { reader.array_len()? };
    (0..count).map(|_| reader.str().map(str::to_owned)).collect::<Result<_>>().map(RawOption::Strings)
}

fn read_map(key: &str, reader: &mut Reader<'_>) -> Result<RawOption> {
    if reader.take_nil() || reader.peek()? == 0x90 && reader.array_len()? == 0 {
        return Ok(RawOption::Map(BTreeMap::new()));
    }
    let count = reader.map_len()?;
    let pairs = (0..count).map(|_| {
        let name = reader.str()?.to_owned();
        match reader.value() {
            Ok(Value::Text(text)) => Ok((name, text)),
            Ok(Value::Integer(number)) => Ok((name, number.to_string())),
            Ok(Value::Boolean(flag)) => Ok((name, flag.to_string())),
            _ => Err(option_error(key, &format!("needs a string for \"{name}\""))),
        }
    });
    pairs.collect::<Result<_>>().map(RawOption::Map)
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::msgpack::*;

    fn options(pairs: &[(&str, Value)]) -> Vec<u8> {
        let mut out = Vec::new();
        write_map_len(&mut out, pairs.len());
        for (key, value) in pairs {
            write_str(&mut out, key);
            value.write_external(&mut out);
        }
        out
    }

    fn text(s: &str) -> Value {
        Value::Text(s.into())
    }

    fn refused(pairs: &[(&str, Value)]) -> String {
        let error = Config::parse_without_files(&options(pairs), 2).unwrap_err();
        assert_eq!(error.code, Code::Config);
        error.to_string()
    }

    #[test]
    fn only_the_name_is_required() {
        let config = Config::parse_without_files(&options(&[("name", text("i1"))]), 2).unwrap();
        assert_eq!(config.advertise.to_string(), "127.0.0.1:3301");
        assert_eq!(config.peers, vec![config.advertise.clone()]);
        assert_eq!((config.replication_factor, config.bucket_count, config.sql_threads), (1, 3000, 2));
        assert_eq!(config.data_dir, "i1");
        assert!(refused(&[]).contains("name is missing"));
        assert!(Config::parse_without_files(&[0x90], 2).is_err());
        assert!(Config::parse_without_files(&[0xc0], 2).is_err());
    }

    #[test]
    fn every_documented_key_is_read() {
        let pairs = [
            ("name", text("i1")),
            ("cluster", text("c")),
            ("data_dir", text("d")),
            ("listen", text("0.0.0.0:3301")),
            ("advertise", text("db1:3301")),
            ("peers", Value::Array(vec![text("db1:3301"), text("db2:3301"), text("db1:3301")])),
            ("tls", Value::Null),
            ("http", Value::Null),
            ("pg", Value::Null),
            ("tier", text("hot")),
            ("replication_factor", Value::Integer(3)),
            ("bucket_count", Value::Double(100.0)),
            ("admin_password", text("x")),
            ("admin_password_file", Value::Null),
            ("cluster_secret", text("y")),
            ("cluster_secret_file", Value::Null),
            ("memtx_memory", Value::Integer(1 << 26)),
            ("wal_mode", text("fsync")),
            ("log", text("l")),
            ("log_level", Value::Integer(6)),
            ("log_format", text("json")),
            ("audit", text("a")),
            ("sql_threads", Value::Integer(3)),
            ("sql_spill_max", text("2G")),
            ("join_timeout", Value::Integer(5)),
            ("labels", Value::Array(vec![])),
            ("failure_domain", Value::Array(vec![])),
            ("replaces", text("i0")),
            ("compat", Value::Array(vec![text("crud"), text("crud")])),
        ];
        assert_eq!(pairs.len(), KEYS.len());
        let config = Config::parse_without_files(&options(&pairs), 2).unwrap();
        assert_eq!(config.peers.len(), 2);
        assert_eq!(config.compat, ["crud"]);
        assert_eq!((config.wal_mode, config.sql_spill_bytes_max), (WalMode::Fsync, 2 << 30));
        assert_eq!((config.bucket_count, config.replaces.as_deref()), (100, Some("i0")));
    }

    #[test]
    fn errors_name_the_option_and_the_fault() {
        let with = |key, value| refused(&[("name", text("i1")), (key, value)]);
        assert!(with("lisen", text("x")).contains("did you mean \"listen\"?"));
        assert!(with("listen", text("nowhere")).contains("listen: \"nowhere\" is not an address"));
        assert!(with("listen", Value::Integer(3301)).contains("listen must be a string"));
        assert!(with("replication_factor", Value::Integer(0)).contains("cannot be 0"));
        assert!(with("replication_factor", text("two")).contains("must be an integer"));
        assert!(with("bucket_count", Value::Double(1.5)).contains("must be an integer"));
        assert!(with("peers", Value::Integer(3301)).contains("wrong type"));
        assert!(with("peers", Value::Array(vec![])).contains("1 to 1000 addresses"));
        assert!(with("http", text("localhost:8081")).contains("http takes a table"));
        assert!(with("http", Value::Array(vec![])).contains("http.listen is missing"));
        assert!(with("compat", text("curd")).contains("a list of these: crud"));
        assert!(with("wal_mode", text("none")).contains("neither"));
        assert!(with("data_dir", text("~/pico")).contains("home folder in full"));
        assert!(with("log", text("~/pico.log")).contains("home folder in full"));
        assert!(with("cluster_secret", text("")).contains("empty"));
        assert!(refused(&[("name", text("a b"))]).contains("name must be 1 to 63"));
    }

    fn from_yaml(lines: &str) -> Result<Config> {
        Config::parse_without_files(&yaml::parse(&format!("name: 1\n{lines}"), None)?.pack(&|_| true), 2)
    }

    #[test]
    fn sizes_levels_and_numbers_may_be_written_as_strings() {
        for (size, mib) in
            [("1G", 1024), ("512M", 512), ("1.5 GB", 1536), ("2GiB", 2048), ("64Mi", 64), ("67108864", 64)]
        {
            assert_eq!(from_yaml(&format!("memtx_memory: {size}")).unwrap().memtx_memory_bytes, mib << 20, "{size}");
        }
        for (name, level) in [("info", 5), ("WARNING", 4), ("debug", 7), ("6", 6)] {
            assert_eq!(from_yaml(&format!("log_level: {name}")).unwrap().log_level, level);
        }
        let config = from_yaml("peers: db1:3301\nfailure_domain: {rack: 03}\nadmin_password: 007\njoin_timeout: 0.5");
        let config = config.unwrap();
        assert_eq!(config.peers, ["db1:3301".parse::<Address>().unwrap()]);
        assert_eq!((config.failure_domain["rack"].as_str(), config.admin_password.as_deref()), ("03", Some("007")));
        assert_eq!(config.join_timeout_s, 0.5);
        for (lines, words) in [
            ("memtx_memory: 1 gallon", "must be an integer"),
            ("log_level: loud", "'info'"),
            ("peers:", "not an address"),
            ("labels: {kind: [a]}", "\"kind\""),
        ] {
            let message = from_yaml(lines).unwrap_err().to_string();
            assert!(message.contains(words), "{message}");
        }
    }

    #[test]
    fn secrets_come_from_options_or_from_files() {
        let files = [("admin_password_file", text("pw")), ("cluster_secret_file", text("new\nold"))];
        let pairs = [&[("name", text("i1")), ("listen", text("10.0.0.1:3301"))], &files[..]].concat();
        // Each file contains its own name.
        let config = Config::parse_with_files(&options(&pairs), 2, &|path| Ok(path.into())).unwrap();
        assert_eq!(config.admin_password.as_deref(), Some("pw"));
        assert_eq!(config.cluster_secrets, ["new", "old"]);
        assert_eq!(from_yaml("cluster_secret: [new, 007]").unwrap().cluster_secrets, ["new", "007"]);
        for (lines, words) in [
            ("cluster_secret: []", "is empty"),
            ("cluster_secret: [a, '']", "is empty"),
            ("cluster_secret: a\ncluster_secret_file: b", "cannot be given with cluster_secret"),
            ("admin_password: a\nadmin_password_file: b", "cannot be given with admin_password"),
            ("admin_password_file: b", "b cannot be read"),
        ] {
            let message = from_yaml(lines).unwrap_err().to_string();
            assert!(message.contains(words), "{message}");
        }
    }

    #[test]
    fn the_log_is_json_only_where_tarantool_can_write_it() {
        assert!(from_yaml("log_format: json").unwrap().is_log_json && !from_yaml("").unwrap().is_log_json);
        assert!(from_yaml("log_format: xml").unwrap_err().message.contains("neither"));
        assert!(from_yaml("log_format: json\nlog: 'syslog:'").unwrap_err().message.contains("syslog"));
    }

    #[test]
    fn error_messages_do_not_contain_secrets() {
        let with = |key, value| refused(&[("name", text("i1")), (key, value)]);
        for key in SECRETS {
            let message = with(key, Value::Integer(987_654));
            assert!(message.contains("in quotes") && !message.contains("987654"), "{message}");
        }
        for value in [text("admin:hush@db1:3301"), Value::Array(vec![text("admin:hush@db1:3301")])] {
            let key = if matches!(value, Value::Text(_)) { "listen" } else { "peers" };
            let message = with(key, value);
            assert!(message.contains("db1:3301") && !message.contains("hush"), "{message}");
        }
    }

    #[test]
    fn a_non_loopback_listen_address_requires_passwords() {
        let open = [("name", text("i1")), ("listen", text("10.0.0.1:3301"))];
        assert!(refused(&open).contains("admin_password is needed"));
        let mut half = open.to_vec();
        half.push(("admin_password", text("x")));
        assert!(refused(&half).contains("cluster_secret is needed"));
        half.push(("cluster_secret", text("y")));
        assert!(Config::parse_without_files(&options(&half), 2).is_ok());
    }
}
