//! Remembers the compiled expressions of a running call, and evaluates most of them without a future or a lookup.
//!
//! They depend on the schema, the search path and the session's settings. Whatever can change those needs an
//! `Execution`, and so begins a new *generation*, in which they are compared again. So does the check for interrupts,
//! which is made after a fixed amount of work.

use super::calls::Callee;
use super::expressions::BoundExpression;
use super::trees::Parameters;
use super::{Flow, Interpreter, holds};
use crate::body::datum::{Datum, Scalar};
use crate::body::{Action, Expression, Step, Target};
use crate::expand::variables::{Computation, Expected, Input};
use crate::parse::body::search_path::current_path;
use crate::routine::compiled::StoredType;
use crate::routine::formula::{Inputs, Program, read_input};
use crate::routine::typed_tree::{FUNCTION_WORK, TypedTree};
use crate::routine::values::{keeps_integer, needs_no_conversion};
use light::Budget;
use light::value::heap_bytes;
use model::namespace::SearchPath;
use model::{ColumnType, Result, Value};
use postgres::dialect::Dialect;
use postgres::values::Style;
use std::mem::discriminant;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex};

/// The work between two checks for interrupts. An iteration, an operation on integers and a byte of an operand are 1.
const WORK_PER_CHECK: usize = 2_048;

/// Shared by a call and the callees in its scope. One task runs them all, so the counters are atomic only to be shared.
#[derive(Default)]
pub(super) struct Progress {
    generation: AtomicU64,
    work: AtomicUsize,
}

impl Progress {
    #[inline]
    pub fn generation(&self) -> u64 {
        self.generation.load(Relaxed)
    }

    pub fn begin_generation(&self) {
        self.generation.store(self.generation() + 1, Relaxed);
    }

    #[inline]
    pub fn add_work(&self, work: usize) {
        self.work.store(self.work.load(Relaxed).saturating_add(work), Relaxed);
    }

    pub fn add_unknown_work(&self) {
        self.add_work(WORK_PER_CHECK);
    }

    /// Counts an iteration or a call, and returns whether it must check for interrupts.
    #[inline]
    pub fn is_check_due(&self) -> bool {
        let work = self.work.load(Relaxed);
        self.work.store(if work >= WORK_PER_CHECK { 0 } else { work + 1 }, Relaxed);
        work >= WORK_PER_CHECK
    }
}

/// The state for which the entries were compiled.
#[derive(Default, PartialEq)]
struct Session {
    definitions_version: u64,
    path: Option<SearchPath>,
    dialect: Option<Dialect>,
}

#[derive(Default)]
pub(in crate::exec::routine) struct ExpressionCache {
    pub(super) progress: Arc<Progress>,
    pub(super) callees: Mutex<Vec<Callee>>,
    /// By the id of the expression.
    entries: Vec<Entry>,
    session: Session,
    pub(super) style: Style,
    /// The last generation in which `session` and `style` were read.
    generation: Option<u64>,
    frame: Vec<Value>,
}

#[derive(Clone, Default)]
enum Entry {
    #[default]
    Unknown,
    /// It is not worth another attempt.
    General,
    /// The expression is the name of a variable.
    Variable(usize),
    Tree {
        bound: Arc<BoundExpression>,
        tree: Arc<TypedTree>,
        /// The last generation in which the caller had the privileges for its calls.
        admitted_in: Option<u64>,
    },
    Program {
        bound: Arc<BoundExpression>,
        program: Arc<Program>,
    },
}

impl ExpressionCache {
    pub(super) fn new(progress: Arc<Progress>) -> Self {
        Self {
            progress,
            callees: Mutex::default(),
            entries: Vec::new(),
            session: Session::default(),
            style: Style::default(),
            generation: None,
            frame: Vec::new(),
        }
    }

    #[inline]
    fn is_current(&self) -> bool {
        self.generation == Some(self.progress.generation())
    }
}

