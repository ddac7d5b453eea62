//! Rewrites the operations on whole records as operations on scalars, because the engine has no type for rows.
//!
//! | as written                              | as bound                                                 |
//! |-----------------------------------------|----------------------------------------------------------|
//! | `r.*` in a select list, VALUES or ROW   | its fields                                               |
//! | `r IS NULL`, `to_json(r)`, `r::text`    | a placeholder whose value the interpreter computes       |
//! | `r IS DISTINCT FROM s`, `r = s`         | comparisons of the fields                                |
//! | any other use, for the binder           | its text, with a cast to a type with its fields          |
//! | `coalesce(r, s)`, CASE of records       | a CASE of whatever is needed of each                     |

use super::arrays::is_self_contained;
use super::binder::{Binder, Input, RecordView, shifted};
use super::queries::name_parts;
use crate::body::datum::{Field, RowType, row_type_of, sized_type};
use crate::expand::calls::functions_named;
use crate::expand::inlining::inlinable_query;
use crate::expand::row_arguments::takes_rows;
use crate::parse::name_scope::NameScope;
use crate::statement::Statement;
use model::routine::{Returns, Routine};
use model::{Code, Error, Result, Value, sqlstate, text};
use postgres::types::Type;
use sql_syntax::call::builtin_call;
use sql_syntax::interpreted::ALL_FIELDS;
use sql_syntax::literal;
use sql_syntax::parts::{alias, column, derived_table, quoted, select, without_joins};
use sql_syntax::stored_value::declared_type;
use sql_syntax::types::{column_type, user_type_name};
use sql_syntax::whole_rows::{ROW_TO_JSON, takes_row_as_json, takes_row_as_text};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{
    self, BinaryOperator, CaseWhen, CastKind, DataType, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArguments, ObjectName, SelectItem, TableFactor, UnaryOperator,
};
use std::sync::Arc;

/// The kind of value that the place of an expression needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expected {
    Any,
    Record,
}

/// A bound expression, whose scalar parts have the type `F`.
#[derive(Debug)]
pub(crate) enum Computation<F> {
    Variable(usize),
    Scalar(F),
    /// One of several records. The value of `F` is the position of its variable, or NULL.
    Choice(F),
    /// `ROW(...)`, with the row type that it is cast to.
    Row {
        items: Vec<F>,
        ty: Option<RowType>,
    },
    /// The call of a function that returns a row, as a query. With `has_null_flag`, one more column tells whether the
    /// row itself is NULL.
    Call {
        query: Box<Statement>,
        has_null_flag: bool,
    },
}

/// The scalar that is needed of a record.
#[derive(Clone, Copy)]
enum Part<'p> {
    View(RecordView),
    Field(&'p str),
    Position,
}

/// An operand of a comparison of rows.
struct ComparedRow {
    is_absent: Expr,
    /// None if it is NULL and has no type.
    fields: Option<Vec<Expr>>,
}

fn unnested(expr: &Expr) -> &Expr {
    if let Expr::Nested(inner) = expr { unnested(inner) } else { expr }
}

fn is_null_literal(expr: &Expr) -> bool {
    matches!(unnested(expr), Expr::Value(value) if value.value == ast::Value::Null)
}

/// The name of a built-in function; empty for others, which the parser has qualified.
fn built_in_name(function: &Function) -> String {
    let mut parts = name_parts(&function.name);
    parts.pop().filter(|_| parts.is_empty()).unwrap_or_default()
}

fn argument_value(argument: &FunctionArg) -> Option<Expr> {
    match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => Some(value.clone()),
        FunctionArg::Unnamed(FunctionArgExpr::QualifiedWildcard(name)) => {
            Some(Expr::QualifiedWildcard(name.clone(), AttachedToken::empty()))
        }
        _ => None,
    }
}

