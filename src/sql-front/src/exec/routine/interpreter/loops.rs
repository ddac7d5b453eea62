//! Runs loops. They check the statement's deadline, so that an endless loop ends with it.

use super::{Flow, Interpreter};
use crate::body::datum::{Datum, RowType, Scalar};
use crate::body::{Expression, IntegerRange, Jump, Loop, LoopKind, Open, Source, Target};
use crate::routine::values::{null_row, read_row};
use model::msgpack::Reader;
use model::{Code, ColumnType, Error, Result, Value, sqlstate};
use sql_cluster::result::RowSet;

/// The end of a loop, and whether its steps have run at all.
struct Outcome {
    flow: Flow,
    has_iterated: bool,
}

impl Outcome {
    fn left(flow: Flow) -> Self {
        Self { flow, has_iterated: true }
    }

    fn exhausted(has_iterated: bool) -> Self {
        Self { flow: Flow::Next, has_iterated }
    }
}

fn dimensions_of(value: &Value) -> usize {
    match value {
        Value::Array(items) => items.first().map_or(0, |first| 1 + dimensions_of(first)),
        _ => 0,
    }
}

/// Collects the parts of an array that are `depth` levels below it.
fn collect_parts(value: Value, depth: usize, parts: &mut Vec<Value>) {
    match value {
        Value::Array(items) if depth > 0 => items.into_iter().for_each(|item| collect_parts(item, depth - 1, parts)),
        part => parts.push(part),
    }
}

