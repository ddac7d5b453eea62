//! Parses SQL text into a `Statement`.
//!
//! `scan` first checks the text against the limits; then sqlparser's tree is converted clause by clause. An unsupported
//! clause is rejected with an error that names it, and is never ignored. Parsing is recursive, so a statement that is
//! not `simple` must be parsed on a worker thread.

pub(crate) mod access;
pub(crate) mod assigned_rows;
pub(crate) mod body;
pub(crate) mod cast_names;
pub(crate) mod clauses;
mod compound;
pub(crate) mod copy;
mod database;
pub(crate) mod ddl;
mod default_privileges;
pub(crate) mod dml;
mod do_block;
mod excluded_features;
#[cfg(test)]
mod keyword_tests;
mod maintenance;
mod merge;
pub(super) mod name_scope;
mod notifications;
pub(crate) mod old_rules;
mod public_columns;
mod query_names;
pub mod redact;
mod respelling;
pub mod scan;
pub mod secrets;
mod session_defaults;
mod set_constraints;
pub(super) mod shadowing;
pub(crate) mod syntax_errors;
mod table_locks;
pub(crate) mod template;
pub mod tokens;
mod type_scope;

use crate::parse::access::access_statement;
use crate::parse::ddl::placement;
use crate::parse::ddl::routine::parse_call;
use crate::parse::scan::{TextLimits, TokenizedSql, scan};
use crate::parse::tokens::all_fields;
use crate::parse::tokens::array_types;
use crate::parse::tokens::catalog_names;
use crate::parse::tokens::conflict_targets::take_conflict_targets;
use crate::parse::tokens::current_user;
use crate::parse::tokens::empty_select;
use crate::parse::tokens::identity_options::order_options;
use crate::parse::tokens::interval_precision;
use crate::parse::tokens::locking::normalize_locking_clauses;
use crate::parse::tokens::named_arguments::make_arguments_positional;
use crate::parse::tokens::only::remove_only;
use crate::parse::tokens::parentheses::TokenInsertions;
use crate::parse::tokens::path_names::resolve_types_and_sequences;
use crate::parse::tokens::set_columns::move_set_columns;
use crate::statement::{IndexDraft, SchemaAction, SchemaStatement, Statement};
use clauses::CallScope;
use do_block::{block, end_of_block};
use model::error::closest_name;
use model::namespace::SearchPath;
use model::{Code, Error, Result, Routine, TransactionModes};
use postgres::control::leading_modes;
use sql_cluster::rules::Rules;
use sql_cluster::{PlacementStatement, Schema};
use sql_syntax::balance::balance;
use sql_syntax::dialect::PicodataDialect;
use sql_syntax::position::{Position, error_at, from_parser_error, syntax_error};
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{ObjectName, ObjectNamePart, Query, SetExpr};
use sqlparser::keywords::Keyword;
use sqlparser::parser::{IsOptional, Parser, ParserError};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;
pub use type_scope::needs_user_types;
use type_scope::{TypeScope, shadowed_function_names};

/// The parser's recursion limit: about 20 nested queries or 45 nested parentheses. A higher limit would let hostile
/// statements take exponential time, because the parser tries some constructs in more than one way.
const RECURSION_MAX: usize = 50;
/// The recursion limit for simple statements, which may be parsed on a fiber's small stack.
const RECURSION_SIMPLE_MAX: usize = 12;

/// A parsed statement.
#[derive(Clone, Debug, PartialEq)]
pub struct Parsed {
    pub statement: Statement,
    /// The number of parameters. In the tree they are all placeholders `$1`, `$2`, ...
    pub params_count: usize,
    /// Whether the placeholder after the last parameter stands for CURRENT_USER.
    pub uses_current_user: bool,
}

/// Parses the SQL text of one statement.
///
/// Errors: `Syntax` with the position, `LimitExceeded` for a statement that is too long or too deep, `Unsupported` for
/// known but unimplemented clauses and statements, `InvalidStatement` for invalid definitions.
pub fn parse(text: &str) -> Result<Parsed> {
    parse_with(text, &TextLimits::default())
}

