//! The names of the internal functions that turn arrays into rows, and rows into arrays.

/// `numbered_rows(a, b)`: an array of rows with an element of each array, and the row's number from 1. Shorter arrays
/// are filled with NULLs.
pub const NUMBERED_ROWS: &str = "numbered_rows";
/// `array_or_empty(a)`: the array, or an empty one if it is NULL.
pub const ARRAY_OR_EMPTY: &str = "array_or_empty";

/// Returns the name of a field of `numbered_rows`, by its position from 0.
pub fn numbered_field(at: usize) -> String {
    format!("f{}", at + 1)
}
