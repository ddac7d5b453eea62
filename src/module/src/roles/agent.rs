//! The agent: a fiber that keeps one role on this instance in line with the catalog. It compares the current state with
//! the catalog on every pass, and keeps no queue of commands.
//!
//! At most two versions are loaded: the serving one, and either a version on trial during this instance's turn of a
//! roll-out, or a retiring version whose calls have not ended yet.

use super::loaded::{KIND, Loaded, trouble};
use super::package::Package;
use super::seat::{self, Lease};
use crate::host::{Deadline, Due, fiber, sandbox};
use crate::node::{Node, TIMEOUT_DEFAULT};
use crate::router;
use catalog::programs::{ProgramChange, Release, Role, RoleChange, Rollout, Trouble};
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
    pub due: Due,
    pub lease: Lease,
    pub must_reload: Cell<bool>,
    /// The last catalog version that the agent has applied.
    pub followed: Cell<u64>,
    serving: RefCell<Option<Rc<Loaded>>>,
    trial: RefCell<Option<Trial>>,
    /// The retiring version, and the deadline for its calls to end.
    retiring: RefCell<Option<(Rc<Loaded>, Deadline)>>,
    setback: RefCell<Option<Setback>>,
    /// The time of the next pass if no event comes first.
    next_look: Cell<Deadline>,
}

#[derive(Clone)]
struct Trial {
    rollout: u64,
    loaded: Result<Rc<Loaded>, Trouble>,
    /// The time at which it will have been healthy for long enough; None until it runs.
    settled: Option<Deadline>,
}

