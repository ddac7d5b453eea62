//! Rewrites that give a plan PostgreSQL's semantics: type rules, evaluation order, security barriers, and single
//! evaluation of volatile values.

mod array_order;
pub mod array_rules;
pub mod catalog_types;
pub mod comparisons;
pub mod date_input;
mod decimal_values;
pub mod dialect;
pub mod distinct_order;
pub mod evaluation_order;
pub mod expressions;
pub mod float_values;
pub mod json_values;
pub mod marked_types;
pub mod materialize;
pub mod numeric_columns;
pub mod range_frames;
pub mod recursive_types;
pub mod security_barriers;
pub mod set_operations;
pub mod shared_values;
pub mod time_zones;
