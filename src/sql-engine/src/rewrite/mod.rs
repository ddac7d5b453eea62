//! Rewrites SQL that DataFusion's planner does not accept into equivalent SQL that it does.
//!
//! The syntax tree is changed in place, after name resolution and before planning. Types are not known yet; rewrites
//! that need them are in `plan::semantics`. Function calls are rewritten in `calls`.
//!
//! | as written                                   | as planned                                   |
//! |----------------------------------------------|----------------------------------------------|
//! | `FETCH FIRST n ROWS ONLY`                    | `LIMIT n`                                    |
//! | `a LIKE p ESCAPE e`                          | `a LIKE like_pattern(p, e)`                  |
//! | `(a, b) = (c, d)`, `<`, IN a list of rows    | comparisons joined by AND and OR             |
//! | `(a, b) IN (subquery)`, with ANY, ALL        | EXISTS, in a CASE that can also give NULL     |
//! | `(a, b) = (subquery)`                        | a subquery that compares them                |
//! | `(a, b) IS NULL`, `IS NOT NULL`              | the same test of each value                   |
//! | `a < ANY (ARRAY[b, c])`, `a LIKE ANY (...)`  | `a < b OR a < c`                             |
//! | `ROLLUP ((a, b), c)`, `GROUPING SETS (CUBE (a, b))` | GROUPING SETS of columns              |
//! | `CAST(a AS type)`, `(a - b)`                 | `as_written(CAST(a AS type), 'type')`, `as_written((a - b), '()')` |
//! | `INTERVAL '1-2' YEAR TO MONTH` and the like  | `INTERVAL '14 months 0 days 0.000000 seconds'` |
//! | `FROM b, LATERAL (...) AS c JOIN d ON ...`    | `FROM b CROSS JOIN LATERAL (...) AS c JOIN d ON ...` |
//! | `a IS NOT DISTINCT FROM 'text'`              | `a <=> 'text'`                               |
//! | `ARRAY[a, b]`                                | `make_array(a, b)`                           |
//! | `a COLLATE "C"`                              | `a`                                          |
//! | `1e3`, `U&'\0061'`                           | an exact decimal, a plain string              |

mod array_casts;
mod arrays;
mod calls;
mod catalog_casts;
mod composed_calls;
mod frame_offsets;
mod grouping;
pub mod interpreted;
mod interval;
mod jsonb;
mod lateral;
pub mod long_chains;
mod named_casts;
mod newlines;
mod numeric_casts;
mod patterns;
mod quantified;
mod rows;
mod session;
pub mod shared_queries;
mod similar_substring;
mod time_precision;
mod typed;
pub mod untyped;
pub mod volatile;

pub use calls::is_rewritten_aggregate;
use model::{Code, Error, Result};
use postgres::session::ClientSession;
pub use rows::ExprCopyBudget;
use sql_cluster::Schema;
use sql_syntax::collation::check_collation;
use sql_syntax::parameter::{ParameterType, Parameters};
use sql_syntax::walk;
use sql_syntax::{fold_case, parts};
use sqlparser::ast::{
    self, BinaryOperator, Expr, Fetch, Function, FunctionArg, FunctionArgExpr, FunctionArgumentList, FunctionArguments,
    Ident, LimitClause, ObjectName, Query, Select, SelectItem, SetExpr, TableFactor, UnaryOperator, Value,
};
use std::collections::HashMap;
use zones::TimeZone;

/// Rewrites a query in place. `parameters` has the placeholders of a plan that will be cached.
///
/// Errors: `Unsupported` for SQL that cannot be rewritten, `InvalidStatement` for rows of different lengths.
pub fn rewrite_query(
    query: &mut Query,
    schema: &dyn Schema,
    parameters: Option<&Parameters>,
    evaluate: Evaluate<'_>,
) -> Result<()> {
    let client = schema.client_session().map(AsRef::as_ref);
    let sets_variables = client.is_some() && session::sets_variables(query)?;
    if !schema.supports_jsonb() {
        sql_syntax::jsonb::spell_as_json(query)?;
    }
    numeric_casts::limit_precisions(query)?;
    array_casts::rewrite_array_casts(query)?;
    named_casts::rewrite_as_calls(query, schema)?;
    if !schema.supports_format_14() {
        walk::read(&*query, &mut sql_syntax::jsonpath::BeforeFormat14)?;
    }
    if schema.has_postgres_types() {
        numeric_casts::rewrite(query, parameters)?;
    }
    walk::change(
        query,
        &mut QueryRewriter {
            name_count: 0,
            evaluate,
            client,
            schema,
            sets_variables,
            trigger_depth: schema.trigger_depth(),
            zone: schema.time_zone(),
            now_us: schema.now_us(),
            time_placeholder: parameters.and_then(|it| it.time_placeholder(ParameterType::StatementTime)),
            client_time_placeholder: parameters.and_then(|it| it.time_placeholder(ParameterType::ClientStatementTime)),
            copies: ExprCopyBudget::new(),
            first_casts: HashMap::new(),
        },
    )?;
    if !schema.has_old_rules() {
        rows::construct_computed_rows(query)?;
    }
    arrays::rewrite_as_calls(query)
}

