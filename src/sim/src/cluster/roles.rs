//! A role with `place: one` that is deployed repeatedly, to exercise the catalog's roll-outs and the singleton lease.

use super::node::{Node, Process};
use super::raft::RaftInput;
use super::world::{World, error_text};
use crate::invariants::CheckResult;
use crate::scenario::Defect;
use catalog::Op;
use catalog::op::FORMAT_WITH_PROGRAMS;
use catalog::programs::{
    Archive, LeaseWindow, Manifest, ProgramChange, Release, RoleChange, RoleError, SingletonLease,
};
use model::msgpack::{write_map_len, write_str};

const ROLE: &str = "only";
const RENEW_MS: u64 = LeaseWindow::LEASE_MS / 8;

/// A process's state of the singleton lease.
#[derive(Default)]
pub struct SingletonState {
    tenancy: LeaseWindow,
    /// The context id of the last Raft read that renews the role's lease, and the time when the read began, in
    /// milliseconds.
    read: (u64, u64),
}

impl Process {
    fn singleton_lease(&self) -> Option<SingletonLease> {
        let seat = self.state.programs.roles.get(ROLE)?.singleton_lease.clone();
        seat.filter(|seat| seat.instance == self.name && seat.incarnation == self.incarnation)
    }

    /// Returns the instance's next step in the roll-out, if it has one.
    fn rollout_step(&self, fails: bool) -> Option<RoleChange> {
        let role = self.state.programs.roles.get(ROLE)?;
        let (rollout, instance) = (role.rollout_in_switch_stage()?, self.name.clone());
        match &rollout.turn {
            Some((of, _)) if *of != instance => None,
            Some(_) if fails => {
                let error = Some(RoleError { step: "start".into(), error: "by chance".into() });
                Some(RoleChange::Report { release: rollout.to.number, instance, error })
            }
            Some(_) => Some(RoleChange::Switched { rollout: rollout.id, instance }),
            None if role.next_instance_in_rollout(&self.state)?.name != instance => None,
            None => Some(RoleChange::Begin { rollout: rollout.id, instance, incarnation: self.incarnation }),
        }
    }
}

fn change(change: RoleChange) -> Op {
    Op::Programs(ProgramChange::Role { name: ROLE.into(), change })
}

impl World {
    /// Deploys a new version or rolls one back, as an operator would.
    pub fn deploy(&mut self) -> CheckResult {
        let Some(leader) = self.leader() else { return Ok(()) };
        let Some(process) = self.process(leader).filter(|process| process.state.format >= FORMAT_WITH_PROGRAMS) else {
            return Ok(());
        };
        let (at, digest) = (process.name.clone(), process.state.version);
        if self.rng.chance(1, 4) {
            return self.propose(leader, change(RoleChange::Rollback { down: false, at, now_us: 0 }));
        }
        let mut yaml = Vec::new();
        write_map_len(&mut yaml, 3);
        ["name", ROLE, "place", "one", "version", &digest.to_string()]
            .iter()
            .for_each(|word| write_str(&mut yaml, word));
        let (manifest, archive) = (Manifest::read(&yaml, 0).map_err(error_text)?, Archive { digest, pieces: 1 });
        let release = Box::new(Release { number: 0, manifest, archive, migrations: Vec::new() });
        self.propose(leader, Op::Programs(ProgramChange::Upload { digest, at: 0, bytes: yaml.into() }))?;
        self.propose(leader, change(RoleChange::Deploy { release, settle_ms: 0 }))
    }

    /// Runs an instance's step of the roll-out, and renews its lease.
    pub fn run_role(&mut self, number: u64) -> CheckResult {
        let (now_ms, fails, context) = (self.local_time_us(number) / 1_000, self.rng.chance(1, 30), self.calls + 1);
        self.calls = context;
        let Some(process) = self.process(number) else { return Ok(()) };
        let turn = process.rollout_step(fails);
        if process.singleton_lease().is_some() && now_ms >= process.singleton.read.1 + RENEW_MS {
            process.singleton.read = (context, now_ms);
            self.push_input(number, RaftInput::Read(context))?;
        }
        self.report.rollout_steps += u64::from(turn.is_some());
        turn.map_or(Ok(()), |turn| self.propose(number, change(turn)))?;
        match self.holders()[..] {
            [first, second, ..] => {
                Err(format!("one_holder: i{first} and i{second} both run a role that is to run once"))
            }
            _ => Ok(()),
        }
    }

    /// Renews the singleton lease after a read through Raft has completed.
    pub fn on_lease_confirmed(&mut self, number: u64, context: u64) {
        let (now_ms, skips_wait) =
            (self.local_time_us(number) / 1_000, self.options.defect == Some(Defect::SkipsLeaseWait));
        let Some(process) = self.process(number).filter(|process| process.singleton.read.0 == context) else { return };
        let (Some(seat), SingletonState { tenancy, read }) = (process.singleton_lease(), &mut process.singleton) else {
            return;
        };
        tenancy.confirm(&seat, read.1, now_ms);
        if skips_wait {
            tenancy.from_ms = 0;
        }
    }

    fn holders(&self) -> Vec<u64> {
        let holds = |node: &&Node| {
            node.process().is_some_and(|it| it.singleton.tenancy.is_valid_at(self.local_time_us(node.number) / 1_000))
        };
        self.nodes.values().filter(holds).map(|node| node.number).collect()
    }

    /// Whether no roll-out is under way, and the role runs if it has a version.
    pub fn is_role_stable(&self, state: &catalog::State) -> bool {
        let role = state.programs.roles.get(ROLE);
        role.is_none_or(|role| role.rollout.is_none() && self.holders().len() == usize::from(role.current.is_some()))
    }
}
