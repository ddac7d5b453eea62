//! The fields of the messages ErrorResponse and NoticeResponse.

use crate::excerpt::without_location;
use crate::wording::in_postgres_wording;
use model::Error;
use model::namespace::PUBLIC_SCHEMA;
pub use model::sqlstate;

/// The effect of an error on the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorSeverity {
    /// The statement has failed.
    Error,
    /// The server closes the connection.
    Fatal,
}

/// Returns the fields of ErrorResponse, each with its type byte, in the order in which PostgreSQL sends them.
pub fn error_fields(error: &Error, severity: ErrorSeverity) -> Vec<(u8, String)> {
    let severity = match severity {
        ErrorSeverity::Error => "ERROR",
        ErrorSeverity::Fatal => "FATAL",
    };
    message_fields(error, severity)
}

/// Like `error_fields`, with the name of any severity, so also for NoticeResponse.
pub fn message_fields(error: &Error, severity: &str) -> Vec<(u8, String)> {
    let details = error.details.as_deref().cloned().unwrap_or_default();
    let position = details.position.map(|position| position.to_string());
    let optional = [
        (b'D', details.detail.as_deref()),
        // RAISE repeats its detail as the hint, for the other protocols.
        (b'H', error.hint.as_deref().filter(|hint| Some(*hint) != details.detail.as_deref())),
        (b'P', position.as_deref()),
        (b'W', details.context.as_deref()),
        (b's', details.schema.as_deref().or(details.table.as_ref().map(|_| PUBLIC_SCHEMA))),
        (b't', details.table.as_deref()),
        (b'c', details.column.as_deref()),
        (b'n', details.constraint.as_deref()),
    ];
    // Clients print an excerpt of their own for the position.
    let message = if position.is_some() { without_location(error) } else { &error.message };
    let mut fields = required_fields(severity, error.sqlstate(), &in_postgres_wording(error, message));
    fields.extend(optional.into_iter().filter_map(|(kind, text)| Some(field(kind, text?))));
    fields
}

/// Returns the fields that every ErrorResponse and NoticeResponse has.
fn required_fields(severity: &str, sqlstate: &str, message: &str) -> Vec<(u8, String)> {
    vec![field(b'S', severity), field(b'V', severity), field(b'C', sqlstate), field(b'M', message)]
}

/// Makes an error's position relative to a longer text, in which `prefix` precedes the failed statement.
pub fn shift_position_by_prefix(error: Error, prefix: &str) -> Error {
    match error.position() {
        Some(position) => error.with_position(position.saturating_add(prefix.chars().count() as u32)),
        None => error,
    }
}

/// Builds a field without NUL bytes. A field ends at the first NUL, so one in a quoted value would let that value forge
/// further fields.
fn field(kind: u8, text: &str) -> (u8, String) {
    (kind, text.replace('\0', " "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::Code;

    fn shown(error: &Error) -> String {
        let fields = error_fields(error, ErrorSeverity::Error);
        fields.iter().map(|(kind, text)| format!("{}{text}|", *kind as char)).collect()
    }

    #[test]
    fn a_violation_names_its_schema_table_and_constraint() {
        let error = Error::new(Code::DuplicateKey, "a\0b").with_table("t").with_constraint("t_pkey");
        assert_eq!(shown(&error), "SERROR|VERROR|C23505|Ma b|spublic|tt|nt_pkey|");
    }

    #[test]
    fn a_position_replaces_the_excerpt() {
        let error = crate::excerpt::syntax_error("odd", "SELECT 1\nFORM t", (2, 6));
        assert_eq!(shown(&error), "SERROR|VERROR|C42601|Modd|P15|");
        assert!(shown(&error.without_position()).contains("odd at line 2, column 6\n  FORM t"));
    }

    #[test]
    fn a_position_counts_the_characters_of_earlier_statements() {
        let error = shift_position_by_prefix(Error::new(Code::Syntax, "m").with_position(2), "é;");
        assert_eq!(shown(&error), "SERROR|VERROR|C42601|Mm|P4|");
    }
}