/// Like `parse`, with custom limits.
pub fn parse_with(text: &str, limits: &TextLimits) -> Result<Parsed> {
    parse_by_rules(text, limits, Rules::newest())
}

/// Like `parse_with`, for a statement that will run: its constraints and defaults are compiled by these rules.
pub(crate) fn parse_by_rules(text: &str, limits: &TextLimits, rules: Rules) -> Result<Parsed> {
    parse_text(text, limits, None, rules).map_err(|error| secrets::mask_parse_error(text, error))
}

/// Like `parse_with`, for texts that use enums, domains or shadowed built-in functions. The result holds only for this
/// schema and its caller.
pub fn parse_in_schema(text: &str, limits: &TextLimits, schema: &dyn Schema) -> Result<Parsed> {
    parse_text(text, limits, Some(&TypeScope::new(text, schema)), Rules::of_definition(schema))
        .map_err(|error| secrets::mask_parse_error(text, error))
}

/// Like `parse_in_schema`, but with any search path, and for all users: no built-in function is shadowed.
pub fn parse_in_path(text: &str, limits: &TextLimits, schema: &dyn Schema, path: SearchPath) -> Result<Parsed> {
    parse_text(text, limits, Some(&TypeScope::in_path(schema, path)), Rules::of_definition(schema))
        .map_err(|error| secrets::mask_parse_error(text, error))
}

/// Like `parse`, with the names that the text means for the caller of `schema`.
pub fn parse_with_names(text: &str, schema: &dyn Schema) -> Result<Parsed> {
    if schema.has_plain_names() {
        return parse(text);
    }
    parse_in_path(text, &TextLimits::default(), schema, schema.search_path())
}

fn parse_text(text: &str, limits: &TextLimits, types: Option<&TypeScope<'_>>, rules: Rules) -> Result<Parsed> {
    let scanned = scan(text, limits)?;
    match block(&scanned.tokens) {
        Some(inner) => {
            end_of_block(text, &scanned.tokens)?;
            let TokenizedSql { text, tokens, params_count, .. } = scan(inner, limits)?;
            let plain =
                begins_transaction(&tokens).map(|body_start| transaction(text, tokens, body_start, true, types, rules));
            let statement = match plain {
                Some(Ok(statement)) => statement,
                _ => Statement::Do(Arc::new(body::parse_do_block(text, types)?)),
            };
            Ok(Parsed { statement, params_count, uses_current_user: false })
        }
        None => parse_scanned(scanned, types, rules),
    }
}

/// Parses a DO block as an anonymous procedure; None when the text is not a valid block.
pub(super) fn parse_as_do_block(text: &str) -> Option<Arc<Routine>> {
    let scanned = scan(text, &TextLimits::default()).ok()?;
    body::parse_do_block(block(&scanned.tokens)?, None).ok().map(Arc::new)
}

/// Like `parse`, for text that `scan` has accepted.
fn parse_scanned(scanned: TokenizedSql<'_>, types: Option<&TypeScope<'_>>, rules: Rules) -> Result<Parsed> {
    let TokenizedSql { text, mut tokens, simple, params_count } = scanned;
    current_user::name_output_columns(&mut tokens);
    let uses_current_user = current_user::replace_with_parameter(&mut tokens, params_count);
    let statement = match begins_transaction(&tokens) {
        Some(body_start) => transaction(text, tokens, body_start, false, types, rules)?,
        None => {
            let kind = if simple { TextKind::Simple } else { TextKind::General };
            parse_tokens(text, tokens, kind, shadowed_function_names(types), types, rules)?
        }
    };
    if uses_current_user && let Statement::Schema(schema) = &statement {
        // The body of a routine is stored as text, and is parsed again for its calls.
        let is_query = |action: &SchemaAction| {
            matches!(action, SchemaAction::CreateTableAs { .. } | SchemaAction::CreateRoutine { .. })
        };
        if !schema.actions.iter().all(is_query) {
            let message = "CURRENT_USER is not supported in a definition: it would not refer to the user who later reads or writes";
            return Err(Error::new(Code::Unsupported, message).with_hint("use CURRENT_USER in the query instead"));
        }
    }
    let params_count = if ddl::standard_body::only_creates_routines(&statement) { 0 } else { params_count };
    Ok(Parsed { statement, params_count, uses_current_user })
}

