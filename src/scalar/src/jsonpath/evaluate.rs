//! Evaluates the expressions and predicates of a path. `steps` applies the steps that follow them.
//!
//! An expression gives a sequence of items. A predicate is true, false or unknown, which is None here. An error about
//! an item, such as a missing key, makes the predicate around it unknown, and the argument `silent` suppresses it.

use super::items::{IDS_PER_DOCUMENT, Item, ObjectIds};
use super::numbers;
use super::tree::{Head, Node, Operator, Path, Predicate};
use model::array::ELEMENTS_MAX;
use model::jsonb::Jsonb;
use model::{Code, Error, sqlstate};
use postgres::values::Style;
use std::cmp::Ordering;

/// This many bytes of a string or a number that is compared or copied count as one more step.
const BYTES_PER_STEP: usize = 32;
/// The steps of an arithmetic operation on short numbers.
const ARITHMETIC_STEPS: usize = 8;
/// A search for a pattern takes one step for this many pairs of a byte and a state.
const STATE_VISITS_PER_STEP: usize = 64;

const MORE_THAN_ONE_ITEM: &str = "22038";
const NUMBER_NOT_FOUND: &str = "2203B";

/// Why an evaluation has ended early. The errors are boxed to keep the frames of the recursion small.
pub enum Stop {
    /// An error about an item, which can be suppressed.
    Item(Box<Error>),
    Fatal(Box<Error>),
    /// The first item has been found, and no more are wanted.
    Found,
}

pub type Outcome<T> = Result<T, Stop>;

impl Stop {
    pub fn item(state: &str, message: impl Into<String>) -> Self {
        Self::Item(Box::new(Error::precise(Code::WrongType, state, message)))
    }

    pub fn of_arithmetic(error: Error) -> Self {
        let is_about_item = matches!(error.code, Code::DivisionByZero | Code::ValueOutOfRange);
        if is_about_item { Self::Item(Box::new(error)) } else { Self::Fatal(Box::new(error)) }
    }

    fn limit(message: String) -> Self {
        Self::Fatal(Box::new(Error::new(Code::LimitExceeded, message).with_hint("use a simpler path")))
    }
}

/// The sequence that an expression gives. The items from before an error stay in it.
#[derive(Default)]
pub struct Found<'v> {
    pub items: Vec<Item<'v>>,
    /// Whether the first item ends the evaluation with `Stop::Found`.
    wants_only_first: bool,
}

impl<'v> Found<'v> {
    pub fn push(&mut self, item: Item<'v>) -> Outcome<()> {
        if self.wants_only_first {
            return Err(Stop::Found);
        }
        if self.items.len() >= ELEMENTS_MAX {
            return Err(Stop::limit(format!("a part of a JSON path selects more than {ELEMENTS_MAX} items")));
        }
        self.items.push(item);
        Ok(())
    }
}

/// The state that a part of a path inherits from the parts before and around it.
#[derive(Clone, Copy)]
pub struct Scope {
    /// The last index of the array with the innermost subscript.
    pub last: i64,
    /// Whether missing parts are no errors. That is so in lax mode, and after `.**`.
    pub ignores_structure: bool,
    /// Whether errors about items are suppressed.
    pub is_silent: bool,
}

pub struct Evaluation<'v> {
    path: &'v Path,
    document: &'v Jsonb<'v>,
    /// None for the operators, which have no variables.
    variables: Option<&'v Jsonb<'v>>,
    /// The value of every variable that was not passed. Without it, such a variable is an error.
    pub missing_variable: Option<&'v Jsonb<'v>>,
    /// The session, if its time zone may be used to compare dates and times.
    pub session: Option<Style>,
    pub steps_left: usize,
    object_ids: Option<ObjectIds>,
    /// Each pair of `keyvalue` counts as a document.
    document_count: u64,
}

impl<'v> Evaluation<'v> {
    pub fn new(path: &'v Path, document: &'v Jsonb<'v>, variables: Option<&'v Jsonb<'v>>, steps_max: usize) -> Self {
        let document_count = 1 + u64::from(variables.is_some());
        Self {
            path,
            document,
            variables,
            missing_variable: None,
            session: None,
            steps_left: steps_max,
            object_ids: None,
            document_count,
        }
    }

    pub fn is_lax(&self) -> bool {
        self.path.is_lax
    }

    fn outermost_scope(&self, is_silent: bool) -> Scope {
        Scope { last: 0, ignores_structure: self.is_lax(), is_silent }
    }

