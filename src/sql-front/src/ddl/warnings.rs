//! Sends the warnings of schema changes to a PostgreSQL client, or else to the log.

use model::{Code, Error, sqlstate};
use postgres::session::{Notice, Severity};
use sql_cluster::Cluster;

pub(crate) fn warn(message: String, cluster: &dyn Cluster) {
    match cluster.client_session() {
        Some(client) => client.notify(Notice { severity: Severity::Warning, sqlstate: sqlstate::WARNING, message }),
        None => cluster.log_notice(Severity::Warning, &Error::new(Code::Unsupported, message)),
    }
}
