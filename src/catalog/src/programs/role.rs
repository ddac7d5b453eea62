//! Deployed roles and the rollout of their versions. Instances switch one at a time, and the log orders their turns:
//!
//! ```text
//! Deploy            the rollout starts; the Raft leader runs the migrations
//! Begin i1          i1 starts the new version beside the old one
//! Switched i1       it stayed healthy for `settle`: i1 sends new calls to it
//! Begin i2, ...     once all online instances have switched, it becomes the current version
//! Report i2 ...     or: the new version fails, or i2 dies during its turn, and the rollout is rolled back
//! ```

use super::config::Config;
use super::history::AbandonedRelease;
use super::migration::{Migration, MigrationProgress, MigrationScript};
use super::{Archive, Manifest, PlacementMode, Programs, SingletonLease};
use crate::apply::conflict;
use crate::op::FORMAT_7;
use crate::shared::Shared;
use crate::state::State;
use crate::topology::Instance;
use model::{Code, Error, InstanceName, Result};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

const ROLES_MAX: usize = 100;
/// The number of versions of a role whose file hashes are remembered.
const VERSIONS_MAX: usize = 100;

/// A version of a role as it was deployed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The catalog version at which this role version was deployed.
    pub number: u64,
    pub manifest: Manifest,
    pub archive: Archive,
    pub migrations: Vec<Migration>,
}

impl Release {
    pub fn is_singleton(&self) -> bool {
        self.manifest.place.copies == PlacementMode::One
    }

    pub fn migration(&self, name: &str) -> Option<&Migration> {
        self.migrations.iter().find(|file| file.name == name)
    }
}

/// An error of a role on one instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoleError {
    /// The step that failed: a hook such as `start`, or the name of a migration.
    pub step: String,
    pub error: String,
}

/// The reason why a rollout was rolled back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolloutFailure {
    pub rollout: u64,
    pub version: String,
    pub instance: InstanceName,
    #[serde(rename = "trouble")]
    pub cause: RoleError,
}

impl fmt::Display for RolloutFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let RolloutFailure { version, instance, cause: RoleError { step, error }, .. } = self;
        write!(f, "version {version} failed on {instance} in {step}: {error}")
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RolloutStage {
    /// Migrations are running: up before instances switch; down after they have switched, or after a failure.
    Migrating(MigrationScript),
    Switching,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollout {
    /// The rollout's id: the catalog version at which it began.
    pub id: u64,
    pub to: Shared<Release>,
    pub stage: RolloutStage,
    pub settle_ms: u64,
    /// The instance whose turn it is to try the role's new version, and its incarnation.
    pub turn: Option<(InstanceName, u64)>,
    pub switched: BTreeSet<InstanceName>,
    /// The down migrations to run once all instances have switched.
    pub afterwards: Option<MigrationScript>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Role {
    pub name: String,
    /// None until a first rollout has succeeded.
    pub current: Option<Shared<Release>>,
    pub previous: Option<Shared<Release>>,
    pub rollout: Option<Rollout>,
    /// The failure of the last finished rollout.
    pub failure: Option<RolloutFailure>,
    /// The instances on which the current version is unhealthy.
    #[serde(rename = "troubles")]
    pub errors: BTreeMap<InstanceName, RoleError>,
    #[serde(rename = "seat")]
    pub singleton_lease: Option<SingletonLease>,
    /// The functions and tasks of all versions so far. Privileges on them last as long as the role.
    pub exported: BTreeSet<String>,
    /// The last versions that were current, with the hashes of their files.
    versions: Vec<(String, u64)>,
    /// From format 7 on: kept while a version that failed, or was rolled back, has left migrations applied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) abandoned: Option<AbandonedRelease>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RoleChange {
    Deploy {
        release: Box<Release>,
        settle_ms: u64,
    },
    /// Returns to the previous version, or cancels the rollout in progress. `at` is the instance that got the request.
    Rollback {
        down: bool,
        at: InstanceName,
        now_us: i64,
    },
    /// Applies only if the configuration is still `before`.
    Configure {
        before: Config,
        config: Config,
    },
    Drop {
        forgets_migrations: bool,
    },
    Begin {
        rollout: u64,
        instance: InstanceName,
        incarnation: u64,
    },
    Switched {
        rollout: u64,
        instance: InstanceName,
    },
    /// Reports the health of the release with this number on an instance.
    Report {
        release: u64,
        instance: InstanceName,
        #[serde(rename = "trouble")]
        error: Option<RoleError>,
    },
    Migrate {
        ticket: u64,
        progress: MigrationProgress,
    },
}

impl RoleChange {
    pub(super) fn is_administrative(&self) -> bool {
        use RoleChange::{Configure, Deploy, Drop, Rollback};
        matches!(self, Deploy { .. } | Rollback { .. } | Configure { .. } | Drop { .. })
    }
}

impl fmt::Display for RoleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RoleChange::Deploy { release, .. } => write!(f, "deploy {}", release.manifest.version),
            RoleChange::Rollback { down, .. } => write!(f, "roll back{}", if *down { " with the schema" } else { "" }),
            RoleChange::Configure { .. } => f.write_str("configure"),
            RoleChange::Drop { .. } => f.write_str("drop"),
            RoleChange::Begin { instance, .. } => write!(f, "{instance} tries the new version"),
            RoleChange::Switched { instance, .. } => write!(f, "{instance} has switched"),
            RoleChange::Report { instance, error: None, .. } => write!(f, "healthy on {instance}"),
            RoleChange::Report { instance, error: Some(error), .. } => {
                write!(f, "{} fails on {instance}", error.step)
            }
            RoleChange::Migrate { .. } => f.write_str("migrate"),
        }
    }
}

