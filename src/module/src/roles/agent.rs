//! The agent: a fiber that keeps one role on this instance in line with the catalog. It compares the current state with
//! the catalog on every pass, and keeps no queue of commands.
//!
//! At most two versions are loaded: the serving one, and either a version on trial during this instance's turn of a
//! roll-out, or a retiring version whose calls have not ended yet.

use super::loaded::{LoadedRole, SANDBOX_KIND, role_error};
use super::package::Package;
use super::singleton::{self, Lease};
use crate::host::lua::sandbox;
use crate::host::{Deadline, WorkSignal, fiber};
use crate::node::{Node, TIMEOUT_DEFAULT};
use crate::router;
use catalog::programs::{ProgramChange, Release, Role, RoleChange, RoleError, Rollout};
use catalog::{Op, Setting, Shared, State};
use model::{Code, Error, Result};
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::rc::Rc;

/// The pause before a failed role is restarted doubles from the first value to the maximum.
const PAUSE_FIRST_MS: u64 = 200;
const PAUSE_MAX_MS: u64 = 30_000;
/// The pause before a failed proposal is retried.
const RETRY_MS: u64 = 200;

pub struct Agent {
    pub node: &'static Node,
    pub name: String,
    pub due: WorkSignal,
    pub lease: Lease,
    pub must_reload: Cell<bool>,
    /// The last catalog version that the agent has applied.
    pub applied_version: Cell<u64>,
    serving_version: RefCell<Option<Rc<LoadedRole>>>,
    trial: RefCell<Option<Trial>>,
    /// The retiring version, and the deadline for its calls to end.
    retiring: RefCell<Option<(Rc<LoadedRole>, Deadline)>>,
    backoff: RefCell<Option<Backoff>>,
    /// The time of the next pass if no event comes first.
    next_pass: Cell<Deadline>,
}

#[derive(Clone)]
struct Trial {
    rollout: u64,
    loaded: Result<Rc<LoadedRole>, RoleError>,
    /// The time at which the new version passes its trial if it stays healthy; None until it runs.
    settled: Option<Deadline>,
}

/// The last failure of the version that should serve, and its restart delay.
struct Backoff {
    release: Shared<Release>,
    /// The role's last error; None once the role runs again.
    error: Option<RoleError>,
    pause_ms: u64,
    retry: Deadline,
    /// A failure after this time restarts the backoff from the first pause.
    reset_at: Deadline,
}

/// A file that exists while a process starts a role for the first time. If that kills the process, the next process
/// delays the role, so that the cluster stays up long enough to configure or drop it.
struct StartMark {
    path: PathBuf,
    was_there: bool,
}

impl StartMark {
    fn set(agent: &Agent) -> StartMark {
        let path = Path::new(&agent.node.config.data_dir).join(format!("role.{}.starting", agent.name));
        let was_there = File::create_new(&path).is_err_and(|error| error.kind() == ErrorKind::AlreadyExists);
        StartMark { path, was_there }
    }
}

impl Drop for StartMark {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.path);
    }
}

impl Agent {
    pub fn new(node: &'static Node, name: &str) -> Result<Agent> {
        Ok(Agent {
            node,
            name: name.to_owned(),
            due: WorkSignal::new()?,
            lease: Lease::default(),
            must_reload: Cell::new(false),
            applied_version: Cell::new(0),
            serving_version: RefCell::default(),
            trial: RefCell::default(),
            retiring: RefCell::default(),
            backoff: RefCell::default(),
            next_pass: Cell::new(Deadline::NEVER),
        })
    }

    /// The version that takes new calls. A version on trial does so if the old one is absent or cannot run beside it.
    pub fn serving_version(&self) -> Option<Rc<LoadedRole>> {
        let serving = self.serving_version.borrow().clone();
        let stands_in =
            |tried: &Rc<LoadedRole>| tried.is_started() && serving.as_ref().is_none_or(|old| excludes(tried, old));
        self.trial_version().filter(stands_in).or(serving)
    }

    fn trial_version(&self) -> Option<Rc<LoadedRole>> {
        self.trial.borrow().as_ref()?.loaded.clone().ok()
    }

