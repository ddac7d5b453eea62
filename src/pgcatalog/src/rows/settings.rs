//! The rows of `pg_settings`. Unlike the others here, they come from a session.

use super::Rows;
use crate::relations::{self, PG_CATALOG};
use model::Value;
use postgres::variables::Variables;

pub fn setting_rows(variables: &Variables) -> Vec<Vec<Value>> {
    let Some(mut rows) = relations::find(PG_CATALOG, "pg_settings").map(Rows::of) else { return Vec::new() };
    for known in variables.settings() {
        row!(rows,
            name: known.name, setting: known.setting, unit: known.unit, short_desc: known.short_desc,
            category: if known.context == "internal" { "Preset Options" } else { "Client Connection Defaults" },
            context: known.context, vartype: known.vartype, source: known.source, min_val: known.min_val,
            max_val: known.max_val, enumvals: known.enumvals.map(<[_]>::to_vec), boot_val: known.boot_val,
            reset_val: known.reset_val, pending_restart: false,
        );
    }
    rows.finish()
}
