//! Rewrites expressions to which the planner would give the wrong type, or which it cannot combine with other types.
//!
//! | as written                        | as planned                                             |
//! |-----------------------------------|--------------------------------------------------------|
//! | `a AT TIME ZONE z`                | `timezone(z, a)`                                       |
//! | `x'61'`                           | `CAST(x'61' AS BYTEA)`: the type that columns have     |
//! | `ARRAY[x'61', NULL]`              | the NULL cast to BYTEA                                 |
//! | `- INTERVAL '1 day 2 hours'`      | `- (INTERVAL ...)`, which negates every field           |
//! | `@ a`, `~ a`, the signs of roots  | `abs(a)`, `a # -1`, `sqrt(a)`, `cbrt(a)`               |
//! | `ROW(a, b)`                       | `(a, b)`                                               |
//! | `substring(a FROM 'x+')`          | `substring_by_pattern(a, 'x+')`                        |
//! | `a[-1:]`                          | `a[greatest(-1, 1):2147483647]`: DataFusion counts from the end |
//! | `a[1:2][3:4]`                     | `slice_dimension(a[1:2], 2, 3, 4)`                     |
//! | `a[1:2][3]`                       | `a[1:2][1:3]`                                          |
//! | `a::uuid[]`, also JSON, CHAR(n), VARCHAR(n) | `convert_to_array(a::text[], 'uuid', 1)` |
//! | `'...' = ANY (a::uuid[])`         | the literal cast to UUID                               |
//! | VALUES with CASTs to UUID or JSON, or to CHAR(n) | the whole column cast to that type, or to text |

use crate::rewrite::{binary, call, is_text_literal, text};
use model::ColumnType;
use sql_functions::functions::{array_slices, arrays, matches};
use sql_syntax::jsonb::is_jsonb_call;
use sql_syntax::literal;
use sql_syntax::time_zone::AT_TIME_ZONE;
use sql_syntax::types::{array_type, column_type, dimensions_and_element, without_time_precision};
use sqlparser::ast::{
    AccessExpr, BinaryOperator, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    ObjectNamePart, SetExpr, Subscript, TimezoneInfo, TypedString, UnaryOperator, Value, Values,
};

fn is_null_literal(expr: &Expr) -> bool {
    matches!(expr, Expr::Value(value) if value.value == Value::Null)
}

fn is_cast_to_bytes(expr: &Expr) -> bool {
    matches!(expr, Expr::Cast { data_type: DataType::Bytea, .. })
}

/// Rewrites an expression for the planner; None if it needs no change.
pub fn rewrite_expr(expr: &Expr) -> Option<Expr> {
    Some(match expr {
        Expr::AtTimeZone { timestamp, time_zone } => {
            let instant = match &**timestamp {
                text @ Expr::Value(_) => cast(text.clone(), DataType::Timestamp(None, TimezoneInfo::WithTimeZone)),
                other => other.clone(),
            };
            call(AT_TIME_ZONE, vec![time_zone.as_ref().clone(), instant])
        }
        Expr::Value(value) if matches!(value.value, Value::HexStringLiteral(_)) => cast(expr.clone(), DataType::Bytea),
        Expr::Array(array) if array.elem.iter().any(is_null_literal) && array.elem.iter().any(is_cast_to_bytes) => {
            let typed =
                |item: &Expr| if is_null_literal(item) { cast(item.clone(), DataType::Bytea) } else { item.clone() };
            Expr::Array(sqlparser::ast::Array { elem: array.elem.iter().map(typed).collect(), named: array.named })
        }
        Expr::Cast { kind: CastKind::Cast | CastKind::DoubleColon, expr: value, data_type, format: None, .. } => {
            let (depth @ 1.., element) = dimensions_and_element(data_type) else { return None };
            let ty = column_type(element).ok().filter(is_marked)?;
            let texts = cast(value.as_ref().clone(), array_type(DataType::Text, depth));
            let depth = literal::expression(&model::Value::Integer(depth as i64));
            call(arrays::NAME, vec![texts, text(&ty.to_string()), depth])
        }
        Expr::UnaryOp { op: UnaryOperator::Minus, expr: inner } if matches!(**inner, Expr::Interval(_)) => {
            Expr::UnaryOp { op: UnaryOperator::Minus, expr: Box::new(Expr::Nested(inner.clone())) }
        }
        Expr::UnaryOp { op, expr: operand } => {
            let operand = operand.as_ref();
            match op {
                UnaryOperator::PGAbs => call("abs", vec![operand.clone()]),
                UnaryOperator::PGSquareRoot => call("sqrt", vec![operand.clone()]),
                UnaryOperator::PGCubeRoot => call("cbrt", vec![operand.clone()]),
                UnaryOperator::BitwiseNot => {
                    let all_bits = cast(literal::expression(&model::Value::Integer(-1)), DataType::SmallInt(None));
                    binary(operand.clone(), BinaryOperator::PGBitwiseXor, all_bits)
                }
                _ => return None,
            }
        }
        Expr::Function(function) => {
            let [ObjectNamePart::Identifier(name)] = &function.name.0[..] else { return None };
            let FunctionArguments::List(list) = &function.args else { return None };
            if name.quote_style.is_some() || !name.value.eq_ignore_ascii_case("row") || list.args.len() < 2 {
                return None;
            }
            let value = |arg: &FunctionArg| match arg {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
                _ => None,
            };
            Expr::Tuple(list.args.iter().map(value).collect::<Option<_>>()?)
        }
        Expr::Substring { expr: text, substring_from: Some(from), substring_for: None, shorthand: false, .. }
            if is_text_literal(from) =>
        {
            call(matches::SUBSTRING, vec![text.as_ref().clone(), from.as_ref().clone()])
        }
        Expr::CompoundFieldAccess { root, access_chain } => {
            let chain: Vec<AccessExpr> = access_chain.iter().map(clamp_slice).collect();
            if chain == *access_chain {
                return None;
            }
            Expr::CompoundFieldAccess { root: root.clone(), access_chain: chain }
        }
        _ => return None,
    })
}

