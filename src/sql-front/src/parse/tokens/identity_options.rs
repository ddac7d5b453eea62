//! Reorders the options in `GENERATED ... AS IDENTITY (START WITH 10 INCREMENT BY 5)`. SQL allows any order, but the
//! parser accepts only one.

use crate::parse::word_is;
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The words that options begin with, in the parser's order. NO belongs to the next one.
const ORDER: [&str; 6] = ["increment", "minvalue", "maxvalue", "start", "cache", "cycle"];

/// Puts the options of each identity column into the parser's order.
pub fn order_options(tokens: &mut [TokenWithSpan]) {
    let mut at = 0;
    while at + 1 < tokens.len() {
        if word_is(tokens.get(at), "identity") && tokens[at + 1].token == Token::LParen {
            let first = at + 2;
            let length = tokens[first..].iter().take_while(|token| token.token != Token::RParen).count();
            order(&mut tokens[first..first + length]);
            at = first + length;
        }
        at += 1;
    }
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