impl Role {
    /// The current version, and the one being rolled out.
    pub fn active_releases(&self) -> impl Iterator<Item = &Shared<Release>> {
        self.current.iter().chain(self.rollout.iter().map(|rollout| &rollout.to))
    }

    pub(super) fn archives(&self) -> impl Iterator<Item = Archive> {
        let abandoned = self.abandoned.iter().map(|abandoned| &abandoned.release);
        let releases = self.active_releases().chain(&self.previous).chain(abandoned).map(|release| release.archive);
        releases.chain(self.running_migrations().map(|script| script.archive))
    }

    /// The migrations that are running.
    pub fn running_migrations(&self) -> Option<&MigrationScript> {
        if let RolloutStage::Migrating(script) = &self.rollout.as_ref()?.stage { Some(script) } else { None }
    }

    /// Whether the migrations run down because one of them has failed, and not on request.
    pub fn is_undoing_failed_migration(&self) -> bool {
        self.rollout.as_ref().zip(self.failure.as_ref()).is_some_and(|(rollout, failure)| failure.rollout == rollout.id)
    }

    /// The rollout, if it is in the stage where instances switch.
    pub fn rollout_in_switch_stage(&self) -> Option<&Rollout> {
        self.rollout.as_ref().filter(|rollout| rollout.stage == RolloutStage::Switching)
    }

    /// The version that takes new calls on an instance.
    pub fn release_on(&self, instance: &InstanceName) -> Option<&Shared<Release>> {
        let switched = self.rollout_in_switch_stage().filter(|rollout| rollout.switched.contains(instance));
        switched.map(|rollout| &rollout.to).or(self.current.as_ref())
    }

