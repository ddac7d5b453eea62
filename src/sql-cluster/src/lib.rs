//! The interfaces through which SQL reaches the cluster, with one trait for each kind of work.
//!
//! `module` implements these traits over box, the bucket map and the connections; tests implement them in memory, so
//! that the same statements run on both. No method has a default that an implementation could inherit by mistake.

mod authorizer;
mod catalog;
pub mod expression;
mod light_query;
mod nesting;
mod reader;
pub mod result;
mod routines;
pub mod rules;
mod schema;
mod sequence_calls;
mod server_calls;
mod write_groups;
mod writer;

pub use self::catalog::{CatalogWriter, PlacementStatement};
pub use authorizer::{Authorizer, RequiredPrivilegesFn};
pub use crud::change::RowChange;
pub use light_query::{LightQuery, LightResult};
pub use model::budget::stop;
pub use nesting::{
    BodyOptions, NestedExecution, PathOverrides, TransactionBoundary, UndoPoint, invalid_termination_error,
};
pub use reader::{
    Bound, CachedColumns, ColumnarCopyState, DataReader, FRAME_BYTES_MAX, FragmentFrames, KeyRange, QueryKey,
    QueryReads, ReadView, Scan, ScanRequest, TupleBatch,
};
pub use routines::{RoutineRunner, ScriptInput};
pub use schema::{
    HIDDEN_COLUMNS_SCHEMA, INFORMATION_SCHEMA, Schema, SystemColumns, SystemRows, TypeInference, own_search_path,
};
pub use sequence_calls::{SequenceCall, require_sequence};
pub use server_calls::{AdvisoryLock, CallSeries, FunctionCaller, ServerCall};
pub use sharding::{BucketRange, OwnedRange};
pub use write_groups::{
    GroupWriter, ReferentialWrite, RowVersions, WriteGroup, check_fires_no_trigger, matching_triggers,
};
pub use writer::{DataWriter, LockRequest, Operation, RowLock, TableChanges, sequence_exhausted};

/// The cluster, accessed as one user: everything that a statement may need.
pub trait Cluster: Authorizer + DataReader + DataWriter + CatalogWriter + RoutineRunner + NestedExecution {}

impl<T: Authorizer + DataReader + DataWriter + CatalogWriter + RoutineRunner + NestedExecution> Cluster for T {}
