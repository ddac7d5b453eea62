//! Finds the expressions that take a whole row as a value, and resolves them with `whole_rows`.
//!
//! The walk over an expression would resolve the columns of a row a second time. So `take_row_use` takes such an
//! expression out of the tree when the walk enters it, and returns its resolved form.

use crate::resolve::Resolver;
use crate::resolve::json_records::{cast, convert_elements_to_json};
use crate::resolve::scope::Column;
use crate::resolve::whole_rows::{Row, only_if, row_as_value};
use crate::rewrite::{binary, call, chain_conditions, negated_if, text};
use model::{Code, Error, Result, sqlstate};
use sql_syntax::fold_case;
use sql_syntax::json_rows::{ELEMENTS, JSON_ROWS, JsonRows};
use sql_syntax::qualified::unexpanded_row;
use sql_syntax::set_functions::UNNEST;
use sql_syntax::types::{array_type, column_type};
use sql_syntax::whole_rows::{ARRAY_TO_JSON, JSON_LINE_BREAK, ROW_TO_JSON, takes_row_as_json, takes_row_as_text};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    AccessExpr, BinaryOperator, DataType, DuplicateTreatment, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, Ident, ObjectName, ObjectNamePart, SelectItem, SetExpr, Value,
};

impl Resolver<'_> {
    /// Returns the table if an expression is a whole row: `a.*`, or `a` if no column has that name.
    pub(super) fn row_named(&self, expr: &Expr) -> Option<String> {
        match expr {
            Expr::Nested(inner) => self.row_named(inner),
            Expr::QualifiedWildcard(name, _) => Some(last_of(name)),
            Expr::Identifier(name) => Some(fold_case(name).text).filter(|name| self.is_row(name)),
            other => unexpanded_row(other).map(last_of),
        }
    }

    /// Resolves an expression that casts, compares or constructs a row, or selects its field. It leaves NULL in place
    /// of the expression. Returns None for any other.
    pub(super) fn take_row_use(&mut self, expr: &mut Expr) -> Result<Option<Expr>> {
        use BinaryOperator::{Eq, NotEq};
        let resolved = match &mut *expr {
            Expr::Function(function) if pretty_flag(function).is_some() => self.resolve_call_with_flag(function)?,
            Expr::Cast { expr: operand, data_type, .. } => {
                let Some(table) = self.row_named(operand) else { return Ok(None) };
                if !column_type(data_type).is_ok_and(model::text::is_text) {
                    return Err(row_as_value());
                }
                **operand = self.whole_row(&table)?.into_text();
                expr.clone()
            }
            Expr::BinaryOp { left, op: op @ (Eq | NotEq), right } if self.are_rows(left, right) => {
                let (left, right) = (self.resolve_row(left)?, self.resolve_row(right)?);
                let is_known = binary(left.is_present.clone(), BinaryOperator::And, right.is_present.clone());
                only_if(is_known, negated_if(*op == Eq, are_distinct(left, right)?))
            }
            Expr::IsDistinctFrom(left, right) if self.are_rows(left, right) => {
                are_distinct(self.resolve_row(left)?, self.resolve_row(right)?)?
            }
            Expr::IsNotDistinctFrom(left, right) if self.are_rows(left, right) => {
                negated_if(true, are_distinct(self.resolve_row(left)?, self.resolve_row(right)?)?)
            }
            Expr::CompoundFieldAccess { root, access_chain } if matches!(**root, Expr::Nested(_)) => {
                let Some(AccessExpr::Dot(Expr::Identifier(name))) = access_chain.first() else { return Ok(None) };
                let Some(field) = self.field_of_row(root, &fold_case(name).text)? else { return Ok(None) };
                access_chain.remove(0);
                // The subscripts are resolved without the field.
                **root = Expr::Nested(Box::new(Expr::value(Value::Null)));
                if access_chain.is_empty() {
                    field
                } else {
                    self.resolve_exprs(expr)?;
                    if let Expr::CompoundFieldAccess { root, .. } = expr {
                        **root = Expr::Nested(Box::new(field));
                    }
                    expr.clone()
                }
            }
            other if has_wildcard_item(other) => {
                let values = self.resolve_row(other)?.fields.into_iter().map(|field| field.expr);
                call("row", values.collect())
            }
            Expr::Function(function) if is_call_of(function, ROW_TO_JSON) => match only_argument(function) {
                Some(row) if is_constructor(row) => self.resolve_row(row)?.into_json(),
                Some(Expr::Subquery(query)) => {
                    convert_selected_row(&mut query.body)?;
                    let mut subquery = Expr::Subquery(query.clone());
                    self.resolve_exprs(&mut subquery)?;
                    subquery
                }
                _ => return Ok(None),
            },
            _ => return Ok(None),
        };
        *expr = Expr::value(Value::Null);
        Ok(Some(resolved))
    }

    /// Returns the columns of `(row).*`; None unless it is a whole row, a row constructor or a call of `jsonb_each`.
    pub(super) fn all_fields_of_row(&mut self, row: &Expr) -> Result<Option<Vec<Column>>> {
        match self.row_named(row) {
            Some(table) => self.fields_of_row(&table).map(Some),
            None if is_constructor(row) => Ok(Some(self.resolve_row(row)?.fields)),
            None => self.members_of_call(row),
        }
    }

    /// Resolves `row_to_json(row, flag)` or `array_to_json(array, flag)`. The flag puts each part on its own line.
    ///
    /// Errors: `Unsupported` under the old rules, by which instances of earlier builds must plan the text too.
    fn resolve_call_with_flag(&mut self, function: &Function) -> Result<Expr> {
        let (name, mut values) = (built_in_name(function), arguments(function));
        if self.schema.has_old_rules() {
            return Err(Error::new(Code::Unsupported, format!("{name} with a flag is supported only in queries")));
        }
        values.truncate(1);
        let (is_pretty, separator) = (pretty_flag(function) == Some(true), format!(",{JSON_LINE_BREAK}"));
        if is_pretty && name == ROW_TO_JSON {
            let row = values.first().filter(|row| self.row_named(row).is_some() || is_constructor(row));
            return Ok(self.resolve_row(row.ok_or_else(not_a_row)?)?.into_json_with(&separator));
        }
        let mut plain = call(&name, values);
        self.resolve_exprs(&mut plain)?;
        if !is_pretty {
            return Ok(plain);
        }
        self.copies.take(&plain, 1)?;
        let elements = call(JSON_ROWS, vec![plain.clone(), text(ELEMENTS)]);
        let lines =
            call("concat", vec![text("["), call("array_to_string", vec![elements, text(&separator)]), text("]")]);
        Ok(cast(only_if(Expr::IsNotNull(Box::new(plain)), lines), DataType::JSON))
    }

    /// Returns the key and the value of `jsonb_each(a)` and its kin; None for any other expression. Each is a function
    /// that returns rows, and a select list takes the rows of such functions side by side.
    fn members_of_call(&mut self, row: &Expr) -> Result<Option<Vec<Column>>> {
        let Expr::Function(function) = without_parentheses(row) else { return Ok(None) };
        let name = built_in_name(function);
        let Some(rows) = JsonRows::of(&name).filter(|rows| rows.column_names(&name).len() > 1) else { return Ok(None) };
        let mut plain = function.clone();
        let Some(object) = only_argument(&mut plain) else { return Ok(None) };
        self.resolve_exprs(object)?;
        self.copies.take(&*object, 2)?;
        let parts = rows.column_names(&name).into_iter().zip(rows.arrays(std::slice::from_ref(&*object))).enumerate();
        let column = |(at, (name, array))| Column { name, expr: rows.typed(at, call(UNNEST, vec![array])) };
        Ok(Some(parts.map(column).collect()))
    }

    /// Resolves an item of a select list, which may be a whole row.
    pub(super) fn resolve_selected(&mut self, expr: &mut Expr) -> Result<()> {
        let Some(table) = self.row_named(expr) else { return self.resolve_exprs(expr) };
        // A view of the PostgreSQL port may return a row.
        let is_result = self.subquery_depth == 1 || unexpanded_row(expr).is_some();
        *expr = self.whole_row(&table)?.into_record(is_result)?;
        Ok(())
    }

    /// Writes the whole rows among the arguments of a call as `a.*`, which the walk skips.
    pub(super) fn mark_row_arguments(&self, function: &mut Function) {
        let takes_json = takes_row_as_json(&built_in_name(function));
        let FunctionArguments::List(list) = &mut function.args else { return };
        for argument in &mut list.args {
            let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = argument else { continue };
            if let Some(table) = self.row_named(value) {
                let name = ObjectName::from(vec![Ident::with_quote('"', table)]);
                *argument = FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name));
            } else if takes_json
                && let Expr::Function(aggregate) = value
                && is_call_of(aggregate, "array_agg")
            {
                if convert_elements_to_json(aggregate) {
                    *value = cast(value.clone(), array_type(DataType::JSON, 1));
                } else if arguments(aggregate).iter().any(|it| self.row_named(it).is_some()) {
                    aggregate.name = ObjectName::from(vec![Ident::new("json_agg")]);
                }
            }
        }
    }

    /// Replaces the arguments that `mark_row_arguments` has marked.
    ///
    /// Errors: `Unsupported` if the function takes no row.
    pub(super) fn resolve_row_arguments(&mut self, function: &mut Function) -> Result<()> {
        let name = built_in_name(function);
        let FunctionArguments::List(list) = &mut function.args else { return Ok(()) };
        if name == ROW_TO_JSON
            && !matches!(&list.args[..], [FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_))])
        {
            return Err(not_a_row());
        }
        // Only the binder takes a flag that is computed.
        let keeps_flag = list.args.len() > 1 && self.schema.uses_binder();
        if [ROW_TO_JSON, ARRAY_TO_JSON].contains(&name.as_str()) && !keeps_flag {
            function.name = ObjectName::from(vec![Ident::new("to_json")]);
        }
        let is_distinct = list.duplicate_treatment == Some(DuplicateTreatment::Distinct);
        for argument in &mut list.args {
            let FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(table)) = argument else { continue };
            let table = last_of(table);
            let value = match name.as_str() {
                "count" if !is_distinct => self.count_argument_for_table(&table)?,
                "count" => self.whole_row(&table)?.into_text(),
                "json_agg" => {
                    let object = cast(self.whole_row(&table)?.into_json(), DataType::Text);
                    cast(binary(text(JSON_LINE_BREAK), BinaryOperator::StringConcat, object), DataType::JSON)
                }
                name if takes_row_as_json(name) => self.whole_row(&table)?.into_json(),
                name if takes_row_as_text(name) => self.whole_row(&table)?.into_text(),
                _ => return Err(row_as_value()),
            };
            *argument = FunctionArg::Unnamed(FunctionArgExpr::Expr(value));
        }
        Ok(())
    }

    /// Whether a whole row is compared with another, or with a row constructor.
    fn are_rows(&self, left: &Expr, right: &Expr) -> bool {
        match (self.row_named(left).is_some(), self.row_named(right).is_some()) {
            (true, true) => true,
            (true, false) => is_constructor(right),
            (false, true) => is_constructor(left),
            (false, false) => false,
        }
    }

    /// Resolves a whole row or a row constructor. In a constructor, `a.*` stands for all columns of `a`.
    fn resolve_row(&mut self, row: &Expr) -> Result<Row> {
        if let Some(table) = self.row_named(row) {
            return self.whole_row(&table);
        }
        let items = match without_parentheses(row) {
            Expr::Function(function) => arguments(function),
            Expr::Tuple(items) => items.clone(),
            _ => return Err(row_as_value()),
        };
        let mut values = Vec::with_capacity(items.len());
        for mut item in items {
            if let Expr::QualifiedWildcard(table, _) = &item {
                values.extend(self.fields_of_row(&last_of(table))?.into_iter().map(|field| field.expr));
            } else {
                self.resolve_exprs(&mut item)?;
                values.push(item);
            }
        }
        Ok(Row::of_values(values))
    }

    /// Returns None unless `row` is a whole row, a row constructor with such a field, or a call of `jsonb_each`.
    ///
    /// Errors: `NoSuchColumn` if a whole row lacks the field.
    fn field_of_row(&mut self, row: &Expr, name: &str) -> Result<Option<Expr>> {
        if let Some(table) = self.row_named(row) {
            return self.qualified_column(&[Ident::with_quote('"', table), Ident::with_quote('"', name)]).map(Some);
        }
        if is_constructor(row) && !name.starts_with('f') {
            return Ok(None);
        }
        let Some(fields) = self.all_fields_of_row(row)? else { return Ok(None) };
        let field = fields.into_iter().find(|field| field.name == name);
        let field = field.ok_or_else(|| Error::new(Code::NoSuchColumn, format!("the row has no field \"{name}\"")))?;
        Ok(Some(Expr::Nested(Box::new(field.expr))))
    }
}