    pub fn loaded_versions(&self) -> impl Iterator<Item = Rc<LoadedRole>> {
        let retiring = self.retiring.borrow().clone().map(|(loaded, _)| loaded);
        [self.serving_version.borrow().clone(), self.trial_version(), retiring].into_iter().flatten()
    }

    pub fn last_error(&self) -> Option<RoleError> {
        self.backoff.borrow().as_ref()?.error.clone()
    }

    fn schedule_pass(&self, at: Deadline) {
        self.next_pass.set(self.next_pass.get().min(at));
    }

    /// Runs until the role is dropped or the process stops.
    pub fn run(self: &Rc<Self>) {
        while !fiber::is_cancelled() {
            self.due.wait_until(self.next_pass.replace(Deadline::NEVER));
            if super::IS_STOPPING.get() {
                return self.unload_all();
            }
            if self.must_reload.get() {
                self.unload_all();
                self.must_reload.set(false);
            }
            let (state, gone) = (self.node.state(), Role::default());
            let role = state.programs.roles.get(&self.name).map_or(&gone, |role| role);
            if self.applied_version.get() > 0 || self.may_begin(&state, role) {
                singleton::ensure_renewing(self);
                self.reconcile(&state, role);
            }
            // Release ports only now, so that a new version can take over those of the version that it replaces.
            sandbox::release_ports(SANDBOX_KIND, &self.name);
            super::notify();
            if !self.node.state().programs.roles.contains_key(&self.name) && self.loaded_versions().next().is_none() {
                return;
            }
        }
    }

    /// Whether the agent may start managing the role. This instance must be online, because its catalog may be stale
    /// until then, and the agents of the role's dependencies must have run.
    fn may_begin(&self, state: &State, role: &Role) -> bool {
        let mut needs =
            role.active_releases().flat_map(|release| &release.manifest.needs).filter_map(|name| super::agent(name));
        self.node.is_online(state) && needs.all(|needed| needed.applied_version.get() > 0)
    }

    fn unload_all(&self) {
        let all: Vec<Rc<LoadedRole>> = self.loaded_versions().collect();
        // Stop the versions before unregistering them, so that the fiber that enforces the singleton lease can still
        // interrupt them.
        all.iter().for_each(|loaded| loaded.stop());
        self.serving_version.take();
        self.retiring.take();
        if let Some(trial) = self.trial.borrow_mut().as_mut() {
            trial.loaded = Err(role_error("start", &Error::internal("Lua took more than lua_memory_max_mb")));
        }
        all.iter().for_each(|loaded| loaded.unload());
    }

    fn reconcile(&self, state: &State, role: &Role) {
        let me = &self.node.me.name;
        let wanted = role.release_on(me);
        let turn = role
            .rollout_in_switch_stage()
            .filter(|rollout| rollout.turn.as_ref().is_some_and(|(instance, _)| instance == me));
        if self.trial.borrow().as_ref().is_some_and(|trial| turn.is_none_or(|rollout| rollout.id != trial.rollout)) {
            match self.trial_version() {
                Some(tried) if wanted.is_some_and(|wanted| wanted.number == tried.release.number) => {
                    self.switch(Some(tried))
                }
                Some(tried) => tried.unload(),
                None => {}
            }
            self.trial.take();
        }
        match wanted {
            Some(release) => self.serve_with_backoff(state, role, release),
            None => self.switch(None),
        }
        self.retire(false);
        let error = self.last_error();
        if let Some(release) = wanted.filter(|_| role.errors.get(me) != error.as_ref()) {
            self.propose(RoleChange::Report { release: release.number, instance: me.clone(), error });
        }
        if self.applied_version.replace(state.version) == 0 {
            super::wake_agents();
        }
        super::notify();
        match turn {
            Some(rollout) => self.run_trial(state, role, rollout),
            None => self.request_turn(state, role),
        }
    }