/// Runs a query of one constant text, and returns it; None for NULL.
pub type Evaluate<'a> = &'a dyn Fn(&Query) -> Result<Option<String>>;

struct QueryRewriter<'s> {
    evaluate: Evaluate<'s>,
    client: Option<&'s ClientSession>,
    schema: &'s dyn Schema,
    /// Whether the query calls `set_config`.
    sets_variables: bool,
    trigger_depth: usize,
    zone: TimeZone,
    /// The number of names generated so far.
    name_count: usize,
    /// The statement's time, in microseconds since 1970-01-01 UTC.
    now_us: i64,
    time_placeholder: Option<String>,
    client_time_placeholder: Option<String>,
    copies: ExprCopyBudget,
    /// The type of the first cast of each literal. Casts of the same literal to other types are wrapped in
    /// `as_written`.
    first_casts: HashMap<String, String>,
}

impl walk::RewritingVisitor for QueryRewriter<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        if let Some(fetch) = query.fetch.take() {
            query.limit_clause = Some(limit_of(fetch, query.limit_clause.take())?);
        }
        typed::unify_values_types(&mut query.body);
        let defined = query.with.iter_mut().flat_map(|with| &mut with.cte_tables);
        defined.for_each(|cte| hide_groups(&mut cte.query));
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        lateral::merge_join_chain(&mut select.from);
        if let ast::GroupByExpr::Expressions(groups, _) = &mut select.group_by {
            let is_grouped = !groups.is_empty();
            // Flatten `(a, b)` into two grouping keys, and `()` into none. Remove `GROUPING SETS (())` too:
            // DataFusion's plan serialization loses a set if no set has a key, and the storages would return no rows.
            let flatten = |group| match group {
                Expr::Tuple(items) => items,
                Expr::GroupingSets(sets) if matches!(&sets[..], [set] if set.is_empty()) => Vec::new(),
                group => vec![group],
            };
            *groups = std::mem::take(groups).into_iter().flat_map(flatten).collect();
            if is_grouped && groups.is_empty() {
                // All rows form one group, even without an aggregate in the select list.
                let any = binary(call("count", vec![literal_one()]), BinaryOperator::GtEq, zero());
                select.having = Some(match select.having.take() {
                    Some(having) => binary(Expr::Nested(Box::new(having)), BinaryOperator::And, any),
                    None => any,
                });
            }
        }
        Ok(())
    }

    fn enter_value(&mut self, value: &mut ast::ValueWithSpan) -> Result<()> {
        if let Value::UnicodeStringLiteral(text) | Value::NationalStringLiteral(text) = &mut value.value {
            value.value = Value::SingleQuotedString(std::mem::take(text));
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        match factor {
            TableFactor::Derived { alias: Some(alias), .. } if alias.name.value == GROUPED => {}
            TableFactor::Derived { subquery, .. } => hide_groups(subquery),
            // The planner names the columns after the arrays, which may be equal.
            TableFactor::UNNEST { array_exprs, .. } => {
                for (at, array) in array_exprs.iter_mut().enumerate().skip(1) {
                    *array = call("as_written", vec![std::mem::replace(array, null()), text(&at.to_string())]);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        frame_offsets::replace_with_literals(expr, self.evaluate, self.time_placeholder.is_some())?;
        catalog_casts::rewrite_as_call(expr);
        jsonb::rewrite_path_cast(expr);
        typed::cast_literal_compared_with_uuids(expr);
        typed::rename_regex_substring_call(expr);
        if !self.schema.has_old_rules() {
            typed::subscripts_to_slices(expr);
        }
        typed::slice_last_dimension(expr);
        typed::keep_spaces_of_printed_literals(expr);
        if self.schema.supports_format_17() {
            arrays::quote_escaped_elements(expr);
        }
        quantified::expand_array_literal(expr)
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::AtTimeZone { time_zone, .. } = expr {
            self.check_arguments_known("timezone", std::slice::from_ref(&**time_zone))?;
        }
        self.rewrite_pattern(expr);
        let digits = time_precision::take_precision(expr);
        if let Some(other) = typed::rewrite_expr(expr) {
            *expr = other;
        } else if let Some(other) = self.expression(expr)? {
            *expr = other;
        }
        if let Some(digits) = digits {
            *expr = time_precision::round_to_precision(std::mem::replace(expr, null()), digits);
        }
        self.cast_to_client_type(expr);
        hide_row_number(expr);
        Ok(())
    }
}

impl QueryRewriter<'_> {
    fn expression(&mut self, expr: &mut Expr) -> Result<Option<Expr>> {
        Ok(match expr {
            Expr::Like { any: true, .. } | Expr::ILike { any: true, .. } => self.expand_like_list(expr)?,
            Expr::Like { pattern, .. } | Expr::ILike { pattern, .. } if all_of(pattern).is_some() => {
                self.expand_like_list(expr)?
            }
            Expr::Like { pattern, escape_char, .. } | Expr::ILike { pattern, escape_char, .. } => {
                if let Some(escape) = escape_char.take() {
                    let inner = std::mem::replace(&mut **pattern, null());
                    **pattern = call("like_pattern", vec![inner, Expr::Value(escape)]);
                }
                None
            }
            Expr::Substring { expr: value, substring_from: Some(from), substring_for: Some(escape), .. }
                if is_text_literal(from) =>
            {
                self.require_format_14("SUBSTRING with a pattern and an escape")?;
                Some(similar_substring::rewrite(value, from, escape)?)
            }
            Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, .. } if is_long_plain_list(right) => {
                array_items(right).map(|list| Expr::InList { expr: left.clone(), list: list.to_vec(), negated: false })
            }
            Expr::AllOp { left, compare_op: BinaryOperator::NotEq, right } if is_long_plain_list(right) => {
                array_items(right).map(|list| Expr::InList { expr: left.clone(), list: list.to_vec(), negated: true })
            }
            Expr::AnyOp { left, compare_op, right, .. } => match array_items(right) {
                Some(list) => {
                    self.copies.take(&**left, list.len())?;
                    let compare = |item: &Expr| self.compare_with_item(left, compare_op, item);
                    Some(chain_conditions(list.iter().map(compare), BinaryOperator::Or, false))
                }
                None => match self.rewrite_row_any(left, compare_op, right)? {
                    None => self.compare_with_elements(left, compare_op, right, quantified::Quantifier::Any)?,
                    of_rows => of_rows,
                },
            },
            Expr::AllOp { left, compare_op, right } => match array_items(right) {
                Some(list) => {
                    self.copies.take(&**left, list.len())?;
                    let compare = |item: &Expr| self.compare_with_item(left, compare_op, item);
                    Some(chain_conditions(list.iter().map(compare), BinaryOperator::And, true))
                }
                None => match self.rewrite_row_all(left, compare_op, right)? {
                    None => self.compare_with_elements(left, compare_op, right, quantified::Quantifier::All)?,
                    of_rows => of_rows,
                },
            },
            Expr::BinaryOp { op, .. } if is_unsupported_operator(op) => {
                return Err(Error::new(Code::Unsupported, format!("operator {op} is not supported")));
            }
            Expr::BinaryOp { left, op, right } => self.rewrite_row_comparison(left, op, right)?,
            Expr::Between { expr: row, negated, low, high } => self.rewrite_row_between(row, low, high, *negated)?,
            Expr::InList { expr: row, list, negated } => {
                rows::rewrite_row_in_list(row, list, *negated, &mut self.copies)?
            }
            Expr::InSubquery { expr: row, subquery, negated } => {
                self.rewrite_row_in_subquery(row, subquery, *negated)?
            }
            // The planner lets us type a string literal only as the operand of an operator.
            Expr::IsDistinctFrom(a, b) | Expr::IsNotDistinctFrom(a, b) if is_text_literal(a) != is_text_literal(b) => {
                let same = binary(a.as_ref().clone(), BinaryOperator::Spaceship, b.as_ref().clone());
                Some(negated_if(matches!(expr, Expr::IsDistinctFrom(..)), same))
            }
            Expr::IsNull(row) => rows::apply_test_to_row_fields(row, Expr::IsNull),
            Expr::IsNotNull(row) => rows::apply_test_to_row_fields(row, Expr::IsNotNull),
            Expr::SimilarTo { negated, expr, pattern, escape_char } => {
                Some(similar_to_match(expr, pattern, escape_char.take().map(Expr::Value), *negated))
            }
            Expr::Value(value) => match &value.value {
                Value::Number(digits, _) if digits.contains(['e', 'E']) || digits.len() > EXACT_DIGITS_MAX => {
                    sql_syntax::literal::constant_value(expr).transpose()?.map(|value| exact(&value))
                }
                _ => None,
            },
            Expr::Interval(interval) => {
                interval::normalize(interval)?;
                None
            }
            Expr::Collate { expr: inner, collation } => {
                check_collation(collation)?;
                Some(inner.as_ref().clone())
            }
            Expr::Rollup(_) | Expr::Cube(_) | Expr::GroupingSets(_) if grouping::needs_expansion(expr) => {
                grouping::expand_to_sets(expr)?;
                None
            }
            Expr::GroupingSets(sets) if sets.len() > 1 && sets.iter().all(Vec::is_empty) => {
                let message = "GROUPING SETS with only empty sets are not supported";
                return Err(Error::new(Code::Unsupported, message));
            }
            Expr::IsNormalized { .. } => return Err(Error::new(Code::Unsupported, "IS NORMALIZED is not supported")),
            Expr::Function(function) => self.compose_or_rewrite_call(function)?,
            Expr::Cast { .. } | Expr::TypedString(_) => self.cast_named(expr),
            Expr::Nested(inner) if is_arithmetic(inner) => {
                let parentheses = text("()");
                Some(call("as_written", vec![expr.clone(), parentheses]))
            }
            _ => None,
        })
    }
}

/// Writes SIMILAR TO as the match of a regular expression.
fn similar_to_match(value: &Expr, pattern: &Expr, escape: Option<Expr>, negated: bool) -> Expr {
    let pattern = call("similar_pattern", vec![pattern.clone(), escape.unwrap_or_else(|| text("\\"))]);
    let op = if negated { BinaryOperator::PGRegexNotMatch } else { BinaryOperator::PGRegexMatch };
    Expr::Nested(Box::new(binary(value.clone(), op, pattern)))
}

impl QueryRewriter<'_> {
    /// Errors: `Unsupported` where an instance of an earlier build may have to plan or evaluate `what`.
    fn require_format_14(&self, what: &str) -> Result<()> {
        if self.schema.is_for_stored_expression() {
            return Err(Error::new(Code::Unsupported, format!("{what} is supported only in queries")));
        }
        if !self.schema.supports_format_14() {
            let error = Error::new(Code::Unsupported, format!("{what} needs cluster format 14"));
            return Err(error.with_hint("upgrade all instances"));
        }
        Ok(())
    }

    /// Gives a CAST a distinct name, since the planner names it after its operand. A literal is not wrapped for the
    /// first type that it is cast to, so that the planner sees a constant where it requires one.
    fn cast_named(&mut self, cast: &Expr) -> Option<Expr> {
        let (literal, ty) = match cast {
            Expr::Cast { expr, data_type, .. } => match &**expr {
                Expr::Value(literal) => (Some(literal), data_type.to_string()),
                _ => (None, data_type.to_string()),
            },
            Expr::TypedString(typed) => (Some(&typed.value), typed.data_type.to_string()),
            _ => return None,
        };
        let first = literal.map(|literal| &*self.first_casts.entry(literal.to_string()).or_insert_with(|| ty.clone()));
        (first != Some(&ty)).then(|| call("as_written", vec![cast.clone(), text(&ty)]))
    }
}