/// Builds the condition that two rows differ. As in PostgreSQL's comparison of records, NULL fields are equal.
fn are_distinct(left: Row, right: Row) -> Result<Expr> {
    if left.fields.len() != right.fields.len() {
        let message = format!("a row of {} values is compared with one of {}", left.fields.len(), right.fields.len());
        return Err(Error::precise(Code::InvalidStatement, sqlstate::DATATYPE_MISMATCH, message));
    }
    let values = |row: Row| row.fields.into_iter().map(|field| field.expr).chain([row.is_present]);
    let operand = |value: Expr| match value {
        Expr::Value(_) | Expr::CompoundIdentifier(_) => Box::new(value),
        other => Box::new(Expr::Nested(Box::new(other))),
    };
    let differences = values(left).zip(values(right)).map(|(a, b)| Expr::IsDistinctFrom(operand(a), operand(b)));
    Ok(chain_conditions(differences, BinaryOperator::Or, false))
}

/// Moves the conversion of `row_to_json((SELECT t FROM ...))` into the subquery.
fn convert_selected_row(body: &mut SetExpr) -> Result<()> {
    let SetExpr::Select(select) = body else { return Err(not_a_row()) };
    let [SelectItem::UnnamedExpr(row) | SelectItem::ExprWithAlias { expr: row, .. }] = &mut select.projection[..]
    else {
        return Err(not_a_row());
    };
    *row = call(ROW_TO_JSON, vec![row.clone()]);
    Ok(())
}

