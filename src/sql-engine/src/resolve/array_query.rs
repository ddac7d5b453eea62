//! Resolves `ARRAY(query)` as `array_or_empty((SELECT array_agg(q.c ORDER BY ...) FROM (query) AS q))`, with the order
//! of the query.

use crate::resolve::Resolver;
use crate::resolve::exprs::scalar_subquery_column_name;
use crate::resolve::order::{inherit_order, sort_columns_of};
use crate::resolve::outputs::OutputNaming;
use crate::resolve::scope::Relation;
use crate::rewrite::call;
use model::{Code, Error, Result};
use sql_syntax::array_rows::ARRAY_OR_EMPTY;
use sql_syntax::fold_case;
use sql_syntax::parts::{alias, column, derived_table, quoted, select, without_joins};
use sqlparser::ast::{Expr, Function, FunctionArguments, ObjectNamePart, Query, SelectItem};

fn is_array_query(function: &Function) -> bool {
    matches!(function.args, FunctionArguments::Subquery(_))
        && matches!(&function.name.0[..], [ObjectNamePart::Identifier(name)] if fold_case(name).text == "array")
}

/// Takes the query out of `ARRAY(query)`; None for any other expression.
pub fn take_array_subquery(expr: &mut Expr) -> Option<Box<Query>> {
    let Expr::Function(function) = expr else { return None };
    match is_array_query(function).then(|| std::mem::replace(&mut function.args, FunctionArguments::None))? {
        FunctionArguments::Subquery(query) => Some(query),
        _ => None,
    }
}

impl Resolver<'_> {
    /// Resolves `ARRAY(query)` to a scalar subquery with `array_agg`.
    ///
    /// Errors: `InvalidStatement` unless the query has one column.
    pub fn resolve_array_query(&mut self, mut query: Box<Query>) -> Result<Expr> {
        let name = quoted(&format!("{}_array", scalar_subquery_column_name(&query)));
        let outputs = self.subquery(&mut query, OutputNaming::Original)?;
        let [output] = &outputs[..] else {
            let message = format!("the query in ARRAY must return one column, not {}", outputs.len());
            return Err(Error::new(Code::InvalidStatement, message));
        };
        let table = self.unique_table_name("__elements", &[]);
        let order = Relation::new(None, table.clone(), []).ordered(&sort_columns_of(&mut query)).sorts;
        let mut elements = call("array_agg", vec![column(&table, &output.planned)]);
        if let Expr::Function(aggregate) = &mut elements {
            inherit_order(aggregate, &order);
        }
        let from = vec![without_joins(derived_table(*query, alias(&table)))];
        let collected = select(vec![SelectItem::ExprWithAlias { expr: elements, alias: name }], from, None);
        Ok(call(ARRAY_OR_EMPTY, vec![Expr::Subquery(Box::new(collected))]))
    }
}
