//! Parses MERGE, and turns each of its actions into an ordinary statement. Together they are a `Compound`.
//!
//! | clause | statement |
//! |---|---|
//! | `WHEN MATCHED ... THEN UPDATE` | `UPDATE target SET ... FROM source WHERE on AND chosen` |
//! | `WHEN MATCHED ... THEN DELETE` | `DELETE FROM target USING source WHERE on AND chosen` |
//! | `WHEN NOT MATCHED ... THEN INSERT` | `INSERT ... SELECT ... FROM source WHERE NOT EXISTS (...) AND chosen` |
//!
//! `chosen` holds if the clause is the first of its kind whose condition is true. If it may fail, it stands in a CASE
//! on the match, so that no executor applies it before the join. A source that is a subquery becomes a WITH query, so
//! that all actions see the same rows of it. sqlparser's own MERGE lacks DO NOTHING, DEFAULT VALUES and joins.

use crate::parse::assigned_rows::is_volatile;
use crate::parse::clauses::reject_unsupported_in_statement;
use crate::parse::dml::none_if_default_keyword;
use crate::parse::{StatementParser, public_columns, word_is};
use crate::statement::{Assignment, Compound, Delete, Insert, InsertSource, OnConflict, Statement, Update};
use model::{Code, Error, Result, Value};
use sql_syntax::balance::balance;
use sql_syntax::index_matching::conjuncts;
use sql_syntax::parts::{self, select};
use sql_syntax::position::syntax_error;
use sql_syntax::walk::{self, ReadingVisitor, Tree};
use sql_syntax::{Name, PUBLIC_SCHEMA, fold_case, literal};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    BinaryOperator, CaseWhen, Expr, Query, SelectItem, TableAlias, TableFactor, TableWithJoins, UnaryOperator, With,
};
use sqlparser::parser::Parser;
use sqlparser::tokenizer::Token;

/// The name of the WITH query that holds the source.
const SOURCE: &str = "pico$source";
/// The maximum number of WHEN clauses.
const CLAUSES_MAX: usize = 32;
/// The maximum number of tokens from ON to the end, multiplied by the number of clauses: each copies the conditions.
const COPIED_TOKENS_MAX: usize = 500_000;

struct Clause {
    is_matched: bool,
    condition: Option<Expr>,
    action: Action,
}

enum Action {
    Nothing,
    Delete,
    Update(Vec<Assignment>),
    /// None stands for DEFAULT.
    Insert {
        columns: Vec<Name>,
        overriding: bool,
        values: Vec<Option<Expr>>,
    },
}

/// The join of a MERGE.
struct Join {
    table: Name,
    alias: Option<Name>,
    source: TableWithJoins,
    on: Expr,
}

