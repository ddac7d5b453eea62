//! Runs `list := list || x` and `list := array_append(list, x)` in place, so that a loop of them takes linear time.
//!
//! The expression is evaluated with an empty value in the place of the variable. So the engine still decides what the
//! operator means for these types, and the result is the part to append.

use super::Interpreter;
use super::memory::check_value_size;
use crate::body::Target;
use crate::body::datum::{Datum, Scalar};
use crate::expand::variables::Input;
use crate::routine::formula::{Formula, Inputs, stored_value};
use light::value::heap_bytes;
use model::array::{ELEMENTS_MAX, too_many_elements};
use model::{ColumnType, Error, Result, Value};
use zones::TimeZone;

impl Interpreter<'_> {
    /// Runs an assignment, if its formula appends to its target. Returns false, without evaluating it, if it does not.
    pub(super) async fn try_append(
        &mut self,
        to: &Target,
        formula: &Formula,
        reads: &[Input],
        zone: TimeZone,
    ) -> Result<bool> {
        let field = self.field_position(to)?;
        let place = match field {
            Some(position) => Input::Field { record: to.variable, position },
            None => Input::Variable(to.variable),
        };
        if self.is_basic() || formula.extended_input().and_then(|at| reads.get(at)) != Some(&place) {
            return Ok(false);
        }
        let declared = self.scalar_type(to)?.clone();
        let is_array = match (stored_value(&place, &self.variables)?.0, declared.ty) {
            _ if declared.domain.is_some() => return Ok(false),
            (Value::Array(items), ColumnType::Array(_)) if !matches!(items.first(), Some(Value::Array(_))) => true,
            (Value::Text(_), ColumnType::Text) | (Value::Bytes(_), ColumnType::Varbinary) => false,
            _ => return Ok(false),
        };
        let empty = Input::Empty(declared.ty);
        let inputs =
            Inputs::read(reads.iter().map(|it| if *it == place { &empty } else { it }), &self.variables, zone)?;
        // A string may also be put before an array or a `jsonb` value.
        if !is_array && self.program(formula, &inputs, zone).ty != Some(declared.ty) {
            return Ok(false);
        }
        let more = self.compute(formula, &inputs, zone).await?;
        match self.assigned_value(more, &declared)? {
            Value::Null => self.assign(to, Datum::Scalar(Scalar::literal(Value::Null)))?,
            more => self.append(to.variable, field, more)?,
        }
        Ok(true)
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
