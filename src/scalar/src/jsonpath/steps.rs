//! Applies the steps of a path to an item: keys, subscripts, wildcards, filters and methods.
//!
//! The search is depth first, so items and errors come in the order of the document. It keeps its own stack of tasks,
//! and so the number of steps and the depth of the document do not add to the recursion.

use super::datetime::{self, Datetime};
use super::evaluate::{Evaluation, Found, Outcome, Scope, Stop, single_number};
use super::items::{Item, Pair};
use super::numbers;
use super::tree::{Levels, Method, Node, Step, Subscript};
use model::jsonb::Jsonb;
use std::ops::Range;
use std::rc::Rc;

const INVALID_SUBSCRIPT: &str = "22033";
const NON_NUMERIC_ITEM: &str = "22036";
const ARRAY_NOT_FOUND: &str = "22039";
const MEMBER_NOT_FOUND: &str = "2203A";
const OBJECT_NOT_FOUND: &str = "2203C";

/// An item, and the steps that remain for it, or for the parts of it that `action` selects.
#[derive(Clone)]
struct Task<'v> {
    item: Item<'v>,
    action: Action<'v>,
    steps: &'v [Step],
    scope: Scope,
}

#[derive(Clone)]
enum Action<'v> {
    /// `may_unwrap`: a step that does not apply to arrays is applied to the elements instead.
    Apply {
        may_unwrap: bool,
    },
    Children {
        positions: Range<usize>,
        may_unwrap: bool,
    },
    /// Selects among the children from this position on, which are on this level, and among their descendants.
    Descendants {
        position: usize,
        level: u32,
        levels: Levels,
    },
    Subscripts(&'v [Subscript]),
    /// Makes pairs of the members from this position on.
    Pairs {
        position: usize,
    },
}

struct Search<'s, 'v> {
    evaluation: &'s mut Evaluation<'v>,
    current: &'s Item<'v>,
    tasks: Vec<Task<'v>>,
}

impl<'v> Evaluation<'v> {
    /// Adds the items that the steps select to `found`.
    pub fn apply_steps(
        &mut self,
        item: Item<'v>,
        steps: &'v [Step],
        current: &Item<'v>,
        scope: Scope,
        found: &mut Found<'v>,
    ) -> Outcome<()> {
        if steps.is_empty() {
            return found.push(item);
        }
        let first = Task { item, action: Action::Apply { may_unwrap: self.is_lax() }, steps, scope };
        let mut search = Search { evaluation: self, current, tasks: vec![first] };
        while let Some(task) = search.tasks.pop() {
            match search.run(task, found) {
                Err(Stop::Item(_)) if scope.is_silent && search.resume_below_item() => {}
                outcome => outcome?,
            }
        }
        Ok(())
    }
}

/// The outcome of a step that does not fit the structure of its item.
fn mismatch(scope: Scope, state: &str, problem: std::fmt::Arguments<'_>) -> Outcome<()> {
    if scope.ignores_structure { Ok(()) } else { Err(Stop::item(state, format!("a strict JSON path {problem}"))) }
}

fn method_error(state: &str, method: Method, wanted: &str) -> Stop {
    Stop::item(state, format!("the method {} of a JSON path applies only to {wanted}", method.name()))
}

