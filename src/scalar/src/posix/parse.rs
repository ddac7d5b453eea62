//! Parses a pattern in the advanced, extended or basic syntax. `brackets` has the sets and escapes of characters.

use super::characters::{CharacterSet, class_of_escape, is_space};
use super::options::{Options, Syntax};
use super::tree::{Bounds, Constraint, Kind, Lookaround, Node, Tree};
use super::{invalid, too_complex};
use model::Result;
use std::rc::Rc;

/// The maximum depth of parentheses. The search for groups recurses, also on the small stack of a fiber.
const DEPTH_MAX: usize = 64;
const PATTERN_BYTES_MAX: usize = 128 << 10;
/// A search keeps one bit for each lookaround and byte of the text.
const LOOKAROUNDS_MAX: usize = 128;
const REPETITIONS_MAX: u32 = 255;

pub struct Parser<'p> {
    pub rest: &'p str,
    pub options: Options,
    /// None while a group is open.
    groups: Vec<Option<Rc<Node>>>,
    lookarounds: Vec<Lookaround>,
    depth: usize,
    is_in_lookaround: bool,
}

pub fn parse(pattern: &str, options: Options) -> Result<Tree> {
    if pattern.len() > PATTERN_BYTES_MAX {
        return Err(too_complex());
    }
    let (groups, lookarounds) = (Vec::new(), Vec::new());
    let mut parser = Parser { rest: pattern, options, groups, lookarounds, depth: 0, is_in_lookaround: false };
    let root = match options.syntax {
        Syntax::Literal => Node::sequence(pattern.chars().map(|c| parser.literal(c.into())).collect()),
        _ => parser.alternatives()?,
    };
    Ok(Tree { root, groups: parser.groups, lookarounds: parser.lookarounds })
}

fn unbalanced() -> model::Error {
    invalid("parentheses () not balanced")
}