impl StatementParser<'_> {
    /// Whether MERGE follows the WITH that begins at the next token.
    pub(super) fn is_merge_after_with(&self) -> bool {
        let is = |at: usize, word: &str| word_is(Some(self.parser.token_at(at)), word);
        let (mut at, mut depth) = (self.parser.index(), 0_usize);
        loop {
            match self.parser.token_at(at).token {
                Token::EOF | Token::SemiColon => return false,
                Token::LParen => depth += 1,
                Token::RParen if depth == 1 && is(at + 1, "merge") && is(at + 2, "into") => return true,
                Token::RParen => depth = depth.saturating_sub(1),
                _ => {}
            }
            at += 1;
        }
    }

    pub(super) fn merge(&mut self) -> Result<Statement> {
        let mut parts = Vec::new();
        if self.take_word("WITH") {
            self.reject_if(self.is_word("RECURSIVE"), "WITH RECURSIVE before MERGE")?;
            let cte_tables = self.parse_with(|parser| parser.parse_comma_separated(Parser::parse_cte))?;
            let names = cte_tables.iter().map(|cte| fold_case(&cte.alias.name).text).collect();
            let with = With { with_token: AttachedToken::empty(), recursive: false, cte_tables };
            let mut holder = Query { with: Some(with), ..select(Vec::new(), Vec::new(), None) };
            reject_unsupported_in_statement(&mut holder, &self.calls)?;
            self.calls.outer_ctes = names;
            parts = self.convert_ctes(holder.with.map(|with| with.cte_tables).unwrap_or_default())?;
        }
        self.expect_word("MERGE")?;
        self.expect_word("INTO")?;
        let table = self.parse_with(|parser| parser.parse_object_name(false))?;
        let alias = if self.take_word("AS") || !self.is_word("USING") { Some(self.name()?) } else { None };
        let (table, alias) = self.resolve_target(&table, alias)?;
        self.expect_word("USING")?;
        let source = self.parse_with(Parser::parse_table_and_joins)?;
        let mut source = self.checked(source)?;
        parts.extend(take_source(&mut source));
        self.expect_word("ON")?;
        let start = self.parser.index();
        let join = Join { table, alias, source, on: self.merge_expr()? };
        let clauses = self.merge_clauses(join.alias.as_ref().unwrap_or(&join.table))?;
        if (self.parser.index() - start) * clauses.len() > COPIED_TOKENS_MAX {
            return Err(Error::new(Code::LimitExceeded, "MERGE is too long for this many WHEN clauses"));
        }
        self.reject_if(self.is_word("RETURNING"), "RETURNING in MERGE")?;
        parts.extend(join.statements(&clauses).into_iter().map(|statement| (None, statement)));
        Ok(Statement::Compound(Box::new(Compound { is_merge: true, ..self.compound(parts, false)? })))
    }

    fn checked<T: Tree>(&self, mut tree: T) -> Result<T> {
        balance(&mut tree);
        reject_unsupported_in_statement(&mut tree, &self.calls)?;
        public_columns::drop_schema(&mut tree).map(|()| tree)
    }

    fn merge_expr(&mut self) -> Result<Expr> {
        let expr = self.parse_with(Parser::parse_expr)?;
        self.checked(expr)
    }

    fn merge_clauses(&mut self, table: &Name) -> Result<Vec<Clause>> {
        let mut clauses: Vec<Clause> = Vec::new();
        while clauses.is_empty() || self.is_word("WHEN") {
            let at = self.position();
            self.expect_word("WHEN")?;
            let is_matched = !self.take_word("NOT");
            self.expect_word("MATCHED")?;
            self.reject_if(self.is_word("BY"), "BY SOURCE or BY TARGET in MERGE")?;
            if clauses.iter().any(|clause| clause.is_matched == is_matched && clause.condition.is_none()) {
                return Err(syntax_error("this WHEN is never reached: an earlier one has no condition", self.text, at));
            }
            if clauses.len() == CLAUSES_MAX {
                return Err(Error::new(Code::LimitExceeded, format!("MERGE has at most {CLAUSES_MAX} WHEN clauses")));
            }
            let condition = if self.take_word("AND") { Some(self.merge_expr()?) } else { None };
            self.expect_word("THEN")?;
            clauses.push(Clause { is_matched, condition, action: self.merge_action(is_matched, table)? });
        }
        Ok(clauses)
    }

    fn merge_action(&mut self, is_matched: bool, table: &Name) -> Result<Action> {
        if self.take_word("DO") {
            return self.expect_word("NOTHING").map(|()| Action::Nothing);
        }
        if !is_matched {
            return self.merge_insert();
        }
        if self.take_word("DELETE") {
            return Ok(Action::Delete);
        }
        self.expect_word("UPDATE")?;
        self.expect_word("SET")?;
        let mut written = self.parse_with(|parser| parser.parse_comma_separated(Parser::parse_assignment))?;
        written.iter_mut().try_for_each(|it| reject_unsupported_in_statement(&mut it.value, &self.calls))?;
        written.iter_mut().try_for_each(|it| public_columns::drop_schema(&mut it.value))?;
        self.assignments(written, table).map(Action::Update)
    }

    fn merge_insert(&mut self) -> Result<Action> {
        self.expect_word("INSERT")?;
        if self.take_word("DEFAULT") {
            self.expect_word("VALUES")?;
            // The columns after the first get their defaults because they are omitted.
            return Ok(Action::Insert { columns: Vec::new(), overriding: false, values: vec![None] });
        }
        let columns = self.column_list()?;
        let overriding = self.take_word("OVERRIDING");
        if overriding {
            self.expect_word("SYSTEM")?;
            self.expect_word("VALUE")?;
        }
        self.expect_word("VALUES")?;
        let values = self.parse_with(|parser| {
            parser.expect_token(&Token::LParen)?;
            let values = parser.parse_comma_separated(Parser::parse_expr)?;
            parser.expect_token(&Token::RParen).map(|_| values)
        })?;
        Ok(Action::Insert {
            columns,
            overriding,
            values: self.checked(values)?.into_iter().map(none_if_default_keyword).collect(),
        })
    }
}

