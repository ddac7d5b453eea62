//! Finds the types of the arguments of user-defined functions, before it is known which overloads a query calls.
//!
//! Types are inferred on a resolved query, and names can be resolved only once the functions are known. So a *probe* is
//! resolved instead: a copy of the query in which each call is a numbered stand-in with the type of its result.
//!
//! | as written        | in the probe                                                                       |
//! |-------------------|------------------------------------------------------------------------------------|
//! | `f(a)`            | `CAST(probe.f(7, a) AS type)`, without the CAST while the choice is open           |
//! | `FROM f(a) AS t`  | `LATERAL (SELECT CAST(NULL AS type) AS column, ... WHERE probe.f(7, a)) AS t`      |

use crate::expand::arguments::Arguments;
use crate::expand::calls::{TableCall, WrittenCall, marked, with_mark};
use crate::expand::function::{ExpansionBudget, cast};
use crate::expand::function_tables::shown_columns;
use crate::expand::overloads::{self, candidates, common_row_parameter};
use crate::expand::{row_arguments, type_of, views};
use model::routine::Returns;
use model::{Code, Error, Result, Value};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::call::builtin_call;
use sql_syntax::literal;
use sql_syntax::parts::{alias, lateral_table_if, quoted, select};
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{
    Distinct, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Query, Select, SelectItem, TableAlias,
    TableFactor,
};
use std::collections::BTreeMap;

const PROBE_MARK: &str = "probe";
/// A function whose result has no type that could be inferred.
const UNTYPED_FUNCTION: &str = "pico$untyped";
/// The number of a stand-in that is no call of the query.
const EXTRA_NUMBER: usize = u32::MAX as usize;
/// The maximum nesting of probes: one expands views, whose own calls may need another.
const DEPTH_MAX: usize = 4;

/// Returns the types of the arguments of a query's calls, which are numbered in the order of the walk: one in FROM
/// before its arguments, and any other after them.
///
/// Errors: name errors; `LimitExceeded`.
pub(super) fn argument_types(
    query: &Query,
    placeholders: &[Type],
    schema: &dyn Schema,
    budget: &mut ExpansionBudget,
) -> Result<BTreeMap<usize, Vec<Type>>> {
    let Some(inference) = schema.type_inference() else { return Ok(BTreeMap::new()) };
    if budget.probe_depth >= DEPTH_MAX {
        let message = format!("views that choose among overloaded functions can be nested at most {DEPTH_MAX} deep");
        return Err(Error::new(Code::LimitExceeded, message).with_hint("give the functions different names"));
    }
    budget.take_call(0)?;
    let mut probe = query.clone();
    walk::change(&mut probe, &mut StandIns { schema, count: 0 })?;
    budget.probe_depth += 1;
    views::expand_within(&mut probe, schema, budget)?;
    budget.probe_depth -= 1;
    inference.argument_types(probe, placeholders)
}

/// Returns the types of expressions that read no columns.
pub(crate) fn value_types(values: Vec<Expr>, placeholders: &[Type], schema: &dyn Schema) -> Result<Vec<Type>> {
    let count = values.len();
    let mut query = select(vec![SelectItem::UnnamedExpr(stand_in("", EXTRA_NUMBER, values))], Vec::new(), None);
    overloads::choose_in_statement(&mut query, placeholders, schema)?;
    let mut types = argument_types(&query, placeholders, schema, &mut ExpansionBudget::default())?;
    Ok(types.remove(&EXTRA_NUMBER).unwrap_or_else(|| vec![Type::UNSPECIFIED; count]))
}

/// The stand-in keeps the function's name, because an output column is named after it.
pub(super) fn stand_in(name: &str, number: usize, arguments: Vec<Expr>) -> Expr {
    let number = literal::expression(&Value::Integer(number as i64));
    let mut call = builtin_call(name, std::iter::once(number).chain(arguments));
    if let Expr::Function(function) = &mut call {
        function.name = with_mark(PROBE_MARK, name);
    }
    call
}