    fn serve_with_backoff(&self, state: &State, role: &Role, release: &Shared<Release>) {
        // A different version or configuration is tried at once.
        self.backoff.borrow_mut().take_if(|backoff| backoff.release != *release);
        if let Some(backoff) = self.backoff.borrow().as_ref().filter(|backoff| !backoff.retry.has_passed()) {
            return self.schedule_pass(backoff.retry);
        }
        let is_first = self.applied_version.get() == 0 && release.manifest.hooks.contains("start");
        let mark = is_first.then(|| StartMark::set(self));
        let (served, first_ms) = match mark.as_ref().is_some_and(|mark| mark.was_there) {
            true => (
                Err(role_error("start", &Error::internal("the previous process exited while starting the role"))),
                PAUSE_MAX_MS,
            ),
            false => (self.serve(state, role, release), PAUSE_FIRST_MS),
        };
        let mut backoff = self.backoff.borrow_mut();
        let Err(failure) = served else {
            return backoff.iter_mut().for_each(|backoff| backoff.error = None);
        };
        let last = backoff.as_ref().filter(|last| !last.reset_at.has_passed());
        let pause_ms = last.map_or(first_ms, |last| (last.pause_ms * 2).min(PAUSE_MAX_MS));
        log::error!("role {}: {}: {}; it is started again in {pause_ms} ms", self.name, failure.step, failure.error);
        let (retry, reset_at) = (Deadline::after_ms(pause_ms), Deadline::after_ms(pause_ms + 2 * PAUSE_MAX_MS));
        *backoff = Some(Backoff { release: release.clone(), error: Some(failure), pause_ms, retry, reset_at });
        self.schedule_pass(retry);
    }

    fn serve(&self, state: &State, role: &Role, release: &Shared<Release>) -> Result<(), RoleError> {
        let serving = self.serving_version.borrow().clone().filter(|serving| serving.release.number == release.number);
        match serving {
            Some(serving)
                if self.trial_version().is_some_and(|tried| tried.is_started() && excludes(&tried, &serving)) =>
            {
                Ok(())
            }
            Some(serving) => self.apply_placement(state, role, release, &serving),
            None => {
                let loaded = self.obtain(state, release)?;
                // Register the version as retiring while it starts, so that the fiber that enforces the singleton lease
                // can interrupt it.
                self.retiring.replace(Some((Rc::clone(&loaded), Deadline::NEVER)));
                let tended = self.apply_placement(state, role, release, &loaded);
                self.retiring.take();
                self.switch(Some(loaded));
                tended
            }
        }
    }

    /// Returns this release of the role, loaded. Reuses the version that is being retired if it is the same release;
    /// otherwise unloads that version first.
    fn obtain(&self, state: &State, release: &Shared<Release>) -> Result<Rc<LoadedRole>, RoleError> {
        if let Some((loaded, _)) = self.retiring.borrow_mut().take_if(|(old, _)| old.release.number == release.number) {
            loaded.is_retiring.set(false);
            return Ok(loaded);
        }
        self.retire(true);
        let load = || {
            let is_lacking =
                |name: &&String| super::agent(name).is_none_or(|needed| needed.serving_version().is_none());
            if let Some(needed) = release.manifest.needs.iter().find(is_lacking) {
                return Err(Error::new(
                    Code::RoleFailed,
                    format!("it needs role \"{needed}\", which is not loaded here"),
                ));
            }
            LoadedRole::load(release.arc(), &Package::from_catalog(&state.programs, release.archive)?)
        };
        load().map(|(loaded, _)| loaded).map_err(|error| role_error("load", &error))
    }

    /// Starts or stops a role version, according to whether it should run on this instance.
    fn apply_placement(
        &self,
        state: &State,
        role: &Role,
        release: &Release,
        loaded: &Rc<LoadedRole>,
    ) -> Result<(), RoleError> {
        let may_run = || !release.is_singleton() || self.lease.is_held();
        if role.runs_on(state, release, &self.node.me.name) && may_run() {
            let others = self.loaded_versions().filter(|other| !Rc::ptr_eq(other, loaded) && excludes(other, loaded));
            others.for_each(|other| other.stop());
            loaded.ensure_running(&release.manifest.config, may_run)?;
            self.schedule_pass(loaded.next_check.get());
        } else if !loaded.is_draining_calls() {
            loaded.ensure_stopped(&release.manifest.config)?;
        }
        Ok(())
    }