    /// The instances that should run a version.
    pub fn host_instances<'s>(&self, state: &'s State, release: &Release) -> Vec<&'s Instance> {
        match release.is_singleton() {
            true => {
                self.singleton_lease.iter().filter_map(|lease| state.topology.instances.get(&lease.instance)).collect()
            }
            false => release.manifest.place.choose(state, &self.name),
        }
    }

    pub fn runs_on(&self, state: &State, release: &Release, instance: &InstanceName) -> bool {
        self.host_instances(state, release).iter().any(|holder| holder.name == *instance)
    }

    /// The instance whose turn is next. Instances that run the version go first, so that a bad one is found before it
    /// serves calls.
    pub fn next_instance_in_rollout<'s>(&self, state: &'s State) -> Option<&'s Instance> {
        let rollout = self.rollout_in_switch_stage()?;
        let mut all = self.host_instances(state, &rollout.to).into_iter().chain(state.topology.instances.values());
        all.find(|instance| instance.is_online() && !rollout.switched.contains(&instance.name))
    }

    /// The errors on instances that are online.
    pub fn current_errors(&self, state: &State) -> impl Iterator<Item = (&InstanceName, &RoleError)> {
        self.errors.iter().filter(|(name, _)| state.topology.instances.get(name).is_some_and(Instance::is_online))
    }

    /// The role's status as one word, for display.
    pub fn status_name(&self, state: &State) -> &'static str {
        match &self.current {
            _ if self.running_migrations().is_some() => "migrating",
            _ if self.rollout.is_some() => "deploying",
            None => "failed",
            Some(_) if self.current_errors(state).next().is_some() => "unhealthy",
            Some(_) if !state.broken_schedules(self).is_empty() => "unhealthy",
            Some(release) if self.host_instances(state, release).is_empty() => "unplaced",
            Some(_) => "healthy",
        }
    }

    /// Updates the rollout and the singleton lease to match the instances in `state`; None if nothing changes.
    pub(super) fn reconcile(&self, state: &State) -> Option<Role> {
        let mut role = self.rollout_in_switch_stage().and_then(|rollout| match &rollout.turn {
            Some((instance, incarnation)) if !state.topology.is_alive(instance, *incarnation) => {
                let error = "the instance went away while it tried this version".into();
                Some(self.clone().fail_rollout(instance, RoleError { step: "start".into(), error }))
            }
            None if !rollout.switched.is_empty() && self.next_instance_in_rollout(state).is_none() => {
                Some(self.finish_rollout(rollout))
            }
            _ => None,
        });
        let lease = role.as_ref().unwrap_or(self).choose_singleton_lease(state);
        if lease != self.singleton_lease {
            role.get_or_insert_with(|| self.clone()).singleton_lease = lease;
        }
        role
    }

    /// Chooses the singleton lease. The holder keeps it as long as its process is alive and matches the placement.
    fn choose_singleton_lease(&self, state: &State) -> Option<SingletonLease> {
        let mut releases =
            self.rollout_in_switch_stage().map(|rollout| &rollout.to).into_iter().chain(self.active_releases());
        let place = &releases.find(|release| release.is_singleton())?.manifest.place;
        let stays = |lease: &SingletonLease| {
            state.topology.is_alive(&lease.instance, lease.incarnation)
                && place.matching_instances(state).any(|instance| instance.name == lease.instance)
        };
        self.singleton_lease.clone().filter(stays).or_else(|| {
            let next = place.choose(state, &self.name).pop()?;
            Some(SingletonLease { instance: next.name.clone(), incarnation: next.incarnation, number: state.version })
        })
    }

    fn finish_rollout(&self, rollout: &Rollout) -> Role {
        let mut role = Role { failure: None, errors: BTreeMap::new(), ..self.clone() };
        let replaced = role.current.replace(rollout.to.clone());
        // A second rollback must not restore the version that the first one removed.
        role.previous = replaced.filter(|replaced| replaced.number < rollout.to.number);
        let down = |script| Rollout { stage: RolloutStage::Migrating(script), afterwards: None, ..rollout.clone() };
        role.rollout = rollout.afterwards.clone().map(down);
        role.versions.insert(0, (rollout.to.manifest.version.clone(), rollout.to.archive.digest));
        role.versions.truncate(VERSIONS_MAX);
        role
    }

    pub(super) fn record_failure(&mut self, instance: &InstanceName, cause: RoleError) {
        let Some(Rollout { id, to, .. }) = &self.rollout else { return };
        let (version, instance) = (to.manifest.version.clone(), instance.clone());
        self.failure = Some(RolloutFailure { rollout: *id, version, instance, cause });
    }

    fn fail_rollout(mut self, instance: &InstanceName, cause: RoleError) -> Role {
        self.record_failure(instance, cause);
        Role { rollout: None, ..self }
    }

    /// Errors: `Conflict` while a rollout is in progress.
    fn check_no_rollout(&self) -> Result<()> {
        let Some(rollout) = &self.rollout else { return Ok(()) };
        let message = format!("version {} of role \"{}\" is being deployed", rollout.to.manifest.version, self.name);
        Err(conflict(message).with_hint("wait for it to finish, or cancel it with rollback"))
    }

    fn roll_out(&mut self, to: Shared<Release>, stage: RolloutStage, settle_ms: u64, id: u64) -> &mut Rollout {
        let switched = BTreeSet::new();
        self.rollout.insert(Rollout { id, to, stage, settle_ms, turn: None, switched, afterwards: None })
    }

    /// Returns the rollout with this id if it is the turn of instance `of` to switch versions. With `of` None, it must
    /// be no instance's turn.
    fn require_turn(&mut self, id: u64, of: Option<&InstanceName>) -> Result<&mut Rollout> {
        let has_turn = |rollout: &Rollout| rollout.turn.as_ref().map(|(instance, _)| instance) == of;
        let rollout =
            self.rollout.as_mut().filter(|one| one.id == id && one.stage == RolloutStage::Switching && has_turn(one));
        rollout.ok_or_else(|| conflict("it is not this instance's turn".into()))
    }

    fn apply_report(mut self, release: u64, instance: &InstanceName, error: Option<&RoleError>) -> Role {
        let is_new = self.rollout_in_switch_stage().is_some_and(|rollout| rollout.to.number == release);
        match error.cloned() {
            Some(error) if is_new => return self.fail_rollout(instance, error),
            None => _ = self.errors.remove(instance),
            Some(_) if self.current.as_ref().is_none_or(|current| current.number != release) => {}
            Some(error) => _ = self.errors.insert(instance.clone(), error),
        }
        self
    }
}

