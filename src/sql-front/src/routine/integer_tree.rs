//! Evaluates the typed trees that only compute with integer variables, such as `i + 1` or `i < n`, on machine words.
//!
//! Counters are most of what loops compute, and moving their values would cost several times as much as the operation.
//! A NULL or an overflow gives no result here, so the general evaluator alone decides about those.

use crate::body::datum::{Datum, Scalar};
use crate::expand::variables::Input;
use model::Value;
use scalar::{Base, Expr, Operation};
use std::ops::RangeInclusive;

/// A part of a tree. The result of a comparison is 0 or 1.
#[derive(Debug)]
pub(crate) enum IntegerTree {
    Constant(i64),
    Parameter(usize),
    Binary { apply: fn(i64, i64) -> Option<i64>, operands: Box<[IntegerTree; 2]>, range: RangeInclusive<i64> },
}

fn range_of(node: &Expr) -> Option<RangeInclusive<i64>> {
    match node.ty.base() {
        Base::INT2 => Some(i16::MIN.into()..=i16::MAX.into()),
        Base::INT4 => Some(i32::MIN.into()..=i32::MAX.into()),
        Base::INT8 => Some(i64::MIN..=i64::MAX),
        _ => None,
    }
}

fn operator_named(name: &str) -> Option<fn(i64, i64) -> Option<i64>> {
    Some(match name {
        "+" => i64::checked_add,
        "-" => i64::checked_sub,
        "*" => i64::checked_mul,
        "/" => i64::checked_div,
        "%" => i64::checked_rem,
        "=" => |a, b| Some((a == b).into()),
        "<>" => |a, b| Some((a != b).into()),
        "<" => |a, b| Some((a < b).into()),
        "<=" => |a, b| Some((a <= b).into()),
        ">" => |a, b| Some((a > b).into()),
        ">=" => |a, b| Some((a >= b).into()),
        _ => return None,
    })
}

impl IntegerTree {
    /// Returns None unless the tree is an integer, or a comparison of two, that has only these operators.
    pub fn of(tree: &Expr) -> Option<Self> {
        let operand = |node: &Expr| range_of(node).and_then(|_| Self::of(node));
        let range = if tree.ty.base() == Base::BOOL && tree.operands.len() == 2 { 0..=1 } else { range_of(tree)? };
        match (&tree.operation, &tree.operands[..]) {
            (Operation::Parameter(position), _) => Some(Self::Parameter(*position)),
            (Operation::Call(entry), [left, right]) => {
                let apply = operator_named(&entry.signature.name)?;
                Some(Self::Binary { apply, operands: Box::new([operand(left)?, operand(right)?]), range })
            }
            _ => match (tree.as_constant(), tree.cast_operand()) {
                (Some(Value::Integer(number)), _) => Some(Self::Constant(*number)),
                (_, Some(source)) if range_of(source)?.end() <= range.end() => Self::of(source),
                _ => None,
            },
        }
    }

    pub fn value(&self, inputs: &[Input], variables: &[Datum]) -> Option<i64> {
        match self {
            Self::Constant(number) => Some(*number),
            Self::Parameter(position) => {
                let Input::Variable(variable) = inputs.get(*position)? else { return None };
                let Datum::Scalar(Scalar { value: Value::Integer(number), .. }) = variables.get(*variable)? else {
                    return None;
                };
                Some(*number)
            }
            Self::Binary { apply, operands, range } => {
                let [left, right] = &**operands;
                apply(left.value(inputs, variables)?, right.value(inputs, variables)?).filter(|it| range.contains(it))
            }
        }
    }
}
