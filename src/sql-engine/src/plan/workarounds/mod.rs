//! Workarounds for defects of DataFusion. Each module says what DataFusion does wrong, and how it is avoided.

pub mod case_in_joins;
pub mod date_comparisons;
pub mod filter_pushdown;
pub mod functional_dependencies;
pub mod grouping_arguments;
pub mod hide_properties;
mod inferred_conditions;
pub mod join_keys;
pub mod join_order;
pub mod large_limits;
pub mod ordered_aggregates;
pub mod outer_columns;
pub mod projection_pushdown;
pub mod reversed_frames;
pub mod simplify;
pub mod sort_keys;
pub mod volatile_joins;
pub mod window_keys;
