//! The configuration of a role, and the schema that it is checked against. No error quotes a value: it may be secret.

use model::error::unknown_name_error;
use model::msgpack::{Reader, write_map_len, write_str};
use model::options::{Options, entries, items};
use model::{Code, Error, Result};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::collections::BTreeMap;

const BYTES_MAX: usize = 256 << 10;
/// Shown in place of a secret.
const HIDDEN: &str = "***";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum FieldType {
    String,
    Integer,
    Number,
    Boolean,
    Array,
    Map,
}

const KINDS: [(&str, FieldType); 6] = [
    ("string", FieldType::String),
    ("integer", FieldType::Integer),
    ("number", FieldType::Number),
    ("boolean", FieldType::Boolean),
    ("array", FieldType::Array),
    ("map", FieldType::Map),
];

/// One option in the schema of a role's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    kind: FieldType,
    default: Option<ByteBuf>,
    is_required: bool,
    is_secret: bool,
}

impl Field {
    pub(super) fn read(map: &[u8]) -> Result<Field> {
        entries(map).map_err(|error| error.with_hint("write it as {type: integer, default: 5}"))?;
        let options = Options::read(Some(map), &[&["type", "default", "required", "secret"]])?;
        let field = Field {
            kind: options.choice("type", &KINDS)?.unwrap_or(FieldType::String),
            default: options.raw("default").map(ByteBuf::from),
            is_required: options.flag("required")?.unwrap_or(false),
            is_secret: options.flag("secret")?.unwrap_or(false),
        };
        if field.is_secret && field.kind != FieldType::String {
            return Err(Error::new(Code::Config, "a secret must have type string"));
        }
        field.default.iter().try_for_each(|value| field.check("default", value))?;
        Ok(field)
    }

    fn type_name(&self) -> &'static str {
        KINDS.iter().find(|(_, kind)| *kind == self.kind).map_or("", |(name, _)| name)
    }

    fn check(&self, name: &str, value: &[u8]) -> Result<()> {
        tasks::payload::check(name, value)?;
        let mut reader = Reader::new(value);
        let fits = match self.kind {
            FieldType::String => reader.str().is_ok(),
            FieldType::Integer => reader.int().is_ok(),
            FieldType::Number => reader.number().is_ok(),
            FieldType::Boolean => reader.bool().is_ok(),
            FieldType::Array => items(value).is_ok(),
            FieldType::Map => entries(value).is_ok(),
        };
        let error = Error::new(Code::Config, format!("\"{name}\" must be of type {}", self.type_name()));
        match self.kind {
            _ if fits => Ok(()),
            FieldType::String => Err(error.with_hint("put it in quotes")),
            _ => Err(error),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Config {
    pub(super) schema: BTreeMap<String, Field>,
    /// The explicitly set values, as MessagePack. Defaults are not stored, so that a new version can change them.
    pub(super) given: BTreeMap<String, ByteBuf>,
}

impl Config {
    /// Builds a configuration with this schema: keeps the values of `earlier` whose fields still exist, then applies
    /// `changes`, a MessagePack map. Nil resets a value.
    ///
    /// Errors: `Config`, `Argument`, `LimitExceeded`.
    pub fn with_changes(&self, earlier: Option<&Config>, changes: &[u8]) -> Result<Config> {
        let mut config = Config { schema: self.schema.clone(), given: earlier.unwrap_or(self).given.clone() };
        config.given.retain(|name, _| self.schema.contains_key(name));
        for (name, value) in entries(changes)? {
            if !self.schema.contains_key(name) {
                let names = self.schema.keys().map(String::as_str);
                let mut error = unknown_name_error(Code::Config, "entry of the configuration named", name, names);
                error
                    .hint
                    .get_or_insert_with(|| "a role's entries are declared under `config` in its role.yaml".into());
                return Err(error);
            }
            config.given.insert(name.to_owned(), value.to_vec().into());
        }
        config.given.retain(|_, value| !Reader::new(value).is_nil());
        // A value that was set as a secret stays secret, even if a later version does not declare it so.
        for (name, _, value) in earlier.iter().flat_map(|earlier| earlier.values()).filter(|(_, of, _)| of.is_secret) {
            let is_kept = config.given.get(name).is_some_and(|kept| kept == value);
            config.schema.get_mut(name).into_iter().for_each(|field| field.is_secret |= is_kept);
        }
        config.values().try_for_each(|(name, field, value)| field.check(name, value))?;
        let lacks = |(name, field): &(&String, &Field)| field.is_required && config.value(name, field).is_none();
        if let Some((name, _)) = self.schema.iter().find(lacks) {
            let error = Error::new(Code::Config, format!("the configuration lacks \"{name}\""));
            return Err(error.with_hint(format!("give it with the option config, or as {name}=VALUE in the command")));
        }
        if config.values().map(|(.., value)| value.len()).sum::<usize>() > BYTES_MAX {
            return Err(Error::new(
                Code::LimitExceeded,
                format!("a configuration has {} KiB at most", BYTES_MAX >> 10),
            ));
        }
        Ok(config)
    }

    fn value<'a>(&'a self, name: &str, field: &'a Field) -> Option<&'a [u8]> {
        self.given.get(name).or(field.default.as_ref()).map(|value| value.as_slice())
    }

    fn values(&self) -> impl Iterator<Item = (&str, &Field, &[u8])> {
        self.schema.iter().filter_map(|(name, field)| Some((name.as_str(), field, self.value(name, field)?)))
    }

    /// Returns the type of each configuration option of the role, as `role.yaml` names it.
    pub fn types(&self) -> BTreeMap<&str, &'static str> {
        self.schema.iter().map(|(name, field)| (name.as_str(), field.type_name())).collect()
    }

    /// The MessagePack map for the role, including secrets.
    pub fn pack_with_secrets(&self) -> Vec<u8> {
        self.pack(false)
    }

    /// The MessagePack map for display, with secrets masked.
    pub fn pack_masked(&self) -> Vec<u8> {
        self.pack(true)
    }

    fn pack(&self, hides: bool) -> Vec<u8> {
        let mut out = Vec::new();
        write_map_len(&mut out, self.values().count());
        for (name, field, value) in self.values() {
            write_str(&mut out, name);
            if hides && field.is_secret { write_str(&mut out, HIDDEN) } else { out.extend_from_slice(value) }
        }
        out
    }

    /// Masks the secrets in a string that the role produced.
    pub fn mask_secrets(&self, text: &str) -> String {
        let secrets = self.values().filter(|(_, field, _)| field.is_secret);
        let secrets =
            secrets.filter_map(|(.., value)| Reader::new(value).str().ok()).filter(|secret| !secret.is_empty());
        let mut spellings: Vec<String> = secrets.flat_map(spellings).collect();
        // Longest first: one secret may contain another.
        spellings.sort_by_key(|spelling| std::cmp::Reverse(spelling.len()));
        spellings.iter().fold(text.to_owned(), |text, spelling| text.replace(spelling, HIDDEN))
    }
}

/// The forms of a secret: verbatim, and JSON-escaped with and without the escaped slashes that Tarantool writes.
fn spellings(secret: &str) -> [String; 3] {
    let escapes = [("\\", r"\\"), ("\"", r#"\""#), ("\n", r"\n"), ("\r", r"\r"), ("\t", r"\t")];
    let json = escapes.iter().fold(secret.to_owned(), |text, (plain, escaped)| text.replace(plain, escaped));
    [secret.to_owned(), json.replace('/', r"\/"), json]
}
