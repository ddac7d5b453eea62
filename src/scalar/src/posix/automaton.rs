//! Compiles a tree into a nondeterministic automaton, in which each part of the pattern can run by itself.
//!
//! No edge of a part enters its first state or leaves its last one. A back-reference accepts all that its group could
//! match; `groups` checks it later.

use super::characters::CharacterSet;
use super::too_complex;
use super::tree::{Bounds, Constraint, Kind, Node, Traits, Tree};
use model::Result;
use std::sync::Arc;

/// The maximum number of edges and of the ranges in their sets. It bounds the time for one character of a text.
const SIZE_MAX: usize = 200_000;

pub type State = u32;

/// The first and the last state of a part.
#[derive(Clone, Copy)]
pub struct Span {
    pub first: State,
    pub last: State,
}

#[derive(Clone)]
pub enum Label {
    Empty,
    Character(Arc<CharacterSet>),
    Constraint(Constraint),
}

#[derive(Default)]
pub struct Automaton {
    /// The edges that leave each state, and those that enter it.
    pub forward: Vec<Vec<(Label, State)>>,
    pub backward: Vec<Vec<(Label, State)>>,
    /// Each with whether it looks ahead.
    pub lookarounds: Vec<(Span, bool)>,
}

/// A part of the pattern, with as much of its structure as groups and back-references need.
pub struct Part {
    pub span: Span,
    pub traits: Traits,
    pub shape: Shape,
}

pub enum Shape {
    Opaque,
    Sequence(Vec<Part>),
    Alternatives(Vec<Part>),
    Repetition(Box<Part>, Bounds),
    Group(usize, Box<Part>),
    Reference(usize, Bounds),
}

impl Automaton {
    pub fn compile(tree: &Tree) -> Result<(Self, Part)> {
        let mut compiler = Compiler { tree, automaton: Self::default(), size: 0, is_in_reference: false };
        for lookaround in &tree.lookarounds {
            let span = compiler.detached(&lookaround.node)?.span;
            compiler.automaton.lookarounds.push((span, lookaround.is_ahead));
        }
        let whole = compiler.detached(&tree.root)?;
        Ok((compiler.automaton, whole))
    }
}

struct Compiler<'t> {
    tree: &'t Tree,
    automaton: Automaton,
    size: usize,
    is_in_reference: bool,
}

impl Compiler<'_> {
    fn state(&mut self) -> State {
        self.automaton.forward.push(Vec::with_capacity(1));
        self.automaton.backward.push(Vec::with_capacity(1));
        (self.automaton.forward.len() - 1) as State
    }

    fn edge(&mut self, from: State, label: Label, to: State) {
        self.size += 1 + if let Label::Character(set) = &label { set.cost() } else { 0 };
        self.automaton.forward[from as usize].push((label.clone(), to));
        self.automaton.backward[to as usize].push((label, from));
    }

    fn detached(&mut self, node: &Node) -> Result<Part> {
        let span = Span { first: self.state(), last: self.state() };
        self.part(node, span)
    }

    /// Compiles one of several ways through a span.
    fn enclosed(&mut self, node: &Node, span: Span) -> Result<Part> {
        let part = self.detached(node)?;
        self.edge(span.first, Label::Empty, part.span.first);
        self.edge(part.span.last, Label::Empty, span.last);
        Ok(part)
    }

    fn single_edge(&mut self, label: Label, span: Span) -> Shape {
        self.edge(span.first, label, span.last);
        Shape::Opaque
    }

    fn part(&mut self, node: &Node, span: Span) -> Result<Part> {
        if self.size > SIZE_MAX {
            return Err(too_complex());
        }
        let shape = match &node.kind {
            Kind::Character(set) => self.single_edge(Label::Character(set.clone()), span),
            Kind::Constraint(_) if self.is_in_reference => self.single_edge(Label::Empty, span),
            Kind::Constraint(constraint) => self.single_edge(Label::Constraint(*constraint), span),
            Kind::Sequence(nodes) if nodes.is_empty() => self.single_edge(Label::Empty, span),
            Kind::Sequence(nodes) => {
                let (mut parts, mut first) = (Vec::new(), span.first);
                for node in nodes {
                    let last = if parts.len() + 1 == nodes.len() { span.last } else { self.state() };
                    parts.push(self.part(node, Span { first, last })?);
                    first = last;
                }
                Shape::Sequence(parts)
            }
            Kind::Alternatives(nodes) => {
                Shape::Alternatives(nodes.iter().map(|node| self.enclosed(node, span)).collect::<Result<_>>()?)
            }
            Kind::Repetition(inner, bounds) => self.repetition(inner, *bounds, node.traits, span)?,
            Kind::Group(number, inner) => Shape::Group(*number, Box::new(self.part(inner, span)?)),
            Kind::Reference(number) => self.reference(*number, span)?,
        };
        Ok(Part { span, traits: node.traits, shape: if node.traits.is_opaque() { Shape::Opaque } else { shape } })
    }

    fn reference(&mut self, number: usize, span: Span) -> Result<Shape> {
        match &self.tree.groups[number - 1] {
            Some(group) if !self.is_in_reference => {
                self.is_in_reference = true;
                self.part(group, span)?;
                self.is_in_reference = false;
            }
            // A chain of references would otherwise recurse without a limit.
            _ => {
                let any = Node::character(CharacterSet { is_negated: true, ..CharacterSet::default() });
                self.copies(&any, Bounds::ANY, span)?;
            }
        }
        Ok(Shape::Reference(number, Bounds::ONCE))
    }

    fn repetition(&mut self, node: &Node, bounds: Bounds, traits: Traits, span: Span) -> Result<Shape> {
        if bounds == Bounds::ONCE {
            return Ok(self.part(node, span)?.shape);
        }
        if bounds.min > 0 && traits.has_groups && !traits.has_references {
            // Groups report the last repetition, so all earlier ones form one part.
            let earlier = Span { first: span.first, last: self.state() };
            self.copies(node, Bounds { min: bounds.min - 1, max: bounds.max.map(|max| max - 1) }, earlier)?;
            let last = self.part(node, Span { first: earlier.last, last: span.last })?;
            let traits = Traits::preferring(traits.is_greedy);
            return Ok(Shape::Sequence(vec![Part { span: earlier, traits, shape: Shape::Opaque }, last]));
        }
        let copy = self.copies(node, bounds, span)?;
        Ok(match node.kind {
            Kind::Reference(number) => Shape::Reference(number, bounds),
            _ => Shape::Repetition(Box::new(copy), bounds),
        })
    }

    /// Chains copies of a node, and returns the last.
    fn copies(&mut self, node: &Node, bounds: Bounds, span: Span) -> Result<Part> {
        let (count, mut first) = (bounds.max.unwrap_or(bounds.min).max(1), span.first);
        for done in 0..count {
            if done >= bounds.min {
                self.edge(first, Label::Empty, span.last);
            }
            if done + 1 < count {
                let last = self.state();
                self.part(node, Span { first, last })?;
                first = last;
            }
        }
        let copy = self.enclosed(node, Span { first, last: span.last })?;
        if bounds.max.is_none() {
            self.edge(copy.span.last, Label::Empty, copy.span.first);
        }
        Ok(copy)
    }
}