    /// Returns the items of the path. If it is silent, these are the items before the first error.
    pub fn select(&mut self, is_silent: bool) -> model::Result<Vec<Item<'v>>> {
        let (mut found, path) = (Found::default(), self.path);
        match self.node(&path.root, &Item::Part(self.document), self.outermost_scope(is_silent), &mut found) {
            Err(Stop::Fatal(error)) => Err(*error),
            Err(Stop::Item(error)) if !is_silent => Err(*error),
            _ => Ok(found.items),
        }
    }

    /// Whether the path has an item; None for an error that is suppressed.
    pub fn selects_any(&mut self, is_silent: bool) -> model::Result<Option<bool>> {
        let path = self.path;
        match self.exists(&path.root, &Item::Part(self.document), self.outermost_scope(is_silent)) {
            Ok(exists) => Ok(Some(exists)),
            Err(Stop::Fatal(error)) => Err(*error),
            Err(Stop::Item(error)) if !is_silent => Err(*error),
            Err(_) => Ok(None),
        }
    }

    /// The truth of a path that is a predicate; None if it is unknown, and for an error that is suppressed.
    pub fn matches(&mut self, is_silent: bool) -> model::Result<Option<bool>> {
        let items = self.select(is_silent)?;
        match items.first().filter(|_| items.len() == 1).and_then(Item::value) {
            Some(Jsonb::Boolean(truth)) => Ok(Some(*truth)),
            Some(Jsonb::Null) => Ok(None),
            _ if is_silent => Ok(None),
            _ => Err(Error::precise(Code::WrongType, MORE_THAN_ONE_ITEM, "a JSON path must give a single boolean")),
        }
    }

    /// Counts one step, and more for this many bytes.
    pub fn spend(&mut self, bytes: usize) -> Outcome<()> {
        self.spend_steps(1 + bytes / BYTES_PER_STEP)
    }

    fn spend_steps(&mut self, steps: usize) -> Outcome<()> {
        model::budget::checkpoint();
        let too_long = || Stop::limit("a JSON path takes too many steps".to_owned());
        self.steps_left = self.steps_left.checked_sub(steps).ok_or_else(too_long)?;
        Ok(())
    }

    /// Counts the steps of arithmetic on this many digits.
    pub fn spend_on_digits(&mut self, digits: usize) -> Outcome<()> {
        self.spend_steps((digits / BYTES_PER_STEP).saturating_pow(2).saturating_add(ARITHMETIC_STEPS))
    }

    pub fn object_id(&mut self, object: &Item<'v>) -> u64 {
        if let Item::Pair(pair) = object {
            return pair.own_id;
        }
        let (document, variables) = (self.document, self.variables);
        let ids = self.object_ids.get_or_insert_with(|| {
            let mut ids = ObjectIds::default();
            ids.add(document, 0);
            if let Some(variables) = variables {
                ids.add(variables, IDS_PER_DOCUMENT);
            }
            ids
        });
        object.value().and_then(|value| ids.get(value)).unwrap_or_default()
    }

    pub fn new_object_id(&mut self) -> u64 {
        self.document_count += 1;
        (self.document_count - 1) * IDS_PER_DOCUMENT
    }

    /// Adds the items of a node to `found`. `current` is the item that `@` stands for.
    pub fn node(&mut self, node: &'v Node, current: &Item<'v>, scope: Scope, found: &mut Found<'v>) -> Outcome<()> {
        self.spend(0)?;
        let item = match &node.head {
            Head::Literal(value) => Item::Part(value),
            Head::Variable(name) => self.variable(name)?,
            Head::Root => Item::Part(self.document),
            Head::Current => {
                self.spend(if let Item::Scalar(_) = current { current.scalar_bytes() } else { 0 })?;
                current.clone()
            }
            Head::Last => Item::number(scope.last.to_string()),
            Head::Arithmetic(first, rest) => self.arithmetic(first, rest, current, scope)?,
            Head::Predicate(predicate) => {
                Item::Scalar(self.predicate(predicate, current, scope)?.map_or(Jsonb::Null, Jsonb::Boolean))
            }
            Head::Sign(sign, operand) => {
                // As in PostgreSQL, a mere test for existence skips the items that are not numbers.
                let skips_others = found.wants_only_first && node.steps.is_empty();
                for item in self.operand(operand, current, scope)? {
                    if item.as_number().is_some() || !skips_others {
                        let item = self.signed(*sign, item)?;
                        self.apply_steps(item, &node.steps, current, scope, found)?;
                    }
                }
                return Ok(());
            }
        };
        self.apply_steps(item, &node.steps, current, scope, found)
    }

    fn variable(&mut self, name: &str) -> Outcome<Item<'v>> {
        self.spend(name.len())?;
        let passed = self.variables.and_then(|variables| Item::Part(variables).member(name));
        passed.or(self.missing_variable.map(Item::Part)).ok_or_else(|| {
            let message = format!("the variable \"{name}\" of a JSON path has no value");
            let error = Error::precise(Code::InvalidStatement, sqlstate::UNDEFINED_OBJECT, message);
            Stop::Fatal(Box::new(error.with_hint("pass it in the argument vars of a jsonb_path function")))
        })
    }

    pub fn sequence(&mut self, node: &'v Node, current: &Item<'v>, scope: Scope) -> Outcome<Vec<Item<'v>>> {
        let mut found = Found::default();
        self.node(node, current, scope, &mut found).map(|()| found.items)
    }

    /// Like `sequence`. In lax mode, each array is replaced by its elements.
    fn operand(&mut self, node: &'v Node, current: &Item<'v>, scope: Scope) -> Outcome<Vec<Item<'v>>> {
        let items = self.sequence(node, current, scope)?;
        if !self.is_lax() || !items.iter().any(Item::is_array) {
            return Ok(items);
        }
        let mut found = Found::default();
        for item in items {
            if let Item::Part(Jsonb::Array(elements)) = item {
                self.spend_steps(elements.len())?;
                elements.iter().try_for_each(|element| found.push(Item::Part(element)))?;
            } else {
                found.push(item)?;
            }
        }
        Ok(found.items)
    }

    /// Strict mode goes on after the first item, because a later one may fail.
    fn exists(&mut self, node: &'v Node, current: &Item<'v>, scope: Scope) -> Outcome<bool> {
        let mut found = Found { items: Vec::new(), wants_only_first: self.is_lax() };
        match self.node(node, current, scope, &mut found) {
            Err(Stop::Found) => Ok(true),
            outcome => outcome.map(|()| !found.items.is_empty()),
        }
    }

    fn signed(&mut self, sign: Operator, item: Item<'v>) -> Outcome<Item<'v>> {
        self.spend(item.scalar_bytes())?;
        match item.as_number() {
            Some(number) if sign == Operator::Subtract => Ok(Item::number(numbers::negate(number))),
            Some(_) => Ok(item),
            None => {
                let message = format!("the operand of the sign {} in a JSON path is not a number", sign.sign());
                Err(Stop::item(NUMBER_NOT_FOUND, message))
            }
        }
    }

    fn arithmetic(
        &mut self,
        first: &'v Node,
        rest: &'v [(Operator, Node)],
        current: &Item<'v>,
        scope: Scope,
    ) -> Outcome<Item<'v>> {
        let mut left = self.operand(first, current, scope)?;
        for (operator, right) in rest {
            let right = self.operand(right, current, scope)?;
            let (Some(first), Some(second)) = (single_number(&left), single_number(&right)) else {
                let message = format!("an operand of {} in a JSON path is not a single number", operator.sign());
                return Err(Stop::item(MORE_THAN_ONE_ITEM, message));
            };
            self.spend_on_digits(first.len() + second.len())?;
            left = vec![Item::number(numbers::compute(first, *operator, second).map_err(Stop::of_arithmetic)?)];
        }
        left.pop().ok_or_else(malformed_tree)
    }

    /// Evaluates a node that the parser has accepted as a predicate.
    pub fn condition(&mut self, node: &'v Node, current: &Item<'v>, scope: Scope) -> Outcome<Option<bool>> {
        self.predicate(node.as_predicate().ok_or_else(malformed_tree)?, current, scope)
    }

    fn predicate(&mut self, predicate: &'v Predicate, current: &Item<'v>, scope: Scope) -> Outcome<Option<bool>> {
        match self.predicate_or_error(predicate, current, Scope { is_silent: true, ..scope }) {
            Err(Stop::Item(_)) => Ok(None),
            outcome => outcome,
        }
    }

    fn predicate_or_error(&mut self, it: &'v Predicate, current: &Item<'v>, scope: Scope) -> Outcome<Option<bool>> {
        match it {
            Predicate::Logic(first, rest) => {
                self.spend_steps(rest.len())?;
                let mut truth = self.condition(first, current, scope)?;
                for (operator, right) in rest {
                    let deciding = *operator == Operator::Or;
                    if truth != Some(deciding) {
                        let right = self.condition(right, current, scope)?;
                        truth = if right == Some(!deciding) { truth } else { right };
                    }
                }
                Ok(truth)
            }
            Predicate::Not(operand) => Ok(self.condition(operand, current, scope)?.map(|truth| !truth)),
            Predicate::IsUnknown(operand) => Ok(Some(self.condition(operand, current, scope)?.is_none())),
            Predicate::Exists(operand) => self.exists(operand, current, scope).map(Some),
            Predicate::Test(left, operator, right) => {
                let left = self.operand(left, current, scope)?;
                let right = match operator {
                    Operator::StartsWith => self.sequence(right, current, scope)?,
                    _ => self.operand(right, current, scope)?,
                };
                let pairs = left.iter().flat_map(|left| right.iter().map(move |right| (left, right)));
                any_holds(self.is_lax(), pairs, |(left, right)| {
                    self.spend(left.scalar_bytes() + right.scalar_bytes())?;
                    test(left, *operator, right, self.session.as_ref()).map_err(|error| Stop::Fatal(Box::new(error)))
                })
            }
            Predicate::LikeRegex(subject, pattern) => {
                let subjects = self.operand(subject, current, scope)?;
                any_holds(self.is_lax(), subjects.iter(), |subject| {
                    let Some(text) = subject.as_string() else { return Ok(None) };
                    self.spend_steps(text.len().saturating_mul(pattern.size.states) / STATE_VISITS_PER_STEP)?;
                    Ok(Some(pattern.regex.is_match(text)))
                })
            }
        }
    }
}

