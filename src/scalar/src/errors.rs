//! The errors that functions of several families raise.

use crate::Type;
pub use model::numeric::division_by_zero;
use model::{Code, Error, Result, budget, sqlstate};

/// The maximum size of a computed value.
pub const VALUE_BYTES_MAX: usize = 256 << 20;
/// Smaller allocations do not ask the budget, which reads the clock.
const UNCHECKED_BYTES_MAX: usize = 64 << 10;

/// Must be called before a result is built that can be many times larger than the arguments.
///
/// Errors: `LimitExceeded`, and those of the statement's budget.
pub fn check_allocation(bytes: usize) -> Result<()> {
    if bytes > VALUE_BYTES_MAX {
        let message = format!("a computed value would be larger than {} MiB", VALUE_BYTES_MAX >> 20);
        return Err(Error::precise(Code::LimitExceeded, sqlstate::PROGRAM_LIMIT_EXCEEDED, message));
    }
    if bytes > UNCHECKED_BYTES_MAX {
        budget::check_room(bytes)?;
    }
    Ok(())
}

/// An error of class 22, for a value that a function cannot take.
#[cold]
pub fn data_error(sqlstate: &str, message: impl Into<String>) -> Error {
    Error::precise(Code::ValueOutOfRange, sqlstate, message)
}

#[cold]
pub fn invalid_parameter(message: impl Into<String>) -> Error {
    data_error(sqlstate::INVALID_PARAMETER_VALUE, message)
}

/// For a number that does not fit its type.
#[cold]
pub fn out_of_range(ty: &Type) -> Error {
    data_error(sqlstate::NUMERIC_VALUE_OUT_OF_RANGE, format!("{ty} out of range"))
}

#[cold]
pub fn unsupported(what: impl std::fmt::Display) -> Error {
    Error::new(Code::Unsupported, format!("{what} is not supported"))
}

/// For a value that does not have the type of its expression, which is a bug.
#[cold]
pub(crate) fn type_mismatch() -> Error {
    Error::internal("a value has another type than its expression")
}
