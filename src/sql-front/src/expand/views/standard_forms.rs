//! Writes the internal calls in a view's stored query as the SQL that they stand for, for dumps and for the binder.
//!
//! A view is stored after name resolution, which has rewritten these forms:
//!
//! | as stored                                      | as printed                                 |
//! |------------------------------------------------|--------------------------------------------|
//! | the fields of `unnest(numbered_rows(...))`     | a function in FROM, or WITH ORDINALITY     |
//! | `json_field` of each object                    | `json_to_record` or its kin in FROM        |
//! | `unnest(series_as_array(...))` and the like    | `generate_series(...)`                     |
//! | `unnest(json_rows(...))`                       | `(json_each(...)).value` and the like      |
//! | a constant or a marked key of GROUP BY         | `COALESCE(key)`, which is not a position   |
//! | `array_or_empty` of a subquery                 | `ARRAY(query)`                             |
//! | the text of `struct(...)`                      | the text of `ROW(...)`                     |
//! | the columns that SEARCH and CYCLE have added   | the same with `ARRAY[...]` and `ROW(...)`  |

use crate::parse::template::parse_query_template;
use model::{Result, Value};
use sql_syntax::array_rows::{ARRAY_OR_EMPTY, NUMBERED_ROWS, numbered_field};
use sql_syntax::call::{SINGLE_ROW_FUNCTION, builtin_call};
use sql_syntax::functions::is_callable_by_users;
use sql_syntax::json_rows::{ELEMENT_TEXTS, ELEMENTS, JSON_FIELD, JSON_ROWS, KEYS, VALUE_TEXTS, VALUES};
use sql_syntax::jsonpath::{PATH_QUERY, PATH_QUERY_ARRAY};
use sql_syntax::literal;
use sql_syntax::parts::{column, quoted};
use sql_syntax::search_and_cycle::{NEXT_PREFIX, TRAVERSAL_COLUMN_PREFIX};
use sql_syntax::set_functions::{EXPAND_ARRAY, UNNEST, set_function_of_array_function};
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::whole_rows::JSON_LINE_BREAK;
use sqlparser::ast::{
    AccessExpr, Array, BinaryOperator, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    GroupByExpr, Ident, ObjectName, ObjectNamePart, Query, Select, SelectItem, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, TableWithJoins,
};

pub fn restore(query: &mut Query) -> Result<()> {
    walk::change(query, &mut StandardForms)
}

struct StandardForms;

impl RewritingVisitor for StandardForms {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        if let Some(call) = numbered_call(factor) {
            *factor = call;
        }
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        if let Some(records) = records_select(select) {
            *select = records;
        }
        if let GroupByExpr::Expressions(keys, _) = &mut select.group_by {
            keys.iter_mut().for_each(|key| wrap_constant_key(key, &mut select.projection));
        }
        for item in &mut select.projection {
            if let SelectItem::ExprWithAlias { expr, alias } = item
                && [TRAVERSAL_COLUMN_PREFIX, NEXT_PREFIX].iter().any(|prefix| alias.value.starts_with(prefix))
            {
                walk::change(expr, &mut TraversalColumn)?;
            }
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Expr::Cast { expr: operand, .. } = expr
            && let Some(row) = row_constructor(operand)
        {
            **operand = row;
        }
        let restored = match call_of(expr) {
            Some((ARRAY_OR_EMPTY, arguments)) => array_query(&arguments),
            Some((UNNEST, arrays)) => {
                json_call(&arrays).or_else(|| set_call(&arrays)).map(|(name, arguments)| selected_set(&name, arguments))
            }
            Some(("as_written" | SINGLE_ROW_FUNCTION, marked)) => {
                Some(builtin_call("COALESCE", marked.into_iter().take(1)))
            }
            _ => None,
        };
        if let Some(restored) = restored {
            *expr = restored;
        }
        Ok(())
    }
}

