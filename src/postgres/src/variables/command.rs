//! Parses and runs SET, RESET and SHOW.

use super::definitions::{self, AllowedValues, ValueKind};
use super::{TRANSACTION_DEFERRABLE, TRANSACTION_ISOLATION, Variables, errors, syntax, values};
use crate::types::{Field, Type};
use crate::words::Words;
use model::{Result, TransactionModes};

/// A statement on run-time parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Set {
        /// Names and values; None stands for DEFAULT. SET SESSION CHARACTERISTICS makes several.
        assignments: Vec<(String, Option<String>)>,
        is_local: bool,
    },
    /// The parameter's name. None stands for ALL, here and in `Show`.
    Reset(Option<String>),
    Show(Option<String>),
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Done,
    Rows(Vec<Vec<String>>),
    /// The command names a mode of the transaction. The caller runs it as SET TRANSACTION.
    SetTransaction(TransactionModes),
}

impl Command {
    /// The tag of CommandComplete.
    pub fn tag(&self) -> &'static str {
        match self {
            Self::Set { .. } => "SET",
            Self::Reset(_) => "RESET",
            Self::Show(_) => "SHOW",
        }
    }

    /// The columns of the result, which are all text; None if there is no result.
    pub fn fields(&self) -> Option<Vec<Field>> {
        let names = match self {
            Self::Show(Some(name)) => vec![definitions::find(name).map_or(name.as_str(), |known| known.name)],
            Self::Show(None) => vec!["name", "setting", "description"],
            _ => return None,
        };
        Some(names.into_iter().map(|name| Field::new(name, Type::TEXT)).collect())
    }

    pub(crate) fn is_local(&self) -> bool {
        matches!(self, Self::Set { is_local: true, .. })
    }

    /// Runs the command without the warning about SET LOCAL outside a block, which does not apply in a routine.
    pub fn run(&self, variables: &mut Variables) -> Result<Outcome> {
        match self {
            Self::Set { assignments, is_local } => {
                for (name, value) in assignments {
                    if let Some(modes) = transaction_modes(name, value.as_deref())? {
                        return Ok(Outcome::SetTransaction(modes));
                    }
                    variables.set(name, value.as_deref(), *is_local)?;
                }
            }
            Self::Reset(Some(name)) => variables.set(name, None, false)?,
            Self::Reset(None) => variables.reset_all(),
            Self::Show(Some(name)) => return Ok(Outcome::Rows(vec![vec![variables.show(name)?]])),
            Self::Show(None) => {
                let settings = variables.settings().into_iter();
                let rows = settings.map(|setting| vec![setting.name.into(), setting.shown, setting.short_desc.into()]);
                return Ok(Outcome::Rows(rows.collect()));
            }
        }
        Ok(Outcome::Done)
    }
}

/// Returns the modes that an assignment stands for, if it is to a parameter of the transaction.
fn transaction_modes(name: &str, value: Option<&str>) -> Result<Option<TransactionModes>> {
    let Some(definition) = definitions::find(name).filter(|known| matches!(known.policy, AllowedValues::Mode)) else {
        return Ok(None);
    };
    let text = syntax::canonical_value(definition, value.unwrap_or(definition.default), "")?;
    let mut modes = TransactionModes::default();
    match definition.name {
        TRANSACTION_ISOLATION => {
            modes.isolation = Some(values::isolation_level(&text));
            modes.is_read_uncommitted = text == values::READ_UNCOMMITTED;
        }
        TRANSACTION_DEFERRABLE => modes.is_deferrable = Some(text == "on"),
        _ => modes.is_read_only = Some(text == "on"),
    }
    Ok(Some(modes))
}

/// Parses one statement. Returns None for other statements, including SET TRANSACTION and SET CONSTRAINTS.
///
/// Errors: `Syntax`; `Config` for a list where one value is expected.
pub fn parse(text: &str) -> Option<Result<Command>> {
    let mut words = Words::new(text);
    let command = if words.take("set") {
        set(&mut words)?
    } else if words.take("show") {
        target(&mut words).map(Command::Show)
    } else if words.take("reset") {
        target(&mut words).map(Command::Reset)
    } else {
        return None;
    };
    Some(command.and_then(|command| match words.is_at_end() && !{ words }.has_next_statement() {
        true => Ok(command),
        false => words.expected("the end of the statement"),
    }))
}

/// Parses the rest of SHOW or RESET.
fn target(words: &mut Words<'_>) -> Result<Option<String>> {
    for (keywords, name) in [
        (&["time", "zone"][..], "timezone"),
        (&["transaction", "isolation", "level"], TRANSACTION_ISOLATION),
        (&["session", "authorization"], "session_authorization"),
    ] {
        if words.take_all(keywords) {
            return Ok(Some(name.into()));
        }
    }
    if words.take("all") { Ok(None) } else { dotted_name(words).map(Some) }
}

fn dotted_name(words: &mut Words<'_>) -> Result<String> {
    let mut name = words.name()?;
    while words.take_symbol('.') {
        name.push('.');
        name += &words.name()?;
    }
    Ok(name)
}

