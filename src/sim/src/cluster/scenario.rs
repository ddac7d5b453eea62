//! The parameters that are drawn from a seed: the cluster's size, its settings and the fault rates.

use crate::network::LinkQuality;
use catalog::TierSpec;
use consensus::Rng;
use model::Value;
use std::collections::BTreeMap;

pub const BUCKETS: u32 = 8;
pub const KEY_COUNT: u64 = 12;

/// The settings of a run. Times are in microseconds of the simulated clock.
#[derive(Clone, Debug)]
pub struct ClusterScenario {
    pub nodes: u64,
    pub tier: TierSpec,
    pub settings: BTreeMap<String, Value>,
    pub quality: LinkQuality,
    pub disk_latency_max_us: u64,
    pub disk_stall_permille: u64,
    pub faults_every_us: u64,
    pub clients_every_us: u64,
    pub operator_every_us: u64,
    pub faulty_us: u64,
    pub log_entries_max: u64,
    pub message_bytes_max: u64,
    /// The share of transactions that have a snapshot. Each snapshot brings all logical clocks together.
    pub snapshots_percent: u64,
    /// The most rows that a commit writes in one box transaction.
    pub rows_per_slice: usize,
}

impl ClusterScenario {
    pub fn random(rng: &mut Rng) -> Self {
        let quality = LinkQuality {
            loss_permille: *rng.pick(&[0, 5, 20]).unwrap_or(&0),
            duplicate_permille: *rng.pick(&[0, 10, 50]).unwrap_or(&0),
            delay_min_us: 100,
            delay_max_us: *rng.pick(&[1_000, 5_000, 40_000]).unwrap_or(&0),
            straggler_permille: *rng.pick(&[0, 5, 20]).unwrap_or(&0),
        };
        let replication_factor = rng.range(2, 4) as u32;
        let replicasets = if replication_factor == 2 { 2 } else { rng.range(1, 3) };
        let min_in_sync = *rng.pick(&[1, 1, 2]).unwrap_or(&1);
        let mut settings = BTreeMap::from([("min_in_sync".to_owned(), Value::Integer(min_in_sync))]);
        settings.insert("move_buckets_max".into(), Value::Integer(2));
        settings.insert("ack_timeout_ms".into(), Value::Integer(3_000));
        Self {
            nodes: u64::from(replication_factor) * replicasets,
            tier: TierSpec { name: "default".into(), replication_factor, bucket_count: BUCKETS, can_vote: true },
            settings,
            quality,
            disk_latency_max_us: *rng.pick(&[100, 2_000, 20_000]).unwrap_or(&0),
            disk_stall_permille: *rng.pick(&[0, 5, 20]).unwrap_or(&0),
            faults_every_us: *rng.pick(&[500_000, 1_500_000, 3_000_000]).unwrap_or(&0),
            clients_every_us: *rng.pick(&[5_000, 20_000, 50_000]).unwrap_or(&0),
            operator_every_us: 4_000_000,
            faulty_us: *rng.pick(&[15_000_000, 25_000_000, 40_000_000]).unwrap_or(&0),
            log_entries_max: *rng.pick(&[10, 50, 200]).unwrap_or(&0),
            message_bytes_max: *rng.pick(&[4_000, 1 << 20]).unwrap_or(&0),
            snapshots_percent: 0,
            rows_per_slice: usize::MAX,
        }
    }

    /// Ensures several replicasets, and shortens the run, in which transactions add many events. The operator is
    /// busier, so that it still has moves and schema changes.
    pub fn with_transactions(mut self, rng: &mut Rng) -> Self {
        let (factor, replicasets) = *rng.pick(&[(2, 2), (2, 2), (2, 3), (3, 2), (1, 3)]).unwrap_or(&(2, 2));
        (self.tier.replication_factor, self.nodes) = (factor, u64::from(factor) * replicasets);
        self.quality.delay_max_us = self.quality.delay_max_us.min(15_000);
        self.disk_latency_max_us = self.disk_latency_max_us.min(8_000);
        self.snapshots_percent = *rng.pick(&[0, 10, 25, 50]).unwrap_or(&0);
        self.rows_per_slice = *rng.pick(&[1, 2, usize::MAX]).unwrap_or(&1);
        let (faults_every_us, faulty_us) = (self.faults_every_us / 2 + 600_000, 8_000_000);
        Self { faults_every_us, faulty_us, clients_every_us: 40_000, operator_every_us: 1_200_000, ..self }
    }

    /// A step of a draft needs all masters and many entries, so faults are rarer, and links and disks are better.
    pub fn with_drafts(mut self) -> Self {
        self.quality.delay_max_us = self.quality.delay_max_us.min(3_000);
        self.quality.loss_permille /= 4;
        self.quality.straggler_permille /= 4;
        self.disk_latency_max_us = self.disk_latency_max_us.min(2_000);
        Self { faulty_us: 12_000_000, faults_every_us: 2 * self.faults_every_us, clients_every_us: 200_000, ..self }
    }

    /// Gives a run with transactions two tiers. Faults are rarer, so that relocations finish within its short time.
    pub fn with_relocations(mut self) -> Self {
        self.tier.replication_factor = 2;
        Self { nodes: 6, operator_every_us: 300_000, faults_every_us: 2 * self.faults_every_us, ..self }
    }

    /// Adds machines for a second tier, a busier operator, and a replacement delay short enough for spares to be used
    /// in a run.
    pub fn with_tiers(mut self, rng: &mut Rng) -> Self {
        self.settings.insert("replace_after_s".into(), Value::Integer(rng.range(1, 6) as i64));
        Self { nodes: rng.range(5, 9), operator_every_us: 700_000, faults_every_us: 2 * self.faults_every_us, ..self }
    }
}
