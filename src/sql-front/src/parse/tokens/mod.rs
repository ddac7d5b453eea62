//! Rewrites of the token stream that run before the parser. Each turns valid SQL that sqlparser would reject or misread
//! into an equivalent form that it accepts.

pub(super) mod all_fields;
pub(super) mod array_targets;
pub(super) mod array_types;
pub(crate) mod catalog_names;
pub(super) mod column_definitions;
pub(super) mod conflict_targets;
pub(crate) mod current_user;
pub(super) mod database_names;
pub(crate) mod empty_select;
pub(super) mod enclosed_values;
pub(super) mod fetch_counts;
pub(super) mod frame_exclusions;
pub(super) mod frame_offsets;
pub(super) mod grouping_sets;
pub(crate) mod identity_options;
pub(crate) mod interval_precision;
pub(super) mod key_storage;
pub(super) mod locking;
pub(crate) mod named_arguments;
pub(super) mod normal_forms;
pub(super) mod only;
pub(crate) mod parentheses;
pub(super) mod path_names;
pub(super) mod plain_names;
pub(super) mod question_marks;
pub(super) mod rows_from;
pub(super) mod search_and_cycle;
pub(super) mod select_lists;
pub(super) mod set_columns;
pub(super) mod similar_substrings;
pub(super) mod sort_operators;
pub(super) mod table_queries;
