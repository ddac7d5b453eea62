//! Binds the elements and the lengths of array variables as inputs of their own.
//!
//! A program or a query takes a copy of each input. With the whole array as one, a loop over it would be quadratic.

use super::binder::{Binder, Input, Reference};
use super::records::{arguments_of, case};
use light::expr::Operator;
use model::{ColumnType, Result, Value};
use sql_syntax::literal;
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{AccessExpr, BinaryOperator, CaseWhen, Expr, Query, Subscript};

/// A subscript that is nested more deeply is left to the engine.
const SUBSCRIPT_DEPTH_MAX: usize = 16;

/// A number that follows from the length of an array.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Measure {
    Cardinality,
    /// The first subscript, and the last; NULL for an empty array.
    Lower,
    Upper,
}

const MEASURES: [(&str, Measure); 4] = [
    ("cardinality", Measure::Cardinality),
    ("array_lower", Measure::Lower),
    ("array_upper", Measure::Upper),
    ("array_length", Measure::Upper),
];

impl Binder<'_> {
    /// The replacement of `array[subscript]`, if the subscript is arithmetic on integer variables.
    pub(super) fn element(&mut self, array: &Expr, subscript: &Expr) -> Option<Expr> {
        let (input, _) = self.element_input(array, subscript, 0)?;
        if !may_fail(&input) {
            return Some(self.placeholder(input));
        }
        // Inputs are read in advance. So the engine computes the subscript too, and fails only if it reaches it. It
        // takes the element from an array, because a CASE would lose a type such as UUID.
        let condition = Expr::IsNotNull(Box::new(Expr::Nested(Box::new(subscript.clone()))));
        let first = CaseWhen { condition, result: literal::expression(&Value::Integer(1)) };
        let index = case(None, vec![first], literal::expression(&Value::Integer(0)));
        Some(Expr::CompoundFieldAccess {
            root: Box::new(self.placeholder(Input::ArrayOf(Box::new(input)))),
            access_chain: vec![AccessExpr::Subscript(Subscript::Index { index })],
        })
    }

    /// The input for a call that measures the first dimension of an array.
    pub(super) fn length_input(&mut self, call: &Expr) -> Option<Input> {
        if !matches!(call, Expr::Function(function) if function.filter.is_none() && function.over.is_none()) {
            return None;
        }
        let (arguments, measure) =
            MEASURES.iter().find_map(|(name, measure)| Some((arguments_of(call, name)?, *measure)))?;
        let is_first = |dimension: &Expr| matches!(literal::constant_value(dimension), Some(Ok(Value::Integer(1))));
        let array = match (&arguments[..], measure) {
            ([array], Measure::Cardinality) => array,
            ([array, dimension], Measure::Lower | Measure::Upper) if is_first(dimension) => array,
            _ => return None,
        };
        let (array, ty) = self.stored_input(array)?;
        let is_plain = ty.element().is_some() && !self.counts_from_zero(&array);
        is_plain.then(|| Input::Length { array: Box::new(array), measure })
    }

    fn counts_from_zero(&self, array: &Input) -> bool {
        matches!(array, Input::Variable(variable) if self.is_trigger_arguments(*variable))
    }

    /// The scalar variable or the field that an expression names, and its type.
    fn stored_input(&mut self, expr: &Expr) -> Option<(Input, ColumnType)> {
        if let Expr::Nested(inner) = expr {
            return self.stored_input(inner);
        }
        let Reference { variable, field } = self.reference(expr).ok()??;
        let Some(field) = field else {
            return Some((Input::Variable(variable), self.environment.variables.get(variable)?.as_scalar()?.ty));
        };
        let (record, name) = self.inspect_record(variable).ok()?;
        let position = record.position(name, &field).ok()?;
        // The elements of an array of rows need a cast.
        let field = record.fields().get(position).filter(|field| field.record_type.is_none())?;
        Some((Input::Field { record: variable, position }, field.ty.ty))
    }

    fn element_input(&mut self, array: &Expr, subscript: &Expr, depth: usize) -> Option<(Input, ColumnType)> {
        let (array, ty) = self.stored_input(array)?;
        let element = ty.element()?;
        let mut subscript = self.integer_input(subscript, depth)?;
        if self.counts_from_zero(&array) {
            subscript = Input::Arithmetic(Box::new(subscript), Operator::Add, Box::new(Input::Integer(1)));
        }
        Some((Input::Element { array: Box::new(array), subscript: Box::new(subscript) }, element))
    }

    fn integer_input(&mut self, expr: &Expr, depth: usize) -> Option<Input> {
        if let Some(Ok(Value::Integer(number))) = literal::constant_value(expr) {
            return Some(Input::Integer(number));
        }
        let (input, ty) = match expr {
            _ if depth >= SUBSCRIPT_DEPTH_MAX => return None,
            Expr::Nested(inner) => return self.integer_input(inner, depth + 1),
            Expr::Function(_) => return self.length_input(expr),
            Expr::BinaryOp { left, op, right } => {
                let operator = arithmetic_operator(op)?;
                let (left, right) = (self.integer_input(left, depth + 1)?, self.integer_input(right, depth + 1)?);
                return Some(Input::Arithmetic(Box::new(left), operator, Box::new(right)));
            }
            Expr::CompoundFieldAccess { root, access_chain } => match &access_chain[..] {
                [AccessExpr::Subscript(Subscript::Index { index })] => self.element_input(root, index, depth + 1)?,
                _ => return None,
            },
            other => self.stored_input(other)?,
        };
        ty.is_integer().then_some(input)
    }
}

fn arithmetic_operator(written: &BinaryOperator) -> Option<Operator> {
    Some(match written {
        BinaryOperator::Plus => Operator::Add,
        BinaryOperator::Minus => Operator::Subtract,
        BinaryOperator::Multiply => Operator::Multiply,
        BinaryOperator::Divide => Operator::Divide,
        BinaryOperator::Modulo => Operator::Remainder,
        _ => return None,
    })
}

/// Whether a subscript has a product, or may divide by zero. A sum that overflows only addresses no element.
fn may_fail(input: &Input) -> bool {
    match input {
        Input::Element { subscript, .. } => may_fail(subscript),
        Input::Arithmetic(left, Operator::Add | Operator::Subtract, right) => may_fail(left) || may_fail(right),
        Input::Arithmetic(_, Operator::Multiply, _) => true,
        Input::Arithmetic(left, _, divisor) => may_fail(left) || !matches!(**divisor, Input::Integer(1..)),
        _ => false,
    }
}

/// Whether an expression has neither a subquery nor a call of a user's function. In those, a function that measures an
/// array also names a column or chooses an overload, which its value would not do alike.
pub(super) fn is_self_contained(expr: &Expr) -> bool {
    struct Finder(bool);
    impl ReadingVisitor for Finder {
        fn enter_query(&mut self, _: &Query) -> Result<()> {
            self.0 = true;
            Ok(())
        }

        fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
            self.0 |= matches!(expr, Expr::Function(function) if function.name.0.len() > 1);
            Ok(())
        }
    }
    let mut finder = Finder(false);
    walk::read(expr, &mut finder).is_ok() && !finder.0
}
