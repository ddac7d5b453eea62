//! Rollouts, singleton leases and migrations.

use super::migration::{Migration, MigrationProgress, MigrationStepRecord};
use super::*;
use crate::tests::{bootstrap, joining_instance, table};
use crate::{CasGuard, Entry, InstanceState, Op};
use model::{Format, SchemaChange};

struct Cluster(State);

impl Cluster {
    /// Three instances that are online.
    fn new() -> Cluster {
        let mut cluster = Cluster(State::default());
        cluster.apply(bootstrap(1)).unwrap();
        for n in 2..=3 {
            cluster
                .apply(Op::Join { instance: joining_instance(n, 0, "a"), tier: "default".into(), replaces: None })
                .unwrap();
        }
        let names: Vec<InstanceName> = cluster.0.topology.instances.keys().cloned().collect();
        names.iter().for_each(|name| cluster.set(name, InstanceState::Online));
        cluster
    }

    fn apply(&mut self, op: Op) -> Result<u64, Code> {
        self.enter(Entry::new(op))
    }

    /// Applies an entry, checking the encoding of the entry and the snapshot, and that a refused entry changes nothing.
    fn enter(&mut self, entry: Entry) -> Result<u64, Code> {
        let (entry, before) = (Entry::from_bytes(&entry.to_bytes().unwrap(), Format::NEWEST).unwrap(), self.0.digest());
        let result = self.0.apply(self.0.index + 1, &entry).into_result().map_err(|error| error.code);
        assert!(result.is_ok() || self.0.digest() == before);
        assert_eq!(State::from_bytes(&self.0.to_bytes().unwrap(), Format::NEWEST).unwrap(), self.0);
        result
    }

    fn set(&mut self, instance: &InstanceName, state: InstanceState) {
        let incarnation = self.0.topology.instances[instance].incarnation;
        self.apply(Op::SetInstanceState { instance: instance.clone(), incarnation, state }).unwrap();
    }

    fn change(&mut self, change: RoleChange) -> Result<u64, Code> {
        self.apply(Op::Programs(ProgramChange::Role { name: "r".into(), change }))
    }

    fn role(&self) -> &Role {
        &self.0.programs.roles["r"]
    }

    fn version(&self) -> &str {
        &self.role().current.as_ref().unwrap().manifest.version
    }

    fn deploy(&mut self, digest: u64, migrations: &[(&str, bool)]) -> Result<u64, Code> {
        let version = digest.to_string();
        let yaml =
            rmp_serde::to_vec(&BTreeMap::from([("name", "r"), ("place", "one"), ("version", &version)])).unwrap();
        let file = |&(name, has_down): &(&str, bool)| Migration {
            name: name.into(),
            digest: 0,
            has_down,
            is_half_undone: false,
        };
        let (manifest, archive) = (Manifest::read(&yaml, 0).unwrap(), Archive { digest, pieces: 1 });
        let release =
            Box::new(Release { number: 0, manifest, archive, migrations: migrations.iter().map(file).collect() });
        self.apply(Op::Programs(ProgramChange::Upload { digest, at: 0, bytes: yaml.into() }))?;
        self.change(RoleChange::Deploy { release, settle_ms: 0 })
    }

    /// The next instance takes its turn.
    fn begin(&mut self) -> Option<(u64, InstanceName)> {
        let (rollout, next) =
            (self.role().rollout_in_switch_stage()?.id, self.role().next_instance_in_rollout(&self.0)?.clone());
        let begun =
            self.change(RoleChange::Begin { rollout, instance: next.name.clone(), incarnation: next.incarnation });
        begun.ok().map(|_| (rollout, next.name))
    }

    fn switch(&mut self) -> Option<InstanceName> {
        let (rollout, instance) = self.begin()?;
        self.change(RoleChange::Switched { rollout, instance: instance.clone() }).ok().map(|_| instance)
    }