/// The kind of text that tokens come from, which decides how they are parsed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TextKind {
    /// A user's statement that nests so little that it can be parsed on a fiber's small stack.
    Simple,
    /// Any other text that a user has written.
    General,
    /// A query that the catalog stores, whose names were resolved when it was defined.
    Stored,
}

/// Parses tokens that hold one statement.
pub(super) fn parse_tokens(
    text: &str,
    mut tokens: Vec<TokenWithSpan>,
    kind: TextKind,
    shadowed: &BTreeSet<String>,
    types: Option<&TypeScope<'_>>,
    rules: Rules,
) -> Result<Statement> {
    let names = types.map(|types| &types.names);
    if kind != TextKind::Stored {
        tokens::database_names::remove_databases(&mut tokens, names)?;
    }
    let calls = CallScope::new(&tokens, kind == TextKind::Stored, shadowed, names);
    let replaces = take_do_replace(&mut tokens);
    let overriding = take_overriding(&mut tokens);
    tokens::table_queries::tables_to_selects(&mut tokens);
    tokens::enclosed_values::remove_parentheses(&mut tokens);
    remove_only(&mut tokens, names);
    tokens::array_targets::move_subscripts(&mut tokens);
    tokens::frame_offsets::enclose_casts(&mut tokens);
    catalog_names::remove_schemas(&mut tokens);
    catalog_names::unquote_types(&mut tokens);
    if let Some(names) = names {
        resolve_types_and_sequences(&mut tokens, names);
    }
    array_types::array_keyword_to_brackets(&mut tokens);
    empty_select::add_column(&mut tokens);
    all_fields::quote_stars(&mut tokens);
    all_fields::enclose_cast_rows(&mut tokens);
    complete_trims(&mut tokens);
    interval_precision::move_precision(&mut tokens);
    interval_precision::casts_to_literals(&mut tokens);
    order_options(&mut tokens);
    tokens::key_storage::remove_storage_clauses(&mut tokens);
    normalize_locking_clauses(&mut tokens);
    tokens::search_and_cycle::move_into_queries(&mut tokens);
    tokens::fetch_counts::counts_to_limits(&mut tokens);
    tokens::similar_substrings::similar_to_from(&mut tokens);
    tokens::normal_forms::quote_forms(&mut tokens);
    tokens::select_lists::mark_string_aliases(&mut tokens);
    move_set_columns(&mut tokens);
    make_arguments_positional(&mut tokens);
    tokens::column_definitions::add_aliases(&mut tokens);
    tokens::frame_exclusions::move_into_frames(&mut tokens);
    tokens::grouping_sets::flatten(&mut tokens);
    tokens::sort_operators::operators_to_directions(&mut tokens);
    tokens::rows_from::lists_to_calls(text, &mut tokens)?;
    check_periods(text, &tokens)?;
    let recursion_max = if kind == TextKind::Simple { RECURSION_SIMPLE_MAX } else { RECURSION_MAX };
    let parser_of = |tokens, conflict_indexes| {
        let parser =
            Parser::new(&PicodataDialect).with_recursion_limit(recursion_max).with_tokens_with_locations(tokens);
        let (calls, has_deferrable_key) = (calls.clone(), Cell::new(false));
        StatementParser {
            text,
            parser,
            replaces,
            overriding,
            calls,
            conflict_indexes,
            has_deferrable_key,
            types,
            rules,
        }
    };
    let mut conflict_indexes = Vec::new();
    for (location, target) in take_conflict_targets(&mut tokens) {
        conflict_indexes.push((location, ddl::index::parse_conflict_target(&mut parser_of(target, Vec::new()))?));
    }
    let mut source = parser_of(tokens, conflict_indexes);
    source.all().map_err(|error| syntax_errors::refine_error(error, text, source.parser, recursion_max))
}

