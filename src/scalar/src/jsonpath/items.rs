//! The items that a path selects or computes. Parts of the document are not copied.

use super::datetime::Datetime;
use super::numbers::Groups;
use model::Result;
use model::json::write_string;
use model::jsonb::{Jsonb, Member};
use std::borrow::Cow;
use std::collections::HashMap;
use std::rc::Rc;

/// The ids of the objects within one document differ by less than this.
pub const IDS_PER_DOCUMENT: u64 = 10_000_000_000;

#[derive(Clone)]
pub enum Item<'v> {
    /// A part of the document, of the variables or of the path.
    Part(&'v Jsonb<'v>),
    /// A computed scalar.
    Scalar(Jsonb<'v>),
    Pair(Rc<Pair<'v>>),
    Datetime(Rc<Datetime>),
}

/// An object that `keyvalue` has made of a member. Its keys are `Pair::KEYS`.
pub struct Pair<'v> {
    /// The id of the object that has the member.
    pub owner_id: u64,
    pub key: &'v str,
    pub value: Item<'v>,
    pub own_id: u64,
}

impl Pair<'_> {
    const KEYS: [&'static str; 3] = ["id", "key", "value"];
}

impl<'v> Item<'v> {
    pub fn number(digits: String) -> Self {
        Self::Scalar(Jsonb::Number(Cow::Owned(digits)))
    }

    pub fn string(text: &'v str) -> Self {
        Self::Scalar(Jsonb::String(Cow::Borrowed(text)))
    }

    /// Returns None for a pair, a date or a time.
    pub fn value(&self) -> Option<&Jsonb<'v>> {
        match self {
            Self::Part(value) => Some(*value),
            Self::Scalar(value) => Some(value),
            Self::Pair(_) | Self::Datetime(_) => None,
        }
    }

    pub fn as_number(&self) -> Option<&str> {
        if let Jsonb::Number(digits) = self.value()? { Some(&**digits) } else { None }
    }

    pub fn as_string(&self) -> Option<&str> {
        if let Jsonb::String(text) = self.value()? { Some(&**text) } else { None }
    }

    pub fn type_name(&self) -> &'static str {
        match self {
            Self::Datetime(datetime) => datetime.type_name(),
            _ => self.value().map_or("object", Jsonb::type_name),
        }
    }

    pub fn is_array(&self) -> bool {
        matches!(self, Self::Part(Jsonb::Array(_)))
    }

    pub fn is_object(&self) -> bool {
        matches!(self, Self::Part(Jsonb::Object(_)) | Self::Pair(_))
    }

    /// The length of a string or a number; 0 for other items.
    pub fn scalar_bytes(&self) -> usize {
        self.as_number().or_else(|| self.as_string()).map_or(0, str::len)
    }

    /// The number of elements or members; None for a scalar.
    pub fn child_count(&self) -> Option<usize> {
        match self {
            Self::Part(Jsonb::Array(items)) => Some(items.len()),
            Self::Part(Jsonb::Object(members)) => Some(members.len()),
            Self::Pair(_) => Some(Pair::KEYS.len()),
            _ => None,
        }
    }

    /// The element, or the value of the member, at a position.
    pub fn child(&self, at: usize) -> Option<Self> {
        match *self {
            Self::Part(Jsonb::Array(items)) => items.get(at).map(Self::Part),
            Self::Part(Jsonb::Object(members)) => members.get(at).map(|(_, value)| Self::Part(value)),
            Self::Pair(ref pair) => match at {
                0 => Some(Self::number(pair.owner_id.to_string())),
                1 => Some(Self::string(pair.key)),
                2 => Some(pair.value.clone()),
                _ => None,
            },
            _ => None,
        }
    }

    pub fn key(&self, at: usize) -> Option<&'v str> {
        match *self {
            Self::Part(Jsonb::Object(members)) => members.get(at).map(|(key, _)| &**key),
            Self::Pair(_) => Pair::KEYS.get(at).copied(),
            _ => None,
        }
    }

    pub fn member(&self, key: &str) -> Option<Self> {
        self.child(match self {
            Self::Part(Jsonb::Object(members)) => find_member(members, key)?,
            Self::Pair(_) => Pair::KEYS.iter().position(|known| *known == key)?,
            _ => return None,
        })
    }

    /// Returns the normal text.
    pub fn to_text(&self) -> Result<String> {
        match self {
            Self::Part(value) => Ok(value.to_text()?),
            Self::Scalar(value) => Ok(value.to_text()?),
            Self::Datetime(datetime) => Ok(format!("\"{}\"", datetime.to_text())),
            Self::Pair(pair) => {
                let mut key = String::new();
                write_string(pair.key, &mut key);
                Ok(format!("{{\"id\": {}, \"key\": {key}, \"value\": {}}}", pair.owner_id, pair.value.to_text()?))
            }
        }
    }
}

fn find_member(members: &[Member<'_>], key: &str) -> Option<usize> {
    members.binary_search_by(|(known, _)| (known.len(), &**known).cmp(&(key.len(), key))).ok()
}

/// The ids that `keyvalue` shows for objects, by their addresses.
///
/// As in PostgreSQL, an id is the object's offset in PostgreSQL's binary form of the document.
#[derive(Default)]
pub struct ObjectIds(HashMap<usize, u64>);

impl ObjectIds {
    /// The size of a header, of the entry for a key or a value, and the alignment of numbers, arrays and objects.
    const WORD: u64 = 4;

    pub fn get(&self, object: &Jsonb<'_>) -> Option<u64> {
        self.0.get(&std::ptr::from_ref(object).addr()).copied()
    }

    /// Numbers the objects in a value that begins at this offset. Returns the offset of its end.
    pub fn add(&mut self, value: &Jsonb<'_>, offset: u64) -> u64 {
        let aligned = offset.next_multiple_of(Self::WORD);
        match value {
            Jsonb::Null | Jsonb::Boolean(_) => offset,
            Jsonb::String(text) => offset + text.len() as u64,
            Jsonb::Number(digits) => {
                let Groups { weight, count, scale, .. } = Groups::of(digits);
                let has_short_header = scale < 64 && (-64..64).contains(&weight);
                aligned + Self::WORD + 2 * count as u64 + if has_short_header { 2 } else { 4 }
            }
            Jsonb::Array(items) => {
                let start = aligned + Self::WORD * (1 + items.len() as u64);
                items.iter().fold(start, |offset, item| self.add(item, offset))
            }
            Jsonb::Object(members) => {
                self.0.insert(std::ptr::from_ref(value).addr(), aligned);
                let key_bytes: usize = members.iter().map(|(key, _)| key.len()).sum();
                let start = aligned + Self::WORD * (1 + 2 * members.len() as u64) + key_bytes as u64;
                members.iter().fold(start, |offset, (_, member)| self.add(member, offset))
            }
        }
    }
}