/// Casts a string literal to UUID if ANY or ALL compares it with an array that is cast to `uuid[]`.
pub fn cast_literal_compared_with_uuids(expr: &mut Expr) {
    if let Expr::AnyOp { left, right, .. } | Expr::AllOp { left, right, .. } = expr
        && let Expr::Cast { data_type, .. } = &**right
        && *dimensions_and_element(data_type).1 == DataType::Uuid
        && is_text_literal(left)
    {
        **left = cast(left.as_ref().clone(), DataType::Uuid);
    }
}

/// Recognises `"substring"(a, 'x+'::text)`, as which `pg_dump` writes a search by a regular expression.
pub fn rename_regex_substring_call(expr: &mut Expr) {
    let Expr::Function(function) = expr else { return };
    if let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) =
        (&mut function.name.0[..], &function.args)
        && name.value == "substring"
        && let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(pattern))] = &list.args[..]
        && matches!(pattern, Expr::Cast { data_type: DataType::Text, .. })
    {
        matches::SUBSTRING.clone_into(&mut name.value);
    }
}

/// Beside a slice, a subscript `n` means the slice `1:n`. A string is the name of a field.
pub fn subscripts_to_slices(expr: &mut Expr) {
    let Expr::CompoundFieldAccess { access_chain, .. } = expr else { return };
    let is_field = |access: &AccessExpr| match access {
        AccessExpr::Subscript(Subscript::Index { index }) => is_text_literal(index),
        other => matches!(other, AccessExpr::Dot(_)),
    };
    for dimensions in access_chain.split_mut(is_field) {
        if !dimensions.iter().any(|access| matches!(access, AccessExpr::Subscript(Subscript::Slice { .. }))) {
            continue;
        }
        for access in dimensions {
            if let AccessExpr::Subscript(Subscript::Index { index }) = access {
                let upper_bound = Some(index.clone());
                *access = AccessExpr::Subscript(Subscript::Slice { lower_bound: None, upper_bound, stride: None });
            }
        }
    }
}

/// Writes the last of several slices in a row as a call. DataFusion would take it for a slice of a slice.
pub fn slice_last_dimension(expr: &mut Expr) {
    let Expr::CompoundFieldAccess { access_chain, .. } = expr else { return };
    let is_slice =
        |access: &&AccessExpr| matches!(access, AccessExpr::Subscript(Subscript::Slice { stride: None, .. }));
    let dimension = access_chain.iter().rev().take_while(is_slice).count();
    if dimension > 1
        && let Some(AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. })) = access_chain.pop()
    {
        let number = |number: i64| literal::expression(&model::Value::Integer(number));
        let (first, last) = (lower_bound.unwrap_or(number(1)), upper_bound.unwrap_or(number(i64::MAX)));
        *expr = call(array_slices::NAME, vec![expr.clone(), number(dimension as i64), first, last]);
    }
}

/// Drops the cast of `N'a '` to CHAR in the functions that print values of any type, and so keep trailing spaces.
pub fn keep_spaces_of_printed_literals(expr: &mut Expr) {
    let Expr::Function(function) = expr else { return };
    let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) =
        (&function.name.0[..], &mut function.args)
    else {
        return;
    };
    let is_among = |names: &str| names.split(' ').any(|known| name.value.eq_ignore_ascii_case(known));
    let has_pattern = is_among("concat_ws format");
    if !has_pattern
        && !is_among("concat to_json to_jsonb json_build_array json_build_object jsonb_build_array jsonb_build_object")
    {
        return;
    }
    for argument in list.args.iter_mut().skip(has_pattern.into()) {
        if let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument
            && let Expr::Cast { expr: operand, data_type: data_type @ DataType::Char(_), .. } = &*value
            && let Some(Ok(model::Value::Text(written))) = literal::constant_value(operand)
            && let Ok(ColumnType::Char { length }) = column_type(data_type)
            && length as usize == written.chars().count()
        {
            *value = cast(text(&written), DataType::Text);
        }
    }
}