/// Rejects `a. 1` and `1 .a`. The parser reads them as field accesses, but prints them as SQL that parses differently.
fn check_periods(text: &str, tokens: &[TokenWithSpan]) -> Result<()> {
    let is_wrong = |pair: &&[TokenWithSpan]| match (&pair[0].token, &pair[1].token) {
        (Token::Period, next) => matches!(next, Token::Number(..) | Token::Minus | Token::Plus | Token::Placeholder(_)),
        (previous, next) => matches!((previous, next), (Token::Number(..), Token::Period)),
    };
    let refuse = |pair: &[TokenWithSpan]| {
        syntax_error("a period is allowed only between names", text, Position::of(pair[1].span.start))
    };
    tokens.windows(2).find(is_wrong).map(refuse).map_or(Ok(()), Err)
}

/// Parses the stored query of a view, whose names were resolved when the view was created.
///
/// Errors: those of `parse`.
pub fn parse_stored(text: &str) -> Result<Statement> {
    parse_stored_with(text, &BTreeSet::new())
}

/// Like `parse_stored`, where these names of built-in functions mean user-defined ones.
pub(super) fn parse_stored_with(text: &str, shadowed: &BTreeSet<String>) -> Result<Statement> {
    let TokenizedSql { text, tokens, .. } = scan(text, &TextLimits::default())?;
    parse_tokens(text, tokens, TextKind::Stored, shadowed, None, Rules::old())
}

/// The maximum number of statements in a transaction.
const TRANSACTION_STATEMENTS_MAX: usize = 1_000;

pub fn word_is(token: Option<&TokenWithSpan>, spelled: &str) -> bool {
    matches!(token.map(|token| &token.token),
        Some(Token::Word(word)) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled))
}

/// Returns the index of the token after `BEGIN [TRANSACTION | WORK]` or `START TRANSACTION`; None when the text begins
/// otherwise.
fn begins_transaction(tokens: &[TokenWithSpan]) -> Option<usize> {
    let begins = word_is(tokens.first(), "begin");
    let starts = word_is(tokens.first(), "start") && word_is(tokens.get(1), "transaction");
    if !begins && !starts {
        return None;
    }
    let noise = word_is(tokens.get(1), "transaction") || word_is(tokens.get(1), "work");
    Some(1 + usize::from(noise))
}

