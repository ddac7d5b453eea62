//! Procedures and functions that SQL calls by name.

use crate::access::RequiredRights;
use crate::error::{Code, Error, Result};
use crate::format::Format;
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

/// A procedure or a function.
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
    pub body: String,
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
    /// Whether a function is run for each call instead of being inlined. Since format 13.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_interpreted: bool,
    /// The privileges that a function's query requires. Those of a procedure are checked when it runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub needs: Vec<RequiredRights>,
    /// The catalog version that last changed this definition.
    pub version: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RoutineKind {
    /// Invoked with CALL.
    Procedure,
    /// Used in queries, or by triggers.
    Function,
}

/// The promise of a function about its effects and the stability of its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Volatility {
    Immutable,
    Stable,
    Volatile,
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
    pub name: String,
    pub ty: ColumnType,
    /// The value used when a call omits the argument.
    pub default: Option<Value>,
    #[serde(default, skip_serializing_if = "ParameterMode::is_in")]
    pub mode: ParameterMode,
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

impl ParameterMode {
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

    /// Whether the routine may change rows, as far as its declaration tells.
    pub fn is_volatile(&self) -> bool {
        self.volatility.is_none_or(|volatility| volatility == Volatility::Volatile)
    }

    /// Whether builds before format 13 cannot read or call the routine.
    pub fn needs_format_13(&self) -> bool {
        self.is_interpreted
            || self.overloads.is_some()
            || !self.settings.is_empty()
            || self.parameters.iter().any(|parameter| !parameter.mode.is_in())
            || !matches!(self.returns, Returns::Nothing | Returns::Value(_) | Returns::Rows(_))
    }

    /// Checks the definition by itself, without the catalog. Errors: `InvalidStatement`, `LimitExceeded`.
    pub fn validate(&self) -> Result<()> {
        let limit = |message: String| Err(Error::new(Code::LimitExceeded, message));
        if self.parameters.len() > PARAMETERS_MAX {
            return limit(format!("a {} has at most {PARAMETERS_MAX} parameters", self.kind));
        }
        let columns: &[(String, ColumnType)] = match &self.returns {
            Returns::Rows(columns) => columns,
            _ => &[],
        };
        if columns.len() > crate::table::COLUMNS_MAX {
            return limit(format!("a {} returns at most {} columns", self.kind, crate::table::COLUMNS_MAX));
        }
        if self.body.len() > BODY_BYTES_MAX {
            return limit(format!("the body of a {} has at most {} KiB", self.kind, BODY_BYTES_MAX >> 10));
        }
        let names = self.parameters.iter().map(|parameter| &parameter.name);
        let names: Vec<&String> = names.chain(columns.iter().map(|(name, _)| name)).collect();
        for (at, name) in names.iter().enumerate() {
            if names[..at].contains(name) {
                let message = format!("{} \"{}\" names \"{name}\" twice", self.kind, self.name);
                return Err(Error::new(Code::InvalidStatement, message));
            }
        }
        if let Some(place) = &self.place
            && let Some(unknown) = place.parameters.iter().find(|name| self.parameters.iter().all(|p| p.name != **name))
        {
            let message = format!("ON TABLE names \"{unknown}\", which is not a parameter");
            return Err(
                Error::new(Code::InvalidStatement, message).with_hint("list the parameters that hold the sharding key")
            );
        }
        let mut optional = self.parameters.iter().skip_while(|parameter| parameter.default.is_none());
        match optional.find(|parameter| parameter.default.is_none()) {
            None => Ok(()),
            Some(parameter) => {
                let message = format!("parameter \"{}\" follows a parameter with a DEFAULT", parameter.name);
                Err(Error::new(Code::InvalidStatement, message).with_hint("give it a DEFAULT too"))
            }
        }
    }
}
