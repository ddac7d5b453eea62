//! Default names of result columns without an alias, as in PostgreSQL.

use model::ColumnType;
use sql_syntax::UNNAMED_COLUMN;
use sql_syntax::fold_case;
use sql_syntax::interpreted::Callee;
use sql_syntax::types::{cast_type, spelling, user_type_name};
use sqlparser::ast::{
    AccessExpr, ArrayElemTypeDef, DataType, Expr, ObjectNamePart, SelectItem, SetExpr, TrimWhereField,
};

/// Returns the default column name for an expression of a select list.
pub fn default_column_name(expr: &Expr) -> String {
    derive_name(expr).map_or_else(|| UNNAMED_COLUMN.to_owned(), |(name, _)| name)
}

/// The strength of a name. A weak name, that of a type or of a CASE, is replaced by a strong one from inside.
#[derive(PartialEq)]
enum NameStrength {
    Weak,
    Strong,
}

fn derive_name(expr: &Expr) -> Option<(String, NameStrength)> {
    if let Some(callee) = Callee::of(expr) {
        return Some((callee.function, NameStrength::Strong));
    }
    let word = match expr {
        Expr::Identifier(name) => return Some((fold_case(name).text, NameStrength::Strong)),
        Expr::CompoundIdentifier(names) => {
            return names.last().map(|name| (fold_case(name).text, NameStrength::Strong));
        }
        Expr::QualifiedWildcard(table, _) => {
            return table.0.last()?.as_ident().map(|name| (fold_case(name).text, NameStrength::Strong));
        }
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => return derive_name(inner),
        Expr::CompoundFieldAccess { root, access_chain } => {
            let field = access_chain.iter().rev().find_map(|access| match access {
                AccessExpr::Dot(name) => derive_name(name),
                AccessExpr::Subscript(_) => None,
            });
            return field.or_else(|| derive_name(root));
        }
        Expr::Cast { expr: inner, data_type, .. } => {
            return Some(prefer_inner(derive_name(inner), &type_name(data_type)));
        }
        Expr::TypedString(typed) => return Some((type_name(&typed.data_type), NameStrength::Weak)),
        Expr::IsNormalized { negated: false, .. } => return Some(("is_normalized".to_owned(), NameStrength::Strong)),
        Expr::Interval(_) => return Some(("interval".to_owned(), NameStrength::Weak)),
        Expr::Case { else_result, .. } => {
            return Some(prefer_inner(else_result.as_deref().and_then(derive_name), "case"));
        }
        Expr::Function(function) => match function.name.0.last()? {
            ObjectNamePart::Identifier(name) => return Some((fold_case(name).text, NameStrength::Strong)),
            _ => return None,
        },
        Expr::Subquery(query) => return first_column_name(&query.body),
        Expr::Exists { negated: false, .. } => "exists",
        Expr::AtTimeZone { .. } => "timezone",
        Expr::Array(_) => "array",
        Expr::Tuple(_) => "row",
        Expr::Substring { shorthand: true, .. } => "substr",
        Expr::Substring { .. } => "substring",
        Expr::Position { .. } => "position",
        Expr::Overlay { .. } => "overlay",
        Expr::Extract { .. } => "extract",
        Expr::Ceil { .. } => "ceil",
        Expr::Floor { .. } => "floor",
        Expr::Trim { trim_where: Some(TrimWhereField::Leading), .. } => "ltrim",
        Expr::Trim { trim_where: Some(TrimWhereField::Trailing), .. } => "rtrim",
        Expr::Trim { .. } => "btrim",
        _ => return None,
    };
    Some((word.to_owned(), NameStrength::Strong))
}

fn prefer_inner(inner: Option<(String, NameStrength)>, own: &str) -> (String, NameStrength) {
    match inner {
        Some((name, NameStrength::Strong)) => (name, NameStrength::Strong),
        _ => (own.to_owned(), NameStrength::Weak),
    }
}

/// Returns the name of a query's first column.
fn first_column_name(body: &SetExpr) -> Option<(String, NameStrength)> {
    match body {
        SetExpr::Query(query) => first_column_name(&query.body),
        SetExpr::SetOperation { left, .. } => first_column_name(left),
        SetExpr::Values(_) => Some((values_column_name(0), NameStrength::Strong)),
        SetExpr::Select(select) => match select.projection.first()? {
            SelectItem::UnnamedExpr(expr) => derive_name(expr).map(|(name, _)| (name, NameStrength::Strong)),
            SelectItem::ExprWithAlias { alias, .. } => Some((fold_case(alias).text, NameStrength::Strong)),
            _ => None,
        },
        _ => None,
    }
}

/// Returns the name of a column of VALUES, by its position from 0.
pub fn values_column_name(at: usize) -> String {
    format!("column{}", at + 1)
}

