//! Parses LISTEN, UNLISTEN and NOTIFY.

use crate::parse::StatementParser;
use crate::statement::Statement;
use model::Result;
use postgres::notifications::{CHANNEL_BYTES_MAX, ChannelAction};
use sqlparser::tokenizer::Token;

pub(super) const FIRST_WORDS: [&str; 3] = ["LISTEN", "UNLISTEN", "NOTIFY"];

pub(super) fn parse_channel_action(source: &mut StatementParser) -> Result<Statement> {
    let action = if source.take_word("LISTEN") {
        ChannelAction::Listen(channel(source)?)
    } else if source.take_word("UNLISTEN") {
        ChannelAction::Unlisten(if source.parser.consume_token(&Token::Mul) { None } else { Some(channel(source)?) })
    } else {
        source.expect_word("NOTIFY")?;
        let channel = channel(source)?;
        let payload = if source.parser.consume_token(&Token::Comma) { payload(source)? } else { String::new() };
        ChannelAction::notify(&channel, &payload)?
    };
    Ok(Statement::Channel(action))
}

/// Parses an identifier, and truncates it as PostgreSQL does.
fn channel(source: &mut StatementParser) -> Result<String> {
    if !matches!(&source.parser.peek_token_ref().token, Token::Word(word) if !word.value.is_empty()) {
        return source.expected("the name of a channel");
    }
    let mut name = source.name()?.text;
    name.truncate(name.floor_char_boundary(CHANNEL_BYTES_MAX));
    Ok(name)
}

fn payload(source: &mut StatementParser) -> Result<String> {
    let text = match &source.parser.peek_token_ref().token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) | Token::UnicodeStringLiteral(text) => text,
        Token::DollarQuotedString(quoted) => &quoted.value,
        _ => {
            let expected = source.expected("a string in quotes");
            return expected.map_err(|error| error.with_hint("use pg_notify(channel, payload) for a computed payload"));
        }
    };
    let text = text.clone();
    source.parser.next_token();
    Ok(text)
}