/// Parses the statements between BEGIN and COMMIT. In a DO block, no semicolon follows BEGIN. Either all statements are
/// DDL, or none is; SET CONSTRAINTS goes with both.
fn transaction(
    text: &str,
    mut tokens: Vec<TokenWithSpan>,
    body_start: usize,
    in_block: bool,
    types: Option<&TypeScope<'_>>,
    rules: Rules,
) -> Result<Statement> {
    if in_block && let Some(next) = tokens.get(body_start).map(|token| token.span) {
        tokens.insert(body_start, TokenWithSpan::new(Token::SemiColon, next));
    }
    let place = |token: Option<&TokenWithSpan>| {
        token.and_then(|token| Position::of(token.span.start)).or_else(|| Some(Position::end(text)))
    };
    let is_end = |token: &TokenWithSpan| matches!(token.token, Token::SemiColon | Token::EOF);
    let mut parts = tokens.split(is_end);
    let first = parts.next().unwrap_or_default();
    let modes = if first.len() > body_start { leading_modes(text)? } else { TransactionModes::default() };
    let mut statements = Vec::new();
    let mut schema: Option<SchemaStatement> = None;
    let mut shadowed = shadowed_function_names(types).clone();
    let mut is_over = false;
    for part in parts.filter(|part| !part.is_empty()) {
        if is_over {
            return Err(syntax_error(
                "a statement follows COMMIT: send it in a separate call",
                text,
                place(part.first()),
            ));
        }
        if word_is(part.first(), "commit") || word_is(part.first(), "end") {
            is_over = true;
            continue;
        }
        if word_is(part.first(), "rollback") {
            return Err(syntax_error("a transaction that rolls itself back does nothing", text, place(part.first())));
        }
        if statements.len() >= TRANSACTION_STATEMENTS_MAX {
            let message = format!("a transaction has at most {TRANSACTION_STATEMENTS_MAX} statements");
            return Err(Error::new(Code::LimitExceeded, message));
        }
        match parse_tokens(text, part.to_vec(), TextKind::General, &shadowed, types, rules)? {
            setting @ Statement::SetConstraints(_) if schema.is_none() => statements.push(setting),
            change @ (Statement::Schema(_) | Statement::SetConstraints(_))
                if statements.iter().all(|earlier| matches!(earlier, Statement::SetConstraints(_))) =>
            {
                for next in statements.drain(..).chain([change]).filter_map(Statement::into_schema_statement) {
                    shadowed.extend(shadowing::shadowed_after(&next));
                    schema.get_or_insert_default().append(next);
                }
            }
            rows @ (Statement::Query(_)
            | Statement::Insert(_)
            | Statement::Update(_)
            | Statement::Delete(_)
            | Statement::Compound(_))
                if schema.is_none() =>
            {
                statements.push(rows)
            }
            // A block with a CALL is a procedure, whose result is one count.
            call @ Statement::Call(_) if schema.is_none() && !in_block => statements.push(call),
            action @ Statement::Channel(_) if schema.is_none() && !in_block => statements.push(action),
            _ => {
                let what = "a transaction takes SELECT, INSERT, UPDATE, DELETE and CALL, or else only schema changes";
                return Err(error_at(Code::Unsupported, what, text, place(part.first())));
            }
        }
    }
    if schema.is_some() && modes.is_read_only == Some(true) {
        return Err(Error::new(Code::InvalidStatement, "a read-only transaction cannot change the schema"));
    }
    if is_over {
        return Ok(schema.map_or(Statement::Transaction { modes, statements }, Statement::Schema));
    }
    let error = error_at(Code::Unsupported, "BEGIN without COMMIT in the same text is not supported", text, None);
    Err(error.with_hint("end the text with COMMIT, or send BEGIN alone and use the handle that it returns"))
}

/// Rewrites our `ON CONFLICT ... DO REPLACE` as DO NOTHING for the parser. Returns whether it was found.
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

/// Removes the standard's `OVERRIDING SYSTEM VALUE` from an INSERT. Returns whether it was found.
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

/// Inserts the implied space into `TRIM(FROM a)` and `TRIM(TRAILING FROM a)`, because the parser requires it.
fn complete_trims(tokens: &mut Vec<TokenWithSpan>) {
    let keyword = |token: &TokenWithSpan| match &token.token {
        Token::Word(word) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let begins_trim = |at: &usize| keyword(&tokens[*at]) == Keyword::TRIM && tokens[at + 1].token == Token::LParen;
    // Finds the FROM that is not preceded by the characters to trim.
    let from = |at: usize| {
        let named = matches!(keyword(&tokens[at + 2]), Keyword::BOTH | Keyword::LEADING | Keyword::TRAILING);
        let from = at + 2 + usize::from(named);
        tokens.get(from).is_some_and(|token| keyword(token) == Keyword::FROM).then_some(from)
    };
    let places = (0..tokens.len().saturating_sub(2)).filter(begins_trim).filter_map(from);
    TokenInsertions(places.map(|from| (from, Token::SingleQuotedString(" ".into()))).collect()).insert_into(tokens);
}

/// The SQL text being parsed, with its parser. The methods consume the tokens that they parse.
pub(super) struct StatementParser<'a> {
    pub text: &'a str,
    pub parser: Parser<'a>,
    /// Whether ON CONFLICT says DO REPLACE, which the parser knows as DO NOTHING.
    pub replaces: bool,
    /// Whether INSERT says OVERRIDING SYSTEM VALUE, which the parser does not know.
    pub overriding: bool,
    pub calls: CallScope<'a>,
    /// The targets that `take_conflict_targets` has taken out.
    pub conflict_indexes: Vec<(Location, IndexDraft)>,
    /// Whether the current statement has declared a key DEFERRABLE.
    has_deferrable_key: Cell<bool>,
    /// None if the text is parsed without the catalog.
    types: Option<&'a TypeScope<'a>>,
    rules: Rules,
}

