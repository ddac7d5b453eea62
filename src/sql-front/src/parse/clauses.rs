//! Rejects clauses that the parser accepts but picodata does not implement, so that none is silently ignored.
//!
//! Nodes are destructured field by field, so a clause added by a new parser version causes a compile error here.

use crate::names::{Relation, unknown_schema};
use crate::parse::cast_names::cast_of_call;
use crate::parse::name_scope::{NameScope, unknown_database};
use crate::parse::query_names;
use crate::parse::tokens::fetch_counts;
use model::namespace::{CATALOG_SCHEMA, stored_name};
use model::{Code, ColumnType, Error, Result, Value, text};
use sql_syntax::array_assignment::part_and_value;
use sql_syntax::call::naming_part;
use sql_syntax::functions;
use sql_syntax::literal;
use sql_syntax::locks::misplaced_lock_error;
use sql_syntax::operators::replace_named_operator;
use sql_syntax::parts::quoted;
use sql_syntax::types::column_type;
use sql_syntax::variadic::{list_steps_of_path, variadic_array};
use sql_syntax::walk;
use sql_syntax::{PUBLIC_SCHEMA, fold_case};
use sqlparser::ast::{
    AccessExpr, CeilFloorKind, DataType, DateTimeField, Expr, Function, FunctionArgumentClause, FunctionArguments,
    GroupByExpr, LimitClause, ObjectName, ObjectNamePart, OrderBy, OrderByKind, Query, Select, SelectFlavor,
    SelectItem, SetExpr, SetQuantifier, TableAlias, TableFactor, With,
};
use sqlparser::tokenizer::{Location, Token, TokenWithSpan};
use std::collections::BTreeSet;

/// Tells which calls of a text may be those of user-defined functions.
#[derive(Clone)]
pub struct CallScope<'a> {
    /// Whether this is stored SQL and not user input, so that it may call the engine's internal functions.
    is_stored: bool,
    /// Where the user has written a call without a schema.
    unqualified_at: BTreeSet<Location>,
    /// The names of built-in functions that mean user-defined ones there: see `parse::shadowing`.
    pub shadowed: BTreeSet<String>,
    /// The WITH queries before a MERGE, whose parts are resolved one by one.
    pub outer_ctes: Vec<String>,
    /// None if the text is parsed without the catalog.
    pub names: Option<&'a NameScope<'a>>,
}

impl<'a> CallScope<'a> {
    /// `tokens` must still have their `pg_catalog.`.
    pub fn new(
        tokens: &[TokenWithSpan],
        is_stored: bool,
        shadowed: &BTreeSet<String>,
        names: Option<&'a NameScope<'a>>,
    ) -> Self {
        let calls = tokens.windows(3).filter(|it| {
            matches!((&it[1].token, &it[2].token), (Token::Word(_), Token::LParen)) && it[0].token != Token::Period
        });
        Self {
            is_stored,
            unqualified_at: calls.map(|it| it[1].span.start).collect(),
            shadowed: shadowed.clone(),
            outer_ctes: Vec::new(),
            names,
        }
    }

    fn resolve_names(&self, tree: &mut impl walk::Tree) -> Result<()> {
        self.names.map_or(Ok(()), |names| query_names::resolve(tree, names, &self.unqualified_at, &self.outer_ctes))
    }

    /// Returns the name and the CAST of a call such as `date(x)`, if a function of another user must not get it.
    pub(super) fn contested_cast(&self, expr: &Expr) -> Option<(String, Expr)> {
        if self.shadowed.is_empty() || !matches!(expr, Expr::Function(call) if call.name.0.len() == 1) {
            return None;
        }
        cast_of_call(expr, |name| self.shadowed.contains(&stored_name(CATALOG_SCHEMA, name)))
    }

