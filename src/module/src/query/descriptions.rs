//! Describes statements to PostgreSQL clients. A worker thread infers the types, and the tx thread caches them.
//!
//! Simple queries are described too, so texts that differ only in the values of their literals share an entry.

use super::{ClusterAdapter, STATEMENT_BYTES_MAX, STATEMENTS_MAX, SqlRuntime, deadline_of, schema, search_path};
use crate::host::Session;
use model::Result;
use postgres::types::{Description, Field, Type};
use sql::cluster::Cluster;
use sql::front::describe::CacheableDescription;
use sql::front::parse::secrets;
use sql::front::prepared::NormalizedText;
use sql::front::{StatementCache, may_be_stale_catalog};
use std::cell::RefCell;
use std::fmt::Write;
use std::sync::Arc;

tx_local! {
    static DESCRIPTIONS: RefCell<StatementCache<Description>> =
        RefCell::new(StatementCache::new(STATEMENTS_MAX, STATEMENT_BYTES_MAX));
}

/// Returns the types of a statement's parameters and result. `given` has the types that the client has chosen for the
/// first parameters. Runs on a fiber of the tx thread, and may yield.
///
/// Errors: syntax and name errors, missing privileges, and most type errors of a statement that returns rows.
pub fn describe(session: &Session, text: &str, given: &[Type]) -> Result<Description> {
    let (version, access_version) =
        schema::of_session(session).map_or((0, 0), |schema| (schema.state.schema.version, schema.state.access.version));
    let key = |kind: &mut dyn Iterator<Item = char>, text: &str| key(session, access_version, given, kind, text);
    let cached = |key: &String| DESCRIPTIONS.with_borrow_mut(|cache| cache.get(key, version).map(|it| (**it).clone()));
    let general_key =
        NormalizedText::new(text).ok().map(|text| key(&mut text.literal_types().chain(['~']), text.key()));
    if let Some(known) = general_key.as_ref().and_then(cached) {
        return Ok(known);
    }
    let exact_key = key(&mut std::iter::once('='), text);
    if let Some(known) = cached(&exact_key) {
        return Ok(known);
    }
    let CacheableDescription { description, version, is_general } = infer(session, text, given)?;
    if !secrets::has_secret(text) {
        let key = general_key.filter(|_| is_general).unwrap_or(exact_key);
        let (entry, bytes) = (Arc::new(description.clone()), size_bytes(&description));
        DESCRIPTIONS.with_borrow_mut(|cache| cache.insert_sized(&key, version, entry, bytes));
    }
    Ok(description)
}

/// An entry belongs to one user and one version of the privileges, because only those who may run a statement get its
/// description.
fn key(session: &Session, access_version: u64, given: &[Type], kind: impl Iterator<Item = char>, text: &str) -> String {
    let mut key = String::with_capacity(text.len() + 32);
    _ = write!(key, "{access_version},");
    std::iter::once(session.user()).chain(given.iter().map(|ty| ty.0)).for_each(|id| _ = write!(key, "{id},"));
    key.push_str(&search_path::path_key(session).unwrap_or_default());
    key.extend(session.client_session().filter(|it| it.variables().current().omits_joined_columns).map(|_| '*'));
    key.extend(kind);
    key + text
}

fn size_bytes(description: &Description) -> usize {
    let Description { parameters, fields, typed_text, .. } = description;
    let fields = fields.iter().flat_map(|fields| fields.iter()).map(|field| size_of::<Field>() + field.name.len());
    size_of_val(&parameters[..]) + fields.sum::<usize>() + typed_text.as_deref().map_or(0, str::len)
}

/// Describes a statement on a worker thread. After an unknown name it tries again, once this instance has caught up.
fn infer(session: &Session, text: &str, given: &[Type]) -> Result<CacheableDescription> {
    let (sql, deadline) = (SqlRuntime::get()?, deadline_of(session));
    let cluster: Arc<dyn Cluster> = Arc::new(ClusterAdapter::for_planning(session)?);
    let (owned, given, until) = (text.to_owned(), given.to_vec(), deadline.instant());
    super::workers::plan(session, text, deadline, async move {
        let describe = || sql.executor.describe(&cluster, &owned, &given);
        let first = describe();
        let is_stale = first.as_ref().is_err_and(|error| may_be_stale_catalog(error.code));
        let described = if is_stale && cluster.catch_up(until).await.is_ok() { describe() } else { first };
        described.map_err(|error| secrets::without_excerpt(&owned, error))
    })
}