/// Returns `ROW(...)` for `struct(...)`.
pub(super) fn row_constructor(expr: &Expr) -> Option<Expr> {
    let ("struct", fields) = call_of(expr)? else { return None };
    Some(builtin_call("ROW", fields))
}

/// Returns the standard form of the `array_to_string(json_rows(...), separator)` that prints an array on several lines.
pub(super) fn element_texts(expr: &Expr) -> Result<Option<Expr>> {
    let Some(("array_to_string", mut arguments)) = call_of(expr) else { return Ok(None) };
    let Some((name, json)) = arguments.get(..1).and_then(json_call) else { return Ok(None) };
    let mut query = parse_query_template("SELECT 1")?;
    if let SetExpr::Select(select) = &mut *query.body {
        select.projection = vec![SelectItem::UnnamedExpr(builtin_call(&name, json))];
    }
    arguments[0] = array_of(*query);
    Ok(Some(builtin_call("array_to_string", arguments)))
}

/// In `json_agg` of whole rows, resolution puts a line break before each. Returns the call without the first of them.
pub(super) fn without_first_break(expr: &Expr) -> Option<Expr> {
    let ("json_agg", arguments) = call_of(expr)? else { return None };
    let [Expr::Cast { expr: row, .. }] = &arguments[..] else { return None };
    let mut row = &**row;
    while let Expr::Nested(inner) = row {
        row = inner;
    }
    let Expr::BinaryOp { left, op: BinaryOperator::StringConcat, .. } = row else { return None };
    let text = |text: &str| literal::expression(&Value::Text(text.into()));
    let arguments = [cast(expr.clone(), DataType::Text), text(&format!(r"^\[{JSON_LINE_BREAK}")), text("[")];
    (string(left)? == JSON_LINE_BREAK).then(|| cast(builtin_call("regexp_replace", arguments), DataType::JSON))
}

/// PostgreSQL refuses a bare constant in GROUP BY, where resolution has put it in the place of its alias.
fn wrap_constant_key(key: &mut Expr, projection: &mut [SelectItem]) {
    match key {
        Expr::GroupingSets(sets) | Expr::Rollup(sets) | Expr::Cube(sets) => {
            sets.iter_mut().flatten().for_each(|key| wrap_constant_key(key, projection))
        }
        Expr::Tuple(keys) => keys.iter_mut().for_each(|key| wrap_constant_key(key, projection)),
        Expr::Value(_) => {
            let wrapped = builtin_call("COALESCE", [key.clone()]);
            for item in projection {
                if let SelectItem::ExprWithAlias { expr, .. } | SelectItem::UnnamedExpr(expr) = item
                    && expr == key
                {
                    expr.clone_from(&wrapped);
                }
            }
            *key = wrapped;
        }
        _ => {}
    }
}

/// Builds the call of a set-returning function in a select list. That of `json_each` stands for its values.
fn selected_set(name: &str, arguments: Vec<Expr>) -> Expr {
    let call = builtin_call(name, arguments);
    if !name.contains("_each") {
        return call;
    }
    let access_chain = vec![AccessExpr::Dot(Expr::Identifier(Ident::new("value")))];
    Expr::CompoundFieldAccess { root: Box::new(Expr::Nested(Box::new(call))), access_chain }
}

/// Rewrites the value of a column that `resolve::search_and_cycle` has added.
struct TraversalColumn;

