//! From a text to a `Statement`.
//!
//! The scan judges the text first; then the parser's own tree is taken over clause by clause. A clause that we do not
//! carry out is refused by name, never dropped. Parsing recurses: a text that is not `simple` belongs on a worker
//! thread.

use crate::front::access::access_statement;
use crate::front::asker;
use crate::front::clauses;
use crate::front::ddl;
use crate::front::ddl_routine::call;
use crate::front::identity::order_options;
use crate::front::named::place_arguments;
use crate::front::nested::Missing;
use crate::front::placement;
use crate::front::routine;
use crate::front::scan::{Scanned, TextLimits, scan};
use crate::front::seconds;
use crate::front::secrets;
use crate::front::statement::{PlacementStatement, SchemaAction, SchemaStatement, Statement};
use crate::front::syntax_errors;
use crate::syntax::balance::balance;
use crate::syntax::dialect::PicodataDialect;
use crate::syntax::position::{Position, error_at, from_parser, syntax};
use crate::syntax::{Name, PUBLIC, fold};
use model::error::nearest;
use model::{Code, Error, Result, Routine};
use sqlparser::ast::{ObjectName, ObjectNamePart, Query, SetExpr};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{Parser, ParserError};
use sqlparser::tokenizer::{Token, TokenWithSpan};
use std::sync::Arc;

/// Levels that the parser may recurse: about 20 nested queries or 45 nested parentheses. Higher values let hostile
/// texts take exponential time, as the parser tries some constructs in more than one way.
const RECURSION_MAX: usize = 50;
/// Levels that the parser may recurse in simple texts, which a fiber may parse.
const RECURSION_SIMPLE_MAX: usize = 12;

/// A parsed statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    pub statement: Statement,
    /// How many parameters it takes. In the tree they are all placeholders `$1`, `$2`, ...
    pub params_count: usize,
    /// Whether the placeholder behind the last parameter stands for the name of the user who asks.
    pub names_asker: bool,
}

/// Parses a text of one statement.
///
/// Errors: `Syntax` with the place, `LimitExceeded` for what is too long or too deep, `Unsupported` for clauses and
/// statements that we know but do not have, `InvalidStatement` for definitions without a meaning.
pub fn parse(text: &str) -> Result<Parsed> {
    parse_with(text, &TextLimits::default())
}

/// `parse` with limits of one's own.
pub fn parse_with(text: &str, limits: &TextLimits) -> Result<Parsed> {
    parse_text(text, limits).map_err(|error| secrets::hide(text, error))
}

fn parse_text(text: &str, limits: &TextLimits) -> Result<Parsed> {
    let scanned = scan(text, limits)?;
    match block(&scanned.tokens) {
        Some(inner) => {
            end_of_block(text, &scanned.tokens)?;
            let Scanned { text, tokens, params_count, .. } = scan(inner, limits)?;
            let plain = begins_transaction(&tokens).map(|behind| transaction(text, tokens, behind, true));
            let statement = match plain {
                Some(Ok(statement)) => statement,
                _ => Statement::Do(Arc::new(routine::block(text)?)),
            };
            Ok(Parsed { statement, params_count, names_asker: false })
        }
        None => parse_scanned(scanned),
    }
}

/// The text of `DO $$ BEGIN ... END $$`, which is another way to write a transaction.
fn block(tokens: &[TokenWithSpan]) -> Option<&str> {
    match tokens.get(1).map(|token| &token.token) {
        Some(Token::DollarQuotedString(quoted)) if word_is(tokens.first(), "do") => Some(&quoted.value),
        _ => None,
    }
}

/// Errors: `Syntax` for anything behind the block but its language.
fn end_of_block(text: &str, tokens: &[TokenWithSpan]) -> Result<()> {
    let mut behind = tokens.get(2..).unwrap_or_default();
    if word_is(behind.first(), "language") && word_is(behind.get(1), "plpgsql") {
        behind = &behind[2..];
    }
    let is_end = |token: &&TokenWithSpan| matches!(token.token, Token::SemiColon | Token::EOF);
    match behind.iter().find(|token| !is_end(token)) {
        None => Ok(()),
        Some(token) => {
            let what = "a second statement begins: send one statement a call";
            Err(syntax(what, text, Position::of(token.span.start)))
        }
    }
}

