//! Procedures and functions that SQL calls by name.

use crate::access::RequiredRights;
use crate::aggregate::Aggregate;
use crate::error::{Code, Error, Result};
use crate::format::Format;
use crate::rules::SqlRules;
use crate::sqlstate;
use crate::types::ColumnType;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::fmt;

pub const PARAMETERS_MAX: usize = 100;
/// The maximum size of a routine's body.
pub const BODY_BYTES_MAX: usize = 256 << 10;
/// The maximum depth of nested procedure calls.
pub const CALL_DEPTH_MAX: usize = 16;
/// The maximum depth of interpreted routines that run within one another, including those of triggers.
pub const NESTING_DEPTH_MAX: usize = 32;

/// A routine's id. Never reused.
pub type RoutineId = u32;

/// A procedure, a function or an aggregate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Routine {
    /// The routine's id, which the catalog assigns, as it does `version`.
    pub id: RoutineId,
    /// The unique name by which the catalog knows the routine. SQL calls it by [`Routine::sql_name`].
    pub name: String,
    /// The name in SQL, if another routine had it first. Since format 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overloads: Option<String>,
    /// The cluster's format when the routine got its name, which the catalog records from format 12 on. It tells
    /// whether a built-in function of that name may have come later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub named_in_format: Option<Format>,
    pub kind: RoutineKind,
    pub language: Language,
    pub parameters: Vec<Parameter>,
    pub returns: Returns,
    /// Like `Parameter::declared`, for the types in `returns`; empty if none has one. Since format 27.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declared_results: Vec<Option<SignatureType>>,
    pub body: String,
    /// How the body of an SQL routine was written; None if it was not recorded. Since format 18.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_form: Option<BodyForm>,
    /// ON TABLE: the master on which a Lua procedure runs; None to run it where it was called.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<OnTableClause>,
    /// SECURITY DEFINER: the routine runs with its owner's privileges.
    pub as_owner: bool,
    /// STRICT: the function returns NULL, or no rows, if an argument is NULL. Since format 11.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_strict: bool,
    /// None for a routine that was stored before format 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub volatility: Option<Volatility>,
    /// The run-time parameters of SET clauses, with the values that they have during a call. Since format 13.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub settings: Vec<(String, String)>,
    /// Since format 28.
    #[serde(default, skip_serializing_if = "PlannerAttributes::is_empty")]
    pub planner: PlannerAttributes,
    /// Whether a function is run for each call instead of being inlined. Since format 13.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_interpreted: bool,
    /// The privileges that the defaults and an inlined query require. Those of any other body are checked when it runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<RequiredRights>,
    /// The definition of a routine of the kind `Aggregate`, which has no body. Since format 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aggregate: Option<Box<Aggregate>>,
    /// The catalog's names of the functions of an aggregate, or of those that the defaults call. They cannot be dropped
    /// before this routine. Since format 14.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// The rules under which the body was written. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<SqlRules>,
    /// The catalog version that last changed this definition.
    pub version: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BodyForm {
    /// A string, whose names and literals get their meanings in each call.
    Quoted,
    /// RETURN or BEGIN ATOMIC, whose names and literals keep the meanings that they had at its creation.
    Standard,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineKind {
    /// Invoked with CALL.
    Procedure,
    /// Used in queries, or by triggers.
    Function,
    /// Used in queries, for groups of rows. Since format 14.
    Aggregate,
}

/// The promise of a function about its effects and the stability of its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Volatility {
    Immutable,
    Stable,
    Volatile,
}

/// The attributes of a function that inform PostgreSQL's planner. They are kept for the catalog and for dumps, and change
/// no plan here. Each is None unless it was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct PlannerAttributes {
    pub parallel: Option<ParallelSafety>,
    /// Any owner can set it, so it proves nothing about the function.
    pub is_leakproof: Option<bool>,
    pub cost: Option<f32>,
    pub rows: Option<f32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParallelSafety {
    Unsafe,
    Restricted,
    Safe,
}

