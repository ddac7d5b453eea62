//! Keeps the caches of the tx thread apart for sessions in which one text means different objects.
//!
//! A key has the inputs of the search path, not its result. A worker thread may resolve the names after a GRANT has
//! changed that result, and its plan must then not be found under the old one.

use super::admission::StatementAuthorization;
use super::schema::{self, CatalogSchema};
use crate::host::Session;
use model::Result;
use std::borrow::Cow;
use std::sync::Arc;

/// Returns what the names of a session depend on besides the main database; None if they depend on nothing else.
pub fn path_key(session: &Session) -> Option<String> {
    let (database, within) = (session.database(), key_within_database(session));
    if database.is_main() { within } else { Some(format!("/{}/{}\0", database.0, within.unwrap_or_default())) }
}

fn key_within_database(session: &Session) -> Option<String> {
    let schema = schema::of_session(session)?;
    let Some(client) = session.client_session() else {
        return schema.has_catalog_namesakes.then(|| format!("{},{},", schema.state.access.version, session.user()));
    };
    if schema.state.schema.namespaces.has_only_public() && client.has_plain_path() && !schema.has_catalog_namesakes {
        return None;
    }
    let temporary = if client.temporary.is_in_use() { client.temporary.name() } else { "" };
    let (version, variables) = (schema.state.access.version, client.variables());
    Some(format!("{version},{},{temporary},{:?}", session.user(), variables.search_path()))
}

/// The key of a text in a cache that all sessions share. No statement begins with NUL.
pub fn text_key<'t>(path_key: Option<&str>, text: &'t str) -> Cow<'t, str> {
    path_key.map_or(Cow::Borrowed(text), |path| Cow::Owned(format!("\0{path}{text}")))
}

/// The newest schema, in which names have the meaning that they have in a session. May yield.
///
/// Errors: `AccessDenied` when the session's user was dropped.
pub fn schema_of(session: &Session) -> Result<Arc<CatalogSchema>> {
    Ok(StatementAuthorization::of_session(session)?.schema())
}