/// The block that a text is, as a procedure without a name.
pub(super) fn as_block(text: &str) -> Option<Arc<Routine>> {
    let scanned = scan(text, &TextLimits::default()).ok()?;
    routine::block(block(&scanned.tokens)?).ok().map(Arc::new)
}

/// `parse` of what `scan` has passed.
pub fn parse_scanned(scanned: Scanned<'_>) -> Result<Parsed> {
    let Scanned { text, mut tokens, simple, params_count } = scanned;
    let names_asker = asker::take(&mut tokens, params_count);
    let statement = match begins_transaction(&tokens) {
        Some(behind) => transaction(text, tokens, behind, false)?,
        None => parse_tokens(text, tokens, simple, false)?,
    };
    if names_asker && let Statement::Schema(schema) = &statement {
        let is_query = |action: &SchemaAction| matches!(action, SchemaAction::CreateTableAs { .. });
        if !schema.actions.iter().all(is_query) {
            let message = "CURRENT_USER is not supported in a definition: it would not be who reads or writes later";
            return Err(Error::new(Code::Unsupported, message).with_hint("put the name into the statement that asks"));
        }
    }
    Ok(Parsed { statement, params_count, names_asker })
}

/// Parses tokens that hold one statement.
pub(super) fn parse_tokens(
    text: &str,
    mut tokens: Vec<TokenWithSpan>,
    simple: bool,
    is_stored: bool,
) -> Result<Statement> {
    let replaces = take_do_replace(&mut tokens);
    let overriding = take_overriding(&mut tokens);
    complete_trims(&mut tokens);
    seconds::move_digits(&mut tokens);
    order_options(&mut tokens);
    place_arguments(&mut tokens);
    take_exclude(text, &mut tokens)?;
    check_periods(text, &tokens)?;
    let recursion_max = if simple { RECURSION_SIMPLE_MAX } else { RECURSION_MAX };
    let parser = Parser::new(&PicodataDialect).with_recursion_limit(recursion_max).with_tokens_with_locations(tokens);
    let mut source = Source { text, parser, replaces, overriding, is_stored };
    source.all().map_err(|error| syntax_errors::explain(error, text, source.parser, recursion_max))
}

/// The parser takes `a. 1` and `1 .a` for fields, and writes them so that they are read otherwise.
fn check_periods(text: &str, tokens: &[TokenWithSpan]) -> Result<()> {
    let is_wrong = |pair: &&[TokenWithSpan]| match (&pair[0].token, &pair[1].token) {
        (Token::Period, next) => matches!(next, Token::Number(..) | Token::Minus | Token::Plus | Token::Placeholder(_)),
        (previous, next) => matches!((previous, next), (Token::Number(..), Token::Period)),
    };
    let refuse =
        |pair: &[TokenWithSpan]| syntax("a period stands between names", text, Position::of(pair[1].span.start));
    tokens.windows(2).find(is_wrong).map(refuse).map_or(Ok(()), Err)
}

/// The query of a view, whose names were resolved when the view was made.
///
/// Errors: those of `parse`.
pub fn parse_stored(text: &str) -> Result<Statement> {
    let Scanned { text, tokens, .. } = scan(text, &TextLimits::default())?;
    parse_tokens(text, tokens, false, true)
}

/// How many statements one transaction may have.
const TRANSACTION_STATEMENTS_MAX: usize = 1_000;

pub fn word_is(token: Option<&TokenWithSpan>, spelled: &str) -> bool {
    matches!(token.map(|token| &token.token),
        Some(Token::Word(word)) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled))
}

/// Where the first statement of `BEGIN [TRANSACTION | WORK];` or `START TRANSACTION;` begins; None when the text is no
/// such thing.
fn begins_transaction(tokens: &[TokenWithSpan]) -> Option<usize> {
    let begins = word_is(tokens.first(), "begin");
    let starts = word_is(tokens.first(), "start") && word_is(tokens.get(1), "transaction");
    if !begins && !starts {
        return None;
    }
    let noise = word_is(tokens.get(1), "transaction") || word_is(tokens.get(1), "work");
    Some(1 + usize::from(noise))
}