impl PlannerAttributes {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Takes from `earlier` the attributes that these lack.
    pub fn or(self, earlier: Self) -> Self {
        Self {
            parallel: self.parallel.or(earlier.parallel),
            is_leakproof: self.is_leakproof.or(earlier.is_leakproof),
            cost: self.cost.or(earlier.cost),
            rows: self.rows.or(earlier.rows),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Returns {
    /// A procedure without RETURNS TABLE, or a function that RETURNS void.
    Nothing,
    Value(ColumnType),
    /// RETURNS TABLE
    Rows(Vec<(String, ColumnType)>),
    /// RETURNS SETOF a type that is not a row. Since format 13, as are the following.
    Values(ColumnType),
    /// The row of the output parameters. Without any, the caller defines the columns.
    Record {
        is_set: bool,
    },
    /// The row type of a table, as it is at the time of the call.
    RowOf {
        relation: String,
        is_set: bool,
    },
    Trigger,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Language {
    Sql,
    Plpgsql,
    /// Unrestricted Lua: only `admin` may own such a routine.
    Lua,
}

/// The ON TABLE clause: selects the master that owns the rows with a given sharding key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OnTableClause {
    pub table: String,
    /// The parameters whose values form the key, in key order.
    pub parameters: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Parameter {
    /// A parameter without a name is stored under its placeholder, such as `$1`.
    pub name: String,
    pub ty: ColumnType,
    /// The value used when a call omits the argument. See also `Routine::has_exact_defaults`.
    pub default: Option<Value>,
    /// The SQL text of a default that is computed for each call, in place of `default`. Since format 13.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_expression: Option<String>,
    #[serde(default, skip_serializing_if = "ParameterMode::is_in")]
    pub mode: ParameterMode,
    /// The table whose row type it has. `ty` is then TEXT: a row is passed in the form `(1,"a b",)`. Since format 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub row_type: Option<String>,
    /// The type in the definition, if `ty` only holds its values. Since format 27.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub declared: Option<SignatureType>,
}

/// A type of a parameter or a result that is no `ColumnType`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SignatureType {
    /// By its stored name. Its constraints are looked up in each call.
    Domain(String),
    /// A type of PostgreSQL's catalog, such as `name[]` or `regclass`. An OID is held as a BIGINT.
    Catalog(String),
}

impl SignatureType {
    pub fn name(&self) -> &str {
        match self {
            Self::Domain(name) | Self::Catalog(name) => name,
        }
    }
}

/// The direction of a parameter. All but `In` need format 13.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ParameterMode {
    #[default]
    In,
    Out,
    InOut,
    /// The last input, an array that collects the remaining arguments.
    Variadic,
}

impl Parameter {
    pub fn is_named(&self) -> bool {
        self.name.strip_prefix('$').is_none_or(|number| number.parse::<usize>().is_err())
    }

    pub fn has_default(&self) -> bool {
        self.default.is_some() || self.default_expression.is_some()
    }

    /// The name of its type, unless that is the name of `ty`.
    pub fn own_type_name(&self) -> Option<&str> {
        self.row_type.as_deref().or(self.declared.as_ref().map(SignatureType::name))
    }
}

/// The name of a type in a signature. Lengths and scales do not tell overloads apart, and VARCHAR counts as TEXT.
pub fn signature_type(ty: ColumnType) -> String {
    let name = match ty.scalar() {
        ColumnType::Decimal { .. } | ColumnType::Numeric { .. } => "numeric".to_owned(),
        ColumnType::Char { .. } => "char".to_owned(),
        ColumnType::Varchar { .. } => "text".to_owned(),
        ColumnType::Unsigned => "bigint".to_owned(),
        ColumnType::Double => "double precision".to_owned(),
        other => other.to_string(),
    };
    if ty.element().is_some() { name + "[]" } else { name }
}

impl ParameterMode {
    pub fn keyword(self) -> &'static str {
        match self {
            Self::In => "IN",
            Self::Out => "OUT",
            Self::InOut => "INOUT",
            Self::Variadic => "VARIADIC",
        }
    }

    fn is_in(&self) -> bool {
        *self == Self::In
    }

    pub fn is_input(self) -> bool {
        self != Self::Out
    }

    pub fn is_output(self) -> bool {
        matches!(self, Self::Out | Self::InOut)
    }
}

impl Returns {
    /// Whether a call gives any number of rows, rather than exactly one.
    pub fn is_set(&self) -> bool {
        match self {
            Self::Rows(_) | Self::Values(_) => true,
            Self::Record { is_set } | Self::RowOf { is_set, .. } => *is_set,
            Self::Nothing | Self::Value(_) | Self::Trigger => false,
        }
    }
}

impl fmt::Display for RoutineKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            RoutineKind::Procedure => "procedure",
            RoutineKind::Function => "function",
            RoutineKind::Aggregate => "aggregate",
        })
    }
}

