//! Grouping and aggregate functions. Groups come out in the order in which they first appeared, and as soon as they are
//! known to be complete.

use super::{Consumer, Execution, Flow, Step};
use crate::evaluate::{add_decimals, out_of_range, wrong_operand_error};
use crate::plan::Node;
use crate::relation::{Aggregate, AggregateFunction};
use crate::value::{compare, encode, heap_bytes};
use crate::{Budget, Outcome, Slot};
use foldhash::{HashMap, HashSet};
use model::decimal::DIGITS_MAX;
use model::{Decimal, Value};

/// The fields of `Node::Aggregate`.
#[derive(Clone, Copy)]
pub(super) struct Grouping<'g> {
    pub groups: &'g [Slot],
    pub aggregates: &'g [Aggregate],
    pub presorted: &'g [Slot],
}

/// The groups that are not returned yet.
#[derive(Default)]
struct Groups {
    /// For each group its keys, followed by the state of each aggregate.
    rows: Vec<Value>,
    /// The number of each group, by its encoded keys.
    numbers: HashMap<Vec<u8>, usize>,
    /// The values that each DISTINCT aggregate has seen, by the position of its state.
    seen: HashSet<(usize, Vec<u8>)>,
}

impl<'a> Execution<'a> {
    pub(super) fn aggregate(&mut self, input: &Node, grouping: Grouping<'_>, consumer: Consumer<'_, 'a>) -> Step {
        let Grouping { groups, aggregates, presorted } = grouping;
        let slots: Vec<Slot> = groups.iter().copied().chain(aggregates.iter().map(|one| one.result)).collect();
        let initial = || aggregates.iter().map(|one| one.function.initial());
        let (mut open, mut key) = (Groups::default(), Vec::new());
        if groups.is_empty() {
            open.rows.extend(initial());
            self.run(input, &mut |this| this.accumulate(aggregates, 0, &mut open).map(|()| Flow::Continue))?;
            self.restore(&slots, &mut open.rows);
            return consumer(self);
        }
        let flow = self.run(input, &mut |this| {
            let has_changed =
                |(slot, first): (&Slot, &Value)| presorted.contains(slot) && compare(first, &this.frame[*slot]).is_ne();
            if !presorted.is_empty()
                && groups.iter().zip(&open.rows).any(has_changed)
                && this.emit_groups(&slots, &mut open, consumer)? == Flow::Stop
            {
                return Ok(Flow::Stop);
            }
            key.clear();
            groups.iter().for_each(|slot| encode(&this.frame[*slot], &mut key));
            this.budget.charge(Budget::ROW / 2 + aggregates.len())?;
            this.budget.charge_bytes(key.len())?;
            let group = open.numbers.get(&key).copied().unwrap_or(open.numbers.len());
            if group == open.numbers.len() {
                open.numbers.insert(key.clone(), group);
                // Without aggregates, a group is complete with its first row.
                if aggregates.is_empty() {
                    this.charge_slots(groups)?;
                    return consumer(this);
                }
                this.save(groups, &mut open.rows)?;
                open.rows.extend(initial());
            }
            this.accumulate(aggregates, group * slots.len() + groups.len(), &mut open).map(|()| Flow::Continue)
        })?;
        if flow == Flow::Stop { Ok(flow) } else { self.emit_groups(&slots, &mut open, consumer) }
    }

    /// Adds the current row to the states that begin at `first`.
    fn accumulate(&self, aggregates: &[Aggregate], first: usize, open: &mut Groups) -> Outcome<()> {
        for (at, aggregate) in (first..).zip(aggregates) {
            let value = aggregate.argument.evaluate(&self.frame, self.budget)?;
            self.budget.charge(2)?;
            self.budget.charge_bytes(heap_bytes(&value))?;
            if aggregate.is_distinct {
                let mut bytes = Vec::new();
                encode(&value, &mut bytes);
                self.budget.charge_row(bytes.len())?;
                if !open.seen.insert((at, bytes)) {
                    continue;
                }
            }
            aggregate.function.add(&mut open.rows[at], &value)?;
        }
        Ok(())
    }

    /// Returns the open groups and forgets them. The input may still be running, so its row is put back after each.
    fn emit_groups(&mut self, slots: &[Slot], open: &mut Groups, consumer: Consumer<'_, 'a>) -> Step {
        for row in open.rows.chunks_mut(slots.len()) {
            self.restore(slots, row);
            if consumer(self)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
            slots.iter().zip(row).rev().for_each(|(slot, value)| std::mem::swap(&mut self.frame[*slot], value));
        }
        open.rows.clear();
        open.numbers.clear();
        open.seen.clear();
        Ok(Flow::Continue)
    }
}

impl AggregateFunction {
    pub(super) fn initial(self) -> Value {
        match self {
            Self::Count | Self::SumOfCounts => Value::Integer(0),
            Self::Sum | Self::Min | Self::Max | Self::Concatenate => Value::Null,
        }
    }

    pub(super) fn add(self, state: &mut Value, value: &Value) -> Outcome<()> {
        match (self, &mut *state, value) {
            (_, _, Value::Null) => {}
            (Self::Count, Value::Integer(count), _) => *count += 1,
            (Self::SumOfCounts, Value::Integer(count), Value::Integer(more)) => *count += more,
            (Self::Sum, Value::Null, Value::Integer(integer)) => *state = Value::Decimal(Decimal::from(*integer)),
            (_, Value::Null, first) => *state = first.clone(),
            (Self::Concatenate, Value::Array(all), Value::Array(more)) => all.extend_from_slice(more),
            (Self::Sum, Value::Decimal(sum), Value::Integer(integer)) => sum.unscaled += i128::from(*integer),
            (Self::Sum, Value::Decimal(sum), Value::Decimal(decimal)) => {
                let fits = |sum: &Decimal| sum.unscaled.unsigned_abs() < 10_u128.pow(DIGITS_MAX as u32);
                *sum = add_decimals(*sum, *decimal).filter(fits).ok_or_else(out_of_range)?;
            }
            (Self::Sum, Value::Double(sum), Value::Double(double)) => {
                let are_finite = sum.is_finite() && double.is_finite();
                *sum += double;
                if are_finite && !sum.is_finite() {
                    return Err(out_of_range());
                }
            }
            (Self::Min, least, value) if compare(value, least).is_lt() => *state = value.clone(),
            (Self::Max, greatest, value) if compare(value, greatest).is_gt() => *state = value.clone(),
            (Self::Min | Self::Max, ..) => {}
            _ => return Err(wrong_operand_error()),
        }
        Ok(())
    }
}
