//! The data path without I/O: turns users' arguments into Tarantool tuples and operations, and tuples into results.
//!
//! This crate checks MessagePack rows against a table, translates update operations and conditions, encodes operations
//! for the master that owns a bucket, tracks which buckets an instance serves, and runs a batch of operations as one
//! transaction. The crate `module` supplies box, fibers and connections; the tests supply an in-memory store.

pub mod batch;
pub mod change;
pub mod chunks;
pub mod column_codec;
pub mod compare;
pub mod conditions;
pub mod guard;
pub mod history;
pub mod json;
mod key;
pub mod layout;
pub mod ordered_key;
pub mod overlay;
pub mod oversized;
pub mod portable;
pub mod read_view;
pub mod rebucket;
pub mod references;
pub mod replica;
pub mod report;
pub mod request;
pub mod result_set;
pub mod retry;
pub mod row;
pub mod scan;
pub mod selection;
pub mod slice;
mod store;
pub mod update;
pub mod wire;

#[cfg(test)]
mod value_tests;

pub use guard::{BucketGuard, BucketState};
pub use key::Key;
pub use layout::Layout;
pub use row::RowWriter;
pub use selection::Selection;