/// Returns the second argument of `row_to_json` or `array_to_json`, if it is TRUE or FALSE and the call has no clauses.
fn pretty_flag(function: &Function) -> Option<bool> {
    let FunctionArguments::List(list) = &function.args else { return None };
    let [_, FunctionArg::Unnamed(FunctionArgExpr::Expr(Expr::Value(flag)))] = &list.args[..] else { return None };
    let Value::Boolean(flag) = flag.value else { return None };
    let has_clauses = !list.clauses.is_empty()
        || list.duplicate_treatment.is_some()
        || function.over.is_some()
        || function.filter.is_some();
    (!has_clauses && (is_call_of(function, ROW_TO_JSON) || is_call_of(function, ARRAY_TO_JSON))).then_some(flag)
}

fn not_a_row() -> Error {
    Error::new(Code::Unsupported, "row_to_json takes only ROW(...), or the name of a table or a subquery")
        .with_hint("use to_json or json_build_object")
}

fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

fn is_constructor(expr: &Expr) -> bool {
    match without_parentheses(expr) {
        Expr::Function(function) => is_call_of(function, "row") && function.over.is_none() && function.filter.is_none(),
        other => matches!(other, Expr::Tuple(_)),
    }
}

/// Whether this is a row constructor with `a.*` among its items.
fn has_wildcard_item(expr: &Expr) -> bool {
    match expr {
        Expr::Tuple(items) => items.iter().any(|item| matches!(item, Expr::QualifiedWildcard(..))),
        Expr::Function(Function { args: FunctionArguments::List(list), .. }) => {
            list.args.iter().any(|it| matches!(it, FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(_))))
                && is_constructor(expr)
        }
        _ => false,
    }
}

