//! The settings that choose how a statement runs: its executor, and its shuffles.

use crate::{Code, Error, Result};

/// The executor that a caller asks for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExecutorChoice {
    /// The light executor, and DataFusion for the statements that it cannot run.
    #[default]
    Auto,
    Light,
    DataFusion,
}

impl ExecutorChoice {
    /// Parses `auto`, `light` or `datafusion`. Errors: `Argument` for any other name.
    pub fn from_name(name: &str) -> Result<Self> {
        match name {
            "auto" => Ok(Self::Auto),
            "light" => Ok(Self::Light),
            "datafusion" => Ok(Self::DataFusion),
            _ => Err(Error::new(Code::Argument, "executor must be 'auto', 'light' or 'datafusion'")),
        }
    }
}

/// When a query sends rows between replicasets, to join or group them there.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ShuffleChoice {
    /// If the planner estimates that to be cheaper.
    #[default]
    Auto,
    Always,
    Never,
}

impl ShuffleChoice {
    /// Parses `auto`, `always` or `never`.
    pub fn from_name(name: &str) -> Option<Self> {
        [("auto", Self::Auto), ("always", Self::Always), ("never", Self::Never)]
            .into_iter()
            .find_map(|(own, choice)| (own == name).then_some(choice))
    }
}
