//! Authorization stubs for test clusters, whose only user is `admin`.

/// Implements the authorization methods of `Cluster` by allowing everything.
macro_rules! serves_admin {
    () => {
        fn user(&self) -> String {
            "admin".into()
        }

        fn is_admin(&self) -> bool {
            true
        }

        fn admit(&self, _: $crate::cluster::NeedsIn<'_>) -> model::Result<()> {
            Ok(())
        }

        fn judge(&self, _: &[model::Need]) -> model::Result<()> {
            Ok(())
        }

        fn check_scans(&self, _: &[model::TableId]) -> model::Result<()> {
            Ok(())
        }

        fn asked_by(&self, _: &str) -> model::Result<Option<std::sync::Arc<dyn $crate::cluster::Cluster>>> {
            Ok(None)
        }
    };
}

pub(crate) use serves_admin;
