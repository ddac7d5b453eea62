//! An SQL statement with random integer parameters, and its text and values in the n-th request.
//!
//! | setting | meaning |
//! |---|---|
//! | `text` | the statement, with `$1`, `$2`, ... for parameters |
//! | `values` | for each parameter, separated by commas: `N` is a random number below N, and `+N` the previous plus N |
//! | `literals=1` | puts the values into the text, and replaces `{unique}` in it with the number of the request |

use crate::{Settings, usage_error};
use model::Result;
use std::num::NonZeroU64;

const UNIQUE: &str = "{unique}";

enum Parameter {
    RandomBelow(NonZeroU64),
    PreviousPlus(u64),
}

pub struct Statement {
    pub text: String,
    pub uses_literals: bool,
    parameters: Vec<Parameter>,
}

impl Statement {
    pub fn new(settings: &Settings) -> Result<Self> {
        let (text, uses_literals) = (settings.text("text", ""), settings.number("literals", 0)? != 0);
        if text.is_empty() {
            return Err(usage_error("text is required"));
        }
        if text.contains(UNIQUE) && !uses_literals {
            return Err(usage_error("{unique} requires literals=1"));
        }
        let parameter = |word: &str| {
            match word.strip_prefix('+') {
                Some(step) => step.parse().map(Parameter::PreviousPlus),
                None => word.parse().map(Parameter::RandomBelow),
            }
            .map_err(|_| usage_error(&format!("a value must be a positive N or +N, not {word}")))
        };
        let parameters = settings.text("values", "").split_terminator(',').map(parameter).collect::<Result<_>>()?;
        Ok(Self { text, uses_literals, parameters })
    }

    /// The values of the parameters in request `n`, the same in every run.
    pub fn values(&self, n: u64) -> Vec<u64> {
        let (mut random, mut value) = (n, 0);
        let next = |parameter: &Parameter| {
            random = split_mix(random);
            value = match *parameter {
                Parameter::RandomBelow(end) => random % end,
                Parameter::PreviousPlus(step) => value + step,
            };
            value
        };
        self.parameters.iter().map(next).collect()
    }

    /// The text of request `n` with literals in place of parameters.
    pub fn with_literals(&self, n: u64) -> String {
        let mut text = self.text.replace(UNIQUE, &n.to_string());
        // Backwards, because $1 is a prefix of $10.
        for (at, value) in self.values(n).iter().enumerate().rev() {
            text = text.replace(&format!("${}", at + 1), &value.to_string());
        }
        text
    }
}

/// One step of the generator SplitMix64.
fn split_mix(state: u64) -> u64 {
    let mixed = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}
