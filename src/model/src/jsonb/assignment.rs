//! Assignment to subscripts, as in `SET d['a'][0] = value`. Unlike `jsonb_set`, it creates all missing parts.

use super::{DEPTH_MAX, Error, Jsonb, Result, find_key};
use crate::array::ELEMENTS_MAX;
use std::borrow::Cow;

fn as_index(subscript: &str) -> Option<i64> {
    subscript.trim_ascii_start().parse::<i32>().ok().map(i64::from)
}

impl<'a> Jsonb<'a> {
    /// The value that an assignment starts with in place of NULL, by the type of its first subscript.
    pub fn empty_for_subscript(is_integer: bool) -> Self {
        if is_integer { Self::Array(Vec::new()) } else { Self::Object(Vec::new()) }
    }

    /// Replaces or creates the part at these subscripts. An array grows with nulls up to the assigned element.
    ///
    /// Errors: `Operand` for a subscript of a scalar, or before the start of an array; `NullStep`, `NotAnIndex`,
    /// `NulCharacter`, `TooDeep`, `Limit`.
    pub fn assign(&mut self, subscripts: &[Option<String>], value: Self) -> Result<()> {
        if subscripts.len() > DEPTH_MAX {
            return Err(Error::TooDeep);
        }
        let (mut part, mut is_new, mut nulls_left) = (self, false, ELEMENTS_MAX);
        for (position, subscript) in (1..).zip(subscripts) {
            let subscript = subscript.as_deref().ok_or(Error::NullStep(position))?;
            let mut index = as_index(subscript);
            if is_new {
                *part = Self::empty_for_subscript(index.is_some());
                index = index.map(|index| index.max(0));
            }
            (part, is_new) = match part {
                Self::Object(_) if subscript.contains('\0') => return Err(Error::NulCharacter),
                Self::Object(members) => match find_key(members, subscript) {
                    Ok(at) => (&mut members[at].1, false),
                    Err(at) => {
                        members.insert(at, (Cow::Owned(subscript.to_owned()), Self::Null));
                        (&mut members[at].1, true)
                    }
                },
                Self::Array(items) => {
                    let (index, length) = (index.ok_or(Error::NotAnIndex(position))?, items.len());
                    let at = usize::try_from(if index < 0 { index + length as i64 } else { index })
                        .map_err(|_| Error::Operand("a subscript is before the start of its array"))?;
                    let too_far = Error::Limit("an assignment adds more than 1000000 nulls to a jsonb value");
                    nulls_left = nulls_left.checked_sub(at.saturating_sub(length)).ok_or(too_far)?;
                    items.resize(length.max(at + 1), Self::Null);
                    (&mut items[at], at >= length)
                }
                _ => return Err(Error::Operand("cannot assign to a subscript of a scalar")),
            };
        }
        *part = value;
        Ok(())
    }
}
