//! Removes the row types of tables from the query of a new view, which does not depend on such a table.
//!
//! `json_populate_record(NULL::t, j)` in FROM becomes `json_to_record(j)`, with the present columns of `t`.

use crate::dml::declared_sql_type;
use crate::parse::template::parse_query_template;
use model::{Error, Result, Table, Value};
use sql_cluster::Schema;
use sql_syntax::json_rows::populates_records;
use sql_syntax::parts::{alias, lateral_table_if, quoted_text, select, without_joins};
use sql_syntax::types::{dimensions_and_element, user_type_name};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{
    DataType, Expr, FunctionArg, FunctionArgExpr, Ident, Query, SelectItem, TableAlias, TableAliasColumnDef,
    TableFactor, TableFunctionArgs,
};
use std::sync::Arc;

/// None if the query has any other cast to a row type.
pub(super) fn without_row_types(query: &Query, schema: &dyn Schema) -> Result<Option<Query>> {
    let (mut query, mut types) = (query.clone(), RowTypes { schema, has_cast: false });
    walk::change(&mut query, &mut types)?;
    Ok((!types.has_cast).then_some(query))
}

struct RowTypes<'a> {
    schema: &'a dyn Schema,
    has_cast: bool,
}

impl RowTypes<'_> {
    fn table_of(&self, ty: &DataType) -> Option<Arc<Table>> {
        self.schema.table(&user_type_name(ty)?)
    }

    /// The table in `NULL::table`.
    fn table_of_null(&self, argument: &FunctionArg) -> Option<Arc<Table>> {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Cast { expr, data_type, .. })) = argument else {
            return None;
        };
        let is_null = matches!(literal::constant_value(expr), Some(Ok(Value::Null)));
        self.table_of(data_type).filter(|_| is_null && dimensions_and_element(data_type).0 == 0)
    }
}

fn column_definitions(table: &Table) -> Result<Vec<TableAliasColumnDef>> {
    let columns = table.visible_positions().map(|at| &table.columns[at]);
    let list: Vec<_> = columns.map(|it| format!("{} {}", quoted_text(&it.name), declared_sql_type(it))).collect();
    let query = parse_query_template(&format!("SELECT 1 FROM f() AS r ({})", list.join(", ")))?;
    match query.body.as_select().and_then(|select| select.from.first()).map(|from| &from.relation) {
        Some(TableFactor::Table { alias: Some(alias), .. }) => Ok(alias.columns.clone()),
        _ => Err(Error::internal("generated SQL has no column definition list")),
    }
}

impl RewritingVisitor for RowTypes<'_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        // PostgreSQL takes no column definition list after WITH ORDINALITY.
        let (TableFactor::Table {
            name,
            args: Some(TableFunctionArgs { args, .. }),
            alias: known_as,
            with_ordinality: false,
            ..
        }
        | TableFactor::Function { name, args, alias: known_as, with_ordinality: false, .. }) = factor
        else {
            return Ok(());
        };
        let (Some(function), [base, _]) = (name.0.last().and_then(|it| it.as_ident()), &args[..]) else {
            return Ok(());
        };
        let function = fold_case(function).text;
        let Some(table) = self.table_of_null(base).filter(|_| populates_records(&function)) else { return Ok(()) };
        args.remove(0);
        *name = vec![Ident::new(function.replacen("_populate_", "_to_", 1))].into();
        let written = known_as.take().unwrap_or_else(|| alias(&function));
        *known_as = Some(TableAlias { columns: column_definitions(&table)?, ..written.clone() });
        // The names in the definitions are the keys of the objects, so other names need a query around the call.
        if !written.columns.is_empty() {
            let rows =
                select(vec![SelectItem::Wildcard(Default::default())], vec![without_joins(factor.clone())], None);
            *factor = lateral_table_if(true, rows, written);
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::Cast { data_type, .. } = expr else { return Ok(()) };
        self.has_cast |= self.table_of(dimensions_and_element(data_type).1).is_some();
        Ok(())
    }
}