impl<'a> StatementParser<'a> {
    /// The position of the next token, or of the end of the text.
    pub fn position(&self) -> Option<Position> {
        Position::of(self.parser.peek_token_ref().span.start).or_else(|| Some(Position::end(self.text)))
    }

    /// Calls a parser method, and converts its error to ours, with a position.
    pub fn parse_with<T>(&mut self, parse: impl FnOnce(&mut Parser<'a>) -> Result<T, ParserError>) -> Result<T> {
        parse(&mut self.parser).map_err(|error| from_parser_error(error, self.text, self.position()))
    }

    pub fn expected<T>(&self, what: &str) -> Result<T> {
        let found = match &self.parser.peek_token_ref().token {
            Token::EOF => "the end of the text".to_owned(),
            token => format!("\"{token}\""),
        };
        Err(syntax_error(format!("expected {what}, found {found}"), self.text, self.position()))
    }

    pub fn unsupported(&self, what: &str, at: Option<Position>) -> Error {
        error_at(Code::Unsupported, format!("{what} is not supported"), self.text, at)
    }

    /// Fails with `what is not supported` when the clause was written.
    pub fn reject_if(&self, written: bool, what: &str) -> Result<()> {
        if written { Err(self.unsupported(what, None)) } else { Ok(()) }
    }

    /// Whether the next token is this unquoted word, whether or not the parser knows it as a keyword.
    pub fn is_word(&self, spelled: &str) -> bool {
        matches!(&self.parser.peek_token_ref().token,
            Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled))
    }

    /// Like `is_word`, for the token `at` positions ahead.
    pub fn is_word_at(&self, at: usize, spelled: &str) -> bool {
        matches!(&self.parser.peek_nth_token_ref(at).token,
            Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(spelled))
    }