impl Parser<'_> {
    pub fn take(&mut self, prefix: &str) -> bool {
        self.rest.strip_prefix(prefix).map(|rest| self.rest = rest).is_some()
    }

    pub fn take_char(&mut self) -> Option<char> {
        self.rest.chars().next().inspect(|c| self.rest = &self.rest[c.len_utf8()..])
    }

    /// Reads a number of `min` to `max` digits.
    pub fn number(&mut self, radix: u32, min: usize, max: usize) -> Option<u32> {
        let count = self.rest.chars().take(max).take_while(|c| c.is_digit(radix)).count();
        let number = u32::from_str_radix(&self.rest[..count], radix).ok().filter(|_| count >= min)?;
        self.rest = &self.rest[count..];
        Some(number)
    }

    pub fn empty_set(&self) -> CharacterSet {
        CharacterSet { ignores_case: self.options.ignores_case, ..CharacterSet::default() }
    }

    pub fn negated(&self, mut set: CharacterSet) -> CharacterSet {
        if self.options.stops_at_newline {
            set.add('\n'.into());
        }
        CharacterSet { is_negated: true, ..set }
    }

    fn literal(&self, code: u32) -> Node {
        let mut set = self.empty_set();
        set.add(code);
        Node::character(set)
    }

    fn is_basic(&self) -> bool {
        self.options.syntax == Syntax::Basic
    }

    pub fn is_advanced(&self) -> bool {
        self.options.syntax == Syntax::Advanced
    }

    /// Returns an operator with its backslash in the basic syntax, and otherwise without.
    fn operator(&self, escaped: &'static str) -> &'static str {
        if self.is_basic() { escaped } else { &escaped[1..] }
    }

    fn skip_comments(&mut self) {
        loop {
            if self.options.is_expanded {
                self.rest = self.rest.trim_start_matches(is_space);
            }
            let end = match self.rest.as_bytes() {
                [b'#', ..] if self.options.is_expanded => '\n',
                [b'(', b'?', b'#', ..] if self.is_advanced() => ')',
                _ => return,
            };
            self.rest = self.rest.split_once(end).map_or("", |(_, rest)| rest);
        }
    }

    fn alternatives(&mut self) -> Result<Node> {
        let mut branches = vec![self.branch()?];
        while self.take("|") {
            branches.push(self.branch()?);
        }
        Ok(if branches.len() == 1 { branches.swap_remove(0) } else { Node::new(Kind::Alternatives(branches)) })
    }

    fn is_at_end_of_branch(&mut self) -> bool {
        self.skip_comments();
        self.rest.is_empty()
            || !self.is_basic() && self.rest.starts_with('|')
            || self.depth > 0 && self.rest.starts_with(self.operator(r"\)"))
    }

    fn branch(&mut self) -> Result<Node> {
        let mut items: Vec<Node> = Vec::new();
        while !self.is_at_end_of_branch() {
            if let Some(constraint) = self.constraint(items.is_empty())? {
                items.push(Node::new(Kind::Constraint(constraint)));
                continue;
            }
            let is_start =
                |it: &Node| matches!(it.kind, Kind::Constraint(Constraint::TextStart | Constraint::LineStart));
            let is_plain_star = self.is_basic() && self.rest.starts_with('*') && items.iter().all(is_start);
            if !is_plain_star && self.quantifier()?.is_some() {
                return Err(invalid("a quantifier has no operand"));
            }
            let atom = self.atom()?;
            self.skip_comments();
            items.push(match self.quantifier()? {
                Some((bounds, is_greedy)) => atom.repeated(bounds, is_greedy),
                None => atom,
            });
        }
        Ok(Node::sequence(items))
    }

    fn constraint(&mut self, is_first: bool) -> Result<Option<Constraint>> {
        use Constraint as C;
        let (before, is_basic, is_advanced) = (self.rest, self.is_basic(), self.is_advanced());
        let is_by_line = self.options.anchors_at_newline;
        if self.take("$") && (!is_basic || self.is_at_end_of_branch()) {
            return Ok(Some(if is_by_line { C::LineEnd } else { C::TextEnd }));
        }
        self.rest = before;
        if is_advanced && let Some(opening) = ["(?=", "(?!", "(?<=", "(?<!"].into_iter().find(|it| self.take(it)) {
            let was_inside = std::mem::replace(&mut self.is_in_lookaround, true);
            let node = self.parenthesized()?;
            self.is_in_lookaround = was_inside;
            let number = Some(self.lookarounds.len()).filter(|it| *it < LOOKAROUNDS_MAX).ok_or_else(too_complex)?;
            self.lookarounds.push(Lookaround { node, is_ahead: !opening.contains('<') });
            return Ok(Some(C::Lookaround { number, is_negated: opening.ends_with('!') }));
        }
        let spellings = [
            (is_first || !is_basic, "^", if is_by_line { C::LineStart } else { C::TextStart }),
            (true, "[[:<:]]", C::WordStart),
            (true, "[[:>:]]", C::WordEnd),
            (is_basic, r"\<", C::WordStart),
            (is_basic, r"\>", C::WordEnd),
            (is_advanced, r"\A", C::TextStart),
            (is_advanced, r"\Z", C::TextEnd),
            (is_advanced, r"\m", C::WordStart),
            (is_advanced, r"\M", C::WordEnd),
            (is_advanced, r"\y", C::WordBoundary),
            (is_advanced, r"\Y", C::NoWordBoundary),
        ];
        Ok(spellings
            .into_iter()
            .find_map(|(applies, text, constraint)| (applies && self.take(text)).then_some(constraint)))
    }

    /// Reads a quantifier, and whether it is greedy. `{n}` has no preference of its own.
    fn quantifier(&mut self) -> Result<Option<(Bounds, Option<bool>)>> {
        let before = self.rest;
        let (bounds, has_preference) = if self.take("*") {
            (Bounds::ANY, true)
        } else if !self.is_basic() && self.take("+") {
            (Bounds { min: 1, max: None }, true)
        } else if !self.is_basic() && self.take("?") {
            (Bounds { min: 0, max: Some(1) }, true)
        } else if self.take(self.operator(r"\{"))
            && let Some(min) = self.count()?.or(self.is_basic().then_some(0))
        {
            let is_range = self.take(",");
            let max = if is_range { self.count()? } else { Some(min) };
            if !self.take(self.operator(r"\}")) || max.is_some_and(|max| max < min) {
                return Err(invalid("the bounds in {} are not valid"));
            }
            (Bounds { min, max }, is_range)
        } else {
            self.rest = before;
            return Ok(None);
        };
        let is_greedy = !(self.is_advanced() && self.take("?"));
        Ok(Some((bounds, has_preference.then_some(is_greedy))))
    }

    fn count(&mut self) -> Result<Option<usize>> {
        self.skip_comments();
        let count = self.number(10, 1, 9);
        self.skip_comments();
        if count > Some(REPETITIONS_MAX) {
            return Err(invalid("a bound in {} is above 255"));
        }
        Ok(count.map(|count| count as usize))
    }

    /// Reads what follows an opening parenthesis.
    fn parenthesized(&mut self) -> Result<Node> {
        if self.depth == DEPTH_MAX {
            return Err(too_complex());
        }
        self.depth += 1;
        let node = self.alternatives()?;
        self.depth -= 1;
        if self.take(self.operator(r"\)")) { Ok(node) } else { Err(unbalanced()) }
    }

    fn atom(&mut self) -> Result<Node> {
        if self.take(self.operator(r"\(")) {
            if self.is_advanced() && self.take("?:") || self.is_in_lookaround {
                return self.parenthesized();
            }
            self.groups.push(None);
            let (number, node) = (self.groups.len(), Rc::new(self.parenthesized()?));
            self.groups[number - 1] = Some(node.clone());
            return Ok(Node::new(Kind::Group(number, node)));
        }
        if self.options.syntax != Syntax::Extended && self.take(self.operator(r"\)")) {
            return Err(unbalanced());
        }
        match self.take_char().ok_or_else(unbalanced)? {
            '.' => Ok(Node::character(self.negated(CharacterSet::default()))),
            '[' => self.bracket_expression().map(Node::character),
            '\\' => self.escape(),
            c => Ok(self.literal(c.into())),
        }
    }

    fn escape(&mut self) -> Result<Node> {
        if let Some(number) = self.reference() {
            return match self.groups.get(number - 1) {
                Some(Some(_)) if !self.is_in_lookaround => Ok(Node::new(Kind::Reference(number))),
                _ => Err(invalid("a back-reference has no group, or is in a lookahead or lookbehind")),
            };
        }
        if let Some(class) = self.rest.chars().next().and_then(class_of_escape).filter(|_| self.is_advanced()) {
            self.take_char();
            return Ok(Node::character(CharacterSet { classes: vec![class], ..CharacterSet::default() }));
        }
        self.escaped_character().map(|code| self.literal(code))
    }

    /// Reads the number of a back-reference. Several digits are an octal code unless there is such a group.
    pub fn reference(&mut self) -> Option<usize> {
        if self.options.syntax == Syntax::Extended || self.rest.starts_with('0') {
            return None;
        }
        let before = self.rest;
        let number = self.number(10, 1, if self.is_basic() { 1 } else { 9 })? as usize;
        if number > self.groups.len().max(9) {
            self.rest = before;
            return None;
        }
        Some(number)
    }
}
