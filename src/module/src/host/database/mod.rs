//! Tarantool's database (box): spaces, tuples, transactions, and the progress of replication.

pub mod local_writes;
pub mod logical_clock;
pub mod readahead;
pub mod relays;
pub mod row_trigger;
pub mod space;
pub mod stream_txn;
pub mod tuple;
pub mod txn;
