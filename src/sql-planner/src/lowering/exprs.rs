//! Lowers expressions. An operation becomes the executor's own only if that gives exactly the results of its entry.

use super::comparisons::comparison_of;
use super::costs::is_random;
use super::{Lowered, Lowering};
use crate::forms::{Digits, NARROW_DIGITS_MAX, mismatch};
use crate::relations::without_padding;
use light::Expr as LightExpr;
use light::expr::{Conversion, NumberType, Operator};
use light::planner::unsupported;
use model::Result;
use scalar::{Base, ColumnId, Entry, Expr, Operation, Type};
use sql_functions::errors::from_datafusion_error;
use sql_syntax::parameter::ParameterType;
use std::ptr;

fn integer_bits(ty: &Type) -> Option<u8> {
    match ty.base() {
        Base::INT2 => Some(16),
        Base::INT4 => Some(32),
        Base::INT8 => Some(64),
        _ => None,
    }
}

fn exprs_of(values: &[Lowered]) -> Vec<LightExpr> {
    values.iter().map(|value| value.expr.clone()).collect()
}

fn arithmetic(sign: &str, left: &Lowered, right: &Lowered, ty: &Type) -> Option<Lowered> {
    let operator = match sign {
        "+" => Operator::Add,
        "-" => Operator::Subtract,
        "*" => Operator::Multiply,
        "/" => Operator::Divide,
        "%" => Operator::Remainder,
        _ => return None,
    };
    let (a, b) = (left.digits?, right.digits?);
    let result = |number| {
        let [left, right] = [left, right].map(|operand| Box::new(operand.expr.clone()));
        Lowered::new(LightExpr::Arithmetic(operator, number, left, right), ty.clone())
    };
    let digits = match (integer_bits(ty), operator) {
        (Some(bits), _) => return Some(result(NumberType::Integer { bits })),
        (None, Operator::Add | Operator::Subtract) => a.of_sum(b),
        (None, Operator::Multiply) => a.of_product(b),
        (None, Operator::Divide | Operator::Remainder) => return None,
    };
    let fits = digits.whole + digits.scale <= NARROW_DIGITS_MAX;
    fits.then(|| Lowered { digits: Some(digits), ..result(NumberType::Decimal) })
}

