//! The syntax tree of a pattern. Each node knows whether it prefers the longest or the shortest match.

use super::characters::CharacterSet;
use std::rc::Rc;
use std::sync::Arc;

pub struct Tree {
    pub root: Node,
    /// The content of each group, from number 1 on.
    pub groups: Vec<Option<Rc<Node>>>,
    /// Inner ones come before those that contain them.
    pub lookarounds: Vec<Lookaround>,
}

pub struct Lookaround {
    pub node: Node,
    pub is_ahead: bool,
}

/// A condition on a position in the text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Constraint {
    TextStart,
    TextEnd,
    LineStart,
    LineEnd,
    WordStart,
    WordEnd,
    WordBoundary,
    NoWordBoundary,
    Lookaround { number: usize, is_negated: bool },
}

/// The number of repetitions.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    pub min: usize,
    pub max: Option<usize>,
}

impl Bounds {
    pub const ONCE: Self = Self { min: 1, max: Some(1) };
    pub const ANY: Self = Self { min: 0, max: None };
}

#[derive(Clone, Copy, Default)]
pub struct Traits {
    /// None if the node has no choice of lengths.
    pub is_greedy: Option<bool>,
    /// Whether it has both greedy and non-greedy parts.
    is_mixed: bool,
    pub has_groups: bool,
    pub has_references: bool,
}

impl Traits {
    pub fn preferring(is_greedy: Option<bool>) -> Self {
        Self { is_greedy, ..Self::default() }
    }

    /// Combines the traits of two parts. The first that has a preference decides.
    fn then(self, next: Self) -> Self {
        let disagree = self.is_greedy.zip(next.is_greedy).is_some_and(|(first, second)| first != second);
        Self {
            is_greedy: self.is_greedy.or(next.is_greedy),
            is_mixed: self.is_mixed || next.is_mixed || disagree,
            has_groups: self.has_groups || next.has_groups,
            has_references: self.has_references || next.has_references,
        }
    }

    /// Whether it is of no interest how the node divides its match.
    pub fn is_opaque(self) -> bool {
        !self.has_groups && !self.has_references
    }
}

pub struct Node {
    pub kind: Kind,
    pub traits: Traits,
}

pub enum Kind {
    Character(Arc<CharacterSet>),
    Constraint(Constraint),
    Sequence(Vec<Node>),
    Alternatives(Vec<Node>),
    Repetition(Box<Node>, Bounds),
    Group(usize, Rc<Node>),
    Reference(usize),
}

impl Node {
    pub fn new(kind: Kind) -> Self {
        let all = |first: Traits, nodes: &[Node]| nodes.iter().fold(first, |traits, node| traits.then(node.traits));
        let traits = match &kind {
            Kind::Character(_) | Kind::Constraint(_) => Traits::default(),
            Kind::Sequence(nodes) => all(Traits::default(), nodes),
            Kind::Alternatives(nodes) => all(Traits::preferring(Some(true)), nodes),
            Kind::Repetition(node, _) => node.traits,
            Kind::Group(_, node) => Traits { has_groups: true, ..node.traits },
            Kind::Reference(_) => Traits { has_references: true, ..Traits::default() },
        };
        Self { kind, traits }
    }

    pub fn character(set: CharacterSet) -> Self {
        Self::new(Kind::Character(Arc::new(set)))
    }

    pub fn repeated(self, bounds: Bounds, is_greedy: Option<bool>) -> Self {
        if bounds.max == Some(0) {
            return Self::new(Kind::Sequence(Vec::new()));
        }
        Self { traits: Traits::preferring(is_greedy).then(self.traits), kind: Kind::Repetition(Box::new(self), bounds) }
    }

    /// Builds a sequence. Opaque neighbours with the same preference become one part, whose total length counts.
    pub fn sequence(items: Vec<Node>) -> Self {
        let (mut parts, mut run, mut traits) = (Vec::new(), Vec::new(), Traits::default());
        let end_run = |run: &mut Vec<Node>| (!run.is_empty()).then(|| Self::new(Kind::Sequence(std::mem::take(run))));
        for item in items {
            traits = traits.then(item.traits);
            if traits.is_opaque() && !traits.is_mixed {
                run.push(item);
            } else {
                parts.extend(end_run(&mut run));
                parts.push(item);
                traits = Traits::default();
            }
        }
        parts.extend(end_run(&mut run));
        Self::new(Kind::Sequence(parts))
    }

    /// Whether a match can start only at the start of the text. It may wrongly say no.
    pub fn is_anchored(&self) -> bool {
        match &self.kind {
            Kind::Constraint(constraint) => *constraint == Constraint::TextStart,
            Kind::Sequence(nodes) => nodes.first().is_some_and(Self::is_anchored),
            Kind::Alternatives(nodes) => nodes.iter().all(Self::is_anchored),
            Kind::Group(_, node) => node.is_anchored(),
            Kind::Character(_) | Kind::Repetition(..) | Kind::Reference(_) => false,
        }
    }
}
