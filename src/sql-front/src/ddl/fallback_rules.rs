//! Warns of a new definition that its author's queries would reject, and that has got other rules: see
//! `Rules::fallbacks`.

use crate::ddl::json_formats::programs_of;
use model::{Code, Error, SchemaChange, sqlstate};
use postgres::session::{Notice, Severity};
use sql_cluster::rules::Rules;
use sql_cluster::{Cluster, Schema, expression};

/// Sends the warnings to a PostgreSQL client, or else to the log.
pub(super) fn warn(change: &SchemaChange, schema: &dyn Schema, cluster: &dyn Cluster) {
    let own = Rules::of_definition(schema).recorded;
    for program in change.parts().iter().flat_map(programs_of) {
        let Some(sql) = program.sql_step().filter(|sql| sql.rules() != own) else { continue };
        let Err(refusal) = expression::plan(sql.text(), sql.inputs(), Rules::new(own)) else { continue };
        let rules = if sql.rules().is_some() { "another protocol" } else { "an earlier release" };
        let message = format!(
            "\"{}\" computes by the rules of {rules}, since a query rejects it: {}",
            program.text, refusal.message
        );
        match cluster.client_session() {
            Some(client) => client.notify(Notice { severity: Severity::Warning, sqlstate: sqlstate::WARNING, message }),
            None => cluster.log_notice(Severity::Warning, &Error::new(Code::Unsupported, message)),
        }
    }
}