/// The statements between BEGIN and COMMIT; in a block the first follows BEGIN at once. They change rows, or all of
/// them change the schema.
fn transaction(text: &str, mut tokens: Vec<TokenWithSpan>, behind: usize, in_block: bool) -> Result<Statement> {
    if in_block && let Some(next) = tokens.get(behind).map(|token| token.span) {
        tokens.insert(behind, TokenWithSpan::new(Token::SemiColon, next));
    }
    let place = |token: Option<&TokenWithSpan>| {
        token.and_then(|token| Position::of(token.span.start)).or_else(|| Some(Position::end(text)))
    };
    let is_end = |token: &TokenWithSpan| matches!(token.token, Token::SemiColon | Token::EOF);
    let mut parts = tokens.split(is_end);
    let first = parts.next().unwrap_or_default();
    if first.len() > behind {
        return Err(syntax("expected ; behind BEGIN", text, place(first.get(behind))));
    }
    let mut statements = Vec::new();
    let mut schema: Option<SchemaStatement> = None;
    let mut is_over = false;
    for part in parts.filter(|part| !part.is_empty()) {
        if is_over {
            return Err(syntax("a statement behind COMMIT: send it in a call of its own", text, place(part.first())));
        }
        if word_is(part.first(), "commit") || word_is(part.first(), "end") {
            is_over = true;
            continue;
        }
        if word_is(part.first(), "rollback") {
            return Err(syntax("a transaction that rolls itself back does nothing", text, place(part.first())));
        }
        if statements.len() >= TRANSACTION_STATEMENTS_MAX {
            let message = format!("a transaction has at most {TRANSACTION_STATEMENTS_MAX} statements");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        match parse_tokens(text, part.to_vec(), false, false)? {
            Statement::Schema(next) if statements.is_empty() => schema.get_or_insert_default().append(next),
            rows @ (Statement::Query(_) | Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_))
                if schema.is_none() =>
            {
                statements.push(rows)
            }
            _ => {
                let what = "a transaction takes SELECT, INSERT, UPDATE and DELETE, or else only schema changes";
                return Err(error_at(Code::Unsupported, what, text, place(part.first())));
            }
        }
    }
    if is_over {
        return Ok(schema.map_or(Statement::Transaction(statements), Statement::Schema));
    }
    let error = error_at(Code::Unsupported, "BEGIN without COMMIT in the same text is not supported", text, None);
    Err(error.with_hint("send BEGIN; statement; ...; COMMIT as one text"))
}

/// `ON CONFLICT ... DO REPLACE` is ours: the parser is shown DO NOTHING, and this returns whether REPLACE was meant.
fn take_do_replace(tokens: &mut [TokenWithSpan]) -> bool {
    let is = |token: &Token, keyword| matches!(token, Token::Word(word) if word.keyword == keyword);
    let has_conflict = tokens.windows(2).any(|w| is(&w[0].token, Keyword::ON) && is(&w[1].token, Keyword::CONFLICT));
    let found = tokens.windows(2).rposition(|w| is(&w[0].token, Keyword::DO) && is(&w[1].token, Keyword::REPLACE));
    match (has_conflict, found) {
        (true, Some(at)) => {
            tokens[at + 1].token = Token::make_keyword("NOTHING");
            true
        }
        _ => false,
    }
}

/// Takes out the standard's `OVERRIDING SYSTEM VALUE` in front of VALUES or a query.
fn take_overriding(tokens: &mut Vec<TokenWithSpan>) -> bool {
    const WORDS: [&str; 3] = ["overriding", "system", "value"];
    let is = |token: &TokenWithSpan, spelled: &str| matches!(&token.token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled));
    let begins = |window: &[TokenWithSpan]| window.iter().zip(WORDS).all(|(token, word)| is(token, word));
    let is_insert = tokens.first().is_some_and(|token| is(token, "insert"));
    match tokens.windows(WORDS.len()).position(begins).filter(|_| is_insert) {
        Some(at) => {
            tokens.drain(at..at + WORDS.len());
            true
        }
        None => false,
    }
}

