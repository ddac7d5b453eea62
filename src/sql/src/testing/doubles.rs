//! The parts that all test clusters share: their only user is `admin`, and they need no read views.

/// Implements `Authorizer` for a type by allowing everything.
macro_rules! serves_admin {
    ($cluster:ty) => {
        impl sql_cluster::Authorizer for $cluster {
            fn user(&self) -> String {
                "admin".into()
            }

            fn client_session(&self) -> Option<std::sync::Arc<postgres::session::ClientSession>> {
                None
            }

            fn is_admin(&self) -> bool {
                true
            }

            fn admit(&self, _: sql_cluster::RequiredPrivilegesFn<'_>) -> model::Result<()> {
                Ok(())
            }

            fn authorize(&self, _: &[model::RequiredRights]) -> model::Result<()> {
                Ok(())
            }

            fn check_scans(&self, _: &[model::TableId]) -> model::Result<()> {
                Ok(())
            }

            fn as_role(&self, _: &str) -> model::Result<Option<std::sync::Arc<dyn sql_cluster::Cluster>>> {
                Ok(None)
            }
        }
    };
}

/// Implements the methods of `DataReader` for read views, in a cluster that reads each scan in one step.
macro_rules! scans_in_one_step {
    () => {
        fn read_view(
            &self,
            tables: Vec<model::TableId>,
            scans: usize,
            _: Option<(sql_cluster::QueryKey, std::time::Instant)>,
        ) -> std::sync::Arc<sql_cluster::ReadView> {
            std::sync::Arc::new(sql_cluster::ReadView::new(0, tables, scans, |_| ()))
        }

        fn query_key(&self) -> sql_cluster::QueryKey {
            static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
            let number = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            sql_cluster::QueryKey { router: self.schema().local_instance(), number }
        }

        fn end_query(&self, _: &sql_cluster::QueryKey, _: Vec<model::ReplicasetName>) {}
    };
}

pub(crate) use {scans_in_one_step, serves_admin};
