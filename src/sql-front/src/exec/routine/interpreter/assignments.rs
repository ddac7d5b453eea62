//! Assigns variables, fields, elements of arrays and parts of `jsonb`.
//!
//! A value is first converted to a `Change`, which may fail, and then stored. So the rows of a RETURNING can be checked
//! before their statement writes.

use super::Interpreter;
use super::memory::{check_value_size, datum_bytes, row_bytes};
use crate::body::datum::{ANY_CHAR, Datum, EXACT_NUMERIC, Record, RowType, Scalar, plain_type};
use crate::body::{Expression, Target};
use crate::plain_numeric::PLAIN_NUMERIC;
use crate::routine::compiled::StoredType;
use crate::routine::operands::as_scalar;
use crate::routine::values::{
    convert, convert_record, exact_value, needs_no_conversion, null_row, row_type_of_result, settle_record,
    with_exact_numbers,
};
use crate::statement::DeclaredType;
use light::value::heap_bytes;
use model::array::{ELEMENTS_MAX, too_many_elements};
use model::jsonb::Jsonb;
use model::{Code, ColumnType, Error, Result, Value, sqlstate};
use sql_cluster::result::RowSet;

/// A converted value, and the place where it is to be stored.
pub(super) enum Change {
    Variable(usize, Datum),
    Field { record: usize, position: usize, value: Value },
}

/// Returns the record that is needed in a place; that without a type for NULL.
pub(super) fn record_of_datum(datum: Datum) -> Result<Record> {
    match datum {
        Datum::Record(record) => Ok(record),
        Datum::Scalar(scalar) if scalar.value.is_null() => Ok(Record::default()),
        Datum::Scalar(scalar) => {
            let message = format!("a row is needed, but the value has the type {}", scalar.ty);
            let error = Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, message);
            Err(error.with_hint("write ROW(...), or SELECT the columns INTO a record"))
        }
    }
}

/// Sets the element at a position from 0, after NULLs for those that are missing. Returns the one that it replaces.
fn set_element(array: &mut Value, position: usize, item: Value) -> Value {
    if array.is_null() {
        *array = Value::Array(Vec::new());
    }
    let Value::Array(items) = array else { return item };
    items.resize(items.len().max(position + 1), Value::Null);
    std::mem::replace(&mut items[position], item)
}

