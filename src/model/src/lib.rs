//! The types that every crate shares: identifiers, SQL types and values, table definitions, errors.
//!
//! Plain data without I/O. Nothing here depends on Tarantool, Raft or DataFusion; the crates that do convert to and
//! from these types.

pub mod access;
pub mod comparand;
pub mod constraints;
pub mod conversion;
pub mod decimal;
pub mod error;
pub mod executor;
pub mod expression;
pub mod format;
pub mod ids;
pub mod json;
pub mod location;
pub mod msgpack;
pub mod nested;
pub mod options;
pub mod program;
pub mod routine;
pub mod schema;
pub mod sequence;
pub mod table;
pub mod temporal;
pub mod text;
pub mod transaction;
pub mod types;
pub mod validation;
pub mod value;

pub use access::{AccessChange, AuditScope, PasswordVerifier, PrivilegeTarget, RequiredRights, Rights, RoleId};
pub use comparand::Comparand;
pub use constraints::{Constraints, Deferral, ForeignKey, GlobalUnique, ReferentialAction};
pub use conversion::ColumnRewrites;
pub use decimal::Decimal;
pub use error::{Code, Error, Result};
pub use executor::ExecutorChoice;
pub use format::Format;
pub use ids::{BucketId, Epoch, InstanceName, RaftId, ReplicasetName, TableId, TierName};
pub use location::{PlacementChange, TableLocation, TierBuckets, TierRule, Tiering, TieringChange, ValueSet};
pub use program::Program;
pub use routine::{Routine, RoutineId};
pub use schema::{Alteration, SchemaChange, View};
pub use sequence::{Sequence, SequenceId};
pub use table::{Check, Column, Distribution, Durability, Engine, Generated, Index, Table, TableState};
pub use transaction::{IsolationLevel, LockMode, LockWait, Timestamp, TransactionId, TransactionModes, Validity};
pub use types::ColumnType;
pub use value::Value;
