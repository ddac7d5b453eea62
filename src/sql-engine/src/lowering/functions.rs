//! The functions that the light executor may call.
//!
//! They run on the tx thread, so their time and the size of their result must be bounded by the size of their
//! arguments, which the budget counts. That excludes regular expressions, and functions that take a length or a count,
//! unless that is a small literal.

use datafusion::common::ScalarValue;
use datafusion::logical_expr::Expr;

/// The longest string that `lpad` and `rpad` may build.
const PADDED_LENGTH_MAX: i64 = 1_024;

/// The functions whose time and result are bounded, so that the tx thread may call them: their names in plans,
/// separated by white space.
const BOUNDED: &str = "
    abs acos acosh asin asinh atan atan2 atanh cbrt ceil ceiling cos cosh cot degrees div exp floor gcd greatest isnan
    iszero lcm least ln log log10 log2 mod nanvl pi pow power radians random round sign signum sin sinh sqrt tan tanh trunc
    integer_add integer_subtract integer_multiply float_add float_subtract float_multiply float_divide decimal_divide
    decimal_multiply decimal_multiply_checked decimal_multiply_coarse decimal_multiply_trimmed

    ascii bit_length btrim character_length chr concat concat_ws concatenate contains ends_with initcap left like_pattern
    lower ltrim octet_length quote_ident quote_literal quote_nullable replace reverse right rtrim split_part starts_with
    strpos substr to_hex translate trim_padding upper

    bytes_of_text convert_from decode digest encode md5 sha224 sha256 sha384 sha512 uuid
    bytes_of_seed keyed_digest plain_digest uuid_of_name uuid_of_time
    bytes_overlay bytes_position bytes_substring get_byte int2send int4send int8send set_byte

    age date_bin date_by_template date_part date_trunc justify_days justify_hours justify_interval make_date make_interval
    make_time make_timestamp moment_by_template read_interval to_char to_number to_unixtime date_add_days date_at_time
    date_days_between interval_divide interval_length interval_multiply time_add_interval time_between timestamp_between
    add_in_zone convert_in_zone date_format datepart datetrunc overlaps round_time to_iso_8601

    json_array_length json_build_array json_build_object json_extract_path json_extract_path_text json_part
    json_part_text json_typeof to_json json_joined json_member json_object_of json_value
    jsonb_concat jsonb_contains jsonb_delete jsonb_delete_path jsonb_element jsonb_element_text jsonb_exists
    jsonb_exists_all jsonb_exists_any jsonb_greatest jsonb_insert jsonb_least jsonb_nullif jsonb_scalar_text jsonb_set
    jsonb_sort_key jsonb_strip_nulls

    family host index_key inet_compare inet_text masklen sort_key with_sort_key without_sort_key

    bit_count bits_and bits_not bits_of_integer bits_or bits_shift_left bits_shift_right bits_xor get_bit
    integer_of_bits set_bit

    as_written coalesce convert_to exact_numeric nullif num_nonnulls num_nulls nvl nvl2
";

pub(super) fn has_bounded_cost(name: &str) -> bool {
    BOUNDED.split_ascii_whitespace().any(|known| known == name)
}

/// Whether a query may make this call, although its function is not in `BOUNDED`.
pub(super) fn is_bounded_in_query(expr: &Expr) -> bool {
    let Expr::ScalarFunction(call) = expr else { return false };
    match (call.func.name(), &call.args[..]) {
        ("lpad" | "rpad", [_, Expr::Literal(ScalarValue::Int64(Some(length)), _), ..]) => *length <= PADDED_LENGTH_MAX,
        (name, _) => name == "timezone",
    }
}

/// Whether a function's result may be many times as long as all its arguments.
pub(super) fn may_grow(name: &str) -> bool {
    matches!(name, "concat_ws" | "lpad" | "replace" | "rpad")
}

/// Whether a function's time, or the size of its result, may be the product of two arguments' lengths.
pub(super) fn is_quadratic(name: &str) -> bool {
    matches!(
        name,
        "btrim"
            | "concat_ws"
            | "contains"
            | "jsonb_contains"
            | "ltrim"
            | "replace"
            | "rtrim"
            | "split_part"
            | "strpos"
            | "translate"
    )
}