impl Interpreter<'_> {
    pub(super) async fn run_loop(&mut self, looped: &Loop) -> Result<Flow> {
        let outcome = match &looped.kind {
            LoopKind::While(condition) => return self.while_loop(looped, condition.as_ref()).await,
            LoopKind::Integers(range) => self.integer_loop(looped, range).await?,
            LoopKind::Rows { targets, source } => self.query_loop(looped, targets, source).await?,
            LoopKind::Cursor { record, open } => self.cursor_loop(looped, *record, open).await?,
            LoopKind::Elements { targets, slice, array } => self.array_loop(looped, targets, *slice, array).await?,
        };
        self.set_found(outcome.has_iterated);
        Ok(outcome.flow)
    }

    /// Runs the steps of a loop once. Returns None if the loop goes on, and otherwise what follows it.
    async fn iterate(&mut self, looped: &Loop) -> Result<Option<Flow>> {
        if self.cache.progress.is_check_due() {
            Box::pin(self.check_interrupts()).await?;
        }
        // Most iterations of a short loop need no future, which would take longer to build than they run.
        let (mut flow, mut rest, own_place) = (Flow::Next, &looped.steps[..], self.frame.place);
        while let (Flow::Next, [step, later @ ..]) = (flow, rest) {
            self.frame.place = step.place;
            (flow, rest) = match self.cached_step(&step.action)? {
                Some(flow) => (flow, later),
                None => (Box::pin(self.steps(rest)).await?, &[][..]),
            };
        }
        self.frame.place = own_place;
        Ok(match flow {
            Flow::Next => None,
            Flow::Jump(Jump::Continue(label)) if label == looped.label => None,
            Flow::Jump(Jump::Exit(label)) if label == looped.label => Some(Flow::Next),
            outer => Some(outer),
        })
    }

    async fn while_loop(&mut self, looped: &Loop, condition: Option<&Expression>) -> Result<Flow> {
        loop {
            if let Some(condition) = condition {
                let goes_on = match self.cached_condition(condition)? {
                    Some(holds) => holds,
                    None => self.condition(condition).await?,
                };
                if !goes_on {
                    return Ok(Flow::Next);
                }
            }
            if let Some(flow) = self.iterate(looped).await? {
                return Ok(flow);
            }
        }
    }

    async fn integer_loop(&mut self, looped: &Loop, range: &IntegerRange) -> Result<Outcome> {
        let first = self.integer(&range.first, "the first bound of FOR").await?;
        let last = self.integer(&range.last, "the second bound of FOR").await?;
        let step = match &range.step {
            Some(step) => self.integer(step, "the step of FOR").await?,
            None => 1,
        };
        if step <= 0 {
            let message = "the step of FOR must be greater than zero";
            return Err(Error::precise(Code::Procedure, sqlstate::INVALID_PARAMETER_VALUE, message));
        }
        // The bounds have 32 bits, so the counter cannot overflow.
        let (mut counter, sign) = (first, if range.is_reverse { -1 } else { 1 });
        while (last - counter) * sign >= 0 {
            match &mut self.variables[range.variable] {
                Datum::Scalar(Scalar { value: Value::Integer(number), .. }) => *number = counter,
                unset => *unset = Datum::Scalar(Scalar::new(Value::Integer(counter), ColumnType::Integer)),
            }
            if let Some(flow) = self.iterate(looped).await? {
                return Ok(Outcome::left(flow));
            }
            counter += step * sign;
        }
        Ok(Outcome::exhausted(counter != first))
    }

    async fn query_loop(&mut self, looped: &Loop, targets: &[Target], source: &Source) -> Result<Outcome> {
        let (ty, set) = self.rows_of(source, self.takes_row_type(targets)).await?;
        self.memory.grow(set.rows.len())?;
        let outcome = self.iterate_rows(looped, targets, &set, &ty).await;
        self.memory.shrink(set.rows.len());
        outcome
    }

    async fn iterate_rows(&mut self, looped: &Loop, targets: &[Target], set: &RowSet, ty: &RowType) -> Result<Outcome> {
        let mut reader = Reader::new(&set.rows);
        if set.count == 0 {
            self.assign_row(targets, null_row(ty))?;
        }
        for _ in 0..set.count {
            self.assign_row(targets, read_row(&mut reader, ty)?)?;
            if let Some(flow) = self.iterate(looped).await? {
                return Ok(Outcome::left(flow));
            }
        }
        Ok(Outcome::exhausted(set.count > 0))
    }

    async fn cursor_loop(&mut self, looped: &Loop, record: usize, open: &Open) -> Result<Outcome> {
        let name = self.variables[open.cursor].clone();
        let id = self.open(open).await?;
        self.cursors.pin(id);
        let outcome = self.iterate_cursor(looped, record, id).await;
        self.remove_cursor(id);
        // A variable that was NULL does not keep the name that OPEN has generated.
        if name.is_null() {
            self.store(open.cursor, name)?;
        }
        outcome
    }

    async fn iterate_cursor(&mut self, looped: &Loop, record: usize, id: u64) -> Result<Outcome> {
        let mut has_iterated = false;
        while let Some(row) = self.cursors.next_row(id)? {
            self.assign_row(&[Target::whole(record)], row)?;
            if let Some(flow) = self.iterate(looped).await? {
                return Ok(Outcome::left(flow));
            }
            has_iterated = true;
        }
        Ok(Outcome::exhausted(has_iterated))
    }

    async fn array_loop(
        &mut self,
        looped: &Loop,
        targets: &[Target],
        slice: usize,
        array: &Expression,
    ) -> Result<Outcome> {
        let invalid = |state: &str, message: &str| Err(Error::precise(Code::Procedure, state, message));
        let Scalar { value, ty } = self.scalar(array).await?;
        let (dimensions, bytes) = (dimensions_of(&value), light::value::heap_bytes(&value));
        let target = match (&value, targets) {
            (Value::Null, _) => return invalid(sqlstate::NULL_VALUE_NOT_ALLOWED, "the array of FOREACH is NULL"),
            (Value::Array(_), _) if slice > dimensions => {
                return invalid(sqlstate::ARRAY_SUBSCRIPT_ERROR, "SLICE exceeds the dimensions of the array");
            }
            (Value::Array(_), [target]) if !self.is_whole_record(target) => target,
            _ => return invalid(sqlstate::DATATYPE_MISMATCH, "FOREACH takes an array, and one scalar variable"),
        };
        if self.scalar_type(target)?.ty.element().is_some() != (slice > 0) {
            return invalid(sqlstate::DATATYPE_MISMATCH, "the variable of FOREACH is an array exactly with SLICE");
        }
        let mut parts = Vec::new();
        collect_parts(value, dimensions.max(1) - slice, &mut parts);
        self.memory.grow(bytes)?;
        let outcome = self.iterate_parts(looped, target, parts, if slice > 0 { ty } else { ty.scalar() }).await;
        self.memory.shrink(bytes);
        outcome
    }

    async fn iterate_parts(
        &mut self,
        looped: &Loop,
        target: &Target,
        parts: Vec<Value>,
        ty: ColumnType,
    ) -> Result<Outcome> {
        let has_parts = !parts.is_empty();
        for part in parts {
            self.assign(target, Datum::Scalar(Scalar::new(part, ty)))?;
            if let Some(flow) = self.iterate(looped).await? {
                return Ok(Outcome::left(flow));
            }
        }
        Ok(Outcome::exhausted(has_parts))
    }
}
