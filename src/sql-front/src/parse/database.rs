//! Parses CREATE, ALTER, DROP and COMMENT ON DATABASE.

use crate::parse::access::{parse_list, parse_role};
use crate::parse::ddl::comment::comment_text;
use crate::parse::{StatementParser, session_defaults};
use crate::statement::{AccessStatement, DatabaseStatement, Statement};
use model::database::{DatabaseAlteration, DatabaseChange, DatabaseOption, NewDatabase};
use model::{AccessChange, Code, Error, Result, sqlstate};
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::Token;

/// An option as it is written: its name in lower case, and its value, which is None for DEFAULT.
struct WrittenOption {
    name: String,
    value: Option<String>,
}

/// Parses a statement about a database; None for any other statement.
pub(super) fn parse_database_statement(source: &mut StatementParser) -> Result<Option<Statement>> {
    let mut begins = |words: &[Keyword]| source.parser.parse_keywords(words);
    Ok(Some(if begins(&[Keyword::CREATE, Keyword::DATABASE]) {
        Statement::Database(create(source)?)
    } else if begins(&[Keyword::DROP, Keyword::DATABASE]) {
        Statement::Database(drop(source)?)
    } else if begins(&[Keyword::ALTER, Keyword::DATABASE]) {
        Statement::Access(alter(source)?)
    } else if begins(&[Keyword::COMMENT, Keyword::ON, Keyword::DATABASE]) {
        let (name, comment) = (source.name()?.text, comment_text(source)?.filter(|text| !text.is_empty()));
        Statement::Access(AccessChange::AlterDatabase { name, alteration: DatabaseAlteration::Comment(comment) }.into())
    } else {
        return Ok(None);
    }))
}

fn create(source: &mut StatementParser) -> Result<DatabaseStatement> {
    let (mut new, mut ignored_locale) = (NewDatabase { name: source.name()?.text, ..NewDatabase::default() }, None);
    for option in options(source)? {
        match option.name.as_str() {
            "owner" => new.owner = option.value,
            "template" => new.template = option.value,
            "encoding" => option.require(&["UTF8", "UTF-8", "UTF_8", "UNICODE", "6"])?,
            "tablespace" => option.require(&["pg_default"])?,
            "strategy" => option.require(&["wal_log", "file_copy"])?,
            "locale_provider" => option.require(&["libc", "icu"])?,
            "locale" | "lc_collate" | "lc_ctype" | "icu_locale" => {
                if !option.is_one_of(&["C", "POSIX", "C.UTF-8", "C.utf8"]) {
                    ignored_locale = option.value;
                }
            }
            "oid" | "collation_version" | "location" => {
                return Err(source.unsupported(&format!("the option {} of a database", option.name), None));
            }
            _ => new.options.push(option.to_stored()?),
        }
    }
    Ok(DatabaseStatement { change: DatabaseChange::Create(new), if_exists: false, force: false, ignored_locale })
}

fn drop(source: &mut StatementParser) -> Result<DatabaseStatement> {
    let if_exists = source.parser.parse_keywords(&[Keyword::IF, Keyword::EXISTS]);
    let change = DatabaseChange::Drop { name: source.name()?.text };
    let force = source.take_word("WITH") || source.parser.peek_token_ref().token == Token::LParen;
    if force {
        source.parse_with(|parser| parser.expect_token(&Token::LParen))?;
        parse_list(source, |source| source.expect_word("FORCE"))?;
        source.parse_with(|parser| parser.expect_token(&Token::RParen))?;
    }
    Ok(DatabaseStatement { change, if_exists, force, ignored_locale: None })
}

