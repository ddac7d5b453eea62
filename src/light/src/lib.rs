//! The light executor: runs short SQL statements row by row, on the tx thread, from plans that are compiled once.
//!
//! The crate `sql` resolves names and types, and hands over a [`Relation`]. The [`planner`] chooses indexes, the join
//! order and the place where each part runs. The [`executor`] runs the [`Plan`] on the router, and sends its fragments
//! to the storages. A statement that exceeds its [`Budget`] is aborted before it has any effect, and the caller runs it
//! on DataFusion instead.
//!
//! There is no I/O here. The module implements [`Transport`] and [`Storage`] on connections and box; tests implement
//! them in memory.

mod budget;
pub mod building;
mod evaluate;
pub mod executor;
mod explain;
pub mod expr;
mod lookup;
pub mod plan;
pub mod planner;
mod probes;
mod projection;
pub mod protocol;
pub mod relation;
pub mod statistics;
pub mod value;

pub use budget::{Abort, BYTES_MAX, Budget, ENTRIES_MAX, Outcome};
pub use executor::{Cursor, FragmentTarget, RowCounts, Storage, Transport};
pub use expr::{Expr, Slot};
pub use lookup::KeyLookup;
pub use plan::{Fragment, Plan};
pub use projection::Projection;
pub use relation::Relation;