    fn roll_out(&mut self, digest: u64) -> Vec<InstanceName> {
        self.deploy(digest, &[]).unwrap();
        std::iter::from_fn(|| self.switch()).collect()
    }

    fn migrate(&mut self, progress: MigrationProgress) {
        self.change(RoleChange::Migrate { ticket: self.role().running_migrations().unwrap().ticket, progress })
            .unwrap();
    }
}

/// A cluster with a role, a queue and a schedule.
pub(crate) fn state_with_programs() -> State {
    let mut cluster = Cluster::new();
    cluster.roll_out(1);
    let options = rmp_serde::to_vec(&BTreeMap::from([("task", "r.a"), ("cron", "@daily")])).unwrap();
    let schedule = Some(Box::new(Schedule::read(&options, model::access::ADMIN, 0).unwrap()));
    let change = QueueChange { paused: Some(true), ..QueueChange::default() };
    cluster.apply(Op::Programs(ProgramChange::SetSchedule { name: "s".into(), schedule })).unwrap();
    cluster.apply(Op::Programs(ProgramChange::SetQueue { name: "q".into(), change })).unwrap();
    cluster.0
}

#[test]
fn the_lease_holder_switches_first_and_offline_instances_are_skipped() {
    let mut cluster = Cluster::new();
    let order = cluster.roll_out(1);
    assert_eq!((order.len(), &order[0]), (3, &cluster.role().singleton_lease.as_ref().unwrap().instance));
    cluster.set(&order[0], InstanceState::Offline);
    let seat = cluster.role().singleton_lease.clone().unwrap();
    assert_ne!(seat.instance, order[0]);
    assert_eq!((cluster.roll_out(2).len(), cluster.version()), (2, "2"));
    cluster.set(&order[0], InstanceState::Online);
    assert_eq!(cluster.role().singleton_lease, Some(seat));
}

#[test]
fn one_instance_switches_at_a_time_and_its_failure_rolls_back() {
    let mut cluster = Cluster::new();
    cluster.roll_out(1);
    cluster.deploy(2, &[]).unwrap();
    let (first, (_, second)) = (cluster.switch().unwrap(), cluster.begin().unwrap());
    assert_eq!((cluster.begin(), cluster.deploy(3, &[])), (None, Err(Code::Conflict)));
    assert_eq!(cluster.role().release_on(&first).unwrap().manifest.version, "2");
    cluster.set(&second, InstanceState::Offline);
    assert_eq!(cluster.role().release_on(&first).unwrap().manifest.version, "1");
    assert_eq!(cluster.role().failure.as_ref().unwrap().instance, second);
}

#[test]
fn only_the_files_of_the_last_two_versions_are_kept() {
    let mut cluster = Cluster::new();
    (1..=3).for_each(|digest| _ = cluster.roll_out(digest));
    assert!(cluster.0.programs.archives.keys().eq(&[2, 3]));
    cluster.change(RoleChange::Drop { forgets_migrations: false }).unwrap();
    assert!(cluster.0.programs.archives.is_empty());
}

#[test]
fn a_new_leader_sees_the_applied_migration_step_and_fences_the_old_leader() {
    let mut cluster = Cluster::new();
    cluster.deploy(1, &[("1", true)]).unwrap();
    let guard = CasGuard::Migration { role: "r".into(), ticket: cluster.role().running_migrations().unwrap().ticket };
    let change = SchemaChange::CreateTable { table: table("t", false) };
    let step = Entry::guarded(Op::SchemaPrepare { change, timeout_ms: 0, by: model::access::ADMIN }, guard);
    cluster.enter(step.clone()).unwrap();
    cluster.migrate(MigrationProgress::Resumed);
    assert_eq!(cluster.role().running_migrations().unwrap().receipt, Some(MigrationStepRecord::Prepared(1)));
    assert_eq!(cluster.enter(step), Err(Code::Cancelled));
    cluster.migrate(MigrationProgress::Stepped);
    assert_eq!(cluster.role().running_migrations().unwrap().receipt, None);
}

