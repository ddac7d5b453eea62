//! Converts an expression to another type, and finds the common type of several.
//!
//! A quoted literal is read as its new type at once, and a parameter without a type takes it.

mod catalog_types;
mod untyped_text;

pub use catalog_types::{array_of_vector, vector_as_array, with_printed_names};

use crate::Binder;
use crate::errors::{AMBIGUOUS_PARAMETER, invalid, mismatch};
use catalog_types::is_named;
use model::{Result, Value, sqlstate};
use scalar::call::IntoValue;
use scalar::table::{CastContext, Kind};
use scalar::types::Category;
use scalar::{Base, Entry, Expr, Field, Modifier, Operation, Type, builtins, text_format};
use std::sync::Arc;

enum Conversion {
    None,
    Call(&'static Entry),
    ViaText,
    OfElements,
}

fn conversion(source: &Type, target: &Type, context: CastContext) -> Option<Conversion> {
    if source.is_same(target) {
        return Some(Conversion::None);
    }
    if let Some(entry) = builtins().find_cast(source.base(), target.base()) {
        return matches!(entry.kind, Kind::Cast(needed) if needed <= context).then_some(Conversion::Call(entry));
    }
    let array = array_of_vector(source);
    if let (Some(source), Some(target)) = (array.as_ref().unwrap_or(source).element(), target.element()) {
        return conversion(source, target, context).map(|_| Conversion::OfElements);
    }
    let is_printed = context >= CastContext::Assignment && target.category() == Category::STRING;
    // PostgreSQL lacks this cast of an `xid`, on which picodata's arithmetic with it rests.
    let is_number = source.base() == Base::XID && target.base() == Base::INT8;
    let is_read = context == CastContext::Explicit && (source.category() == Category::STRING || is_number);
    (is_printed || is_read).then_some(Conversion::ViaText)
}

pub fn can_coerce(source: &Type, target: &Type, context: CastContext) -> bool {
    source.is_unknown() || conversion(source, target, context).is_some()
}

pub fn is_implicit(source: &Type, target: &Type) -> bool {
    can_coerce(source, target, CastContext::Implicit)
}

/// The type of a CASE, a UNION and the like, which `form` names for messages. It has a modifier only if all types do.
///
/// Errors: `WrongType` for types of different categories.
pub fn common_type<'t>(types: impl Iterator<Item = &'t Type> + Clone, form: &str) -> Result<Type> {
    let mut known = types.clone().filter(|ty| !ty.is_unknown());
    let Some(mut common) = known.next() else { return Ok(Type::TEXT) };
    for ty in known {
        if ty.category() != common.category() {
            return Err(mismatch(format!("{form} types {common} and {ty} cannot be matched")));
        }
        if !common.is_preferred() && is_implicit(common, ty) && !is_implicit(ty, common) {
            common = ty;
        }
    }
    Ok(if types.into_iter().all(|ty| ty == common) { common.clone() } else { common.without_modifier() })
}

/// Like `common_type`; None unless all types can be converted to it.
pub fn implicit_common_type<'t>(mut types: impl Iterator<Item = &'t Type> + Clone) -> Option<Type> {
    let common = common_type(types.clone(), "").ok()?;
    types.all(|ty| is_implicit(ty, &common)).then(|| common.without_modifier())
}

/// Values carry no types, so two records can only meet if their fields have the same ones.
///
/// Errors: `WrongType`.
pub fn check_same_fields(first: &Type, second: &Type) -> Result<()> {
    match (first, second) {
        (Type::Array(first), Type::Array(second)) => check_same_fields(first, second),
        (Type::Record(first), Type::Record(second)) => {
            let pairs = || first.iter().zip(&**second);
            if first.len() != second.len() || pairs().any(|(a, b)| !a.ty.is_same(&b.ty)) {
                return Err(mismatch("the fields of two records have different types").with_hint("add casts to them"));
            }
            pairs().try_for_each(|(a, b)| check_same_fields(&a.ty, &b.ty))
        }
        _ => Ok(()),
    }
}

/// In `VALUES (ROW(1)), (ROW(NULL))`, gives the NULL the type that the field has in the other records.
fn give_types_to_null_fields(records: &mut [&mut Expr]) {
    let is_null = |field: &Expr| field.as_constant() == Some(&Value::Null);
    let mut built: Vec<_> = records.iter_mut().filter(|it| it.operation == Operation::Record).collect();
    for at in 0..built.first().map_or(0, |first| first.operands.len()) {
        let typed = built.iter().filter_map(|it| it.operands.get(at)).find(|field| !is_null(field));
        let Some(ty) = typed.map(|field| field.ty.without_modifier()) else { continue };
        for record in built.iter_mut().filter(|it| it.operands.get(at).is_some_and(is_null)) {
            record.operands[at].ty = ty.clone();
            if let Type::Record(fields) = &mut record.ty {
                Arc::make_mut(fields)[at].ty = ty.clone();
            }
        }
    }
}