/// Takes out `EXCLUDE NO OTHERS` behind the frame of a window, which the parser does not know and which says nothing.
///
/// Errors: `Unsupported` for the other kinds of EXCLUDE.
fn take_exclude(text: &str, tokens: &mut Vec<TokenWithSpan>) -> Result<()> {
    const KINDS: [[&str; 2]; 4] = [["no", "others"], ["current", "row"], ["group", ")"], ["ties", ")"]];
    const BEFORE: [&str; 3] = ["row", "preceding", "following"];
    let is_kind = |at: usize, [first, second]: [&str; 2]| {
        let closes = second == ")" && tokens.get(at + 2).is_some_and(|token| token.token == Token::RParen);
        word_is(tokens.get(at + 1), first) && (closes || word_is(tokens.get(at + 2), second))
    };
    let is_behind_frame = |at: usize| BEFORE.iter().any(|word| word_is(tokens.get(at.wrapping_sub(1)), word));
    let begins = |at: &usize| word_is(tokens.get(*at), "exclude") && is_behind_frame(*at);
    let found: Vec<usize> = (1..tokens.len()).filter(begins).collect();
    if let Some(at) = found.iter().find(|at| KINDS[1..].iter().any(|kind| is_kind(**at, *kind))) {
        let what = "EXCLUDE in the frame of a window is not supported";
        return Err(error_at(Code::Unsupported, what, text, Position::of(tokens[*at].span.start)));
    }
    let removed: Vec<usize> = found.into_iter().filter(|at| is_kind(*at, KINDS[0])).collect();
    let (mut removed, mut at) = (removed.into_iter().flat_map(|at| at..at + 3).peekable(), 0);
    tokens.retain(|_| {
        at += 1;
        removed.next_if_eq(&(at - 1)).is_none()
    });
    Ok(())
}

/// `TRIM(FROM a)` and `TRIM(TRAILING FROM a)` trim spaces: the parser is shown the space.
fn complete_trims(tokens: &mut Vec<TokenWithSpan>) {
    let keyword = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let begins_trim = |at: &usize| keyword(&tokens[*at]) == Keyword::TRIM && tokens[at + 1].token == Token::LParen;
    // Where the FROM stands that lacks what is to be trimmed.
    let from = |at: usize| {
        let named = matches!(keyword(&tokens[at + 2]), Keyword::BOTH | Keyword::LEADING | Keyword::TRAILING);
        let from = at + 2 + usize::from(named);
        tokens.get(from).is_some_and(|token| keyword(token) == Keyword::FROM).then_some(from)
    };
    let places = (0..tokens.len().saturating_sub(2)).filter(begins_trim).filter_map(from);
    Missing(places.map(|from| (from, Token::SingleQuotedString(" ".into()))).collect()).put_into(tokens);
}

/// The text being parsed. The methods consume what they parse.
pub(super) struct Source<'a> {
    pub text: &'a str,
    pub parser: Parser<'a>,
    /// Whether ON CONFLICT says DO REPLACE, which the parser knows as DO NOTHING.
    pub replaces: bool,
    /// Whether INSERT says OVERRIDING SYSTEM VALUE, which the parser does not know.
    pub overriding: bool,
    /// Whether it is no user's text, and may call functions of the engine's own.
    pub is_stored: bool,
}

impl<'a> Source<'a> {
    /// The place of the next token; past the last one, the end of the text.
    pub fn here(&self) -> Option<Position> {
        Position::of(self.parser.peek_token_ref().span.start).or_else(|| Some(Position::end(self.text)))
    }

    /// The parser's result, its error with a place.
    pub fn ask<T>(&mut self, parse: impl FnOnce(&mut Parser<'a>) -> Result<T, ParserError>) -> Result<T> {
        parse(&mut self.parser).map_err(|error| from_parser(error, self.text, self.here()))
    }

    pub fn expected<T>(&self, what: &str) -> Result<T> {
        let found = match &self.parser.peek_token_ref().token {
            Token::EOF => "the end of the text".to_owned(),
            token => format!("\"{token}\""),
        };
        Err(syntax(format!("expected {what}, found {found}"), self.text, self.here()))
    }

    pub fn unsupported(&self, what: &str, at: Option<Position>) -> Error {
        error_at(Code::Unsupported, format!("{what} is not supported"), self.text, at)
    }

    /// Fails with `what is not supported` when the clause was written.
    pub fn refuse(&self, written: bool, what: &str) -> Result<()> {
        if written { Err(self.unsupported(what, None)) } else { Ok(()) }
    }

    /// Whether an unquoted word comes next that is spelled so, whether or not it is a keyword to the parser.
    pub fn is_word(&self, spelled: &str) -> bool {
        matches!(&self.parser.peek_token_ref().token,
            Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled))
    }

