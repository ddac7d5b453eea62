//! The meaning of scalar SQL: types, one table of casts, operators and functions, and typed expressions over them.
//!
//! Nothing here reads SQL text or knows an executor. The crate `binder` chooses entries of the table, and builds an
//! `Expr` of them. Each entry's body is a plain function of values, with the results of PostgreSQL 15.

pub mod array;
pub mod byte_formats;
pub mod call;
pub mod encoding;
pub mod errors;
pub mod evaluate;
pub mod expr;
mod functions;
pub mod hash;
pub mod jsonpath;
pub mod object_names;
pub mod order;
pub mod posix;
pub mod quoting;
pub mod regex_size;
pub mod rust_regex;
mod single_byte;
pub mod sort_key;
pub mod table;
pub mod templates;
pub mod text_format;
pub mod types;

pub use expr::{ColumnId, Expr, Operation};
pub use functions::builtins;
pub use model::numeric::{self, Numeric};
pub use table::Entry;
pub use types::{Base, Field, Modifier, Type};

/// The digits on each side of the point of a NUMERIC that is the key of a window's RANGE with an offset.
pub const RANGE_KEY_DIGITS: usize = 37;