    /// Consumes the next token if it is this word. Returns whether it was.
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
        self.parse_with(Parser::parse_identifier).map(|ident| fold_case(&ident))
    }

    /// Parses `(name, ...)`, if it comes next.
    pub fn column_list(&mut self) -> Result<Vec<Name>> {
        let names = self.parse_with(|p| p.parse_parenthesized_column_list(IsOptional::Optional, false))?;
        Ok(names.iter().map(fold_case).collect())
    }

    /// The name of a column or a constraint. Those of objects in schemas are read in `name_scope`.
    pub fn unqualified_name(&self, name: &ObjectName) -> Result<Name> {
        match &name.0[..] {
            [ObjectNamePart::Identifier(ident)] => Ok(fold_case(ident)),
            [ObjectNamePart::Identifier(schema), ObjectNamePart::Identifier(ident)]
                if fold_case(schema).text == PUBLIC_SCHEMA =>
            {
                Ok(fold_case(ident))
            }
            [ObjectNamePart::Identifier(schema), _] if fold_case(schema).text == "information_schema" => {
                let what = format!("{name} is in a schema of system tables, which can only be read");
                Err(error_at(Code::InvalidStatement, what, self.text, Position::of(schema.span.start)))
            }
            [ObjectNamePart::Identifier(first), ..] => {
                let what = format!("the name {name} with more than one part");
                Err(self.unsupported(&what, Position::of(first.span.start)).with_hint("write the last part only"))
            }
            _ => Err(self.unsupported(&format!("the name {name}"), None)),
        }
    }

    /// Consumes the semicolons after a statement; returns whether another statement follows them.
    fn take_semicolons(&mut self) -> bool {
        let has_ended = self.parser.consume_token(&Token::SemiColon);
        while self.parser.consume_token(&Token::SemiColon) {}
        has_ended && self.parser.peek_token_ref().token != Token::EOF
    }

    /// Nothing may follow the statement but semicolons.
    fn end(&mut self) -> Result<()> {
        if self.take_semicolons() {
            return Err(syntax_error(
                "a second statement begins: send one statement per call",
                self.text,
                self.position(),
            ));
        }
        match self.parser.peek_token_ref().token {
            Token::EOF => Ok(()),
            _ => self.expected("the end of the statement"),
        }
    }

    /// Parses the whole text: one statement, several DDL statements, or several of GRANT and REVOKE.
    fn all(&mut self) -> Result<Statement> {
        let mut statement = self.statement()?;
        if let Statement::Access(first) = &mut statement {
            access::join_following_grants(self, first)?;
        }
        if !matches!(statement, Statement::Schema(_) | Statement::SetConstraints(_)) || !self.take_semicolons() {
            return self.end().map(|()| statement);
        }
        let mut schema = statement.into_schema_statement().unwrap_or_default();
        self.calls.shadowed.extend(shadowing::shadowed_after(&schema));
        loop {
            let at = self.position();
            let Some(next) = self.statement()?.into_schema_statement() else {
                let what = "a second statement begins: only schema changes can be sent together";
                return Err(syntax_error(what, self.text, at));
            };
            self.calls.shadowed.extend(shadowing::shadowed_after(&next));
            schema.append(next);
            if !self.take_semicolons() {
                return self.end().map(|()| Statement::Schema(schema));
            }
        }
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
            Keyword::MERGE => self.merge(),
            Keyword::WITH if self.is_merge_after_with() => self.merge(),
            Keyword::SELECT | Keyword::WITH | Keyword::VALUES | Keyword::TABLE => self.query(),
            Keyword::INSERT | Keyword::UPDATE | Keyword::DELETE => {
                let mut statement = self.parse_with(Parser::parse_statement)?;
                clauses::reject_unsupported_in_statement(&mut statement, &self.calls)?;
                self.convert_dml(statement, None)
            }
            Keyword::EXPLAIN => self.explain(),
            Keyword::CREATE | Keyword::ALTER | Keyword::DROP | Keyword::TRUNCATE | Keyword::COMMENT => {
                excluded_features::check_definition(self)?;
                if let Some(statement) = database::parse_database_statement(self)? {
                    return Ok(statement);
                }
                if let Some(change) = ddl::namespace::parse_namespace_statement(self)? {
                    return Ok(Statement::Schema(change));
                }
                if let Some(change) = ddl::user_type::parse_user_type_statement(self)? {
                    return Ok(Statement::Schema(change));
                }
                if let Some(placement) = placement::parse_placement_statement(self)? {
                    return Ok(Statement::Placement(placement));
                }
                match access_statement(self)? {
                    Some(access) => Ok(Statement::Access(access)),
                    None => {
                        let mut change = ddl::schema_statement(self)?;
                        change.has_deferrable_key = self.has_deferrable_key.take();
                        Ok(Statement::Schema(change))
                    }
                }
            }
            Keyword::CALL => parse_call(self),
            Keyword::COPY => copy::parse_copy(self),
            _ if self.is_word("LOCK") => table_locks::parse_lock_table(self),
            _ if notifications::FIRST_WORDS.iter().any(|word| self.is_word(word)) => {
                notifications::parse_channel_action(self)
            }
            Keyword::SET if self.is_word_at(1, "CONSTRAINTS") => set_constraints::parse_set_constraints(self),
            _ if maintenance::FIRST_WORDS.iter().any(|word| self.is_word(word)) => maintenance::parse_maintenance(self),
            _ => match access_statement(self)? {
                Some(access) => Ok(Statement::Access(access)),
                None => Err(self.unknown_statement()),
            },
        }
    }

    fn query(&mut self) -> Result<Statement> {
        let mut query = self.parse_with(Parser::parse_query)?;
        if let Some(into) = ddl::table_as::take_into(&mut query) {
            return ddl::table_as::select_into(self, &into, query).map(Statement::Schema);
        }
        clauses::reject_unsupported_in_statement(&mut query, &self.calls)?;
        // The parts of a compound statement can be read by any of its clauses.
        let is_read_after_write = matches!(&*query.body,
            SetExpr::Insert(change) | SetExpr::Update(change) | SetExpr::Delete(change)
                if dml::has_subquery_after_write(change));
        let Some(with) = query.with.take_if(|with| is_read_after_write || compound::changes_rows(with)) else {
            return self.convert_query(*query);
        };
        let mut parts = self.convert_ctes(with.cte_tables)?;
        parts.push((None, self.convert_query(*query)?));
        Ok(Statement::Compound(Box::new(self.compound(parts, with.recursive)?)))
    }

    /// The parser also returns an INSERT, an UPDATE or a DELETE after WITH as a query.
    fn convert_query(&self, mut query: Query) -> Result<Statement> {
        match *query.body {
            SetExpr::Insert(change) | SetExpr::Update(change) | SetExpr::Delete(change) | SetExpr::Merge(change) => {
                balance(&mut query.with);
                self.convert_dml(change, query.with)
            }
            body => {
                let mut query = Box::new(Query { body: Box::new(body), ..query });
                balance(&mut query);
                Ok(Statement::Query(query))
            }
        }
    }

    fn explain(&mut self) -> Result<Statement> {
        self.expect_word("EXPLAIN")?;
        let mut analyze = self.take_word("ANALYZE");
        if !analyze && self.parser.peek_token_ref().token == Token::LParen && !self.is_query_in_parentheses() {
            for option in self.parse_with(Parser::parse_utility_options)? {
                match option.to_string().to_ascii_uppercase().as_str() {
                    "ANALYZE" | "ANALYZE TRUE" | "ANALYZE ON" => analyze = true,
                    "ANALYZE FALSE" | "ANALYZE OFF" => analyze = false,
                    "FORMAT TEXT" => {}
                    _ => return Err(self.unsupported("EXPLAIN with options other than ANALYZE and FORMAT TEXT", None)),
                }
            }
        }
        let at = self.position();
        match self.statement_to_explain()? {
            Statement::Placement(change) if !analyze => {
                Ok(Statement::Placement(PlacementStatement { is_dry_run: true, ..change }))
            }
            Statement::Placement(_) => Err(self.unsupported("EXPLAIN ANALYZE of a change of tiers or rules", at)),
            Statement::Explain { .. }
            | Statement::Schema(_)
            | Statement::Access(_)
            | Statement::Database(_)
            | Statement::Call(_)
            | Statement::Channel(_)
            | Statement::Copy(_)
            | Statement::LockTables { .. }
            | Statement::SetConstraints(_)
            | Statement::Maintenance(_) => {
                Err(syntax_error("only SELECT, INSERT, UPDATE and DELETE can be explained", self.text, at))
            }
            statement => Ok(Statement::Explain { analyze, statement: Box::new(statement) }),
        }
    }

    /// Whether the parenthesis after EXPLAIN opens a query and not a list of options.
    fn is_query_in_parentheses(&self) -> bool {
        match &self.parser.peek_nth_token_ref(1).token {
            Token::LParen => true,
            Token::Word(word) => matches!(word.keyword, Keyword::SELECT | Keyword::VALUES | Keyword::WITH),
            _ => false,
        }
    }

    /// Parses the statement after EXPLAIN. A nested EXPLAIN is rejected, which limits the recursion.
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
        const OTHERS: &[&str] = &[
            "SHOW",
            "SET",
            "BEGIN",
            "START",
            "COMMIT",
            "ROLLBACK",
            "DO",
            "PREPARE",
            "EXECUTE",
            "DEALLOCATE",
            "DECLARE",
            "FETCH",
            "USE",
            "DESCRIBE",
            "COMMENT",
            "LOAD",
            "IMPORT FOREIGN SCHEMA",
            "REFRESH MATERIALIZED VIEW",
            "SECURITY LABEL",
        ];
        let word = self.parser.peek_token_ref().to_string();
        let is_next = |name: &&str| name.split(' ').enumerate().all(|(at, part)| self.is_word_at(at, part));
        if let Some(name) = OTHERS.iter().copied().find(is_next) {
            return self.unsupported(&format!("the statement {name}"), None);
        }
        let error = syntax_error(format!("no statement begins with \"{word}\""), self.text, self.position());
        match closest_name(&word, OURS) {
            Some(near) if error.hint.is_none() => error.with_hint(format!("did you mean {near}?")),
            _ => error,
        }
    }
}
