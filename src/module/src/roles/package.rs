//! The files of a role: as they are given, as the catalog keeps them, and what is read from them.

use crate::bridge;
use crate::host::script::{Arg, COMMON, Script};
use crate::host::{Deadline, clock, supervisor};
use crate::node::TIMEOUT_DEFAULT;
use catalog::programs::migration::Migration;
use catalog::programs::{Archive, FILES_BYTES_MAX, Manifest, Programs};
use model::msgpack::{Reader, write_bin, write_map_len, write_str};
use model::options::entries;
use model::table::TASKS;
use model::{Code, Error, Result};
use sql::front::statement::SchemaAction;
use sql::front::{Statement, parse};
use std::collections::BTreeMap;
use std::ffi::CStr;
use wire::message::decode;
use xxhash_rust::xxh3::xxh3_64;

static LUA: Script = Script { name: c"=picodata.package", source: include_str!("package.lua"), uses: &[&COMMON] };

/// An entry of the log takes less than 1 MiB.
const PIECE_BYTES: usize = 256 << 10;
const FILES_MAX: usize = 2_000;
const MANIFEST_BYTES_MAX: usize = 256 << 10;

/// A MessagePack map of paths to contents, in the order of the paths.
pub struct Package(pub Vec<u8>);

impl Package {
    /// Takes such a map in any order, or the name of a folder on this machine.
    ///
    /// Errors: `Argument`, `Config`, `LimitExceeded`.
    pub fn given(argument: &[u8]) -> Result<Package> {
        let folder = Reader::new(argument).str().ok().map(|path| read(c"folder", path.as_bytes())).transpose()?;
        let mut files = BTreeMap::new();
        for (path, content) in entries(folder.as_deref().unwrap_or(argument))? {
            let content = Reader::new(content).str_bytes().or_else(|_| Reader::new(content).bin());
            files.insert(path, content.map_err(|_| Error::new(Code::Argument, format!("{path} is no string")))?);
        }
        let bytes: usize = files.iter().map(|(path, content)| path.len() + content.len()).sum();
        if bytes > FILES_BYTES_MAX || files.len() > FILES_MAX {
            let (count, mib) = (files.len(), FILES_BYTES_MAX >> 20);
            let message =
                format!("{count} files of {bytes} bytes: a role has at most {FILES_MAX} of {mib} MiB together");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        let mut packed = Vec::with_capacity(bytes + files.len() * 10 + 5);
        write_map_len(&mut packed, files.len());
        for (path, content) in files {
            write_str(&mut packed, path);
            write_bin(&mut packed, content);
        }
        Ok(Package(packed))
    }

    /// Errors: `Conflict` when the catalog has it no more.
    pub fn stored(programs: &Programs, archive: Archive) -> Result<Package> {
        Ok(Package(programs.pieces(archive)?.iter().map(|piece| piece.as_slice()).collect::<Vec<_>>().concat()))
    }

    pub fn pieces(&self) -> impl Iterator<Item = &[u8]> {
        self.0.chunks(PIECE_BYTES)
    }

    pub fn archive(&self) -> Archive {
        Archive { digest: xxh3_64(&self.0), pieces: self.pieces().count() }
    }

    fn file(&self, path: &str) -> Result<&[u8]> {
        match entries(&self.0)?.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(path)) {
            Some((_, content)) => Reader::new(content).bin(),
            None => Err(Error::new(Code::Config, format!("the role has no {path}"))
                .with_hint("`picodata role new NAME` makes a folder with all that it needs")),
        }
    }

    /// What `role.yaml` says. Errors: `Config`.
    pub fn manifest(&self) -> Result<Manifest> {
        let text = self.file("role.yaml")?;
        self.file("init.lua")?;
        if text.len() > MANIFEST_BYTES_MAX {
            return Err(Error::new(Code::Config, format!("role.yaml has more than {} KiB", MANIFEST_BYTES_MAX >> 10)));
        }
        Manifest::read(&read(c"manifest", text).map_err(|error| error.about("role.yaml"))?, clock::wall_us())
    }