/// The arguments of a call of this built-in function.
pub(super) fn arguments_of(expr: &Expr, name: &str) -> Option<Vec<Expr>> {
    let Expr::Function(function @ Function { args: FunctionArguments::List(list), .. }) = expr else { return None };
    if built_in_name(function) == name { list.args.iter().map(argument_value).collect() } else { None }
}

/// The items of `ROW(a, b)` or `(a, b)`.
fn row_items(expr: &Expr) -> Option<Vec<Expr>> {
    match unnested(expr) {
        Expr::Tuple(items) => Some(items.clone()),
        other => arguments_of(other, "row"),
    }
}

fn nested(expr: Expr) -> Box<Expr> {
    Box::new(Expr::Nested(Box::new(expr)))
}

fn negated(expr: Expr) -> Expr {
    Expr::UnaryOp { op: UnaryOperator::Not, expr: nested(expr) }
}

pub(super) fn cast(expr: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(expr), data_type, array: false, format: None }
}

pub(super) fn case(operand: Option<Box<Expr>>, conditions: Vec<CaseWhen>, otherwise: Expr) -> Expr {
    let (case_token, end_token) = (AttachedToken::empty(), AttachedToken::empty());
    Expr::Case { case_token, end_token, operand, conditions, else_result: Some(Box::new(otherwise)) }
}

/// Builds `SELECT (row).*, CAST(row AS TEXT) IS NULL FROM (SELECT call AS row)`.
fn fields_with_null_flag(call: Expr) -> Box<Statement> {
    let inner = select(vec![SelectItem::ExprWithAlias { expr: call, alias: quoted("row") }], Vec::new(), None);
    let access_chain = vec![ast::AccessExpr::Dot(Expr::Identifier(quoted(ALL_FIELDS)))];
    let fields = Expr::CompoundFieldAccess { root: nested(column("call", "row")), access_chain };
    let is_null = Expr::IsNull(Box::new(cast(column("call", "row"), DataType::Text)));
    let from = vec![without_joins(derived_table(inner, alias("call")))];
    Box::new(Statement::Query(Box::new(select([fields, is_null].map(SelectItem::UnnamedExpr).into(), from, None))))
}

/// Joins conditions with OR in a balanced tree, so that a wide row does not exceed the limits on depth.
fn any_of(mut conditions: Vec<Expr>) -> Expr {
    if conditions.len() < 2 {
        return conditions.pop().unwrap_or_else(|| literal::expression(&Value::Boolean(false)));
    }
    let right = conditions.split_off(conditions.len() / 2);
    Expr::BinaryOp { left: nested(any_of(conditions)), op: BinaryOperator::Or, right: nested(any_of(right)) }
}

