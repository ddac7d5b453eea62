//! Makes records of objects: `json_to_record`, `json_populate_record`, and their forms for arrays of objects.
//!
//! The result type of the call has the fields. The recursion is as deep as that type is nested.

use super::DOCUMENT_TYPES;
use super::text::{decodable, elements, members, type_name};
use crate::call::{Body, Call, body};
use crate::errors::{check_allocation, data_error, unsupported};
use crate::evaluate::Inputs;
use crate::functions::arrays::{check_dimension_count, footprint};
use crate::table::Table;
use crate::{Base, Expr, Field, Modifier, Operation, Type, array, builtins, text_format};
use foldhash::HashMap;
use model::array::not_rectangular_error;
use model::{Code, Error, Result, Value, json, jsonb, sqlstate};
use postgres::values::Style;

pub(super) fn register(table: &mut Table) {
    let one: Body = body!(|call, document| to_record(call, &Value::Null, document)?);
    let many: Body = body!(|call, document| to_records(call, &Value::Null, document)?);
    for ty in DOCUMENT_TYPES {
        table.function(&format!("{ty}_to_record({ty}) -> record"), one).stable();
        table.function(&format!("{ty}_to_recordset({ty}) -> SETOF record"), many).stable().called_on_null();
    }
    let one: Body = body!(|call, base, document| to_record(call, base, document)?);
    let many: Body = body!(|call, base, document| to_records(call, base, document)?);
    // PostgreSQL ignores `use_json_as_text` too.
    let parameters = ["base anyelement, from_json json, use_json_as_text bool = false", "anyelement, jsonb"];
    for (ty, parameters) in DOCUMENT_TYPES.into_iter().zip(parameters) {
        for (name, result, body) in [("record", "anyelement", one), ("recordset", "SETOF anyelement", many)] {
            table.function(&format!("{ty}_populate_{name}({parameters}) -> {result}"), body).stable().called_on_null();
        }
    }
}

fn result_fields<'a>(call: &'a Call<'_>) -> Result<&'a [Field]> {
    match call.result_type() {
        Type::Record(fields) => Ok(fields),
        Type::Base(Base::RECORD, _) => Err(unsupported("a record of unknown fields")
            .with_hint("call the function in FROM, with a column definition list")),
        other => {
            let message = format!("the first argument must be a record, but has the type {other}");
            Err(Error::precise(Code::WrongType, sqlstate::DATATYPE_MISMATCH, message))
        }
    }
}

fn to_record(call: &Call<'_>, base: &Value, document: Option<&str>) -> Result<Value> {
    let fields = result_fields(call)?;
    let Some(document) = document else { return Ok(base.clone()) };
    Reader { style: call.style, bytes: 0 }.record(decodable(document)?, fields, base)
}

fn to_records(call: &Call<'_>, base: &Value, document: Option<&str>) -> Result<Vec<Value>> {
    let (fields, mut reader) = (result_fields(call)?, Reader { style: call.style, bytes: 0 });
    let objects = elements(decodable(document.unwrap_or("[]"))?)?;
    objects.into_iter().map(|object| reader.record(object, fields, base)).collect()
}

struct Reader<'a> {
    style: &'a Style,
    /// The size of the result so far. Padding and the fields of the base can make it far larger than the document.
    bytes: usize,
}

impl Reader<'_> {
    fn counted(&mut self, value: Value) -> Result<Value> {
        self.bytes += footprint(&value);
        check_allocation(self.bytes).map(|()| value)
    }

    /// A field for which the object has no member keeps its value in `base`.
    fn record(&mut self, object: &str, fields: &[Field], base: &Value) -> Result<Value> {
        let members: HashMap<String, &str> = members(object)?.into_iter().collect();
        let defaults = if let Value::Array(values) = base { &values[..] } else { &[] };
        let values = fields.iter().enumerate().map(|(position, field)| {
            let default = defaults.get(position).unwrap_or(&Value::Null);
            match members.get(&field.name) {
                Some(part) => self.value(part, &field.ty, default),
                None => self.counted(default.clone()),
            }
        });
        values.collect::<Result<_>>().map(Value::Array)
    }

    fn value(&mut self, part: &str, ty: &Type, base: &Value) -> Result<Value> {
        match (type_name(part), ty) {
            ("null", _) => self.counted(Value::Null),
            ("string", Type::Base(Base::JSON | Base::JSONB, _)) => self.literal(&jsonb::normalize(part)?, ty),
            ("string", _) => self.literal(&json::unquote(part).unwrap_or_default(), ty),
            (_, Type::Record(fields)) => self.record(part, fields, base),
            (_, Type::Array(element)) => self.array(part, ty, element),
            _ => self.literal(part, ty),
        }
    }

    /// The first element decides the number of dimensions.
    fn array(&mut self, part: &str, ty: &Type, element: &Type) -> Result<Value> {
        let depth = part.bytes().filter(|byte| !byte.is_ascii_whitespace()).take_while(|byte| *byte == b'[').count();
        check_dimension_count(depth, ty)?;
        let items = self.dimension(part, &mut vec![None; depth], element)?;
        let is_empty = array::elements(&items, ty).next().is_none();
        Ok(Value::Array(if is_empty { Vec::new() } else { items }))
    }

    /// `lengths` has the lengths of this dimension and the inner ones, as far as they are known.
    fn dimension(&mut self, part: &str, lengths: &mut [Option<usize>], element: &Type) -> Result<Vec<Value>> {
        let ("array", [length, inner @ ..]) = (type_name(part), lengths) else {
            return Err(data_error(sqlstate::INVALID_TEXT_REPRESENTATION, "expected a JSON array"));
        };
        let items = elements(part)?;
        if *length.get_or_insert(items.len()) != items.len() {
            return Err(not_rectangular_error());
        }
        if inner.is_empty() {
            return items.into_iter().map(|item| self.value(item, element, &Value::Null)).collect();
        }
        items.into_iter().map(|item| self.dimension(item, inner, element).map(Value::Array)).collect()
    }

    fn literal(&mut self, text: &str, ty: &Type) -> Result<Value> {
        let value = text_format::read(text, ty, self.style)?;
        self.fit(value, ty.element().unwrap_or(ty))
    }

    /// Applies the type's modifier to a value, or to each element of an array, as an assignment does.
    fn fit(&mut self, value: Value, ty: &Type) -> Result<Value> {
        let cast = if ty.modifier() == Modifier::None { None } else { builtins().find_cast(ty.base(), ty.base()) };
        let Some(cast) = cast else { return self.counted(value) };
        if let Value::Array(items) = value {
            return items.into_iter().map(|item| self.fit(item, ty)).collect::<Result<_>>().map(Value::Array);
        }
        let operands = [Expr::constant(value, ty.without_modifier()), Expr::boolean(false)];
        let call = Expr::new(Operation::Call(cast), operands, ty.clone());
        self.counted(Inputs::new(&[], &[], self.style).evaluate(&call)?.into_owned())
    }
}