fn alter(source: &mut StatementParser) -> Result<AccessStatement> {
    let name = source.name()?.text;
    let is_missing = source.is_word("REFRESH") || source.is_word("SET") && source.is_word_at(1, "TABLESPACE");
    source.reject_if(is_missing, "ALTER DATABASE with SET TABLESPACE or REFRESH COLLATION VERSION")?;
    let alteration = if source.is_word("SET") || source.is_word("RESET") {
        return session_defaults::parse_change(source, None, Some(name));
    } else if source.parser.parse_keywords(&[Keyword::RENAME, Keyword::TO]) {
        DatabaseAlteration::Rename(source.name()?.text)
    } else if source.parser.parse_keywords(&[Keyword::OWNER, Keyword::TO]) {
        DatabaseAlteration::Owner(parse_role(source)?)
    } else {
        DatabaseAlteration::Options(options(source)?.iter().map(WrittenOption::to_stored).collect::<Result<_>>()?)
    };
    Ok(AccessChange::AlterDatabase { name, alteration }.into())
}

/// Parses `[WITH] name [=] value ...`.
fn options(source: &mut StatementParser) -> Result<Vec<WrittenOption>> {
    const OPTIONS_MAX: usize = 20;
    source.take_word("WITH");
    let mut all: Vec<WrittenOption> = Vec::new();
    while matches!(source.parser.peek_token_ref().token, Token::Word(_)) && all.len() < OPTIONS_MAX {
        let is_limit = source.parser.parse_keywords(&[Keyword::CONNECTION, Keyword::LIMIT]);
        let name = if is_limit { "connection_limit".to_owned() } else { source.name()?.text };
        if all.iter().any(|earlier| earlier.name == name) {
            return Err(Error::new(Code::Syntax, format!("the option {name} is given twice")));
        }
        _ = source.parser.consume_token(&Token::Eq);
        let value = if source.take_word("DEFAULT") { None } else { Some(value(source)?) };
        all.push(WrittenOption { name, value });
    }
    Ok(all)
}

fn value(source: &mut StatementParser) -> Result<String> {
    let sign = if source.parser.consume_token(&Token::Minus) { "-" } else { "" };
    let text = match &source.parser.peek_token_ref().token {
        Token::Number(digits, _) => format!("{sign}{digits}"),
        _ if !sign.is_empty() => return source.expected("a number"),
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text.clone(),
        Token::DollarQuotedString(quoted) => quoted.value.clone(),
        _ => return source.name().map(|name| name.text),
    };
    source.parser.next_token();
    Ok(text)
}

impl WrittenOption {
    /// Whether the value is one of these, or DEFAULT.
    fn is_one_of(&self, values: &[&str]) -> bool {
        self.value.as_ref().is_none_or(|value| values.iter().any(|known| known.eq_ignore_ascii_case(value)))
    }

    fn require(&self, supported: &[&str]) -> Result<()> {
        let Some(value) = self.value.as_ref().filter(|_| !self.is_one_of(supported)) else { return Ok(()) };
        let error = Error::new(Code::Unsupported, format!("a database cannot have the {} \"{value}\"", self.name));
        Err(error.with_hint(format!("use {}, or leave the option out", supported[0])))
    }

    fn boolean(&self, default: bool) -> Result<bool> {
        match self.value {
            None => Ok(default),
            _ if self.is_one_of(&["true", "on", "1"]) => Ok(true),
            _ if self.is_one_of(&["false", "off", "0"]) => Ok(false),
            _ => Err(Error::new(Code::Syntax, format!("{} must be true or false", self.name))),
        }
    }

    fn to_stored(&self) -> Result<DatabaseOption> {
        match self.name.as_str() {
            "is_template" => self.boolean(false).map(DatabaseOption::IsTemplate),
            "allow_connections" => self.boolean(true).map(DatabaseOption::AllowConnections),
            "connection_limit" => match self.value.as_deref().map_or(Ok(-1), str::parse::<i32>) {
                Ok(limit @ -1..) => Ok(DatabaseOption::ConnectionLimit(limit.try_into().ok())),
                _ => {
                    let message = "CONNECTION LIMIT must be a number of connections, or -1 for no limit";
                    Err(Error::precise(Code::Argument, sqlstate::INVALID_PARAMETER_VALUE, message))
                }
            },
            other => Err(Error::new(Code::Syntax, format!("this statement has no option \"{other}\""))),
        }
    }
}