impl Binder<'_> {
    /// Binds an expression whose value may be a record. `compile` is applied to each of its scalar parts.
    ///
    /// Errors: as `expression`.
    pub fn computation<F>(
        &mut self,
        expr: &Expr,
        expected: Expected,
        compile: fn(Expr) -> F,
    ) -> Result<Computation<F>> {
        let named = self.record_named(expr).or_else(|| self.variable(expr));
        if let Some(variable) = named.filter(|variable| self.catalog_type(*variable).is_none()) {
            return Ok(Computation::Variable(variable));
        }
        if self.is_record(expr) {
            let mut position = self.part_of(expr, Part::Position)?;
            return self.expression(&mut position).map(|()| Computation::Choice(compile(position)));
        }
        let (row, ty) = match unnested(expr) {
            Expr::Cast { expr: row, data_type, .. } => {
                let schema = self.environment.schema;
                let ty = NameScope::new(schema, schema.search_path()).resolve_type_or_row(data_type);
                match user_type_name(&ty).and_then(|name| schema.table(&name)) {
                    Some(table) => (&**row, Some(row_type_of(&table))),
                    None => (expr, None),
                }
            }
            _ => (expr, None),
        };
        if let Some(items) = row_items(row) {
            let mut items = self.with_expanded_records(items)?;
            items.iter_mut().try_for_each(|item| self.expression(item))?;
            return Ok(Computation::Row { items: items.into_iter().map(compile).collect(), ty });
        }
        if let Expr::Function(function @ Function { args: FunctionArguments::List(list), .. }) = unnested(expr)
            && expected == Expected::Record
            && (built_in_name(function).is_empty() || self.populates_record(function))
        {
            if self.may_return_null_row(function) {
                let mut call = unnested(expr).clone();
                self.expression(&mut call)?;
                return Ok(Computation::Call { query: fields_with_null_flag(call), has_null_flag: true });
            }
            let (name, args) = (function.name.clone(), list.args.clone());
            let call = TableFactor::Function { lateral: false, name, args, with_ordinality: false, alias: None };
            let query = select(vec![SelectItem::Wildcard(Default::default())], vec![without_joins(call)], None);
            let mut query = Box::new(Statement::Query(Box::new(query)));
            return self.statement(&mut query).map(|()| Computation::Call { query, has_null_flag: false });
        }
        let mut value = expr.clone();
        self.measures_arrays = is_self_contained(expr);
        self.expression(&mut value)?;
        // A field that holds a row needs no query to give its text.
        if let Expr::Cast { expr: text, data_type: DataType::Struct(..), .. } = value {
            value = *text;
        }
        Ok(Computation::Scalar(compile(value)))
    }

    /// In FROM, such a row would be one of NULLs. An inlined function always has a row.
    fn may_return_null_row(&self, call: &Function) -> bool {
        let schema = self.environment.schema;
        let needs_from = |it: &Arc<Routine>| {
            matches!(it.returns, Returns::Record { .. }) && (it.outputs().count() < 2 || it.has_row_outputs())
        };
        let may_be_null = |it: &Arc<Routine>| {
            matches!(it.returns, Returns::RowOf { .. } | Returns::Record { .. })
                && !it.returns.is_set()
                && matches!(inlinable_query(it, schema), Ok(None))
        };
        let called =
            functions_named(&call.name, schema).filter(|_| schema.uses_binder() && built_in_name(call).is_empty());
        called.is_some_and(|it| it.functions.iter().any(may_be_null) && !it.functions.iter().any(needs_from))
    }

    /// Whether this is a call such as `jsonb_populate_record(NEW, changes)`.
    fn populates_record(&self, call: &Function) -> bool {
        let FunctionArguments::List(list) = &call.args else { return false };
        let base = list.args.first().and_then(argument_value);
        matches!(built_in_name(call).as_str(), "json_populate_record" | "jsonb_populate_record")
            && self.environment.schema.uses_binder()
            && base.is_some_and(|base| self.record_named(&base).is_some())
    }

    /// A record as one value. None without the binder, or if the record has no fields.
    pub(super) fn whole_record(&mut self, record: usize) -> Result<Option<Expr>> {
        let fields = self.inspect_record(record)?.0.fields();
        let field = |it: &Field| {
            let (ty, modifier) = Type::of_spelling(it.ty.ty, it.ty.spelling);
            let own = || sized_type(ty, modifier).unwrap_or_else(|| declared_type(it.ty.ty, it.ty.spelling));
            let field_type = it.record_type.as_deref().cloned().unwrap_or_else(own);
            ast::StructField { field_name: Some(quoted(&it.name)), field_type, options: None }
        };
        if !self.environment.schema.uses_binder() || fields.is_empty() {
            return Ok(None);
        }
        let fields = fields.iter().map(field).collect();
        let text = self.placeholder(Input::Record(record, RecordView::Argument));
        Ok(Some(cast(text, DataType::Struct(fields, ast::StructBracketKind::Parentheses))))
    }

    /// The interpreter would write the rows in a record's fields as strings.
    fn json_of_record(&mut self, record: usize) -> Result<Expr> {
        let has_rows = self.inspect_record(record)?.0.fields().iter().any(|field| field.record_type.is_some());
        match if has_rows { self.whole_record(record)? } else { None } {
            Some(row) => Ok(builtin_call("to_json", [row])),
            None => Ok(self.placeholder(Input::Record(record, RecordView::Json))),
        }
    }

    /// The variable of the record that an expression names, as `r` or as `r.*`.
    pub(super) fn record_named(&self, expr: &Expr) -> Option<usize> {
        match unnested(expr) {
            Expr::QualifiedWildcard(name, _) => self.record_of_wildcard(name),
            other => self.variable(other).filter(|variable| self.record(*variable).is_some()),
        }
    }

    /// Whether the value of an expression is always that of some record variable, or NULL.
    pub(super) fn is_record(&self, expr: &Expr) -> bool {
        match unnested(expr) {
            Expr::Case { conditions, else_result, .. } => {
                let mut results = conditions.iter().map(|when| &when.result).chain(else_result.as_deref());
                results.find(|result| !is_null_literal(result)).is_some_and(|result| self.is_record(result))
            }
            call @ Expr::Function(_) => arguments_of(call, "coalesce")
                .is_some_and(|records| records.first().is_some_and(|first| self.record_named(first).is_some())),
            other => self.record_named(other).is_some(),
        }
    }

    pub(super) fn field_of_record(&mut self, record: &Expr, field: &str) -> Result<Expr> {
        self.part_of(record, Part::Field(field))
    }

    /// Builds the expression of a part of a record. Its conditions are not bound yet.
    fn part_of(&mut self, record: &Expr, part: Part<'_>) -> Result<Expr> {
        let of_null = literal::expression(&match part {
            Part::View(RecordView::IsAbsent | RecordView::IsNull) => Value::Boolean(true),
            Part::View(RecordView::IsNotNull) => Value::Boolean(false),
            _ => Value::Null,
        });
        if let Some(variable) = self.record_named(record) {
            return match part {
                Part::View(RecordView::Json) => self.json_of_record(variable),
                Part::View(view) => Ok(self.placeholder(Input::Record(variable, view))),
                Part::Field(field) => self.field(variable, field),
                Part::Position => Ok(literal::expression(&Value::Integer(variable as i64))),
            };
        }
        let mut branches = Vec::new();
        match unnested(record) {
            null if is_null_literal(null) => Ok(of_null),
            Expr::Case { operand, conditions, else_result, .. } => {
                for CaseWhen { condition, result } in conditions {
                    branches.push(CaseWhen { condition: condition.clone(), result: self.part_of(result, part)? });
                }
                let otherwise = else_result.as_ref().map(|result| self.part_of(result, part)).transpose()?;
                Ok(case(operand.clone(), branches, otherwise.unwrap_or(of_null)))
            }
            other => {
                let mixed = || {
                    let message = format!("{other} is not supported as an alternative to a record");
                    Error::new(Code::Unsupported, message).with_hint("assign it to a record first")
                };
                for alternative in arguments_of(other, "coalesce").ok_or_else(mixed)? {
                    let variable = self.record_named(&alternative).ok_or_else(mixed)?;
                    let condition = negated(self.placeholder(Input::Record(variable, RecordView::IsAbsent)));
                    branches.push(CaseWhen { condition, result: self.part_of(&alternative, part)? });
                }
                Ok(case(None, branches, of_null))
            }
        }
    }

    /// The name and the placeholder of each field of a record.
    pub(super) fn named_fields(&mut self, record: usize) -> Result<Vec<(String, Expr)>> {
        let (value, name) = self.inspect_record(record)?;
        let fields = value.known_fields(name)?.iter().enumerate();
        Ok(fields.map(|(position, it)| (it.name.clone(), self.field_at(record, position, it))).collect())
    }

    /// Replaces each `r.*` of a list with the fields of the record.
    pub(super) fn with_expanded_records(&mut self, items: Vec<Expr>) -> Result<Vec<Expr>> {
        let mut expanded = Vec::with_capacity(items.len());
        for item in items {
            match self.record_named(&item).filter(|_| matches!(unnested(&item), Expr::QualifiedWildcard(..))) {
                Some(record) => expanded.extend(self.named_fields(record)?.into_iter().map(|(_, field)| field)),
                None => expanded.push(item),
            }
        }
        Ok(expanded)
    }

    /// Rewrites an operation whose operands are whole records. Other expressions stay as they are.
    pub(super) fn lower_record_operation(&mut self, expr: &mut Expr) -> Result<()> {
        use BinaryOperator::{Eq, NotEq, StringConcat};
        let lowered = match expr {
            Expr::IsNull(row) if self.is_record(row) => self.part_of(row, Part::View(RecordView::IsNull))?,
            Expr::IsNotNull(row) if self.is_record(row) => self.part_of(row, Part::View(RecordView::IsNotNull))?,
            Expr::IsDistinctFrom(left, right) if self.are_rows(left, right) => self.compare_rows(left, right)?.0,
            Expr::IsNotDistinctFrom(left, right) if self.are_rows(left, right) => {
                negated(self.compare_rows(left, right)?.0)
            }
            // Unlike two row constructors, records are equal if they have NULL in the same fields.
            Expr::BinaryOp { left, op: op @ (Eq | NotEq), right }
                if self.record_named(left).or(self.record_named(right)).is_some() && self.are_rows(left, right) =>
            {
                let (differ, has_null) = self.compare_rows(left, right)?;
                let unknown = CaseWhen { condition: has_null, result: literal::expression(&Value::Null) };
                case(None, vec![unknown], if *op == Eq { negated(differ) } else { differ })
            }
            Expr::BinaryOp { left, op: StringConcat, right } => {
                return self.lower_to_text(left).and_then(|()| self.lower_to_text(right));
            }
            Expr::Cast { expr: operand, data_type, .. } if column_type(data_type).is_ok_and(text::is_text) => {
                return self.lower_to_text(operand);
            }
            Expr::Tuple(items) => {
                *items = self.with_expanded_records(std::mem::take(items))?;
                return Ok(());
            }
            Expr::Function(function) => match self.lower_call(function)? {
                Some(lowered) => lowered,
                None => return Ok(()),
            },
            _ => return Ok(()),
        };
        *expr = Expr::Nested(Box::new(lowered));
        Ok(())
    }

    /// Passes the records among the arguments of a user's function as their text, if it takes rows.
    pub(super) fn lower_row_arguments(&mut self, function: &ObjectName, arguments: &mut [FunctionArg]) -> Result<()> {
        if !name_parts(function).pop().is_some_and(|name| takes_rows(&name, self.environment.schema)) {
            return Ok(());
        }
        for FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. } | FunctionArg::Unnamed(arg) in arguments
        {
            if let FunctionArgExpr::QualifiedWildcard(name) = arg
                && let Some(record) = self.record_of_wildcard(name)
            {
                *arg = FunctionArgExpr::Expr(self.placeholder(Input::Record(record, RecordView::Argument)));
            } else if let FunctionArgExpr::Expr(value) = arg {
                self.lower_to_view(value, RecordView::Argument)?;
            }
        }
        Ok(())
    }

    fn lower_to_text(&mut self, operand: &mut Expr) -> Result<()> {
        self.lower_to_view(operand, RecordView::Text)
    }

    pub(super) fn lower_to_view(&mut self, operand: &mut Expr, view: RecordView) -> Result<()> {
        if self.is_record(operand) {
            *operand = self.part_of(operand, Part::View(view))?;
        }
        Ok(())
    }

    /// Rewrites the arguments of a call in place. Returns its replacement, if the whole call has one.
    fn lower_call(&mut self, function: &mut Function) -> Result<Option<Expr>> {
        let name = built_in_name(function);
        if let (true, FunctionArguments::List(list)) = (name.is_empty(), &mut function.args) {
            return self.lower_row_arguments(&function.name, &mut list.args).map(|()| None);
        }
        let is_bound = ["array_lower", "array_upper"].contains(&name.as_str());
        let view = match () {
            () if takes_row_as_json(&name) => Some(RecordView::Json),
            () if takes_row_as_text(&name) => Some(RecordView::Text),
            () if is_bound || name == "row" => None,
            () => return Ok(None),
        };
        let FunctionArguments::List(list) = &mut function.args else { return Ok(None) };
        let Some(values) = list.args.iter().map(argument_value).collect::<Option<Vec<Expr>>>() else {
            return Ok(None);
        };
        let (mut has_changed, is_single) = (false, values.len() == 1);
        for (value, argument) in values.iter().zip(&mut list.args) {
            let lowered = match view {
                Some(RecordView::Json) if self.is_record(value) => {
                    let json = cast(self.part_of(value, Part::View(RecordView::Json))?, DataType::JSON);
                    match name.as_str() {
                        ROW_TO_JSON | "to_json" if is_single => return Ok(Some(json)),
                        "to_jsonb" if is_single => return Ok(Some(cast(json, DataType::JSONB))),
                        _ => json,
                    }
                }
                Some(view) if self.is_record(value) => self.part_of(value, Part::View(view))?,
                Some(_) => continue,
                None => match self.variable(value).filter(|it| is_bound && self.is_trigger_arguments(*it)) {
                    Some(arguments) => self.placeholder(Input::Variable(arguments)),
                    None => continue,
                },
            };
            (*argument, has_changed) = (FunctionArg::Unnamed(FunctionArgExpr::Expr(lowered)), true);
        }
        if name == "row" && values.iter().any(|value| self.record_named(value).is_some()) {
            let fields = self.with_expanded_records(values)?.into_iter();
            list.args = fields.map(|field| FunctionArg::Unnamed(FunctionArgExpr::Expr(field))).collect();
        }
        Ok((is_bound && has_changed).then(|| shifted(Expr::Function(function.clone()), -1)))
    }

    fn are_rows(&self, left: &Expr, right: &Expr) -> bool {
        let is_row = |expr: &Expr| self.record_named(expr).is_some() || row_items(expr).is_some();
        is_row(left) && (is_row(right) || is_null_literal(right)) || is_null_literal(left) && is_row(right)
    }

    fn compared_row(&mut self, expr: &Expr) -> Result<ComparedRow> {
        let Some(record) = self.record_named(expr) else {
            let fields = row_items(expr).map(|items| self.with_expanded_records(items)).transpose()?;
            return Ok(ComparedRow { is_absent: literal::expression(&Value::Boolean(fields.is_none())), fields });
        };
        let fields = if self.inspect_record(record)?.0.ty.is_some() { Some(self.named_fields(record)?) } else { None };
        let fields = fields.map(|fields| fields.into_iter().map(|(_, field)| field).collect());
        Ok(ComparedRow { is_absent: self.placeholder(Input::Record(record, RecordView::IsAbsent)), fields })
    }

    /// Returns the conditions that two rows are distinct, and that one of them is NULL itself.
    fn compare_rows(&mut self, left: &Expr, right: &Expr) -> Result<(Expr, Expr)> {
        let (left, right) = (self.compared_row(left)?, self.compared_row(right)?);
        let mut pairs = vec![(left.is_absent.clone(), right.is_absent.clone())];
        if let Some((left, right)) = left.fields.zip(right.fields) {
            if left.len() != right.len() {
                let message = format!("a row of {} values is compared with one of {}", left.len(), right.len());
                return Err(Error::precise(Code::InvalidStatement, sqlstate::DATATYPE_MISMATCH, message));
            }
            pairs.extend(left.into_iter().zip(right));
        }
        let operand = |expr: Expr| if matches!(expr, Expr::Value(_)) { Box::new(expr) } else { nested(expr) };
        let differences = pairs.into_iter().map(|(left, right)| Expr::IsDistinctFrom(operand(left), operand(right)));
        Ok((any_of(differences.collect()), any_of(vec![left.is_absent, right.is_absent])))
    }
}