/// Replaces a source that is a named subquery with a reference to a WITH query, and returns that query.
fn take_source(source: &mut TableWithJoins) -> Option<(Option<TableAlias>, Statement)> {
    let name = match &source.relation {
        _ if !source.joins.is_empty() => return None,
        TableFactor::Derived { alias: Some(alias), .. } => &alias.name,
        _ => return None,
    };
    let name = fold_case(name).text;
    let written = std::mem::replace(source, parts::table(&[SOURCE], &name));
    let all = select(vec![SelectItem::Wildcard(Default::default())], vec![written], None);
    Some((Some(TableAlias { explicit: false, ..parts::alias(SOURCE) }), Statement::Query(Box::new(all))))
}

fn boolean(value: bool) -> Expr {
    literal::expression(&Value::Boolean(value))
}

fn nested(expr: Expr) -> Box<Expr> {
    Box::new(Expr::Nested(Box::new(expr)))
}

fn and(left: Expr, right: Expr) -> Expr {
    Expr::BinaryOp { left: nested(left), op: BinaryOperator::And, right: nested(right) }
}

/// `SELECT true FROM from WHERE condition`
fn rows_where(from: Vec<TableWithJoins>, condition: Expr) -> Box<Query> {
    Box::new(select(vec![SelectItem::UnnamedExpr(boolean(true))], from, Some(condition)))
}

/// Returns the condition under which `clause` applies to a row of its kind, and none of the `earlier` ones.
fn chosen(earlier: &[Clause], clause: &Clause) -> Expr {
    let own = clause.condition.clone().unwrap_or_else(|| boolean(true));
    let rivals = earlier.iter().filter(|it| it.is_matched == clause.is_matched).filter_map(|it| it.condition.clone());
    let conditions: Vec<CaseWhen> = rivals.map(|condition| CaseWhen { condition, result: boolean(false) }).collect();
    if conditions.is_empty() { own } else { case(conditions, own) }
}

fn case(conditions: Vec<CaseWhen>, otherwise: Expr) -> Expr {
    let (case_token, end_token) = (AttachedToken::empty(), AttachedToken::empty());
    Expr::Case { case_token, end_token, operand: None, conditions, else_result: Some(Box::new(otherwise)) }
}

/// The parts of a condition that decide where it can be evaluated.
#[derive(Default)]
struct Contents {
    /// Whether it does more than compare columns and constants.
    may_fail: bool,
    has_subquery: bool,
}

impl Contents {
    fn of(condition: &Expr) -> Self {
        let mut contents = Self::default();
        walk::read(condition, &mut contents).map_or(Self { may_fail: true, has_subquery: true }, |()| contents)
    }
}

impl ReadingVisitor for Contents {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.has_subquery = true;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, NotEq, Or};
        self.may_fail |= !matches!(
            expr,
            Expr::Identifier(_)
                | Expr::CompoundIdentifier(_)
                | Expr::Value(_)
                | Expr::Nested(_)
                | Expr::Case { .. }
                | Expr::InList { .. }
                | Expr::IsNull(_)
                | Expr::IsNotNull(_)
                | Expr::IsTrue(_)
                | Expr::IsNotTrue(_)
                | Expr::IsFalse(_)
                | Expr::IsNotFalse(_)
                | Expr::IsDistinctFrom(..)
                | Expr::IsNotDistinctFrom(..)
                | Expr::Between { .. }
                | Expr::UnaryOp { op: UnaryOperator::Not, .. }
                | Expr::BinaryOp { op: And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq, .. }
        );
        Ok(())
    }
}

