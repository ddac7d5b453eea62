//! CAST, and the names of types. An expression can have some types that no column can, such as `numeric(100)`.

use super::without_parentheses;
use crate::errors::{at, malformed, unsupported};
use crate::scope::{Clause, folded, idents};
use crate::{Binder, Domain};
use model::interval::IntervalUnitName;
use model::precision::DIGITS_MAX;
use model::{ColumnType, Result};
use scalar::errors::invalid_parameter;
use scalar::table::CastContext;
use scalar::{Base, Expr, Field, Modifier, Operation, Type};
use sql_syntax::parts::quoted;
use sql_syntax::stored_value::{built_in_type, declared_type};
use sql_syntax::types::{array_type, column_type, dimensions_and_element, spelling, user_type_name};
use sqlparser::ast::{self, DataType, ExactNumberInfo, IntervalFields};
use std::sync::Arc;

/// The limit on the declared precision of a NUMERIC, and on the size of its scale.
const NUMERIC_DIGITS_MAX: u64 = 1_000;

fn numeric_modifier(info: &ExactNumberInfo) -> Result<Modifier> {
    let (precision, scale) = match *info {
        ExactNumberInfo::None => return Ok(Modifier::None),
        ExactNumberInfo::Precision(precision) => (precision, 0),
        ExactNumberInfo::PrecisionAndScale(precision, scale) => (precision, scale),
    };
    let max = NUMERIC_DIGITS_MAX;
    if !(1..=max).contains(&precision) || scale.unsigned_abs() > max {
        return Err(invalid_parameter(format!(
            "NUMERIC needs a precision from 1 to {max}, and a scale from -{max} to {max}"
        )));
    }
    Ok(Modifier::Decimal { precision: precision as u16, scale: scale as i16 })
}

/// As in PostgreSQL, a larger precision means the maximum.
pub fn time_precision(digits: u64) -> Modifier {
    Modifier::Precision(digits.min(DIGITS_MAX.into()) as u8)
}

pub fn interval_modifier(last_unit: Option<IntervalUnitName>, precision: Option<u64>) -> Result<Modifier> {
    use IntervalUnitName as U;
    match (last_unit, precision) {
        (None | Some(U::Second), _) => Ok(precision.map_or(Modifier::None, time_precision)),
        (Some(unit @ (U::Minute | U::Hour | U::Day | U::Month | U::Year)), None) => Ok(Modifier::LastUnit(unit)),
        (Some(_), None) => Err(unsupported("this unit after an interval").with_hint("write it inside the quotes")),
        (Some(_), Some(_)) => Err(malformed("only the seconds of an interval can have a precision")),
    }
}

fn last_unit(fields: IntervalFields) -> Result<IntervalUnitName> {
    use {IntervalFields as F, IntervalUnitName as U};
    Ok(match fields {
        F::Year => U::Year,
        F::Month | F::YearToMonth => U::Month,
        F::Day => U::Day,
        F::Hour | F::DayToHour => U::Hour,
        F::Minute | F::DayToMinute | F::HourToMinute => U::Minute,
        F::Second | F::DayToSecond | F::HourToSecond => U::Second,
        F::MinuteToSecond => return Err(unsupported("a cast to INTERVAL MINUTE TO SECOND")),
    })
}

/// A type by its name in `pg_type`, if expressions can have it.
pub fn base_named(name: &str) -> Option<Type> {
    let ty = Type::from(postgres::types::TYPES.iter().find(|info| info.name == name)?.ty);
    let base = ty.element().unwrap_or(&ty).base();
    (base != Base::UNKNOWN && Type::from(base).category() != scalar::types::Category::PSEUDO).then_some(ty)
}

/// Names a type, without its modifiers, for a CAST that reads the text of its values. A record is a STRUCT of its fields.
/// Returns None if there is no such name, or if reading the text needs the catalog.
pub fn written_type(ty: &Type) -> Option<DataType> {
    match ty {
        Type::Base(base, _) => {
            base_named(base.info()?.name).filter(|_| !base.is_oid_alias()).map(|_| built_in_type(*base))
        }
        Type::Enum(definition) => Some(declared_type(ColumnType::Enum(*definition), None)),
        Type::Array(element) => Some(array_type(written_type(element)?, 1)),
        Type::Record(fields) if fields.is_empty() => None,
        Type::Record(fields) => {
            let field = |it: &Field| {
                let field_type = if it.ty.is_unknown() { DataType::Text } else { written_type(&it.ty)? };
                Some(ast::StructField { field_name: Some(quoted(&it.name)), field_type, options: None })
            };
            Some(DataType::Struct(
                fields.iter().map(field).collect::<Option<_>>()?,
                ast::StructBracketKind::Parentheses,
            ))
        }
    }
}