    /// The migrations in their order, each of them checked. Errors: `Config`, `Syntax`, `Unsupported`.
    pub fn migrations(&self) -> Result<Vec<Migration>> {
        let is_up = |path: &&str| {
            let path = path.to_ascii_lowercase();
            path.starts_with("migrations/") && path.ends_with(".sql") && !path.ends_with(".down.sql")
        };
        let mut names: Vec<&str> = entries(&self.0)?.into_iter().map(|(path, _)| path).filter(is_up).collect();
        names.sort_by_key(|name| numbers_in(name));
        let migration = |name: &str| {
            if ["/down.sql", "_down.sql", "-down.sql"].iter().any(|end| name.to_ascii_lowercase().ends_with(end)) {
                let error =
                    Error::new(Code::Config, "its name looks like that of a way down, and it would run on the way up");
                return Err(error.with_hint("name a way down NAME.down.sql, and any other file otherwise"));
            }
            let (up, down) = self.statements(name)?;
            let (digest, has_down) = (xxh3_64(up.join(";").as_bytes()), down.is_some());
            steps(up, true)?;
            steps(down.unwrap_or_default(), true)?;
            Ok(Migration { name: name.to_owned(), digest, has_down, is_half_undone: false })
        };
        names.into_iter().map(|name| migration(name).map_err(|error: Error| error.about(name))).collect()
    }

    /// The statements of a migration up, and down: behind its line `-- down`, or in `NAME.down.sql`.
    pub fn statements(&self, name: &str) -> Result<(Vec<String>, Option<Vec<String>>)> {
        let split = |text| decode::<(Vec<String>, Option<Vec<String>>)>(&read(c"migration", text)?);
        let (up, down) = split(self.file(name)?)?;
        let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem).trim_end_matches(".up");
        let apart = self.file(&format!("{stem}.down.sql")).ok().map(split).transpose()?;
        Ok((up, down.or(apart.map(|(up, down)| [up, down.unwrap_or_default()].concat()))))
    }
}

/// So that `2_b.sql` runs before `10_a.sql`.
fn numbers_in(name: &str) -> Vec<u128> {
    name.split(|c: char| !c.is_ascii_digit()).filter_map(|digits| digits.parse().ok()).collect()
}

fn read(function: &CStr, text: &[u8]) -> Result<Vec<u8>> {
    let read = supervisor::run(None, || LUA.call(function, &[Arg::Bytes(text)]));
    read.map_err(|raised| Error { code: Code::Config, ..raised.error })
}

/// What a statement changes.
#[derive(Clone, Copy, PartialEq)]
pub enum Effect {
    Schema,
    Rights,
    Rows,
    Nothing,
}

/// With `joins`, schema changes that follow one another are one step: they take effect together or not at all.
///
/// Errors: `Syntax`; `Unsupported` for a statement that could not be made to take effect only once.
pub fn steps(statements: Vec<String>, joins: bool) -> Result<Vec<(Effect, String)>> {
    // The parser needs a thread's stack.
    bridge::run(Deadline::after(TIMEOUT_DEFAULT), async move {
        let mut steps = Vec::<(Effect, String)>::new();
        for (number, text) in (1..).zip(statements) {
            let effect = effect_of(&text).map_err(|error| error.about(format_args!("statement {number}")))?;
            match steps.last_mut() {
                Some((Effect::Schema, last)) if joins && effect == Effect::Schema => *last += &format!("\n;\n{text}"),
                _ => steps.push((effect, text)),
            }
        }
        Ok(steps)
    })
}

fn effect_of(text: &str) -> Result<Effect> {
    let fills = |action: &SchemaAction| matches!(action, SchemaAction::CreateTableAs { .. });
    match parse(text)?.statement {
        Statement::Schema(schema) if !schema.actions.iter().any(fills) => Ok(Effect::Schema),
        Statement::Insert(insert) if insert.table.text != TASKS => Ok(Effect::Rows),
        Statement::Update(_) | Statement::Delete(_) => Ok(Effect::Rows),
        Statement::Access(_) => Ok(Effect::Rights),
        Statement::Query(_) => Ok(Effect::Nothing),
        _ => Err(Error::new(
            Code::Unsupported,
            "a migration takes no CALL, DO, CREATE TABLE AS, transactions, tasks or changes of tiers",
        )
        .with_hint("write changes of the schema, of rights and of rows as plain statements")),
    }
}
