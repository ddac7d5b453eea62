//! The owned bytes of an ordered key or of a lock's name.
//!
//! A large transaction has millions of these in B-trees. Most are short, and those are stored within the tree's nodes
//! and compared as two integers, so a search follows no pointer and calls no function.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

/// Enough for the lock of a row whose primary key is an integer.
const INLINE_BYTES_MAX: usize = 31;

/// Sorts as its bytes do, and is cheap to clone.
#[derive(Clone)]
pub struct Key(Storage);

#[derive(Clone)]
enum Storage {
    /// The bytes, padded with zeros, and then their number. Such arrays sort as the keys do.
    Inline([u8; INLINE_BYTES_MAX + 1]),
    Shared(Rc<[u8]>),
}

impl From<&[u8]> for Key {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        if bytes.len() > INLINE_BYTES_MAX {
            return Self(Storage::Shared(bytes.into()));
        }
        let mut inline = [0; INLINE_BYTES_MAX + 1];
        inline[..bytes.len()].copy_from_slice(bytes);
        inline[INLINE_BYTES_MAX] = bytes.len() as u8;
        Self(Storage::Inline(inline))
    }
}

impl From<Vec<u8>> for Key {
    fn from(bytes: Vec<u8>) -> Self {
        bytes.as_slice().into()
    }
}

/// The empty key, which sorts before all others.
impl Default for Key {
    fn default() -> Self {
        Self(Storage::Inline([0; INLINE_BYTES_MAX + 1]))
    }
}

impl Deref for Key {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            Storage::Inline(inline) => &inline[..usize::from(inline[INLINE_BYTES_MAX])],
            Storage::Shared(bytes) => bytes,
        }
    }
}

impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let halves = |inline: &[u8; INLINE_BYTES_MAX + 1]| {
            let (halves, _) = inline.as_chunks();
            (u128::from_be_bytes(halves[0]), u128::from_be_bytes(halves[1]))
        };
        match (&self.0, &other.0) {
            (Storage::Inline(left), Storage::Inline(right)) => halves(left).cmp(&halves(right)),
            _ => (**self).cmp(&**other),
        }
    }
}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Key {}

impl Hash for Key {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(formatter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn keys_sort_as_their_bytes(common in vec(0..2u8, 0..34), a in vec(0..2u8, 0..4), b in vec(0..2u8, 0..4)) {
            let (a, b) = ([&common[..], &a].concat(), [common, b].concat());
            let (key_a, key_b) = (Key::from(&a[..]), Key::from(&b[..]));
            prop_assert_eq!(&*key_a, &a[..]);
            prop_assert_eq!(key_a.cmp(&key_b), a.cmp(&b));
        }
    }
}