impl<'a> Binder<'a> {
    pub(super) fn cast(&mut self, operand: &'a ast::Expr, written: &DataType) -> Result<Expr> {
        let (operand, (target, domain)) = (without_parentheses(operand), self.type_or_domain(written)?);
        if let Some(domain) = &domain {
            self.give_domain_to_parameters(operand, domain)?;
        }
        let bound = match operand {
            ast::Expr::Array(array) if target.element().is_some() => self.array(array, Some(&target))?,
            // As bytes, an odd number of digits would get four more bits.
            ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::HexStringLiteral(digits), .. })
                if matches!(target.base(), Base::BIT | Base::VARBIT) =>
            {
                super::untyped(format!("x{digits}"))
            }
            _ => self.expr(operand)?,
        };
        let field_domains = self.domains_to_check(&bound, written)?;
        let bound = self.made_castable_in_catalog(bound, &target)?;
        let result =
            self.coerce(bound, &target, CastContext::Explicit).and_then(|it| self.constrained(it, domain.as_deref()));
        let result = result.and_then(|it| self.with_constrained_fields(it, &field_domains));
        let result = result.map(|it| self.without_old_modifier(it, &target));
        if let ast::Expr::Value(literal) = operand { result.map_err(at(literal.span)) } else { result }
    }

    /// A parameter without a type takes the domain itself. So a value that is too long is an error, and is not cut.
    fn give_domain_to_parameters(&mut self, operand: &'a ast::Expr, domain: &Arc<Domain>) -> Result<()> {
        match without_parentheses(operand) {
            // The items for a domain over an array have the type of that array's elements.
            ast::Expr::Array(array) if domain.base.element().is_none() => {
                array.elem.iter().try_for_each(|it| self.nested(|binder| binder.give_domain_to_parameters(it, domain)))
            }
            parameter @ ast::Expr::Value(ast::ValueWithSpan { value: ast::Value::Placeholder(_), .. })
                if self.inlined.is_none() =>
            {
                let bound = self.expr(parameter)?;
                if let (Operation::Parameter(position), true) = (bound.operation, bound.ty.is_unknown()) {
                    self.domain_parameters.entry(position).or_insert_with(|| Arc::clone(domain));
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// A cast to a type without a modifier drops that of its operand. Only a result shows that, so a condition stays as
    /// it is, and can use an index. The operand keeps its own node, whose type may tell a call how to round.
    fn without_old_modifier(&self, value: Expr, target: &Type) -> Expr {
        let may_be_shown = !matches!(self.level.clause, Clause::Plain(_) | Clause::Standalone);
        if may_be_shown && target.modifier() == Modifier::None && value.ty.modifier() != Modifier::None {
            return Expr::new(Operation::Coalesce, [value], target.clone());
        }
        value
    }

    /// For a place that cannot apply the constraints of a domain.
    pub(crate) fn data_type(&self, written: &DataType) -> Result<Type> {
        match self.type_or_domain(written)? {
            (ty, None) => Ok(ty),
            (_, Some(domain)) => Err(unsupported(format_args!("the domain {} in this place", domain.name))),
        }
    }

    /// Returns the type of the values, and the domain of them or of their elements.
    fn type_or_domain(&self, written: &DataType) -> Result<(Type, Option<Arc<Domain>>)> {
        let (dimensions, element) = dimensions_and_element(written);
        let domain = user_type_name(element).map_or(Ok(None), |name| self.catalog.domain(&name))?;
        let element = domain.as_ref().map_or_else(|| self.element_type(element), |it| Ok(it.base.clone()))?;
        if dimensions > 0 && domain.is_some() && element.element().is_some() {
            return Err(unsupported("an array of a domain whose base type is an array"));
        }
        Ok((if dimensions > 0 { element.array() } else { element }, domain))
    }

    fn element_type(&self, written: &DataType) -> Result<Type> {
        if let Some(ty) = user_type_name(written).and_then(|name| self.catalog.user_type(&name)) {
            return Ok(ty);
        }
        if let DataType::Custom(name, modifiers) = written
            && let ([name], []) = (&idents(name)?[..], &modifiers[..])
            && let Some(ty) = base_named(&folded(name))
        {
            return Ok(ty);
        }
        Ok(match written {
            DataType::Numeric(info) | DataType::Decimal(info) | DataType::Dec(info) => {
                Type::Base(Base::NUMERIC, numeric_modifier(info)?)
            }
            DataType::Interval { fields, precision } => {
                Type::Base(Base::INTERVAL, interval_modifier(fields.map(last_unit).transpose()?, *precision)?)
            }
            // No SQL text has this form: see `written_type`.
            DataType::Struct(fields, _) => {
                let field = |it: &ast::StructField| {
                    let name = it.field_name.as_ref().map(folded).unwrap_or_default();
                    Ok(Field { name, ty: self.data_type(&it.field_type)? })
                };
                Type::Record(fields.iter().map(field).collect::<Result<_>>()?)
            }
            DataType::Regclass => Base::REGCLASS.into(),
            _ => Type::of_column(column_type(written)?, spelling(written)),
        })
    }
}
