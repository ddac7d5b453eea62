//! The MessagePack form of typed trees and of their values, in which they go to other instances.
//!
//! An entry is written as its id, and an enum with its labels, so a reader needs no catalog. A reader does not check
//! that the types of a tree fit each other: a body that gets a value of another type returns an error.

use crate::expr::Constant;
use crate::{Base, ColumnId, Entry, Expr, Field, Modifier, Operation, Type, builtins};
use model::enums::{self, EnumDefinition};
use model::interval::IntervalUnitName;
use model::msgpack::{Reader, write_array_len, write_int, write_str, write_uint};
use model::{Code, Error, Result, Value};

/// More than the binder makes, which may add a few casts to each level.
const DEPTH_MAX: usize = 4_096;

/// The operations without data. Their tags follow those of the others.
const PLAIN_OPERATIONS: [Operation; 11] = {
    use Operation::*;
    [CastViaText, And, Or, Not, IsNull, Case, Coalesce, With, ForEach, Subject, Record]
};
const FIRST_PLAIN_TAG: usize = 16;

fn malformed() -> Error {
    Error::new(Code::Argument, "the bytes of an expression are malformed")
}

/// Reads what `Value::write_stored` has written.
///
/// Errors: `Argument`.
pub fn read_value(reader: &mut Reader<'_>, ty: &Type) -> Result<Value> {
    let mut value = reader.value()?;
    restore_times(&mut value, ty);
    Ok(value)
}

fn restore_times(value: &mut Value, ty: &Type) {
    match (&mut *value, ty) {
        (Value::Integer(days), Type::Base(Base::DATE, _)) => *value = Value::Date(*days),
        (Value::Integer(micros), Type::Base(Base::TIME, _)) => *value = Value::Time(*micros),
        (Value::Integer(micros), Type::Base(Base::TIMESTAMP, _)) => *value = Value::Timestamp(*micros),
        (Value::Integer(micros), Type::Base(Base::TIMESTAMPTZ, _)) => *value = Value::TimestampTz(*micros),
        (Value::Array(values), Type::Record(fields)) => {
            values.iter_mut().zip(&**fields).for_each(|(value, field)| restore_times(value, &field.ty));
        }
        // A further dimension comes here with the type of the elements.
        (Value::Array(items), _) => items.iter_mut().for_each(|item| restore_times(item, ty.element().unwrap_or(ty))),
        _ => {}
    }
}

fn write_numbers(numbers: &[i64], out: &mut Vec<u8>) {
    numbers.iter().for_each(|number| write_int(out, *number));
}

fn write_type(ty: &Type, out: &mut Vec<u8>) {
    match ty {
        Type::Base(base, modifier) => {
            write_numbers(&[0, base.0.into()], out);
            match *modifier {
                Modifier::None => write_uint(out, 0),
                Modifier::Length(length) => write_numbers(&[1, length.into()], out),
                Modifier::Decimal { precision, scale } => write_numbers(&[2, precision.into(), scale.into()], out),
                Modifier::Precision(digits) => write_numbers(&[3, digits.into()], out),
                Modifier::LastUnit(unit) => {
                    write_uint(out, 4);
                    write_str(out, &format!("{unit:?}"));
                }
            }
        }
        Type::Enum(definition) => {
            write_uint(out, 1);
            write_str(out, &definition.name);
            write_array_len(out, definition.labels.len());
            definition.labels.iter().for_each(|label| write_str(out, label));
        }
        Type::Array(element) => {
            write_uint(out, 2);
            write_type(element, out);
        }
        Type::Record(fields) => {
            write_uint(out, 3);
            write_array_len(out, fields.len());
            for field in &**fields {
                write_str(out, &field.name);
                write_type(&field.ty, out);
            }
        }
    }
}