/// Whether the parser accepts the operator but DataFusion does not implement it.
fn is_unsupported_operator(op: &BinaryOperator) -> bool {
    use BinaryOperator as O;
    matches!(op, O::PGStartsWith | O::Spaceship | O::PGCustomBinaryOperator(_))
}

/// The maximum digits of a decimal. DataFusion supports longer ones, but results cannot hold them.
const EXACT_DIGITS_MAX: usize = 38;

impl QueryRewriter<'_> {
    /// Expands `a LIKE ANY (ARRAY[p, q])` with OR, and `a LIKE ALL (...)` with AND. The parser reads ALL as a function.
    fn expand_like_list(&mut self, expr: &Expr) -> Result<Option<Expr>> {
        let (Expr::Like { any, expr: value, pattern, .. } | Expr::ILike { any, expr: value, pattern, .. }) = expr
        else {
            return Ok(None);
        };
        let all = all_of(pattern);
        if !any && all.is_none() {
            return Ok(None);
        }
        let Some(patterns) = array_items(all.unwrap_or(pattern)) else {
            return self.like_with_elements(expr).map(Some);
        };
        self.copies.take(&**value, patterns.len())?;
        let mut each = Vec::with_capacity(patterns.len());
        let mut template = expr.clone();
        if let Expr::Like { pattern, .. } | Expr::ILike { pattern, .. } = &mut template {
            **pattern = null();
        }
        for one in patterns {
            let mut like = template.clone();
            if let Expr::Like { any, pattern, .. } | Expr::ILike { any, pattern, .. } = &mut like {
                *any = false;
                **pattern = one.clone();
            }
            let other = self.expression(&mut like)?;
            each.push(other.unwrap_or(like));
        }
        let op = if all.is_some() { BinaryOperator::And } else { BinaryOperator::Or };
        Ok(Some(chain_conditions(each.into_iter(), op, all.is_some())))
    }
}