impl Lowering<'_> {
    /// Like `lower`, for a value that is not only compared.
    pub(super) fn value(&mut self, node: &Expr) -> Result<Lowered> {
        self.lower(node).and_then(|value| self.unpadded(value))
    }

    pub(super) fn unpadded(&mut self, value: Lowered) -> Result<Lowered> {
        if !value.is_padded {
            return Ok(value);
        }
        self.kernel([value], |mut operands| {
            let stored = operands.remove(0);
            Ok(without_padding(stored.clone()).map_err(from_datafusion_error)?.unwrap_or(stored))
        })
    }

    pub(super) fn column(&self, id: ColumnId) -> Result<Lowered> {
        self.columns.get(&id).cloned().ok_or_else(|| unsupported("it reads an array of CHAR(n)"))
    }

    pub(super) fn lower(&mut self, node: &Expr) -> Result<Lowered> {
        use Operation as O;
        model::budget::checkpoint();
        let ty = node.ty.clone();
        let condition = |expr| Lowered::new(expr, Type::BOOL);
        match (&node.operation, &node.operands[..]) {
            (O::Constant(constant), _) => Lowered::constant(constant.0.clone(), ty),
            (O::Column(id), _) => self.column(*id),
            (O::Parameter(position), _) => self.parameter(*position, ty),
            (O::Subquery(position), _) => self.subquery(&self.query.subqueries[*position], node),
            // The subject is computed for each of its uses.
            (O::With, [subject, body]) => self.lower(subject).and_then(|subject| self.with_subject(subject, body)),
            (O::Subject, _) => {
                let subject = self.subjects.pop().ok_or_else(mismatch)?;
                let copy = self.copy(&subject);
                self.subjects.push(subject);
                copy
            }
            // The parameters of a kernel's tree are not those of the statement.
            (O::ForEach, [_, body]) if body.nodes().any(|it| matches!(it.operation, O::Parameter(_))) => {
                Err(unsupported("it computes each element of an array from a parameter"))
            }
            (O::ForEach, [array, body]) => {
                let array = self.value(array)?;
                self.kernel([array], |array| Ok(Expr::new(O::ForEach, [array, vec![body.clone()]].concat(), ty)))
            }
            (O::And, all) => Ok(condition(LightExpr::all(exprs_of(&self.in_sequence(all)?)))),
            (O::Or, all) => {
                let branches = LightExpr::any(exprs_of(&self.in_sequence(all)?));
                Ok(condition(branches.equalities_as_list(self.parameters.types.len())))
            }
            (O::Not, [operand]) => Ok(condition(self.lower(operand)?.expr.negated())),
            (O::IsNull, [operand]) => Ok(condition(match self.lower(operand)?.expr {
                // A parameter that is NULL gets a plan of its own, so `$1 IS NULL OR a = $1` can use an index.
                LightExpr::Slot(slot) if self.is_argument(slot) => LightExpr::boolean(false),
                operand => LightExpr::IsNull(Box::new(operand)),
            })),
            (O::IsDistinct(_), [left, right]) => self.is_distinct(left, right).map(condition),
            (O::Any(entry) | O::All(entry), [value, array]) => match self.in_list(node, entry, value, array)? {
                Some(test) => Ok(condition(test)),
                None => self.call(node),
            },
            (O::Case, all) => {
                let parts = self.in_sequence(all)?;
                let results = parts.iter().skip(1).step_by(2).chain(parts.last());
                Ok(Lowered::one_of(LightExpr::case(exprs_of(&parts)), ty, results))
            }
            (O::Coalesce, all) => {
                let values = self.in_sequence(all)?;
                Ok(Lowered::one_of(LightExpr::Coalesce(exprs_of(&values)), ty, &values))
            }
            (O::Call(entry), [left, right]) => match comparison_of(entry) {
                Some(comparison) => self.comparison(comparison, left, right).map(condition),
                None => self.call(node),
            },
            _ => self.call(node),
        }
    }

    pub(super) fn with_subject(&mut self, subject: Lowered, body: &Expr) -> Result<Lowered> {
        if subject.expr.is_volatile() {
            return Err(unsupported("it uses a random value twice"));
        }
        self.subjects.push(subject);
        let result = self.lower(body);
        self.subjects.pop();
        result
    }

    fn parameter(&self, position: usize, ty: Type) -> Result<Lowered> {
        let (slot, given, is_array) = self.argument(position)?;
        let value = Lowered::new(LightExpr::Slot(slot), ty);
        match given {
            ParameterType::Unknown => Err(unsupported("it computes with a value that it may only store")),
            // The elements of an array have different scales.
            ParameterType::Decimal { precision, scale } if !is_array => {
                Ok(Lowered { digits: Some(Digits { whole: precision - scale, scale }), ..value })
            }
            _ => Ok(value),
        }
    }

    /// Lowers operands of which only the first is always evaluated.
    fn in_sequence(&mut self, operands: &[Expr]) -> Result<Vec<Lowered>> {
        let (was_conditional, mut values) = (self.is_conditional, Vec::new());
        for operand in operands {
            values.push(self.value(operand)?);
            self.is_conditional = true;
        }
        self.is_conditional = was_conditional;
        Ok(values)
    }

    fn call(&mut self, node: &Expr) -> Result<Lowered> {
        // A storage may run a fragment twice, to check that its rows have not changed, and must get the same rows.
        let is_output = || self.query.query.outputs.iter().flat_map(|it| it.value.nodes()).any(|it| ptr::eq(it, node));
        if is_random(node) && !is_output() {
            return Err(unsupported("it uses a random value outside its select list"));
        }
        let operands = node.operands.iter().map(|operand| self.value(operand)).collect::<Result<_>>()?;
        self.apply(&node.operation, operands, node.ty.clone())
    }

    /// The operands must not be padded, unless the result does not depend on that.
    pub(super) fn apply(&mut self, operation: &Operation, operands: Vec<Lowered>, ty: Type) -> Result<Lowered> {
        let is_constant = !operands.is_empty() && operands.iter().all(|it| matches!(it.expr, LightExpr::Constant(_)));
        if let (Operation::Call(entry), false) = (operation, is_constant)
            && let Some(native) = self.native(entry, &operands, &ty)?
        {
            return Ok(native);
        }
        self.kernel(operands, |operands| Ok(Expr::new(operation.clone(), operands, ty)))
    }

    /// Calls an entry that the query does not name.
    pub(super) fn apply_entry(&mut self, id: &str, operands: impl Into<Vec<Lowered>>, ty: Type) -> Result<Lowered> {
        let call = crate::exprs::call(id, [], ty).map_err(from_datafusion_error)?;
        self.apply(&call.operation, operands.into(), call.ty)
    }

    fn native(&mut self, entry: &Entry, operands: &[Lowered], ty: &Type) -> Result<Option<Lowered>> {
        let time = |slot| Some(Lowered::new(LightExpr::Slot(slot), ty.clone()));
        Ok(match (entry.signature.name.as_str(), operands) {
            ("now" | "transaction_timestamp", []) => time(self.time_slot(ParameterType::StatementTime)?),
            ("statement_timestamp", []) => time(self.time_slot(ParameterType::ClientStatementTime)?),
            (name @ ("~~" | "!~~" | "~~*" | "!~~*"), [text, pattern]) if pattern.ty.base() != Base::BYTEA => {
                let mut operand = |value: &Lowered| match name.ends_with('*') {
                    true => {
                        self.apply_entry("fold_case(text)", [value.clone()], Type::TEXT).map(|it| Box::new(it.expr))
                    }
                    false => Ok(Box::new(value.expr.clone())),
                };
                let (text, pattern) = (operand(text)?, operand(pattern)?);
                let has_row_pattern = !pattern.reads_only(&|slot| self.is_argument(slot));
                let like = LightExpr::Like { text, pattern, ignores_case: false, has_row_pattern };
                Some(Lowered::new(if name.starts_with('!') { like.negated() } else { like }, Type::BOOL))
            }
            (sign, [left, right]) => arithmetic(sign, left, right, ty),
            (name, [operand]) if name.starts_with("::") => self.native_cast(operand, ty),
            _ => None,
        })
    }

    fn native_cast(&self, operand: &Lowered, ty: &Type) -> Option<Lowered> {
        let (from, to) = (operand.ty.base(), ty.base());
        let conversion = match (integer_bits(&operand.ty), integer_bits(ty), from, to) {
            (Some(wide), Some(bits), ..) => (bits < wide).then_some(Conversion::ToInteger { bits }),
            (Some(_), _, _, Base::NUMERIC) => Some(Conversion::ToDecimal { scale: 0 }),
            (Some(_), _, _, Base::FLOAT8) => Some(Conversion::ToDouble),
            (.., Base::FLOAT4, Base::FLOAT8) => None,
            (.., Base::TEXT | Base::VARCHAR, Base::TEXT | Base::VARCHAR | Base::BPCHAR) => None,
            (.., Base::BPCHAR, Base::TEXT | Base::VARCHAR) => Some(Conversion::TrimPadding),
            (.., Base::DATE, Base::TIMESTAMP) => Some(Conversion::ToTimestamp { has_zone: false }),
            (.., Base::DATE | Base::TIMESTAMP, Base::TIMESTAMPTZ) if self.style.time_zone.is_utc() => {
                Some(Conversion::ToTimestamp { has_zone: true })
            }
            _ => return None,
        };
        let expr = conversion.into_iter().fold(operand.expr.clone(), |it, to| LightExpr::Convert(to, Box::new(it)));
        let result = Lowered::new(expr, ty.clone());
        Some(if to == Base::NUMERIC { Lowered { digits: operand.digits, ..result } } else { result })
    }
}
