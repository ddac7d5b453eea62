//! Evaluates a typed tree for one row. It recurses as deeply as the tree is nested, which the binder limits.

use crate::call::{Call, IntoValue, from_value};
use crate::errors::{type_mismatch, unsupported};
use crate::expr::Constant;
use crate::{Entry, Expr, Operation, Type, array, text_format};
use model::{Code, Error, Result, Value, sqlstate};
use postgres::values::Style;
use std::borrow::Cow;

/// Supplies the parameters of an expression on demand, and makes the calls that have no body here.
pub trait Host {
    fn parameter(&self, position: usize) -> Result<Cow<'_, Value>>;
    /// Returns the value of a user's function, or of an entry without a body. Its operands are not evaluated yet.
    fn call<'a>(&'a self, node: &'a Expr, inputs: &Inputs<'a>) -> Result<Value>;
}

/// The inputs of an expression.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    /// By their `ColumnId`.
    columns: &'a [Value],
    parameters: &'a [Value],
    host: Option<&'a dyn Host>,
    style: &'a Style,
    subject: &'a Value,
    is_metered: bool,
}

impl<'a> Inputs<'a> {
    pub fn new(columns: &'a [Value], parameters: &'a [Value], style: &'a Style) -> Self {
        Self { columns, parameters, host: None, style, subject: &Value::Null, is_metered: false }
    }

    #[inline]
    pub fn of_host(host: &'a dyn Host, style: &'a Style) -> Self {
        Self { columns: &[], parameters: &[], host: Some(host), style, subject: &Value::Null, is_metered: false }
    }

    /// Charges the arguments of each call to `budget::with_work_limit`.
    pub fn metered(self) -> Self {
        Self { is_metered: true, ..self }
    }

