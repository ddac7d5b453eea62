//! The rules under which stored SQL was written.
//!
//! Definitions are stored as text, and each release plans that text again. Its meaning depends on the cluster's format
//! and on the protocol: `extract(month FROM d) / 3` divides integers over IPROTO, and numerics on the PostgreSQL port.
//! So a definition records both, since format 17. One without a record has the *old rules*, which never change.

use crate::format::Format;
use crate::program::{CompiledExpression, Step};
use crate::schema::{Alteration, SchemaChange};
use crate::table::Generated;
use crate::trigger::TriggerChange;
use crate::types::ColumnType;
use crate::user_type::{TypeAlteration, TypeChange, UserType};
use serde::{Deserialize, Serialize};

/// Identifies the queries whose results a definition has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SqlRules {
    /// The format that introduced the rules.
    pub format: Format,
    /// Whether they are those of the PostgreSQL port.
    pub is_postgres: bool,
}

impl SqlRules {
    /// JSONB is another name of JSON.
    pub const FORMAT_10: Self = Self { format: Format(10), is_postgres: false };
    pub const FORMAT_11: Self = Self { format: Format(11), is_postgres: false };
    pub const FORMAT_17: Self = Self { format: Format(17), is_postgres: false };
    /// Those of the binder, which so far serves only the PostgreSQL port.
    pub const FORMAT_22: Self = Self { format: Format(22), is_postgres: true };
    /// The same, and NUMERIC is `ColumnType::Numeric` unless a decimal holds its digits.
    pub const FORMAT_23: Self = Self { format: Format(23), is_postgres: true };
    /// The same, for a view whose names the binder has qualified. Earlier ones hold the result of the engine's passes.
    pub const FORMAT_25: Self = Self { format: Format(25), is_postgres: true };

    pub fn has_jsonb(self) -> bool {
        self.format >= Self::FORMAT_11.format
    }

    pub fn has_format_17(self) -> bool {
        self.format >= Self::FORMAT_17.format
    }

    pub fn uses_binder(self) -> bool {
        self.format >= Self::FORMAT_22.format
    }

    pub fn has_wide_numbers(self) -> bool {
        self.format >= Self::FORMAT_23.format
    }

    pub fn has_qualified_query(self) -> bool {
        self.format >= Self::FORMAT_25.format
    }
}

impl CompiledExpression {
    fn has_rules(&self, is_wanted: fn(SqlRules) -> bool) -> bool {
        self.steps.iter().any(|step| match step {
            Step::Sql(sql) => sql.rules().is_some_and(is_wanted),
            Step::Seeded(seeded) => seeded.program.has_rules(is_wanted),
            _ => false,
        })
    }
}

impl SchemaChange {
    /// Whether a definition in this change has `SqlRules`, which builds before format 17 would ignore.
    pub fn records_rules(&self) -> bool {
        self.has_rules(|_| true, |it| it.has_rules(|_| true))
    }

    /// Whether a definition in this change has the binder's rules, which builds before format 22 take for those of 17.
    pub fn needs_format_22(&self) -> bool {
        self.has_rules(SqlRules::uses_binder, |it| it.has_rules(SqlRules::uses_binder))
    }

    /// Whether a definition in this change has `ColumnType::Numeric`, or rules that give it that type.
    pub fn needs_format_23(&self) -> bool {
        self.has_rules(SqlRules::has_wide_numbers, |it| it.has_rules(SqlRules::has_wide_numbers))
            || self.parts().iter().any(|part| part.has_type(ColumnType::has_wide_numbers))
    }

    /// Whether an expression in this change records the order of dates.
    pub fn needs_format_24(&self) -> bool {
        self.has_rules(|_| false, |it| it.sql_step().is_some_and(|sql| sql.date_order.is_some()))
    }

    /// Whether this change has a view that the binder has qualified.
    pub fn needs_format_25(&self) -> bool {
        self.has_rules(SqlRules::has_qualified_query, |_| false)
    }

    fn has_rules(&self, is_wanted: fn(SqlRules) -> bool, records: fn(&CompiledExpression) -> bool) -> bool {
        self.parts().iter().any(|part| match part {
            _ if part.has_expression(records) => true,
            Self::CreateTable { table } => table.row_expressions().any(records),
            Self::CreateIndex { index, .. } => index.expressions().any(records),
            Self::CreateView { view, .. } => view.rules.is_some_and(is_wanted),
            Self::CreateRoutine { routine, .. } => routine.rules.is_some_and(is_wanted),
            Self::AlterTable { alteration: Alteration::AddFilledColumn { values, .. }, .. } => records(values),
            Self::AlterTable { alteration: Alteration::Trigger(TriggerChange::Create { trigger, .. }), .. } => {
                trigger.rules.is_some_and(is_wanted)
            }
            Self::Type(
                TypeChange::Create(UserType::Domain(domain))
                | TypeChange::Alter { alteration: TypeAlteration::ReplaceDomain { to: domain, .. }, .. },
            ) => {
                domain.checks.iter().any(|check| records(&check.program))
                    || matches!(&domain.generated, Some(Generated::Computed(default)) if records(default))
            }
            _ => false,
        })
    }
}