impl Interpreter<'_> {
    /// Runs an assignment, a jump or a RETURN. Returns None, with nothing changed, if it must run in the general way.
    pub(super) fn cached_step(&mut self, action: &Action) -> Result<Option<Flow>> {
        match action {
            Action::Assign { to, subscripts, value } if subscripts.is_empty() && !self.is_whole_record(to) => {
                Ok(self.cached_assignment(to, value)?.then_some(Flow::Next))
            }
            Action::Assign { subscripts, value, .. } if !subscripts.is_empty() => {
                subscripts.iter().chain([value]).for_each(|expression| self.prepare(expression));
                Ok(None)
            }
            Action::Jump { jump, condition: None } => Ok(Some(Flow::Jump(*jump))),
            Action::Jump { jump, condition: Some(condition) } => {
                Ok(self.cached_condition(condition)?.map(|holds| if holds { Flow::Jump(*jump) } else { Flow::Next }))
            }
            Action::Return(Some(value)) if self.expected_result() == Expected::Any => {
                self.prepare(value);
                self.returned = self.cached_value(value)?.map(Datum::Scalar);
                Ok(self.returned.is_some().then_some(Flow::Return))
            }
            _ => Ok(None),
        }
    }

    /// Returns the steps of the branch that an IF takes. The conditions that it evaluates have no effects.
    pub(super) fn cached_choice<'s>(
        &mut self,
        branches: &'s [(Expression, Vec<Step>)],
        otherwise: Option<&'s [Step]>,
    ) -> Result<Option<&'s [Step]>> {
        for (condition, steps) in branches {
            match self.cached_condition(condition)? {
                Some(false) => {}
                holds => return Ok(holds.map(|_| &steps[..])),
            }
        }
        Ok(otherwise)
    }

    pub(super) fn cached_condition(&mut self, condition: &Expression) -> Result<Option<bool>> {
        self.prepare(condition);
        if let Some(truth) = self.integer_value(condition, |ty| ty == ColumnType::Boolean) {
            return Ok(Some(truth == 1));
        }
        self.cached_value(condition)?.map(|truth| holds(truth.value)).transpose()
    }

    /// Evaluates the `IntegerTree` of an expression that `prepare` has seen, if it has one with such a type.
    #[inline(always)]
    fn integer_value(&self, expression: &Expression, is_wanted: fn(ColumnType) -> bool) -> Option<i64> {
        let Entry::Tree { bound, tree, .. } = &self.cache.entries[expression.id] else { return None };
        let integers = tree.integers.as_ref().filter(|_| is_wanted(tree.ty))?;
        self.cache.progress.add_work(tree.work);
        integers.value(&bound.reads.inputs, &self.variables)
    }

    fn cached_assignment(&mut self, to: &Target, value: &Expression) -> Result<bool> {
        self.prepare(value);
        if let (StoredType::Scalar(declared), None) = (&self.compiled.types[to.variable], &to.field)
            && let Some(number) = self.integer_value(value, ColumnType::is_integer)
            && keeps_integer(number, declared)
            && let Datum::Scalar(Scalar { value: Value::Integer(stored), .. }) = &mut self.variables[to.variable]
        {
            *stored = number;
            return Ok(true);
        }
        self.general_assignment(to, value)
    }

    #[inline(never)]
    fn general_assignment(&mut self, to: &Target, value: &Expression) -> Result<bool> {
        if let Entry::Tree { bound, tree, .. } = &self.cache.entries[value.id]
            && let Computation::Scalar(formula) = &bound.tree
            && formula.extended_input().is_some()
            && let Some(append) = self.append_of(to, formula, &bound.reads.inputs)
            && !tree.has_calls
            && append.takes(Some(tree.ty))
        {
            let more = self.plain_tree_value(tree, append.parameters(&bound.reads.inputs))?;
            return more.map_or(Ok(false), |more| self.finish_append(to, more).map(|()| true));
        }
        let Some(value) = self.cached_value(value)? else { return Ok(false) };
        if let (StoredType::Scalar(declared), Datum::Scalar(stored), None) =
            (&self.compiled.types[to.variable], &mut self.variables[to.variable], &to.field)
            && matches!(value.value, Value::Integer(_) | Value::Boolean(_))
            && needs_no_conversion(&value, declared)
        {
            stored.value = value.value;
            return Ok(true);
        }
        self.cache.progress.add_work(FUNCTION_WORK + heap_bytes(&value.value));
        self.assign(to, Datum::Scalar(value)).map(|()| true)
    }

    /// Evaluates an expression that `prepare` has seen. Returns None if it has calls, or is not cached.
    #[inline(always)]
    fn cached_value(&mut self, expression: &Expression) -> Result<Option<Scalar>> {
        match &self.cache.entries[expression.id] {
            Entry::Tree { bound, tree, .. } if !tree.has_calls => {
                self.plain_tree_value(tree, Parameters::new(&bound.reads.inputs))
            }
            Entry::Variable(at) => Ok(self.variables[*at].as_scalar().cloned()),
            Entry::Program { .. } => Ok(self.program_value(expression.id)),
            _ => Ok(None),
        }
    }

    /// A program has no effects. So if anything is unusual, an error included, it is left to the general way.
    fn program_value(&mut self, id: usize) -> Option<Scalar> {
        let ExpressionCache { entries, frame, progress, style, .. } = &mut *self.cache;
        let Entry::Program { bound, program } = &entries[id] else { return None };
        frame.clear();
        frame.push(Value::Null);
        for slot in 0..program.native.as_ref().map_or(program.inputs.len(), |native| native.inputs.len()) {
            let at = program.native.as_ref().map_or(slot, |native| native.inputs[slot]);
            if let Input::Variable(variable) = bound.reads.inputs[at]
                && let Datum::Scalar(Scalar { value: Value::Integer(number), ty }) = &self.variables[variable]
                && discriminant(ty) == discriminant(&program.inputs[at])
            {
                frame.push(Value::Integer(*number));
                continue;
            }
            let input = read_input(&bound.reads.inputs[at], &self.variables, style).ok()?;
            if input.ty != program.inputs[at] {
                return None;
            }
            progress.add_work(1 + heap_bytes(&input.value));
            frame.push(input.value);
        }
        let value = match &program.native {
            Some(native) => {
                native.expr.evaluate(frame, &Budget::default()).ok().map(|it| program.result(it.into_owned()))
            }
            None => {
                progress.add_work(FUNCTION_WORK);
                let Entry::Program { program, .. } = &self.cache.entries[id] else { return None };
                self.run_program(program, &self.cache.frame[1..])?.ok()
            }
        };
        self.cache.progress.add_work(1);
        self.cache.frame.clear();
        value
    }

    /// Returns the tree of an expression, if `prepare` has found it and checked its privileges in this generation.
    pub(super) fn cached_tree(&self, expression: &Expression) -> Option<(&BoundExpression, &TypedTree)> {
        let Entry::Tree { bound, tree, admitted_in } = self.cache.entries.get(expression.id)? else { return None };
        let is_admitted = tree.needs.is_empty() || *admitted_in == self.cache.generation;
        (self.cache.is_current() && is_admitted && bound.has_fields_of(&self.variables)).then_some((bound, tree))
    }

    /// The session's settings, which a statement of the body may change.
    pub(super) fn style(&self) -> Style {
        if self.cache.is_current() {
            return Style { now_us: Some(self.now_us), ..self.cache.style };
        }
        Style { now_us: Some(self.now_us), ..self.schema().style() }
    }

    /// Brings the entry of an expression up to date.
    #[inline(always)]
    fn prepare(&mut self, expression: &Expression) {
        if !self.cache.is_current() {
            self.compare_session();
        }
        self.cache.style.now_us = Some(self.now_us);
        let is_ready = match &self.cache.entries[expression.id] {
            Entry::Tree { tree, admitted_in, .. }
                if !tree.needs.is_empty() && *admitted_in != self.cache.generation =>
            {
                false
            }
            Entry::Tree { bound, .. } | Entry::Program { bound, .. } => bound.has_fields_of(&self.variables),
            Entry::General | Entry::Variable(_) => true,
            Entry::Unknown => false,
        };
        if !is_ready {
            self.cache.entries[expression.id] = self.entry_of(expression).unwrap_or(Entry::General);
        }
    }

    #[cold]
    fn compare_session(&mut self) {
        let (schema, body) = (self.schema(), &self.compiled.body);
        let (path, dialect) = (current_path(body, &*schema), schema.dialect());
        let session = Session { definitions_version: schema.definitions_version(), path, dialect };
        self.cache.style = self.style();
        if session != self.cache.session {
            self.cache.entries.clear();
        }
        self.cache.entries.resize(body.fragment_count, Entry::Unknown);
        (self.cache.session, self.cache.generation) = (session, Some(self.cache.progress.generation()));
    }

    /// An error is left to the general way.
    #[cold]
    fn entry_of(&self, expression: &Expression) -> Option<Entry> {
        let (bound, style) = (self.bind(expression, Expected::Any).ok()?, self.style());
        let formula = match &bound.tree {
            Computation::Variable(at) => return Some(Entry::Variable(*at)),
            Computation::Scalar(formula) => formula,
            _ => return None,
        };
        if let Some(tree) = self.tree_of(formula, &bound.reads.inputs, &style) {
            self.admit(&tree).ok()?;
            return Some(Entry::Tree { bound, tree, admitted_in: self.cache.generation });
        }
        // See `appends` and `run_program`.
        if formula.extended_input().is_some() || self.has_own_formats() {
            return None;
        }
        let inputs = Inputs::read(&bound.reads.inputs, &self.variables, &style).ok()?;
        let program = self.program(formula, &inputs);
        // The second evaluation of a random expression would skew its results.
        (program.steps.is_some() && !program.is_random()).then_some(Entry::Program { bound, program })
    }
}
