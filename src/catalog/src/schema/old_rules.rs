//! Keeps the meaning of the views and routines that were written while JSONB was another name of JSON.

use crate::op::{FORMAT_17, FORMAT_WITH_POSTGRES};
use crate::state::State;
use model::format::Format;
use model::routine::Language;
use model::rules::SqlRules;

impl State {
    /// Marks those definitions, before an upgrade or a restore takes them to the format `to`. Formats before 17 cannot
    /// store the mark.
    pub(crate) fn record_rules_of_format_10(&mut self, to: Format) {
        if self.format >= FORMAT_WITH_POSTGRES || to < FORMAT_17 {
            return;
        }
        let names_jsonb = |text: &str| text.to_ascii_lowercase().contains("jsonb");
        let schema = self.schema.make_mut();
        for view in schema.views.values_mut().filter(|view| names_jsonb(&view.text)) {
            view.make_mut().rules = Some(SqlRules::FORMAT_10);
        }
        for routine in schema.routines.values_mut().filter(|it| it.language != Language::Lua && names_jsonb(&it.body)) {
            routine.make_mut().rules = Some(SqlRules::FORMAT_10);
        }
    }
}
