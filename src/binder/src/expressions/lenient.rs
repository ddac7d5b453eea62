//! The forms that picodata accepts and PostgreSQL rejects, and that no single entry can describe. They apply only if
//! the catalog is lenient.

use super::containers::field;
use super::literals::untyped;
use crate::Binder;
use crate::coercion::{can_coerce, common_type};
use crate::errors::{malformed, mismatch, unsupported};
use crate::overloads::{array_constructor, is_temporal, syntax_call};
use crate::relation::Output;
use model::{Result, Value};
use scalar::table::CastContext;
use scalar::types::Category;
use scalar::{Base, Expr, Field, Modifier, Operation, Type, text_format};
use sqlparser::ast;

fn is_number(ty: &Type) -> bool {
    ty.category() == Type::INT4.category()
}

fn is_call_of(expr: &Expr, name: &str) -> bool {
    matches!(expr.operation, Operation::Call(entry) if entry.signature.name == name)
}

/// Whether `get_field` takes this value, and a subscript means it.
pub(super) fn has_named_parts(expr: &Expr) -> bool {
    matches!(expr.ty, Type::Record(_)) || is_call_of(expr, "named_struct") || is_call_of(expr, "map")
}

/// An untyped literal that is a number is the argument of PostgreSQL's `to_timestamp`.
fn is_text_of_time(expr: &Expr) -> bool {
    match expr.as_constant() {
        Some(Value::Text(text)) if expr.ty.is_unknown() => text.trim().parse::<f64>().is_err(),
        _ => expr.ty.category() == Category::STRING,
    }
}

fn exactly<const N: usize>(name: &str, values: Vec<Expr>) -> Result<[Expr; N]> {
    values.try_into().map_err(|_| malformed(format!("{name} has a wrong number of arguments")))
}

/// A map is text, so only the call that builds it still has its keys and its values.
fn parts_of_map(map: Expr) -> Result<[Expr; 2]> {
    if !is_call_of(&map, "map") {
        return Err(unsupported("a map that is not built in the same expression").with_hint("use jsonb"));
    }
    exactly("map", map.operands)
}

fn check_arrays(name: &str, values: &[Expr]) -> Result<()> {
    let are_arrays = !values.is_empty() && values.iter().all(|value| value.ty.element().is_some());
    if are_arrays { Ok(()) } else { Err(mismatch(format!("{name} takes arrays"))) }
}

impl<'a> Binder<'a> {
    /// Returns None, and leaves the values alone, if the call is none of these forms.
    pub(super) fn lenient_call(&mut self, name: &str, values: &mut Vec<Expr>) -> Result<Option<Expr>> {
        let count = values.len();
        let has_text = values.first().is_some_and(is_text_of_time);
        let has_time = values.first().is_some_and(|it| is_temporal(&it.ty));
        let mut take = || std::mem::take(values);
        Ok(Some(match (name, count) {
            ("uuid", 0) => self.call("gen_random_uuid", [])?,
            ("now" | "statement_timestamp" | "transaction_timestamp" | "clock_timestamp" | "version", 1..) => {
                self.call(name, [])?
            }
            ("nvl", 2) => self.conditional("coalesce", take())?,
            ("nvl2", 3) => self.nvl2(exactly(name, take())?)?,
            ("datepart", 2) => self.whole_date_part(exactly(name, take())?)?,
            ("to_date", 1) => self.coerce(take().remove(0), &Base::DATE.into(), CastContext::Explicit)?,
            ("to_timestamp", 1) if has_text => self.call("to_timestamp_micros", take())?,
            ("to_timestamp", 1) if has_time => self.instant_or_local_time(take().remove(0))?,
            ("to_local_time", 1) => self.coerce(take().remove(0), &Base::TIMESTAMP.into(), CastContext::Explicit)?,
            ("array_cat", 1 | 3..) => self.concatenated(take())?,
            ("array_element", 2) => {
                let [array, position] = exactly(name, take())?;
                self.element(array, position)?
            }
            ("make_array", _) => self.array_of_values(take())?,
            ("arrays_zip", _) => zipped(take())?,
            ("struct", 1..) => {
                let fields = take().into_iter().enumerate().map(|(at, value)| Output { name: format!("c{at}"), value });
                self.record(fields.collect())?
            }
            ("named_struct", 2..) if count.is_multiple_of(2) => {
                let parts = take().into_iter().map(|it| self.with_known_type(it)).collect::<Result<_>>()?;
                syntax_call("named_struct(any)", parts, Type::TEXT)?
            }
            ("get_field", 2) => {
                let [container, key] = exactly(name, take())?;
                self.named_part(container, key)?
            }
            ("map" | "make_map" | "map_keys" | "map_values" | "map_entries" | "map_extract", _) => {
                self.map_call(name, take())?
            }
            ("arrow_field" | "arrow_metadata", _) => return Err(unsupported(format_args!("the function {name}"))),
            _ => return Ok(None),
        }))
    }