impl Language {
    pub fn name(self) -> &'static str {
        match self {
            Language::Sql => "sql",
            Language::Plpgsql => "plpgsql",
            Language::Lua => "lua",
        }
    }

    /// Parses a language name, ignoring case.
    pub fn from_name(name: &str) -> Option<Language> {
        [Language::Sql, Language::Plpgsql, Language::Lua]
            .into_iter()
            .find(|language| language.name().eq_ignore_ascii_case(name))
    }
}

impl Routine {
    /// Whether the lengths and scales in its signature change no value, as in PostgreSQL: even a CHAR has the spaces at
    /// its end that it was given, and no others. Procedures in Lua or with RETURNS TABLE exist only here.
    pub fn ignores_modifiers(&self) -> bool {
        let is_standard =
            self.kind == RoutineKind::Function || self.language != Language::Lua && self.returns == Returns::Nothing;
        is_standard && self.rules.is_some_and(SqlRules::has_wide_numbers)
    }

    /// Whether a constant default of a NUMERIC has its own digits, and not those of `Parameter::ty`.
    pub fn has_exact_defaults(&self) -> bool {
        self.rules.is_some_and(SqlRules::has_wide_numbers)
    }

    /// The name by which SQL calls the routine, and which overloaded routines share.
    pub fn sql_name(&self) -> &str {
        self.overloads.as_deref().unwrap_or(&self.name)
    }

    /// The parameters that take their values from the caller.
    pub fn inputs(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().filter(|parameter| parameter.mode.is_input())
    }

    /// The parameters whose last values are the result.
    pub fn outputs(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().filter(|parameter| parameter.mode.is_output())
    }

    /// The names and types of the columns that the output parameters form.
    pub fn output_columns(&self) -> Vec<(String, ColumnType)> {
        let column = |(at, output): (usize, &Parameter)| {
            (if output.is_named() { output.name.clone() } else { format!("column{}", at + 1) }, output.ty)
        };
        self.outputs().enumerate().map(column).collect()
    }

    /// The columns of RETURNS TABLE; none for any other result.
    pub fn table_columns(&self) -> &[(String, ColumnType)] {
        if let Returns::Rows(columns) = &self.returns { columns } else { &[] }
    }

    /// The table whose row type the function returns.
    pub fn row_type_table(&self) -> Option<&str> {
        if let Returns::RowOf { relation, .. } = &self.returns { Some(relation.as_str()) } else { None }
    }

    pub fn has_row_outputs(&self) -> bool {
        self.outputs().any(|output| output.row_type.is_some())
    }

    pub fn has_row_parameters(&self) -> bool {
        self.parameters.iter().any(|parameter| parameter.row_type.is_some())
    }

