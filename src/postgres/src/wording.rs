//! PostgreSQL's wording of the errors that programs recognise by their messages.
//!
//! The other protocols keep picodata's messages, and an error may come from an instance of another release or through a
//! Lua procedure, without its details. So the names are read from the message. Only the known phrase is replaced: what
//! surrounds it, such as the name of a routine, stays.

use model::{Code, Error};
use std::borrow::Cow;

/// A code, a phrase of its messages, and PostgreSQL's. `{name}` matches up to the text that follows it, or to the end.
/// The details of an error take precedence for `{table}` and `{constraint}`, since they have no schema.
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
        r#"permission denied for {kind} {name}: user "{user}" has no right to {rights} on {kind} "{name}""#),
    (Code::Conflict, "could not serialize access: ", "could not serialize access due to concurrent update: "),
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
