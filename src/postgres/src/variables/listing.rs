//! Lists the parameters, for SHOW ALL and `pg_settings`.

use super::definitions::{AllowedValues, DEFINITIONS, Definition, ValueKind};
use super::{Variables, syntax};
use std::sync::Arc;

/// A built-in parameter and its value. The fields are the columns of `pg_settings` with these names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    pub name: &'static str,
    pub setting: String,
    /// The value with its unit, as SHOW writes it.
    pub shown: String,
    pub unit: Option<&'static str>,
    pub short_desc: &'static str,
    pub context: &'static str,
    pub vartype: &'static str,
    pub source: &'static str,
    pub min_val: Option<String>,
    pub max_val: Option<String>,
    pub enumvals: Option<&'static [&'static str]>,
    pub boot_val: &'static str,
    pub reset_val: String,
}

impl Variables {
    /// Returns the built-in parameters, ordered by name. Like PostgreSQL, it omits those that describe the user.
    pub fn settings(&self) -> Vec<Setting> {
        let is_listed = |definition: &&Definition| !definition.description.is_empty();
        let mut settings: Vec<Setting> =
            DEFINITIONS.iter().filter(is_listed).map(|known| self.setting(known)).collect();
        settings.sort_by_cached_key(|setting| setting.name.to_ascii_lowercase());
        settings
    }

    fn setting(&self, definition: &Definition) -> Setting {
        let (vartype, unit, range) = match definition.kind {
            ValueKind::Boolean => ("bool", None, None),
            ValueKind::Integer(min, max, unit) => ("integer", unit.name(), Some((min.to_string(), max.to_string()))),
            ValueKind::Real(min, max) => ("real", None, Some((syntax::write_real(min), syntax::write_real(max)))),
            ValueKind::Enum(_) => ("enum", None, None),
            _ => ("string", None, None),
        };
        let source = match (self.states.current.texts.get(definition.name), self.initial.texts.get(definition.name)) {
            (None, _) => "default",
            (Some(_), _) if matches!(definition.policy, AllowedValues::Fixed) => "configuration file",
            (Some(current), Some(initial)) if Arc::ptr_eq(current, initial) => {
                self.sources.get(&definition.name.to_ascii_lowercase()).copied().unwrap_or("client")
            }
            (Some(_), _) => "session",
        };
        let (min_val, max_val) = range.unzip();
        Setting {
            name: definition.name,
            setting: self.text(definition).into(),
            shown: syntax::display_value(definition, self.text(definition)),
            unit,
            short_desc: definition.description,
            context: if matches!(definition.policy, AllowedValues::Fixed) { "internal" } else { "user" },
            vartype,
            source,
            min_val,
            max_val,
            enumvals: if let ValueKind::Enum(values) = definition.kind { Some(values) } else { None },
            boot_val: definition.default,
            reset_val: self.initial.text(definition).into(),
        }
    }
}
