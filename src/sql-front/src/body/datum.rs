//! The values of variables and expressions: scalars with their types, and records.

use crate::plain_numeric::PLAIN_NUMERIC;
use crate::statement::DeclaredType;
use model::types::{DECIMAL_PRECISION_MAX, TypeSpelling};
use model::{Code, ColumnType, Error, Result, Table, Value, sqlstate};
use postgres::types::{NO_MODIFIER, Type};
use sql_syntax::dialect::PicodataDialect;
use sqlparser::ast::DataType;
use sqlparser::parser::Parser;
use std::sync::Arc;

/// The type of a NUMERIC that a typed tree has computed. It has its own scale, and is text if no decimal holds it.
/// `values::narrowed` converts it for the places that the binder does not plan.
pub const EXACT_NUMERIC: ColumnType = ColumnType::NUMERIC;

/// The declared type of a CHAR that keeps the length of each value, and the type of such a value that is NULL or empty.
pub const ANY_CHAR: ColumnType = ColumnType::Char { length: 0 };

#[derive(Clone, Debug)]
pub enum Datum {
    Scalar(Scalar),
    Record(Record),
}

#[derive(Clone, Debug)]
pub struct Scalar {
    pub value: Value,
    pub ty: ColumnType,
}

#[derive(Clone, Debug, Default)]
pub struct Record {
    /// None for a RECORD variable that has not been given a row.
    pub ty: Option<RowType>,
    /// None if the record itself is NULL. Its fields then read as NULL.
    pub values: Option<Vec<Value>>,
}

pub type RowType = Arc<[Field]>;

#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    pub name: String,
    pub ty: DeclaredType,
    /// Whether it is a CHAR without a length, which is held as a text with its padding.
    pub is_any_char: bool,
    /// If it holds a row or an array of rows, as text: the type to which that text can be cast.
    pub record_type: Option<Box<DataType>>,
}

impl Field {
    pub fn new(name: String, ty: DeclaredType) -> Self {
        Self { name, ty, is_any_char: false, record_type: None }
    }
}

/// A type without a domain or a rounding of times.
pub fn plain_type(ty: ColumnType) -> DeclaredType {
    DeclaredType { ty, spelling: None, domain: None }
}

/// A type without its length or scale, as PostgreSQL treats the parameters of a function.
pub fn unconstrained_type(ty: ColumnType) -> DeclaredType {
    match ty {
        ColumnType::Decimal { .. } => {
            DeclaredType { ty: PLAIN_NUMERIC, spelling: Some(TypeSpelling::Numeric), domain: None }
        }
        ColumnType::Varchar { .. } => plain_type(ColumnType::Text),
        other => plain_type(other),
    }
}

/// Names a built-in type with its length, scale or precision; None if it has none.
pub fn sized_type(ty: Type, modifier: i32) -> Option<DataType> {
    let written = (modifier != NO_MODIFIER).then(|| ty.format(modifier))?;
    Parser::new(&PicodataDialect).try_with_sql(&written).and_then(|mut parser| parser.parse_data_type()).ok()
}

/// The row type of a table's visible columns.
pub fn row_type_of(table: &Table) -> RowType {
    let field = |at: usize| {
        let column = &table.columns[at];
        let ty = DeclaredType { ty: column.ty, spelling: column.spelling, domain: column.domain.clone() };
        Field::new(column.name.clone(), ty)
    };
    table.visible_positions().map(field).collect()
}

impl Scalar {
    /// A NUMERIC without a precision keeps the scale of its value, which then becomes that of its type.
    pub fn new(value: Value, ty: ColumnType) -> Self {
        let ty = match (&value, ty) {
            (Value::Decimal(number), ColumnType::Decimal { scale, .. }) if number.scale != scale => {
                ColumnType::Decimal { precision: DECIMAL_PRECISION_MAX, scale: number.scale }
            }
            _ => ty,
        };
        Self { value, ty }
    }

    /// A value with the type that its literal has.
    pub fn literal(value: Value) -> Self {
        let ty = literal_type(&value);
        Self::new(value, ty)
    }

    /// A CHAR that has the length of its text.
    pub fn padded(text: &str) -> Self {
        let length = text.chars().count() as u32;
        let ty = if length == 0 { ColumnType::Text } else { ColumnType::Char { length } };
        Self { value: Value::Text(text.trim_end_matches(' ').to_owned()), ty }
    }

    pub fn text(text: impl Into<String>) -> Self {
        Self { value: Value::Text(text.into()), ty: ColumnType::Text }
    }
}

fn literal_type(value: &Value) -> ColumnType {
    match value {
        Value::Null | Value::Text(_) => ColumnType::Text,
        Value::Boolean(_) => ColumnType::Boolean,
        Value::Integer(number) if i32::try_from(*number).is_ok() => ColumnType::Integer,
        Value::Integer(_) => ColumnType::BigInt,
        Value::Double(_) => ColumnType::Double,
        Value::Decimal(_) => PLAIN_NUMERIC,
        Value::Bytes(_) => ColumnType::Varbinary,
        Value::Uuid(_) => ColumnType::Uuid,
        Value::Date(_) => ColumnType::Date,
        Value::Time(_) => ColumnType::Time,
        Value::Timestamp(_) => ColumnType::Timestamp,
        Value::TimestampTz(_) => ColumnType::TimestampTz,
        Value::Array(items) => items.iter().find(|item| !item.is_null()).map_or(ColumnType::Text, literal_type).array(),
    }
}

impl Datum {
    pub fn is_null(&self) -> bool {
        match self {
            Self::Scalar(scalar) => scalar.value.is_null(),
            Self::Record(record) => record.values.is_none(),
        }
    }

    pub fn as_record(&self) -> Option<&Record> {
        if let Self::Record(record) = self { Some(record) } else { None }
    }

    pub fn as_scalar(&self) -> Option<&Scalar> {
        if let Self::Scalar(scalar) = self { Some(scalar) } else { None }
    }
}

impl Record {
    pub fn fields(&self) -> &[Field] {
        self.ty.as_deref().unwrap_or_default()
    }

    pub fn has_type(&self, ty: Option<&RowType>) -> bool {
        match (&self.ty, ty) {
            (Some(own), Some(other)) => Arc::ptr_eq(own, other) || own == other,
            (own, other) => own.is_none() && other.is_none(),
        }
    }

    /// A copy of a field; NULL if there is none at this position.
    pub fn field(&self, at: usize) -> Scalar {
        let value = self.values.as_ref().and_then(|values| values.get(at)).cloned().unwrap_or(Value::Null);
        match (value, self.fields().get(at)) {
            (Value::Text(text), Some(field)) if field.is_any_char => Scalar::padded(&text),
            (value, field) => Scalar::new(value, field.map_or(ColumnType::Text, |field| field.ty.ty)),
        }
    }

    /// The fields of the record in the variable `name`.
    ///
    /// Errors: `InvalidStatement` if it has no type yet.
    pub fn known_fields(&self, name: &str) -> Result<&[Field]> {
        self.ty.as_deref().ok_or_else(|| {
            let message = format!("record \"{name}\" is not assigned yet");
            Error::precise(Code::InvalidStatement, sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })
    }

    /// The position of a field of the record in the variable `name`.
    ///
    /// Errors: `NoSuchColumn`; those of `known_fields`.
    pub fn position(&self, name: &str, field: &str) -> Result<usize> {
        let missing = || Error::new(Code::NoSuchColumn, format!("record \"{name}\" has no field \"{field}\""));
        self.known_fields(name)?.iter().position(|known| known.name == field).ok_or_else(missing)
    }
}
