//! The optional parts of an error that programs read: a precise SQLSTATE, a position, and the names of objects.
//!
//! An error over IPROTO has none of them, so a message must be complete without them.

use crate::error::{Code, Error, Result};
use crate::msgpack::{self, Reader};
use crate::violated_key::ViolatedKey;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorDetails {
    /// A precise SQLSTATE, and the number of the code that it refines. It lapses if the error is given another code.
    sqlstate: Option<(u32, String)>,
    /// The position in the statement's text, in characters from 1.
    pub position: Option<u32>,
    /// A secondary message.
    pub detail: Option<String>,
    /// The activity that failed, such as the line of a COPY.
    pub context: Option<String>,
    /// The schema of `table`, which the PostgreSQL port splits off its stored name. It is not sent between instances.
    #[serde(skip)]
    pub schema: Option<String>,
    pub table: Option<String>,
    pub column: Option<String>,
    pub constraint: Option<String>,
    pub key: Option<ViolatedKey>,
    /// The line and the column that the message names. Like the next field, it stays on the statement's instance.
    #[serde(skip)]
    location: Option<(u64, u64)>,
    #[serde(skip)]
    is_partly_applied: bool,
    /// Whether the PostgreSQL port must send the message as it is.
    #[serde(skip)]
    pub has_postgres_wording: bool,
}

/// The number of elements in the MessagePack array of `ErrorDetails::write`.
const ELEMENTS: usize = 9;

impl ErrorDetails {
    /// Appends the details as one MessagePack array.
    pub fn write(&self, out: &mut Vec<u8>) {
        msgpack::write_array_len(out, ELEMENTS);
        let (code, sqlstate) = self.sqlstate.clone().unzip();
        for number in [code, self.position] {
            msgpack::write_uint(out, number.unwrap_or(0).into());
        }
        for text in [&sqlstate, &self.detail, &self.context, &self.table, &self.column, &self.constraint] {
            match text {
                Some(text) => msgpack::write_str(out, text),
                None => msgpack::write_nil(out),
            }
        }
        match &self.key {
            Some(key) => key.write(out),
            None => msgpack::write_nil(out),
        }
    }

    /// Consumes the output of `write`, and skips the elements that a later build has added.
    pub fn read(reader: &mut Reader<'_>) -> Result<Box<Self>> {
        let mut reader = Reader::new(reader.raw()?);
        reader.array_len()?;
        let mut number = || reader.uint().map(|number| u32::try_from(number).ok().filter(|number| *number > 0));
        let (code, position) = (number()?, number()?);
        let mut text = || if reader.take_nil() { Ok(None) } else { reader.str().map(|text| Some(text.to_owned())) };
        Ok(Box::new(Self {
            sqlstate: code.zip(text()?),
            position,
            detail: text()?,
            context: text()?,
            table: text()?,
            column: text()?,
            constraint: text()?,
            key: if reader.take_nil() { None } else { Some(ViolatedKey::read(&mut reader)?) },
            ..Self::default()
        }))
    }
}

impl Error {
    /// Creates an error whose SQLSTATE is more precise than its code's.
    pub fn precise(code: Code, sqlstate: &str, message: impl Into<String>) -> Self {
        Self::new(code, message).with_sqlstate(sqlstate)
    }

    pub fn sqlstate(&self) -> &str {
        match self.details.as_ref().and_then(|details| details.sqlstate.as_ref()) {
            Some((refined, sqlstate)) if *refined == self.code as u32 => sqlstate,
            _ => self.code.sqlstate(),
        }
    }

    /// Whether the values of a row have caused it, and not the statement, a limit or the state of the cluster.
    pub fn is_data_exception(&self) -> bool {
        self.sqlstate().starts_with("22")
    }

    /// Whether the SQLSTATE was chosen for this error, and does not just follow from its code.
    pub fn has_own_sqlstate(&self) -> bool {
        self.details.as_ref().and_then(|it| it.sqlstate.as_ref()).is_some_and(|(code, _)| *code == self.code as u32)
    }

