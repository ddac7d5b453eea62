//! Views, domains and sequences.

use super::SchemaCatalog;
use binder::{Domain, ViewDescription};
use model::Result;
use std::sync::Arc;

impl SchemaCatalog<'_> {
    pub(super) fn describe_view(&self, _name: &[String]) -> Result<Option<Arc<ViewDescription>>> {
        Ok(None)
    }

    pub(super) fn describe_domain(&self, _name: &str) -> Result<Option<Arc<Domain>>> {
        Ok(None)
    }

    pub(super) fn sequence_oid(&self, _name: &str) -> Option<u32> {
        None
    }
}