    /// The tables whose row types the parameters and the result have.
    pub fn row_types(&self) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter_map(|parameter| parameter.row_type.as_deref()).chain(self.row_type_table())
    }

    /// The types of the inputs, which differ between the routines of one name.
    pub fn input_types(&self) -> Vec<String> {
        self.inputs().map(|it| it.own_type_name().map_or_else(|| signature_type(it.ty), str::to_owned)).collect()
    }

    /// The types of the parameters and the result that are no `ColumnType`.
    pub fn declared_types(&self) -> impl Iterator<Item = &SignatureType> {
        self.parameters.iter().map(|parameter| &parameter.declared).chain(&self.declared_results).flatten()
    }

    /// Records such a type. Those of the result follow those of the parameters.
    pub fn declare_type(&mut self, position: usize, ty: SignatureType) {
        match position.checked_sub(self.parameters.len()) {
            None => self.parameters[position].declared = Some(ty),
            Some(column) => {
                self.declared_results.resize(self.declared_results.len().max(column + 1), None);
                self.declared_results[column] = Some(ty);
            }
        }
    }

    /// Such a type of a column of the result. The columns of an output that is a row are not counted.
    pub fn declared_result(&self, column: usize) -> Option<&SignatureType> {
        match self.returns {
            Returns::Record { .. } | Returns::Nothing => self.outputs().nth(column)?.declared.as_ref(),
            _ => self.declared_results.get(column)?.as_ref(),
        }
    }

    pub fn uses_domain(&self, name: &str) -> bool {
        self.declared_types().any(|ty| matches!(ty, SignatureType::Domain(used) if used == name))
    }

    pub fn rename_domain(&mut self, from: &str, to: &str) {
        let types = self.parameters.iter_mut().map(|it| &mut it.declared).chain(&mut self.declared_results).flatten();
        for ty in types.filter(|ty| matches!(ty, SignatureType::Domain(used) if used == from)) {
            *ty = SignatureType::Domain(to.to_owned());
        }
    }

    /// The name and the input types, such as `fee(integer, text)`.
    pub fn signature(&self) -> String {
        format!("{}({})", self.sql_name(), self.input_types().join(", "))
    }

    /// Whether the routine may change rows, as far as its declaration tells.
    pub fn is_volatile(&self) -> bool {
        self.volatility.is_none_or(|volatility| volatility == Volatility::Volatile)
    }

    /// The size of the body, or of the initial state of an aggregate.
    pub fn definition_bytes(&self) -> usize {
        self.body.len() + self.aggregate.as_ref().and_then(|it| it.initial.as_ref()).map_or(0, String::len)
    }

    /// Whether builds before format 13 cannot read or call the routine.
    pub fn needs_format_13(&self) -> bool {
        self.is_interpreted
            || self.overloads.is_some()
            || !self.settings.is_empty()
            || self.parameters.iter().any(|parameter| !parameter.mode.is_in() || parameter.default_expression.is_some())
            || self.inputs().any(|input| self.table_columns().iter().any(|(name, _)| *name == input.name))
            || !matches!(self.returns, Returns::Nothing | Returns::Value(_) | Returns::Rows(_))
    }

    /// Checks the definition by itself, without the catalog. Errors: `InvalidStatement`, `LimitExceeded`,
    /// `Unsupported`.
    pub fn validate(&self) -> Result<()> {
        let limit = |message: String| Err(Error::new(Code::LimitExceeded, message));
        if self.parameters.len() > PARAMETERS_MAX {
            return limit(format!("a {} has at most {PARAMETERS_MAX} parameters", self.kind));
        }
        if self.table_columns().len() > crate::table::COLUMNS_MAX {
            return limit(format!("a {} returns at most {} columns", self.kind, crate::table::COLUMNS_MAX));
        }
        if self.definition_bytes() > BODY_BYTES_MAX {
            return limit(format!("the body of a {} has at most {} KiB", self.kind, BODY_BYTES_MAX >> 10));
        }
        self.validate_names()?;
        self.validate_modes()?;
        self.validate_result()?;
        self.validate_declared_types()?;
        if let Some(place) = &self.place
            && let Some(unknown) = place.parameters.iter().find(|name| self.parameters.iter().all(|p| p.name != **name))
        {
            let message = format!("ON TABLE names \"{unknown}\", which is not a parameter");
            return Err(
                Error::new(Code::InvalidStatement, message).with_hint("list the parameters that hold the sharding key")
            );
        }
        // A call of a procedure has arguments for the outputs too.
        let passed = self.parameters.iter().filter(|it| it.mode.is_input() || self.kind == RoutineKind::Procedure);
        match passed.skip_while(|parameter| !parameter.has_default()).find(|parameter| !parameter.has_default()) {
            None => Ok(()),
            Some(parameter) => {
                let message = format!("parameter \"{}\" follows a parameter with a DEFAULT", parameter.name);
                Err(invalid_definition(message).with_hint("give it a DEFAULT too"))
            }
        }
    }

    fn validate_declared_types(&self) -> Result<()> {
        let mut outputs = self.outputs().filter_map(|output| output.declared.as_ref());
        let (ty, place) = match self.kind {
            _ if self.language == Language::Lua => (self.declared_types().next(), "a procedure in Lua"),
            RoutineKind::Procedure => {
                let of_catalog = outputs.find(|ty| matches!(ty, SignatureType::Catalog(_)));
                (of_catalog.or_else(|| self.declared_results.iter().flatten().next()), "the result of a procedure")
            }
            _ if self.has_row_outputs() => (outputs.next(), "an output beside a row"),
            _ => return Ok(()),
        };
        let Some(ty) = ty else { return Ok(()) };
        let message = format!("the type {} is not supported for {place}", ty.name());
        Err(Error::new(Code::Unsupported, message).with_hint("use a built-in type of columns"))
    }

    /// An SQL function sees only its inputs, so an output may have the name of one.
    fn validate_names(&self) -> Result<()> {
        let parameters = self.parameters.iter().map(|parameter| (&parameter.name, parameter.mode));
        let columns = self.table_columns().iter().map(|(name, _)| (name, ParameterMode::Out));
        let names: Vec<(&String, ParameterMode)> = parameters.chain(columns).collect();
        let is_one_scope = self.kind == RoutineKind::Procedure || self.language != Language::Sql;
        for (at, (name, mode)) in names.iter().enumerate() {
            let clashes = |other: ParameterMode| {
                is_one_scope || other.is_input() && mode.is_input() || other.is_output() && mode.is_output()
            };
            if names[..at].iter().any(|(earlier, other)| earlier == name && clashes(*other)) {
                return Err(invalid_definition(format!("{} \"{}\" names \"{name}\" twice", self.kind, self.name)));
            }
        }
        Ok(())
    }

    fn validate_modes(&self) -> Result<()> {
        let is_plain = |parameter: &Parameter| parameter.mode.is_in() && parameter.default_expression.is_none();
        if self.language == Language::Lua && !(self.settings.is_empty() && self.parameters.iter().all(is_plain)) {
            let message = "OUT, INOUT, VARIADIC, SET and computed defaults are not supported for a procedure in Lua";
            return Err(Error::new(Code::Unsupported, message).with_hint("use constants, arrays and RETURNS TABLE"));
        }
        if self.language == Language::Lua && self.has_row_parameters() {
            let message = "a parameter of a row type is not supported for a procedure in Lua";
            return Err(Error::new(Code::Unsupported, message).with_hint("pass the columns, or JSON"));
        }
        for (at, parameter) in self.parameters.iter().enumerate() {
            let is_passed = |later: &Parameter| later.mode.is_input() || self.kind == RoutineKind::Procedure;
            let fault = match parameter.mode {
                ParameterMode::Out if parameter.has_default() => "only input parameters can have a DEFAULT",
                ParameterMode::Variadic if parameter.ty.element().is_none() => "a VARIADIC parameter must be an array",
                ParameterMode::Variadic if self.parameters[at + 1..].iter().any(is_passed) => {
                    "a VARIADIC parameter must be the last one that takes an argument"
                }
                _ => continue,
            };
            return Err(invalid_definition(fault));
        }
        Ok(())
    }

    fn validate_result(&self) -> Result<()> {
        let outputs: Vec<String> = self.outputs().map(|output| signature_type(output.ty)).collect();
        let fault = match (&self.returns, &outputs[..]) {
            (Returns::Trigger, _) if self.language != Language::Plpgsql => "a trigger function must be in PL/pgSQL",
            (Returns::Trigger, _) if !self.parameters.is_empty() => {
                "a trigger function cannot declare parameters: its arguments are in TG_ARGV"
            }
            (_, []) | (Returns::Record { .. }, [_, _, ..]) => return Ok(()),
            (Returns::Rows(_), _) => "OUT and INOUT parameters are not allowed together with RETURNS TABLE",
            _ if self.kind == RoutineKind::Procedure => return Ok(()),
            (Returns::Value(ty) | Returns::Values(ty), [only]) if signature_type(*ty) == *only => return Ok(()),
            (_, [_]) => "the result type of the function must be that of its output parameter",
            _ => "the result type of a function with several output parameters must be record",
        };
        Err(invalid_definition(fault))
    }
}

fn invalid_definition(message: impl Into<String>) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::INVALID_FUNCTION_DEFINITION, message)
}