    /// Errors: `NoSuchFunction` if another user's function would get a call that was written with `pg_catalog`.
    pub(super) fn reject_contested(&self, name: &ObjectName) -> Result<()> {
        if let [ObjectNamePart::Identifier(word)] = &name.0[..]
            && !self.shadowed.is_empty()
            && !self.is_unqualified(word.span.start)
            && let Some(name) = self.shadowed.get(&stored_name(CATALOG_SCHEMA, &fold_case(word).text))
        {
            let error = Error::new(Code::NoSuchFunction, format!("function {name} does not exist"));
            return Err(error.with_hint("call another user's function with the name of its own schema"));
        }
        Ok(())
    }

    pub(super) fn is_unqualified(&self, at: Location) -> bool {
        self.unqualified_at.contains(&at)
    }

    pub(super) fn qualify_if_shadowed(&self, name: &mut ObjectName) {
        if let [ObjectNamePart::Identifier(word)] = &name.0[..]
            && self.unqualified_at.contains(&word.span.start)
            && self.shadowed.contains(&fold_case(word).text)
        {
            name.0.insert(0, ObjectNamePart::Identifier(quoted(PUBLIC_SCHEMA)));
        }
    }
}

/// Rejects unsupported clauses, qualifies calls of functions that are not built in with the schema name, and puts the
/// catalog's names into the tree.
///
/// Errors: `Unsupported`.
pub fn reject_unsupported(tree: &mut impl walk::Tree, calls: &CallScope) -> Result<()> {
    walk::change(tree, &mut Clauses { calls, allows_locks: false })?;
    calls.resolve_names(tree)
}

/// Like `reject_unsupported`, for a statement that is executed and so may have locking clauses.
pub fn reject_unsupported_in_statement(tree: &mut impl walk::Tree, calls: &CallScope) -> Result<()> {
    walk::change(tree, &mut Clauses { calls, allows_locks: true })?;
    calls.resolve_names(tree)
}

struct Clauses<'a> {
    calls: &'a CallScope<'a>,
    allows_locks: bool,
}

fn refuse(written: bool, what: &str) -> Result<()> {
    if written { Err(Error::new(Code::Unsupported, format!("{what} is not supported"))) } else { Ok(()) }
}

/// Writes the count of `LIMIT '5'` as a number. Drivers that put parameters into the text quote them all.
///
/// Errors: `WrongType` for a string that is not an integer.
fn unquote_count(count: &mut Expr) -> Result<()> {
    if matches!(count, Expr::Value(_))
        && let Some(Ok(Value::Text(digits))) = literal::constant_value(count)
    {
        *count = literal::expression(&text::read(&digits, ColumnType::BigInt)?);
    }
    Ok(())
}

