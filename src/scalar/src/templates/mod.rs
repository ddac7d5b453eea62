//! The templates of `to_char`, `to_date`, `to_timestamp` and `to_number`.
//!
//! | module                     | purpose                                                  |
//! |----------------------------|----------------------------------------------------------|
//! | `fields`, `numbers`        | parse templates of dates and times, and of numbers       |
//! | `write_time`               | formats dates, times and intervals                       |
//! | `read_time`, `parsed_time` | parse a string into fields, and combine them into a time |
//! | `write_number`             | formats numbers                                          |

pub mod fields;
pub mod numbers;
pub mod parsed_time;
pub mod read_time;
#[cfg(test)]
mod tests;
pub mod write_number;
pub mod write_time;

/// Chooses the behaviour where the kernels of `sql-functions` differ from PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rules {
    /// These results must not change, because stored index keys depend on them.
    Kernel,
    Postgres,
}

impl Rules {
    /// Gives an error PostgreSQL's SQLSTATE, unless it has its own.
    pub(crate) fn refine(self, error: model::Error, sqlstate: &str) -> model::Error {
        if self == Self::Kernel || error.has_own_sqlstate() { error } else { error.with_sqlstate(sqlstate) }
    }
}