impl Interpreter<'_> {
    pub(super) fn is_whole_record(&self, target: &Target) -> bool {
        target.field.is_none() && !matches!(self.compiled.types[target.variable], StoredType::Scalar(_))
    }

    /// The position of the field that a target names, if it names one.
    pub(super) fn field_position(&self, target: &Target) -> Result<Option<usize>> {
        let (Some(field), name) = (&target.field, self.name_of(target.variable)) else { return Ok(None) };
        let scalar = || Error::new(Code::NoSuchColumn, format!("variable \"{name}\" has no fields"));
        self.variables[target.variable].as_record().ok_or_else(scalar)?.position(name, field).map(Some)
    }

    /// The type of a target that is not a whole record.
    pub(super) fn scalar_type(&self, target: &Target) -> Result<&DeclaredType> {
        match (self.field_position(target)?, &self.variables[target.variable], &self.compiled.types[target.variable]) {
            (Some(position), Datum::Record(record), _) => Ok(&record.fields()[position].ty),
            (_, _, StoredType::Scalar(declared)) => Ok(declared),
            _ => {
                let message = format!("\"{}\" is a record, but a scalar is needed", self.name_of(target.variable));
                Err(Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, message))
            }
        }
    }

    /// Converts a value that is assigned, and looks up the session's settings only if they may matter.
    pub(super) fn assigned_value(&self, mut source: Scalar, to: &DeclaredType) -> Result<Value> {
        if needs_no_conversion(&source, to) {
            return Ok(source.value);
        }
        self.schema().prepare_assignment(&mut source.value, to.ty)?;
        convert(source, to, &self.style())
    }

    /// Like `assigned_value`, for a place that can hold an `EXACT_NUMERIC`.
    pub(super) fn assigned_scalar(&self, source: Scalar, to: &DeclaredType) -> Result<Scalar> {
        if to.ty == ANY_CHAR {
            return self.with_own_length(source);
        }
        // A declared scale is not padding.
        let has_own_scale = matches!(source.ty, ColumnType::Decimal { .. }) && source.ty != PLAIN_NUMERIC;
        let source =
            if has_own_scale && self.has_exact_numbers() { Scalar { ty: EXACT_NUMERIC, ..source } } else { source };
        match self.uses_binder().then(|| exact_value(&source, to)).flatten() {
            Some(value) => Ok(Scalar { value, ty: EXACT_NUMERIC }),
            None => {
                let ty = if to.ty == PLAIN_NUMERIC && self.has_exact_numbers() { EXACT_NUMERIC } else { to.ty };
                self.assigned_value(source, to).map(|value| Scalar::new(value, ty))
            }
        }
    }

    fn with_own_length(&self, source: Scalar) -> Result<Scalar> {
        if matches!(source.ty, ColumnType::Char { .. }) {
            return Ok(source);
        }
        let Scalar { value, ty } = as_scalar(self.assigned_value(source, &plain_type(ColumnType::Text))?, ANY_CHAR)?;
        Ok(Scalar { value, ty: if ty == ColumnType::Text { ANY_CHAR } else { ty } })
    }

    fn change(&self, target: &Target, datum: Datum) -> Result<Change> {
        let variable = target.variable;
        let converted = if self.is_whole_record(target) {
            let record = record_of_datum(match datum {
                Datum::Scalar(given) => self.argument(variable, given)?,
                record => record,
            })?;
            Datum::Record(match &self.compiled.types[variable] {
                StoredType::Row(ty) => settle_record(convert_record(record, ty, &self.style())?),
                // After NULL is assigned, the fields that the record had read as NULL.
                _ if record.ty.is_none() => {
                    Record { ty: self.variables[variable].as_record().and_then(|old| old.ty.clone()), values: None }
                }
                _ => settle_record(record),
            })
        } else {
            let (declared, source) = (self.scalar_type(target)?, self.scalar_of(datum)?);
            if let Some(position) = self.field_position(target)? {
                return Ok(Change::Field { record: variable, position, value: self.assigned_value(source, declared)? });
            }
            Datum::Scalar(match self.compiled.body.variables[variable].catalog_type() {
                Some(ty) => self.as_catalog_type(source, ty)?,
                None => self.assigned_scalar(source, declared)?,
            })
        };
        if converted.is_null() && self.compiled.body.variables[variable].is_not_null {
            let message = format!("variable \"{}\" is NOT NULL, but the value is NULL", self.name_of(variable));
            return Err(Error::precise(Code::NullViolation, sqlstate::NULL_VALUE_NOT_ALLOWED, message));
        }
        Ok(Change::Variable(variable, converted))
    }

    pub(super) fn row_type(&self, set: &RowSet) -> RowType {
        row_type_of_result(set, self.has_exact_numbers())
    }

    /// Returns a row of a result with the numbers that this routine computes with.
    pub(super) fn with_own_numbers(&self, row: Record) -> Record {
        if self.has_exact_numbers() { with_exact_numbers(row) } else { row }
    }

    /// Converts a row for one record, or for a scalar target for each column. Targets without a column get NULL.
    pub(super) fn changes_for_row(&self, targets: &[Target], row: Record) -> Result<Vec<Change>> {
        let row = self.with_own_numbers(row);
        let is_missing = row.values.as_ref().is_some_and(|values| values.iter().all(Value::is_null));
        match targets {
            // The domains of the fields do not apply to a row that was not found.
            [Target { variable, field: None }]
                if is_missing && let StoredType::Row(ty) = &self.compiled.types[*variable] =>
            {
                Ok(vec![Change::Variable(*variable, Datum::Record(null_row(ty)))])
            }
            [record] if self.is_whole_record(record) => Ok(vec![self.change(record, Datum::Record(row))?]),
            _ => targets.iter().enumerate().map(|(at, it)| self.change(it, Datum::Scalar(row.field(at)))).collect(),
        }
    }

    pub(super) fn assign(&mut self, target: &Target, datum: Datum) -> Result<()> {
        let change = self.change(target, datum)?;
        self.apply(change)
    }

    pub(super) fn assign_row(&mut self, targets: &[Target], row: Record) -> Result<()> {
        self.changes_for_row(targets, row)?.into_iter().try_for_each(|change| self.apply(change))
    }

    pub(super) fn apply(&mut self, change: Change) -> Result<()> {
        match change {
            Change::Variable(variable, datum) => self.store(variable, datum),
            Change::Field { record, position, value } => {
                check_value_size(heap_bytes(&value))?;
                self.memory.grow(heap_bytes(&value))?;
                let old = std::mem::replace(self.place(record, Some(position))?, value);
                self.memory.shrink(heap_bytes(&old));
                Ok(())
            }
        }
    }

    /// Stores a value that already has the variable's type.
    pub(super) fn store(&mut self, variable: usize, datum: Datum) -> Result<()> {
        let bytes = datum_bytes(&datum);
        check_value_size(bytes)?;
        self.memory.grow(bytes)?;
        let old = std::mem::replace(&mut self.variables[variable], datum);
        self.memory.shrink(datum_bytes(&old));
        Ok(())
    }

    /// The value of a scalar variable or of a field. A record that is NULL becomes a row of NULLs.
    pub(super) fn place(&mut self, variable: usize, field: Option<usize>) -> Result<&mut Value> {
        let missing = || Error::internal("a body assigns a field that does not exist");
        match (&mut self.variables[variable], field) {
            (Datum::Scalar(scalar), _) => Ok(&mut scalar.value),
            (Datum::Record(record), Some(position)) => {
                if record.values.is_none() {
                    let nulls = vec![Value::Null; record.fields().len()];
                    self.memory.grow(row_bytes(&nulls))?;
                    record.values = Some(nulls);
                }
                record.values.as_mut().and_then(|values| values.get_mut(position)).ok_or_else(missing)
            }
            (Datum::Record(_), None) => Err(missing()),
        }
    }

    /// Assigns an element in place, so that filling an array takes linear time.
    pub(super) async fn assign_element(&mut self, to: &Target, index: &Expression, value: &Expression) -> Result<()> {
        let declared = self.scalar_type(to)?.clone();
        let element = declared.ty.element().ok_or_else(|| no_elements_error(declared.ty))?;
        let subscript = self.integer(index, "the subscript of an assignment").await?;
        let item = self.scalar(value).await?;
        let item = self.assigned_value(item, &plain_type(element))?;
        let field = self.field_position(to)?;
        let length = if let Value::Array(items) = self.place(to.variable, field)? { items.len() } else { 0 };
        let position = usize::try_from(subscript - 1).ok().filter(|position| length > 0 || *position == 0);
        let position = position.ok_or_else(|| {
            let message = format!("an array whose first subscript is {subscript} is not supported");
            Error::new(Code::Unsupported, message).with_hint("arrays begin at 1")
        })?;
        if position >= ELEMENTS_MAX {
            return Err(too_many_elements());
        }
        if let Some(domain) = &declared.domain {
            let mut changed = self.place(to.variable, field)?.clone();
            set_element(&mut changed, position, item.clone());
            domain.check(&changed)?;
        }
        self.memory.grow(heap_bytes(&item) + (position + 1).saturating_sub(length) * size_of::<Value>())?;
        let old = set_element(self.place(to.variable, field)?, position, item);
        self.memory.shrink(heap_bytes(&old));
        Ok(())
    }

    pub(super) fn is_jsonb(&self, target: &Target) -> bool {
        self.scalar_type(target).is_ok_and(|declared| declared.ty == ColumnType::Jsonb)
    }

    pub(super) async fn assign_json_part(
        &mut self,
        to: &Target,
        subscripts: &[Expression],
        value: &Expression,
    ) -> Result<()> {
        let (mut steps, mut begins_with_integer) = (Vec::new(), false);
        for subscript in subscripts {
            let subscript = self.scalar(subscript).await?.value;
            begins_with_integer |= steps.is_empty() && matches!(subscript, Value::Integer(_));
            steps.push(match subscript {
                Value::Null => None,
                Value::Integer(index) => Some(index.to_string()),
                Value::Text(key) => Some(key),
                _ => return Err(Error::new(Code::WrongType, "a subscript of jsonb must be an integer or a string")),
            });
        }
        let new = self.scalar(value).await?;
        let new = convert(new, &plain_type(ColumnType::Jsonb), &self.style())?;
        let field = self.field_position(to)?;
        let old = self.place(to.variable, field)?.clone();
        let mut whole = match &old {
            Value::Text(text) => Jsonb::parse(text)?,
            _ => Jsonb::empty_for_subscript(begins_with_integer),
        };
        whole.assign(&steps, if let Value::Text(text) = &new { Jsonb::parse(text)? } else { Jsonb::Null })?;
        self.assign(to, Datum::Scalar(Scalar::new(Value::Text(whole.to_text()?), ColumnType::Jsonb)))
    }
}

fn no_elements_error(ty: ColumnType) -> Error {
    Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, format!("a value of type {ty} has no elements"))
}
