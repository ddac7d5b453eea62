//! Scalar expressions, with all names, types and casts resolved.
//!
//! Columns, comparisons, logic and common arithmetic have their own variants, for speed. Everything else is a `Call` of
//! DataFusion's implementation, so each function exists once.

use crate::value::heap_bytes;
use model::program::Comparison;
use model::{Result, Value};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// An estimate of a kernel's memory, apart from its constants.
const KERNEL_BYTES: usize = 1_024;

/// A position in the *frame*: the array that holds a statement's arguments and the current row of each operator.
pub type Slot = usize;
pub type Slots = BTreeSet<Slot>;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Expr {
    Slot(Slot),
    Constant(Value),
    Compare(Comparison, Box<Expr>, Box<Expr>),
    IsDistinct(Box<Expr>, Box<Expr>),
    IsNull(Box<Expr>),
    Not(Box<Expr>),
    And(Vec<Expr>),
    Or(Vec<Expr>),
    /// Whether a value is in a list. Lists are sorted, and have no duplicates.
    In(Box<Expr>, Box<Expr>),
    List(Vec<Expr>),
    /// A list made from the array in a slot. The expression is evaluated with each element in that slot in turn.
    ListOfArray(Slot, Box<Expr>),
    /// Pairs of a condition and a result, followed by the result of ELSE.
    Case(Vec<Expr>),
    Coalesce(Vec<Expr>),
    Arithmetic(Operator, NumberType, Box<Expr>, Box<Expr>),
    Convert(Conversion, Box<Expr>),
    /// The strings of an array, with a separator between them.
    Joined(Box<Expr>, Box<Expr>),
    Like {
        text: Box<Expr>,
        pattern: Box<Expr>,
        ignores_case: bool,
        /// Whether the pattern depends on the row.
        has_row_pattern: bool,
    },
    Call(Function, Vec<Expr>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// The type of an arithmetic operation's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NumberType {
    Integer {
        bits: u8,
    },
    /// An exact decimal sum, difference or product: its type has room for all its digits.
    Decimal,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Conversion {
    /// Converts an integer, or a decimal of scale 0, to an integer of this width. Fails if the value does not fit.
    ToInteger { bits: u8 },
    /// Converts an integer or a decimal to a decimal type that holds all its digits.
    ToDecimal { scale: u8 },
    /// Converts an integer to a double.
    ToDouble,
    /// Converts a date or a timestamp to a timestamp with or without a time zone.
    ToTimestamp { has_zone: bool },
    /// Removes the trailing spaces of a CHAR(n).
    TrimPadding,
    /// Pads a string for comparison with a CHAR(n).
    Pad { length: u32 },
}

/// The executable implementation of a scalar `Function`.
pub trait Kernel: Send + Sync {
    /// Evaluates the function for the arguments of one row, and passes on any error that it raises.
    fn call(&self, arguments: &[&Value]) -> Result<Value>;
}

/// Builds the kernel of a function from its definition.
pub type KernelLoader<'a> = &'a dyn Fn(&[u8]) -> Result<Arc<dyn Kernel>>;

/// A function that the crate `sql` implements.
#[derive(Clone, Serialize, Deserialize)]
pub struct Function {
    /// The bytes from which another instance builds the kernel.
    #[serde(with = "serde_bytes")]
    pub definition: Vec<u8>,
    /// The size of the constant arguments, which are part of the definition.
    pub constant_bytes: usize,
    /// Whether the function's time may be the product of two arguments' lengths, as that of `replace` is.
    pub multiplies_lengths: bool,
    pub may_fail: bool,
    /// Whether two calls with equal arguments may have different results.
    pub is_volatile: bool,
    /// None after deserialisation, until the kernel is loaded.
    #[serde(skip)]
    pub kernel: Option<Arc<dyn Kernel>>,
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.definition == other.definition && !self.is_volatile
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Function")
    }
}

impl Expr {
    pub const NULL: Expr = Expr::Constant(Value::Null);

    pub fn boolean(value: bool) -> Expr {
        Expr::Constant(Value::Boolean(value))
    }

    pub fn negated(self) -> Expr {
        match self {
            Expr::Constant(Value::Boolean(value)) => Expr::boolean(!value),
            other => Expr::Not(Box::new(other)),
        }
    }

    /// Builds a flat AND, without the operands that are constantly true.
    pub fn all(operands: Vec<Expr>) -> Expr {
        Self::connect(operands, false)
    }

    /// Builds a flat OR, without the operands that are constantly false.
    pub fn any(operands: Vec<Expr>) -> Expr {
        Self::connect(operands, true)
    }

    /// `decisive` is the value of one operand that decides the result.
    fn connect(operands: Vec<Expr>, decisive: bool) -> Expr {
        let mut flat = Vec::with_capacity(operands.len());
        for operand in operands {
            match operand {
                Expr::Constant(Value::Boolean(value)) if value == decisive => return operand,
                Expr::Constant(Value::Boolean(_)) => {}
                Expr::Or(inner) if decisive => flat.extend(inner),
                Expr::And(inner) if !decisive => flat.extend(inner),
                other => flat.push(other),
            }
        }
        match flat.len() {
            0 | 1 => flat.pop().unwrap_or(Expr::boolean(!decisive)),
            _ if decisive => Expr::Or(flat),
            _ => Expr::And(flat),
        }
    }

    /// The conditions that must all be true for this one to be true.
    pub fn conjuncts(&self) -> &[Expr] {
        match self {
            Expr::And(operands) => operands,
            Expr::Constant(Value::Boolean(true)) => &[],
            other => std::slice::from_ref(other),
        }
    }

    pub fn operands(&self) -> Vec<&Expr> {
        use Expr::*;
        match self {
            Slot(_) | Constant(_) => Vec::new(),
            IsNull(a) | Not(a) | Convert(_, a) | ListOfArray(_, a) => vec![a],
            Compare(_, a, b) | IsDistinct(a, b) | In(a, b) | Joined(a, b) | Arithmetic(_, _, a, b) => vec![a, b],
            Like { text, pattern, .. } => vec![text, pattern],
            And(all) | Or(all) | List(all) | Case(all) | Coalesce(all) | Call(_, all) => all.iter().collect(),
        }
    }

    pub(crate) fn operands_mut(&mut self) -> Vec<&mut Expr> {
        use Expr::*;
        match self {
            Slot(_) | Constant(_) => Vec::new(),
            IsNull(a) | Not(a) | Convert(_, a) | ListOfArray(_, a) => vec![a],
            Compare(_, a, b) | IsDistinct(a, b) | In(a, b) | Joined(a, b) | Arithmetic(_, _, a, b) => vec![a, b],
            Like { text, pattern, .. } => vec![text, pattern],
            And(all) | Or(all) | List(all) | Case(all) | Coalesce(all) | Call(_, all) => all.iter_mut().collect(),
        }
    }

    /// Whether the test holds for this expression or any part of it.
    pub fn contains(&self, test: &dyn Fn(&Expr) -> bool) -> bool {
        test(self) || self.operands().into_iter().any(|operand| operand.contains(test))
    }

    /// Whether all slots that the expression reads pass the test.
    pub fn reads_only(&self, test: &dyn Fn(Slot) -> bool) -> bool {
        !self.contains(&|part| matches!(part, Expr::Slot(slot) if !test(*slot)))
    }

    /// Replaces each slot for which `source` has an expression.
    pub(crate) fn replace_slots<'s>(&mut self, source: &dyn Fn(Slot) -> Option<&'s Expr>) {
        match self {
            Expr::Slot(slot) => source(*slot).into_iter().for_each(|value| *self = value.clone()),
            _ => self.operands_mut().into_iter().for_each(|operand| operand.replace_slots(source)),
        }
    }

    pub(crate) fn add_slots_to(&self, slots: &mut Slots) {
        if let Expr::Slot(slot) = self {
            slots.insert(*slot);
        }
        self.operands().into_iter().for_each(|operand| operand.add_slots_to(slots));
    }

    /// Whether some row could make the expression raise an error. The planner never moves such an expression to rows
    /// that the statement would not give it: the error could be wrong, or reveal a row that a view hides.
    pub fn may_fail(&self) -> bool {
        self.contains(&|part| match part {
            Expr::Arithmetic(_, NumberType::Integer { .. }, ..) => true,
            Expr::Convert(Conversion::ToInteger { .. } | Conversion::Pad { .. }, _) => true,
            Expr::Like { has_row_pattern, .. } => *has_row_pattern,
            Expr::Call(function, _) => function.may_fail,
            _ => false,
        })
    }

    /// An estimate of the expression's memory.
    pub fn size_bytes(&self) -> usize {
        let own = match self {
            Expr::Constant(value) => heap_bytes(value),
            Expr::Call(function, _) => KERNEL_BYTES + 3 * function.definition.len(),
            _ => 0,
        };
        size_of::<Expr>() + own + self.operands().into_iter().map(Expr::size_bytes).sum::<usize>()
    }

    pub fn is_volatile(&self) -> bool {
        self.contains(&|part| matches!(part, Expr::Call(function, _) if function.is_volatile))
    }

    pub(crate) fn load_kernels(&mut self, load: KernelLoader<'_>) -> Result<()> {
        if let Expr::Call(function, _) = self {
            function.kernel = Some(load(&function.definition)?);
        }
        self.operands_mut().into_iter().try_for_each(|operand| operand.load_kernels(load))
    }
}