impl RewritingVisitor for TraversalColumn {
    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Some((name, arguments)) = call_of(expr) else { return Ok(()) };
        let (text, number) =
            (|it: &str| literal::expression(&Value::Text(it.into())), |it| literal::expression(&Value::Integer(it)));
        *expr = match (name, &arguments[..]) {
            ("struct", _) => builtin_call("ROW", arguments),
            ("make_array", _) => Expr::Array(Array { elem: arguments, named: true }),
            ("array_concat", _) => builtin_call("array_cat", arguments),
            ("array_has", [path, row]) => {
                let (left, right) = (Box::new(row.clone()), Box::new(path.clone()));
                Expr::AnyOp { left, compare_op: BinaryOperator::Eq, right, is_some: false }
            }
            // The depth is the first field. PostgreSQL cannot select it from a row without a type, but can print that.
            ("get_field", [row, _]) => {
                let fields = builtin_call("substr", [cast(row.clone(), DataType::Text), number(2)]);
                cast(builtin_call("split_part", [fields, text(","), number(1)]), DataType::Int(None))
            }
            _ => return Ok(()),
        };
        Ok(())
    }
}

/// Returns the call whose rows `resolve::table_functions` has built from `numbered_rows`.
fn numbered_call(factor: &TableFactor) -> Option<TableFactor> {
    let TableFactor::Derived { subquery, alias: Some(alias), .. } = factor else { return None };
    let select = subquery.body.as_select()?;
    let (UNNEST, rows) = call_of(only_value(only_subquery(select)?.0)?)? else { return None };
    let (NUMBERED_ROWS, arrays) = call_of(rows.first()?)? else { return None };
    let items = select.projection.iter().map(named_value).collect::<Option<Vec<_>>>()?;
    let (name, arguments) = match call_of(items.first()?.1) {
        Some(("split_part", _)) => ("pg_options_to_table".to_owned(), arrays.clone()),
        _ => json_call(&arrays).or_else(|| set_call(&arrays)).unwrap_or_else(|| (UNNEST.to_owned(), arrays.clone())),
    };
    let last_field = call_of(items.last()?.1).and_then(|(_, arguments)| string(arguments.last()?));
    let has_ordinality = last_field == Some(numbered_field(arrays.len()));
    let columns = items.iter().map(|(name, _)| TableAliasColumnDef { name: (*name).clone(), data_type: None });
    Some(table_function(&name, arguments, has_ordinality, TableAlias { columns: columns.collect(), ..alias.clone() }))
}

/// Returns the name and the arguments of the function whose columns are these calls of `json_rows`.
fn json_call(arrays: &[Expr]) -> Option<(String, Vec<Expr>)> {
    let (JSON_ROWS, arguments) = call_of(arrays.last()?)? else { return None };
    let [json, part] = &arguments[..] else { return None };
    if let Some((PATH_QUERY_ARRAY, arguments)) = call_of(json) {
        return Some((PATH_QUERY.to_owned(), arguments));
    }
    let suffix = match string(part)?.as_str() {
        ELEMENTS => "array_elements",
        ELEMENT_TEXTS => "array_elements_text",
        KEYS => "object_keys",
        VALUES => "each",
        VALUE_TEXTS => "each_text",
        _ => return None,
    };
    Some(of_json_family(suffix, json))
}

/// Returns the `json_` or `jsonb_` function for an argument, which resolution has cast to JSONB for the latter.
fn of_json_family(suffix: &str, json: &Expr) -> (String, Vec<Expr>) {
    let family = if matches!(json, Expr::Cast { data_type: DataType::JSONB, .. }) { "jsonb" } else { "json" };
    // Without this, each dump and restore would add a cast.
    let once = match json {
        Expr::Cast { expr, data_type, .. } if matches!(&**expr, Expr::Cast { data_type: own, .. } if own == data_type) => {
            &**expr
        }
        _ => json,
    };
    (format!("{family}_{suffix}"), vec![once.clone()])
}

/// Returns the name and the arguments of the function whose rows an internal function returns as this array.
fn set_call(arrays: &[Expr]) -> Option<(String, Vec<Expr>)> {
    let [array] = arrays else { return None };
    let (name, arguments) = call_of(array).filter(|(name, _)| !is_callable_by_users(name))?;
    let name = set_function_of_array_function(name)?;
    Some((if name == EXPAND_ARRAY { format!("information_schema.{name}") } else { name.to_owned() }, arguments))
}

