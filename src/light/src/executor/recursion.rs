//! Runs WITH RECURSIVE on the router. Each step joins all rows of the one before, so its lookups are sent together.

use super::{Consumer, Execution, Flow, Step};
use crate::Slot;
use crate::plan::Recursion;
use crate::value::encode;
use foldhash::HashSet;
use model::Error;
use std::rc::Rc;

impl<'a> Execution<'a> {
    pub(super) fn recursion(&mut self, recursion: &Recursion, consumer: Consumer<'_, 'a>) -> Step {
        let (mut seen, mut term) = (HashSet::default(), &recursion.first);
        let (id, enclosing) = (recursion.work_slots.first().copied(), self.exchange()?.work_tables.len());
        loop {
            let mut found = Vec::new();
            let flow = self.run(term, &mut |this| {
                if recursion.is_distinct {
                    let mut key = Vec::new();
                    recursion.slots.iter().for_each(|slot| encode(&this.frame[*slot], &mut key));
                    this.budget.charge_row(key.len())?;
                    if !seen.insert(key) {
                        return Ok(Flow::Continue);
                    }
                }
                this.save(&recursion.slots, &mut found)?;
                consumer(this)
            })?;
            let work_tables = &mut self.exchange()?.work_tables;
            work_tables.truncate(enclosing);
            if flow == Flow::Stop || found.is_empty() {
                return Ok(flow);
            }
            work_tables.extend(id.map(|id| (id, Rc::new(found))));
            term = &recursion.step;
        }
    }

    pub(super) fn work_table(&mut self, slots: &[Slot], consumer: Consumer<'_, 'a>) -> Step {
        let found = self.exchange()?.work_tables.iter().rfind(|(id, _)| slots.first() == Some(id));
        let rows = Rc::clone(&found.ok_or_else(|| Error::internal("a work table is read outside its recursion"))?.1);
        for row in rows.chunks(slots.len()) {
            slots.iter().zip(row).for_each(|(slot, value)| self.frame[*slot] = value.clone());
            self.charge_slots(slots)?;
            if consumer(self)? == Flow::Stop {
                return Ok(Flow::Stop);
            }
        }
        Ok(Flow::Continue)
    }
}
