//! Replaces the names of variables and fields in expressions with placeholders, and lists what those stand for.
//!
//! The placeholders that the binder generates have no position in the text. That tells them from those that the user
//! wrote, which are still to be renumbered.

use super::arrays::Measure;
use super::queries::Relation;
use super::records::cast;
use super::sightings::Watch;
use crate::body::datum::{Datum, Field, Record, RowType};
use crate::body::names::{Scope, TRIGGER_ARGUMENTS};
use crate::body::{Body, VariableConflict};
use crate::program::variable_of_placeholder;
use light::expr::Operator;
use model::{Code, ColumnType, Error, Result, Value, sqlstate};
use sql_cluster::Schema;
use sql_syntax::parts::select;
use sql_syntax::stored_value::built_in_type;
use sql_syntax::walk::{self, RewritingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{self, AccessExpr, BinaryOperator, DataType, Expr, Ident, Query, Subscript, ValueWithSpan};
use sqlparser::tokenizer::Span;

/// Returns a query of the rows of the transition table that has this name.
pub(crate) type TransitionTables<'a> = &'a dyn Fn(&str) -> Result<Option<Box<Query>>>;

/// The state of a running body, on which the meaning of its names depends.
#[derive(Clone, Copy)]
pub(crate) struct Environment<'a> {
    pub body: &'a Body,
    pub schema: &'a dyn Schema,
    /// The current values. Empty while the body does not run: all its variables are then scalars.
    pub variables: &'a [Datum],
    pub transition_tables: Option<TransitionTables<'a>>,
}

/// The value of a placeholder.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Input {
    Variable(usize),
    Field {
        record: usize,
        position: usize,
    },
    /// An element of a variable or of a field. Reading it copies no others.
    Element {
        array: Box<Input>,
        subscript: Box<Input>,
    },
    Length {
        array: Box<Input>,
        measure: Measure,
    },
    /// These two are parts of subscripts. The result of an operation that fails is NULL.
    Integer(i64),
    Arithmetic(Box<Input>, Operator, Box<Input>),
    /// An array that has only this element.
    ArrayOf(Box<Input>),
    /// An empty array or string of this type.
    Empty(ColumnType),
    Record(usize, RecordView),
}

impl Input {
    /// The inputs that this one is computed from, or else itself.
    pub fn sources(&self) -> Vec<&Self> {
        match self {
            Self::Element { array: left, subscript: right } | Self::Arithmetic(left, _, right) => {
                [left.sources(), right.sources()].concat()
            }
            Self::Length { array: inner, .. } | Self::ArrayOf(inner) => inner.sources(),
            other => vec![other],
        }
    }
}

/// A scalar that is computed from a whole record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordView {
    Text,
    /// The text that a parameter of a row type reads. No setting rounds its floats.
    Argument,
    Json,
    /// Whether the record itself is NULL, rather than a row of NULLs.
    IsAbsent,
    IsNull,
    IsNotNull,
}

/// The dependencies of a bound expression or statement.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The meaning of `$1`, `$2`, ...
    pub inputs: Vec<Input>,
    /// The records whose fields were looked up, with the types that they had.
    pub row_types: Vec<(usize, Option<RowType>)>,
    /// Whether it reads a table by a name that a transition table could have.
    pub has_tables: bool,
}

/// The variable, or the field of one, that a name refers to.
pub(super) struct Reference {
    pub variable: usize,
    pub field: Option<String>,
}

pub(crate) struct Binder<'a> {
    pub(super) environment: Environment<'a>,
    scope: Scope,
    pub reads: Reads,
    /// The tables that each enclosing query sees, innermost last.
    pub(super) levels: Vec<Vec<Relation>>,
    pub(super) with_queries: Vec<Relation>,
    /// Bound subqueries. The walk sees empty ones in their places, so that it does not bind them again.
    detached: Vec<Query>,
    /// Whether the lengths of arrays become inputs.
    pub(super) measures_arrays: bool,
    /// None unless `sightings` runs the binder.
    pub(super) watch: Option<Watch>,
}

