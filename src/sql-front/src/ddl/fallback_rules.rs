//! Warns of a new definition that its author's queries would reject, and that has got other rules: see
//! `Rules::fallbacks`.

use crate::ddl::json_formats::programs_of;
use model::SchemaChange;
use sql_cluster::rules::Rules;
use sql_cluster::{Cluster, Schema, expression};

pub(super) fn warn(change: &SchemaChange, schema: &dyn Schema, cluster: &dyn Cluster) {
    // The binder leaves some calls to queries. The earlier rules of the same protocol then are no cause for a warning.
    let own = Rules::new(Rules::of_definition(schema).recorded);
    for program in change.parts().iter().flat_map(programs_of) {
        let Some(sql) =
            program.sql_step().filter(|sql| Rules::new(sql.rules()).without_binder() != own.without_binder())
        else {
            continue;
        };
        let Err(refusal) = expression::plan(sql.text(), sql.inputs(), own) else { continue };
        let rules = if sql.rules().is_some() { "another protocol" } else { "an earlier release" };
        let message = format!(
            "\"{}\" computes by the rules of {rules}, since a query rejects it: {}",
            program.text, refusal.message
        );
        super::warnings::warn(message, cluster);
    }
}
