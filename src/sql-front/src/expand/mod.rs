//! Rewrites a syntax tree before it is planned: replaces the names of views, user-defined functions, variables and
//! sequences with what they stand for. Views and functions can use each other, so each expands the other.

pub(super) mod aggregates;
pub(super) mod arguments;
mod best_match;
pub(super) mod binder_functions;
pub(super) mod calls;
pub(super) mod cast_calls;
mod current_role;
mod first_row;
pub(super) mod function;
pub(super) mod function_tables;
pub(super) mod inlining;
pub(super) mod nextval;
pub(super) mod overloads;
pub(super) mod probe;
pub(super) mod row_arguments;
mod row_outputs;
mod strict;
pub(super) mod table_use;
pub(super) mod type_of;
pub(super) mod variables;
pub(super) mod views;