    /// The same for the token after `at` others.
    pub fn is_word_at(&self, at: usize, spelled: &str) -> bool {
        matches!(&self.parser.peek_nth_token_ref(at).token,
            Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled))
    }

    /// Consumes such a word.
    pub fn take_word(&mut self, spelled: &str) -> bool {
        let is_next = self.is_word(spelled);
        if is_next {
            self.parser.next_token();
        }
        is_next
    }

    pub fn expect_word(&mut self, spelled: &str) -> Result<()> {
        if self.take_word(spelled) { Ok(()) } else { self.expected(spelled) }
    }

    pub fn name(&mut self) -> Result<Name> {
        self.ask(Parser::parse_identifier).map(|ident| fold(&ident))
    }

    /// The name of a table or an index: one part, as there are no schemas.
    pub fn object_name(&mut self) -> Result<Name> {
        let name = self.ask(|p| p.parse_object_name(false))?;
        self.one_part(&name)
    }

    pub fn one_part(&self, name: &ObjectName) -> Result<Name> {
        match &name.0[..] {
            [ObjectNamePart::Identifier(ident)] => Ok(fold(ident)),
            [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(ident)] if fold(schema).text == PUBLIC => {
                Ok(fold(ident))
            }
            [ObjectNamePart::Identifier(schema), _] if fold(schema).text == "information_schema" => {
                let what = format!("{name} is in a schema of system tables, which can only be read");
                Err(error_at(Code::InvalidStatement, what, self.text, Position::of(schema.span.start)))
            }
            [ObjectNamePart::Identifier(first), ..] => {
                let what = format!("the name {name} with more than one part");
                Err(self
                    .unsupported(&what, Position::of(first.span.start))
                    .with_hint("there are no schemas: write the last part only"))
            }
            _ => Err(self.unsupported(&format!("the name {name}"), None)),
        }
    }

    /// Consumes the semicolons behind a statement; returns whether another one follows them.
    fn take_semicolons(&mut self) -> bool {
        let has_ended = self.parser.consume_token(&Token::SemiColon);
        while self.parser.consume_token(&Token::SemiColon) {}
        has_ended && self.parser.peek_token_ref().token != Token::EOF
    }

    /// Nothing may follow the statement but semicolons.
    fn end(&mut self) -> Result<()> {
        if self.take_semicolons() {
            return Err(syntax("a second statement begins: send one statement a call", self.text, self.here()));
        }
        match self.parser.peek_token_ref().token {
            Token::EOF => Ok(()),
            _ => self.expected("the end of the statement"),
        }
    }

    /// The whole text: one statement, or several schema changes.
    fn all(&mut self) -> Result<Statement> {
        let mut statement = self.statement()?;
        while let Statement::Schema(schema) = &mut statement
            && self.take_semicolons()
        {
            let at = self.here();
            let Statement::Schema(next) = self.statement()? else {
                return Err(syntax(
                    "a second statement begins: only schema changes can be sent together",
                    self.text,
                    at,
                ));
            };
            schema.append(next);
        }
        self.end()?;
        Ok(statement)
    }

    fn statement(&mut self) -> Result<Statement> {
        let keyword = match &self.parser.peek_token_ref().token {
            Token::Word(word) => word.keyword,
            Token::LParen => Keyword::SELECT,
            Token::EOF | Token::SemiColon => {
                return Err(Error::new(Code::Syntax, "the text holds no statement"));
            }
            _ => return self.expected("a statement"),
        };
        match keyword {
            Keyword::SELECT | Keyword::WITH | Keyword::VALUES | Keyword::TABLE => self.query(),
            Keyword::INSERT | Keyword::UPDATE | Keyword::DELETE => {
                let mut statement = self.ask(Parser::parse_statement)?;
                clauses::check(&mut statement, self.is_stored)?;
                self.change(statement, None)
            }
            Keyword::EXPLAIN => self.explain(),
            Keyword::CREATE | Keyword::ALTER | Keyword::DROP | Keyword::TRUNCATE | Keyword::COMMENT => {
                if let Some(placement) = placement::statement(self)? {
                    return Ok(Statement::Placement(placement));
                }
                match access_statement(self)? {
                    Some(access) => Ok(Statement::Access(access)),
                    None => ddl::schema_statement(self).map(Statement::Schema),
                }
            }
            Keyword::CALL => call(self),
            _ => match access_statement(self)? {
                Some(access) => Ok(Statement::Access(access)),
                None => Err(self.unknown_statement()),
            },
        }
    }

    fn query(&mut self) -> Result<Statement> {
        let mut query = self.ask(Parser::parse_query)?;
        clauses::check(&mut query, self.is_stored)?;
        match *query.body {
            SetExpr::Insert(change) | SetExpr::Update(change) | SetExpr::Delete(change) | SetExpr::Merge(change) => {
                balance(&mut query.with);
                self.change(change, query.with)
            }
            body => {
                query = Box::new(Query { body: Box::new(body), ..*query });
                balance(&mut query);
                Ok(Statement::Query(query))
            }
        }
    }

    fn explain(&mut self) -> Result<Statement> {
        self.expect_word("EXPLAIN")?;
        let mut analyze = self.take_word("ANALYZE");
        if !analyze && self.parser.peek_token_ref().token == Token::LParen && !self.is_query_in_parentheses() {
            let options = self.ask(Parser::parse_utility_options)?;
            match &options[..] {
                [option] if option.arg.is_none() && option.name.value.eq_ignore_ascii_case("analyze") => analyze = true,
                _ => return Err(self.unsupported("EXPLAIN with options other than ANALYZE", None)),
            }
        }
        let at = self.here();
        match self.statement_to_explain()? {
            Statement::Placement(change) if !analyze => {
                Ok(Statement::Placement(PlacementStatement { is_dry_run: true, ..change }))
            }
            Statement::Placement(_) => Err(self.unsupported("EXPLAIN ANALYZE of a change of tiers or rules", at)),
            Statement::Explain { .. } | Statement::Schema(_) | Statement::Access(_) | Statement::Call(_) => {
                Err(syntax("only SELECT, INSERT, UPDATE and DELETE can be explained", self.text, at))
            }
            statement => Ok(Statement::Explain { analyze, statement: Box::new(statement) }),
        }
    }

    /// What stands behind an opening parenthesis, else options.
    fn is_query_in_parentheses(&self) -> bool {
        match &self.parser.peek_nth_token_ref(1).token {
            Token::LParen => true,
            Token::Word(word) => matches!(word.keyword, Keyword::SELECT | Keyword::VALUES | Keyword::WITH),
            _ => false,
        }
    }

    /// EXPLAIN does not nest, so neither does this.
    fn statement_to_explain(&mut self) -> Result<Statement> {
        match &self.parser.peek_token_ref().token {
            Token::Word(word) if word.keyword == Keyword::EXPLAIN => self.expected("a statement to explain"),
            _ => self.statement(),
        }
    }

    fn unknown_statement(&self) -> Error {
        const OURS: [&str; 13] = [
            "SELECT", "INSERT", "UPDATE", "DELETE", "EXPLAIN", "CREATE", "ALTER", "DROP", "TRUNCATE", "VALUES",
            "GRANT", "REVOKE", "CALL",
        ];
        const OTHERS: [&str; 20] = [
            "SHOW",
            "SET",
            "BEGIN",
            "START",
            "COMMIT",
            "ROLLBACK",
            "MERGE",
            "COPY",
            "DO",
            "PREPARE",
            "EXECUTE",
            "DEALLOCATE",
            "DECLARE",
            "FETCH",
            "LOCK",
            "ANALYZE",
            "VACUUM",
            "USE",
            "DESCRIBE",
            "COMMENT",
        ];
        let word = self.parser.peek_token_ref().to_string();
        if OTHERS.iter().any(|other| other.eq_ignore_ascii_case(&word)) {
            return self.unsupported(&format!("the statement {}", word.to_uppercase()), None);
        }
        let error = syntax(format!("no statement begins with \"{word}\""), self.text, self.here());
        match nearest(&word, OURS) {
            Some(near) if error.hint.is_none() => error.with_hint(format!("did you mean {near}?")),
            _ => error,
        }
    }
}
