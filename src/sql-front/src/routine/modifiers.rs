//! Parameters of procedures whose declared lengths and scales are ignored: see `Routine::ignores_modifiers`.
//!
//! A script keeps each parameter in its declared type. So it serves only the calls whose results that does not change,
//! and the interpreter runs the others.

use crate::body::datum::ANY_CHAR;
use crate::plain_numeric::{PLAIN_NUMERIC, exact_default_type, without_padding};
use crate::program::variable_of_placeholder;
use model::routine::Routine;
use model::{ColumnType, Result, Value, text};
use sql_syntax::types::LENGTH_MAX;
use sql_syntax::walk::{self, ReadingVisitor};
use sqlparser::ast::{BinaryOperator, Expr};

/// Which arguments a script treats as the interpreter does. Each variant admits fewer than the one before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ServedArguments {
    /// Those that their declared types keep, or only pad with zeros.
    #[default]
    Padded,
    /// Those that their declared types keep, because the body shows the scale of a parameter.
    Unchanged,
    /// None, because the body itself converts values to the type of such a parameter.
    None,
}

/// The declared type of a routine's variable, if it is a parameter with a length or a scale that is ignored.
pub(super) fn ignored_type(routine: &Routine, variable: usize) -> Option<ColumnType> {
    let has_modifier = |ty: &ColumnType| match ty.scalar() {
        PLAIN_NUMERIC => false,
        scalar => matches!(scalar, ColumnType::Decimal { .. } | ColumnType::Char { .. } | ColumnType::Varchar { .. }),
    };
    routine.parameters.get(variable).map(|it| it.ty).filter(|ty| routine.ignores_modifiers() && has_modifier(ty))
}

pub(super) fn has_ignored_modifier(routine: &Routine) -> bool {
    (0..routine.parameters.len()).any(|at| ignored_type(routine, at).is_some())
}

/// The type that keeps any value of a declared type's kind as it is.
pub(super) fn without_modifier(declared: ColumnType) -> ColumnType {
    let unlimited = ColumnType::Varchar { length: LENGTH_MAX as u32 };
    match declared.scalar() {
        ColumnType::Char { .. } | ColumnType::Varchar { .. } if declared.element().is_some() => unlimited.array(),
        ColumnType::Char { .. } => ANY_CHAR,
        ColumnType::Varchar { .. } => unlimited,
        _ => exact_default_type(declared),
    }
}

impl ServedArguments {
    /// Those of a script that assigns an expression to the type `to`, or shows it if there is none.
    pub fn with_expression(routine: &Routine, expr: &Expr, to: Option<ColumnType>) -> Result<Self> {
        let mut nodes = Nodes { routine, has_scaled_parameter: false, are_arithmetic: true };
        walk::read(expr, &mut nodes)?;
        let has_own_scale = to.is_some_and(|to| {
            to.is_integer() || matches!(to, ColumnType::Decimal { .. } | ColumnType::Double | ColumnType::Boolean)
        });
        let shows_scale = nodes.has_scaled_parameter && !(nodes.are_arithmetic && has_own_scale);
        Ok(if shows_scale { Self::Unchanged } else { Self::Padded })
    }

    /// Converts arguments to their declared types. Returns false, and changes none, unless all are served.
    pub fn convert(self, routine: &Routine, arguments: &mut [Value]) -> bool {
        let declared = arguments.iter().enumerate().filter_map(|(at, it)| Some((at, it, ignored_type(routine, at)?)));
        let converted: Option<Vec<_>> = declared.map(|(at, it, ty)| Some((at, self.converted(it, ty)?))).collect();
        converted.map(|values| values.into_iter().for_each(|(at, value)| arguments[at] = value)).is_some()
    }

    fn converted(self, given: &Value, ty: ColumnType) -> Option<Value> {
        let converted = text::assignment_cast(given.clone(), ty).ok()?;
        let is_served = match self {
            Self::Padded => without_padding(&converted) == without_padding(given),
            Self::Unchanged => converted.to_string() == given.to_string(),
            Self::None => false,
        };
        is_served.then(|| super::unpadded(converted, ty))
    }
}

struct Nodes<'a> {
    routine: &'a Routine,
    has_scaled_parameter: bool,
    /// Whether zeros at the end of an operand change the value of no node. They do change the digits of a quotient.
    are_arithmetic: bool,
}

impl ReadingVisitor for Nodes<'_> {
    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        use BinaryOperator::{And, Eq, Gt, GtEq, Lt, LtEq, Minus, Multiply, NotEq, Or, Plus};
        let ty = variable_of_placeholder(expr).and_then(|at| ignored_type(self.routine, at));
        self.has_scaled_parameter |= ty.is_some_and(|ty| matches!(ty.scalar(), ColumnType::Decimal { .. }));
        self.are_arithmetic &= matches!(
            expr,
            Expr::Value(_)
                | Expr::Identifier(_)
                | Expr::CompoundIdentifier(_)
                | Expr::Nested(_)
                | Expr::UnaryOp { .. }
                | Expr::IsNull(_)
                | Expr::IsNotNull(_)
                | Expr::BinaryOp { op: Plus | Minus | Multiply | Eq | NotEq | Lt | LtEq | Gt | GtEq | And | Or, .. }
        );
        Ok(())
    }
}
