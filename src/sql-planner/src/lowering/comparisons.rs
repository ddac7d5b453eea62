//! The expressions by which the light executor compares, sorts and groups values.
//!
//! It orders values without knowing their types, and groups them by their bytes. Where that would give another result
//! than the type's own order, it gets a key in place of the value.

use super::{Lowered, Lowering};
use crate::exprs::{Purpose, has_bytewise_equality};
use crate::forms::mismatch;
use light::Expr as LightExpr;
use light::expr::Conversion;
use light::planner::unsupported;
use model::program::Comparison;
use model::{Result, Value};
use scalar::{Base, Entry, Expr, Modifier, Operation, Type};

/// Whether the executor's order of values is that of the type.
pub(super) fn has_plain_order(ty: &Type) -> bool {
    use Base as B;
    let base = ty.base();
    matches!(base, B::BOOL | B::INT2 | B::INT4 | B::INT8 | B::OID | B::NUMERIC | B::FLOAT4 | B::FLOAT8)
        || matches!(base, B::TEXT | B::VARCHAR | B::NAME | B::BYTEA | B::UUID | B::BIT | B::VARBIT)
        || matches!(base, B::DATE | B::TIME | B::TIMESTAMP | B::TIMESTAMPTZ)
}

/// Whether equal values have equal bytes in the executor, which has one zero and one NaN among the floats.
pub(super) fn has_plain_equality(value: &Lowered) -> bool {
    value.digits.is_some() || matches!(value.ty.base(), Base::FLOAT4 | Base::FLOAT8) || has_bytewise_equality(&value.ty)
}

fn converted(conversion: Conversion, value: LightExpr) -> LightExpr {
    LightExpr::Convert(conversion, Box::new(value))
}

pub(super) fn comparison_of(entry: &Entry) -> Option<Comparison> {
    use Comparison::*;
    let signs =
        [("=", Equal), ("<>", NotEqual), ("<", Less), ("<=", LessOrEqual), (">", Greater), (">=", GreaterOrEqual)];
    signs.into_iter().find(|(sign, _)| *sign == entry.signature.name).map(|(_, comparison)| comparison)
}

impl Lowering<'_> {
    pub(super) fn key(&mut self, value: Lowered, purpose: Purpose) -> Result<LightExpr> {
        match value.ty {
            _ if has_plain_order(&value.ty) => Ok(value.expr),
            Type::Enum(_) | Type::Base(Base::INET, _) if purpose == Purpose::Equality => Ok(value.expr),
            Type::Base(Base::BPCHAR, _) => Ok(converted(Conversion::TrimPadding, value.expr)),
            _ => Ok(self.apply_entry("sort_key(any)", [value], Base::BYTEA.into())?.expr),
        }
    }

    /// A key whose bytes are equal for equal values.
    pub(super) fn group_key(&mut self, value: Lowered) -> Result<LightExpr> {
        match value.ty.base() {
            _ if has_plain_equality(&value) => Ok(value.expr),
            Base::NUMERIC => Ok(self.apply_entry("trim_scale(numeric)", [value], Type::NUMERIC)?.expr),
            _ => self.key(value, Purpose::Equality),
        }
    }

    /// The keys of the operands of a comparison. A column stays a plain slot where it can, so that an index serves it.
    pub(super) fn comparable(&mut self, left: Lowered, right: Lowered, purpose: Purpose) -> Result<[LightExpr; 2]> {
        let length = |value: &Lowered| match value.ty {
            Type::Base(Base::BPCHAR, Modifier::Length(length)) if purpose == Purpose::Equality => Some(length),
            _ => None,
        };
        let padded = |length, value| converted(Conversion::Pad { length }, value);
        match (length(&left), length(&right)) {
            (Some(a), Some(b)) if a == b => return Ok([left.expr, right.expr]),
            (Some(length), None) => return Ok([left.expr, padded(length, right.expr)]),
            (None, Some(length)) => return Ok([padded(length, left.expr), right.expr]),
            _ => {}
        }
        let has_instant = [&left, &right].iter().any(|value| value.ty.base() == Base::TIMESTAMPTZ);
        let mut key = |mut value: Lowered| -> Result<LightExpr> {
            if has_instant && value.ty.base() != Base::TIMESTAMPTZ {
                let cast = format!("::timestamptz({:#})", value.ty.without_modifier());
                value = self.apply_entry(&cast, [value], Base::TIMESTAMPTZ.into())?;
            }
            self.key(value, purpose).map(LightExpr::for_comparison)
        };
        Ok([key(left)?, key(right)?])
    }

    fn lower_comparable(&mut self, left: &Expr, right: &Expr, purpose: Purpose) -> Result<[LightExpr; 2]> {
        let (left, right) = (self.lower(left)?, self.lower(right)?);
        self.comparable(left, right, purpose)
    }

    pub(super) fn comparison(&mut self, comparison: Comparison, left: &Expr, right: &Expr) -> Result<LightExpr> {
        let is_equality = matches!(comparison, Comparison::Equal | Comparison::NotEqual);
        let keys = self.lower_comparable(left, right, if is_equality { Purpose::Equality } else { Purpose::Order })?;
        LightExpr::compare(comparison, keys, &|slot| self.parameters.is_array(slot))
    }

    pub(super) fn is_distinct(&mut self, left: &Expr, right: &Expr) -> Result<LightExpr> {
        let [left, right] = self.lower_comparable(left, right, Purpose::Equality)?.map(Box::new);
        Ok(LightExpr::IsDistinct(left, right))
    }

    /// Lowers `= ANY` and `<> ALL`. None for other operators, and for an array whose elements the tree does not show.
    pub(super) fn in_list(
        &mut self,
        node: &Expr,
        operator: &Entry,
        value: &Expr,
        array: &Expr,
    ) -> Result<Option<LightExpr>> {
        let is_negated = matches!(node.operation, Operation::All(_));
        if operator.signature.name != if is_negated { "<>" } else { "=" } {
            return Ok(None);
        }
        let Some(items) = self.elements(array)? else { return Ok(None) };
        let (value, mut tested, mut list) = (self.lower(value)?, None, Vec::new());
        for item in items {
            let copy = self.copy(&value)?;
            let [key, item] = self.comparable(copy, item, Purpose::Equality)?;
            if *tested.get_or_insert_with(|| key.clone()) != key {
                return Err(unsupported("it has a list of CHAR(n) with different lengths"));
            }
            list.push(item);
        }
        let test = LightExpr::In(Box::new(tested.unwrap_or(value.expr)), Box::new(LightExpr::List(list)));
        Ok(Some(if is_negated { test.negated() } else { test }))
    }

    fn elements(&mut self, array: &Expr) -> Result<Option<Vec<Lowered>>> {
        let element = array.ty.element().ok_or_else(mismatch)?;
        match (&array.operation, &array.operands[..], array.as_constant()) {
            (.., Some(Value::Array(items))) => {
                let items = scalar::array::elements(items, &array.ty);
                items.map(|item| Lowered::constant(item.clone(), element.clone())).collect::<Result<_>>().map(Some)
            }
            (Operation::Call(entry), items, _)
                if entry.id == "array(any)" && items.iter().all(|item| item.ty.element().is_none()) =>
            {
                items.iter().map(|item| self.lower(item)).collect::<Result<_>>().map(Some)
            }
            (Operation::ForEach, [array, cast], _) => {
                let Some(items) = self.elements(array)? else { return Ok(None) };
                items.into_iter().map(|item| self.with_subject(item, cast)).collect::<Result<_>>().map(Some)
            }
            _ => Ok(None),
        }
    }
}
