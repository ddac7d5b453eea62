//! The catalog of an in-memory cluster: the real state machine, with entries applied directly and no Raft.

use catalog::{Entry, JoiningInstance, Op, Outcome, PendingChange, SequencePosition, SequenceState, State, TierSpec};
use model::{AccessChange, Code, Error, Result, SchemaChange, Sequence, Table, TableId, TierName};
use std::collections::BTreeMap;
use std::sync::Arc;

pub(super) struct Catalog {
    pub state: State,
    pub row_counts: BTreeMap<TableId, u64>,
    index: u64,
}

impl Catalog {
    /// A catalog with the tier that all tables are in.
    pub fn new(bucket_count: u32) -> Self {
        let mut catalog = Self { state: State::default(), row_counts: BTreeMap::new(), index: 0 };
        let instance = JoiningInstance {
            name: "r1_1".into(),
            uuid: "00000000-0000-0000-0000-000000000001".into(),
            address: "127.0.0.1:3301".into(),
            failure_domain: BTreeMap::new(),
            lost_power: false,
            labels: Default::default(),
            predecessor: None,
            max_format: model::Format::FIRST,
        };
        let tier = TierSpec { name: TierName::from(super::TIER), replication_factor: 1, bucket_count, can_vote: true };
        let id = "00000000-0000-0000-0000-000000000000".into();
        let bootstrap = Op::Bootstrap {
            cluster: "memory".into(),
            format: model::Format::NEWEST,
            id,
            instance,
            tier,
            settings: BTreeMap::new(),
        };
        catalog.apply(bootstrap).expect("a cluster begins");
        catalog
    }

    fn apply(&mut self, op: Op) -> Result<()> {
        self.index += 1;
        match self.state.apply(self.index, &Entry::new(op)) {
            Outcome::Applied { .. } => Ok(()),
            Outcome::Conflict(error) | Outcome::Refused(error) => Err(error),
        }
    }

    pub fn table(&self, name: &str) -> Option<Arc<Table>> {
        self.state.schema.operable_table(name)
    }

    /// Prepares a schema change; None when it has completed already.
    pub fn prepare(&mut self, change: &SchemaChange) -> Result<Option<PendingChange>> {
        self.apply(Op::SchemaPrepare { change: change.clone(), timeout_ms: 1000, by: model::access::ADMIN })?;
        Ok(self.state.schema.pending.first().cloned())
    }

    /// Changes users, roles or privileges as `admin`.
    pub fn change_access(&mut self, change: AccessChange) -> Result<()> {
        self.apply(Op::ChangeAccess { change, by: model::access::ADMIN })
    }

    pub fn commit(&mut self, pending: &PendingChange) -> Result<()> {
        self.apply(Op::SchemaCommit { id: pending.id })
    }

    pub fn abort(&mut self, pending: &PendingChange, error: &Error) -> Result<()> {
        self.apply(Op::SchemaAbort { id: pending.id, reason: error.message.clone() })
    }

    /// Sets the position of a sequence as `admin`.
    pub fn set_sequence(&mut self, sequence: &Sequence, last: i64, is_called: bool) -> Result<()> {
        let position = SequencePosition { last, is_called };
        self.apply(Op::SequenceSet { id: sequence.id, position, by: model::access::ADMIN })
    }

    /// Allocates the next values of a sequence.
    pub fn next_sequence_values(&mut self, sequence: &Sequence, count: usize) -> Result<Vec<i64>> {
        let mut numbers = Vec::with_capacity(count);
        while numbers.len() < count {
            let Some(SequenceState { sequence, next, .. }) = self.state.sequences.running.get(&sequence.id) else {
                return Err(Error::new(Code::SchemaChanged, "the sequence was dropped"));
            };
            let from = next.ok_or_else(|| sql_cluster::sequence_exhausted(sequence))?;
            let (taken, _) = sequence.available_values(from, (count - numbers.len()) as u32);
            numbers.extend((0..i64::from(taken)).map(|n| from + n * sequence.increment));
            self.apply(Op::SequenceLease { id: sequence.id, from, count: taken })?;
        }
        Ok(numbers)
    }
}
