//! Refuses by name the definitions of features that picodata does not mean to have. The parsers of the statements would
//! report only an unexpected word.

use crate::parse::access::index_after_name;
use crate::parse::{StatementParser, word_is};
use model::Result;
use sqlparser::tokenizer::{Token, TokenWithSpan};

struct Feature {
    name: &'static str,
    hint: &'static str,
}

const PARTITIONING: Feature = Feature { name: "partitioning", hint: "use one table: its rows are sharded already" };
const INHERITANCE: Feature = Feature { name: "table inheritance", hint: "use one table, or a view with UNION ALL" };
const ROW_SECURITY: Feature =
    Feature { name: "row-level security", hint: "grant access to a view that selects the allowed rows" };
const MATERIALIZED_VIEW: Feature = Feature { name: "a materialized view", hint: "use a view, or CREATE TABLE AS" };
const TEXT_SEARCH: Feature = Feature { name: "full-text search", hint: "use ILIKE or a regular expression" };

/// Checks the next statement, which begins with CREATE, ALTER or DROP, without consuming it.
///
/// Errors: `Unsupported`.
pub(super) fn check_definition(source: &StatementParser) -> Result<()> {
    let is_about = |words: &[&str]| words.iter().enumerate().all(|(at, word)| source.is_word_at(at + 1, word));
    let feature = if is_about(&["MATERIALIZED", "VIEW"]) {
        Some(MATERIALIZED_VIEW)
    } else if is_about(&["POLICY"]) {
        Some(ROW_SECURITY)
    } else if is_about(&["TEXT", "SEARCH"]) {
        Some(TEXT_SEARCH)
    } else if is_about(&["TABLE"]) || source.is_word("CREATE") && source.is_word_at(2, "TABLE") {
        feature_of_table(source)
    } else {
        None
    };
    feature.map_or(Ok(()), |feature| Err(source.unsupported(feature.name, source.position()).with_hint(feature.hint)))
}

fn feature_of_table(source: &StatementParser) -> Option<Feature> {
    if source.is_word("ALTER") && !source.is_word_at(2, "ONLY") {
        let action = index_after_name(source);
        if source.is_word_at(action + usize::from(source.is_word_at(action, "NO")), "INHERIT") {
            return Some(INHERITANCE);
        }
    }
    outer_tokens(source).windows(3).find_map(|tokens| {
        let has = |words: &[&str]| words.iter().zip(tokens).all(|(word, token)| word_is(Some(*token), word));
        if has(&["PARTITION", "BY"]) || has(&["PARTITION", "OF"]) {
            Some(PARTITIONING)
        } else if tokens[0].token == Token::RParen && word_is(Some(tokens[1]), "INHERITS") {
            Some(INHERITANCE)
        } else {
            has(&["ROW", "LEVEL", "SECURITY"]).then_some(ROW_SECURITY)
        }
    })
}

/// The tokens of the statement that are outside parentheses, with the closing parentheses.
fn outer_tokens<'s>(source: &'s StatementParser) -> Vec<&'s TokenWithSpan> {
    let (mut outer, mut depth, mut at) = (Vec::new(), 0_usize, source.parser.index());
    loop {
        let token = source.parser.token_at(at);
        match token.token {
            Token::EOF | Token::SemiColon => return outer,
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 && !matches!(token.token, Token::Whitespace(_)) {
            outer.push(token);
        }
        at += 1;
    }
}
