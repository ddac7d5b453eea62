//! PostgreSQL's wording of the errors that programs recognise by their messages.
//!
//! The other protocols keep picodata's messages, and an error may come from an instance of another release or through a
//! Lua procedure, without its details. So the names are read from the message. Only the known phrase is replaced: what
//! surrounds it, such as the name of a routine, stays.

use model::{Code, Error};
use std::borrow::Cow;

/// A code, a phrase of its messages, and PostgreSQL's. `{name}` matches up to the text that follows it, or to the end.
/// The details of an error take precedence for `{table}` and `{constraint}`, since they have no schema.
/// `{ours}` keeps the matched phrase, for the programs that know it.
#[rustfmt::skip]
const PHRASES: &[(Code, &str, &str)] = &[
    (Code::DuplicateKey, r#"table "{table}" already has a row with this primary key"#, DUPLICATE),
    (Code::DuplicateKey, r#"table "{table}" already has a row with this key of its index "{constraint}""#, DUPLICATE),
    (Code::NullViolation, r#"column "{column}" of table "{table}" cannot be null"#,
        r#"null value in column "{column}" of relation "{table}" violates not-null constraint"#),
    (Code::CheckViolation, r#"a row of table "{table}" violates the check constraint "{constraint}""#,
        r#"new row for relation "{table}" violates check constraint "{constraint}""#),
    (Code::ForeignKeyViolation, r#"insert or update on table "{table}" violates foreign key "{constraint}": {fault}"#,
        r#"insert or update on table "{table}" violates foreign key constraint "{constraint}""#),
    (Code::ForeignKeyViolation, r#"violates foreign key "{constraint}": rows of table "{table}" still reference it"#,
        r#"violates foreign key constraint "{constraint}" on table "{table}""#),
    (Code::NoSuchTable, r#"table "{name}" does not exist"#, NO_RELATION),
    (Code::NoSuchTable, r#"there is no table "{name}""#, NO_RELATION),
    (Code::NoSuchTable, r#"no table in FROM is named "{name}""#, r#"missing FROM-clause entry for table "{name}""#),
    (Code::NoSuchColumn, r#"table "{table}" has no column "{name}""#,
        r#"column "{name}" of relation "{table}" does not exist"#),
    (Code::NoSuchColumn, r#"column "{name}" does not exist in "{alias}""#, "column {alias}.{name} does not exist"),
    (Code::NoSuchRole, r#"there is no user or role "{name}""#, r#"role "{name}" does not exist"#),
    (Code::AlreadyExists, r#"index "{name}" on table "{table}" already exists"#, RELATION_EXISTS),
    (Code::AlreadyExists, r#"table "{table}" has an index "{name}" already"#, RELATION_EXISTS),
    (Code::AlreadyExists, r#"table "{name}" already exists"#, RELATION_EXISTS),
    (Code::AlreadyExists, r#"table "{name}" exists already"#, RELATION_EXISTS),
    (Code::AlreadyExists, r#"view "{name}" exists already"#, RELATION_EXISTS),
    (Code::AlreadyExists, r#"sequence "{name}" exists already"#, RELATION_EXISTS),
    (Code::AlreadyExists, r#"user or role "{name}" exists already"#, r#"role "{name}" already exists"#),
    (Code::AlreadyExists, r#"table "{table}" has a column "{name}" already"#,
        r#"column "{name}" of relation "{table}" already exists"#),
    (Code::AlreadyExists, r#"table "{table}" has a {kind} "{name}" already"#,
        r#"{kind} "{name}" for relation "{table}" already exists"#),
    (Code::AlreadyExists, "exists already", "already exists"),
    (Code::ValueOutOfRange, "a value of {count} characters is too long for varchar({length})",
        "value too long for type character varying({length})"),
    (Code::ValueOutOfRange, "a value of {count} characters is too long for char({length})",
        "value too long for type character({length})"),
    (Code::WrongType, r#""{text}" is not a value of type {type}"#, r#"invalid input syntax for type {type}: "{text}""#),
    (Code::WrongType, r#""{text}" is not a UUID"#, r#"invalid input syntax for type uuid: "{text}""#),
    (Code::AccessDenied, r#"user "{user}" has no right to {rights} on {kind} "{name}""#,
        "permission denied for {kind} {name}: {ours}"),
    (Code::Conflict, "could not serialize access: ", "could not serialize access due to concurrent update: "),
    (Code::DuplicateKey, r#"table "{table}" has several rows with one key of the unique index "{constraint}""#,
        r#"could not create unique index "{constraint}": {ours}"#),
    (Code::ForeignKeyViolation, r#"a row of table "{table}" violates the foreign key "{constraint}""#,
        r#"insert or update on table "{table}" violates foreign key constraint "{constraint}": {ours}"#),
    (Code::SchemaAborted, r#"a row of table "{table}" violates the check constraint "{constraint}""#,
        r#"check constraint "{constraint}" of relation "{table}" is violated by some row: {ours}"#),
    (Code::SchemaAborted, r#"column "{column}" of table "{table}" cannot be null"#,
        r#"column "{column}" of relation "{table}" contains null values: {ours}"#),
    (Code::SchemaAborted, r#"table "{table}" has several rows with one"#, "could not create unique index: {ours}"),
    (Code::NullViolation, r#"column "{column}" is NOT NULL and has no default"#,
        r#"column "{column}" contains null values: {ours}"#),
    (Code::NoSuchTable, r#"sequence "{name}" does not exist"#, r#"relation "{name}" does not exist: {ours}"#),
    (Code::NoSuchTable, r#"there is no sequence "{name}""#, r#"sequence "{name}" does not exist: {ours}"#),
    (Code::NoSuchIndex, r#"table "{table}" has no constraint "{name}""#,
        r#"constraint "{name}" of relation "{table}" does not exist: {ours}"#),
    (Code::NoSuchFunction, r#"there is no procedure or function "{name}""#, "function {name} does not exist: {ours}"),
    (Code::InvalidStatement, r#"there is no type "{name}""#, r#"type "{name}" does not exist: {ours}"#),
    (Code::InvalidStatement, r#"column "{name}" is ambiguous"#, r#"column reference "{name}" is ambiguous: {ours}"#),
    (Code::InvalidStatement, "a scalar subquery returned more than one row",
        "more than one row returned by a subquery used as an expression: {ours}"),
    (Code::InvalidStatement, "ON CONFLICT DO UPDATE cannot change a row twice",
        "ON CONFLICT DO UPDATE command cannot affect row a second time: {ours}"),
    (Code::InvalidStatement, "ON CONFLICT names columns that are neither",
        "there is no unique or exclusion constraint matching the ON CONFLICT specification: {ours}"),
    (Code::InvalidStatement, "cannot write or lock rows: the transaction is read only",
        "cannot execute this statement in a read-only transaction: {ours}"),
    (Code::InUse, r#"table "{name}" can not be dropped: foreign key"#,
        "cannot drop table {name} because other objects depend on it: {ours}"),
    (Code::InUse, r#"table "{name}" can not be truncated: foreign key"#,
        "cannot truncate a table referenced in a foreign key constraint: {ours}"),
    (Code::WrongType, "the text is not JSON", "invalid input syntax for type json: {ours}"),
    (Code::ValueOutOfRange, "{value} does not fit decimal", "numeric field overflow: {ours}"),
    (Code::ValueOutOfRange, "{value} does not fit smallint", "smallint out of range: {ours}"),
    (Code::ValueOutOfRange, "{value} does not fit integer", "integer out of range: {ours}"),
    (Code::ValueOutOfRange, "{value} does not fit bigint", "bigint out of range: {ours}"),
];
const DUPLICATE: &str = r#"duplicate key value violates unique constraint "{constraint}""#;
const NO_RELATION: &str = r#"relation "{name}" does not exist"#;
const RELATION_EXISTS: &str = r#"relation "{name}" already exists"#;

/// The end of a subject that precedes a message, as in `column "a": `.
const SUBJECT_END: &str = "\": ";

/// Rewords `message`, which is that of the error, with or without its location.
pub fn in_postgres_wording<'m>(error: &Error, message: &'m str) -> Cow<'m, str> {
    let details = error.details.as_deref();
    if details.is_some_and(|details| details.has_postgres_wording) {
        return message.into();
    }
    let known = details.into_iter().flat_map(|it| [("table", &it.table), ("constraint", &it.constraint)]);
    let known: Vec<(&str, &str)> = known.filter_map(|(name, value)| Some((name, value.as_deref()?))).collect();
    // Further lines are an excerpt of the statement.
    let (line, excerpt) = message.split_at(message.find('\n').unwrap_or(message.len()));
    let reword = |start: usize| {
        let mut phrases = PHRASES.iter().filter(|(code, ..)| *code == error.code);
        let replaced = phrases.find_map(|(_, ours, theirs)| replace(&line[start..], ours, theirs, known.clone()))?;
        Some([&line[..start], replaced.as_str(), excerpt].concat())
    };
    let after_subject = line.rfind(SUBJECT_END).filter(|_| !line.starts_with('"')).map(|at| at + SUBJECT_END.len());
    after_subject.and_then(reword).or_else(|| reword(0)).map_or(message.into(), Cow::Owned)
}

/// Returns the text before the first placeholder of a phrase, and each placeholder with the text that follows it.
fn parts(phrase: &str) -> (&str, impl Iterator<Item = (&str, &str)>) {
    let mut parts = phrase.split('{');
    (parts.next().unwrap_or_default(), parts.filter_map(|part| part.split_once('}')))
}

fn replace<'t>(text: &'t str, ours: &'t str, theirs: &str, mut values: Vec<(&'t str, &'t str)>) -> Option<String> {
    let (start, placeholders) = parts(ours);
    let (before, mut rest) = text.split_once(start)?;
    for (name, end) in placeholders {
        let (value, after) = if end.is_empty() { (rest, "") } else { rest.split_once(end)? };
        values.push((name, value));
        rest = after;
    }
    values.push(("ours", &text[before.len()..text.len() - rest.len()]));
    let (start, placeholders) = parts(theirs);
    let mut replaced = [before, start].concat();
    for (name, end) in placeholders {
        replaced.extend([values.iter().find(|(known, _)| *known == name)?.1, end]);
    }
    Some(replaced + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn worded(error: Error) -> String {
        in_postgres_wording(&error, &error.message).into_owned()
    }

    #[test]
    fn a_subject_stays_and_a_value_is_copied_as_it_is() {
        let error = Error::new(Code::WrongType, r#""{type}" is not a value of type uuid"#).with_subject("column \"a\"");
        assert_eq!(worded(error), r#"column "a": invalid input syntax for type uuid: "{type}""#);
    }

    #[test]
    fn the_message_of_an_application_stays() {
        let message = r#"table "t" does not exist"#;
        assert_eq!(worded(Error::new(Code::Procedure, message)), message);
        assert_eq!(worded(Error::new(Code::NoSuchTable, message)), r#"relation "t" does not exist"#);
    }
}