/// Rewrites a SELECT of `resolve::json_records`, so that it reads the function.
fn records_select(select: &Select) -> Option<Select> {
    let (objects, alias) = only_subquery(select)?;
    let (mut columns, mut projection) = (Vec::new(), Vec::new());
    for item in &select.projection {
        let (name, Expr::Cast { expr: field, data_type, .. }) = named_value(item)? else { return None };
        let (JSON_FIELD, arguments) = call_of(field)? else { return None };
        let key = string(arguments.get(1)?)?;
        projection.push(SelectItem::ExprWithAlias { expr: column(&alias.name.value, &key), alias: name.clone() });
        columns.push(TableAliasColumnDef { name: quoted(&key), data_type: Some(data_type.clone()) });
    }
    if columns.is_empty() {
        return None;
    }
    let objects = only_value(objects)?;
    let (name, arguments) = match call_of(objects) {
        Some((UNNEST, arrays)) => of_json_family("to_recordset", call_of(arrays.first()?)?.1.first()?),
        _ => of_json_family("to_record", objects),
    };
    let relation = table_function(&name, arguments, false, TableAlias { columns, ..alias.clone() });
    Some(Select { projection, from: vec![TableWithJoins { relation, joins: Vec::new() }], ..select.clone() })
}

/// Returns `ARRAY(query)` for the argument that `resolve::array_query` has built.
fn array_query(arguments: &[Expr]) -> Option<Expr> {
    let [Expr::Subquery(collected)] = arguments else { return None };
    let mut query = only_subquery(collected.body.as_select()?)?.0.clone();
    // Any further columns are copies of its sort keys.
    if let SetExpr::Select(select) = &mut *query.body {
        select.projection.truncate(1);
    }
    Some(array_of(query))
}

fn array_of(query: Query) -> Expr {
    let mut array = builtin_call("ARRAY", []);
    if let Expr::Function(function) = &mut array {
        function.args = FunctionArguments::Subquery(Box::new(query));
    }
    array
}

/// Returns the name and the positional arguments of a call without a schema.
fn call_of(expr: &Expr) -> Option<(&str, Vec<Expr>)> {
    let Expr::Function(function) = expr else { return None };
    let ([ObjectNamePart::Identifier(name)], FunctionArguments::List(list)) = (&function.name.0[..], &function.args)
    else {
        return None;
    };
    let value = |argument: &FunctionArg| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
        _ => None,
    };
    Some((name.value.as_str(), list.args.iter().map(value).collect::<Option<_>>()?))
}

/// Returns the subquery that is the whole FROM of a SELECT, and its alias.
fn only_subquery(select: &Select) -> Option<(&Query, &TableAlias)> {
    let [TableWithJoins { relation: TableFactor::Derived { subquery, alias, .. }, joins }] = &select.from[..] else {
        return None;
    };
    Some((&**subquery, alias.as_ref().filter(|_| joins.is_empty())?))
}

fn only_value(query: &Query) -> Option<&Expr> {
    let [item] = &query.body.as_select()?.projection[..] else { return None };
    named_value(item).map(|(_, value)| value)
}

fn named_value(item: &SelectItem) -> Option<(&Ident, &Expr)> {
    if let SelectItem::ExprWithAlias { expr, alias } = item { Some((alias, expr)) } else { None }
}

fn string(expr: &Expr) -> Option<String> {
    if let Some(Ok(Value::Text(text))) = literal::constant_value(expr) { Some(text) } else { None }
}

fn table_function(name: &str, arguments: Vec<Expr>, with_ordinality: bool, alias: TableAlias) -> TableFactor {
    let args = arguments.into_iter().map(|value| FunctionArg::Unnamed(FunctionArgExpr::Expr(value))).collect();
    let name = ObjectName::from(vec![Ident::new(name)]);
    TableFactor::Function { lateral: false, name, args, with_ordinality, alias: Some(alias) }
}

fn cast(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None }
}