/// A valid `TABLE name` has become a SELECT before parsing. In any other, the parser skips the tokens after the name.
///
/// Errors: `Syntax` for those; `Unsupported` for BY NAME, unless a view was stored with it.
fn check_set_operations(body: &SetExpr, is_stored: bool) -> Result<()> {
    let mut operands = vec![body];
    while let Some(operand) = operands.pop() {
        match operand {
            SetExpr::SetOperation { left, right, op, set_quantifier } => {
                let is_by_position =
                    matches!(set_quantifier, SetQuantifier::None | SetQuantifier::All | SetQuantifier::Distinct);
                refuse(!is_by_position && !is_stored, &format!("{op} BY NAME"))?;
                operands.extend([&**left, &**right]);
            }
            SetExpr::Table(_) => {
                let error = Error::new(Code::Syntax, format!("unexpected words around {operand}"));
                return Err(error.with_hint("for an alias or a condition, write SELECT * FROM"));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Rejects the expressions of other dialects. The planner would report them as syntax trees, and the rewrite of a call
/// would drop its clauses.
fn reject_foreign_expression(expr: &Expr) -> Result<()> {
    match expr {
        Expr::RLike { .. } => refuse(true, "RLIKE or REGEXP").map_err(|error| error.with_hint("use the operator ~")),
        Expr::Convert { .. } => refuse(true, "CONVERT").map_err(|error| error.with_hint("use CAST or convert_to")),
        Expr::MemberOf(_) => refuse(true, "MEMBER OF"),
        Expr::InUnnest { .. } => refuse(true, "IN UNNEST"),
        Expr::Prefixed { .. } => {
            refuse(part_and_value(expr).is_none() && variadic_array(expr).is_none(), "a character set before a string")
        }
        Expr::Cast { format, .. } => refuse(format.is_some(), "FORMAT in a cast"),
        Expr::Ceil { field, .. } | Expr::Floor { field, .. } => {
            refuse(*field != CeilFloorKind::DateTimeField(DateTimeField::NoDateTime), "CEIL or FLOOR with a unit")
        }
        Expr::Function(Function { args: FunctionArguments::List(list), .. }) => {
            let other = list.clauses.iter().find(|clause| !matches!(clause, FunctionArgumentClause::OrderBy(_)));
            other.map_or(Ok(()), |clause| refuse(true, &format!("{clause} in a call")))
        }
        _ => Ok(()),
    }
}

impl walk::RewritingVisitor for Clauses<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        fetch_counts::restore_count(query);
        let Query {
            with,
            body,
            order_by,
            limit_clause,
            fetch,
            locks,
            for_clause,
            settings,
            format_clause,
            pipe_operators,
        } = query;
        if let Some(clause) = locks.first().filter(|_| !self.allows_locks) {
            return Err(misplaced_lock_error(clause));
        }
        check_set_operations(body, self.calls.is_stored)?;
        refuse(for_clause.is_some(), "FOR XML or FOR JSON")?;
        refuse(settings.is_some() || format_clause.is_some(), "SETTINGS or FORMAT after a query")?;
        refuse(!pipe_operators.is_empty(), "the operator |>")?;
        if let Some(OrderBy { kind, interpolate }) = order_by {
            refuse(interpolate.is_some(), "INTERPOLATE")?;
            match kind {
                OrderByKind::All(_) => refuse(true, "ORDER BY ALL")?,
                OrderByKind::Expressions(sorts) => {
                    refuse(sorts.iter().any(|sort| sort.with_fill.is_some()), "WITH FILL")?;
                }
            }
        }
        if let Some(LimitClause::LimitOffset { limit, offset, limit_by }) = limit_clause {
            refuse(!limit_by.is_empty(), "LIMIT BY")?;
            limit.iter_mut().chain(offset.as_mut().map(|offset| &mut offset.value)).try_for_each(unquote_count)?;
        }
        fetch.iter_mut().flat_map(|fetch| &mut fetch.quantity).try_for_each(unquote_count)?;
        if let Some(With { with_token: _, recursive: _, cte_tables }) = with {
            cte_tables.iter().try_for_each(|cte| {
                refuse(cte.from.is_some(), "FROM after a WITH query")?;
                alias(Some(&cte.alias))
            })?;
        }
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = &*item
                && let Some((name, _)) = self.calls.contested_cast(naming_part(expr))
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(&name) };
            }
        }
        let Select {
            select_token: _,
            // Optimizer hints cannot change the result, so they are accepted and ignored.
            optimizer_hints: _,
            distinct: _,
            select_modifiers,
            top,
            top_before_distinct: _,
            projection: _,
            exclude,
            into,
            from: _,
            lateral_views,
            prewhere,
            selection: _,
            connect_by,
            group_by,
            cluster_by,
            distribute_by,
            sort_by,
            having: _,
            named_window: _,
            qualify: _,
            window_before_qualify: _,
            value_table_mode,
            flavor,
        } = select;
        refuse(select_modifiers.is_some() || value_table_mode.is_some(), "a modifier of SELECT")?;
        refuse(top.is_some(), "TOP")?;
        refuse(exclude.is_some(), "EXCLUDE")?;
        refuse(into.is_some(), "SELECT INTO within another statement")?;
        refuse(!lateral_views.is_empty(), "LATERAL VIEW")?;
        refuse(prewhere.is_some(), "PREWHERE")?;
        refuse(!connect_by.is_empty(), "CONNECT BY")?;
        let is_placed = !cluster_by.is_empty() || !distribute_by.is_empty() || !sort_by.is_empty();
        refuse(is_placed, "CLUSTER BY, DISTRIBUTE BY or SORT BY")?;
        refuse(*flavor != SelectFlavor::Standard, "FROM before SELECT")?;
        match group_by {
            GroupByExpr::All(_) => refuse(true, "GROUP BY ALL"),
            GroupByExpr::Expressions(_, modifiers) => refuse(!modifiers.is_empty(), "WITH after GROUP BY"),
        }
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some((_, cast)) = self.calls.contested_cast(expr) {
            *expr = cast;
        }
        if let Expr::Function(function) = expr {
            self.calls.reject_contested(&function.name)?;
            self.calls.qualify_if_shadowed(&mut function.name);
            list_steps_of_path(function);
        }
        if !self.calls.is_stored {
            reject_foreign_expression(expr)?;
        }
        replace_named_operator(expr);
        match expr {
            // The parser reads `public.f(x)[1]` as a field of `public`.
            Expr::CompoundFieldAccess { root, access_chain } => {
                if let (Expr::Identifier(schema), [AccessExpr::Dot(Expr::Function(function)), _, ..]) =
                    (&**root, &mut access_chain[..])
                {
                    function.name.0.insert(0, ObjectNamePart::Identifier(schema.clone()));
                    if let AccessExpr::Dot(call) = access_chain.remove(0) {
                        **root = call;
                    }
                }
                // Apart from the schema-qualified call above, only a field name may follow a dot.
                refuse(
                    access_chain.iter().any(|part| matches!(part, AccessExpr::Dot(Expr::Function(_)))),
                    "a call after a dot",
                )
            }
            // The parser accepts any words and strings as type modifiers, and prints them without their quotes.
            Expr::Cast { data_type: DataType::Custom(name, modifiers), .. } => refuse(
                modifiers.iter().any(|modifier| modifier.parse::<u64>().is_err()),
                &format!("the type {name}(...)"),
            ),
            // Reject an invalid escape in a cast to VARBINARY, where it can only be a mistake. Elsewhere such a string
            // is taken as raw bytes.
            Expr::Cast { expr: value, data_type, .. } if !self.calls.is_stored => {
                match literal::constant_value(value) {
                    Some(Ok(Value::Text(written)))
                        if column_type(data_type).is_ok_and(|ty| ty == ColumnType::Varbinary) =>
                    {
                        text::escaped_bytes(&written).map(|_| ())
                    }
                    _ => Ok(()),
                }
            }
            Expr::Function(function) if !self.calls.is_stored => match &function.name.0[..] {
                // A function that is not built in may be user-defined.
                [ObjectNamePart::Identifier(name)] if functions::check_supported(&fold_case(name).text).is_err() => {
                    function.name.0.insert(0, ObjectNamePart::Identifier(quoted(PUBLIC_SCHEMA)));
                    Ok(())
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. } = factor {
            self.calls.reject_contested(name)?;
            self.calls.qualify_if_shadowed(name);
        }
        let takes_definitions = may_return_records(factor);
        let alias = |known_as: Option<&TableAlias>| if takes_definitions { Ok(()) } else { alias(known_as) };
        match factor {
            TableFactor::Table {
                name,
                alias: known_as,
                args,
                with_hints,
                version,
                with_ordinality,
                partitions,
                json_path,
                sample,
                index_hints,
            } => {
                if matches!(Relation::named(name), Ok(Relation::WithHiddenColumns(_))) {
                    return Err(unknown_schema(name));
                }
                if name.0.len() == 3 && self.calls.names.is_none() {
                    return Err(unknown_database(name));
                }
                refuse(sample.is_some(), "TABLESAMPLE")?;
                refuse(*with_ordinality && args.is_none(), "WITH ORDINALITY after a table")?;
                refuse(!with_hints.is_empty() || !index_hints.is_empty(), "a hint after a table")?;
                refuse(version.is_some(), "a version of a table")?;
                refuse(!partitions.is_empty(), "PARTITION")?;
                refuse(json_path.is_some(), "a path after a table")?;
                alias(known_as.as_ref())
            }
            TableFactor::Derived { lateral: _, subquery: _, alias: known_as, sample } => {
                refuse(sample.is_some(), "TABLESAMPLE")?;
                alias(known_as.as_ref())
            }
            TableFactor::Function { lateral: _, name: _, args: _, with_ordinality: _, alias: known_as } => {
                alias(known_as.as_ref())
            }
            TableFactor::UNNEST {
                alias: known_as,
                array_exprs: _,
                with_offset,
                with_offset_alias,
                with_ordinality: _,
            } => {
                refuse(*with_offset || with_offset_alias.is_some(), "WITH OFFSET")?;
                alias(known_as.as_ref())
            }
            TableFactor::NestedJoin { table_with_joins: _, alias: known_as } => alias(known_as.as_ref()),
            other => refuse(true, &format!("{other} in FROM")),
        }
    }
}

/// Whether an item of FROM may call a function that returns records, whose columns its alias can define.
fn may_return_records(factor: &TableFactor) -> bool {
    let (TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. }) = factor else {
        return false;
    };
    let [ObjectNamePart::Identifier(name)] = &name.0[..] else { return true };
    let name = fold_case(name).text;
    !functions::is_callable_by_users(&name) || sql_syntax::json_rows::returns_records(&name)
}

