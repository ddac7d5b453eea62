//! Parses the SQL within a body: expressions, statements with INTO, and EXECUTE.

use super::reader::{is_any_word, name_of};
use super::{BodyParser, scalar_variable};
use crate::body::{Action, Destination, Expression, Fragment, Source, has_returning};
use crate::parse::name_scope::creates_temporary_object;
use crate::parse::old_rules::{keep_meaning, rules_of_body};
use crate::parse::tokens::current_user;
use crate::parse::{TextKind, parse_tokens, word_is};
use crate::statement::{SchemaAction, Statement};
use model::routine::{Language, RoutineKind};
use model::{Code, ColumnType, Result};
use sql_cluster::rules::Rules;
use sql_syntax::call::expression_of;
use sql_syntax::position::{Position, error_at, syntax_error};
use sqlparser::ast::{Expr, SetExpr};
use sqlparser::tokenizer::{Token, TokenWithSpan};

/// The first words of the statements that take no variables.
const UTILITY_WORDS: [&str; 22] = [
    "alter",
    "analyse",
    "analyze",
    "cluster",
    "comment",
    "create",
    "deallocate",
    "discard",
    "do",
    "drop",
    "grant",
    "listen",
    "lock",
    "notify",
    "reassign",
    "refresh",
    "reindex",
    "reset",
    "revoke",
    "show",
    "truncate",
    "unlisten",
];
const SESSION_USER: &str = "session_user";

pub(super) fn is_change(statement: &Statement) -> bool {
    matches!(statement, Statement::Insert(_) | Statement::Update(_) | Statement::Delete(_) | Statement::Compound(_))
}

pub(super) fn returns_rows(statement: &Statement) -> bool {
    matches!(statement, Statement::Query(_) | Statement::Explain { .. }) || has_returning(statement)
}

fn where_current_of(tokens: &[TokenWithSpan]) -> Option<usize> {
    let spells = |words: &[TokenWithSpan]| {
        words.iter().zip(["where", "current", "of"]).all(|(token, word)| word_is(Some(token), word))
    };
    tokens.windows(3).position(spells)
}

fn is_table_as(statement: &Statement) -> bool {
    matches!(statement, Statement::Schema(it) if matches!(it.actions[..], [SchemaAction::CreateTableAs { .. }]))
}

/// The expression that follows SELECT in a statement. With FROM or another clause, it is a subquery.
pub(super) fn selected_expression(statement: Statement) -> Option<Expr> {
    let Statement::Query(query) = statement else { return None };
    if let Some(expr) = expression_of(&query) {
        return Some(expr.clone());
    }
    let has_one_column = !matches!(&*query.body, SetExpr::Select(select) if select.projection.len() != 1);
    has_one_column.then_some(Expr::Subquery(query))
}