/// The last failure of the version that should serve, and its restart delay.
struct Setback {
    release: Shared<Release>,
    /// None once it runs again.
    trouble: Option<Trouble>,
    pause_ms: u64,
    retry: Deadline,
    /// A failure after this time restarts the backoff from the first pause.
    forgiven: Deadline,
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
            due: Due::new()?,
            lease: Lease::default(),
            must_reload: Cell::new(false),
            followed: Cell::new(0),
            serving: RefCell::default(),
            trial: RefCell::default(),
            retiring: RefCell::default(),
            setback: RefCell::default(),
            next_look: Cell::new(Deadline::NEVER),
        })
    }

    /// The version that takes new calls. A version on trial does so if the old one is absent or cannot run beside it.
    pub fn serving(&self) -> Option<Rc<Loaded>> {
        let serving = self.serving.borrow().clone();
        let stands_in =
            |tried: &Rc<Loaded>| tried.is_started() && serving.as_ref().is_none_or(|old| excludes(tried, old));
        self.tried().filter(stands_in).or(serving)
    }

    fn tried(&self) -> Option<Rc<Loaded>> {
        self.trial.borrow().as_ref()?.loaded.clone().ok()
    }

    pub fn loaded(&self) -> impl Iterator<Item = Rc<Loaded>> {
        let retiring = self.retiring.borrow().clone().map(|(loaded, _)| loaded);
        [self.serving.borrow().clone(), self.tried(), retiring].into_iter().flatten()
    }

    pub fn trouble(&self) -> Option<Trouble> {
        self.setback.borrow().as_ref()?.trouble.clone()
    }

    fn look_again(&self, at: Deadline) {
        self.next_look.set(self.next_look.get().min(at));
    }

    /// Runs until the role is dropped or the process stops.
    pub fn run(self: &Rc<Self>) {
        while !fiber::is_cancelled() {
            self.due.wait_until(self.next_look.replace(Deadline::NEVER));
            if super::IS_ENDING.get() {
                return self.unload_all();
            }
            if self.must_reload.get() {
                self.unload_all();
                self.must_reload.set(false);
            }
            let (state, gone) = (self.node.state(), Role::default());
            let role = state.programs.roles.get(&self.name).map_or(&gone, |role| role);
            if self.followed.get() > 0 || self.may_begin(&state, role) {
                seat::keep(self);
                self.follow(&state, role);
            }
            // Release ports only now, so that a new version can take over those of the version that it replaces.
            sandbox::release_ports(KIND, &self.name);
            super::notify();
            if !self.node.state().programs.roles.contains_key(&self.name) && self.loaded().next().is_none() {
                return;
            }
        }
    }

    /// Whether the first pass may run: this instance must be online, because its catalog may be stale until then, and
    /// the roles that this one needs must go first.
    fn may_begin(&self, state: &State, role: &Role) -> bool {
        let mut needs = role.live().flat_map(|release| &release.manifest.needs).filter_map(|name| super::agent(name));
        self.node.is_online(state) && needs.all(|needed| needed.followed.get() > 0)
    }

    fn unload_all(&self) {
        let all: Vec<Rc<Loaded>> = self.loaded().collect();
        // Stop them while they are still listed, so that the lease's fiber can find them.
        all.iter().for_each(|loaded| loaded.stop());
        self.serving.take();
        self.retiring.take();
        if let Some(trial) = self.trial.borrow_mut().as_mut() {
            trial.loaded = Err(trouble("start", &Error::internal("Lua took more than lua_memory_max_mb")));
        }
        all.iter().for_each(|loaded| loaded.unload());
    }

    fn follow(&self, state: &State, role: &Role) {
        let me = &self.node.me.name;
        let wanted = role.release_on(me);
        let turn = role.switching().filter(|rollout| rollout.turn.as_ref().is_some_and(|(instance, _)| instance == me));
        if self.trial.borrow().as_ref().is_some_and(|trial| turn.is_none_or(|rollout| rollout.id != trial.rollout)) {
            match self.tried() {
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
        let trouble = self.trouble();
        if let Some(release) = wanted.filter(|_| role.troubles.get(me) != trouble.as_ref()) {
            self.propose(RoleChange::Report { release: release.number, instance: me.clone(), trouble });
        }
        if self.followed.replace(state.version) == 0 {
            super::wake_agents();
        }
        super::notify();
        match turn {
            Some(rollout) => self.try_out(state, role, rollout),
            None => self.ask_for_turn(state, role),
        }
    }

    fn serve_with_backoff(&self, state: &State, role: &Role, release: &Shared<Release>) {
        // A different version or configuration is tried at once.
        self.setback.borrow_mut().take_if(|backoff| backoff.release != *release);
        if let Some(backoff) = self.setback.borrow().as_ref().filter(|backoff| !backoff.retry.has_passed()) {
            return self.look_again(backoff.retry);
        }
        let is_first = self.followed.get() == 0 && release.manifest.hooks.contains("start");
        let mark = is_first.then(|| StartMark::set(self));
        let (served, first_ms) = match mark.as_ref().is_some_and(|mark| mark.was_there) {
            true => (
                Err(trouble("start", &Error::internal("the last process ended while it started the role"))),
                PAUSE_MAX_MS,
            ),
            false => (self.serve(state, role, release), PAUSE_FIRST_MS),
        };
        let mut backoff = self.setback.borrow_mut();
        let Err(trouble) = served else {
            return backoff.iter_mut().for_each(|backoff| backoff.trouble = None);
        };
        let last = backoff.as_ref().filter(|last| !last.forgiven.has_passed());
        let pause_ms = last.map_or(first_ms, |last| (last.pause_ms * 2).min(PAUSE_MAX_MS));
        log::error!("role {}: {}: {}; it is started again in {pause_ms} ms", self.name, trouble.step, trouble.error);
        let (retry, forgiven) = (Deadline::after_ms(pause_ms), Deadline::after_ms(pause_ms + 2 * PAUSE_MAX_MS));
        *backoff = Some(Setback { release: release.clone(), trouble: Some(trouble), pause_ms, retry, forgiven });
        self.look_again(retry);
    }

    fn serve(&self, state: &State, role: &Role, release: &Shared<Release>) -> Result<(), Trouble> {
        let serving = self.serving.borrow().clone().filter(|serving| serving.release.number == release.number);
        match serving {
            Some(serving) if self.tried().is_some_and(|tried| tried.is_started() && excludes(&tried, &serving)) => {
                Ok(())
            }
            Some(serving) => self.tend(state, role, release, &serving),
            None => {
                let loaded = self.obtain(state, release)?;
                // List it temporarily, so that the lease's fiber can find it while it starts.
                self.retiring.replace(Some((Rc::clone(&loaded), Deadline::NEVER)));
                let tended = self.tend(state, role, release, &loaded);
                self.retiring.take();
                self.switch(Some(loaded));
                tended
            }
        }
    }

    /// Returns the retiring version if it is this release; otherwise unloads that and loads this release.
    fn obtain(&self, state: &State, release: &Shared<Release>) -> Result<Rc<Loaded>, Trouble> {
        if let Some((loaded, _)) = self.retiring.borrow_mut().take_if(|(old, _)| old.release.number == release.number) {
            loaded.is_retiring.set(false);
            return Ok(loaded);
        }
        self.retire(true);
        let load = || {
            let is_lacking = |name: &&String| super::agent(name).is_none_or(|needed| needed.serving().is_none());
            if let Some(needed) = release.manifest.needs.iter().find(is_lacking) {
                return Err(Error::new(
                    Code::RoleFailed,
                    format!("it needs role \"{needed}\", which is not loaded here"),
                ));
            }
            Loaded::load(release.arc(), &Package::stored(&state.programs, release.archive)?)
        };
        load().map(|(loaded, _)| loaded).map_err(|error| trouble("load", &error))
    }

    /// Starts or stops a version according to its placement.
    fn tend(&self, state: &State, role: &Role, release: &Release, loaded: &Rc<Loaded>) -> Result<(), Trouble> {
        let may_run = || !release.is_exclusive() || self.lease.holds();
        if role.is_held_by(state, release, &self.node.me.name) && may_run() {
            let others = self.loaded().filter(|other| !Rc::ptr_eq(other, loaded) && excludes(other, loaded));
            others.for_each(|other| other.stop());
            loaded.keep_running(&release.manifest.config, may_run)?;
            self.look_again(loaded.next_check.get());
        } else if !loaded.is_finishing() {
            loaded.keep_stopped(&release.manifest.config)?;
        }
        Ok(())
    }

    /// Sends new calls to another version, and retires the current one.
    fn switch(&self, to: Option<Rc<Loaded>>) {
        to.as_ref().inspect(|to| log::info!("role {}: version {} serves", self.name, to.manifest().version));
        if let Some(old) = self.serving.replace(to) {
            self.retire(true);
            old.is_retiring.set(true);
            let drain_ms = self.node.state().settings.count(Setting::RoleDrainS) as u64 * 1_000;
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
            Some((_, until)) => self.look_again(until),
            None => {}
        }
    }

    fn ask_for_turn(&self, state: &State, role: &Role) {
        let Some(rollout) = role.switching().filter(|rollout| rollout.turn.is_none()) else { return };
        let has_room = self.retiring.borrow().as_ref().is_none_or(|(old, _)| old.release.number == rollout.to.number);
        if let Some(me) = role.next_turn(state).filter(|next| next.name == self.node.me.name && has_room) {
            let (instance, incarnation) = (me.name.clone(), me.incarnation);
            self.propose(RoleChange::Begin { rollout: rollout.id, instance, incarnation });
        }
    }

    fn try_out(&self, state: &State, role: &Role, rollout: &Rollout) {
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
            if let Err(trouble) = self.tend(state, role, release, &loaded) {
                loaded.unload();
                trial.loaded = Err(trouble);
            } else if loaded.is_started() || !role.is_held_by(state, release, &instance) {
                // A role without a `start` or `check` hook runs nothing by itself, so waiting would prove nothing.
                let runs =
                    loaded.is_started() && ["start", "check"].iter().any(|hook| release.manifest.hooks.contains(*hook));
                trial.settled.get_or_insert(Deadline::after_ms(if runs { rollout.settle_ms } else { 0 }));
            }
        }
        self.trial.replace(Some(trial.clone()));
        match (trial.loaded, trial.settled) {
            (Err(trouble), _) => {
                self.propose(RoleChange::Report { release: release.number, instance, trouble: Some(trouble) });
            }
            (_, Some(at)) if at.has_passed() => self.propose(RoleChange::Switched { rollout: rollout.id, instance }),
            (_, at) => self.look_again(at.unwrap_or(Deadline::NEVER)),
        }
    }

    fn propose(&self, change: RoleChange) {
        let op = Op::Programs(ProgramChange::Role { name: self.name.clone(), change });
        if let Err(error) = self.node.propose(op, Deadline::after(TIMEOUT_DEFAULT)) {
            log::debug!("role {}: {error}", self.name);
            self.look_again(Deadline::after_ms(RETRY_MS));
        }
    }
}

/// Whether two versions must not be started at the same time.
fn excludes(one: &Loaded, other: &Loaded) -> bool {
    one.release.is_exclusive() || other.release.is_exclusive()
}

/// Checks the tables and procedures that schedules name. This happens only now, because the migrations may create them.
fn check_schedules(state: &State, release: &Release) -> Result<(), Trouble> {
    release.manifest.schedules.iter().try_for_each(|(name, schedule)| {
        let found = router::submission::policy_of(state, &schedule.submission.task);
        let found = found.and_then(|_| router::get()?.home_of(&schedule.submission));
        found.map(drop).map_err(|error| trouble(&format!("schedule {name}"), &error))
    })
}
