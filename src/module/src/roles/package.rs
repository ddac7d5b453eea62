//! A role's package of files: builds it from a deploy's argument, splits it for storage in the catalog, and reads its
//! manifest and migrations.

use crate::bridge;
use crate::host::lua::script::{Arg, PROGRAM_HELPERS, Script};
use crate::host::lua::watchdog;
use crate::host::{Deadline, clock};
use boot::yaml;
use catalog::programs::{Archive, FILES_BYTES_MAX, Manifest, Programs};
use migrations::files::RoleFiles;
use model::msgpack::{Reader, write_bin, write_map_len, write_str};
use model::options::entries;
use model::{Code, Error, Result};
use std::collections::BTreeMap;
use std::ffi::CStr;
use std::time::Duration;
use wire::message::decode;
use xxhash_rust::xxh3::xxh3_64;

static LUA: Script =
    Script { name: c"=picodata.package", source: include_str!("package.lua"), uses: &[&PROGRAM_HELPERS] };

/// The size of an uploaded piece: a Raft entry must be smaller than 1 MiB.
const PIECE_BYTES: usize = 256 << 10;
const FILES_MAX: usize = 2_000;
const MANIFEST_BYTES_MAX: usize = 256 << 10;
/// The time for parsing one file. It is long, because a file can have 16 MiB and worker threads may be busy.
const PARSE_TIMEOUT: Duration = Duration::from_secs(300);

/// A MessagePack map of paths to contents, in the order of the paths.
pub struct Package(pub Vec<u8>);

impl Package {
    /// Builds a package from a map of paths to contents in any order, or from the name of a folder on this machine.
    ///
    /// Errors: `Argument`, `Config`, `LimitExceeded`.
    pub fn from_argument(argument: &[u8]) -> Result<Package> {
        let folder = Reader::new(argument).str().ok().map(|path| read(c"folder", path.as_bytes())).transpose()?;
        let mut files = BTreeMap::new();
        for (path, content) in entries(folder.as_deref().unwrap_or(argument))? {
            let content = Reader::new(content).str_bytes().or_else(|_| Reader::new(content).bin());
            files.insert(
                path,
                content.map_err(|_| Error::new(Code::Argument, format!("the content of {path} is not a string")))?,
            );
        }
        let bytes: usize = files.iter().map(|(path, content)| path.len() + content.len()).sum();
        if bytes > FILES_BYTES_MAX || files.len() > FILES_MAX {
            let (count, mib) = (files.len(), FILES_BYTES_MAX >> 20);
            let message =
                format!("{count} files of {bytes} bytes: a role can have {FILES_MAX} files and {mib} MiB at most");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("list what it does not need in .roleignore"));
        }
        let mut packed = Vec::with_capacity(bytes + files.len() * 10 + 5);
        write_map_len(&mut packed, files.len());
        for (path, content) in files {
            write_str(&mut packed, path);
            write_bin(&mut packed, content);
        }
        Ok(Package(packed))
    }

    /// Reads a package from the catalog. Errors: `Conflict` when it is no longer there.
    pub fn from_catalog(programs: &Programs, archive: Archive) -> Result<Package> {
        Ok(Package(programs.archive_chunks(archive)?.iter().map(|piece| piece.as_slice()).collect::<Vec<_>>().concat()))
    }

    pub fn chunks(&self) -> impl Iterator<Item = &[u8]> {
        self.0.chunks(PIECE_BYTES)
    }

    pub fn archive(&self) -> Archive {
        Archive { digest: xxh3_64(&self.0), pieces: self.chunks().count() }
    }

    fn file(&self, path: &str) -> Result<&[u8]> {
        match entries(&self.0)?.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(path)) {
            Some((_, content)) => Reader::new(content).bin(),
            None => Err(Error::new(Code::Config, format!("the role has no {path}"))
                .with_hint("`picodata role new NAME` creates a folder with all required files")),
        }
    }

    /// Parses `role.yaml`. Errors: `Config`.
    pub fn manifest(&self) -> Result<Manifest> {
        let text = self.file("role.yaml")?;
        self.file("init.lua")?;
        if text.len() > MANIFEST_BYTES_MAX {
            return Err(Error::new(Code::Config, format!("role.yaml has more than {} KiB", MANIFEST_BYTES_MAX >> 10)));
        }
        let yaml = read_manifest(text).map_err(|error| error.with_subject("role.yaml"))?;
        Manifest::read(&yaml, clock::wall_us())
    }
}

impl RoleFiles for Package {
    fn from_archive(programs: &Programs, archive: Archive) -> Result<Package> {
        Package::from_catalog(programs, archive)
    }

    fn paths(&self) -> Result<Vec<&str>> {
        Ok(entries(&self.0)?.into_iter().map(|(path, _)| path).collect())
    }

    fn has_file(&self, path: &str) -> bool {
        self.file(path).is_ok()
    }

    fn read_text(&self, path: &str) -> Result<String> {
        decode(&read(c"text", self.file(path)?)?)
    }

    fn run_parser<T: Send + 'static>(parse: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        bridge::run(Deadline::after(PARSE_TIMEOUT), async move { parse() })
    }
}

/// Converts `role.yaml` to MessagePack. Where a string is expected, a value is kept as written: 1.10 is not 1.1.
fn read_manifest(bytes: &[u8]) -> Result<Vec<u8>> {
    let root = yaml::parse(&decode::<String>(&read(c"text", bytes)?)?, None)?;
    let type_of = |entry: &str| root.get("config")?.get(entry)?.get("type")?.text();
    Ok(root.pack(&|path| match path {
        ["name" | "version" | "description" | "needs"] | ["place", "tier" | "labels" | "failure_domain", ..] => true,
        ["config", entry, "default"] => type_of(entry).is_none_or(|name| name == "string"),
        _ => false,
    }))
}

fn read(function: &CStr, text: &[u8]) -> Result<Vec<u8>> {
    let read = watchdog::run_program(None, || LUA.call(function, &[Arg::Bytes(text)]));
    read.map_err(|raised| Error { code: Code::Config, ..raised.error })
}
