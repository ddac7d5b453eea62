//! Rewrites the named arguments of built-in functions, as in `make_interval(days => 10)`, as positional ones, because
//! later stages know the names only of user-defined functions.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The value of a parameter that a call skips.
#[derive(Clone, Copy)]
enum Omitted {
    Refused,
    Zero,
    Text(&'static str),
}

type Parameters = &'static [(&'static str, Omitted)];

/// The functions whose parameters have names, and those in their order.
const FUNCTIONS: [(&str, Parameters); 5] = {
    use Omitted::{Refused, Text, Zero};
    [
        (
            "make_interval",
            &[
                ("years", Zero),
                ("months", Zero),
                ("weeks", Zero),
                ("days", Zero),
                ("hours", Zero),
                ("mins", Zero),
                ("secs", Zero),
            ],
        ),
        (
            "jsonb_path_exists jsonb_path_match jsonb_path_query jsonb_path_query_array jsonb_path_query_first",
            &[("target", Refused), ("path", Refused), ("vars", Text("{}")), ("silent", Text("false"))],
        ),
        (
            "jsonb_set",
            &[("jsonb_in", Refused), ("path", Refused), ("replacement", Refused), ("create_if_missing", Text("true"))],
        ),
        (
            "jsonb_set_lax",
            &[
                ("jsonb_in", Refused),
                ("path", Refused),
                ("replacement", Refused),
                ("create_if_missing", Text("true")),
                ("null_value_treatment", Text("use_json_null")),
            ],
        ),
        (
            "jsonb_insert",
            &[("jsonb_in", Refused), ("path", Refused), ("replacement", Refused), ("insert_after", Text("false"))],
        ),
    ]
};

fn is_arrow(token: &TokenWithSpan) -> bool {
    matches!(token.token, Token::RArrow | Token::Assignment)
}

/// Moves named arguments to their positions, and fills the skipped positions with their defaults.
pub fn make_arguments_positional(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(is_arrow) {
        return;
    }
    let call_at = |at: usize| {
        // A name with a schema is that of a user's function.
        let is_call = tokens[at + 1].token == Token::LParen && (at == 0 || tokens[at - 1].token != Token::Period);
        let is_called = |names: &str| is_call && names.split(' ').any(|name| word_is(tokens.get(at), name));
        FUNCTIONS.into_iter().find(|(names, _)| is_called(names)).map(|(_, parameters)| (at + 2, parameters))
    };
    let calls: Vec<(usize, Parameters)> = (0..tokens.len() - 1).filter_map(call_at).collect();
    let (mut changed, mut copied) = (Vec::new(), 0);
    // Calls nested in the arguments of another call are left to the parser.
    for (first, parameters) in calls {
        if first < copied {
            continue;
        }
        let end = first + length(&tokens[first..]);
        if let Some(placed) = to_positional(&tokens[first..end], parameters) {
            changed.extend_from_slice(&tokens[copied..first]);
            changed.extend(placed);
            copied = end;
        }
    }
    if copied > 0 {
        changed.extend_from_slice(&tokens[copied..]);
        *tokens = changed;
    }
}

/// The number of tokens before the closing parenthesis.
fn length(tokens: &[TokenWithSpan]) -> usize {
    let mut depth = 0;
    let is_end = |token: &TokenWithSpan| {
        match token.token {
            Token::LParen => depth += 1,
            Token::RParen => depth -= 1,
            _ => {}
        }
        depth < 0
    };
    tokens.iter().position(is_end).unwrap_or(tokens.len())
}

/// Returns the arguments in positional order; None when none is named, or they do not fit the parameters.
fn to_positional(tokens: &[TokenWithSpan], parameters: Parameters) -> Option<Vec<TokenWithSpan>> {
    let span = tokens.first()?.span;
    let (mut given, mut rest, mut has_names) = (Vec::<Option<&[TokenWithSpan]>>::new(), tokens, false);
    while !rest.is_empty() {
        let (place, value) = match rest {
            [name, arrow, value @ ..] if is_arrow(arrow) => {
                has_names = true;
                (parameters.iter().position(|(known, _)| word_is(Some(name), known))?, value)
            }
            _ if has_names || given.len() == parameters.len() => return None,
            _ => (given.len(), rest),
        };
        let mut depth = 0;
        let ends = |token: &TokenWithSpan| {
            match token.token {
                Token::LParen | Token::LBracket => depth += 1,
                Token::RParen | Token::RBracket => depth -= 1,
                _ => {}
            }
            depth == 0 && token.token == Token::Comma
        };
        let end = value.iter().position(ends).unwrap_or(value.len());
        given.resize(given.len().max(place + 1), None);
        if given[place].replace(&value[..end]).is_some() {
            return None;
        }
        rest = value.get(end + 1..).unwrap_or_default();
    }
    if !has_names {
        return None;
    }
    let mut values = Vec::new();
    for (value, (_, omitted)) in given.into_iter().zip(parameters) {
        values.push(match (value, *omitted) {
            (Some(value), _) => value.to_vec(),
            (None, Omitted::Refused) => return None,
            (None, Omitted::Zero) => vec![TokenWithSpan::new(Token::Number("0".into(), false), span)],
            (None, Omitted::Text(text)) => vec![TokenWithSpan::new(Token::SingleQuotedString(text.into()), span)],
        });
    }
    let comma = [TokenWithSpan::new(Token::Comma, span)];
    Some(values.join(&comma[..]))
}

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn named_arguments_become_positional() {
        let query = |call: &str| parse(&format!("SELECT now() - {call}")).map(|parsed| parsed.statement);
        let wanted = query("make_interval(0, 0, 0, least(a, 3), 0, 5)").unwrap();
        assert_eq!(query("make_interval(mins => 5, days => least(a, 3))").unwrap(), wanted);
        assert_eq!(query("make_interval(days := least(a, 3), mins := 5)").unwrap(), wanted);
        // An unknown name is left as it is.
        assert!(format!("{:?}", query("make_interval(moons => 5)")).contains("moons"));
    }
}
