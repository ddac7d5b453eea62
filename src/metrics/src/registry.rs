//! The list of all metrics. To add one, declare it here, give it a value in the module's `http/collect.rs`, and run
//! `UPDATE_DOCS=1 cargo test -p picodata-metrics` to generate docs/metrics.md again.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

#[derive(Clone, Copy, Debug)]
pub struct Metric {
    pub name: &'static str,
    pub kind: Kind,
    pub labels: &'static [&'static str],
    pub help: &'static str,
}

/// Defines a constant for each metric, and `SECTIONS`. A metric's doc comment is its description.
macro_rules! metrics {
    ($($title:literal { $($(#[doc = $help:literal])+ $id:ident: $kind:ident $name:literal $labels:tt;)* })*) => {
        $($(
            $(#[doc = $help])+
            pub const $id: Metric =
                Metric { name: $name, kind: Kind::$kind, labels: &$labels, help: concat!($($help),+).trim_ascii() };
        )*)*

        /// All metrics, under the headings of the documentation.
        pub const SECTIONS: &[(&str, &[Metric])] = &[$(($title, &[$($id),*])),*];
    };
}

metrics! {
    "Instance" {
        /// Always 1. The labels identify the instance.
        INFO: Gauge "picodata_instance_info" ["cluster", "name", "tier", "replicaset", "version"];
        /// 1 if `/health/ready` answers 200.
        READY: Gauge "picodata_ready" [];
        /// 1 for the reason that `/health/ready` gives with 503, and 0 for the others.
        UNREADY: Gauge "picodata_unready" ["reason"];
        /// 1 if the instance is the master of its replicaset.
        MASTER: Gauge "picodata_master" [];
        /// The instances of the cluster that are `Joining`, `Online` or `Offline`, as this one sees them.
        INSTANCES: Gauge "picodata_instances" ["state"];
        /// Series that are missing from this scrape because of the limit of 2,000.
        DROPPED_SERIES: Gauge "picodata_metrics_dropped_series" [];
    }
    "Requests" {
        /// The duration of calls, including failed ones, on the instance that received them. `_count` gives their rate.
        REQUEST_DURATION: Histogram "picodata_request_duration_seconds" ["operation"];
        /// Calls that failed.
        REQUEST_ERRORS: Counter "picodata_request_errors_total" ["operation"];
        /// Calls that failed, by the name of the error code.
        ERRORS: Counter "picodata_errors_total" ["code"];
        /// Open IPROTO connections, including those of other instances.
        CONNECTIONS: Gauge "picodata_iproto_connections" [];
        /// IPROTO traffic that was `received` or `sent` on those connections.
        NETWORK_BYTES: Counter "picodata_iproto_bytes_total" ["direction"];
    }
    "SQL statements" {
        /// Rows that the statements which this instance received have returned or changed.
        SQL_ROWS: Counter "picodata_sql_rows_total" [];
        /// Rows that they have read, on all instances.
        SQL_ROWS_READ: Counter "picodata_sql_rows_read_total" [];
        /// Plans that were compiled for the light executor, because the cache had none that was current.
        SQL_COMPILATIONS: Counter "picodata_sql_compilations_total" [];
        /// Executions that turned out too large for the light executor, and began again on DataFusion.
        SQL_HAND_OVERS: Counter "picodata_sql_hand_overs_total" [];
    }
    "Transactions and locks" {
        /// Transactions that this instance began to coordinate: those opened with BEGIN, and single statements that
        /// need locks or several replicasets. Those without a commit were rolled back.
        TRANSACTIONS_BEGUN: Counter "picodata_transactions_begun_total" [];
        /// Attempts to commit them, with the outcome `committed`, `failed` or `unknown`.
        COMMITS: Counter "picodata_transaction_commits_total" ["outcome"];
        /// The duration of commits.
        COMMIT_DURATION: Histogram "picodata_transaction_commit_duration_seconds" [];
        /// Open transactions that this instance coordinates.
        TRANSACTIONS_OPEN: Gauge "picodata_transactions_open" [];
        /// The age of the oldest of them; 0 if there is none.
        OLDEST_TRANSACTION: Gauge "picodata_transaction_oldest_age_seconds" [];
        /// Prepared transactions whose outcome this master cannot learn or apply. Their rows stay locked.
        TRANSACTIONS_IN_DOUBT: Gauge "picodata_transactions_in_doubt" [];
        /// Those of them that are committed, but cannot be written for lack of disk space or memory.
        COMMITS_STUCK: Gauge "picodata_commits_stuck" [];
        /// Requests that are waiting for a lock on this master.
        LOCK_WAITERS: Gauge "picodata_lock_waiters" [];
        /// The duration of finished waits for locks on this master.
        LOCK_WAIT_DURATION: Histogram "picodata_lock_wait_duration_seconds" [];
        /// Waits on this master that were ended to break a deadlock.
        DEADLOCKS: Counter "picodata_deadlocks_total" [];
    }
    "Raft" {
        /// 1 if the instance knows a Raft leader.
        RAFT_HAS_LEADER: Gauge "picodata_raft_has_leader" [];
        /// 1 on the Raft leader.
        RAFT_LEADER: Gauge "picodata_raft_leader" [];
        /// 1 on a voter.
        RAFT_VOTER: Gauge "picodata_raft_voter" [];
        /// The Raft term. It grows with each election.
        RAFT_TERM: Gauge "picodata_raft_term" [];
        /// The index of the last entry that the instance knows to be committed.
        RAFT_COMMIT: Gauge "picodata_raft_commit_index" [];
        /// The index of the last entry that the instance has applied.
        RAFT_APPLIED: Gauge "picodata_raft_applied_index" [];
        /// The size of the Raft log.
        RAFT_LOG_BYTES: Gauge "picodata_raft_log_bytes" [];
        /// Raft snapshots that were `sent` or `installed`.
        RAFT_SNAPSHOTS: Counter "picodata_raft_snapshots_total" ["direction"];
    }
    "Replication" {
        /// The members of the instance's replicaset.
        MEMBERS: Gauge "picodata_replicaset_members" [];
        /// The members that are in sync, including the master.
        MEMBERS_IN_SYNC: Gauge "picodata_replicaset_members_in_sync" [];
        /// On a master: its log records that a connected replica has not acknowledged.
        REPLICA_LAG_ROWS: Gauge "picodata_replication_lag_rows" ["replica"];
        /// On a replica: 1 if it follows its master.
        FOLLOWING: Gauge "picodata_replication_following" [];
        /// On a replica that follows its master: the delay of the last record or heartbeat, by the wall clocks of both.
        REPLICA_LAG: Gauge "picodata_replication_lag_seconds" [];
    }
    "Buckets" {
        /// The buckets that the instance's replicaset owns.
        BUCKETS: Gauge "picodata_buckets" [];
        /// The buckets of the cluster that cannot be read now, as this instance sees it.
        BUCKETS_UNSERVED: Gauge "picodata_buckets_unserved" [];
        /// Running moves of buckets `in` to the instance's replicaset, or `out` of it.
        MOVES: Gauge "picodata_bucket_moves" ["direction"];
        /// The buckets in those moves.
        BUCKETS_MOVING: Gauge "picodata_buckets_moving" ["direction"];
        /// The moves for which `picodata.status()` on this instance shows a `trouble`.
        MOVES_STALLED: Gauge "picodata_bucket_moves_stalled" [];
    }
    "Memory, disk and processors" {
        /// The option `memtx_memory`.
        MEMTX_LIMIT: Gauge "picodata_memtx_limit_bytes" [];
        /// The part of it that rows and indexes use.
        MEMTX_USED: Gauge "picodata_memtx_used_bytes" [];
        /// The part of it that is taken: the slabs of rows and the blocks of indexes, with their free space.
        MEMTX_TAKEN: Gauge "picodata_memtx_taken_bytes" [];
        /// 1 while the instance refuses rows, or cannot take its master's, for lack of `memtx_memory`.
        MEMORY_FULL: Gauge "picodata_memory_full" [];
        /// Memory that Lua uses, including roles and procedures.
        LUA_MEMORY: Gauge "picodata_lua_memory_bytes" [];
        /// The size of the files of vinyl tables and their indexes.
        VINYL_DISK: Gauge "picodata_vinyl_disk_bytes" [];
        /// The size of the file system that has `data_dir`.
        DISK_SIZE: Gauge "picodata_disk_size_bytes" [];
        /// The space that is available on it.
        DISK_AVAILABLE: Gauge "picodata_disk_available_bytes" [];
        /// Processor time of the tx thread, which serves all requests. At a rate near 1 the instance is saturated.
        TX_CPU: Counter "picodata_tx_cpu_seconds_total" [];
        /// Processor time of all threads.
        PROCESS_CPU: Counter "process_cpu_seconds_total" [];
        /// The size of the process in physical memory.
        PROCESS_MEMORY: Gauge "process_resident_memory_bytes" [];
        /// The time at which the instance started, in seconds since 1970.
        PROCESS_START: Gauge "process_start_time_seconds" [];
    }
    "Tasks" {
        /// On a master: the tasks that wait, including those that are not due yet.
        TASKS_WAITING: Gauge "picodata_tasks_waiting" ["queue"];
        /// On a master: the tasks that workers have claimed.
        TASKS_RUNNING: Gauge "picodata_tasks_running" ["queue"];
        /// On a master: the longest time for which the next task of any handler has been due; 0 if none is due.
        TASK_AGE: Gauge "picodata_task_queue_age_seconds" ["queue"];
        /// Tasks that succeeded while this instance was their master.
        TASKS_DONE: Counter "picodata_tasks_done_total" ["queue"];
        /// Attempts that failed and will be retried.
        TASK_RETRIES: Counter "picodata_task_retries_total" ["queue"];
        /// Tasks that became `dead` or `lost`.
        TASKS_FAILED: Counter "picodata_tasks_failed_total" ["queue"];
    }
    "Roles" {
        /// 1 unless the role is `unhealthy` on this instance, or has never been deployed successfully.
        ROLE_HEALTHY: Gauge "picodata_role_healthy" ["role"];
        /// Updates of the role's own metrics that exceeded a limit, and were dropped.
        ROLE_DROPPED_UPDATES: Counter "picodata_role_dropped_updates_total" ["role"];
    }
    "TLS" {
        /// With TLS: the Unix time at which the certificate of the option `tls`, `http` or `pg` expires.
        CERTIFICATE_EXPIRY: Gauge "picodata_certificate_expiry_timestamp_seconds" ["option"];
        /// With the option `tls`: 1 if its files are unusable, so that an earlier version of them is in use.
        TLS_CERTIFICATE_STALE: Gauge "picodata_tls_certificate_stale" [];
        /// With the option `tls`: IPROTO clients that are connected with TLS.
        TLS_CLIENTS: Gauge "picodata_tls_clients" [];
        /// With the option `tls`: connections of clients and instances in plain text, which `require_tls` would close.
        TLS_PLAINTEXT_CONNECTIONS: Gauge "picodata_tls_plaintext_connections" [];
        /// With the option `tls`: connections that were refused, or whose handshake failed. The log has the causes.
        TLS_FAILED_CONNECTIONS: Counter "picodata_tls_failed_connections_total" [];
    }
    "PostgreSQL protocol" {
        /// Connections that have logged in.
        PG_SESSIONS: Gauge "picodata_pg_sessions" [];
        /// The limit on connections that have logged in.
        PG_SESSIONS_LIMIT: Gauge "picodata_pg_sessions_limit" [];
        /// Connections that have not logged in yet.
        PG_PENDING_LOGINS: Gauge "picodata_pg_pending_logins" [];
        /// Connections that were refused or closed because too many were open.
        PG_CONNECTIONS_SHED: Counter "picodata_pg_connections_shed_total" [];
        /// With TLS: 1 if the files of the certificate and key are unusable, so that an earlier version is served.
        PG_CERTIFICATE_STALE: Gauge "picodata_pg_certificate_stale" [];
    }
    "HTTP server" {
        /// Open HTTP connections.
        HTTP_CONNECTIONS: Gauge "picodata_http_connections" [];
        /// HTTP connections that were closed because too many were open.
        HTTP_CONNECTIONS_SHED: Counter "picodata_http_connections_shed_total" [];
        /// With TLS: 1 if the files of the certificate and key are unusable, so that an earlier version is served.
        CERTIFICATE_STALE: Gauge "picodata_http_certificate_stale" [];
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const INTRODUCTION: &str = "# Metrics

<!-- Generated from src/metrics/src/registry.rs. -->

Each instance serves its own metrics at `/metrics`. [Monitoring](monitoring.md) describes how to scrape them, the
values of the label `operation`, and the metrics that roles add.
";

    fn documentation() -> String {
        let mut page = INTRODUCTION.to_owned();
        for (title, metrics) in SECTIONS {
            page += &format!("\n## {title}\n| name | type | labels | meaning |\n|---|---|---|---|\n");
            for Metric { name, kind, labels, help } in *metrics {
                let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
                let kind = format!("{kind:?}").to_lowercase();
                page += &format!("| `{name}` | {kind} | {} | {help} |\n", labels.join(", "));
            }
        }
        page
    }

    #[test]
    fn the_documentation_is_up_to_date() {
        let path = "../../docs/metrics.md";
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path, documentation()).unwrap();
        }
        assert!(std::fs::read_to_string(path).unwrap() == documentation(), "run this test with UPDATE_DOCS=1");
    }

    #[test]
    fn names_are_unique_and_only_counters_end_with_total() {
        let mut names = BTreeSet::new();
        for metric in SECTIONS.iter().flat_map(|(_, metrics)| *metrics) {
            assert!(names.insert(metric.name), "{}", metric.name);
            assert_eq!(metric.name.ends_with("_total"), metric.kind == Kind::Counter, "{}", metric.name);
        }
    }
}
