//! Keeps this instance's spaces, indexes and global table rows consistent with the catalog.

pub mod build;
pub mod claims;
pub mod global_rows;
pub mod inspector;
pub mod progress;
pub mod provisional_indexes;
pub mod reconciler;
pub mod resharding;
mod rows;
mod stale_spaces;
mod uncommitted;