    /// Errors: those of the functions; `Unsupported` for a subquery, and for a call that needs a missing `Host`.
    #[inline]
    pub fn evaluate(&self, expr: &'a Expr) -> Result<Cow<'a, Value>> {
        Ok(Cow::Borrowed(match &expr.operation {
            Operation::Constant(Constant(value)) => value,
            Operation::Column(id) => self.columns.get(id.0).ok_or_else(type_mismatch)?,
            Operation::Parameter(position) => match self.host {
                Some(host) => return host.parameter(*position),
                None => self.parameters.get(*position).ok_or_else(|| missing_parameter(*position))?,
            },
            Operation::Subject => self.subject,
            _ => return self.compute(expr).map(Cow::Owned),
        }))
    }

    fn compute(&self, node: &'a Expr) -> Result<Value> {
        use Operation as O;
        match (&node.operation, &node.operands[..]) {
            (O::Routine(_) | O::Call(Entry { body: None, .. }), _) => match self.host {
                Some(host) => host.call(node, self),
                None => Err(needs_host(node)),
            },
            // Most calls have one or two arguments, which need no allocation.
            (O::Call(entry), [only]) => self.call(entry, node, &[self.evaluate(only)?]),
            (O::Call(entry), [left, right]) => self.call(entry, node, &[self.evaluate(left)?, self.evaluate(right)?]),
            (O::Call(entry), all) => {
                self.call(entry, node, &all.iter().map(|it| self.evaluate(it)).collect::<Result<Vec<_>>>()?)
            }
            (O::CastViaText, [operand]) => match &*self.evaluate(operand)? {
                Value::Null => Ok(Value::Null),
                value => text_format::read(&text_format::write(value, &operand.ty, self.style)?, &node.ty, self.style),
            },
            (O::And, all) => connect(all.iter().map(|it| self.truth(it)), false),
            (O::Or, all) => connect(all.iter().map(|it| self.truth(it)), true),
            (O::Not, [operand]) => Ok(self.truth(operand)?.map(|truth| !truth).into_value()),
            (O::IsNull, [operand]) => Ok(Value::Boolean(self.evaluate(operand)?.is_null())),
            (O::IsDistinct(equality), [left, right]) => {
                let values = [self.evaluate(left)?, self.evaluate(right)?];
                let is_equal: Option<bool> = from_value(&self.call(equality, node, &values)?)?;
                Ok(Value::Boolean(!is_equal.unwrap_or_else(|| values.iter().all(|value| value.is_null()))))
            }
            (O::Any(operator), [left, array]) => self.quantified(operator, left, array, true),
            (O::All(operator), [left, array]) => self.quantified(operator, left, array, false),
            (O::Case, [branches @ .., otherwise]) => {
                for [condition, result] in branches.as_chunks().0 {
                    if self.truth(condition)? == Some(true) {
                        return self.owned(result);
                    }
                }
                self.owned(otherwise)
            }
            (O::Coalesce, all) => {
                all.iter().map(|it| self.owned(it)).find(|it| !matches!(it, Ok(Value::Null))).unwrap_or(Ok(Value::Null))
            }
            (O::With, [subject, body]) => Inputs { subject: &*self.evaluate(subject)?, ..*self }.owned(body),
            (O::ForEach, [operand, body]) => match &*self.evaluate(operand)? {
                Value::Array(items) => {
                    array::map(items, &operand.ty, &|subject| Inputs { subject, ..*self }.owned(body))
                }
                _ => Ok(Value::Null),
            },
            (O::Record, all) => all.iter().map(|it| self.owned(it)).collect::<Result<_>>().map(Value::Array),
            (O::Field(position), [record]) => match &*self.evaluate(record)? {
                Value::Array(fields) => fields.get(*position).cloned().ok_or_else(type_mismatch),
                _ => Ok(Value::Null),
            },
            (O::Subquery(_), _) => Err(unsupported("a subquery in this place")),
            _ => Err(type_mismatch()),
        }
    }

    fn owned(&self, expr: &'a Expr) -> Result<Value> {
        self.evaluate(expr).map(Cow::into_owned)
    }

    fn truth(&self, condition: &'a Expr) -> Result<Option<bool>> {
        from_value(&*self.evaluate(condition)?)
    }

    #[inline]
    fn call(&self, entry: &Entry, node: &Expr, values: &[Cow<'_, Value>]) -> Result<Value> {
        if self.is_metered {
            model::budget::charge(CALL_WORK + values.iter().map(|value| size_bytes(value)).sum::<usize>())?;
        }
        match entry.body {
            _ if entry.is_strict && values.iter().any(|value| value.is_null()) => Ok(Value::Null),
            Some(body) => body(&Call { values, node, style: self.style }),
            None => Err(needs_host(node)),
        }
    }

    fn quantified(&self, operator: &'static Entry, left: &'a Expr, right: &'a Expr, decisive: bool) -> Result<Value> {
        let (value, array) = (self.evaluate(left)?, self.evaluate(right)?);
        let (Value::Array(items), Some(element)) = (&*array, right.ty.element()) else { return Ok(Value::Null) };
        let operand = |ty: &Type| Expr::new(Operation::Subject, [], ty.clone());
        let node = Expr::predicate(Operation::Call(operator), [operand(&left.ty), operand(element)]);
        let mut meter = model::budget::Meter::default();
        let test = |item| {
            meter.add(if self.is_metered { 1 } else { STEPS_PER_CALL })?;
            from_value(&self.call(operator, &node, &[Cow::Borrowed(&*value), Cow::Borrowed(item)])?)
        };
        connect(array::elements(items, &right.ty).map(test), decisive)
    }
}

/// The memory of a value with all its parts.
pub fn size_bytes(value: &Value) -> usize {
    let contents = match value {
        Value::Text(text) => text.len(),
        Value::Bytes(bytes) => bytes.len(),
        Value::Array(items) => items.iter().map(size_bytes).sum(),
        _ => 0,
    };
    size_of::<Value>() + contents
}

#[cold]
fn needs_host(node: &Expr) -> Error {
    match node.operation {
        Operation::Call(entry) => unsupported(format_args!("{} in this place", entry.id)),
        _ => unsupported("a user-defined function in this place"),
    }
}

#[cold]
fn missing_parameter(position: usize) -> Error {
    Error::precise(Code::Argument, sqlstate::UNDEFINED_PARAMETER, format!("parameter ${} has no value", position + 1))
}

/// An operator may compare long values, so the budget is checked after few calls.
const STEPS_PER_CALL: usize = 256;
/// The work of a call, beside that of reading its arguments.
const CALL_WORK: usize = 32;

/// AND or OR in three-valued logic. It stops at the first operand that is `decisive`.
fn connect(operands: impl Iterator<Item = Result<Option<bool>>>, decisive: bool) -> Result<Value> {
    let mut result = Some(!decisive);
    for operand in operands {
        match operand? {
            Some(truth) if truth == decisive => return Ok(Value::Boolean(decisive)),
            Some(_) => {}
            None => result = None,
        }
    }
    Ok(result.into_value())
}