/// Returns the argument of `ALL (...)`.
fn all_of(expr: &Expr) -> Option<&Expr> {
    let Expr::Function(Function { name, args: FunctionArguments::List(list), .. }) = expr else { return None };
    match &list.args[..] {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(arg))] if name.to_string().eq_ignore_ascii_case("all") => Some(arg),
        _ => None,
    }
}

/// Whether parentheses around the expression can matter. The planner gives `a - (b - c)` and `a - b - c` the same name.
fn is_arithmetic(expr: &Expr) -> bool {
    use BinaryOperator as O;
    matches!(expr, Expr::BinaryOp { op: O::Plus | O::Minus | O::Multiply | O::Divide | O::Modulo, .. })
}

/// Whether the expression is a string literal.
fn is_text_literal(expr: &Expr) -> bool {
    matches!(sql_syntax::literal::constant_value(expr), Some(Ok(model::Value::Text(_))))
}

fn null() -> Expr {
    Expr::Value(Value::Null.into())
}

pub fn boolean(value: bool) -> Expr {
    Expr::Value(Value::Boolean(value).into())
}

pub fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

pub fn negated_if(negated: bool, expr: Expr) -> Expr {
    match negated {
        true => Expr::UnaryOp { op: UnaryOperator::Not, expr: Box::new(Expr::Nested(Box::new(expr))) },
        false => expr,
    }
}