impl Programs {
    pub(super) fn change_role(&mut self, state: &State, name: &str, change: &RoleChange, version: u64) -> Result<()> {
        let mut role = match (self.role(name), change) {
            (Err(_), RoleChange::Deploy { .. }) => Role { name: name.to_owned(), ..Role::default() },
            (known, _) => Role::clone(known?),
        };
        match change {
            RoleChange::Deploy { release, settle_ms } => {
                let script = self.check_deploy(state, release)?;
                self.archive_chunks(release.archive)?;
                role.exported.extend(release.manifest.functions.iter().chain(release.manifest.tasks.keys()).cloned());
                let to = Shared::new(Release { number: version, ..Release::clone(release) });
                if state.format >= FORMAT_7 {
                    role.abandoned = Some(self.abandoned_release_on_failure(&role, &to));
                }
                role.roll_out(to, script.map_or(RolloutStage::Switching, RolloutStage::Migrating), *settle_ms, version);
            }
            RoleChange::Rollback { down: false, at, .. } if role.rollout_in_switch_stage().is_some() => {
                role =
                    role.fail_rollout(at, RoleError { step: "rollback".into(), error: "taken back on request".into() });
            }
            RoleChange::Rollback { down, now_us, .. } => self.roll_back(state, &mut role, *down, *now_us, version)?,
            RoleChange::Configure { before, config } => {
                role.check_no_rollout()?;
                let current = role.current.as_mut().filter(|current| current.manifest.config == *before);
                let current = current.ok_or_else(|| conflict("the role was changed meanwhile".into()))?;
                current.make_mut().manifest.config.clone_from(config);
            }
            RoleChange::Drop { forgets_migrations } => return self.drop_role(&role, *forgets_migrations),
            RoleChange::Begin { rollout, instance, incarnation } => {
                if !state.topology.is_alive(instance, *incarnation) {
                    return Err(conflict(format!("instance \"{instance}\" is not online")));
                }
                role.require_turn(*rollout, None)?.turn = Some((instance.clone(), *incarnation));
            }
            RoleChange::Switched { rollout, instance } => {
                let rollout = role.require_turn(*rollout, Some(instance))?;
                rollout.turn = None;
                rollout.switched.insert(instance.clone());
            }
            RoleChange::Report { release, instance, error } => {
                role = role.apply_report(*release, instance, error.as_ref());
            }
            RoleChange::Migrate { ticket, progress } => self.migrate(state, &mut role, *ticket, progress)?,
        }
        self.put_role(role);
        Ok(())
    }

    pub(super) fn put_role(&mut self, mut role: Role) {
        if role.rollout.is_none() && self.leftover_migrations(&role).is_empty() {
            role.abandoned = None;
        }
        if let Some(current) = &role.current {
            self.set_schedules_of(&role.name, &current.manifest.schedules);
        }
        self.roles.insert(role.name.clone(), Shared::new(role));
    }

