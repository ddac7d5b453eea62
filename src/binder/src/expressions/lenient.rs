//! The forms that picodata accepts and PostgreSQL rejects, and that no single entry can describe. They apply only if
//! the catalog is lenient.

use super::containers::field;
use super::literals::untyped;
use crate::Binder;
use crate::coercion::{can_coerce, common_type, implicit_common_type};
use crate::errors::{malformed, mismatch, unsupported};
use crate::overloads::{array_constructor, is_read_from_strings, is_stored_as_text, is_temporal, syntax_call};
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

/// The number of dimensions of an array that is built in the same expression. Any other array counts as having one.
pub(super) fn written_dimensions(array: &Expr) -> usize {
    let first = array.operands.first().filter(|item| is_call_of(array, "array") && item.ty.element().is_some());
    1 + first.map_or(0, written_dimensions)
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
        let has_number = values.first().is_some_and(|it| is_number(&it.ty));
        let has_array = values.first().is_some_and(|it| it.ty.element().is_some());
        let mut take = || std::mem::take(values);
        Ok(Some(match (name, count) {
            ("uuid", 0) => self.call("gen_random_uuid", [])?,
            (
                "now"
                | "statement_timestamp"
                | "transaction_timestamp"
                | "clock_timestamp"
                | "version"
                | "current_schema",
                1..,
            ) => self.call(name, [])?,
            ("current_date", 1..) => self.plain_call(name, &[])?,
            ("nvl", 2) => {
                self.print_unless_alike(values)?;
                self.conditional("coalesce", std::mem::take(values))?
            }
            ("nvl2", 3) => {
                self.print_unless_alike(&mut values[1..])?;
                self.nvl2(exactly(name, std::mem::take(values))?)?
            }
            ("array_to_json", 1) if !has_array => self.call("to_json", take())?,
            ("array_dims", 1) if has_array => syntax_call("array_lengths(anyarray)", take(), Type::INT8.array())?,
            ("date_bin", 3) => {
                let call = self.call(name, take())?;
                syntax_call(&format!("bin_of_any_stride(interval,{0:#},{0:#})", call.ty), call.operands, call.ty)?
            }
            ("jsonb_delete", 2) => {
                let [mut document, key] = exactly(name, take())?;
                document = self.coerce(document, &Base::JSONB.into(), CastContext::Explicit)?;
                self.operator("-", [document, key])?
            }
            ("to_date", 1) if has_number => {
                let days = self.coerce(take().remove(0), &Type::INT4, CastContext::Explicit)?;
                self.operator("+", [Expr::constant(Value::Date(0), Base::DATE.into()), days])?
            }
            ("date_part", 2) if self.catalog.uses_iproto_dialect() => {
                let [field, source] = exactly(name, take())?;
                self.extract(field, source)?
            }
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
            ("arrow_field", 1) => self.arrow_field(take().remove(0))?,
            // The values in a plan of typed trees have no metadata.
            ("arrow_metadata", 1) => self.map_call("make_map", Vec::new())?,
            _ => return Ok(None),
        }))
    }

    /// Converts values to text if they have no common type.
    fn print_unless_alike(&mut self, values: &mut [Expr]) -> Result<()> {
        self.mix_with_strings(values.iter_mut().collect(), "NVL")?;
        if implicit_common_type(values.iter().map(|it| &it.ty)).is_some() {
            return Ok(());
        }
        values.iter_mut().try_for_each(|value| self.cast_in_place(value, &Type::TEXT))
    }

    fn arrow_field(&mut self, value: Expr) -> Result<Expr> {
        let (value, mut parts) = (self.with_known_type(value)?, Vec::new());
        for name in ["name", "data_type", "nullable"] {
            let (copy, name) = (self.copy(&value)?, self.with_known_type(untyped(name))?);
            parts.extend([name.clone(), self.call("arrow_field_part", [copy, name])?]);
        }
        parts.extend([self.with_known_type(untyped("metadata"))?, self.map_call("make_map", Vec::new())?]);
        syntax_call("named_struct(any)", parts, Type::TEXT)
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
        self.mix_with_strings(values.iter_mut().collect(), "ARRAY")?;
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
            "map" if values.len() == 2 && values.iter().all(|it| it.ty.element().is_none()) => {
                self.map_call("make_map", values)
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
        let name = name_in(&key)?;
        // Stored views do not tell `struct`, whose first field is `c0`, from ROW, whose first field is `f1`.
        let name_in_row = name.strip_prefix('c').and_then(|at| at.parse::<u16>().ok()).map(|at| u32::from(at) + 1);
        let name_in_row = name_in_row.map(|number| format!("f{number}"));
        let has = |name: &String| matches!(&container.ty, Type::Record(all) if all.iter().any(|it| it.name == *name));
        let name = name_in_row.filter(|other| !has(&name) && has(other)).unwrap_or(name);
        field(container, &name)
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
        let is_scalar = is_number(&value.ty)
            || is_temporal(&value.ty)
            || matches!(value.ty.base(), Base::BOOL | Base::INTERVAL | Base::BYTEA);
        match (value.ty.base(), target.base()) {
            _ if !self.catalog.is_lenient() || can_coerce(&value.ty, target, CastContext::Explicit) => Ok(value),
            // `x'a5'` is a binary string here, and a bit string in PostgreSQL.
            (Base::BYTEA, Base::BIT | Base::VARBIT) => {
                let digits = self.call("encode", [value, untyped("hex")])?;
                self.operator("||", [untyped("x"), digits])
            }
            (from, Base::JSONB) if from == Base::BOOL || is_number(&value.ty) => self.call("to_jsonb", [value]),
            (from, Base::JSON) if from != Base::UNKNOWN => self.call("to_json", [value]),
            (Base::JSON | Base::JSONB | Base::UUID, Base::BYTEA) => {
                let text = self.coerce(value, &Type::TEXT, CastContext::Explicit)?;
                self.call("convert_to", [text, untyped("UTF8")])
            }
            _ if target.element().is_some() && is_scalar => {
                let ty = value.ty.clone();
                array_constructor(vec![value], ty)
            }
            (Base::VARBIT, Base::INT4 | Base::INT8) => self.coerce(value, &Base::BIT.into(), CastContext::Explicit),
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
            _ if self.catalog.uses_iproto_dialect() => super::iproto::is_quoted(it),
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
        values.iter_mut().try_for_each(|value| self.cast_in_place(value, &target))
    }

    /// Converts values without a common type, if they are strings or can be read from them, as UUIDs and times can.
    pub(crate) fn mix_printed_values(&mut self, values: &mut [&mut Expr]) -> Result<()> {
        let types = || values.iter().map(|it| &it.ty).filter(|ty| !ty.is_unknown());
        if !self.catalog.is_lenient() || implicit_common_type(types()).is_some() {
            return Ok(());
        }
        let is_printed = |ty: &Type| is_stored_as_text(ty) || ty.category() == Category::STRING;
        let target = match implicit_common_type(types().filter(|ty| !is_printed(ty))) {
            _ if types().all(is_printed) => Type::TEXT,
            Some(other) if is_temporal(&other) || other.base() == Base::BYTEA => other,
            Some(other) if is_read_from_strings(&other) => other.without_modifier(),
            None if types().all(|ty| ty.element().is_some()) && types().any(|ty| *ty == Type::TEXT.array()) => {
                Type::TEXT.array()
            }
            _ => return Ok(()),
        };
        for value in values {
            let taken = std::mem::replace(&mut **value, Expr::boolean(false));
            **value = self.convert_freely(taken, &target)?;
        }
        Ok(())
    }
}

fn zipped(arrays: Vec<Expr>) -> Result<Expr> {
    check_arrays("arrays_zip", &arrays)?;
    let elements = arrays.iter().filter_map(|array| array.ty.element());
    let fields = (1..).zip(elements).map(|(number, ty): (usize, _)| Field { name: number.to_string(), ty: ty.clone() });
    let ty = Type::Record(fields.collect()).array();
    syntax_call("arrays_zip(any)", arrays, ty)
}