/// Reads the text in a parameter when it is evaluated, as a literal is read when it is bound.
fn read_parameter(parameter: Expr, target: &Type) -> Result<Expr> {
    let ty = target.without_modifier();
    match (target.modifier(), ty.base()) {
        (Modifier::LastUnit(_), _) => Err(crate::errors::unsupported("a parameter as an interval with a unit")),
        (_, Base::TEXT | Base::VARCHAR | Base::BPCHAR | Base::UNKNOWN) => Ok(Expr { ty, ..parameter }),
        _ if is_named(target) => Err(crate::errors::unsupported("a parameter as the name of an object")),
        _ => Ok(Expr::new(Operation::CastViaText, [Expr { ty: Type::TEXT, ..parameter }], ty)),
    }
}

impl Binder<'_> {
    /// Errors: `WrongType` if the context allows no such cast; those of reading a literal.
    pub(crate) fn coerce(&mut self, expr: Expr, target: &Type, context: CastContext) -> Result<Expr> {
        if let (Operation::Record, Type::Record(fields), CastContext::Explicit) = (&expr.operation, target, context)
            && fields.len() == expr.operands.len()
        {
            let values =
                expr.operands.into_iter().zip(&**fields).map(|(it, field)| self.coerce(it, &field.ty, context));
            return Ok(Expr::new(Operation::Record, values.collect::<Result<Vec<_>>>()?, target.clone()));
        }
        if let Type::Record(fields) = target
            && fields.iter().any(|field| field.ty.modifier() != Modifier::None)
            && !matches!(expr.ty, Type::Record(_))
            && expr.as_constant() != Some(&Value::Null)
        {
            return self.read_sized_record(expr, fields, context);
        }
        let expr = if expr.ty.is_unknown() { self.give_type(expr, target)? } else { expr };
        let is_allowed = can_coerce(&expr.ty, target, context);
        let expr = if is_allowed { self.convert_catalog_types(expr, target)? } else { expr };
        let Some(conversion) = conversion(&expr.ty, target, context) else {
            let message = format!("cannot cast type {} to {target}", expr.ty);
            return Err(match context {
                CastContext::Assignment => mismatch(message).with_hint("add an explicit cast"),
                _ => mismatch(message).with_sqlstate(sqlstate::CANNOT_COERCE),
            });
        };
        check_same_fields(&expr.ty, target)?;
        let converted = match conversion {
            Conversion::None | Conversion::OfElements => expr,
            // An integer gives its lowest bits, and a bit string its first ones, so the length cannot be applied later.
            Conversion::Call(entry) if target.base() == Base::BIT && expr.ty.base() != Base::VARBIT => {
                Expr::new(Operation::Call(entry), [expr], target.clone())
            }
            Conversion::Call(entry) => Expr::new(Operation::Call(entry), [expr], target.without_modifier()),
            Conversion::ViaText => Expr::new(Operation::CastViaText, [expr], target.without_modifier()),
        };
        if converted.ty.is_same(target) && [Modifier::None, converted.ty.modifier()].contains(&target.modifier()) {
            return Ok(converted);
        }
        if let (Some(source), Some(element)) = (converted.ty.element(), target.element()) {
            let each = self.coerce(Expr::new(Operation::Subject, [], source.clone()), element, context)?;
            return Ok(Expr::new(Operation::ForEach, [converted, each], target.clone()));
        }
        let entry = builtins().find_cast(target.base(), target.base());
        let entry = entry.ok_or_else(|| mismatch(format!("the type {target} takes no modifier")))?;
        let is_explicit = Expr::boolean(context == CastContext::Explicit);
        Ok(Expr::new(Operation::Call(entry), [converted, is_explicit], target.clone()))
    }

    /// Reads the text of a record, and then applies the lengths and scales of its fields.
    fn read_sized_record(&mut self, text: Expr, fields: &Arc<[Field]>, context: CastContext) -> Result<Expr> {
        let plain = |it: &Field| Field { name: it.name.clone(), ty: it.ty.without_modifier() };
        let (ty, plain) = (Type::Record(Arc::clone(fields)), Type::Record(fields.iter().map(plain).collect()));
        let subject = || Expr::new(Operation::Subject, [], plain.clone());
        let mut values = Vec::with_capacity(fields.len());
        for (at, field) in fields.iter().enumerate() {
            let value = Expr::new(Operation::Field(at), [subject()], field.ty.without_modifier());
            values.push(self.coerce(value, &field.ty, CastContext::Assignment)?);
        }
        let (is_null, null) =
            (Expr::predicate(Operation::IsNull, [subject()]), Expr::constant(Value::Null, ty.clone()));
        let sized =
            Expr::new(Operation::Case, [is_null, null, Expr::new(Operation::Record, values, ty.clone())], ty.clone());
        Ok(Expr::new(Operation::With, [self.coerce(text, &plain, context)?, sized], ty))
    }

    fn give_type(&mut self, expr: Expr, target: &Type) -> Result<Expr> {
        let ty = target.without_modifier();
        if let Operation::Parameter(position) = expr.operation {
            if self.are_parameters_literals {
                return read_parameter(expr, target);
            }
            let known = &mut self.parameters[position];
            if !known.is_unknown() && !known.is_same(&ty) {
                let message = format!("parameter ${} is used as {known} and as {ty}", position + 1);
                return Err(invalid(AMBIGUOUS_PARAMETER, message).with_hint("add a cast"));
            }
            known.clone_from(&ty);
        }
        Ok(match (expr.as_constant(), target) {
            (Some(Value::Text(text)), Type::Base(_, Modifier::LastUnit(unit))) => {
                Expr::constant(model::interval::parse(text, *unit)?.into_value(), ty)
            }
            // The strings of Lua may have a zero byte.
            (_, Type::Base(Base::TEXT | Base::VARCHAR, _)) if self.catalog.uses_iproto_dialect() => Expr { ty, ..expr },
            (Some(Value::Text(_)), _) if is_named(target) => self.named_objects(expr, target)?,
            (Some(Value::Text(text)), _) => Expr::constant(text_format::read(text, &ty, self.style)?, ty),
            _ => Expr { ty, ..expr },
        })
    }

    /// A literal or a parameter that its context gives no type is text.
    pub(crate) fn with_known_type(&mut self, expr: Expr) -> Result<Expr> {
        if expr.ty.is_unknown() { self.give_type(expr, &Type::TEXT) } else { Ok(expr) }
    }

    pub(crate) fn coerce_in_place(&mut self, expr: &mut Expr, target: &Type) -> Result<()> {
        let taken = std::mem::replace(expr, Expr::boolean(false));
        *expr = self.coerce(taken, target, CastContext::Implicit)?;
        Ok(())
    }

    /// Like `coerce_in_place`, as CAST does.
    pub(crate) fn cast_in_place(&mut self, expr: &mut Expr, target: &Type) -> Result<()> {
        let taken = std::mem::replace(expr, Expr::boolean(false));
        *expr = self.coerce(taken, target, CastContext::Explicit)?;
        Ok(())
    }

    /// Converts expressions to their common type, and returns it.
    pub(crate) fn unify<'e>(&mut self, exprs: impl IntoIterator<Item = &'e mut Expr>, form: &str) -> Result<Type> {
        let mut exprs: Vec<&mut Expr> = exprs.into_iter().collect();
        self.mix_bytes_with_strings(&mut exprs)?;
        self.mix_untyped_nulls(&mut exprs, form)?;
        self.mix_printed_values(&mut exprs)?;
        give_types_to_null_fields(&mut exprs);
        let common = common_type(exprs.iter().map(|expr| &expr.ty), form)?;
        exprs.into_iter().try_for_each(|expr| self.coerce_in_place(expr, &common))?;
        Ok(common)
    }

    /// Converts the argument of a form that needs one type, such as WHERE or LIMIT.
    pub(crate) fn require(&mut self, expr: Expr, target: &Type, form: &str) -> Result<Expr> {
        let is_converted = match form {
            _ if self.is_untyped_null(&expr) => true,
            "WHEN" => expr.ty.category() == Type::INT4.category(),
            "LIMIT" | "OFFSET" => expr.ty.category() == Category::STRING,
            _ => false,
        };
        if is_converted && self.catalog.is_lenient() {
            return self.convert_freely(expr, target);
        }
        if !can_coerce(&expr.ty, target, CastContext::Assignment) {
            return Err(mismatch(format!("argument of {form} must be type {target}, not type {}", expr.ty)));
        }
        self.coerce(expr, target, CastContext::Assignment)
    }
}
