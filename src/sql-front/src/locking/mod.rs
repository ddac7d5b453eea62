//! SELECT ... FOR UPDATE and the other locking clauses, without I/O.
//!
//! `targets` finds the tables that a query locks. `rewrite` makes the query return their keys, and the values that it
//! read. `machine` then tells a driver when to run that query and which rows to lock. There are two drivers: `exec` on
//! worker threads, and the module on a fiber, which runs the query as a `text`, and then the statement of a
//! `claim`.

mod claim;
mod keys;
mod lateral;
mod machine;
mod outer_with;
mod rechecks;
mod rewrite;
mod subquery;
mod targets;
mod text;

pub use claim::Claim;
pub(super) use keys::fixed_keys;
pub(super) use lateral::LockingLateral;
pub use machine::{Locking, Step};
pub(super) use outer_with::LockingSubquery;
pub(super) use rewrite::{LockingQuery, row_count, table_references};
pub use sql_syntax::locks::may_have_locks;
pub(super) use subquery::{ReplaceQuery, ReplaceWithRows, StripLocks};
pub use targets::Target;
pub(super) use targets::locked_tables;
pub use text::LockingText;