pub fn write_expr(expr: &Expr, out: &mut Vec<u8>) {
    write_type(&expr.ty, out);
    let mut write_entry = |tag, entry: &Entry| {
        write_uint(out, tag);
        write_str(out, &entry.id);
    };
    match &expr.operation {
        Operation::Call(entry) => write_entry(0, entry),
        Operation::IsDistinct(entry) => write_entry(1, entry),
        Operation::Any(entry) => write_entry(2, entry),
        Operation::All(entry) => write_entry(3, entry),
        Operation::Column(id) => write_numbers(&[4, id.0 as i64], out),
        Operation::Parameter(position) => write_numbers(&[5, *position as i64], out),
        Operation::Subquery(position) => write_numbers(&[6, *position as i64], out),
        Operation::Field(position) => write_numbers(&[7, *position as i64], out),
        Operation::Constant(Constant(value)) => {
            write_uint(out, 8);
            value.write_stored(out);
        }
        Operation::Routine(number) => write_numbers(&[9, *number as i64], out),
        plain => {
            write_uint(out, (FIRST_PLAIN_TAG + PLAIN_OPERATIONS.iter().take_while(|it| *it != plain).count()) as u64)
        }
    }
    write_array_len(out, expr.operands.len());
    expr.operands.iter().for_each(|operand| write_expr(operand, out));
}

/// Needs the stack of a query thread.
///
/// Errors: `Argument`; `Unsupported` for an entry that this build lacks.
pub fn read_expr(reader: &mut Reader<'_>) -> Result<Expr> {
    Decoder { reader, depth: 0 }.expr()
}

struct Decoder<'r, 'a> {
    reader: &'r mut Reader<'a>,
    depth: usize,
}

impl Decoder<'_, '_> {
    fn number<T: TryFrom<i64>>(&mut self) -> Result<T> {
        self.reader.int()?.try_into().map_err(|_| malformed())
    }

    fn text(&mut self) -> Result<String> {
        self.reader.str().map(str::to_owned)
    }

    fn nested<T>(&mut self, read: fn(&mut Self) -> Result<T>) -> Result<T> {
        self.depth += 1;
        let result = if self.depth > DEPTH_MAX { Err(malformed()) } else { read(self) };
        self.depth -= 1;
        result
    }

    fn list<T>(&mut self, read: fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.reader.array_len()?).map(|_| self.nested(read)).collect()
    }

    fn modifier(&mut self) -> Result<Modifier> {
        Ok(match self.reader.uint()? {
            0 => Modifier::None,
            1 => Modifier::Length(self.number()?),
            2 => Modifier::Decimal { precision: self.number()?, scale: self.number()? },
            3 => Modifier::Precision(self.number()?),
            4 => Modifier::LastUnit(IntervalUnitName::from_name(self.reader.str()?).ok_or_else(malformed)?),
            _ => return Err(malformed()),
        })
    }

    fn ty(&mut self) -> Result<Type> {
        Ok(match self.reader.uint()? {
            0 => Type::Base(Base(self.number()?), self.modifier()?),
            1 => {
                enums::check_capacity()?;
                Type::Enum(EnumDefinition { name: self.text()?, labels: self.list(Self::text)? }.intern())
            }
            2 => self.nested(Self::ty)?.array(),
            3 => Type::Record(self.list(|it| Ok(Field { name: it.text()?, ty: it.ty()? }))?.into()),
            _ => return Err(malformed()),
        })
    }

    fn entry(&mut self) -> Result<&'static Entry> {
        let id = self.reader.str()?;
        builtins().by_id(id).ok_or_else(|| crate::errors::unsupported(format_args!("the function {id}")))
    }

    fn expr(&mut self) -> Result<Expr> {
        let ty = self.ty()?;
        let operation = match self.number::<usize>()? {
            0 => Operation::Call(self.entry()?),
            1 => Operation::IsDistinct(self.entry()?),
            2 => Operation::Any(self.entry()?),
            3 => Operation::All(self.entry()?),
            4 => Operation::Column(ColumnId(self.number()?)),
            5 => Operation::Parameter(self.number()?),
            6 => Operation::Subquery(self.number()?),
            7 => Operation::Field(self.number()?),
            8 => Operation::Constant(Constant(read_value(self.reader, &ty)?)),
            9 => Operation::Routine(self.number()?),
            tag => PLAIN_OPERATIONS.get(tag.wrapping_sub(FIRST_PLAIN_TAG)).ok_or_else(malformed)?.clone(),
        };
        Ok(Expr { operation, operands: self.list(Self::expr)?, ty })
    }
}
