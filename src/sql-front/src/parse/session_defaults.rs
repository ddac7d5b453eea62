//! Parses ALTER ROLE ... SET and ALTER DATABASE ... SET of run-time parameters, and their RESET.

use crate::parse::StatementParser;
use crate::parse::ddl::routine_attributes::take_setting;
use crate::statement::AccessStatement;
use crate::statement::routines::SettingChange;
use model::session_defaults::{Assignment, SessionDefaultsChange};
use model::{AccessChange, Result};

/// Parses what follows `ALTER ROLE name`; `role` is None for ALL.
pub(super) fn alter_role(source: &mut StatementParser, role: Option<String>) -> Result<AccessStatement> {
    let mut database = None;
    if source.take_word("IN") {
        source.expect_word("DATABASE")?;
        database = Some(source.name()?.text);
    }
    parse_change(source, role, database)
}

pub(super) fn parse_change(
    source: &mut StatementParser,
    role: Option<String>,
    database: Option<String>,
) -> Result<AccessStatement> {
    let Some(setting) = take_setting(source)? else { return source.expected("SET or RESET") };
    let takes_current_value = matches!(setting, SettingChange::FromCurrent(_));
    let assignment = match setting {
        SettingChange::Set { name, value } => Assignment::Set { name, value },
        SettingChange::FromCurrent(name) => Assignment::Set { name, value: String::new() },
        SettingChange::Reset(name) => Assignment::Reset { name },
        SettingChange::ResetAll => Assignment::ResetAll,
    };
    let change = SessionDefaultsChange { role, is_in_database: database.is_some(), assignment };
    let statement = AccessStatement::from(AccessChange::SetSessionDefaults(change));
    Ok(AccessStatement { databases: Vec::from_iter(database.map(|name| vec![name])), takes_current_value, ..statement })
}
