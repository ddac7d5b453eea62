//! Transformations of query plans, applied before, between and after DataFusion's own rules.
//!
//! `semantics` makes a plan behave as in PostgreSQL, and `workarounds` avoids defects of DataFusion. The rest are
//! planning steps: `scalar_subqueries` and `unnest` remove subqueries, and `physical_plan` has our physical optimiser rules.

pub mod barriers;
pub mod branches;
pub mod calls;
pub mod compared;
pub mod correlation;
pub mod dates;
pub mod dependencies;
pub mod filters;
pub mod floats;
pub mod grouping;
pub mod guards;
pub mod hiding;
pub mod join_keys;
pub mod join_order;
pub mod limits;
pub mod meaning;
pub mod offsets;
pub mod once;
pub mod ordered;
pub mod partitions;
pub mod projections;
pub mod recursive;
pub mod replace;
pub mod sets;
pub mod simplify;
pub mod sort_keys;
pub mod sorts;
pub mod subquery;
pub mod unnest;
pub mod volatile_joins;