/// Whether `name TO` or `name =` comes next. The name may begin with a keyword of the other forms of SET.
fn is_assignment(mut words: Words<'_>) -> bool {
    dotted_name(&mut words).is_ok() && (words.take("to") || words.take_symbol('='))
}

fn set(words: &mut Words<'_>) -> Option<Result<Command>> {
    let mut is_local = false;
    let is_next = |keywords: &[&str]| { *words }.take_all(keywords);
    if !is_assignment(*words) && !is_next(&["session", "authorization"]) && !is_next(&["session", "characteristics"]) {
        is_local = !words.take("session") && words.take("local");
    }
    let assignments = if is_assignment(*words) {
        assignment(words).map(|assignment| vec![assignment])
    } else if words.take_any(&["transaction", "constraints"]) {
        return None;
    } else if words.take_all(&["session", "characteristics", "as", "transaction"]) {
        characteristics(words)
    } else {
        special_form(words).map(|(name, value)| vec![(name.into(), value)])
    };
    Some(assignments.map(|assignments| Command::Set { assignments, is_local }))
}

fn assignment(words: &mut Words<'_>) -> Result<(String, Option<String>)> {
    let name = dotted_name(words)?;
    if !words.take("to") {
        words.take_symbol('=');
    }
    if words.take("default") {
        return Ok((name, None));
    }
    let mut items = vec![value(words)?];
    while words.take_symbol(',') {
        items.push(value(words)?);
    }
    match definitions::find(&name).map(|definition| definition.kind) {
        Some(ValueKind::Names) => items.iter_mut().for_each(|item| *item = syntax::quote_name(item)),
        Some(ValueKind::DateStyle) => {}
        _ if items.len() > 1 => return Err(errors::invalid_value(&name, &items.join(", "), "it takes only one value")),
        _ => {}
    }
    Ok((name, Some(items.join(", "))))
}

/// Parses a string, a signed number or a name.
fn value(words: &mut Words<'_>) -> Result<String> {
    if let Some(string) = words.string() {
        return Ok(string);
    }
    let is_negative = words.take_symbol('-');
    let is_signed = is_negative || words.take_symbol('+');
    match words.number() {
        Some(digits) => Ok(format!("{}{digits}", if is_negative { "-" } else { "" })),
        None if is_signed => words.expected("a number"),
        None => words.name().or_else(|_| words.expected("a value")),
    }
}

/// Parses the forms of SET that have keywords in place of a name.
fn special_form(words: &mut Words<'_>) -> Result<(&'static str, Option<String>)> {
    if words.take_all(&["time", "zone"]) {
        return time_zone(words).map(|zone| ("timezone", zone));
    }
    let forms = [
        (&["names"][..], "client_encoding"),
        (&["schema"], "search_path"),
        (&["role"], "role"),
        (&["session", "authorization"], "session_authorization"),
        (&["xml", "option"], "xmloption"),
    ];
    let Some((_, name)) = forms.into_iter().find(|(keywords, _)| words.take_all(keywords)) else {
        dotted_name(words)?;
        return words.expected("TO or =");
    };
    if words.take("default") || (name == "client_encoding" && words.is_at_end()) {
        return Ok((name, None));
    }
    let value = value(words)?;
    Ok((name, Some(if name == "search_path" { syntax::quote_name(&value) } else { value })))
}

fn time_zone(words: &mut Words<'_>) -> Result<Option<String>> {
    if words.take_any(&["default", "local"]) {
        return Ok(None);
    }
    if !words.take("interval") {
        return value(words).map(Some);
    }
    let Some(offset) = words.string() else { return words.expected("an interval such as '+02:00'") };
    let has_fields = words.take_all(&["hour", "to", "minute"]) || words.take("hour");
    match offset.parse::<f64>() {
        Ok(_) if !has_fields => words.expected("HOUR"),
        _ => Ok(Some(format!("interval '{offset}'"))),
    }
}

/// Parses the modes of SET SESSION CHARACTERISTICS as assignments to their defaults.
fn characteristics(words: &mut Words<'_>) -> Result<Vec<(String, Option<String>)>> {
    const MODES: [(&[&str], &str, &str); 8] = [
        (&["isolation", "level", "serializable"], "isolation", "serializable"),
        (&["isolation", "level", "repeatable", "read"], "isolation", "repeatable read"),
        (&["isolation", "level", "read", "committed"], "isolation", "read committed"),
        (&["isolation", "level", "read", "uncommitted"], "isolation", "read uncommitted"),
        (&["read", "only"], "read_only", "on"),
        (&["read", "write"], "read_only", "off"),
        (&["deferrable"], "deferrable", "on"),
        (&["not", "deferrable"], "deferrable", "off"),
    ];
    let mut assignments = Vec::new();
    while assignments.is_empty() || words.take_symbol(',') || !words.is_at_end() {
        let Some((_, name, value)) = MODES.into_iter().find(|(keywords, ..)| words.take_all(keywords)) else {
            return words.expected("ISOLATION LEVEL, READ ONLY or READ WRITE");
        };
        assignments.push((format!("default_transaction_{name}"), Some(value.into())));
    }
    Ok(assignments)
}
