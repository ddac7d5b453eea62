//! Decides whether a BEFORE ROW trigger works on its row alone, as `NEW.changed_at := now()` does.
//!
//! Only then may its statement write all rows in one batch. The decision looks at tokens, and accepts only known
//! statements and built-in functions without effects. Anything else counts as SQL, which costs only time.

use crate::parse::shadowing::ambiguous_names;
use model::routine::Language;
use sql_cluster::Schema;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::server_functions::effect_of;
use sqlparser::tokenizer::{Token, Tokenizer};

/// The words after which a statement of PL/pgSQL may begin.
const BEFORE_STATEMENT: [&str; 4] = ["begin", "then", "else", "loop"];
/// The first words of the statements, other than assignments, that run no SQL of their own.
const PLAIN_STATEMENTS: [&str; 12] =
    ["assert", "begin", "case", "else", "elseif", "elsif", "end", "if", "null", "raise", "return", "when"];
/// The words that may precede a parenthesis without being a call.
const KEYWORDS: [&str; 24] = [
    "all", "and", "any", "assert", "between", "case", "cast", "char", "else", "elseif", "elsif", "from", "if", "ilike",
    "in", "like", "not", "numeric", "or", "return", "row", "then", "varchar", "when",
];
/// The levels of RAISE that send a message, whose place among other messages shows the order of the rows.
const MESSAGE_LEVELS: [&str; 5] = ["debug", "info", "log", "notice", "warning"];

/// Whether a trigger's function may read or change anything but its row.
pub(super) fn runs_sql(function: &str, schema: &dyn Schema) -> bool {
    schema.routine(function).is_none_or(|it| it.language != Language::Plpgsql || may_read_tables(&it.body, schema))
}

/// Like `runs_sql`, for a body or a condition.
pub(super) fn may_read_tables(text: &str, schema: &dyn Schema) -> bool {
    !is_self_contained(text) || !ambiguous_names(text, schema).is_empty()
}

fn is_self_contained(text: &str) -> bool {
    let Ok(mut tokens) = Tokenizer::new(&PicodataDialect, text).tokenize() else { return false };
    tokens.retain(|token| !matches!(token, Token::Whitespace(_)));
    let (mut depth, mut is_in_block) = (0_usize, false);
    // The last token, and its text if it is an unquoted word.
    let (mut previous, mut previous_word) = (None, String::new());
    for (at, token) in tokens.iter().enumerate() {
        let mut word = String::new();
        match token {
            Token::LParen => depth += 1,
            Token::RParen => depth = depth.saturating_sub(1),
            Token::Word(written) => {
                if written.quote_style.is_none() {
                    word = written.value.to_lowercase();
                }
                let (name, last, next) = (word.as_str(), previous_word.as_str(), tokens.get(at + 1));
                let follows_statement = previous == Some(&Token::SemiColon) || BEFORE_STATEMENT.contains(&last);
                let is_first = is_in_block && depth == 0 && follows_statement;
                let is_assigned = matches!(next, Some(Token::Assignment | Token::Eq | Token::Period));
                let is_other_statement = is_first && !is_assigned && !PLAIN_STATEMENTS.contains(&name);
                // An expression of PL/pgSQL may have a FROM clause without SELECT.
                let is_query = matches!(name, "select" | "table") || name == "from" && depth == 0 && last != "distinct";
                let is_type = last == "as" || previous == Some(&Token::DoubleColon);
                let is_pure_function = is_callable_by_users(name) && effect_of(name).is_none();
                let is_known = is_type || KEYWORDS.contains(&name) || is_pure_function;
                let is_other_call = next == Some(&Token::LParen) && (!is_known || previous == Some(&Token::Period));
                if is_other_statement || is_query || is_other_call || last == "raise" && MESSAGE_LEVELS.contains(&name)
                {
                    return false;
                }
                is_in_block |= name == "begin";
            }
            _ => {}
        }
        (previous, previous_word) = (Some(token), word);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_bodies_that_use_only_their_row() {
        for body in [
            "BEGIN NEW.changed_at = now(); RETURN NEW; END;",
            "DECLARE n int := 1; BEGIN IF (NEW.a IS DISTINCT FROM OLD.a) THEN NEW.b := lower(NEW.b); END IF; END",
            "BEGIN /* SELECT */ IF NEW.a < 0 THEN RAISE EXCEPTION 'select'; END IF; RETURN NEW; END",
            "BEGIN NEW.a := coalesce(CASE WHEN NEW.b THEN lower(NEW.a) END, ''); RETURN NEW; END",
            "old.a <> new.a",
            "CAST(old.a AS BIT(4)) = ALL (new.b) AND new.at::timestamp(3) BETWEEN (old.at) AND now()",
        ] {
            assert!(is_self_contained(body), "{body}");
        }
    }

    #[test]
    fn counts_everything_else_as_sql() {
        for statement in [
            "NEW.a := (SELECT max(a) FROM t)",
            "NEW.a := max(a) FROM t",
            "NEW.a := next_position()",
            "NEW.a := shop.lower('A')",
            "NEW.a := \"Lower\"('A')",
            "NEW.a := nextval('s')",
            "IF true THEN UPDATE t SET a = 1; END IF",
            "EXECUTE 'DELETE FROM t'",
            "RAISE NOTICE 'row'",
            "SOMETHING NEW",
            "NEW.a := 'unterminated",
        ] {
            assert!(!is_self_contained(&format!("BEGIN {statement}; RETURN NEW; END")), "{statement}");
        }
    }
}