impl<'a> Binder<'a> {
    /// A binder that numbers the placeholders in the order of their first use.
    pub fn new(environment: Environment<'a>, scope: Scope) -> Self {
        let reads = Reads::default();
        Self {
            environment,
            scope,
            reads,
            levels: Vec::new(),
            with_queries: Vec::new(),
            detached: Vec::new(),
            measures_arrays: false,
            watch: None,
        }
    }

    /// A binder for a body that does not run yet, in which `$1` is the first variable.
    pub(super) fn by_position(body: &'a Body, schema: &'a dyn Schema, scope: Scope) -> Self {
        let mut binder = Self::new(Environment { body, schema, variables: &[], transition_tables: None }, scope);
        binder.reads.inputs.extend((0..body.variables.len()).map(Input::Variable));
        binder
    }

    /// Binds an expression that is not part of a query.
    ///
    /// Errors: `InvalidStatement` for an ambiguous name, `NoSuchColumn` for a missing field, `Unsupported`.
    pub(super) fn expression(&mut self, expr: &mut Expr) -> Result<()> {
        walk::change(expr, self)
    }

    pub(super) fn placeholder(&mut self, input: Input) -> Expr {
        Expr::Value(self.placeholder_value(input).into())
    }

    fn placeholder_value(&mut self, input: Input) -> ast::Value {
        let inputs = &mut self.reads.inputs;
        let at = inputs.iter().position(|known| *known == input).unwrap_or(inputs.len());
        if at == inputs.len() {
            inputs.push(input);
        }
        ast::Value::Placeholder(format!("${}", at + 1))
    }

