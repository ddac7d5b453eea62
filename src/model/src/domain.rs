//! Domains: a base type with a default and constraints.
//!
//! A column of a domain has the base type and a copy of the definition, which every write checks with the row. Queries
//! see only the base type.

use crate::program::{EvalContext, Step};
use crate::table::{CHECKS_MAX, check_name};
use crate::types::TypeSpelling;
use crate::{Check, Code, Column, ColumnType, Error, Generated, Result, Value, sqlstate};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Domain {
    pub name: String,
    pub ty: ColumnType,
    pub spelling: Option<TypeSpelling>,
    pub nullable: bool,
    /// The constant default, as in `Column::default`.
    pub default: Option<Value>,
    pub generated: Option<Generated>,
    /// The CHECK constraints. Their expressions read VALUE as column 0.
    pub checks: Vec<Check>,
}

/// The name under which constraints read the value.
pub const VALUE_NAME: &str = "value";

struct CheckedValue<'a>(&'a Value);

impl EvalContext for CheckedValue<'_> {
    fn column(&self, _: usize) -> Result<Value> {
        Ok(self.0.clone())
    }
}

impl Domain {
    /// Checks a value against the domain's constraints. Errors: `NullViolation`, `CheckViolation`, and those of the
    /// expressions.
    pub fn check(&self, value: &Value) -> Result<()> {
        if value.is_null() && !self.nullable {
            return Err(Error::new(Code::NullViolation, format!("domain {} does not allow null values", self.name)));
        }
        for Check { name, program } in &self.checks {
            if program.evaluate(&CheckedValue(value))? == Value::Boolean(false) {
                let message = format!("value for domain {} violates check constraint \"{name}\"", self.name);
                let hint = format!("it must satisfy {}", program.text);
                return Err(Error::new(Code::CheckViolation, message).with_hint(hint).with_constraint(name));
            }
        }
        Ok(())
    }

    /// Returns the constraints as those of a table, to validate the existing values of its column at `position`.
    pub fn checks_of_column(&self, name: &str, position: usize) -> Vec<Check> {
        let mut checks = self.checks.clone();
        let steps = checks.iter_mut().flat_map(|check| &mut check.program.steps);
        steps.filter(|step| matches!(step, Step::Column(_))).for_each(|step| *step = Step::Column(position));
        checks.extend((!self.nullable).then(|| Check::not_null(name, position)));
        checks
    }

    pub(crate) fn validate(&self) -> Result<()> {
        if self.checks.len() > CHECKS_MAX {
            return Err(Error::new(Code::LimitExceeded, format!("a domain can have at most {CHECKS_MAX} constraints")));
        }
        for (at, check) in self.checks.iter().enumerate() {
            check_name("constraint", &check.name)?;
            if self.checks[..at].iter().any(|other| other.name == check.name) {
                let message = format!("constraint \"{}\" for domain \"{}\" already exists", check.name, self.name);
                return Err(Error::precise(Code::AlreadyExists, sqlstate::DUPLICATE_OBJECT, message));
            }
        }
        Ok(())
    }
}

impl Column {
    /// Whether the default differs from that of the column's domain; without a domain, whether there is one.
    pub fn has_own_default(&self) -> bool {
        let inherited = self.domain.as_ref().map_or((&None, &None), |domain| (&domain.default, &domain.generated));
        (&self.default, &self.generated) != inherited
    }

    /// Changes the domain, and the default with it unless the column has its own.
    pub fn set_domain(&mut self, domain: Option<Box<Domain>>) {
        if !self.has_own_default() && self.expression.is_none() {
            self.default_text = None;
            (self.default, self.generated) =
                domain.as_ref().map_or((None, None), |new| (new.default.clone(), new.generated.clone()));
        }
        self.domain = domain;
    }
}