    /// Sends new calls to another version, and retires the current one.
    fn switch(&self, to: Option<Rc<LoadedRole>>) {
        to.as_ref().inspect(|to| log::info!("role {}: version {} serves", self.name, to.manifest().version));
        if let Some(old) = self.serving_version.replace(to) {
            self.retire(true);
            old.is_retiring.set(true);
            let drain_ms = self.node.state().settings.integer_as_usize(Setting::RoleDrainS) as u64 * 1_000;
            self.retiring.replace(Some((old, Deadline::after_ms(drain_ms))));
        }
    }

    fn retire(&self, at_once: bool) {
        let retiring = self.retiring.borrow().clone();
        match retiring {
            Some((old, until)) if at_once || old.is_drained() || until.has_passed() => {
                old.unload();
                self.retiring.take();
            }
            Some((_, until)) => self.schedule_pass(until),
            None => {}
        }
    }

    fn request_turn(&self, state: &State, role: &Role) {
        let Some(rollout) = role.rollout_in_switch_stage().filter(|rollout| rollout.turn.is_none()) else { return };
        let can_load = self.retiring.borrow().as_ref().is_none_or(|(old, _)| old.release.number == rollout.to.number);
        if let Some(me) = role.next_instance_in_rollout(state).filter(|next| next.name == self.node.me.name && can_load)
        {
            let (instance, incarnation) = (me.name.clone(), me.incarnation);
            self.propose(RoleChange::Begin { rollout: rollout.id, instance, incarnation });
        }
    }

    fn run_trial(&self, state: &State, role: &Role, rollout: &Rollout) {
        let (release, instance) = (&rollout.to, self.node.me.name.clone());
        let known = self.trial.borrow().clone();
        let mut trial = known.unwrap_or_else(|| {
            let loaded = check_schedules(state, release).and_then(|()| self.obtain(state, release));
            Trial { rollout: rollout.id, loaded, settled: None }
        });
        self.trial.replace(Some(trial.clone()));
        if let Ok(loaded) = trial.loaded.clone() {
            if trial.settled.is_some_and(Deadline::has_passed) {
                loaded.next_check.set(Deadline::after_ms(0));
            }
            if let Err(error) = self.apply_placement(state, role, release, &loaded) {
                loaded.unload();
                trial.loaded = Err(error);
            } else if loaded.is_started() || !role.runs_on(state, release, &instance) {
                // A role without a `start` or `check` hook runs nothing by itself, so waiting would prove nothing.
                let runs =
                    loaded.is_started() && ["start", "check"].iter().any(|hook| release.manifest.hooks.contains(*hook));
                trial.settled.get_or_insert(Deadline::after_ms(if runs { rollout.settle_ms } else { 0 }));
            }
        }
        self.trial.replace(Some(trial.clone()));
        match (trial.loaded, trial.settled) {
            (Err(error), _) => {
                self.propose(RoleChange::Report { release: release.number, instance, error: Some(error) });
            }
            (_, Some(at)) if at.has_passed() => self.propose(RoleChange::Switched { rollout: rollout.id, instance }),
            (_, at) => self.schedule_pass(at.unwrap_or(Deadline::NEVER)),
        }
    }

    fn propose(&self, change: RoleChange) {
        let op = Op::Programs(ProgramChange::Role { name: self.name.clone(), change });
        if let Err(error) = self.node.propose(op, Deadline::after(TIMEOUT_DEFAULT)) {
            log::debug!("role {}: {error}", self.name);
            self.schedule_pass(Deadline::after_ms(RETRY_MS));
        }
    }
}

/// Whether two versions of a role must not run at the same time, because one is a singleton.
fn excludes(one: &LoadedRole, other: &LoadedRole) -> bool {
    one.release.is_singleton() || other.release.is_singleton()
}

/// Checks the tables and procedures that schedules name. This happens only now, because the migrations may create them.
fn check_schedules(state: &State, release: &Release) -> Result<(), RoleError> {
    release.manifest.schedules.iter().try_for_each(|(name, schedule)| {
        let found = router::submission::policy_of(state, &schedule.submission.task);
        let found = found.and_then(|_| router::get()?.hash_sharding_key(&schedule.submission));
        found.map(drop).map_err(|error| role_error(&format!("schedule {name}"), &error))
    })
}