    pub(super) fn record(&self, variable: usize) -> Option<&'a Record> {
        self.environment.variables.get(variable)?.as_record()
    }

    /// Returns a record and its name, and notes that the binding depends on its fields.
    pub(super) fn inspect_record(&mut self, variable: usize) -> Result<(&'a Record, &'a str)> {
        let record = self.record(variable).ok_or_else(|| Error::internal("a scalar is read as a record"))?;
        if self.reads.row_types.iter().all(|(known, _)| *known != variable) {
            self.reads.row_types.push((variable, record.ty.clone()));
        }
        let body = self.environment.body;
        Ok((record, body.variables[variable].name.as_str()))
    }

    pub(super) fn field(&mut self, record: usize, field: &str) -> Result<Expr> {
        let (value, name) = self.inspect_record(record)?;
        let position = value.position(name, field)?;
        Ok(self.field_at(record, position, &value.fields()[position]))
    }

    /// A field holds a row as its text, which is cast back.
    pub(super) fn field_at(&mut self, record: usize, position: usize, field: &Field) -> Expr {
        let value = self.placeholder(Input::Field { record, position });
        match &field.record_type {
            Some(ty) => cast(value, DataType::clone(ty)),
            None => value,
        }
    }

    /// Finds a variable or a field by the parts of its name, whatever columns there are.
    pub(super) fn find(&self, parts: &[String]) -> Option<Reference> {
        let names = &self.environment.body.names;
        let whole = |variable| Reference { variable, field: None };
        let field_of = |record: Option<usize>, field: &str| {
            let variable = record.filter(|record| self.record(*record).is_some())?;
            Some(Reference { variable, field: Some(field.to_owned()) })
        };
        match parts {
            [name] => names.find(self.scope, name).map(whole),
            [first, name] => field_of(names.find(self.scope, first), name)
                .or_else(|| names.find_qualified(self.scope, first, name).map(whole)),
            [label, record, field] => field_of(names.find_qualified(self.scope, label, record), field),
            _ => None,
        }
    }

    /// Returns what an expression refers to, if it is the name or the number of a variable, or the name of a field.
    pub(super) fn reference(&self, expr: &Expr) -> Result<Option<Reference>> {
        let written: &[Ident] = match expr {
            Expr::Identifier(name) => std::slice::from_ref(name),
            Expr::CompoundIdentifier(parts) => parts,
            Expr::Value(value) if value.span != Span::empty() => {
                return Ok(variable_of_placeholder(expr).map(|variable| Reference { variable, field: None }));
            }
            _ => return Ok(None),
        };
        let parts: Vec<String> = written.iter().map(|part| fold_case(part).text).collect();
        let Some(found) = self.find(&parts) else { return Ok(None) };
        let has_field = |field: &String| {
            self.record(found.variable).is_some_and(|record| record.fields().iter().any(|it| it.name == *field))
        };
        let Environment { body, schema, .. } = self.environment;
        match (body.conflict, &found.field) {
            (VariableConflict::UseColumn, None) if self.record(found.variable).is_some() && self.is_table(&parts) => {
                Ok(None)
            }
            _ if !self.is_column(&parts) => Ok(Some(found)),
            (_, None) if parts.len() > 1 && body.hides_implicit_columns => Ok(Some(found)),
            // An older instance would refuse the name in each call.
            (_, None) if body.hides_implicit_columns && !schema.supports_format_13() => {
                Err(self.ambiguity(&parts.join("."), found.variable))
            }
            (VariableConflict::UseColumn, _) => Ok(None),
            (_, Some(field)) if !has_field(field) => Ok(None),
            (VariableConflict::UseVariable, _) => Ok(Some(found)),
            // A label is written to choose the variable.
            (VariableConflict::Error, None) if parts.len() > 1 => Ok(Some(found)),
            (VariableConflict::Error, _) => Err(self.ambiguity(&parts.join("."), found.variable)),
        }
    }

    fn ambiguity(&self, name: &str, variable: usize) -> Error {
        let names = &self.environment.body.names;
        let label = names.routine();
        let hint = match !label.is_empty() && names.find_qualified(self.scope, label, name) == Some(variable) {
            true => format!("write {label}.{name} for the variable, or rename it"),
            false => "qualify the column with its table, or rename the variable".to_owned(),
        };
        let message = format!("\"{name}\" is ambiguous: it is both a variable and a column");
        Error::precise(Code::InvalidStatement, sqlstate::AMBIGUOUS_COLUMN, message).with_hint(hint)
    }

    /// The variable that an expression names as a whole. An ambiguous name is left to `reference`, which reports it.
    pub(super) fn variable(&self, expr: &Expr) -> Option<usize> {
        match expr {
            Expr::Nested(inner) => self.variable(inner),
            other => self.reference(other).ok()?.filter(|it| it.field.is_none()).map(|it| it.variable),
        }
    }

    pub(super) fn catalog_type(&self, variable: usize) -> Option<postgres::types::Type> {
        self.environment.body.variables.get(variable)?.catalog_type()
    }

    pub(super) fn is_trigger_arguments(&self, variable: usize) -> bool {
        let body = self.environment.body;
        let is_given = body.new_row.is_some() && !body.block.variables.contains(&variable);
        is_given && body.variables.get(variable).is_some_and(|it| it.name == TRIGGER_ARGUMENTS)
    }

    /// Prepares `a.b[1]` and `(a).b`, so that the walk does not take `b` for a name of its own.
    fn bind_access(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::CompoundFieldAccess { root, access_chain } = expr else { return Ok(()) };
        while let Some(AccessExpr::Dot(Expr::Identifier(part))) = access_chain.first() {
            let joined = match &**root {
                Expr::Identifier(first) => Expr::CompoundIdentifier(vec![first.clone(), part.clone()]),
                Expr::CompoundIdentifier(parts) => {
                    Expr::CompoundIdentifier(parts.iter().chain([part]).cloned().collect())
                }
                row if self.is_record(row) => self.field_of_record(row, &fold_case(part).text)?,
                _ => break,
            };
            **root = joined;
            access_chain.remove(0);
        }
        for access in access_chain.iter_mut() {
            if let AccessExpr::Dot(Expr::Identifier(name)) = access {
                let (span, text) = (name.span, fold_case(name).text);
                *access = match self.environment.schema.uses_binder() {
                    // `leave_expr` makes these names again.
                    true if name.quote_style.is_some() => {
                        AccessExpr::Dot(Expr::Value(ast::Value::DoubleQuotedString(text).with_span(span)))
                    }
                    true => AccessExpr::Dot(Expr::Value(ast::Value::SingleQuotedString(text).with_span(span))),
                    false => AccessExpr::Subscript(Subscript::Index { index: literal::expression(&Value::Text(text)) }),
                };
            }
        }
        let array = self.variable(root);
        let element = match &access_chain[..] {
            [] => Some(Expr::Nested(root.clone())),
            [AccessExpr::Subscript(Subscript::Index { index })] => self.element(root, index),
            _ => None,
        };
        match element {
            Some(element) => *expr = element,
            None if array.is_some_and(|array| self.is_trigger_arguments(array)) => count_from_one(access_chain),
            None => {}
        }
        Ok(())
    }
}

