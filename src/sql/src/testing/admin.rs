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

        fn admit(&self, _: $crate::cluster::RequiredPrivilegesFn<'_>) -> model::Result<()> {
            Ok(())
        }

        fn authorize(&self, _: &[model::RequiredRights]) -> model::Result<()> {
            Ok(())
        }

        fn check_scans(&self, _: &[model::TableId]) -> model::Result<()> {
            Ok(())
        }

        fn as_role(&self, _: &str) -> model::Result<Option<std::sync::Arc<dyn $crate::cluster::Cluster>>> {
            Ok(None)
        }
    };
}

pub(crate) use serves_admin;
