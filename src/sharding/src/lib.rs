//! Sharding: which bucket a row belongs to, which replicaset owns the bucket, which buckets should move, and the
//! protocol that moves them.
//!
//! The crate does no I/O and reads no clock, so the simulator and the exhaustive tests run the same code as the module.

pub mod balance;
pub mod fullness;
pub mod hash;
pub mod map;
pub mod moves;
pub mod receipts;
pub mod sizes;

pub use hash::{KeyHasher, bucket_in, bucket_of, bucket_of_key, hash_row, hash_values};
pub use map::{BucketMap, BucketRange, OwnedRange};
pub use moves::{Destination, MovePhase, MoveView, Source, Tenure};