/// Returns PostgreSQL's internal name of a type.
fn type_name(ty: &DataType) -> String {
    use ColumnType as T;
    match ty {
        DataType::Interval { .. } => return "interval".to_owned(),
        DataType::Array(
            ArrayElemTypeDef::SquareBracket(inner, _)
            | ArrayElemTypeDef::AngleBracket(inner)
            | ArrayElemTypeDef::Parenthesis(inner),
        ) => return type_name(inner),
        _ => {}
    }
    let name = match cast_type(ty) {
        Ok(T::Boolean) => "bool",
        Ok(T::SmallInt) => "int2",
        Ok(T::Integer) => "int4",
        Ok(T::BigInt) => "int8",
        Ok(T::Unsigned) => "unsigned",
        Ok(T::Real) => "float4",
        Ok(T::Double) => "float8",
        Ok(T::Decimal { .. } | T::Numeric { .. }) => "numeric",
        Ok(T::Char { .. }) => "bpchar",
        Ok(T::Varchar { .. }) => "varchar",
        Ok(T::Text) if spelling(ty).is_some() => "varchar",
        Ok(T::Text) => "text",
        Ok(T::Bit { is_varying: false, .. }) => "bit",
        Ok(T::Bit { is_varying: true, .. }) => "varbit",
        Ok(T::Json) => "json",
        Ok(T::Jsonb) => "jsonb",
        Ok(T::Uuid) => "uuid",
        Ok(T::Varbinary) => "bytea",
        Ok(T::Date) => "date",
        Ok(T::Time) => "time",
        Ok(T::Timestamp) => "timestamp",
        Ok(T::TimestampTz) => "timestamptz",
        Ok(T::Interval | T::Inet | T::Enum(_) | T::Array(_)) | Err(_) => {
            let bare = |stored: String| stored.rsplit('.').next().map(str::to_owned);
            return user_type_name(ty).and_then(bare).unwrap_or_else(|| ty.to_string().to_lowercase().replace('"', ""));
        }
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use super::default_column_name;
    use sql_syntax::dialect::PicodataDialect;
    use sqlparser::parser::Parser;

    /// The expected names are those of PostgreSQL 15.
    #[test]
    fn columns_are_named_as_in_postgresql() {
        for (written, name) in [
            ("1.5", "?column?"),
            ("'secret'", "?column?"),
            ("TRUE", "?column?"),
            ("t.a", "a"),
            ("(\"A\")", "A"),
            ("a + 1", "?column?"),
            ("+ a", "?column?"),
            ("a IS NULL", "?column?"),
            ("CAST(a AS TEXT)", "a"),
            ("CAST(a + 1 AS NUMERIC(10, 2))", "numeric"),
            ("1::bigint", "int8"),
            ("1::varchar", "varchar"),
            ("CAST('x' AS CHAR(5))", "bpchar"),
            ("'{1}'::int[]", "int4"),
            ("'{}'::jsonb", "jsonb"),
            ("TIMESTAMP WITH TIME ZONE '2024-01-01 00:00:00+00'", "timestamptz"),
            ("INTERVAL '1 day'", "interval"),
            ("count(*) FILTER (WHERE a = 1)", "count"),
            ("row_number() OVER (ORDER BY a)", "row_number"),
            ("nullif(a, 1)", "nullif"),
            ("CASE WHEN a = 1 THEN 2 END", "case"),
            ("CASE WHEN a = 1 THEN 2 ELSE a END", "a"),
            ("CASE WHEN a = 1 THEN 2 ELSE CAST(3 AS INT) END", "case"),
            ("EXISTS (SELECT 1)", "exists"),
            ("NOT EXISTS (SELECT 1)", "?column?"),
            ("(SELECT 1)", "?column?"),
            ("(SELECT max(a) FROM t)", "max"),
            ("(SELECT 1 AS x)", "x"),
            ("ARRAY[1, 2]", "array"),
            ("a[1]", "a"),
            ("t.a[1]", "a"),
            ("(f(a)).n", "n"),
            ("ARRAY(SELECT 1)", "array"),
            ("(1, 2)", "row"),
            ("extract(year FROM a)", "extract"),
            ("substring(a FROM 2)", "substring"),
            ("substr(a, 2)", "substr"),
            ("trim(a)", "btrim"),
            ("trim(LEADING 'a' FROM b)", "ltrim"),
            ("position('a' IN b)", "position"),
            ("a AT TIME ZONE 'UTC'", "timezone"),
            ("a COLLATE \"C\"", "a"),
            ("current_date", "current_date"),
        ] {
            let expr = Parser::new(&PicodataDialect).try_with_sql(written).unwrap().parse_expr().unwrap();
            assert_eq!(default_column_name(&expr), name, "{written}");
        }
    }
}