/// Clamps the bounds of an array slice, and fills in missing ones.
fn clamp_slice(access: &AccessExpr) -> AccessExpr {
    let AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, stride }) = access else {
        return access.clone();
    };
    let number = |number: i64| literal::expression(&model::Value::Integer(number));
    let at_least = |bound: &Option<Expr>, least: i64, missing: i64| match bound {
        None => number(missing),
        Some(bound) => match literal::constant_value(bound) {
            Some(Ok(model::Value::Integer(at))) => number(at.max(least)),
            // `greatest` ignores NULL, so a number that is no subscript stands in for it.
            _ => {
                let known = call("coalesce", vec![bound.clone(), number(i64::MAX)]);
                call("nullif", vec![call("greatest", vec![known, number(least)]), number(i64::MAX)])
            }
        },
    };
    AccessExpr::Subscript(Subscript::Slice {
        lower_bound: Some(at_least(lower_bound, 1, 1)),
        upper_bound: Some(at_least(upper_bound, 0, i32::MAX.into())),
        stride: stride.clone(),
    })
}

/// Gives each column of a query's VALUES one type, if some cell has an explicit one.
pub fn unify_values_types(body: &mut SetExpr) {
    match body {
        SetExpr::Values(values) => (0..values.rows.first().map_or(0, |row| row.content.len()))
            .for_each(|column| unify_column_type(values, column)),
        SetExpr::SetOperation { left, right, .. } => {
            unify_values_types(left);
            unify_values_types(right);
        }
        _ => {}
    }
}

fn unify_column_type(values: &mut Values, column: usize) {
    let mut cells: Vec<&mut Expr> = values.rows.iter_mut().filter_map(|row| row.content.get_mut(column)).collect();
    // A quoted literal takes the type of the other cells.
    if let Some(written) = cells.iter().find_map(|cell| explicit_type(cell)) {
        for cell in &mut cells {
            if let Some(Ok(model::Value::Text(text))) = literal::constant_value(cell) {
                **cell = match (&written, text.trim().parse()) {
                    (Some(written), _) => cast(cell.clone(), written.clone()),
                    (None, Ok(number)) => literal::expression(&model::Value::Decimal(number)),
                    (None, Err(_)) => continue,
                };
            }
        }
    }
    let Some(first) = cells.first().map(|cell| marked_type(cell)) else { return };
    if cells.iter().all(|cell| marked_type(cell) == first) {
        return;
    }
    let special = cells.iter().filter_map(|cell| marked_type(cell)).find(|ty| !is_text(*ty));
    for cell in cells {
        match special {
            Some(ColumnType::Uuid) if marked_type(cell) != special => *cell = cast(cell.clone(), DataType::Uuid),
            Some(ColumnType::Jsonb) if marked_type(cell) != special => *cell = cast(cell.clone(), DataType::JSONB),
            Some(_) if marked_type(cell) != special => *cell = cast(cell.clone(), DataType::JSON),
            Some(_) => {}
            // Strings of different declared lengths become plain text.
            None => *cell = binary(Expr::Nested(Box::new(cell.clone())), BinaryOperator::StringConcat, text("")),
        }
    }
}

/// Returns the explicit type of an expression unless it is a string: `Some(None)` for any number.
fn explicit_type(expr: &Expr) -> Option<Option<DataType>> {
    let written = match expr {
        Expr::Nested(inner) => return explicit_type(inner),
        Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => data_type,
        other => {
            return match literal::constant_value(other)?.ok()? {
                model::Value::Integer(_) | model::Value::Decimal(_) => Some(None),
                model::Value::Boolean(_) => Some(Some(DataType::Boolean)),
                model::Value::Bytes(_) => Some(Some(DataType::Bytea)),
                _ => None,
            };
        }
    };
    let ty = column_type(written).ok().filter(|ty| !is_text(*ty))?;
    let is_number = ty.is_integer() || matches!(ty, ColumnType::Real | ColumnType::Double | ColumnType::Decimal { .. });
    Some((!is_number).then(|| without_time_precision(written)))
}

fn is_text(ty: ColumnType) -> bool {
    matches!(ty, ColumnType::Text | ColumnType::Char { .. } | ColumnType::Varchar { .. })
}

/// Returns the explicit type of an expression if DataFusion represents it as a plain string.
fn marked_type(expr: &Expr) -> Option<ColumnType> {
    let ty = match expr {
        Expr::Nested(inner) => return marked_type(inner),
        Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => data_type,
        other => return is_jsonb_call(other).then_some(ColumnType::Jsonb),
    };
    column_type(ty).ok().filter(is_marked)
}

fn is_marked(ty: &ColumnType) -> bool {
    ty.is_json() || matches!(ty, ColumnType::Uuid | ColumnType::Char { .. } | ColumnType::Varchar { .. })
}

pub fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, array: false, format: None }
}
