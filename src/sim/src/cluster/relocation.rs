//! Relocation of keys to another tier: drives the catalog's phases and its `StaleBatchFilter` as the module does.

use super::message::Message;
use super::moves::{MoveStep, Rows};
use super::node::{Process, number_of};
use super::scenario::KEY_COUNT;
use super::store::Key;
use super::tiers::{TABLE, bucket_by_tiering, bucket_of};
use super::world::World;
use crate::invariants::CheckResult;
use crate::scenario::Defect;
use catalog::placement::relocation::{RelocationHeader, RelocationPhase, RelocationStage, StaleBatchFilter};
use catalog::{Op, PlacementOp, State};
use model::ReplicasetName;
use sharding::Tenure;
use std::collections::{BTreeMap, BTreeSet};

const BATCH_KEYS_MAX: usize = 2;
/// A request is repeated after this long without a response.
const RETRY_US: u64 = 200_000;
const SEALED_US: u64 = 600_000;

#[derive(Default)]
pub struct RelocationState {
    gate: StaleBatchFilter,
    sender: Option<Sender>,
    /// The stage in which this process sealed its keys, and when.
    seal: Option<(RelocationStage, u64)>,
    /// The stage that this process last reported to the catalog, and when.
    last_reported: Option<(RelocationStage, u64)>,
}

struct Sender {
    of: (u64, Tenure),
    /// The keys that move to another tier, with their destination replicasets.
    leavers: BTreeMap<Key, ReplicasetName>,
    /// Keys that have not been copied yet. `changed` has those that changed after they were sent.
    uncopied: BTreeSet<Key>,
    changed: BTreeSet<Key>,
    /// The batch in flight: its number, its keys and its send time.
    flight: Option<(u64, Vec<Key>, u64)>,
}

impl RelocationState {
    pub fn is_sealed(&self, state: &State) -> bool {
        self.seal.zip(state.placement.relocation.as_ref()).is_some_and(|((stage, _), now)| stage == now.stage())
    }

    /// Records a client's write to a key.
    pub fn record_write(&mut self, key: Key) {
        if let Some(sender) = self.sender.as_mut().filter(|sender| sender.leavers.contains_key(&key)) {
            sender.changed.insert(key);
        }
    }

    /// Whether a stage should be reported to the catalog now.
    fn is_due(&mut self, stage: RelocationStage, now_us: u64) -> bool {
        let is_due = self.last_reported.is_none_or(|(told, at_us)| told != stage || now_us >= at_us + RETRY_US);
        self.last_reported = if is_due { Some((stage, now_us)) } else { self.last_reported };
        is_due
    }
}

impl Sender {
    fn new(state: &State, home: &ReplicasetName, of: (u64, Tenure)) -> Self {
        let leaver = |key| {
            let next = state.schema.tables.get(TABLE)?.location.shadow.as_ref()?;
            let (from, to) =
                (state.placement.owner(bucket_of(state, key)?)?, state.placement.owner(bucket_by_tiering(next, key))?);
            (from == home && to != home).then(|| (key, to.clone()))
        };
        let leavers: BTreeMap<_, _> = (0..KEY_COUNT).filter_map(leaver).collect();
        Self { of, uncopied: leavers.keys().copied().collect(), leavers, changed: BTreeSet::new(), flight: None }
    }
}

