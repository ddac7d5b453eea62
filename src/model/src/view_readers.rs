//! The parts of a batch that let a table or a view change while other views read it.
//!
//! The catalog cannot read SQL, so it refuses every change that could break such a *reader*. The front end therefore
//! detaches the readers that it has checked, makes the change, and attaches them again with their new queries.

use crate::rewritten_texts::RewrittenTexts;
use crate::schema::View;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReadersChange {
    /// Lists all readers, each by its name and its `View::fingerprint`.
    Detach(Vec<(String, u64)>),
    /// Lists the same views, each with its new query if it needs one.
    Attach(Vec<(String, Option<ViewQuery>)>),
    /// Follows a rename, for the views that name the relation in a string, which are no readers. Since format 26.
    Rewrite(RewrittenTexts),
}

/// The fields of a `View` that a rename affects.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ViewQuery {
    pub text: String,
    pub columns: Vec<(String, String)>,
}

impl View {
    /// Changes with the query. Unlike the version, it is the same in a dry run of a batch and in its commit.
    pub fn fingerprint(&self) -> u64 {
        let names = self.columns.iter().flat_map(|(inner, outer)| [inner, outer]);
        let hasher = names.fold(Sha256::new_with_prefix(&self.text), |all, it| all.chain_update([0]).chain_update(it));
        hasher.finalize().iter().take(size_of::<u64>()).fold(0, |all, byte| all << 8 | u64::from(*byte))
    }
}
