//! Parses a path by the precedence of its operators.
//!
//! Expressions and predicates share one grammar here, because a parenthesis can begin either. Each operator then checks
//! which of them its operands are.

use super::numbers;
use super::patterns::Pattern;
use super::tokens::{Token, syntax_error, tokenize};
use super::tree::{DEPTH_MAX, Head, Levels, Method, Node, Operator, Path, Precedence, Predicate, Step, Subscript};
use model::jsonb::Jsonb;
use model::{Code, Error, Result, sqlstate};
use std::borrow::Cow;

/// The maximum size of the compiled regular expressions of a path.
const PATTERN_BYTES_MAX: usize = 16 << 20;

/// Errors: `Syntax`; `WrongType` for an empty text; `LimitExceeded`; those of a pattern.
pub fn parse(text: &str) -> Result<Path> {
    let mut tokens = tokenize(text)?;
    if tokens.is_empty() {
        return Err(Error::precise(Code::WrongType, sqlstate::INVALID_TEXT_REPRESENTATION, "a JSON path is empty"));
    }
    let tree_bytes = text.len() + tokens.len() * size_of::<Subscript>();
    tokens.reverse();
    let mut parser = Parser { tokens, depth: 0, is_in_filter: false, is_in_subscript: false, pattern_bytes: 0 };
    let is_lax = parser.take_word("lax") || !parser.take_word("strict");
    let root = parser.node(Precedence::Lowest)?;
    if *parser.peek() != Token::End {
        return Err(parser.unexpected());
    }
    Ok(Path { is_lax, root, bytes: tree_bytes + parser.pattern_bytes })
}

fn check_depth(depth: usize) -> Result<usize> {
    if depth <= DEPTH_MAX {
        return Ok(depth);
    }
    Err(Error::new(Code::LimitExceeded, format!("a JSON path is nested more than {DEPTH_MAX} levels deep")))
}

/// Builds a node whose deepest operand has this depth.
fn node_above(depth: usize, head: Head) -> Result<Node> {
    Ok(Node { head, steps: Vec::new(), depth: check_depth(depth + 1)? })
}

fn expression(node: Node) -> Result<Node> {
    if node.as_predicate().is_none() { Ok(node) } else { Err(syntax_error("a condition is in the place of a value")) }
}

fn predicate(node: Node) -> Result<Node> {
    if node.as_predicate().is_some() { Ok(node) } else { Err(syntax_error("a value is in the place of a condition")) }
}

/// Applies an operator. If `left` is a run of such operators, it becomes longer instead of deeper.
fn combine(left: Node, operator: Operator, right: Node) -> Result<Node> {
    let is_logic = operator.precedence() < Precedence::Test;
    let check: fn(Node) -> Result<Node> = if is_logic { predicate } else { expression };
    let (mut left, right) = (check(left)?, check(right)?);
    let depth = left.depth.max(right.depth);
    if operator.precedence() == Precedence::Test {
        return node_above(depth, Head::Predicate(Predicate::Test(Box::new(left), operator, Box::new(right))));
    }
    if left.steps.is_empty()
        && let Head::Arithmetic(_, rest) | Head::Predicate(Predicate::Logic(_, rest)) = &mut left.head
    {
        left.depth = check_depth(left.depth.max(right.depth + 1))?;
        rest.push((operator, right));
        return Ok(left);
    }
    let (first, rest) = (Box::new(left), vec![(operator, right)]);
    node_above(
        depth,
        if is_logic { Head::Predicate(Predicate::Logic(first, rest)) } else { Head::Arithmetic(first, rest) },
    )
}

/// The sign of a number is part of the literal.
fn signed(sign: Operator, mut operand: Node) -> Result<Node> {
    if operand.steps.is_empty()
        && let Head::Literal(Jsonb::Number(digits)) = &mut operand.head
    {
        if sign == Operator::Subtract {
            *digits = Cow::Owned(numbers::negate(digits));
        }
        return Ok(operand);
    }
    node_above(operand.depth, Head::Sign(sign, Box::new(expression(operand)?)))
}

struct Parser {
    /// The remaining tokens, the next one last.
    tokens: Vec<Token>,
    depth: usize,
    is_in_filter: bool,
    is_in_subscript: bool,
    pattern_bytes: usize,
}

impl Parser {
    fn peek(&self) -> &Token {
        self.tokens.last().unwrap_or(&Token::End)
    }

    fn unexpected(&self) -> Error {
        let shown = match self.peek() {
            Token::End => return syntax_error("it ends too early"),
            Token::Sign(sign) => *sign,
            Token::Word(text) | Token::String(text) | Token::Variable(text) | Token::Number(text) => text.as_str(),
        };
        syntax_error(&format!("unexpected \"{}\"", &shown[..shown.floor_char_boundary(100)]))
    }

