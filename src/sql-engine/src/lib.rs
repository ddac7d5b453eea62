//! The query engine: plans a query, runs it across the cluster and returns its rows.
//!
//! The input is a syntax tree with its parameters, limits and a `DataReader`. The output is Arrow batches with the
//! column names and types that users see. DataFusion plans and computes. This crate adds name resolution (`resolve`,
//! `rewrite`), PostgreSQL's semantics (`plan`, `sql_functions`), the choice of where each part of a plan runs
//! (`distribution`), and table scans and the exchange of rows between instances (`run`).
//!
//! This code needs a deep stack and can run for long, so it runs on worker threads, never on a fiber. The `module`
//! crate has its own threads; `runtime` creates those of tests and the example.
//!
//! Each folder imports only from folders below it in this list; a test enforces that:
//!
//! | | |
//! |---|---|
//! | `query` | takes a query through all its steps, and collects or streams its rows |
//! | `expression` | plans a scalar expression outside any query |
//! | `session` | DataFusion's rules and settings |
//! | `explain` | formats plans |
//! | `planner` | the interface of a planner that replaces the engine's own steps |
//! | `lowering` | converts logical plans for the light executor |
//! | `encode` | formats rows |
//! | `distribution` | decides where each part of a plan runs |
//! | `run` | scans, fragments and the exchange of rows |
//! | `resolve`, `rewrite` | resolve names; replace syntax that DataFusion does not accept |
//! | `plan` | transformations of logical and physical plans |
//! | `columns` | the column cache |

pub mod columns;
mod distribution;
pub mod encode;
pub mod explain;
pub mod expression;
mod lowering;
mod plan;
mod planner;
mod query;
mod resolve;
mod rewrite;
mod run;
mod session;

use datafusion::execution::TaskContext;
pub use lowering::standalone::with_row_limits;
use model::{Code, Error, Result};
pub use query::{Engine, Limits, QueryInput, QueryOutput, too_many_result_rows};
pub use resolve::Output;
pub use run::spill::{ResultFile, SpillFolder};
use session::Session;
use std::sync::LazyLock;

/// What a `Planner` needs to know about the plans that the engine takes.
pub mod planning {
    pub use crate::plan::partitions::{FrameAggregate, ROUTER_WINDOW_SUFFIX};
    pub use crate::plan::semantics::evaluation_order::guard_with_case;
    pub use crate::plan::semantics::materialize::{NAME_PREFIX as MATERIALIZED_PREFIX, is_self_contained};
    pub use crate::plan::server_calls::sited::{call_with_effect, depends_on_row_order};
    pub use crate::plan::unnest::{PARTIAL_FUNCTION, PARTIAL_FUNCTION_OR_NULL, TOTAL_FUNCTION, outer_columns_of};
    pub use crate::planner::Planner;
    pub use crate::resolve::{MergedColumn, MergedColumns};
}

/// The decoders of stored tuples and of frames, exported for tests that feed them arbitrary bytes.
pub mod decoders {
    pub use crate::run::decode::Decoder;
    pub use crate::run::frames::{
        Encoder, FragmentSummary, Frame, FrameDecoder, RunFragmentRequest, decode_broadcast, encode_broadcast,
        error_frame,
    };
    pub use sql_functions::types::table_schema;
}

/// The stack size of a query thread. Planning needs more than a megabyte.
pub const STACK_BYTES: usize = 32 << 20;

/// Creates a thread pool for queries, for tests and the example.
///
/// Errors: `Storage` when the system has no threads left.
pub fn runtime(threads: usize) -> Result<tokio::runtime::Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads.max(1))
        .thread_name("picodata-sql")
        .thread_stack_size(STACK_BYTES)
        .enable_time()
        .build()
        .map_err(|error| Error::new(Code::Storage, format!("cannot start query threads: {error}")))
}

/// Decodes a fragment of the light executor. May be called on a fiber, because it runs on a stack of its own.
///
/// Errors: `Argument` or `Internal` for malformed bytes.
pub fn decode_light_fragment(bytes: &[u8], planner: Option<&dyn planner::Planner>) -> Result<light::Fragment> {
    static FUNCTIONS: LazyLock<TaskContext> = LazyLock::new(|| Session::new().function_registry());
    let load = |definition: &[u8]| {
        let of_planner = planner.and_then(|planner| planner.load_kernel(definition));
        of_planner.unwrap_or_else(|| lowering::load_kernel(definition, &FUNCTIONS))
    };
    stacker::grow(STACK_BYTES, || light::Fragment::decode(bytes, &load))
}

/// Returns the names of the scalar, aggregate and window functions, in this order.
pub fn function_names() -> [Vec<String>; 3] {
    Session::new().function_names().map(|names| names.into_iter().cloned().collect())
}