/// Returns the number and the arguments of a stand-in; None for any other call.
pub(crate) fn probed_call(function: &Function) -> Option<(usize, Vec<&Expr>)> {
    marked(&function.name, PROBE_MARK)?;
    let FunctionArguments::List(list) = &function.args else { return None };
    let mut values = list.args.iter().filter_map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value),
        _ => None,
    });
    let Value::Integer(number) = literal::constant_value(values.next()?)?.ok()? else { return None };
    Some((usize::try_from(number).ok()?, values.collect()))
}

/// Whether this is the stand-in for the argument of `pg_typeof`.
pub(crate) fn probes_type_of(function: &Function) -> bool {
    function.name == with_mark(PROBE_MARK, type_of::PROBED_NAME)
}

struct StandIns<'a> {
    schema: &'a dyn Schema,
    count: usize,
}

impl StandIns<'_> {
    fn next_stand_in(&mut self, call: &WrittenCall<'_>) -> Result<Expr> {
        let written = Arguments::of_function(call.arguments)?;
        let mut arguments: Vec<Expr> = written.values.iter().copied().cloned().collect();
        if call.functions.iter().any(|function| function.has_row_parameters()) {
            // A whole row is no value, so it is passed as in the call itself.
            let candidates = candidates(&call.functions, &written)?;
            for (at, argument) in arguments.iter_mut().enumerate() {
                if let Some(parameter) = common_row_parameter(&candidates, at) {
                    *argument = row_arguments::lower(argument.clone(), parameter, self.schema)?;
                }
            }
        }
        self.count += 1;
        Ok(stand_in(call.sql_name(), self.count - 1, arguments))
    }

    /// The select list with the columns of a call in FROM. While the choice is open, it has those of all candidates.
    fn columns(&self, call: &WrittenCall<'_>, known_as: &TableAlias, has_ordinality: bool) -> Result<Vec<SelectItem>> {
        let candidates = candidates(&call.functions, &Arguments::of_function(call.arguments)?)?;
        let mut columns: Vec<(String, Expr)> = Vec::new();
        for candidate in &candidates {
            let shown = shown_columns(&candidate.routine, known_as, has_ordinality, self.schema);
            if candidates.len() == 1 {
                for (name, ty) in shown? {
                    columns.push((name, cast(literal::expression(&Value::Null), ty)?));
                }
            } else {
                for (name, _) in shown.unwrap_or_default() {
                    if columns.iter().all(|(known, _)| *known != name) {
                        columns.push((name, builtin_call(UNTYPED_FUNCTION, [])));
                    }
                }
            }
        }
        Ok(columns.into_iter().map(|(name, expr)| SelectItem::ExprWithAlias { expr, alias: quoted(&name) }).collect())
    }
}

impl RewritingVisitor for StandIns<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        query.locks.clear();
        Ok(())
    }

    /// Removes DISTINCT, whose select list must have the keys of ORDER BY. Their stand-ins have other numbers.
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        if matches!(select.distinct, Some(Distinct::Distinct)) {
            select.distinct = None;
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Some(call) = WrittenCall::of_expr(expr, self.schema) else { return Ok(()) };
        let stand_in = self.next_stand_in(&call)?;
        let result = match &call.functions[..] {
            [only] => match (&only.returns, only.table_columns()) {
                (Returns::Value(ty) | Returns::Values(ty), _) | (_, [(_, ty)]) => Some(*ty),
                _ => None,
            },
            _ => None,
        };
        *expr = match result {
            Some(ty) => cast(stand_in, ty)?,
            None => stand_in,
        };
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let Some(table) = TableCall::of(factor) else { return Ok(()) };
        let (known_as, has_ordinality) = (table.alias.clone(), table.has_ordinality);
        let Some(call) = WrittenCall::of_table(factor, self.schema) else { return Ok(()) };
        let known_as = known_as.unwrap_or_else(|| alias(call.sql_name()));
        let rows =
            select(self.columns(&call, &known_as, has_ordinality)?, Vec::new(), Some(self.next_stand_in(&call)?));
        *factor = lateral_table_if(true, rows, TableAlias { columns: Vec::new(), ..known_as });
        Ok(())
    }
}