impl BodyParser<'_> {
    fn fragment<T>(&mut self, tree: T, tokens: Vec<TokenWithSpan>) -> Fragment<T> {
        self.fragment_count += 1;
        Fragment { id: self.fragment_count - 1, scope: self.scope, tree: Box::new(tree), tokens }
    }

    /// Parses an expression that ends at one of these words, or with the statement.
    pub(super) fn expression(&mut self, until: &[&str]) -> Result<Expression> {
        let tokens = self.until(until);
        self.expression_of(tokens)
    }

    /// Like `expression`, for one that a comma ends too.
    pub(super) fn list_item(&mut self, until: &[&str]) -> Result<Expression> {
        let tokens = self.until_token(&|token| token.token == Token::Comma || is_any_word(token, until));
        self.expression_of(tokens)
    }

    /// Parses these tokens as what follows SELECT. With FROM or another clause, the expression is a subquery.
    pub(super) fn expression_of(&mut self, mut tokens: Vec<TokenWithSpan>) -> Result<Expression> {
        let Some(first) = tokens.first().map(|token| token.span) else { return Err(self.expected("an expression")) };
        if matches!(&tokens[..], [_, dot, star] if dot.token == Token::Period && star.token == Token::Mul) {
            tokens.truncate(1);
        }
        tokens.insert(0, TokenWithSpan::new(Token::make_keyword("SELECT"), first));
        let tokens = self.rewritten(tokens)?;
        let statement = self.parsed(&tokens)?;
        self.needs_format_13 |= matches!(&statement, Statement::Query(query)
            if !matches!(&*query.body, SetExpr::Select(select) if select.from.is_empty()));
        match selected_expression(statement) {
            Some(expr) => Ok(self.fragment(expr, tokens)),
            None => Err(syntax_error("expected one expression", self.text, Position::of(first.start))),
        }
    }

    pub(super) fn sql_fragment(&mut self, tokens: Vec<TokenWithSpan>) -> Result<Fragment<Statement>> {
        let tokens = self.rewritten(tokens)?;
        let statement = self.parsed(&tokens)?;
        let has_locks = matches!(&statement, Statement::Query(query) if !query.locks.is_empty());
        self.may_write |= has_locks || is_change(&statement) || matches!(statement, Statement::Call(_));
        Ok(self.fragment(statement, tokens))
    }

    fn parsed(&self, tokens: &[TokenWithSpan]) -> Result<Statement> {
        let parsed =
            parse_tokens(self.text, tokens.to_vec(), TextKind::General, self.shadowed, self.types, Rules::newest())?;
        keep_meaning(parsed, rules_of_body(self.routine))
    }

    /// Rewrites the tokens of a statement for the SQL parser, which knows neither records nor the users' names.
    fn rewritten(&mut self, tokens: Vec<TokenWithSpan>) -> Result<Vec<TokenWithSpan>> {
        if where_current_of(&tokens).is_some() {
            return Err(self.unsupported("WHERE CURRENT OF in this place", "name the row by its primary key"));
        }
        let mut tokens = self.with_plain_record_names(tokens);
        self.quote_keyword_names(&mut tokens);
        current_user::name_output_columns(&mut tokens);
        let session_users: Vec<usize> = (0..tokens.len()).filter(|at| word_is(tokens.get(*at), SESSION_USER)).collect();
        current_user::replace_with_parameter(&mut tokens, self.found + 1);
        for at in session_users {
            if let Token::Placeholder(name) = &mut tokens[at].token {
                *name = format!("${}", self.session_user() + 1);
            }
        }
        Ok(tokens)
    }

    /// The variable of SESSION_USER, which is added at its first use.
    fn session_user(&mut self) -> usize {
        if self.session_user.is_none() {
            self.variables.push(scalar_variable(SESSION_USER, ColumnType::Text));
        }
        *self.session_user.get_or_insert(self.variables.len() - 1)
    }

    /// Quotes the variables and labels that PostgreSQL does not reserve, but that the SQL parser takes for keywords.
    fn quote_keyword_names(&self, tokens: &mut [TokenWithSpan]) {
        for at in 1..tokens.len() {
            let is_keyword = is_any_word(&tokens[at], &["exists", "interval", "top", "trim", "values"]);
            let Some(name) = name_of(tokens.get(at).filter(|_| is_keyword)) else { continue };
            let (before, after) = (&tokens[at - 1], tokens.get(at + 1).map(|it| &it.token));
            let has_operand = matches!(after, Some(Token::LParen | Token::SingleQuotedString(_) | Token::Number(..)));
            let ends_clause = before.token == Token::DoubleColon
                || is_any_word(before, &["as", "default"])
                || word_is(tokens.get(at.wrapping_sub(2)), "if");
            let is_name = after == Some(&Token::Period) || self.find_variable(&name).is_some();
            if is_name && !has_operand && !ends_clause {
                tokens[at].token = Token::make_word(&name, Some('"'));
            }
        }
    }

    /// Rewrites the references to records that the SQL parser does not accept: `(r).*` and `$1.*` become `r.*`, and
    /// `r.*` before an operator becomes `r`.
    fn with_plain_record_names(&self, tokens: Vec<TokenWithSpan>) -> Vec<TokenWithSpan> {
        let record = |token: &TokenWithSpan| {
            let name = name_of(Some(token))?;
            self.find_variable(&name).filter(|variable| self.may_be_record(*variable))?;
            Some(TokenWithSpan::new(Token::make_word(&name, Some('"')), token.span))
        };
        let mut plain: Vec<TokenWithSpan> = Vec::with_capacity(tokens.len());
        for token in tokens {
            let is_dot = token.token == Token::Period;
            let is_operator =
                matches!(token.token, Token::Eq | Token::Neq | Token::DoubleColon) || word_is(Some(&token), "is");
            let replaced = match &plain[..] {
                [.., open, name, close] if is_dot && open.token == Token::LParen && close.token == Token::RParen => {
                    record(name).map(|name| (3, name))
                }
                [.., name] if is_dot && matches!(name.token, Token::Placeholder(_)) => {
                    record(name).map(|name| (1, name))
                }
                [.., name, dot, star] if is_operator && dot.token == Token::Period && star.token == Token::Mul => {
                    record(name).map(|name| (3, name))
                }
                _ => None,
            };
            if let Some((count, name)) = replaced {
                plain.truncate(plain.len() - count);
                plain.push(name);
            }
            plain.push(token);
        }
        plain
    }

    /// Parses the statement of FOR, OPEN or RETURN QUERY, up to one of these words.
    pub(super) fn source(&mut self, until: &[&str]) -> Result<Source> {
        if self.take("execute") {
            let command = self.expression(&[until, &["using"][..]].concat())?;
            let arguments = if self.take("using") { self.using_list(until)? } else { Vec::new() };
            return Ok(Source::Dynamic { command, arguments });
        }
        let (start, place, is_show) = (self.at, self.position(), self.is("show"));
        let tokens = self.until(until);
        if is_show {
            return Ok(Source::Utility(self.text_since(start).to_owned()));
        }
        let statement = self.sql_fragment(tokens)?;
        if !returns_rows(&statement.tree) {
            return Err(syntax_error(format!("this {} returns no rows", statement.tree.kind()), self.text, place));
        }
        Ok(Source::Sql(statement))
    }

    fn using_list(&mut self, until: &[&str]) -> Result<Vec<Expression>> {
        let mut arguments = vec![self.list_item(until)?];
        while self.take_token(&Token::Comma) {
            arguments.push(self.list_item(until)?);
        }
        Ok(arguments)
    }

    /// Parses what follows EXECUTE. INTO and USING may come in either order.
    pub(super) fn execute(&mut self) -> Result<Action> {
        let command = self.expression(&["into", "using"])?;
        let mut destination = self.destination()?;
        let arguments = if self.take("using") { self.using_list(&["into"])? } else { Vec::new() };
        if destination.is_none() {
            destination = self.destination()?;
        }
        let destination = destination.unwrap_or(Destination::Discard);
        Ok(Action::Run { source: Source::Dynamic { command, arguments }, destination })
    }

    /// Parses `INTO [STRICT] target, ...`, if it comes next.
    fn destination(&mut self) -> Result<Option<Destination>> {
        if !self.take("into") {
            return Ok(None);
        }
        let is_strict = self.take("strict");
        Ok(Some(Destination::Into { targets: self.targets()?, is_strict }))
    }

    /// Parses PERFORM, or an SQL statement with an optional INTO.
    pub(super) fn sql_statement(&mut self) -> Result<Action> {
        let is_setting = self.is("set") && !word_is(self.tokens.get(self.at + 1), "constraints");
        if is_setting || self.is_any(&UTILITY_WORDS) {
            return self.utility_statement();
        }
        let (place, is_perform) = (self.position(), self.is("perform"));
        let mut tokens = self.until(&["into"]);
        while self.is("into") && tokens.last().is_some_and(|verb| is_any_word(verb, &["insert", "merge"])) {
            tokens.push(self.tokens[self.at].clone());
            self.at += 1;
            tokens.extend(self.until(&["into"]));
        }
        let into = self.destination()?;
        tokens.extend(self.until(&[]));
        if is_perform {
            tokens[0].token = Token::make_keyword("SELECT");
            if tokens.get(1).is_none_or(|next| is_any_word(next, &["from", "where"])) {
                tokens.insert(1, self.generated(Token::make_keyword("NULL")));
            }
        }
        let cursor = self.take_current_of(&mut tokens)?;
        let statement = self.sql_fragment(tokens)?;
        self.positioned.extend(cursor.map(|cursor| (statement.id, cursor)));
        let tree = &*statement.tree;
        if !(returns_rows(tree) || is_change(tree) || matches!(tree, Statement::Call(_) | Statement::SetConstraints(_)))
        {
            let what = format!("{} is not supported in a routine", tree.kind());
            return Err(error_at(Code::Unsupported, what, self.text, place));
        }
        if into.is_some() && !returns_rows(tree) {
            let what = format!("INTO takes a row, and this {} has no RETURNING", tree.kind());
            return Err(syntax_error(what, self.text, place));
        }
        let is_sql = self.routine.language == Language::Sql;
        // Every RETURNING adds to the RETURNS TABLE of a procedure in LANGUAGE sql.
        let is_result = is_sql
            && self.routine.kind == RoutineKind::Procedure
            && self.routine.returns.is_set()
            && has_returning(tree)
            && !matches!(tree.main(), Statement::Query(_));
        let destination = match into {
            Some(into) => into,
            None if is_result => Destination::Result,
            None if is_perform || is_sql => Destination::Discard,
            None => Destination::Nowhere,
        };
        Ok(Action::Run { source: Source::Sql(statement), destination })
    }

    /// Replaces `CURRENT OF cursor` in an UPDATE or DELETE with FALSE, and returns the cursor's variable. The interpreter
    /// puts the condition there.
    fn take_current_of(&self, tokens: &mut Vec<TokenWithSpan>) -> Result<Option<usize>> {
        let is_change = tokens.first().is_some_and(|verb| is_any_word(verb, &["update", "delete"]));
        let ends_clause = |at: &usize| tokens.get(at + 4).is_none_or(|next| word_is(Some(next), "returning"));
        let is_plpgsql = self.routine.language == Language::Plpgsql;
        let Some(at) = where_current_of(tokens).filter(|at| is_change && is_plpgsql && ends_clause(at)) else {
            return Ok(None);
        };
        let cursor = name_of(tokens.get(at + 3)).and_then(|name| self.find_variable(&name));
        let cursor =
            cursor.ok_or_else(|| self.unsupported("WHERE CURRENT OF without a variable", "declare the cursor"))?;
        tokens.drain(at + 2..at + 4);
        tokens[at + 1].token = Token::make_keyword("FALSE");
        Ok(Some(cursor))
    }

    fn utility_statement(&mut self) -> Result<Action> {
        let start = self.at;
        let tokens = if self.is("show") { self.until(&["into"]) } else { self.until(&[]) };
        // The query of CREATE TABLE AS may read variables.
        let is_create_table = word_is(tokens.first(), "create")
            && tokens.iter().take(4).any(|token| word_is(Some(token), "table"))
            && tokens.iter().any(|token| word_is(Some(token), "as"));
        let tokens = if is_create_table { self.rewritten(tokens).ok() } else { None };
        let table_as = tokens.and_then(|tokens| Some((self.parsed(&tokens).ok().filter(is_table_as)?, tokens)));
        self.creates_temporary |= table_as.as_ref().is_some_and(|(statement, _)| creates_temporary_object(statement));
        let source = match table_as {
            Some((statement, tokens)) => Source::Sql(self.fragment(statement, tokens)),
            None => Source::Utility(self.text_since(start).to_owned()),
        };
        Ok(Action::Run { source, destination: self.destination()?.unwrap_or(Destination::Discard) })
    }
}
