//! The typed tree of a scalar expression. Columns are numbers, each call is one overload, and each cast is a call.

use crate::table::{CastContext, Kind, Volatility};
use crate::{Base, Entry, Modifier, Type, text_format};
use model::Value;
use std::fmt;

/// A column or a variable. No two columns of a statement have the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ColumnId(pub usize);

#[derive(Clone, Debug, PartialEq)]
pub struct Expr {
    pub operation: Operation,
    pub operands: Vec<Expr>,
    pub ty: Type,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Constant(Constant),
    Column(ColumnId),
    /// Counted from 0.
    Parameter(usize),
    /// A position among the subqueries of the statement.
    Subquery(usize),
    Call(&'static Entry),
    /// A call of a user's function, by the number that the binder's catalog has given it.
    Routine(usize),
    /// Prints the operand, and reads that text as the type of the result.
    CastViaText,
    And,
    Or,
    Not,
    /// Whether the operand itself is NULL, even if it is a record.
    IsNull,
    /// IS DISTINCT FROM, by this operator for equality.
    IsDistinct(&'static Entry),
    /// Whether an operator holds for the first operand and some element of the second.
    Any(&'static Entry),
    All(&'static Entry),
    /// Pairs of a condition and a result, followed by the result of ELSE.
    Case,
    Coalesce,
    /// Evaluates the first operand once, and then the second with that value as its `Subject`.
    With,
    /// Like `With`, for each element of an array. Returns the array of the results.
    ForEach,
    /// The value of the innermost `With` or `ForEach` whose second operand contains this node.
    Subject,
    Record,
    /// A field of a record, counted from 0.
    Field(usize),
}

/// A value that equals another only if no function can tell them apart, as it can `1.0` and `1.00`.
#[derive(Clone, Debug)]
pub struct Constant(pub Value);

impl PartialEq for Constant {
    fn eq(&self, other: &Self) -> bool {
        is_identical(&self.0, &other.0)
    }
}

fn is_identical(first: &Value, second: &Value) -> bool {
    match (first, second) {
        (Value::Decimal(a), Value::Decimal(b)) => a.unscaled == b.unscaled && a.scale == b.scale,
        (Value::Double(a), Value::Double(b)) => a.to_bits() == b.to_bits(),
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_identical(a, b)),
        _ => first == second,
    }
}

impl Expr {
    pub fn new(operation: Operation, operands: impl Into<Vec<Self>>, ty: Type) -> Self {
        Self { operation, operands: operands.into(), ty }
    }

    pub fn constant(value: Value, ty: Type) -> Self {
        Self::new(Operation::Constant(Constant(value)), [], ty)
    }

    pub fn boolean(truth: bool) -> Self {
        Self::constant(Value::Boolean(truth), Type::BOOL)
    }

    pub fn column(id: ColumnId, ty: Type) -> Self {
        Self::new(Operation::Column(id), [], ty)
    }

    pub fn predicate(operation: Operation, operands: impl Into<Vec<Self>>) -> Self {
        Self::new(operation, operands, Type::BOOL)
    }

    pub fn negated_if(self, is_negated: bool) -> Self {
        if is_negated { Self::predicate(Operation::Not, [self]) } else { self }
    }

    pub fn as_constant(&self) -> Option<&Value> {
        if let Operation::Constant(Constant(value)) = &self.operation { Some(value) } else { None }
    }

    /// The operand, if this is an implicit cast to another type.
    pub fn cast_operand(&self) -> Option<&Self> {
        match (&self.operation, &self.operands[..]) {
            (Operation::Call(entry), [operand]) if entry.kind == Kind::Cast(CastContext::Implicit) => Some(operand),
            _ => None,
        }
    }

    /// This node and all below it, each before its operands.
    pub fn nodes(&self) -> impl Iterator<Item = &Self> {
        let mut pending = vec![self];
        std::iter::from_fn(move || pending.pop().inspect(|node| pending.extend(node.operands.iter().rev())))
    }

    /// The most digits after the point that a value of this number needs; None if the tree sets no limit.
    /// `of_plain_column` is the limit for a column without a precision, if all have one.
    pub fn scale_max(&self, of_plain_column: Option<u32>) -> Option<u32> {
        let scales = || self.operands.iter().filter(|it| it.ty != Type::BOOL).map(|it| it.scale_max(of_plain_column));
        let largest = || scales().try_fold(0, |largest, scale| Some(largest.max(scale?)));
        match (&self.operation, self.ty.base(), self.ty.modifier()) {
            (_, Base::INT2 | Base::INT4 | Base::INT8, _) => Some(0),
            (_, Base::NUMERIC, Modifier::Decimal { scale, .. }) => Some(scale.max(0).unsigned_abs().into()),
            (Operation::Constant(Constant(Value::Decimal(number))), ..) => Some(number.scale.into()),
            (Operation::Constant(Constant(Value::Null)), ..) => Some(0),
            (Operation::Column(_), Base::NUMERIC, _) => of_plain_column,
            (Operation::Case | Operation::Coalesce, ..) => largest(),
            (Operation::With, ..) => self.operands.last()?.scale_max(of_plain_column),
            (Operation::Call(entry), Base::NUMERIC, _) => match (entry.signature.name.as_str(), &self.operands[..]) {
                ("+" | "-" | "%" | "@" | "abs" | "mod" | "trim_scale" | "greatest" | "least" | "::numeric", _) => {
                    largest()
                }
                ("*", _) => scales().sum(),
                ("ceil" | "ceiling" | "floor" | "round" | "trunc" | "sign", [_]) | ("div", _) => Some(0),
                ("round" | "trunc", [_, digits]) => match digits.as_constant()? {
                    Value::Integer(digits) => u32::try_from(*digits.max(&0)).ok(),
                    _ => None,
                },
                ("extract", [field, _]) if field.as_constant()? != &Value::Text("julian".into()) => Some(6),
                _ => None,
            },
            _ => None,
        }
    }

    /// The tree does not show what a subquery or a user's function calls, so those count as volatile.
    pub fn volatility(&self) -> Volatility {
        let own = |node: &Self| match node.operation {
            Operation::Call(entry) | Operation::IsDistinct(entry) | Operation::Any(entry) | Operation::All(entry) => {
                entry.volatility
            }
            Operation::CastViaText
                if node.operands.iter().chain([node]).any(|it| text_format::uses_session(&it.ty)) =>
            {
                Volatility::Stable
            }
            Operation::Subquery(_) | Operation::Routine(_) => Volatility::Volatile,
            _ => Volatility::Immutable,
        };
        self.nodes().map(own).fold(Volatility::Immutable, Ord::max)
    }
}

impl fmt::Display for ColumnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.0)
    }
}

/// A prefix notation for tests, such as `+(#0, ::int8(#1))`.
impl fmt::Display for Expr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.operation {
            Operation::Constant(Constant(value)) => return write!(f, "{value}:{:#}", self.ty),
            Operation::Column(id) => return id.fmt(f),
            Operation::Parameter(position) => return write!(f, "${}:{:#}", position + 1, self.ty),
            Operation::Subquery(position) => write!(f, "subquery {position}")?,
            Operation::Routine(number) => write!(f, "routine {number}")?,
            Operation::Subject => return f.write_str("subject"),
            Operation::Call(entry) if entry.id.starts_with("::") => write!(f, "::{:#}", self.ty)?,
            Operation::Call(entry) => f.write_str(&entry.signature.name)?,
            Operation::CastViaText => write!(f, "via text::{:#}", self.ty)?,
            Operation::IsDistinct(_) => f.write_str("IsDistinct")?,
            Operation::Any(entry) => write!(f, "{} Any", entry.signature.name)?,
            Operation::All(entry) => write!(f, "{} All", entry.signature.name)?,
            other => write!(f, "{other:?}")?,
        }
        let operands: Vec<String> = self.operands.iter().map(Self::to_string).collect();
        write!(f, "({})", operands.join(", "))
    }
}
