//! Checks that the list of functions and the engine agree.

use crate::testing::Session;
use model::Code;
use model::ExecutorChoice;
use sql_engine::{function_names, runtime};
use sql_syntax::functions::{is_callable_by_users, names};
use std::collections::BTreeSet;

/// Internal functions that users cannot call: they take special arguments, or types that no column can have.
const INTERNAL: &str = "
checked_like digest_of_array
assign_array_part round_time bytes_of_seed keyed_digest plain_digest uuid_of_name uuid_of_time
all_matches array_agg_over as_written bytes_of_text concatenate convert_to_array date_add_days date_at_time
date_by_template date_days_between decimal_divide file_row_index first_match float_add float_divide float_multiply
float_subtract input_file_name integer_add integer_multiply integer_subtract interval_divide interval_length
interval_multiply json_joined json_member json_object_of json_part json_part_text json_value like_pattern
moment_by_template most_frequent one_way only_row read_interval series_as_array similar_pattern sorted_list
sorted_text string_agg_over substring_by_pattern time_add_interval time_between timestamp_between trim_padding
union_extract union_tag value_at_fraction with_metadata argument as_numeric with_arguments interpolated_at_fraction
array_or_empty compare_with_elements expanded_array numbered_rows partition_ancestors_as_array subscripts_as_array
untyped add_in_zone convert_in_zone find_setting read_setting session_value exact_numeric
json_rows jsonb_distinct_values jsonb_element
jsonb_element_text jsonb_greatest jsonb_least jsonb_nullif jsonb_scalar_text jsonb_sort_key
jsonb_path_exists_opr jsonb_path_match_opr jsonb_path_text json_field jsonb_assign_part
array_order cast_to_marked domain_value index_key inet_compare inet_text sort_key with_sort_key without_sort_key
bits_and bits_not bits_of_integer bits_or bits_shift_left bits_shift_right bits_xor integer_of_bits slice_dimension
regex_operator regex_test similar_regex to_iso_8601
decimal_multiply decimal_multiply_checked decimal_multiply_coarse decimal_multiply_trimmed
bytes_overlay bytes_position bytes_substring numeric_as_decimal numeric_as_result deferred_error
";

/// Every DataFusion function is either listed or in `INTERNAL`, and `INTERNAL` has no other names.
#[test]
fn every_function_is_listed_or_internal() {
    let inside: BTreeSet<String> = INTERNAL.split_whitespace().map(str::to_owned).collect();
    let hidden: BTreeSet<String> =
        function_names().into_iter().flatten().filter(|name| !is_callable_by_users(name)).collect();
    assert_eq!(hidden, inside);
}

#[test]
fn every_listed_function_exists() {
    let run = async {
        let (session, mut missing) = (Session::new(1, ExecutorChoice::DataFusion), Vec::new());
        for name in names() {
            let mut is_missing = true;
            for call in
                ["(1, 2)", "('x')", "(1) OVER ()", "() WITHIN GROUP (ORDER BY 1)", "(1) WITHIN GROUP (ORDER BY 1)"]
            {
                let call = format!("SELECT {name}{call}");
                is_missing &= session.run(0, &call).await.is_err_and(|error| error.code == Code::NoSuchFunction);
            }
            missing.extend(is_missing.then_some(name));
        }
        missing
    };
    let runtime = runtime(1).unwrap();
    assert_eq!(runtime.block_on(runtime.spawn(run)).unwrap(), Vec::<&str>::new());
}
