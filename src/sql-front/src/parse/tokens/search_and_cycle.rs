//! Moves SEARCH and CYCLE, which the parser lacks, into their WITH query as keys of an ORDER BY: see
//! `sql_syntax::search_and_cycle`. A recursive query cannot have an ORDER BY of its own.

use crate::parse::word_is;
use sql_syntax::fold_case;
use sql_syntax::search_and_cycle::{BREADTH_FIRST, CYCLE, DEPTH_FIRST};
use sqlparser::tokenizer::{Token, TokenWithSpan};

pub(crate) fn move_into_queries(tokens: &mut Vec<TokenWithSpan>) {
    if !tokens.iter().any(|token| word_is(Some(token), "recursive")) {
        return;
    }
    let (mut out, mut at) = (Vec::with_capacity(tokens.len()), 0);
    while let Some(token) = tokens.get(at) {
        at += 1;
        let mut keys: Vec<Vec<Token>> = Vec::new();
        for clause in [Reader::search, Reader::cycle].into_iter().filter(|_| token.token == Token::RParen) {
            let mut reader = Reader { tokens: &tokens[..], at };
            if let Some(key) = clause(&mut reader) {
                keys.push(key);
                at = reader.at;
            }
        }
        if !keys.is_empty() {
            let order_by = [Token::make_keyword("ORDER"), Token::make_keyword("BY")];
            let added = order_by.into_iter().chain(keys.join(&Token::Comma));
            out.extend(added.map(|added| TokenWithSpan::new(added, token.span)));
        }
        out.push(token.clone());
    }
    *tokens = out;
}

/// Its methods return None if other tokens come next.
struct Reader<'t> {
    tokens: &'t [TokenWithSpan],
    at: usize,
}

impl Reader<'_> {
    /// `SEARCH DEPTH | BREADTH FIRST BY columns SET column`
    fn search(&mut self) -> Option<Vec<Token>> {
        self.word("search")?;
        let kind =
            if self.word("depth").is_some() { DEPTH_FIRST } else { self.word("breadth").map(|()| BREADTH_FIRST)? };
        self.word("first")?;
        self.word("by")?;
        let columns = self.columns_before_set()?;
        Some(row(kind, [vec![self.name()?]].into_iter().chain(columns)))
    }

    /// `CYCLE columns SET column [TO constant DEFAULT constant] USING column`
    fn cycle(&mut self) -> Option<Vec<Token>> {
        self.word("cycle")?;
        let (columns, mark) = (self.columns_before_set()?, self.name()?);
        let (found, otherwise) = match self.word("to") {
            Some(()) => (self.constant_before("default")?, self.constant_before("using")?),
            None => {
                self.word("using").map(|()| (vec![Token::make_keyword("TRUE")], vec![Token::make_keyword("FALSE")]))?
            }
        };
        Some(row(CYCLE, [vec![mark], vec![self.name()?], found, otherwise].into_iter().chain(columns)))
    }

    fn word(&mut self, spelled: &str) -> Option<()> {
        word_is(self.tokens.get(self.at), spelled).then(|| self.at += 1)
    }

    /// Returns a name as a string, so that nothing takes it for a column or a variable.
    fn name(&mut self) -> Option<Token> {
        let TokenWithSpan { token: Token::Word(word), span } = self.tokens.get(self.at)? else { return None };
        self.at += 1;
        Some(Token::SingleQuotedString(fold_case(&word.to_ident(*span)).text))
    }

    fn columns_before_set(&mut self) -> Option<Vec<Vec<Token>>> {
        let mut columns = vec![vec![self.name()?]];
        while self.tokens.get(self.at)?.token == Token::Comma {
            self.at += 1;
            columns.push(vec![self.name()?]);
        }
        self.word("set").map(|()| columns)
    }

    /// Reads a literal with an optional sign or type, and the word after it.
    fn constant_before(&mut self, end: &str) -> Option<Vec<Token>> {
        let length = (1..=2).find(|length| word_is(self.tokens.get(self.at + length), end))?;
        let constant = self.tokens[self.at..self.at + length].iter().map(|token| token.token.clone()).collect();
        self.at += length + 1;
        Some(constant)
    }
}

/// Builds `('kind', items)`.
fn row(kind: &str, items: impl Iterator<Item = Vec<Token>>) -> Vec<Token> {
    let mut row = vec![Token::LParen, Token::SingleQuotedString(kind.to_owned())];
    row.extend(items.flat_map(|item| [Token::Comma].into_iter().chain(item)));
    row.push(Token::RParen);
    row
}