impl Join {
    fn target(&self) -> TableWithJoins {
        parts::table(&[PUBLIC_SCHEMA, self.table.text.as_str()], &self.alias.as_ref().unwrap_or(&self.table).text)
    }

    /// Returns the queries of the conditions, and then the actions. Deletions come first and insertions last, so that a
    /// unique value which the statement frees can be used again.
    fn statements(&self, clauses: &[Clause]) -> Vec<Statement> {
        let all = |is_matched: bool, first: Expr| {
            let of_kind = clauses.iter().filter(|clause| clause.is_matched == is_matched);
            of_kind.filter_map(|clause| clause.condition.clone()).fold(first, and)
        };
        let mut statements = vec![
            Statement::Query(rows_where(vec![self.target(), self.source.clone()], all(true, self.on.clone()))),
            Statement::Query(rows_where(vec![self.source.clone()], all(false, boolean(true)))),
        ];
        let action = |(at, clause): (usize, &Clause)| self.action(&clause.action, chosen(&clauses[..at], clause));
        statements.extend(clauses.iter().enumerate().filter_map(action));
        statements.sort_by_key(|statement| match statement {
            Statement::Query(_) => 0,
            Statement::Delete(_) => 1,
            Statement::Update(_) => 2,
            _ => 3,
        });
        statements
    }

    /// The condition of an action on matched rows. It repeats those parts of ON that give the same result again.
    fn matched(&self, chosen: Expr) -> Expr {
        let mut on = self.on.clone();
        let can_repeat =
            |part: &Expr| !Contents::of(part).has_subquery && !is_volatile(&rows_where(Vec::new(), part.clone()), None);
        let parts = if Contents::of(&chosen).may_fail { conjuncts(&mut on) } else { Vec::new() };
        let fails = |part: Expr| CaseWhen { condition: Expr::IsNotTrue(nested(part)), result: boolean(false) };
        let guards: Vec<_> = parts.into_iter().map(|part| part.clone()).filter(can_repeat).map(fails).collect();
        and(self.on.clone(), if guards.is_empty() { chosen } else { case(guards, chosen) })
    }

    fn action(&self, action: &Action, chosen: Expr) -> Option<Statement> {
        let (table, alias, from) = (self.table.clone(), self.alias.clone(), vec![self.source.clone()]);
        Some(match action {
            Action::Nothing => return None,
            Action::Delete => {
                let selection = Some(self.matched(chosen));
                Statement::Delete(Delete { with: None, table, alias, using: from, selection, returning: None })
            }
            Action::Update(assignments) => {
                let (assignments, selection) = (assignments.clone(), Some(self.matched(chosen)));
                Statement::Update(Update { with: None, table, alias, assignments, from, selection, returning: None })
            }
            Action::Insert { columns, overriding, values } => {
                let absent = Expr::Exists { subquery: rows_where(vec![self.target()], self.on.clone()), negated: true };
                let item = |value: &Option<Expr>| {
                    SelectItem::UnnamedExpr(value.clone().unwrap_or_else(|| literal::expression(&Value::Null)))
                };
                let condition = match Contents::of(&chosen).may_fail {
                    true => case(vec![CaseWhen { condition: absent, result: chosen }], boolean(false)),
                    false => and(absent, chosen),
                };
                let query = select(values.iter().map(item).collect(), from, Some(condition));
                Statement::Insert(Insert {
                    table,
                    alias,
                    columns: Some(columns.clone()).filter(|columns| !columns.is_empty()),
                    source: InsertSource::Query(Box::new(query)),
                    on_conflict: OnConflict::Fail,
                    conflict_target: None,
                    conflict_index: None,
                    conflict_constraint: None,
                    default_positions: (0..values.len()).filter(|at| values[*at].is_none()).collect(),
                    overriding: *overriding,
                    returning: None,
                })
            }
        })
    }
}
