//! Tests of the rules, one file for each subject.

mod deploy;
mod digest;
mod set_statement;
mod steps;
mod text;
mod undo;

use crate::statements::split;
use crate::steps::{MigrationStep, SchemaChanges, parse_steps};

fn steps_of(script: &str) -> Vec<MigrationStep> {
    sql::expression::register_planner();
    parse_steps(split(script, 1), SchemaChanges::Joined).unwrap()
}