fn arguments(function: &Function) -> Vec<Expr> {
    let FunctionArguments::List(list) = &function.args else { return Vec::new() };
    let value = |argument: &FunctionArg| {
        let (FunctionArg::Unnamed(arg) | FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. }) =
            argument;
        match arg {
            FunctionArgExpr::Expr(value) => value.clone(),
            FunctionArgExpr::QualifiedWildcard(name) => Expr::QualifiedWildcard(name.clone(), AttachedToken::empty()),
            _ => Expr::Wildcard(AttachedToken::empty()),
        }
    };
    list.args.iter().map(value).collect()
}

/// Returns the argument of a call that has one, and no clauses.
fn only_argument(function: &mut Function) -> Option<&mut Expr> {
    let FunctionArguments::List(list) = &mut function.args else { return None };
    let is_plain = list.clauses.is_empty() && list.duplicate_treatment.is_none();
    match &mut list.args[..] {
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(value))] if is_plain => {
            (function.over.is_none() && function.filter.is_none()).then_some(value)
        }
        _ => None,
    }
}

/// The name of a built-in function; empty for others, which the parser has qualified.
fn built_in_name(function: &Function) -> String {
    if function.name.0.len() == 1 { last_of(&function.name) } else { String::new() }
}

fn is_call_of(function: &Function, name: &str) -> bool {
    matches!(&function.name.0[..], [ObjectNamePart::Identifier(only)] if only.value.eq_ignore_ascii_case(name))
}

pub(super) fn last_of(name: &ObjectName) -> String {
    name.0.last().and_then(ObjectNamePart::as_ident).map(|name| fold_case(name).text).unwrap_or_default()
}
