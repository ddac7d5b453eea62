//! Turns the call of a user's aggregate into the call of an interpreted function with all rows of the group:
//!
//! | as written                               | the arguments of the interpreted call                      |
//! |------------------------------------------|------------------------------------------------------------|
//! | `f(a, b ORDER BY c) FILTER (...) OVER w` | `array_agg(struct(a, b) ORDER BY c) FILTER (...) OVER w`   |
//! | `f(DISTINCT a, b ORDER BY b DESC)`       | `array_agg(DISTINCT struct(a, b))`, and a `DistinctOrder`  |
//!
//! `exec::routine::aggregates` folds these rows.

use model::{Code, Error, Result, Routine, Value, sqlstate};
use sql_cluster::Schema;
use sql_syntax::call::builtin_call;
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    ObjectName, OrderByExpr,
};

/// One key of the order in which DISTINCT passes its rows.
#[derive(Clone, Copy)]
pub(crate) struct DistinctKey {
    /// The position of an argument.
    pub at: usize,
    pub is_descending: bool,
    pub has_nulls_first: bool,
}

/// The order of a call with DISTINCT: that of its ORDER BY, and then of all arguments, as in PostgreSQL. The fold sorts
/// the rows, because an ORDER BY of `array_agg` would evaluate each argument twice.
pub(crate) struct DistinctOrder(pub Vec<DistinctKey>);

impl DistinctOrder {
    fn to_expr(&self) -> Expr {
        let number =
            |key: &DistinctKey| 4 * key.at + 2 * usize::from(key.is_descending) + usize::from(key.has_nulls_first);
        let numbers: Vec<String> = self.0.iter().map(|key| number(key).to_string()).collect();
        literal::expression(&Value::Text(numbers.join(" ")))
    }

    /// Reads the value of `to_expr`.
    pub fn from_text(text: &str) -> Self {
        let key = |number: usize| DistinctKey {
            at: number / 4,
            is_descending: number & 2 != 0,
            has_nulls_first: number & 1 != 0,
        };
        Self(text.split(' ').filter_map(|number| number.parse().ok()).map(key).collect())
    }
}

/// Whether one of the functions of an aggregate is volatile now.
pub(super) fn is_volatile(aggregate: &Routine, schema: &dyn Schema) -> bool {
    aggregate.depends_on.iter().any(|name| schema.routine(name).is_none_or(|function| function.is_volatile()))
}

/// Returns the arguments of the interpreted call. `values` are the written ones, converted to the aggregate's types.
///
/// Errors: `InvalidStatement` and `Unsupported` for clauses that the call cannot have.
pub(super) fn fold_arguments(written: &Function, aggregate: &Routine, mut values: Vec<Expr>) -> Result<Vec<Expr>> {
    let (mut collected, name, count) = (written.clone(), aggregate.sql_name(), values.len());
    let FunctionArguments::List(list) = &mut collected.args else { return Err(Error::internal("a call has no list")) };
    let wrong = |fault: &str| {
        Err(Error::precise(
            Code::InvalidStatement,
            sqlstate::WRONG_OBJECT_TYPE,
            format!("aggregate \"{name}\" {fault}"),
        ))
    };
    let is_distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
    let is_order = |clause: &FunctionArgumentClause| matches!(clause, FunctionArgumentClause::OrderBy(_));
    if !written.within_group.is_empty() || written.null_treatment.is_some() || !list.clauses.iter().all(is_order) {
        return wrong("accepts only DISTINCT, ORDER BY, FILTER and OVER");
    }
    if count == 0 && (list.args.is_empty() || is_distinct) {
        return wrong("has no arguments: call it with (*)");
    }
    if list.args.iter().any(|argument| !matches!(argument, FunctionArg::Unnamed(_))) {
        return Err(Error::new(Code::Unsupported, "named arguments of an aggregate are not supported"));
    }
    if written.over.is_some() && (is_distinct || !list.clauses.is_empty()) {
        let message = format!("aggregate \"{name}\" with OVER, and DISTINCT or its own ORDER BY, is not supported");
        return Err(Error::new(Code::Unsupported, message));
    }
    let mut order = None;
    if is_distinct {
        let mut keys = Vec::new();
        for clause in std::mem::take(&mut list.clauses) {
            let FunctionArgumentClause::OrderBy(sorts) = clause else { continue };
            for sort in &sorts {
                keys.push(distinct_key(sort, &list.args, count)?);
            }
        }
        keys.extend((0..count).map(|at| DistinctKey { at, is_descending: false, has_nulls_first: false }));
        order = Some(DistinctOrder(keys).to_expr());
    }
    if values.is_empty() {
        values.push(literal::expression(&Value::Boolean(true)));
    }
    list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(builtin_call("struct", values)))];
    collected.name = ObjectName::from(vec![Ident::new("array_agg")]);
    Ok(std::iter::once(Expr::Function(collected)).chain(order).collect())
}

/// `count` is the number of the aggregate's parameters, which a VARIADIC one makes less than that of the arguments.
fn distinct_key(sort: &OrderByExpr, arguments: &[FunctionArg], count: usize) -> Result<DistinctKey> {
    let is_key = |argument: &FunctionArg| matches!(argument, FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) if is_same(value, &sort.expr));
    let Some(at) = arguments.iter().position(is_key).filter(|_| arguments.len() == count) else {
        let message = "an aggregate with DISTINCT can be ordered only by its arguments";
        return Err(Error::precise(Code::InvalidStatement, sqlstate::INVALID_COLUMN_REFERENCE, message)
            .with_hint("write the argument again, in the same way"));
    };
    let is_descending = sort.options.asc == Some(false);
    Ok(DistinctKey { at, is_descending, has_nulls_first: sort.options.nulls_first.unwrap_or(is_descending) })
}

/// Names are not resolved yet. If `a` and `t.a` were different columns of one query, `a` would be ambiguous.
fn is_same(left: &Expr, right: &Expr) -> bool {
    match (left, right) {
        (Expr::Nested(inner), other) | (other, Expr::Nested(inner)) => is_same(inner, other),
        (Expr::Identifier(name), Expr::Identifier(other)) => fold_case(name).text == fold_case(other).text,
        (Expr::Identifier(name), Expr::CompoundIdentifier(parts))
        | (Expr::CompoundIdentifier(parts), Expr::Identifier(name)) => {
            parts.last().is_some_and(|last| fold_case(last).text == fold_case(name).text)
        }
        _ => left == right,
    }
}
