//! Parses and caches statements whose names depend on the caller's search path.

use super::Executor;
use crate::cluster::Schema;
use crate::front::parse::{Parsed, parse_in_path, secrets};
use model::Result;
use std::sync::{Arc, PoisonError};

impl Executor {
    /// Parses a text with the catalog. The result is shared by the callers whose paths have the same schemas.
    pub(super) fn parse_for_caller(&self, text: &str, schema: &dyn Schema) -> Result<Arc<Parsed>> {
        let (path, version) = (schema.search_path(), schema.definitions_version());
        // No text that parses begins with NUL, so these keys differ from those of the texts parsed without the catalog.
        let key = format!("\0{path:?}{text}");
        if let Some(known) = self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(&key, version) {
            return Ok(Arc::clone(known));
        }
        let parsed = Arc::new(parse_in_path(text, &self.limits.text, schema, path)?);
        if !secrets::has_secret(text) {
            self.cache.lock().unwrap_or_else(PoisonError::into_inner).insert(&key, version, Arc::clone(&parsed));
        }
        Ok(parsed)
    }
}