    fn nvl2(&mut self, [tested, mut present, mut absent]: [Expr; 3]) -> Result<Expr> {
        let ty = self.unify([&mut present, &mut absent], "NVL2")?;
        let is_null = Expr::predicate(Operation::IsNull, [self.with_known_type(tested)?]);
        let case = Expr::new(Operation::Case, [is_null, absent, present], ty);
        self.refuse_set_calls(&case, "NVL2").map(|()| case)
    }

    fn instant_or_local_time(&mut self, value: Expr) -> Result<Expr> {
        let base = if value.ty.base() == Base::TIMESTAMPTZ { Base::TIMESTAMPTZ } else { Base::TIMESTAMP };
        self.coerce(value, &base.into(), CastContext::Explicit)
    }

    /// Unlike `date_part`, this returns an integer, except for the epoch.
    fn whole_date_part(&mut self, [field, value]: [Expr; 2]) -> Result<Expr> {
        if self.are_parameters_literals && field.as_constant().is_none() {
            return Err(unsupported("a field of datepart that a cached plan does not know"));
        }
        let is_epoch = matches!(field.as_constant(), Some(Value::Text(name)) if name.eq_ignore_ascii_case("epoch"));
        let part = self.call("extract", [field, value])?;
        if is_epoch {
            return Ok(part);
        }
        self.call("trunc", [part]).and_then(|whole| self.coerce(whole, &Type::INT4, CastContext::Explicit))
    }

    /// Joins halves, so that the tree is not as deep as the list is long.
    fn concatenated(&mut self, mut arrays: Vec<Expr>) -> Result<Expr> {
        if arrays.len() == 1 {
            return self.call("array_cat", [arrays.remove(0), Expr::constant(Value::Null, Type::UNKNOWN)]);
        }
        if arrays.len() > 2 {
            let later = arrays.split_off(arrays.len() / 2);
            arrays = vec![self.concatenated(arrays)?, self.concatenated(later)?];
        }
        self.call("array_cat", arrays)
    }

    fn array_of_values(&mut self, mut values: Vec<Expr>) -> Result<Expr> {
        let ty = self.unify(&mut values, "ARRAY")?;
        array_constructor(values, ty)
    }

    fn element(&mut self, array: Expr, position: Expr) -> Result<Expr> {
        let ty = array.ty.element().cloned().ok_or_else(|| mismatch(format!("cannot subscript type {}", array.ty)))?;
        let position = self.require(position, &Type::INT4, "a subscript")?;
        syntax_call("subscript(anyarray,any)", vec![array, position], ty)
    }

    fn map_call(&mut self, name: &str, mut values: Vec<Expr>) -> Result<Expr> {
        match name {
            "make_map" if values.len().is_multiple_of(2) => {
                let mut is_key = false;
                let (keys, items) = values.into_iter().partition(|_| {
                    is_key = !is_key;
                    is_key
                });
                let arrays = vec![self.array_of_values(keys)?, self.array_of_values(items)?];
                self.map_call("map", arrays)
            }
            "map" if values.len() == 2 => {
                check_arrays(name, &values).and_then(|()| syntax_call("map(any,any)", values, Type::TEXT))
            }
            "map_extract" => {
                let [map, key] = exactly(name, values)?;
                let value = self.value_in_map(map, key)?;
                self.array_of_values(vec![value])
            }
            "map_keys" | "map_values" | "map_entries" if values.len() == 1 => {
                let [keys, items] = parts_of_map(values.remove(0))?;
                match name {
                    "map_keys" => Ok(keys),
                    "map_values" => Ok(items),
                    _ => zipped(vec![keys, items]),
                }
            }
            _ => Err(malformed(format!("{name} has a wrong number of arguments"))),
        }
    }

    fn value_in_map(&mut self, map: Expr, key: Expr) -> Result<Expr> {
        let [keys, values] = parts_of_map(map)?;
        let position = self.call("array_position", [keys, key])?;
        self.element(values, position)
    }

