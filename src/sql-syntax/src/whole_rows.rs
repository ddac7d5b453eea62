//! The places in which a whole row, such as `t` or `t.*`, is a value.

/// The column that numbers the rows which RETURNING and DO UPDATE read, from 0. It is recognized by its name, which
/// therefore must not be one that users give to columns.
pub const ROW_NUMBER_COLUMN: &str = "pico$row";

/// The name of the row that an INSERT proposes, in DO UPDATE.
pub const EXCLUDED: &str = "excluded";

pub const ROW_TO_JSON: &str = "row_to_json";
pub const ARRAY_TO_JSON: &str = "array_to_json";
/// `json_agg` has this before each row and array, except the first.
pub const JSON_LINE_BREAK: &str = "\n ";

/// Whether a function converts its arguments to JSON, and so takes a row as an object.
pub fn takes_row_as_json(function: &str) -> bool {
    let rest = function.strip_prefix("json_").or_else(|| function.strip_prefix("jsonb_"));
    [ROW_TO_JSON, ARRAY_TO_JSON, "to_json", "to_jsonb"].contains(&function)
        || rest.is_some_and(|rest| ["agg", "object_agg", "build_array", "build_object"].contains(&rest))
}

/// Whether a function prints arguments of any type, and so takes a row as its text.
pub fn takes_row_as_text(function: &str) -> bool {
    ["concat", "concat_ws", "format", "quote_literal", "quote_nullable"].contains(&function)
}