fn alias(alias: Option<&TableAlias>) -> Result<()> {
    let Some(TableAlias { explicit: _, name: _, columns, at }) = alias else { return Ok(()) };
    refuse(columns.iter().any(|column| column.data_type.is_some()), "a type in an alias")?;
    refuse(at.is_some(), "AT in an alias")
}

#[cfg(test)]
mod tests {
    use crate::parse;
    use model::Code;

    #[test]
    fn a_subscripted_function_call_is_schema_qualified_only_once() {
        let qualified = r#"SELECT "public".f(1)[2]"#;
        for text in ["SELECT f(1)[2]", qualified] {
            let crate::Statement::Query(query) = crate::parse(text).unwrap().statement else { panic!("{text}") };
            assert_eq!(query.to_string(), qualified);
        }
    }

    #[test]
    fn unimplemented_clauses_are_rejected() {
        for (text, clause) in [
            ("SELECT 1 FROM t TABLESAMPLE BERNOULLI (10)", "TABLESAMPLE"),
            ("SELECT 1 FROM (SELECT 1) t TABLESAMPLE SYSTEM (10)", "TABLESAMPLE"),
            ("DELETE FROM t USING u TABLESAMPLE BERNOULLI (0) WHERE t.a = u.a", "TABLESAMPLE"),
            ("UPDATE t SET a = 1 FROM u TABLESAMPLE BERNOULLI (0)", "TABLESAMPLE"),
            ("INSERT INTO t SELECT * FROM u TABLESAMPLE BERNOULLI (0)", "TABLESAMPLE"),
            ("CREATE VIEW v AS SELECT * FROM u TABLESAMPLE BERNOULLI (0)", "TABLESAMPLE"),
            ("CREATE VIEW v AS SELECT a FROM t FOR UPDATE", "FOR UPDATE"),
            ("CREATE TABLE u AS SELECT (SELECT a FROM t FOR KEY SHARE)", "FOR KEY SHARE"),
            ("SELECT * FROM (SELECT 1 INTO u FROM t) s", "SELECT INTO within another statement"),
            ("SELECT 1 AS a UNION ALL BY NAME SELECT 2 AS a UNION SELECT 3", "UNION BY NAME"),
            ("SELECT a RLIKE 'b' FROM t", "RLIKE or REGEXP"),
            ("SELECT mode(1 LIMIT 1)", "LIMIT 1 in a call"),
            ("SELECT jsonb_build_array(NULL ABSENT ON NULL)", "ABSENT ON NULL in a call"),
            ("SELECT CAST(a AS DATE FORMAT 'DD') FROM t", "FORMAT in a cast"),
            ("SELECT * FROM t WITH ORDINALITY", "WITH ORDINALITY after a table"),
        ] {
            let error = parse(text).unwrap_err();
            assert_eq!(error.code, Code::Unsupported, "{text}: {error}");
            assert!(error.message.starts_with(&format!("{clause} is not supported")), "{text}: {error}");
        }
    }
}
