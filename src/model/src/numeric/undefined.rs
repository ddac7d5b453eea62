//! The errors for an argument outside the domain of a function, which floats and NUMERIC share.

use super::data_error;
use crate::Error;
use crate::sqlstate::{INVALID_ARGUMENT_FOR_LOGARITHM, INVALID_ARGUMENT_FOR_POWER_FUNCTION};

#[derive(Clone, Copy)]
pub enum Undefined {
    RootOfNegative,
    LogarithmOfZero,
    LogarithmOfNegative,
    NegativePowerOfZero,
    FractionalPowerOfNegative,
}

impl From<Undefined> for Error {
    #[cold]
    fn from(undefined: Undefined) -> Self {
        let power = |message| data_error(INVALID_ARGUMENT_FOR_POWER_FUNCTION, message);
        let logarithm = |message| data_error(INVALID_ARGUMENT_FOR_LOGARITHM, message);
        match undefined {
            Undefined::RootOfNegative => power("cannot take square root of a negative number"),
            Undefined::LogarithmOfZero => logarithm("cannot take logarithm of zero"),
            Undefined::LogarithmOfNegative => logarithm("cannot take logarithm of a negative number"),
            Undefined::NegativePowerOfZero => power("zero raised to a negative power is undefined"),
            Undefined::FractionalPowerOfNegative => power("cannot raise a negative number to a non-integer power"),
        }
    }
}
