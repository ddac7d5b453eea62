//! The parts of PostgreSQL that its clients see, without I/O. Both the SQL engine and the server of the PostgreSQL
//! protocol use them.

pub mod activity;
pub mod command;
pub mod conditions;
pub mod console;
pub mod control;
pub mod copy;
pub mod datetime;
pub mod dialect;
pub mod encoding;
pub mod errors;
pub mod excerpt;
pub mod joined;
pub mod local_time;
pub mod notices;
pub mod notifications;
pub mod objects;
pub mod oids;
pub mod refusals;
pub mod sequence_values;
pub mod session;
pub mod split;
pub mod table_locks;
pub mod tag;
pub mod temporary;
pub mod types;
pub mod values;
pub mod variables;
pub mod wording;
pub mod words;

/// The alias of the table in the query of `COPY table TO`. Its `*` leaves out the generated columns.
pub const COPIED_TABLE_ALIAS: &str = "pico$copy";
