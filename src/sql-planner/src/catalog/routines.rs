//! Users' functions and aggregates. The front end describes them.

use super::SchemaCatalog;
use binder::{ResultShape, RoutineBody, RoutineDescription};
use model::Result;
use scalar::Type;
use sql_front::routine::DescribedRoutines;
use sql_syntax::interpreted::Callee;
use sqlparser::ast::{ObjectName, Query};
use std::cell::RefCell;
use std::sync::Arc;

#[derive(Default)]
pub struct Routines {
    described: DescribedRoutines,
    /// Those of the plan so far. Equal calls have one, unless they are volatile.
    callees: RefCell<Vec<Callee>>,
}

impl SchemaCatalog<'_> {
    /// Describes an interpreted call whose node has this type. Also returns a number that only equal calls share.
    pub(crate) fn callee(&self, routine: usize, ty: &Type) -> Result<(Callee, usize)> {
        let mut callee = self.routines.described.callee(routine, ty, self.schema)?;
        let mut known = self.routines.callees.borrow_mut();
        if callee.is_volatile {
            callee.site = Some(known.len());
        } else if let Some(number) = known.iter().position(|it| *it == callee) {
            return Ok((callee, number));
        }
        known.push(callee.clone());
        Ok((callee, known.len() - 1))
    }

    pub(super) fn describe_routines(&self, name: &ObjectName) -> Result<Vec<RoutineDescription>> {
        self.routines.described.named(name, self.schema, self, self.style)
    }

    pub(super) fn body_of(&self, routine: usize) -> Result<Option<Arc<RoutineBody>>> {
        self.routines.described.body(routine, self.schema)
    }

    /// A function is not inlined if it must see the rows that another call in the query writes.
    pub(crate) fn find_writes(&self, query: &Query) -> Result<()> {
        self.routines.described.find_writes(query, self.schema)
    }

    pub(super) fn shape_of(&self, routine: usize) -> ResultShape {
        self.routines.described.shape(routine, self.schema)
    }
}
