//! The syntax tree of a path.
//!
//! Steps and runs of operators are lists, so a long path is not a deep tree, and every recursion is bounded by
//! `DEPTH_MAX`.

use super::patterns::Pattern;
use model::jsonb::Jsonb;

/// The maximum nesting of filters, subscripts and operands. A constraint evaluates its path on a fiber's stack.
pub const DEPTH_MAX: usize = 32;

pub struct Path {
    /// Lax mode ignores missing parts, and treats an array as its elements, or a value as an array, where needed.
    pub is_lax: bool,
    pub root: Node,
    /// An estimate of its memory.
    pub bytes: usize,
}

/// An expression or a predicate, and the steps that are applied to its items.
pub struct Node {
    pub head: Head,
    pub steps: Vec<Step>,
    pub depth: usize,
}

pub enum Head {
    Literal(Jsonb<'static>),
    Variable(String),
    /// `$`
    Root,
    /// `@`
    Current,
    Last,
    Sign(Operator, Box<Node>),
    /// The operators are applied from left to right, whatever their precedence.
    Arithmetic(Box<Node>, Vec<(Operator, Node)>),
    Predicate(Predicate),
}

pub enum Predicate {
    /// `&&` and `||`, applied from left to right.
    Logic(Box<Node>, Vec<(Operator, Node)>),
    /// A comparison, or `starts with`.
    Test(Box<Node>, Operator, Box<Node>),
    LikeRegex(Box<Node>, Box<Pattern>),
    Not(Box<Node>),
    IsUnknown(Box<Node>),
    Exists(Box<Node>),
}

pub enum Step {
    Key(String),
    /// `.*`
    AnyKey,
    /// `[*]`
    AnyElement,
    Elements(Vec<Subscript>),
    /// `.**`
    Descendants(Levels),
    Filter(Node),
    Method(Method),
    /// The method `datetime`, and its template.
    Datetime(Option<String>),
}

pub struct Subscript {
    pub from: Node,
    pub to: Option<Node>,
}

/// The levels that `.**` selects. The item itself is on level 0.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Levels {
    pub first: u32,
    pub last: u32,
}

impl Levels {
    /// The level that is written `last`. As both bounds, it selects the scalars.
    pub const LAST: u32 = u32::MAX;
    pub const ALL: Self = Self { first: 0, last: Self::LAST };
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Abs,
    Ceiling,
    Double,
    Floor,
    KeyValue,
    Size,
    Type,
}

impl Method {
    pub const ALL: [Self; 7] =
        [Self::Abs, Self::Ceiling, Self::Double, Self::Floor, Self::KeyValue, Self::Size, Self::Type];

    pub fn name(self) -> &'static str {
        match self {
            Self::Abs => "abs",
            Self::Ceiling => "ceiling",
            Self::Double => "double",
            Self::Floor => "floor",
            Self::KeyValue => "keyvalue",
            Self::Size => "size",
            Self::Type => "type",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    StartsWith,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

/// How tightly an operator binds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Precedence {
    Lowest,
    Or,
    And,
    Test,
    Sum,
    Product,
    Sign,
    Operand,
}

impl Operator {
    pub const ALL: [Self; 14] = {
        use Operator::*;
        [
            Or,
            And,
            Equal,
            NotEqual,
            Less,
            LessOrEqual,
            Greater,
            GreaterOrEqual,
            StartsWith,
            Add,
            Subtract,
            Multiply,
            Divide,
            Remainder,
        ]
    };

    pub fn sign(self) -> &'static str {
        match self {
            Self::Or => "||",
            Self::And => "&&",
            Self::Equal => "==",
            Self::NotEqual => "!=",
            Self::Less => "<",
            Self::LessOrEqual => "<=",
            Self::Greater => ">",
            Self::GreaterOrEqual => ">=",
            Self::StartsWith => "starts with",
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Remainder => "%",
        }
    }

    pub fn precedence(self) -> Precedence {
        match self {
            Self::Or => Precedence::Or,
            Self::And => Precedence::And,
            Self::Add | Self::Subtract => Precedence::Sum,
            Self::Multiply | Self::Divide | Self::Remainder => Precedence::Product,
            _ => Precedence::Test,
        }
    }
}

impl Node {
    /// Returns None for an expression, which a predicate with steps is too.
    pub fn as_predicate(&self) -> Option<&Predicate> {
        match &self.head {
            Head::Predicate(predicate) if self.steps.is_empty() => Some(predicate),
            _ => None,
        }
    }
}