    pub fn position(&self) -> Option<u32> {
        self.details.as_ref()?.position
    }

    /// The line and the column that the message names, both from 1.
    pub fn location(&self) -> Option<(u64, u64)> {
        self.details.as_ref()?.location
    }

    /// Whether the statement has, or may have, changed some rows for good.
    pub fn is_partly_applied(&self) -> bool {
        self.details.as_ref().is_some_and(|details| details.is_partly_applied)
    }

    pub fn with_location(self, location: (u64, u64)) -> Self {
        self.with(|details| details.location = Some(location))
    }

    pub fn mark_postgres_wording(self) -> Self {
        self.with(|details| details.has_postgres_wording = true)
    }

    pub fn mark_partly_applied(self) -> Self {
        self.with(|details| details.is_partly_applied = true)
    }

    /// Sets a SQLSTATE of `crate::sqlstate` that is more precise than the code's.
    pub fn with_sqlstate(self, sqlstate: &str) -> Self {
        let refined = self.code as u32;
        self.with(|details| details.sqlstate = Some((refined, sqlstate.to_owned())))
    }

    /// Sets the position in the statement's text, in characters from 1.
    pub fn with_position(self, position: u32) -> Self {
        self.with(|details| details.position = Some(position))
    }

    /// Removes the position, because it refers to a text that the client has not sent.
    pub fn without_position(mut self) -> Self {
        if let Some(details) = &mut self.details {
            details.position = None;
        }
        self
    }

    pub fn with_detail(self, detail: impl Into<String>) -> Self {
        self.with(|details| details.detail = Some(detail.into()))
    }

    pub fn with_context(self, context: impl Into<String>) -> Self {
        self.with(|details| details.context = Some(context.into()))
    }

    pub fn with_table(self, table: impl Into<String>) -> Self {
        self.with(|details| details.table = Some(table.into()))
    }

    pub fn with_column(self, column: impl Into<String>) -> Self {
        self.with(|details| details.column = Some(column.into()))
    }

    pub fn with_constraint(self, constraint: impl Into<String>) -> Self {
        self.with(|details| details.constraint = Some(constraint.into()))
    }

    pub fn with_key(self, key: Option<ViolatedKey>) -> Self {
        self.with(|details| details.key = key)
    }

    fn with(mut self, set: impl FnOnce(&mut ErrorDetails)) -> Self {
        set(self.details.get_or_insert_default());
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{KeyFault, sqlstate};

    #[test]
    fn a_precise_sqlstate_lapses_when_the_code_changes() {
        let error = Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, "not a number");
        assert_eq!(error.clone().with_subject("column a").sqlstate(), "22P02");
        assert_eq!(Error { code: Code::Unknown, ..error }.sqlstate(), "40003");
    }

    #[test]
    fn details_survive_their_encoding() {
        let sparse = Error::new(Code::Syntax, "").with_position(7);
        let full = sparse.clone().with_sqlstate("42702").with_detail("d").with_context("w");
        let key = ViolatedKey::new(7, &[2], std::iter::once(Some(&[5u8][..])), KeyFault::MissingFrom(8));
        assert!(key.is_some());
        let full = full.with_key(key);
        for error in [sparse, full.with_table("t").with_column("c").with_constraint("n")] {
            let mut bytes = Vec::new();
            error.details.as_ref().unwrap().write(&mut bytes);
            let mut reader = Reader::new(&bytes);
            assert_eq!(ErrorDetails::read(&mut reader).ok(), error.details);
            assert!(reader.is_empty());
        }
    }

    #[test]
    fn only_errors_that_had_no_effect_ask_for_a_retry() {
        for code in Code::ALL.iter().filter(|code| code.sqlstate() == sqlstate::SERIALIZATION_FAILURE) {
            assert!(code.is_retryable(), "{code:?}");
        }
    }
}
