//! Resolves the calls of interpreted functions in FROM, and the columns of the rows that such functions return.
//!
//! | as written     | as planned                                                                 |
//! |----------------|----------------------------------------------------------------------------|
//! | `FROM f(t.a)`  | `LATERAL (SELECT the fields of r.v FROM (SELECT unnest(f(t.a)) AS v) AS r)` |
//! | `(f(a)).x`     | a field of `f(a)`                                                          |
//! | `(f(a)).*`     | all its fields                                                             |

use crate::resolve::Resolver;
use crate::resolve::calls::ArgumentNames;
use crate::resolve::from::apply_alias;
use crate::resolve::labels::values_column_name;
use crate::resolve::outputs::Output;
use crate::resolve::scope::{Column, Relation, Scope};
use crate::resolve::table_functions::ORDINALITY_COLUMN;
use crate::rewrite::{call, text};
use model::{Code, Error, Result, Value};
use sql_syntax::array_rows::{NUMBERED_ROWS, numbered_field};
use sql_syntax::interpreted::{Callee, call_in_table};
use sql_syntax::parts::{alias, column, derived_table, lateral_table_if, quoted, select, without_joins};
use sql_syntax::set_functions::UNNEST;
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{AccessExpr, Expr, Query, SelectItem, Subscript, TableFactor, TableWithJoins};

impl Resolver<'_> {
    /// Resolves a call in FROM, which becomes a derived table. Returns None for any other table factor.
    pub fn resolve_interpreted_table(
        &mut self,
        factor: &mut TableFactor,
        before: &mut Vec<Scope>,
    ) -> Result<Option<Scope>> {
        let TableFactor::Function { with_ordinality, alias: Some(table_alias), .. } = &*factor else { return Ok(None) };
        let Some((callee, called)) = call_in_table(factor) else { return Ok(None) };
        let (mut called, table_alias, is_numbered) = (called.clone(), table_alias.clone(), *with_ordinality);
        self.with_lateral_scope(before, |resolver| resolver.resolve_exprs(&mut called))?;
        self.check_no_aggregate_or_window("the arguments of a function in FROM", &called)?;
        let read = ArgumentNames::of(&mut called)?;
        let mut beside = before.iter().flat_map(|scope| &scope.relations);
        let is_lateral = beside.any(|relation| read.qualifiers.contains(&relation.planned));

        let (shown, inner) = (fold_case(&table_alias.name).text, self.unique_table_name("__returned", before));
        let returned = column(&inner, &values_column_name(0));
        let field = |at: usize| call("get_field", vec![returned.clone(), text(&numbered_field(at))]);
        let first = literal::expression_not_ordinal(&Value::Integer(1));
        let (source, element, number) = match (callee.is_set, is_numbered) {
            (true, true) => (call(UNNEST, vec![call(NUMBERED_ROWS, vec![called])]), field(0), field(1)),
            (true, false) => (call(UNNEST, vec![called]), returned.clone(), first),
            (false, _) => (called, returned.clone(), first),
        };
        let mut values = if callee.is_row {
            callee.fields(&element)?
        } else {
            let name = callee.columns.first().map_or(&shown, |(name, _)| name);
            vec![(name.clone(), callee.whole_value(element)?)]
        };
        values.extend(is_numbered.then(|| (ORDINALITY_COLUMN.to_owned(), number)));

        let (names, values): (Vec<String>, Vec<Expr>) = values.into_iter().unzip();
        let output = |(at, name)| Output { name, planned: values_column_name(at) };
        let columns = apply_alias(Some(&table_alias), names.into_iter().enumerate().map(output).collect())?;
        let from = without_joins(derived_table(select_values(vec![source], Vec::new()), alias(&inner)));
        let planned = self.unique_table_name(&shown, before);
        *factor = lateral_table_if(is_lateral, select_values(values, vec![from]), alias(&planned));
        Ok(Some(Scope::of(Relation::new(Some(shown), planned, columns))))
    }

    /// Resolves `(row).*` in a select list.
    ///
    /// Errors: `Unsupported` unless it is a whole row, a row constructor or the result of an interpreted function.
    pub fn resolve_all_fields(&mut self, row: &Expr) -> Result<Vec<Column>> {
        if let Some(fields) = self.all_fields_of_row(row)? {
            return Ok(fields);
        }
        let Some(callee) = Callee::of(row).filter(|callee| callee.is_row) else {
            let error = Error::new(Code::Unsupported, ".* after an expression is not supported here");
            return Err(error.with_hint("name the columns, or call the function in FROM"));
        };
        let mut row = row.clone();
        self.resolve_exprs(&mut row)?;
        self.copies.take(&row, callee.columns.len())?;
        Ok(callee.fields(&row)?.into_iter().map(|(name, expr)| Column { name, expr }).collect())
    }
}

/// Builds a query whose columns are named by position.
fn select_values(values: Vec<Expr>, from: Vec<TableWithJoins>) -> Query {
    let item = |(at, expr)| SelectItem::ExprWithAlias { expr, alias: quoted(&values_column_name(at)) };
    select(values.into_iter().enumerate().map(item).collect(), from, None)
}

/// Rewrites `(f(a)).x` if `f` is interpreted. The stored query of a view spells it `(f(a))['x']`.
///
/// Errors: `NoSuchColumn`.
pub fn select_field_of_call(expr: &mut Expr) -> Result<()> {
    let Expr::CompoundFieldAccess { root, access_chain } = expr else { return Ok(()) };
    let Some(callee) = Callee::of(root).filter(|callee| callee.is_row) else { return Ok(()) };
    let wanted = match access_chain.first() {
        Some(AccessExpr::Dot(Expr::Identifier(name))) => fold_case(name).text,
        Some(AccessExpr::Subscript(Subscript::Index { index })) => match literal::constant_value(index) {
            Some(Ok(Value::Text(name))) => name,
            _ => return Ok(()),
        },
        _ => return Ok(()),
    };
    let Some((_, field)) = callee.fields(root)?.into_iter().find(|(name, _)| *name == wanted) else {
        let message = format!("function \"{}\" returns no column \"{wanted}\"", callee.function);
        return Err(Error::new(Code::NoSuchColumn, message));
    };
    access_chain.remove(0);
    if access_chain.is_empty() {
        *expr = field;
    } else {
        **root = Expr::Nested(Box::new(field));
    }
    Ok(())
}