impl<'v> Search<'_, 'v> {
    /// As in PostgreSQL, `.**` goes on to the children after a suppressed error about its own item. Returns whether
    /// there is such a step to go on with.
    fn resume_below_item(&mut self) -> bool {
        let has_not_begun = |task: &Task<'_>| {
            matches!(task.action, Action::Descendants { position: 0, level: 1, levels: Levels { first: 0, .. } })
        };
        let found = self.tasks.iter().rposition(has_not_begun);
        self.tasks.truncate(found.map_or(0, |at| at + 1));
        found.is_some()
    }

    /// Schedules another action on the item of a task. The task that is scheduled last runs first.
    fn schedule(&mut self, task: &Task<'v>, action: Action<'v>) {
        self.tasks.push(Task { action, ..task.clone() });
    }

    /// Passes an item to the steps of a task.
    fn pass(&mut self, task: &Task<'v>, item: Item<'v>) {
        let action = Action::Apply { may_unwrap: self.evaluation.is_lax() };
        self.tasks.push(Task { item, action, steps: task.steps, scope: task.scope });
    }

    fn schedule_children(&mut self, task: &Task<'v>, may_unwrap: bool) {
        let positions = 0..task.item.child_count().unwrap_or(0);
        self.schedule(task, Action::Children { positions, may_unwrap });
    }

    fn run(&mut self, task: Task<'v>, found: &mut Found<'v>) -> Outcome<()> {
        self.evaluation.spend(if let Item::Scalar(_) = task.item { task.item.scalar_bytes() } else { 0 })?;
        match task.action.clone() {
            Action::Apply { may_unwrap } => match task.steps.split_first() {
                None => return found.push(task.item),
                Some((step, _)) if may_unwrap && task.item.is_array() && unwraps_arrays(step) => {
                    self.schedule_children(&task, false);
                }
                Some((step, steps)) => return self.step(step, Task { steps, ..task }),
            },
            Action::Children { mut positions, may_unwrap } => {
                if let Some(item) = positions.next().and_then(|at| task.item.child(at)) {
                    self.schedule(&task, Action::Children { positions, may_unwrap });
                    self.tasks.push(Task { item, action: Action::Apply { may_unwrap }, ..task });
                }
            }
            Action::Descendants { position, level, levels } => self.descend(&task, position, level, levels),
            Action::Subscripts([]) => {}
            Action::Subscripts([subscript, rest @ ..]) => {
                self.schedule(&task, Action::Subscripts(rest));
                return self.subscript(&task, subscript);
            }
            Action::Pairs { position } => {
                if let Some((key, value)) = task.item.key(position).zip(task.item.child(position)) {
                    let (owner_id, own_id) = (self.evaluation.object_id(&task.item), self.evaluation.new_object_id());
                    self.schedule(&task, Action::Pairs { position: position + 1 });
                    self.pass(&task, Item::Pair(Rc::new(Pair { owner_id, key, value, own_id })));
                }
            }
        }
        Ok(())
    }

    /// Applies a step to the item of a task that has the steps after it.
    fn step(&mut self, step: &'v Step, mut task: Task<'v>) -> Outcome<()> {
        let (is_lax, scope) = (self.evaluation.is_lax(), task.scope);
        match step {
            Step::Key(key) => {
                self.evaluation.spend(key.len())?;
                match task.item.member(key) {
                    Some(value) => self.pass(&task, value),
                    None => {
                        let kind = task.item.type_name();
                        return mismatch(
                            scope,
                            MEMBER_NOT_FOUND,
                            format_args!("finds no key \"{key}\" in this {kind}"),
                        );
                    }
                }
            }
            Step::AnyKey if task.item.is_object() => self.schedule_children(&task, is_lax),
            Step::AnyKey => return mismatch(scope, OBJECT_NOT_FOUND, format_args!("applies .* only to an object")),
            Step::AnyElement | Step::Elements(_) if !is_lax && !task.item.is_array() => {
                return mismatch(scope, ARRAY_NOT_FOUND, format_args!("applies subscripts only to an array"));
            }
            Step::AnyElement if task.item.is_array() => self.schedule_children(&task, is_lax),
            Step::AnyElement => self.pass(&task, task.item.clone()),
            Step::Elements(subscripts) => {
                task.scope.last = array_length(&task.item) as i64 - 1;
                self.schedule(&task, Action::Subscripts(subscripts));
            }
            Step::Descendants(levels) => {
                task.scope.ignores_structure = true;
                if task.item.child_count().is_some() {
                    self.schedule(&task, Action::Descendants { position: 0, level: 1, levels: *levels });
                }
                if levels.first == 0 {
                    self.pass(&task, task.item.clone());
                }
            }
            Step::Filter(condition) => {
                if self.evaluation.condition(condition, &task.item, scope)? == Some(true) {
                    self.pass(&task, task.item.clone());
                }
            }
            Step::Method(method) => return self.method(*method, &task),
            Step::Datetime(template) => return self.datetime(template.as_deref(), &task),
        }
        Ok(())
    }

    fn descend(&mut self, task: &Task<'v>, position: usize, level: u32, levels: Levels) {
        let Some(child) = task.item.child(position).filter(|_| level <= levels.last) else { return };
        self.schedule(task, Action::Descendants { position: position + 1, level, levels });
        let is_scalar = child.child_count().is_none();
        if !is_scalar {
            let action = Action::Descendants { position: 0, level: level + 1, levels };
            self.tasks.push(Task { item: child.clone(), action, steps: task.steps, scope: task.scope });
        }
        if level >= levels.first || is_scalar && levels.first == Levels::LAST && levels.last == Levels::LAST {
            self.pass(task, child);
        }
    }

    fn subscript(&mut self, task: &Task<'v>, subscript: &'v Subscript) -> Outcome<()> {
        let from = self.index(&subscript.from, task.scope)?;
        let to = subscript.to.as_ref().map_or(Ok(from), |to| self.index(to, task.scope))?;
        let length = array_length(&task.item) as i64;
        if from < 0 || from > to || to >= length {
            mismatch(task.scope, INVALID_SUBSCRIPT, format_args!("has a subscript beyond the bounds of its array"))?;
        }
        let positions = from.max(0) as usize..(to + 1).clamp(0, length) as usize;
        if task.item.is_array() {
            self.schedule(task, Action::Children { positions, may_unwrap: self.evaluation.is_lax() });
        } else if !positions.is_empty() {
            self.pass(task, task.item.clone());
        }
        Ok(())
    }

    fn index(&mut self, node: &'v Node, scope: Scope) -> Outcome<i64> {
        let items = self.evaluation.sequence(node, self.current, scope)?;
        self.evaluation.spend(items.first().map_or(0, Item::scalar_bytes))?;
        let invalid = || Stop::item(INVALID_SUBSCRIPT, "a subscript in a JSON path is not a single INTEGER");
        single_number(&items).and_then(numbers::to_index).map(i64::from).ok_or_else(invalid)
    }

    fn datetime(&mut self, template: Option<&str>, task: &Task<'v>) -> Outcome<()> {
        let no_string = || Stop::item(datetime::INVALID_ARGUMENT, "the method datetime applies only to a string");
        let text = task.item.as_string().ok_or_else(no_string)?;
        self.evaluation.spend(text.len() + template.map_or(0, str::len))?;
        let template = template.map(datetime::parse_template).transpose().map_err(|it| Stop::Fatal(Box::new(it)))?;
        let read = template.map_or_else(|| Datetime::read_iso(text), |template| Datetime::read(text, &template));
        self.pass(task, Item::Datetime(Rc::new(read.map_err(|error| Stop::Item(Box::new(error)))?)));
        Ok(())
    }

    fn method(&mut self, method: Method, task: &Task<'v>) -> Outcome<()> {
        let item = &task.item;
        let result = match method {
            Method::Type => Item::string(item.type_name()),
            Method::Size if item.is_array() || self.evaluation.is_lax() => Item::number(array_length(item).to_string()),
            Method::Size => {
                return mismatch(task.scope, ARRAY_NOT_FOUND, format_args!("applies size only to an array"));
            }
            Method::KeyValue if item.is_object() => {
                self.schedule(task, Action::Pairs { position: 0 });
                return Ok(());
            }
            Method::KeyValue => return Err(method_error(OBJECT_NOT_FOUND, method, "an object")),
            Method::Double => {
                self.evaluation.spend(item.scalar_bytes())?;
                let double = item.as_number().or_else(|| item.as_string()).and_then(numbers::to_double);
                let wanted = "a number or a string that is a finite DOUBLE PRECISION";
                let double = double.ok_or_else(|| method_error(NON_NUMERIC_ITEM, method, wanted))?;
                match item.value() {
                    Some(Jsonb::Number(_)) => item.clone(),
                    _ => Item::number(numbers::from_double(double).map_err(Stop::of_arithmetic)?),
                }
            }
            Method::Abs | Method::Ceiling | Method::Floor => {
                let number = item.as_number().ok_or_else(|| method_error(NON_NUMERIC_ITEM, method, "a number"))?;
                self.evaluation.spend_on_digits(number.len())?;
                Item::number(match method {
                    Method::Abs => number.trim_start_matches('-').to_owned(),
                    _ => numbers::round(number, method == Method::Ceiling).map_err(Stop::of_arithmetic)?,
                })
            }
        };
        self.pass(task, result);
        Ok(())
    }
}

/// Whether lax mode applies a step to the elements of an array, instead of the array.
fn unwraps_arrays(step: &Step) -> bool {
    match step {
        Step::Key(_) | Step::AnyKey | Step::Filter(_) | Step::Datetime(_) => true,
        Step::AnyElement | Step::Elements(_) | Step::Descendants(_) => false,
        Step::Method(method) => !matches!(method, Method::Size | Method::Type),
    }
}

/// In lax mode, any other item is an array of itself.
fn array_length(item: &Item<'_>) -> usize {
    item.child_count().filter(|_| item.is_array()).unwrap_or(1)
}
