//! Reorders the options in `GENERATED ... AS IDENTITY (START WITH 10 INCREMENT BY 5)`. SQL allows any order, but the
//! parser accepts only one.
//!
//! The parser lacks `SEQUENCE NAME s`. It moves behind the parentheses as `CHARACTER SET "pico$sequence".s`, an option of
//! a column that takes a qualified name and has no other use here.

use crate::parse::word_is;
use sqlparser::ast::{ColumnOption, ObjectName};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The words that options begin with, in the parser's order. NO belongs to the next one.
const ORDER: [&str; 6] = ["increment", "minvalue", "maxvalue", "start", "cache", "cycle"];
const NAME_MARK: &str = "pico$sequence";

/// Puts the options of each identity column into the parser's order.
pub fn order_options(tokens: &mut Vec<TokenWithSpan>) {
    let mut at = 0;
    while at + 1 < tokens.len() {
        if word_is(tokens.get(at), "identity") && tokens[at + 1].token == Token::LParen {
            let first = at + 2;
            let length = tokens[first..].iter().take_while(|token| token.token != Token::RParen).count();
            // ADD GENERATED has a parser of its own, which takes any order.
            let is_added = |back: usize| {
                at >= back && word_is(tokens.get(at - back), "add") && word_is(tokens.get(at - back + 1), "generated")
            };
            if !is_added(4) && !is_added(5) {
                let moved = move_sequence_name(tokens, first, first + length).unwrap_or(0);
                order(&mut tokens[first..first + length - moved]);
            }
            at = first + length;
        }
        at += 1;
    }
}

/// Moves SEQUENCE NAME from the options in `first..end` behind their parenthesis. Returns the number of its tokens.
fn move_sequence_name(tokens: &mut Vec<TokenWithSpan>, first: usize, end: usize) -> Option<usize> {
    let at = (first..end).find(|at| word_is(tokens.get(*at), "sequence") && word_is(tokens.get(at + 1), "name"))?;
    let after = (at + 3..=end).step_by(2).find(|it| tokens.get(*it).is_some_and(|it| it.token != Token::Period))?;
    let (count, span) = (after - at, tokens[at].span);
    if first < 3 || !word_is(tokens.get(first - 3), "as") {
        return None;
    }
    tokens.get_mut(at..=end)?.rotate_left(count);
    let words = [Token::make_keyword("CHARACTER"), Token::make_keyword("SET")];
    let words = words.into_iter().chain([Token::make_word(NAME_MARK, Some('"')), Token::Period]);
    tokens.splice(end + 1 - count..end + 3 - count, words.map(|token| TokenWithSpan::new(token, span)));
    Some(count)
}

/// Returns the name after SEQUENCE NAME, if that has become this option.
pub fn moved_sequence_name(option: &ColumnOption) -> Option<ObjectName> {
    let ColumnOption::CharacterSet(ObjectName(parts)) = option else { return None };
    let (mark, name) = parts.split_first()?;
    (mark.as_ident()?.value == NAME_MARK && !name.is_empty()).then(|| ObjectName(name.to_vec()))
}

fn order(tokens: &mut [TokenWithSpan]) {
    let rank = |token: &TokenWithSpan| ORDER.iter().position(|word| word_is(Some(token), word));
    let mut options: Vec<(usize, Vec<TokenWithSpan>)> = Vec::new();
    for token in tokens.iter() {
        let is_negated = options.last().is_some_and(|(_, option)| option.len() == 1 && word_is(option.first(), "no"));
        match (rank(token), options.last_mut()) {
            (Some(rank), Some((place, option))) if is_negated => {
                *place = rank;
                option.push(token.clone());
            }
            (None, Some((_, option))) if !word_is(Some(token), "no") => option.push(token.clone()),
            (rank, _) => options.push((rank.unwrap_or(ORDER.len()), vec![token.clone()])),
        }
    }
    options.sort_by_key(|(rank, _)| *rank);
    let ordered = options.into_iter().flat_map(|(_, option)| option);
    tokens.iter_mut().zip(ordered).for_each(|(token, other)| *token = other);
}

#[cfg(test)]
mod tests {
    use crate::parse;

    #[test]
    fn options_of_an_identity_column_come_in_any_order() {
        let table = |options: &str| {
            let text = format!("CREATE TABLE t (id INT GENERATED ALWAYS AS IDENTITY ({options}) PRIMARY KEY)");
            parse(&text).unwrap_or_else(|error| panic!("{text}: {error}"))
        };
        let wanted = table("INCREMENT BY 5 MINVALUE 2 MAXVALUE 90 START WITH 10 CACHE 1 NO CYCLE");
        assert_eq!(table("START WITH 10 INCREMENT BY 5 CACHE 1 NO CYCLE MAXVALUE 90 MINVALUE 2"), wanted);
        assert_eq!(table("NO CYCLE START 10 MINVALUE 2 MAXVALUE 90 CACHE 1 INCREMENT 5"), wanted);
        assert_eq!(table("NO MAXVALUE START 10 NO MINVALUE"), table("NO MINVALUE NO MAXVALUE START 10"));
        assert!(parse("CREATE TABLE t (id INT GENERATED ALWAYS AS IDENTITY (START 1 STEP 2) PRIMARY KEY)").is_err());
    }
}
