//! Users' functions.

use super::SchemaCatalog;
use binder::{ResultShape, RoutineDescription};
use model::Result;
use sqlparser::ast::ObjectName;

#[derive(Default)]
pub struct Routines;

impl SchemaCatalog<'_> {
    pub(super) fn describe_routines(&self, _name: &ObjectName) -> Result<Vec<RoutineDescription>> {
        Ok(Vec::new())
    }

    pub(super) fn shape_of(&self, _routine: usize) -> ResultShape {
        ResultShape::default()
    }
}