/// `(expr) + amount`
pub(super) fn shifted(expr: Expr, amount: i64) -> Expr {
    let (left, right) = (Expr::Nested(Box::new(expr)), literal::expression(&Value::Integer(amount.abs())));
    let op = if amount < 0 { BinaryOperator::Minus } else { BinaryOperator::Plus };
    Expr::Nested(Box::new(Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }))
}

/// Converts subscripts that begin at 0 to those of an ordinary array.
fn count_from_one(access_chain: &mut [AccessExpr]) {
    for access in access_chain {
        let bounds: Vec<&mut Expr> = match access {
            AccessExpr::Subscript(Subscript::Index { index }) => vec![index],
            AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. }) => {
                lower_bound.iter_mut().chain(upper_bound).collect()
            }
            AccessExpr::Dot(_) => Vec::new(),
        };
        bounds.into_iter().for_each(|bound| *bound = shifted(bound.clone(), 1));
    }
}

impl RewritingVisitor for Binder<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        let mut inner = std::mem::replace(query, select(Vec::new(), Vec::new(), None));
        self.query(&mut inner)?;
        self.detached.push(inner);
        Ok(())
    }

    fn leave_query(&mut self, query: &mut Query) -> Result<()> {
        if let Some(bound) = self.detached.pop() {
            *query = bound;
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if self.measures_arrays
            && let Some(length) = self.length_input(expr)
        {
            *expr = self.placeholder(length);
        }
        self.lower_record_operation(expr)?;
        self.bind_access(expr)?;
        self.note_name(expr);
        if let Some(record) = self.record_named(expr).filter(|_| !matches!(expr, Expr::Nested(_))) {
            if let (Expr::Identifier(name), VariableConflict::Error) = (&*expr, self.environment.body.conflict)
                && let name = fold_case(name).text
                && self.is_table(std::slice::from_ref(&name))
            {
                return Err(self.ambiguity(&name, record));
            }
            *expr = self.whole_record(record)?.ok_or_else(|| {
                Error::new(Code::Unsupported, format!("the whole record {expr} is not supported here"))
                    .with_hint("name its fields, or convert it with to_jsonb or ::text")
            })?;
        }
        match self.reference(expr)? {
            Some(Reference { variable, field: Some(field) }) => *expr = self.field(variable, &field)?,
            Some(Reference { variable, field: None }) => {
                let value = self.placeholder(Input::Variable(variable));
                *expr = match self.catalog_type(variable) {
                    Some(ty) => cast(value, built_in_type(ty)),
                    None => value,
                };
            }
            None => {}
        }
        Ok(())
    }

    fn leave_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let Expr::CompoundFieldAccess { access_chain, .. } = expr else { return Ok(()) };
        for access in access_chain {
            let AccessExpr::Dot(Expr::Value(ValueWithSpan { value, span })) = access else { continue };
            *access = AccessExpr::Dot(Expr::Identifier(match value {
                ast::Value::DoubleQuotedString(name) => Ident::with_quote_and_span('"', *span, name.clone()),
                ast::Value::SingleQuotedString(name) => Ident::with_span(*span, name.clone()),
                _ => continue,
            }));
        }
        Ok(())
    }

    /// Some clauses, such as ESCAPE, hold a plain value and not an expression.
    fn enter_value(&mut self, value: &mut ValueWithSpan) -> Result<()> {
        if matches!(value.value, ast::Value::Placeholder(_))
            && let Some(variable) = self.variable(&Expr::Value(value.clone()))
        {
            *value = self.placeholder_value(Input::Variable(variable)).into();
        }
        Ok(())
    }
}
