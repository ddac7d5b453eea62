//! Writes EXCLUDE after the frame of a window in the form of `sql_syntax::frame_exclusion`. EXCLUDE NO OTHERS is the
//! default, and is removed.

use crate::parse::word_is;
use sql_syntax::frame_exclusion::{Exclusion, MARK};
use sqlparser::tokenizer::{Token, TokenWithSpan};

const UNITS: [&str; 3] = ["rows", "range", "groups"];

pub(crate) fn move_into_frames(tokens: &mut Vec<TokenWithSpan>) {
    if !(0..tokens.len()).any(|at| clause_at(tokens, at).is_some()) {
        return;
    }
    let (mut out, mut at) = (Vec::with_capacity(tokens.len()), 0);
    while let Some(token) = tokens.get(at) {
        match clause_at(tokens, at) {
            Some((None, length)) => at += length,
            Some((Some(exclusion), length)) if mark_end(&mut out, exclusion, token).is_some() => at += length,
            _ => {
                out.push(token.clone());
                at += 1;
            }
        }
    }
    *tokens = out;
}

/// Returns the clause that begins at this token, and the number of its tokens.
fn clause_at(tokens: &[TokenWithSpan], at: usize) -> Option<(Option<Exclusion>, usize)> {
    let follows_bound =
        || ["row", "preceding", "following"].iter().any(|it| word_is(tokens.get(at.wrapping_sub(1)), it));
    if !word_is(tokens.get(at), "exclude") || !follows_bound() {
        return None;
    }
    let length_of = |words: &str| {
        let length = 1 + words.split(' ').count();
        let has_words = words.split(' ').zip(at + 1..).all(|(word, at)| word_is(tokens.get(at), word));
        (has_words && tokens.get(at + length)?.token == Token::RParen).then_some(length)
    };
    let excluding = Exclusion::ALL.into_iter().find_map(|it| Some((Some(it), length_of(it.words())?)));
    excluding.or_else(|| Some((None, length_of("no others")?)))
}

/// The position of the first token of the bound that `tokens` end with.
fn start_of_bound(tokens: &[TokenWithSpan]) -> Option<usize> {
    let mut depth = 0_usize;
    for (at, token) in tokens.iter().enumerate().rev() {
        model::budget::checkpoint();
        match token.token {
            Token::RParen => depth += 1,
            Token::LParen => depth = depth.checked_sub(1)?,
            // A bound has at least two tokens, and its offset may be a variable with such a name.
            _ if at + 2 >= tokens.len() => {}
            _ if depth == 0 && UNITS.iter().chain(&["and"]).any(|it| word_is(Some(token), it)) => return Some(at + 1),
            _ => {}
        }
    }
    None
}

/// Replaces the end of the frame that `tokens` end with. Returns None, without a change, if they end with no frame.
fn mark_end(tokens: &mut Vec<TokenWithSpan>, exclusion: Exclusion, exclude: &TokenWithSpan) -> Option<()> {
    let added = |token| TokenWithSpan::new(token, exclude.span);
    let start = start_of_bound(tokens)?;
    let (mut offset, mut words) = (Vec::new(), "CURRENT ROW".to_owned());
    if word_is(tokens.get(start - 1), "and") {
        offset = tokens.split_off(start);
        let has_offset = !["current", "unbounded"].iter().any(|it| word_is(offset.first(), it)) || offset.len() > 2;
        let written = offset.split_off(if has_offset { offset.len() - 1 } else { 0 });
        words = written.iter().map(|it| it.token.to_string().to_uppercase()).collect::<Vec<_>>().join(" ");
    } else {
        tokens.insert(start, added(Token::make_keyword("BETWEEN")));
        tokens.push(added(Token::make_keyword("AND")));
    }
    let strings = [MARK, exclusion.words(), &words].map(|text| vec![added(Token::SingleQuotedString(text.to_owned()))]);
    let items: Vec<_> = strings.into_iter().chain((!offset.is_empty()).then_some(offset)).collect();
    tokens.push(added(Token::LParen));
    tokens.extend(items.join(&added(Token::Comma)));
    tokens.extend([Token::RParen, Token::make_keyword("FOLLOWING")].map(added));
    Some(())
}
