//! Turns rows in memory into a relation that the engine can query: a VALUES list cast to the table's column types.

use crate::parse::template::parse_query_template;
use crate::plain_numeric::without_padding;
use model::types::TypeSpelling;
use model::{Column, ColumnType, Error, Result, Table, Value};
use postgres::types::Type;
use sql_cluster::Schema;
use sql_syntax::literal;
use sql_syntax::parts::{quoted, quoted_text};
pub(super) use sql_syntax::whole_rows::ROW_NUMBER_COLUMN;
use sqlparser::ast::{Expr, Ident, SetExpr, TableFactor, TableWithJoins};
use std::borrow::Cow;

/// Builds a relation of this name from rows of a table, with an extra column for the row number. If there are no rows,
/// it has one row of NULLs.
pub(super) fn relation<'r>(
    table: &Table,
    name: &str,
    rows: impl Iterator<Item = &'r [Value]>,
    schema: &dyn Schema,
) -> Result<TableWithJoins> {
    relation_of_columns(&table.columns.iter().collect::<Vec<_>>(), name, rows, schema)
}

/// Like `relation`, for rows that have only these columns.
pub(super) fn relation_of_columns<'r>(
    columns: &[&Column],
    name: &str,
    rows: impl Iterator<Item = &'r [Value]>,
    schema: &dyn Schema,
) -> Result<TableWithJoins> {
    let uses_binder = schema.uses_binder();
    let casts = columns.iter().enumerate().map(|(at, column)| {
        // The engine takes a cast of untyped NULLs to one of these types for a plain string.
        let as_text = if matches!(column.ty, ColumnType::Json | ColumnType::Uuid) { "::VARCHAR" } else { "" };
        let ty = if uses_binder { declared_sql_type(column) } else { sql_type(column.ty) };
        format!("CAST(\"v\".\"c{at}\"{as_text} AS {ty}) AS {}", quoted_text(&column.name))
    });
    let casts: Vec<String> = casts.collect();
    let names: Vec<String> = (0..columns.len()).map(|at| format!("\"c{at}\"")).collect();
    let text = format!(
        "SELECT 1 FROM (SELECT \"v\".\"{ROW_NUMBER_COLUMN}\", {} FROM (VALUES (1)) AS \"v\" (\"{ROW_NUMBER_COLUMN}\", {})) AS {}",
        casts.join(", "),
        names.join(", "),
        quoted_text(name)
    );
    let mut query = parse_query_template(&text)?;
    let outer = only_from(&mut query.body)?;
    if !uses_binder {
        literal::keep_element_types(subquery(outer)?);
    }
    let inner = only_from(&mut subquery(outer)?.body)?;
    let SetExpr::Values(values) = &mut *subquery(inner)?.body else { return Err(bad_template()) };
    let pattern = values.rows.pop().ok_or_else(bad_template)?;
    let mut push = |number: usize, row: &mut dyn Iterator<Item = &Value>| {
        let mut parens = pattern.clone();
        parens.content = std::iter::once(Value::Integer(number as i64)).map(|n| literal::expression(&n)).collect();
        parens.content.extend(row.enumerate().map(|(at, value)| match columns.get(at) {
            Some(column) if uses_binder => literal::cast_operand(&as_scanned(value, column)),
            _ => literal::cast_operand(value),
        }));
        values.rows.push(parens);
    };
    let mut count = 0;
    for row in rows {
        push(count, &mut row.iter());
        count += 1;
    }
    if count == 0 {
        push(0, &mut std::iter::repeat_n(&Value::Null, columns.len()));
    }
    Ok(outer.clone())
}

fn only_from(body: &mut SetExpr) -> Result<&mut TableWithJoins> {
    match body {
        SetExpr::Select(select) => select.from.first_mut().ok_or_else(bad_template),
        _ => Err(bad_template()),
    }
}

pub(super) fn subquery(from: &mut TableWithJoins) -> Result<&mut sqlparser::ast::Query> {
    match &mut from.relation {
        TableFactor::Derived { subquery, .. } => Ok(subquery),
        _ => Err(bad_template()),
    }
}

fn bad_template() -> Error {
    Error::internal("generated SQL has an unexpected structure")
}

/// The type that the binder gives a column when it reads the table.
pub(crate) fn declared_sql_type(column: &Column) -> String {
    let (ty, modifier) = Type::of_declared(column);
    if ty.is_user_defined() { column.ty.to_string() } else { ty.format(modifier) }
}

/// A scan removes the zeros with which a NUMERIC without a precision is stored.
pub(crate) fn as_scanned<'v>(value: &'v Value, column: &Column) -> Cow<'v, Value> {
    match value {
        Value::Decimal(_) | Value::Array(_) if column.spelling == Some(TypeSpelling::Numeric) => {
            Cow::Owned(without_padding(value))
        }
        _ => Cow::Borrowed(value),
    }
}

/// The engine's name for a type. Stored strings already fit their lengths, so only the length of CHAR matters, for
/// padding.
fn sql_type(ty: ColumnType) -> String {
    use ColumnType as T;
    match ty {
        T::Boolean => "BOOLEAN".into(),
        T::SmallInt => "SMALLINT".into(),
        T::Integer => "INTEGER".into(),
        T::BigInt | T::Unsigned => "BIGINT".into(),
        T::Real => "REAL".into(),
        T::Double => "DOUBLE PRECISION".into(),
        T::Decimal { precision, scale } => format!("DECIMAL({precision}, {scale})"),
        T::Numeric { .. } => sql_type(ty.with_numeric_as_decimal()),
        T::Char { length } => format!("CHAR({length})"),
        T::Varchar { .. } | T::Text => "VARCHAR".into(),
        T::Jsonb => "JSONB".into(),
        T::Json | T::Uuid | T::Interval | model::canonical_text_types!() | T::Array(_) => {
            ty.with_numeric_as_decimal().to_string()
        }
        T::Varbinary => "BYTEA".into(),
        T::Date => "DATE".into(),
        T::Time => "TIME".into(),
        T::Timestamp => "TIMESTAMP(6)".into(),
        T::TimestampTz => "TIMESTAMP(6) WITH TIME ZONE".into(),
    }
}

/// A column of a relation.
pub(super) fn column(relation: &str, name: &str) -> Expr {
    let parts: Vec<Ident> = vec![quoted(relation), quoted(name)];
    Expr::CompoundIdentifier(parts)
}
