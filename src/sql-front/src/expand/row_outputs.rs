//! Reads the OUT parameters that have the row type of a table, as in `SELECT (f.response).* FROM f()`.
//!
//! The engine has no type for rows, so the result of such a function has a column for each field, named
//! `parameter.field`. A select list that names the fields reads those columns. Any other use of the row is refused.

use crate::expand::calls::WrittenCall;
use crate::result_shape::row_type;
use model::{Code, Error, Result, Routine};
use sql_cluster::Schema;
use sql_syntax::fold_case;
use sql_syntax::interpreted::ALL_FIELDS;
use sql_syntax::parts::{column, quoted};
use sqlparser::ast::{AccessExpr, Expr, Select, SelectItem, SelectItemQualifiedWildcardKind, TableFactor};
use std::sync::Arc;

/// The error for a use of a function that would need the row as one value.
pub(super) fn whole_row_error(function: &Routine) -> Error {
    let name = function.sql_name();
    Error::new(Code::Unsupported, format!("the OUT parameter of function \"{name}\" as a whole row is not supported"))
        .with_hint("call the function in FROM, and select (parameter).* or (parameter).column")
}

/// Rewrites the items of a select list that read the fields of such rows.
///
/// Errors: `Unsupported` for a wildcard that includes one.
pub(super) fn lower(select: &mut Select, schema: &dyn Schema) -> Result<()> {
    let joined = select.from.iter().flat_map(|from| from.joins.iter().map(|join| &join.relation));
    let factors = select.from.iter().map(|from| &from.relation).chain(joined);
    for (known_as, function) in factors.filter_map(|factor| call_with_rows(factor, schema)).collect::<Vec<_>>() {
        let mut projection = Vec::with_capacity(select.projection.len());
        for item in std::mem::take(&mut select.projection) {
            projection.extend(lower_item(item, &known_as, &function, schema)?);
        }
        select.projection = projection;
    }
    Ok(())
}

/// The alias and the function of a FROM item that has such a parameter.
fn call_with_rows(factor: &TableFactor, schema: &dyn Schema) -> Option<(String, Arc<Routine>)> {
    let function = WrittenCall::of_table(factor, schema)?.functions.pop().filter(|it| it.has_row_outputs())?;
    let (TableFactor::Table { alias, .. } | TableFactor::Function { alias, .. }) = factor else { return None };
    Some((alias.as_ref().map_or_else(|| function.sql_name().to_owned(), |it| fold_case(&it.name).text), function))
}

fn lower_item(item: SelectItem, known_as: &str, function: &Routine, schema: &dyn Schema) -> Result<Vec<SelectItem>> {
    let (expr, label) = match &item {
        SelectItem::Wildcard(_) => return Err(whole_row_error(function)),
        SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _)
            if name.0.last().and_then(|part| part.as_ident()).is_some_and(|last| fold_case(last).text == known_as) =>
        {
            return Err(whole_row_error(function));
        }
        SelectItem::UnnamedExpr(expr) => (expr, None),
        SelectItem::ExprWithAlias { expr, alias } => (expr, Some(alias)),
        _ => return Ok(vec![item]),
    };
    let Some((parameter, field)) = field_access(expr, known_as) else { return Ok(vec![item]) };
    let table = function.outputs().find(|output| output.name == parameter).and_then(|it| it.row_type.as_ref());
    let Some(table) = table else { return Ok(vec![item]) };
    let read = |field: &str| column(known_as, &format!("{parameter}.{field}"));
    if field != ALL_FIELDS {
        let alias = label.cloned().unwrap_or_else(|| quoted(&field));
        return Ok(vec![SelectItem::ExprWithAlias { expr: read(&field), alias }]);
    }
    let fields = row_type(table, schema)?;
    Ok(fields.iter().map(|(name, _)| SelectItem::ExprWithAlias { expr: read(name), alias: quoted(name) }).collect())
}

/// The parameter and the field of `(alias.parameter).field` or `(parameter).field`.
fn field_access(expr: &Expr, known_as: &str) -> Option<(String, String)> {
    let Expr::CompoundFieldAccess { root, access_chain } = expr else { return None };
    let (Expr::Nested(row), [AccessExpr::Dot(Expr::Identifier(field))]) = (&**root, &access_chain[..]) else {
        return None;
    };
    let parameter = match &**row {
        Expr::Identifier(parameter) => parameter,
        Expr::CompoundIdentifier(parts) if parts.len() == 2 && fold_case(&parts[0]).text == known_as => &parts[1],
        _ => return None,
    };
    Some((fold_case(parameter).text, fold_case(field).text))
}