fn malformed_tree() -> Stop {
    Stop::Fatal(Box::new(Error::internal("the tree of a JSON path is malformed")))
}

pub fn single_number<'i>(items: &'i [Item<'_>]) -> Option<&'i str> {
    if let [only] = items { only.as_number() } else { None }
}

/// Whether a test holds for any case. If it is unknown for another one, lax mode gives true, and strict mode unknown.
fn any_holds<T>(
    is_lax: bool,
    cases: impl Iterator<Item = T>,
    mut test: impl FnMut(T) -> Outcome<Option<bool>>,
) -> Outcome<Option<bool>> {
    let (deciding, mut result) = (is_lax.then_some(true), Some(false));
    for case in cases {
        let truth = test(case)?;
        if truth == deciding {
            return Ok(truth);
        }
        if truth != Some(false) {
            result = truth;
        }
    }
    Ok(result)
}

/// Only scalars of one type can be compared. Null differs from everything else.
fn test(left: &Item<'_>, operator: Operator, right: &Item<'_>, session: Option<&Style>) -> model::Result<Option<bool>> {
    Ok(match (left, operator, right) {
        (_, Operator::StartsWith, _) => {
            left.as_string().zip(right.as_string()).map(|(it, start)| it.starts_with(start))
        }
        (Item::Datetime(left), _, Item::Datetime(right)) => {
            left.compare(**right, session)?.and_then(|order| holds(operator, order))
        }
        _ => test_values(left, operator, right),
    })
}

fn test_values(left: &Item<'_>, operator: Operator, right: &Item<'_>) -> Option<bool> {
    let order = match (left.value(), right.value()) {
        (Some(Jsonb::Null), Some(Jsonb::Null)) => Ordering::Equal,
        (Some(Jsonb::Null), _) | (_, Some(Jsonb::Null)) => return Some(operator == Operator::NotEqual),
        (Some(Jsonb::Boolean(left)), Some(Jsonb::Boolean(right))) => left.cmp(right),
        (Some(Jsonb::Number(left)), Some(Jsonb::Number(right))) => numbers::compare(left, right),
        (Some(Jsonb::String(left)), Some(Jsonb::String(right))) => left.as_bytes().cmp(right.as_bytes()),
        _ => return None,
    };
    holds(operator, order)
}

fn holds(operator: Operator, order: Ordering) -> Option<bool> {
    Some(match operator {
        Operator::Equal => order.is_eq(),
        Operator::NotEqual => order.is_ne(),
        Operator::Less => order.is_lt(),
        Operator::LessOrEqual => order.is_le(),
        Operator::Greater => order.is_gt(),
        Operator::GreaterOrEqual => order.is_ge(),
        _ => return None,
    })
}