impl World {
    /// Performs a master's next action in the relocation.
    pub fn relocate(&mut self, number: u64) -> CheckResult {
        let (now_us, seals) = (self.now_us, self.options.defect != Some(Defect::SwitchesUnsealed));
        let Some(process) = self.process(number).filter(|process| process.is_writable) else { return Ok(()) };
        let Some(relocation) = process.state.placement.relocation.clone() else { return Ok(()) };
        let Some((tenure, home)) = process.tenure().zip(process.catalog_entry().map(|me| me.replicaset.clone())) else {
            return Ok(());
        };
        let Process { state, relocating, store, transactions, .. } = process;
        let (stage, is_awaited) = (relocation.stage(), state.pending_replicasets(&relocation).contains(&home));
        if !relocation.is_before_switch() {
            if is_awaited && relocating.is_due(stage, now_us) {
                let tier = state.topology.replicasets.get(&home).and_then(|home| state.placement.map(&home.tier));
                let is_copy = |key: &&Key| bucket_of(state, **key).and_then(|bucket| tier?.owner(bucket)).is_none();
                let copies = store.lists.keys().filter(is_copy).map(|key| (*key, None)).collect();
                self.change_rows(number, relocation.id, MoveStep::RelocationStage(stage), copies);
            }
            return Ok(());
        }
        let is_settled = !state.placement.moves.values().any(|record| relocation.involves(&record.tier));
        if !is_settled || !state.bucket_owners_in(&relocation.from).contains(&home) {
            return Ok(());
        }
        let of = (relocation.id, tenure);
        relocating.sender.take_if(|sender| sender.of != of);
        let sender = relocating.sender.get_or_insert_with(|| Sender::new(state, &home, of));
        let is_copied = sender.uncopied.is_empty();
        let is_even = sender.changed.is_empty() && sender.flight.is_none() && !transactions.has_commits_in_flight();
        let sealed_us = relocating.seal.filter(|_| relocating.is_sealed(state)).map(|(_, at_us)| now_us - at_us);
        match relocation.phase {
            _ if !is_copied => {}
            RelocationPhase::Sealing if sealed_us.is_none() && seals => {
                relocating.seal = Some((stage, now_us));
                self.report.seals += 1;
            }
            RelocationPhase::Sealing if sealed_us > Some(SEALED_US) && relocating.is_due(stage, now_us) => {
                self.propose(
                    number,
                    Op::Placement(PlacementOp::Reopen { id: relocation.id, round: relocation.round }),
                )?;
            }
            phase
                if is_awaited && (is_even || phase == RelocationPhase::Copying) && relocating.is_due(stage, now_us) =>
            {
                self.change_rows(number, relocation.id, MoveStep::RelocationStage(stage), vec![]);
            }
            _ => {}
        }
        self.send_batch(number, home);
        Ok(())
    }

    /// Sends the current values of some keys, unless a batch is in flight.
    fn send_batch(&mut self, number: u64, home: ReplicasetName) -> Option<()> {
        self.calls += 1;
        let (now_us, batch) = (self.now_us, self.calls);
        let Process { state, relocating, store, .. } = self.process(number)?;
        let Sender { of, leavers, uncopied, changed, flight } = relocating.sender.as_mut()?;
        changed.extend(
            flight.take_if(|(.., at_us)| now_us >= *at_us + RETRY_US).into_iter().flat_map(|(_, keys, _)| keys),
        );
        let due = || uncopied.iter().chain(changed.iter()).copied();
        let to = leavers.get(&due().next().filter(|_| flight.is_none())?)?;
        let receiver = state.topology.tenure(to)?;
        let keys: Vec<Key> = due().filter(|key| leavers.get(key) == Some(to)).take(BATCH_KEYS_MAX).collect();
        let rows = keys.iter().map(|key| (*key, store.lists.get(key).cloned())).collect();
        changed.retain(|key| !keys.contains(key));
        *flight = Some((batch, keys, now_us));
        let machine = number_of(receiver.instance.as_str());
        let envelope = RelocationHeader {
            relocation: of.0,
            from: (home, of.1.clone()),
            to: (to.clone(), receiver),
            number: batch,
        };
        self.send(number, machine, Message::RelocationBatch { envelope: envelope.into(), rows });
        Some(())
    }

    pub fn on_relocation_batch(&mut self, number: u64, from: u64, envelope: &RelocationHeader, rows: Rows) {
        let stores_late_rows = self.options.defect == Some(Defect::StoresLateRows);
        let is_addressed =
            |process: &&mut Process| process.is_writable && process.tenure().as_ref() == Some(&envelope.to.1);
        let Some(process) = self.process(number).filter(is_addressed) else { return };
        let is_late = process.state.version >= envelope.relocation;
        if process.relocating.gate.admit(&process.state, envelope).is_ok() || stores_late_rows && is_late {
            self.change_rows(number, envelope.relocation, MoveStep::RelocationBatch(from, envelope.number), rows);
        }
    }

    pub fn on_relocation_ack(&mut self, number: u64, parcel: u64) -> CheckResult {
        if let Some(sender) = self.process(number).and_then(|process| process.relocating.sender.as_mut())
            && let Some((_, keys, _)) = sender.flight.take_if(|(sent, ..)| *sent == parcel)
        {
            sender.uncopied.retain(|key| !keys.contains(key));
        }
        self.relocate(number)
    }

    /// Reports that a master's part of a stage is done and on all in-sync members.
    pub fn report_stage_done(&mut self, number: u64, stage: RelocationStage) -> CheckResult {
        let done = |me: &mut Process| {
            Some(PlacementOp::PhaseDone {
                stage,
                replicaset: me.catalog_entry()?.replicaset.clone(),
                tenure: me.tenure()?,
            })
        };
        self.process(number).and_then(done).map_or(Ok(()), |done| self.propose(number, Op::Placement(done)))
    }
}