/// Chains the conditions with `op`; returns `empty` if there are none.
pub fn chain_conditions(conditions: impl Iterator<Item = Expr>, op: BinaryOperator, empty: bool) -> Expr {
    let mut level: Vec<Expr> = conditions.map(|condition| Expr::Nested(Box::new(condition))).collect();
    // The tree is balanced, because the time to plan a chain is quadratic in its depth.
    while level.len() > 1 {
        let mut rest = level.into_iter();
        let pair = || rest.next().map(|left| rest.next().into_iter().fold(left, |a, b| binary(a, op.clone(), b)));
        level = std::iter::from_fn(pair).collect();
    }
    Expr::Nested(Box::new(level.pop().unwrap_or_else(|| boolean(empty))))
}

pub fn call(name: &str, args: Vec<Expr>) -> Expr {
    let args = args.into_iter().map(|arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg))).collect();
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() }),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

fn limit_of(fetch: Fetch, limit: Option<LimitClause>) -> Result<LimitClause> {
    if fetch.percent {
        return Err(Error::new(Code::Unsupported, "FETCH ... PERCENT is not supported"));
    }
    let limit_count = Some(fetch.quantity.unwrap_or_else(literal_one));
    match limit {
        None => Ok(LimitClause::LimitOffset { limit: limit_count, offset: None, limit_by: Vec::new() }),
        Some(LimitClause::LimitOffset { limit: None, offset, limit_by }) => {
            Ok(LimitClause::LimitOffset { limit: limit_count, offset, limit_by })
        }
        Some(_) => Err(Error::new(Code::InvalidStatement, "a query cannot have both LIMIT and FETCH")),
    }
}

/// The alias of a query with GROUP BY and ORDER BY after `hide_groups` has wrapped it in an outer SELECT.
const GROUPED: &str = "__grouped";