    /// Consumes the next token if `read` accepts it.
    fn take_as<T>(&mut self, read: impl FnOnce(&Token) -> Option<T>) -> Option<T> {
        let found = read(self.peek())?;
        self.tokens.pop();
        Some(found)
    }

    fn take(&mut self, sign: &'static str) -> bool {
        self.take_as(|token| (*token == Token::Sign(sign)).then_some(())).is_some()
    }

    fn is_word(&self, keyword: &str) -> bool {
        matches!(self.peek(), Token::Word(word) if word.eq_ignore_ascii_case(keyword))
    }

    fn take_word(&mut self, keyword: &str) -> bool {
        self.is_word(keyword) && self.tokens.pop().is_some()
    }

    fn require(&mut self, sign: &'static str) -> Result<()> {
        if self.take(sign) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn require_word(&mut self, keyword: &str) -> Result<()> {
        if self.take_word(keyword) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn string(&mut self) -> Result<String> {
        let text = self.take_as(|token| if let Token::String(text) = token { Some(text.clone()) } else { None });
        text.ok_or_else(|| self.unexpected())
    }

    /// Parses up to the first operator that binds no more tightly than `outer`.
    fn node(&mut self, outer: Precedence) -> Result<Node> {
        self.depth = check_depth(self.depth + 1)?;
        let first = self.operand()?;
        let node = self.operators(first, outer)?;
        self.depth -= 1;
        Ok(node)
    }

    fn parenthesized(&mut self) -> Result<Node> {
        self.require("(")?;
        let node = self.node(Precedence::Lowest)?;
        self.require(")").map(|()| node)
    }

    fn operators(&mut self, mut left: Node, outer: Precedence) -> Result<Node> {
        loop {
            if outer < Precedence::Test && self.take_word("like_regex") {
                left = self.like_regex(expression(left)?)?;
            } else if outer < Precedence::Test && self.take_word("starts") {
                self.require_word("with")?;
                if !matches!(self.peek(), Token::String(_) | Token::Variable(_)) {
                    return Err(self.unexpected());
                }
                left = combine(left, Operator::StartsWith, self.primary()?)?;
            } else {
                let is_next =
                    |it: &Operator, token: &Token| *token == Token::Sign(it.sign()) && it.precedence() > outer;
                let found = self.take_as(|token| Operator::ALL.into_iter().find(|it| is_next(it, token)));
                let Some(operator) = found else { return Ok(left) };
                left = combine(left, operator, self.node(operator.precedence())?)?;
            }
        }
    }

    fn like_regex(&mut self, subject: Node) -> Result<Node> {
        let text = self.string()?;
        let flags = if self.take_word("flag") { self.string()? } else { String::new() };
        let pattern = Pattern::new(text, &flags)?;
        self.pattern_bytes += pattern.size.bytes;
        if self.pattern_bytes > PATTERN_BYTES_MAX {
            let message = format!("the patterns of a JSON path take more than {} MiB", PATTERN_BYTES_MAX >> 20);
            return Err(Error::new(Code::LimitExceeded, message));
        }
        node_above(subject.depth, Head::Predicate(Predicate::LikeRegex(Box::new(subject), Box::new(pattern))))
    }

    /// Leading parentheses are read in a loop, because the normal form has one for each operator of a run.
    fn operand(&mut self) -> Result<Node> {
        let mut opened_count = 0;
        while self.take("(") {
            opened_count += 1;
        }
        let mut node = self.plain_operand()?;
        for _ in 0..opened_count {
            node = self.operators(node, Precedence::Lowest)?;
            self.require(")")?;
            node = if self.take_word("is") {
                self.require_word("unknown")?;
                node_above(node.depth, Head::Predicate(Predicate::IsUnknown(Box::new(predicate(node)?))))?
            } else {
                self.steps(node)?
            };
        }
        Ok(node)
    }

    fn plain_operand(&mut self) -> Result<Node> {
        if let Some(sign) = [Operator::Add, Operator::Subtract].into_iter().find(|sign| self.take(sign.sign())) {
            return signed(sign, self.node(Precedence::Sign)?);
        }
        if self.take("!") {
            let operand = if self.take_word("exists") { self.exists()? } else { predicate(self.parenthesized()?)? };
            return node_above(operand.depth, Head::Predicate(Predicate::Not(Box::new(operand))));
        }
        if self.take_word("exists") {
            return self.exists();
        }
        let primary = self.primary()?;
        self.steps(primary)
    }

    fn exists(&mut self) -> Result<Node> {
        let operand = expression(self.parenthesized()?)?;
        node_above(operand.depth, Head::Predicate(Predicate::Exists(Box::new(operand))))
    }

    fn primary(&mut self) -> Result<Node> {
        let head = match self.peek() {
            Token::Sign("$") => Head::Root,
            Token::Sign("@") if self.is_in_filter => Head::Current,
            Token::Sign("@") => return Err(syntax_error("@ is allowed only in a filter")),
            Token::Word(_) if self.is_word("last") && self.is_in_subscript => Head::Last,
            Token::Word(_) if self.is_word("last") => return Err(syntax_error("last is allowed only in a subscript")),
            Token::Word(word) if word == "null" => Head::Literal(Jsonb::Null),
            Token::Word(word) if word == "true" || word == "false" => Head::Literal(Jsonb::Boolean(word == "true")),
            Token::String(text) => Head::Literal(Jsonb::String(Cow::Owned(text.clone()))),
            Token::Number(digits) => Head::Literal(Jsonb::Number(Cow::Owned(digits.clone()))),
            Token::Variable(name) => Head::Variable(name.clone()),
            _ => return Err(self.unexpected()),
        };
        self.tokens.pop();
        node_above(0, head)
    }

    fn steps(&mut self, mut node: Node) -> Result<Node> {
        while let Some(step) = self.step()? {
            let inner_depth = match &step {
                Step::Filter(condition) => condition.depth,
                Step::Elements(subscripts) => {
                    let bounds = subscripts.iter().flat_map(|it| std::iter::once(&it.from).chain(&it.to));
                    bounds.map(|bound| bound.depth).max().unwrap_or(0)
                }
                _ => 0,
            };
            node.depth = check_depth(node.depth.max(inner_depth + 1))?;
            node.steps.push(step);
        }
        Ok(node)
    }

    fn step(&mut self) -> Result<Option<Step>> {
        Ok(Some(if self.take(".") {
            self.step_after_dot()?
        } else if self.take("[") {
            let step = if self.take("*") { Step::AnyElement } else { Step::Elements(self.subscripts()?) };
            self.require("]")?;
            step
        } else if self.take("?") {
            let was_in_filter = std::mem::replace(&mut self.is_in_filter, true);
            let condition = predicate(self.parenthesized()?)?;
            self.is_in_filter = was_in_filter;
            Step::Filter(condition)
        } else {
            return Ok(None);
        }))
    }

    fn step_after_dot(&mut self) -> Result<Step> {
        if self.take("*") {
            return Ok(Step::AnyKey);
        }
        if self.take("**") {
            return self.levels().map(Step::Descendants);
        }
        let word = self.take_as(|token| if let Token::Word(word) = token { Some(word.clone()) } else { None });
        let Some(word) = word else { return self.string().map(Step::Key) };
        if !self.take("(") {
            return Ok(Step::Key(word));
        }
        if word.eq_ignore_ascii_case("datetime") {
            if self.take(")") {
                return Ok(Step::Datetime(None));
            }
            let template = self.string()?;
            return self.require(")").map(|()| Step::Datetime(Some(template)));
        }
        let method = Method::ALL.into_iter().find(|method| word.eq_ignore_ascii_case(method.name()));
        let method = method.ok_or_else(|| syntax_error(&format!("there is no method \"{word}\"")))?;
        self.require(")").map(|()| Step::Method(method))
    }

    fn levels(&mut self) -> Result<Levels> {
        if !self.take("{") {
            return Ok(Levels::ALL);
        }
        let first = self.level()?;
        let last = if self.take_word("to") { self.level()? } else { first };
        self.require("}").map(|()| Levels { first, last })
    }

    fn level(&mut self) -> Result<u32> {
        if self.take_word("last") {
            return Ok(Levels::LAST);
        }
        let level = self.take_as(|token| if let Token::Number(it) = token { it.parse::<i32>().ok() } else { None });
        level.map(i32::unsigned_abs).ok_or_else(|| self.unexpected())
    }

    fn subscripts(&mut self) -> Result<Vec<Subscript>> {
        let was_in_subscript = std::mem::replace(&mut self.is_in_subscript, true);
        let mut subscripts = Vec::new();
        while subscripts.is_empty() || self.take(",") {
            let from = expression(self.node(Precedence::Lowest)?)?;
            let to = if self.take_word("to") { Some(expression(self.node(Precedence::Lowest)?)?) } else { None };
            subscripts.push(Subscript { from, to });
        }
        self.is_in_subscript = was_in_subscript;
        Ok(subscripts)
    }
}
