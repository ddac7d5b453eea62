//! Builds the query behind `json_to_record` and `json_to_recordset`, whose alias defines the columns, and
//! behind `json_populate_record` and `json_populate_recordset`, which take the columns of a table.
//!
//! `json_to_recordset(j) AS r (a INT)` becomes `SELECT CAST(json_field(o, 'a', 'integer') AS INT)` from the elements
//! `o` of `j`.

use crate::resolve::labels::values_column_name;
use crate::rewrite::{call, text};
use model::precision::rounded_digits;
use model::user_type::UserType;
use model::{Code, Column, ColumnType, Error, Result};
use sql_cluster::Schema;
use sql_functions::types::type_text;
use sql_syntax::fold_case;
use sql_syntax::json_rows::{ELEMENTS, JSON_FIELD, JSON_ROWS};
use sql_syntax::parts::{alias, column, derived_table, quoted, select, without_joins};
use sql_syntax::set_functions::UNNEST;
use sql_syntax::types::{column_type, data_type_of, dimensions_and_element, user_type_name};
use sqlparser::ast::{
    CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, Query, SelectItem,
    TableAliasColumnDef, Value,
};

/// Removes the first argument of `json_populate_record(NULL::t, j)`, and returns the columns of `t`.
///
/// Errors: `Unsupported` for any other first argument.
pub(super) fn take_table_columns(
    function: &str,
    arguments: &mut Vec<Expr>,
    schema: &dyn Schema,
) -> Result<Vec<TableAliasColumnDef>> {
    let table = match &arguments[..] {
        [Expr::Cast { expr, data_type: ty @ DataType::Custom(..), .. }, _] if matches!(&**expr, Expr::Value(it) if it.value == Value::Null) => {
            user_type_name(ty).and_then(|name| schema.table(&name))
        }
        _ => None,
    };
    let table = table.ok_or_else(|| {
        Error::new(Code::Unsupported, format!("{function} is supported only with NULL of a table's row type"))
            .with_hint(format!("write {function}(NULL::table_name, value), or use json_to_record"))
    })?;
    arguments.remove(0);
    let definition = |column: &Column| {
        let mut ty = data_type_of(column.ty.with_numeric_as_decimal())?;
        if let DataType::Time(digits, _) | DataType::Timestamp(digits, _) = &mut ty {
            *digits = rounded_digits(column.spelling).map(u64::from);
        }
        Ok(TableAliasColumnDef { name: quoted(&column.name), data_type: Some(ty) })
    };
    table.visible_positions().map(|at| definition(&table.columns[at])).collect()
}

/// Returns the query with the rows of a call. `inner` is an unused table name.
///
/// Errors: `Syntax` unless all columns have types; `WrongType` unless there is one argument.
pub(super) fn records_query(
    function: &str,
    arguments: &[Expr],
    columns: &[TableAliasColumnDef],
    inner: &str,
    schema: &dyn Schema,
) -> Result<Query> {
    let [json] = arguments else { return Err(Error::new(Code::WrongType, format!("{function} takes one argument"))) };
    let untyped = || {
        Error::new(Code::Syntax, format!("{function} needs the names and types of its columns"))
            .with_hint(format!("write {function}(...) AS r (a INT, b TEXT)"))
    };
    if columns.is_empty() {
        return Err(untyped());
    }
    let json = cast(json.clone(), if function.starts_with("jsonb") { DataType::JSONB } else { DataType::JSON });
    let is_set = function.ends_with("set");
    let objects = if is_set { call(UNNEST, vec![call(JSON_ROWS, vec![json, text(ELEMENTS)])]) } else { json };
    let item = |at: usize, expr| SelectItem::ExprWithAlias { expr, alias: quoted(&values_column_name(at)) };
    let mut items = Vec::new();
    for (at, defined) in columns.iter().enumerate() {
        let ty = defined.data_type.as_ref().ok_or_else(untyped)?;
        let (key, read_as) = (fold_case(&defined.name).text, type_text(type_to_read(ty, schema)));
        let field = call(JSON_FIELD, vec![column(inner, &values_column_name(0)), text(&key), text(&read_as)]);
        items.push(item(at, cast(field, ty.clone())));
    }
    let objects = derived_table(select(vec![item(0, objects)], Vec::new(), None), alias(inner));
    Ok(select(items, vec![without_joins(objects)], None))
}

/// Text stands for the types that are read from any string. The CAST reports those that do not exist.
fn type_to_read(written: &DataType, schema: &dyn Schema) -> ColumnType {
    let (dimensions, element) = dimensions_and_element(written);
    let ty = match user_type_name(element).and_then(|name| schema.user_type(&name)) {
        Some(UserType::Domain(domain)) => domain.ty,
        _ => column_type(element).unwrap_or(ColumnType::Text),
    };
    if dimensions > 0 { ty.scalar().array() } else { ty }
}

/// Makes `array_agg` collect its values as JSON, because the elements of an array would lose that type. Returns false
/// if it has DISTINCT, which must compare the values themselves.
pub(super) fn convert_elements_to_json(aggregate: &mut Function) -> bool {
    let FunctionArguments::List(list) = &mut aggregate.args else { return false };
    let ([FunctionArg::Unnamed(value)], None) = (&mut list.args[..], list.duplicate_treatment) else { return false };
    let element = match &*value {
        FunctionArgExpr::Expr(element) => element.clone(),
        _ => return false,
    };
    *value = FunctionArgExpr::Expr(call("to_json", vec![element]));
    true
}

pub(super) fn cast(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None }
}
