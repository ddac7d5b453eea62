//! The built-in SQL functions as kernels over Arrow arrays, with the types, errors and limits that they share with the
//! query engine.
//!
//! Each folder imports only from folders below it in this list; a test enforces that:
//!
//! | | |
//! |---|---|
//! | `functions` | SQL functions and conversions |
//! | `limits` | limits on memory, sizes and depth |
//! | `letter_case` | replaces DataFusion's cases of letters beyond ASCII |
//! | `types`, `errors` | convert types and errors between DataFusion and picodata |

pub mod errors;
pub mod functions;
mod letter_case;
pub mod limits;
pub mod types;