    /// Checks that a version can be deployed; returns its new migrations.
    ///
    /// Errors: `Conflict`, `AlreadyExists`, `NoSuchRole`, `Config`, `LimitExceeded`.
    pub fn check_deploy(&self, state: &State, release: &Release) -> Result<Option<MigrationScript>> {
        let Manifest { name, version, place, .. } = &release.manifest;
        if let Some(role) = self.roles.get(name) {
            role.check_no_rollout()?;
            if role.versions.iter().any(|(known, digest)| known == version && *digest != release.archive.digest) {
                let message = format!("version {version} of role \"{name}\" already exists with other files");
                let hint = "raise the version in role.yaml, or deploy drafts with --watch";
                return Err(Error::new(Code::AlreadyExists, message).with_hint(hint));
            }
        } else if self.roles.len() >= ROLES_MAX {
            return Err(Error::new(Code::LimitExceeded, format!("a cluster has {ROLES_MAX} roles at most")));
        }
        let is_its = |routine: &&String| routine.split_once('.').is_some_and(|(of, _)| of == name);
        if let Some(routine) = state.schema.routines.keys().find(is_its) {
            let error =
                Error::new(Code::AlreadyExists, format!("routine \"{routine}\" uses this role's name as its prefix"));
            return Err(error.with_hint("rename one of the two"));
        }
        self.check_needs(&release.manifest)?;
        self.check_schedule_count(state, &release.manifest)?;
        place.check(state)?;
        MigrationScript::up(state, release)
    }

    fn check_needs(&self, manifest: &Manifest) -> Result<()> {
        let name = &manifest.name;
        let (mut seen, mut left) = (BTreeSet::new(), vec![(name.clone(), manifest)]);
        while let Some((path, manifest)) = left.pop() {
            for needed in manifest.needs.iter().filter(|needed| seen.insert(*needed)) {
                let path = format!("{path} needs {needed}");
                if needed == name {
                    return Err(Error::new(Code::Config, format!("circular dependency between roles: {path}")));
                }
                let Some(role) = self.roles.get(needed).filter(|role| role.current.is_some()) else {
                    let error = Error::new(Code::NoSuchRole, format!("{path}, which is not deployed"));
                    return Err(error.with_hint(format!("deploy {needed} first")));
                };
                left.extend(role.active_releases().map(|release| (path.clone(), &release.manifest)));
            }
        }
        Ok(())
    }

    fn roll_back(&self, state: &State, role: &mut Role, down: bool, now_us: i64, version: u64) -> Result<()> {
        role.check_no_rollout()?;
        if let Some(AbandonedRelease { release, .. }) = role.abandoned.as_ref().filter(|_| down)
            && let Some(script) = MigrationScript::down(state, release, self.leftover_migrations(role))?
        {
            let to = role.current.as_ref().unwrap_or(release).clone();
            role.roll_out(to, RolloutStage::Migrating(script), 0, version);
            return Ok(());
        }
        let (Some(current), Some(mut previous)) = (&role.current, role.previous.clone()) else {
            let error = Error::new(Code::NoSuchRole, format!("role \"{}\" has no previous version", role.name));
            return Err(error.with_hint("deploy the version that you want"));
        };
        self.check_needs(&previous.manifest)?;
        self.check_schedule_count(state, &previous.manifest)?;
        let beyond = current.migrations.iter().rev().filter(|file| previous.migration(&file.name).is_none());
        let beyond: Vec<&Migration> = beyond.collect();
        if state.format >= FORMAT_7 {
            if down {
                self.check_down_order(role)?;
            }
            let abandoned = role.abandoned.get_or_insert_with(|| AbandonedRelease::new(current));
            abandoned.files.extend(beyond.iter().map(|file| file.name.clone()));
        }
        let afterwards = if down { MigrationScript::down(state, current, beyond)? } else { None };
        // A restored schedule has no record of its last run, so start it from now: it must not fire for past periods
        // again.
        previous.make_mut().manifest.schedules.values_mut().for_each(|schedule| schedule.since_us = now_us);
        role.roll_out(previous, RolloutStage::Switching, 0, version).afterwards = afterwards;
        Ok(())
    }

    fn drop_role(&mut self, role: &Role, forgets_migrations: bool) -> Result<()> {
        role.check_no_rollout()?;
        let name = &role.name;
        self.roles.remove(name);
        self.set_schedules_of(name, &BTreeMap::new());
        let needing = self.manifests().find(|other| other.needs.contains(name)).map(|other| ("role", &other.name));
        let mut using = self.schedules.iter().filter(|(_, schedule)| role.exported.contains(&schedule.submission.task));
        if let Some((kind, user)) = needing.or(using.next().map(|(schedule, _)| ("schedule", schedule))) {
            let error = Error::new(Code::InUse, format!("{kind} \"{user}\" needs role \"{name}\""));
            return Err(error.with_hint("drop that first"));
        }
        if forgets_migrations {
            self.migrated.remove(name);
        }
        Ok(())
    }
}
