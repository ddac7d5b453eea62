//! The parts of statements about routines whose meaning depends on the schema or on the session.

use model::ColumnType;
use model::routine::{ParameterMode, PlannerAttributes, Volatility};
use sql_syntax::Name;
use sqlparser::ast::DataType;

/// `table.column%TYPE`
#[derive(Clone, Debug, PartialEq)]
pub struct ColumnReference {
    pub table: Name,
    pub column: Name,
}

/// The type of a parameter or a result, as a statement names it.
#[derive(Clone, Debug, PartialEq)]
pub enum WrittenType {
    Named(DataType),
    OfColumn(ColumnReference),
    /// The type of a stored routine's parameter, in a generated statement.
    Known(ColumnType),
}

/// A parameter in a reference to a routine.
#[derive(Clone, Debug, PartialEq)]
pub struct WrittenParameter {
    pub mode: Option<ParameterMode>,
    pub ty: WrittenType,
}

/// The parts of CREATE FUNCTION and CREATE PROCEDURE that are filled in when the statement runs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeferredDefinition {
    /// The types that are those of columns, each with its position among those that `HasTypes::visit_types` visits.
    pub column_types: Vec<(usize, ColumnReference)>,
    pub settings: Vec<SettingChange>,
    /// Whether the body is written with RETURN or BEGIN ATOMIC, so that its names are looked up only once.
    pub binds_names: bool,
}

/// The attributes that CREATE or ALTER gives to a routine. Those that it does not name are None.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RoutineAttributes {
    pub volatility: Option<Volatility>,
    pub is_strict: Option<bool>,
    pub as_owner: Option<bool>,
    pub planner: PlannerAttributes,
    pub settings: Vec<SettingChange>,
}

/// A SET or RESET clause of a routine.
#[derive(Clone, Debug, PartialEq)]
pub enum SettingChange {
    Set { name: String, value: String },
    FromCurrent(String),
    Reset(String),
    ResetAll,
}
