//! The new forms of the stored SQL texts that name a renamed object.
//!
//! The catalog cannot read SQL, so the front end sends these with the rename. It lists each text that it has examined,
//! also if that stays as it is. So the catalog notices a text that was stored in between.

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// The fingerprint of each old text, with its new form if it has one, in the order of the fingerprints.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrittenTexts(Vec<(u64, Option<String>)>);

fn fingerprint(text: &str) -> u64 {
    let digest = Sha256::digest(text);
    u64::from_be_bytes(std::array::from_fn(|at| digest[at]))
}

impl RewrittenTexts {
    /// Returns the form of a text after the rename; None if it was not examined.
    pub fn new_form<'t>(&'t self, old: &'t str) -> Option<&'t str> {
        let at = self.0.binary_search_by_key(&fingerprint(old), |(known, _)| *known).ok()?;
        Some(self.0[at].1.as_deref().unwrap_or(old))
    }
}

impl<'t> FromIterator<(&'t str, Option<String>)> for RewrittenTexts {
    fn from_iter<I: IntoIterator<Item = (&'t str, Option<String>)>>(texts: I) -> Self {
        let mut all: Vec<_> = texts.into_iter().map(|(old, new)| (fingerprint(old), new)).collect();
        all.sort();
        all.dedup();
        Self(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_text_differs_from_one_that_was_not_examined() {
        let texts: RewrittenTexts = [("a::old", Some("a::new".to_owned())), ("old", None)].into_iter().collect();
        assert_eq!(["a::old", "old", "b::old"].map(|it| texts.new_form(it)), [Some("a::new"), Some("old"), None]);
    }
}
