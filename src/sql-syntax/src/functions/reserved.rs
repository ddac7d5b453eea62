//! The names of built-in functions that CREATE FUNCTION refuses.
//!
//! This list never grows: a new built-in function must not break the scripts that create a function of its name.

pub const RESERVED_NAMES: &str = "
abs acos acosh age any_value approx_distinct approx_median approx_percentile_cont approx_percentile_cont_with_weight
array_add array_agg array_any_value array_append array_avg array_cat array_compact array_concat array_contains
array_dims array_distance array_distinct array_element array_empty array_except array_extract array_has array_has_all
array_has_any array_indexof array_intersect array_join array_length array_lower array_max array_min array_ndims
array_normalize array_pop_back array_pop_front array_position array_positions array_prepend array_product
array_push_back array_push_front array_remove array_remove_all array_remove_n array_replace array_replace_all
array_replace_n array_reverse array_scale array_slice array_sort array_subtract array_sum array_to_string array_union
array_upper arrays_overlap arrays_zip ascii asin asinh atan atan2 atanh avg bit_and bit_length bit_or bit_xor bool_and
bool_or btrim cardinality cbrt ceil ceiling char_length character_length chr coalesce concat concat_ws contains
convert_from convert_to corr cos cosh cosine_distance cot count covar covar_pop covar_samp cume_dist current_date
current_schema current_time current_timestamp date_bin date_format date_part date_trunc datepart datetrunc decode
degrees dense_rank digest div dot_product empty encode ends_with every exp factorial find_in_set first_value flatten
floor format from_unixtime gcd gen_random_uuid generate_series greatest grouping ifnull initcap inner_product instr
isnan iszero json_agg json_array_length json_build_array json_build_object json_extract_path json_extract_path_text
json_object_agg json_typeof justify_days justify_hours justify_interval lag last_value lcm lead least left length
levenshtein list_zip ln localtime localtimestamp log log10 log2 lower lpad ltrim make_array make_date make_interval
make_list make_time make_timestamp max md5 mean median min mod mode msgpack_to_json nanvl nextval now nth_value ntile
nullif nvl nvl2 octet_length overlay percent_rank percentile_cont percentile_disc pi position pow power quantile_cont
quote_ident quote_literal quote_nullable radians rand random rank regexp_count regexp_instr regexp_like regexp_match
regexp_matches regexp_replace regexp_split_to_array regr_avgx regr_avgy regr_count regr_intercept regr_r2 regr_slope
regr_sxx regr_sxy regr_syy repeat replace reverse right round row row_number rpad rtrim sha224 sha256 sha384 sha512
sign signum sin sinh split_part sqrt starts_with statement_timestamp stddev stddev_pop stddev_samp string_agg
string_to_array string_to_list strpos substr substr_index substring substring_index sum tan tanh timezone to_char
to_date to_hex to_json to_local_time to_number to_time to_timestamp to_timestamp_micros to_timestamp_millis
to_timestamp_nanos to_timestamp_seconds to_unixtime today transaction_timestamp translate trim trunc unnest upper uuid
var var_pop var_population var_samp var_sample variance version
";
