//! Parses the string literals whose prefix gives them a type as casts, so that later stages need not know them.
//!
//! | as written            | as parsed                                                  |
//! |-----------------------|------------------------------------------------------------|
//! | `B'101'`, `bit '101'` | `'101'::"bit"`; in quotes, the type has no default length  |
//! | `inet '::1'`          | `'::1'::inet`; the same for `jsonpath`                     |
//! | `N'a '`               | `'a '::CHAR(2)`, whose trailing spaces an assignment drops |

use crate::parts::quoted;
use sqlparser::ast::{CastKind, CharacterLength, DataType, Expr, Ident, ObjectName, Value};
use sqlparser::keywords::Keyword;
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// Takes such a literal from the parser; None if it is not at one.
pub(super) fn parse(parser: &mut Parser) -> Option<Expr> {
    let any_bits = || DataType::Custom(ObjectName::from(vec![quoted("bit")]), Vec::new());
    let (text, data_type, token_count) = match (&parser.peek_token_ref().token, &parser.peek_nth_token_ref(1).token) {
        // The input of the type takes these letters for a prefix. Here they are invalid digits.
        (Token::SingleQuotedByteStringLiteral(digits), _) if digits.starts_with(['b', 'B', 'x', 'X']) => {
            (format!("b{digits}"), any_bits(), 1)
        }
        (Token::SingleQuotedByteStringLiteral(digits), _) => (digits.clone(), any_bits(), 1),
        (Token::Word(word), Token::SingleQuotedString(text)) if word.keyword == Keyword::BIT => {
            (text.clone(), any_bits(), 2)
        }
        // The parser knows only types with keywords, and would take the string for an alias.
        (Token::Word(word), Token::SingleQuotedString(text))
            if word.quote_style.is_none()
                && ["inet", "jsonpath"].iter().any(|it| word.value.eq_ignore_ascii_case(it)) =>
        {
            (text.clone(), DataType::Custom(ObjectName::from(vec![Ident::new(&word.value)]), Vec::new()), 2)
        }
        (Token::NationalStringLiteral(text), _) if text.ends_with(' ') => {
            let length = CharacterLength::IntegerLength { length: text.chars().count() as u64, unit: None };
            (text.clone(), DataType::Char(Some(length)), 1)
        }
        _ => return None,
    };
    (0..token_count).for_each(|_| parser.advance_token());
    let expr = Box::new(Expr::value(Value::SingleQuotedString(text)));
    Some(Expr::Cast { kind: CastKind::DoubleColon, expr, data_type, array: false, format: None })
}
