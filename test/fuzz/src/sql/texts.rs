//! Fuzzes SQL text: the scan before parsing, its rewriting of tokens, and the printing of syntax trees.

use sql::engine::STACK_BYTES;
use sql::front::parse::scan::scan;
use sql::front::{Statement, TextLimits, can_parse_on_small_stack, parse};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// Half of a fiber's stack, since the caller needs some too.
const FIBER_STACK_BYTES: usize = 256 << 10;

pub fn run(data: &[u8]) {
    sql::expression::register_planner();
    let Ok(text) = std::str::from_utf8(data) else { return };
    let stack_bytes = if can_parse_on_small_stack(text) { FIBER_STACK_BYTES } else { STACK_BYTES };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().stack_size(stack_bytes).spawn_scoped(scope, || check_text(text));
        thread.expect("a thread").join().expect("no panic");
    });
}

fn check_text(text: &str) {
    let parsed = parse(text).map(|parsed| parsed.statement);
    let scanned = scan(text, &TextLimits::default());
    // Skip texts that do not round-trip: VALUES in the parentheses of a join becomes an equivalent query, and the
    // parser prints some quotes differently than they were written (`syntax::printing` handles that).
    let is_changed = |part: &str| text.to_ascii_uppercase().contains(part);
    if ["VALUES", "''", "\\'", "\"\""].into_iter().any(is_changed) {
        return;
    }
    // The rewritten tokens must scan to themselves and mean the same as the original text.
    if let Some(completed) = scanned.ok().filter(|_| parsed.is_ok()).and_then(|scanned| print_tokens(&scanned.tokens)) {
        let again = scan(&completed, &TextLimits::default()).expect("an accepted text is accepted again");
        assert_eq!(print_tokens(&again.tokens).as_ref(), Some(&completed), "{text}");
        // The printed form may exceed the limit on parentheses.
        let fits = |shown: &String| parse(shown).err().is_none_or(|error| error.code != model::Code::LimitExceeded);
        if let Some(shown) = query(&parsed).filter(fits) {
            assert_eq!(normalized(&completed), normalized(&shown), "{text}");
        }
    }
    // Views are stored as printed text. A view whose text cannot be parsed is rejected.
    if let Some(shown) = query(&parsed)
        && let Some(again) = normalized(&shown)
    {
        assert_eq!(normalized(&again).as_ref(), Some(&again), "{text}");
    }
}

/// Parses and prints a query. After one such round trip the text must not change any more.
fn normalized(text: &str) -> Option<String> {
    query(&parse(text).map(|parsed| parsed.statement))
}

fn query<E>(parsed: &Result<Statement, E>) -> Option<String> {
    match parsed {
        Ok(Statement::Query(query)) => Some(query.to_string()),
        _ => None,
    }
}

/// Prints the tokens as SQL text; None if one of them has several spellings.
fn print_tokens(tokens: &[TokenWithSpan]) -> Option<String> {
    let spelled = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) => match word.quote_style {
            None => Some(word.value.clone()),
            Some('"') => Some(format!("\"{}\"", word.value.replace('"', "\"\""))),
            Some(_) => None,
        },
        Token::SingleQuotedString(text) => Some(format!("'{}'", text.replace('\'', "''"))),
        // `5_` is a number in front of a letter only.
        Token::Number(digits, _) if digits.contains('_') => None,
        Token::Number(..) | Token::Placeholder(_) | Token::Comma | Token::Period | Token::SemiColon => {
            Some(token.token.to_string())
        }
        Token::LParen | Token::RParen | Token::LBracket | Token::RBracket | Token::DoubleColon => {
            Some(token.token.to_string())
        }
        Token::Plus | Token::Minus | Token::Mul | Token::Div | Token::Mod | Token::StringConcat => {
            Some(token.token.to_string())
        }
        Token::Eq | Token::Neq | Token::Lt | Token::LtEq | Token::Gt | Token::GtEq => Some(token.token.to_string()),
        _ => None,
    };
    Some(tokens.iter().map(spelled).collect::<Option<Vec<_>>>()?.join(" "))
}

pub fn seeds() -> Vec<Vec<u8>> {
    // The SQL files run on clusters in memory, which have neither tiers nor users.
    let others = [
        "CREATE TIER IF NOT EXISTS eu WITH (replication_factor = 3, inside = 'region=eu', can_vote = false)",
        "ALTER TIER eu SET (min_in_sync = NULL) WAIT APPLIED GLOBALLY",
        "EXPLAIN ALTER TABLE a, b SET TIER eu",
        "ALTER TABLE a ADD RULE r WHERE k IN ('DE', -1.5) IN TIER eu OPTION (TIMEOUT = 1)",
        "ALTER TABLE a ADD RULE r WHERE k > DATE '2020-01-01' AND k <= 7 IN TIER eu",
        "ALTER TABLE a DROP RULE IF EXISTS r",
        "ALTER TABLE a CANCEL MOVE",
        "CREATE USER ann PASSWORD 'long enough'",
        "GRANT EXECUTE ON FUNCTION shop.total TO ann WITH GRANT OPTION",
    ];
    super::statements().into_iter().chain(others.map(str::to_owned)).map(String::into_bytes).collect()
}