#[test]
fn a_failed_migration_is_undone_up_to_the_first_file_without_a_down_part() {
    let mut cluster = Cluster::new();
    cluster.deploy(1, &[("1", true), ("2", false), ("3", true), ("4", true)]).unwrap();
    (0..3).for_each(|_| cluster.migrate(MigrationProgress::FileDone));
    cluster.migrate(MigrationProgress::Failed { instance: "i1".into(), error: "no".into() });
    assert!(cluster.role().running_migrations().unwrap().files.iter().map(|file| &file.name).eq(["3"]));
    cluster.migrate(MigrationProgress::FileDone);
    assert!(cluster.0.programs.migrated["r"].iter().map(|file| &file.name).eq(["1", "2"]));
    assert_eq!(cluster.role().status_name(&cluster.0), "failed");
}

impl Cluster {
    /// Deploys a version with the files 1 to `last`, and runs those that are new.
    fn migrate_to(&mut self, last: u64) {
        let names: Vec<String> = (1..=last).map(|number| number.to_string()).collect();
        self.deploy(last, &names.iter().map(|name| (name.as_str(), true)).collect::<Vec<_>>()).unwrap();
        self.run_script();
    }

    /// Returns the files that ran.
    fn run_script(&mut self) -> Vec<String> {
        let files = self.role().running_migrations().map_or(Vec::new(), |script| script.files.clone());
        files.into_iter().map(|file| file.name).inspect(|_| self.migrate(MigrationProgress::FileDone)).collect()
    }

    fn switch_all(&mut self) {
        while self.switch().is_some() {}
    }

    fn roll_back(&mut self, down: bool) -> Result<u64, Code> {
        self.change(RoleChange::Rollback { down, at: "i1".into(), now_us: 0 })
    }

    /// Version 2 runs, and version 3 was rolled back after its migration.
    fn after_failed_upgrade() -> Cluster {
        let mut cluster = Cluster::new();
        cluster.0.format = crate::op::FORMAT_7;
        for version in 1..=2 {
            cluster.migrate_to(version);
            cluster.switch_all();
        }
        cluster.migrate_to(3);
        cluster.roll_back(false).unwrap();
        cluster
    }
}

#[test]
fn a_rollback_with_down_first_undoes_the_migrations_of_a_failed_version() {
    let mut cluster = Cluster::after_failed_upgrade();
    cluster.roll_back(true).unwrap();
    assert_eq!((cluster.run_script(), cluster.version()), (vec!["3".to_owned()], "2"));
    assert!(cluster.0.programs.archives.keys().eq(&[1, 2]));
    cluster.roll_back(true).unwrap();
    cluster.switch_all();
    assert_eq!((cluster.run_script(), cluster.version()), (vec!["2".to_owned()], "1"));
}

#[test]
fn down_migrations_can_still_run_after_a_rollback_without_them() {
    let mut cluster = Cluster::after_failed_upgrade();
    cluster.roll_back(false).unwrap();
    cluster.switch_all();
    cluster.roll_back(true).unwrap();
    assert_eq!(cluster.run_script(), ["3", "2"]);
    assert_eq!(cluster.roll_back(true), Err(Code::NoSuchRole));
}

#[test]
fn a_migration_cannot_be_undone_while_a_later_one_is_applied() {
    let mut cluster = Cluster::after_failed_upgrade();
    cluster.deploy(4, &[("1", true), ("2", true)]).unwrap();
    cluster.roll_back(false).unwrap();
    assert_eq!(cluster.roll_back(true), Err(Code::InUse));
}

#[test]
fn a_rollback_does_not_undo_migrations_applied_before_the_role_was_dropped() {
    let mut cluster = Cluster::after_failed_upgrade();
    cluster.change(RoleChange::Drop { forgets_migrations: false }).unwrap();
    cluster.migrate_to(4);
    cluster.roll_back(false).unwrap();
    cluster.roll_back(true).unwrap();
    assert_eq!(cluster.run_script(), ["4"]);
}
