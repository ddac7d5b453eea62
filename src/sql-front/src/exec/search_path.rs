//! Parses and caches statements whose names depend on the caller's search path.

use super::Executor;
use crate::parse::{Parsed, parse_in_path, secrets};
use crate::statement::Statement;
use model::{Result, Routine};
use sql_cluster::Schema;
use std::borrow::Cow;
use std::sync::{Arc, PoisonError};

/// The key of a compiled body, whose names depend on the caller's search path. No routine has a NUL in its name.
pub(super) fn key_of_body<'r>(routine: &'r Routine, schema: &dyn Schema) -> Cow<'r, str> {
    if schema.has_plain_names() {
        return Cow::Borrowed(&routine.name);
    }
    // The procedures that it calls may resolve the same setting for other owners.
    match (schema.search_path_setting(), schema.search_path_in(routine)) {
        (None, own) if own.is_only_public() => Cow::Borrowed(&routine.name),
        (setting, own) => Cow::Owned(format!("{}\0{setting:?}{:?}{own:?}", routine.name, schema.search_path())),
    }
}

impl Executor {
    /// Parses a text with the catalog. The result is shared by the callers whose paths have the same schemas.
    pub(super) fn parse_for_caller(&self, text: &str, schema: &dyn Schema) -> Result<Arc<Parsed>> {
        let (path, version) = (schema.search_path(), schema.definitions_version());
        // No text that parses begins with NUL, so these keys differ from those of the texts parsed without the catalog.
        let key = format!("\0{}{:?}{path:?}{text}", schema.database().0, schema.database_name());
        if let Some(known) = self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(&key, version) {
            return Ok(Arc::clone(known));
        }
        let parsed = Arc::new(parse_in_path(text, &self.limits.text, schema, path)?);
        // A definition has the rules of its caller, and may name the temporary schema of its session.
        if !secrets::has_secret(text) && !matches!(parsed.statement, Statement::Schema(_)) {
            self.cache.lock().unwrap_or_else(PoisonError::into_inner).insert(&key, version, Arc::clone(&parsed));
        }
        Ok(parsed)
    }
}
