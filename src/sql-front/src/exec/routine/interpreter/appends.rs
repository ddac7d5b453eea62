//! Runs `list := list || x` and `list := array_append(list, x)` in place, so that a loop of them takes linear time.
//!
//! The expression is evaluated with an empty value in the place of the variable. So its overload still decides what
//! the operator means for these types, and the result is the part to append.

use super::Interpreter;
use super::memory::check_value_size;
use super::trees::Parameters;
use crate::body::datum::{Datum, Scalar};
use crate::body::{Expression, Target};
use crate::expand::variables::{Computation, Expected, Input};
use crate::routine::formula::{Formula, stored_value};
use light::value::heap_bytes;
use model::array::{ELEMENTS_MAX, too_many_elements};
use model::{ColumnType, Error, Result, Value};

/// An assignment whose formula appends to its target.
pub(super) struct Append {
    /// The position of the target among the inputs.
    position: usize,
    ty: ColumnType,
    empty: Input,
}

impl Append {
    /// Whether a result of this type is the part to append. A string may also be put before an array or a `jsonb` value.
    pub fn takes(&self, result: Option<ColumnType>) -> bool {
        self.ty.element().is_some() || result == Some(self.ty)
    }

    pub fn parameters<'a>(&'a self, inputs: &'a [Input]) -> Parameters<'a> {
        Parameters { inputs, replaced: Some((self.position, &self.empty)) }
    }
}

impl Interpreter<'_> {
    pub(super) fn may_append(&self, to: &Target) -> bool {
        let can_grow = |ty| matches!(ty, ColumnType::Array(_) | ColumnType::Text | ColumnType::Varbinary);
        !self.is_basic() && self.scalar_type(to).is_ok_and(|it| it.domain.is_none() && can_grow(it.ty))
    }

    #[inline]
    pub(super) fn append_of(&self, to: &Target, formula: &Formula, inputs: &[Input]) -> Option<Append> {
        let position = formula.extended_input().filter(|_| self.may_append(to))?;
        let place = match self.field_position(to).ok()? {
            // The value loses its padding before anything follows it.
            Some(position) if self.variables[to.variable].as_record()?.fields()[position].is_any_char => return None,
            Some(position) => Input::Field { record: to.variable, position },
            None => Input::Variable(to.variable),
        };
        let (value, ty) = stored_value(inputs.get(position).filter(|it| **it == place)?, &self.variables).ok()?;
        let is_flat = match value {
            Value::Array(items) => !matches!(items.first(), Some(Value::Array(_))),
            other => matches!(other, Value::Text(_) | Value::Bytes(_)),
        };
        is_flat.then_some(Append { position, ty, empty: Input::Empty(ty) })
    }

    /// Runs an assignment, if its formula appends to its target. Returns false, without evaluating it, if it does not.
    pub(super) async fn try_append(&mut self, to: &Target, value: &Expression) -> Result<bool> {
        let bound = self.bind(value, Expected::Any)?;
        let (Computation::Scalar(formula), inputs) = (&bound.tree, &bound.reads.inputs) else { return Ok(false) };
        let Some(append) = self.append_of(to, formula, inputs) else { return Ok(false) };
        let parameters = append.parameters(inputs);
        if !append.takes(self.result_type(formula, parameters)?) {
            return Ok(false);
        }
        let more = self.compute(formula, parameters).await?;
        self.finish_append(to, more).map(|()| true)
    }

    /// Takes the value of a formula that was evaluated with `Append::parameters`.
    pub(super) fn finish_append(&mut self, to: &Target, more: Scalar) -> Result<()> {
        match self.assigned_value(more, self.scalar_type(to)?)? {
            Value::Null => self.assign(to, Datum::Scalar(Scalar::literal(Value::Null))),
            more => self.append(to.variable, self.field_position(to)?, more),
        }
    }

    /// Errors: `LimitExceeded`, after which the value is unchanged.
    fn append(&mut self, variable: usize, field: Option<usize>, more: Value) -> Result<()> {
        let more_bytes = heap_bytes(&more);
        match (&*self.place(variable, field)?, &more) {
            (Value::Array(items), Value::Array(more)) if items.len() + more.len() > ELEMENTS_MAX => {
                return Err(too_many_elements());
            }
            (Value::Array(_), _) => {}
            (string, _) => check_value_size(heap_bytes(string) + more_bytes)?,
        }
        self.memory.grow(more_bytes)?;
        match (self.place(variable, field)?, more) {
            (Value::Array(items), Value::Array(more)) => items.extend(more),
            (Value::Text(text), Value::Text(more)) => text.push_str(&more),
            (Value::Bytes(bytes), Value::Bytes(more)) => bytes.extend(more),
            _ => return Err(Error::internal("a value is appended to one of another type")),
        }
        Ok(())
    }
}