/// Wraps the columns of a grouped derived table, so that the planner infers no dependencies from its keys.
fn hide_groups(query: &mut Query) {
    let mut is_sorted = query.order_by.is_some();
    let mut body = &mut *query.body;
    while let SetExpr::Query(inner) = body {
        is_sorted |= inner.order_by.is_some();
        body = &mut *inner.body;
    }
    while let SetExpr::SetOperation { left, .. } = body {
        (body, is_sorted) = (&mut **left, false);
    }
    let select = match body {
        SetExpr::Select(select) => select,
        SetExpr::Query(operand) => return hide_groups(operand),
        _ => return,
    };
    if matches!(&select.group_by, ast::GroupByExpr::Expressions(groups, _) if groups.is_empty()) {
        return;
    }
    if !is_sorted {
        return select.projection.iter_mut().for_each(hide_column);
    }
    // ORDER BY needs the original columns, so apply `hide_column` in an enclosing SELECT instead.
    let outside = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(parts::column(GROUPED, &alias.value)),
        SelectItem::UnnamedExpr(Expr::CompoundIdentifier(names)) => Some(parts::column(GROUPED, &names.last()?.value)),
        _ => None,
    };
    let mut items: Vec<_> = select.projection.iter().filter_map(outside).map(SelectItem::UnnamedExpr).collect();
    items.iter_mut().for_each(hide_column);
    let inner = parts::derived_table(query.clone(), parts::alias(GROUPED));
    *query = parts::select(items, vec![parts::without_joins(inner)], None);
}

/// Wraps `row_number` in an identity function. Otherwise the planner treats it as a unique key and infers false
/// functional dependencies: see `hide_column`.
fn hide_row_number(expr: &mut Expr) {
    if let Expr::Function(function) = expr
        && let Some(name) = function.name.0.last().and_then(|part| part.as_ident())
        && function.over.is_some()
        && fold_case(name).text == "row_number"
    {
        *expr = call("as_written", vec![std::mem::replace(expr, null()), text("()")]);
    }
}

/// Wraps a select item in a call. The planner assumes that the grouping keys of a derived table determine its other
/// columns, and adds those to an outer GROUP BY. That is wrong for a LATERAL table and for grouping sets.
fn hide_column(item: &mut SelectItem) {
    let (expr, alias) = match &*item {
        SelectItem::ExprWithAlias { expr, alias } => (expr.clone(), alias.clone()),
        SelectItem::UnnamedExpr(expr @ Expr::CompoundIdentifier(names)) => match names.last() {
            Some(name) => (expr.clone(), name.clone()),
            None => return,
        },
        SelectItem::UnnamedExpr(expr @ Expr::Identifier(name)) => (expr.clone(), name.clone()),
        _ => return,
    };
    *item = SelectItem::ExprWithAlias { expr: call("as_written", vec![expr, text("()")]), alias };
}

/// Returns the items of an `ARRAY[...]` constructor.
fn array_items(expr: &Expr) -> Option<&[Expr]> {
    match expr {
        Expr::Nested(inner) => array_items(inner),
        Expr::Array(array) => Some(&array.elem),
        _ => None,
    }
}

/// Whether an expression is an array of many integers or strings, which is planned much faster as an IN list. With
/// other numbers, IN would compare a REAL differently.
fn is_long_plain_list(expr: &Expr) -> bool {
    const ITEMS_MIN: usize = 16;
    let is_plain = |item: &Expr| {
        use model::Value::{Integer, Null, Text};
        matches!(sql_syntax::literal::constant_value(item), Some(Ok(Integer(_) | Text(_) | Null)))
    };
    array_items(expr).is_some_and(|items| items.len() >= ITEMS_MIN && items.iter().all(is_plain))
}

fn zero() -> Expr {
    Expr::Value(Value::Number("0".into(), false).into())
}

pub fn literal_one() -> Expr {
    Expr::Value(Value::Number("1".into(), false).into())
}

pub fn text(text: &str) -> Expr {
    Expr::Value(Value::SingleQuotedString(text.to_owned()).into())
}

/// Returns a number as a literal expression. An integer becomes a decimal.
fn exact(value: &model::Value) -> Expr {
    match value {
        model::Value::Integer(integer) => {
            sql_syntax::literal::expression(&model::Value::Decimal(model::Decimal::from(*integer)))
        }
        value => sql_syntax::literal::expression(value),
    }
}
