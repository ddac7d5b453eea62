//! Remembers the programs of the expressions in a running loop, and evaluates them without a future or a lookup.
//!
//! The program of an expression depends on the schema, the search path and the time zone. Whatever can change those
//! needs an `Execution`, and so begins a new *generation*. So does the check for interrupts, which a loop makes after a
//! fixed amount of work.
//!
//! A program has no effects. So if anything is unusual here, an error included, the expression is evaluated again in the
//! general way.

use super::expressions::BoundExpression;
use super::{Flow, Interpreter, holds};
use crate::body::datum::{Datum, Scalar};
use crate::body::{Action, Expression, Step, Target};
use crate::expand::variables::{Computation, Expected, Input};
use crate::routine::compiled::StoredType;
use crate::routine::formula::{Inputs, Program, read_input};
use crate::routine::values::needs_no_conversion;
use light::Budget;
use light::value::heap_bytes;
use model::{Result, Value};
use std::mem::discriminant;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// The work between two checks for interrupts. An iteration, a native expression and a byte of an operand count as 1.
const WORK_PER_CHECK: usize = 512;
/// The work of a program that calls a kernel.
const KERNEL_WORK: usize = 32;

#[derive(Default)]
pub(super) struct LoopCache {
    /// By the id of the expression. Empty until the call enters a loop.
    entries: Vec<Entry>,
    generation: AtomicU64,
    frame: Vec<Value>,
    work: usize,
}

#[derive(Clone, Default)]
enum Entry {
    #[default]
    Unknown,
    /// It is not worth another attempt in this call.
    General,
    /// The expression is the name of a variable.
    Variable(usize),
    Program {
        generation: u64,
        bound: Arc<BoundExpression>,
        program: Arc<Program>,
    },
}

impl LoopCache {
    pub fn enter_loop(&mut self, expression_count: usize) {
        self.entries.resize(expression_count, Entry::Unknown);
    }

    pub fn invalidate(&self) {
        // One task runs the call, so the counter is atomic only to be shared.
        self.generation.store(self.generation.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
    }

    /// Notes work of an unknown amount.
    pub fn note_general_work(&mut self) {
        self.work = WORK_PER_CHECK;
    }

    /// Counts an iteration, and returns whether the loop must check for interrupts.
    pub fn is_check_due(&mut self) -> bool {
        self.work = if self.work >= WORK_PER_CHECK { 0 } else { self.work + 1 };
        self.work == 0
    }
}

impl Interpreter<'_> {
    /// Runs an assignment or a jump. Returns None, with nothing done, if it must run in the general way.
    pub(super) fn cached_step(&mut self, action: &Action) -> Result<Option<Flow>> {
        Ok(match action {
            Action::Assign { to, subscripts, value } if subscripts.is_empty() && !self.is_whole_record(to) => {
                let Some(value) = self.cached_value(value) else { return Ok(None) };
                self.assign_scalar(to, value)?;
                Some(Flow::Next)
            }
            Action::Jump { jump, condition } => {
                let is_taken = condition.as_ref().map_or(Some(true), |condition| self.cached_condition(condition));
                is_taken.map(|is_taken| if is_taken { Flow::Jump(*jump) } else { Flow::Next })
            }
            _ => None,
        })
    }

    /// Returns the steps of the branch that an IF takes.
    pub(super) fn cached_choice<'s>(
        &mut self,
        branches: &'s [(Expression, Vec<Step>)],
        otherwise: Option<&'s [Step]>,
    ) -> Option<&'s [Step]> {
        for (condition, steps) in branches {
            if self.cached_condition(condition)? {
                return Some(steps);
            }
        }
        otherwise
    }

    pub(super) fn cached_condition(&mut self, condition: &Expression) -> Option<bool> {
        holds(self.cached_value(condition)?.value).ok()
    }

    fn assign_scalar(&mut self, to: &Target, value: Scalar) -> Result<()> {
        if let (StoredType::Scalar(declared), Datum::Scalar(stored), None) =
            (&self.compiled.types[to.variable], &mut self.variables[to.variable], &to.field)
            && matches!(value.value, Value::Integer(_) | Value::Boolean(_))
            && needs_no_conversion(&value, declared)
        {
            *stored = Scalar { value: value.value, ty: declared.ty };
            return Ok(());
        }
        self.loops.work += KERNEL_WORK + heap_bytes(&value.value);
        self.assign(to, Datum::Scalar(value))
    }

    fn cached_value(&mut self, expression: &Expression) -> Option<Scalar> {
        let current = *self.loops.generation.get_mut();
        let is_stale = match self.loops.entries.get(expression.id)? {
            Entry::General => return None,
            Entry::Variable(at) => return self.variables[*at].as_scalar().cloned(),
            Entry::Program { generation, bound, .. } => *generation != current || !bound.has_fields_of(&self.variables),
            Entry::Unknown => true,
        };
        if is_stale {
            self.loops.entries[expression.id] = self.entry_of(expression, current).unwrap_or(Entry::General);
        }
        let LoopCache { entries, frame, work, .. } = &mut self.loops;
        let Entry::Program { bound, program, .. } = &entries[expression.id] else { return None };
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
            let input = read_input(&bound.reads.inputs[at], &self.variables, program.rules.dialect.time_zone).ok()?;
            if input.ty != program.inputs[at] {
                return None;
            }
            *work += heap_bytes(&input.value);
            frame.push(input.value);
        }
        let value = match &program.native {
            Some(native) => {
                native.expr.evaluate(frame, &Budget::default()).ok().map(|it| program.result(it.into_owned()))
            }
            None => {
                *work += KERNEL_WORK;
                let Entry::Program { program, .. } = &self.loops.entries[expression.id] else { return None };
                self.run_program(program, &self.loops.frame[1..])?.ok()
            }
        };
        self.loops.work += 1;
        self.loops.frame.clear();
        value
    }

    #[cold]
    fn entry_of(&self, expression: &Expression, generation: u64) -> Option<Entry> {
        let (bound, zone) = self.bind(expression, Expected::Any).ok()?;
        let formula = match &bound.tree {
            Computation::Variable(at) => return Some(Entry::Variable(*at)),
            // See `appends`.
            Computation::Scalar(formula) if formula.extended_input().is_none() => formula,
            _ => return None,
        };
        let program = self.program(formula, &Inputs::read(&bound.reads.inputs, &self.variables, zone).ok()?, zone);
        // The second evaluation of a random expression would skew its results.
        (program.steps.is_some() && !program.is_random()).then_some(Entry::Program { generation, bound, program })
    }
}