    pub(super) fn named_part(&mut self, mut container: Expr, key: Expr) -> Result<Expr> {
        if is_call_of(&container, "map") {
            return self.value_in_map(container, key);
        }
        if !has_named_parts(&container) {
            return Err(unsupported("a field of a value that is no record, or that named_struct has built elsewhere"));
        }
        let name_in = |expr: &Expr| match expr.as_constant() {
            Some(Value::Text(name)) => Ok(name.clone()),
            _ => Err(unsupported("the name of a field that is not a string literal")),
        };
        if is_call_of(&container, "named_struct") {
            let (mut parts, mut fields) = (container.operands.into_iter(), Vec::new());
            while let (Some(name), Some(value)) = (parts.next(), parts.next()) {
                fields.push(Output { name: name_in(&name)?, value });
            }
            container = self.record(fields)?;
        }
        field(container, &name_in(&key)?)
    }

    pub(super) fn try_cast(&mut self, operand: &'a ast::Expr, target: &ast::DataType) -> Result<Expr> {
        let (value, target) = (self.expr(operand).and_then(|it| self.with_known_type(it))?, self.data_type(target)?);
        let value = self.made_castable(value, &target)?;
        if !can_coerce(&value.ty, &target, CastContext::Explicit) {
            return self.coerce(value, &target, CastContext::Explicit);
        }
        if target.element().is_some() && target.modifier() != Modifier::None {
            return Err(unsupported("TRY_CAST to an array whose elements have a length or a precision"));
        }
        syntax_call("try_cast(any)", vec![value], target)
    }

    /// Converts the operand of a cast that PostgreSQL lacks to a type from which it has one.
    pub(crate) fn made_castable(&mut self, value: Expr, target: &Type) -> Result<Expr> {
        match (value.ty.base(), target.base()) {
            _ if !self.catalog.is_lenient() || can_coerce(&value.ty, target, CastContext::Explicit) => Ok(value),
            // `x'a5'` is a binary string here, and a bit string in PostgreSQL.
            (Base::BYTEA, Base::BIT | Base::VARBIT) => {
                let digits = self.call("encode", [value, untyped("hex")])?;
                self.operator("||", [untyped("x"), digits])
            }
            (from, Base::JSONB) if from == Base::BOOL || is_number(&value.ty) => self.call("to_jsonb", [value]),
            (Base::BOOL, _) if is_number(target) => self.coerce(value, &Type::INT4, CastContext::Explicit),
            (_, Base::BOOL) if is_number(&value.ty) => self.operator("<>", [value, super::literals::integer(0)]),
            _ => Ok(value),
        }
    }

    /// Converts the alternatives of a conditional form if they are strings and values of one other kind. A string then
    /// is read as a time, or as a number except in CASE. Otherwise the result is text.
    pub(super) fn mix_with_strings(&mut self, mut values: Vec<&mut Expr>, form: &str) -> Result<()> {
        if !self.catalog.is_lenient() {
            return Ok(());
        }
        let is_string = |ty: &Type| ty.category() == Category::STRING;
        let Ok(other) = common_type(values.iter().map(|it| &it.ty).filter(|ty| !is_string(ty)), form) else {
            return Ok(());
        };
        let (other, is_case) = (other.without_modifier(), form == "CASE");
        let is_word = |it: &Expr| match it.as_constant() {
            Some(Value::Text(text)) if it.ty.is_unknown() => text_format::read(text, &other, self.style).is_err(),
            _ => false,
        };
        let target = match other.base() {
            _ if is_case && is_number(&other) && values.iter().any(|it| is_string(&it.ty) || is_word(it)) => Type::TEXT,
            _ if !values.iter().any(|it| is_string(&it.ty)) => return Ok(()),
            Base::UUID | Base::JSON | Base::JSONB => Type::TEXT,
            _ if is_number(&other) || is_temporal(&other) => other,
            _ => return Ok(()),
        };
        values.iter_mut().try_for_each(|value| {
            let taken = std::mem::replace(&mut **value, Expr::boolean(false));
            self.coerce(taken, &target, CastContext::Explicit).map(|converted| **value = converted)
        })
    }
}

fn zipped(arrays: Vec<Expr>) -> Result<Expr> {
    check_arrays("arrays_zip", &arrays)?;
    let elements = arrays.iter().filter_map(|array| array.ty.element());
    let fields = (1..).zip(elements).map(|(number, ty): (usize, _)| Field { name: number.to_string(), ty: ty.clone() });
    let ty = Type::Record(fields.collect()).array();
    syntax_call("arrays_zip(any)", arrays, ty)
}
