//! Makes plain names of the keywords that the parser would read as the start of a clause without asking the dialect.

use crate::parse::word_is;
use sqlparser::keywords::Keyword;
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn unmark_keywords(tokens: &mut [TokenWithSpan]) {
    for at in 1..tokens.len() {
        let Token::Word(word) = &tokens[at].token else { continue };
        let next = tokens.get(at + 1).map(|next| &next.token);
        let is_name = match word.keyword {
            Keyword::TOP => !matches!(next, Some(Token::Number(..))),
            Keyword::CUBE | Keyword::ROLLUP | Keyword::UNNEST => next != Some(&Token::LParen),
            Keyword::DIRECTORY | Keyword::LOCAL => word_is(tokens.get(at - 1), "into"),
            Keyword::MAP | Keyword::STRUCT => matches!(next, Some(Token::Lt | Token::Neq)),
            Keyword::VALUES => {
                tokens[at - 1].token == Token::LParen
                    && next != Some(&Token::LParen)
                    && !word_is(tokens.get(at + 1), "row")
            }
            Keyword::REPLACE => word_is(tokens.get(at - 1), "update"),
            _ => false,
        };
        if is_name && let Token::Word(word) = &mut tokens[at].token {
            word.keyword = Keyword::NoKeyword;
        }
    }
}
