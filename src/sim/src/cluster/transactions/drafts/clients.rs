//! The clients of runs with drafts: migrations, the transactions of an application, and writers that take no locks.

use super::session::Session;
use super::{TABLES, TableCall};
use crate::cluster::node::Node;
use crate::cluster::transactions::coordinator::CALL_US;
use crate::cluster::transactions::fibers::Fiber;
use crate::cluster::transactions::messages::{Call, answer_of};
use crate::cluster::world::World;
use crate::invariants::CheckResult;
use crate::invariants::drafts::{Effect, Shard};
use catalog::transactions::lost_error;
use consensus::Rng;
use model::namespace::NamespaceChange;
use model::table_lock::TableLockMode;
use model::{Index, Result, SchemaChange, Table};

/// Counts of what the transactions of a run with drafts have done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DraftCounts {
    /// Locks in the catalog, and the reads under them that were checked.
    pub locks: u64,
    pub reads: u64,
    /// Successors that a master has filled.
    pub copies: u64,
    /// Rollbacks of locks or steps to a savepoint.
    pub rollbacks: u64,
    /// Committed drafts.
    pub commits: u64,
    /// Transactions that have lost their records.
    pub lost: u64,
}

impl std::ops::AddAssign for DraftCounts {
    fn add_assign(&mut self, other: Self) {
        self.locks += other.locks;
        self.reads += other.reads;
        self.copies += other.copies;
        self.rollbacks += other.rollbacks;
        self.commits += other.commits;
        self.lost += other.lost;
    }
}

#[derive(Clone, Copy, Debug)]
enum Statement {
    Query,
    Insert,
    Lock,
    ReadLocked,
    Truncate,
    /// A unique one, which needs a successor if the transaction has written the table.
    CreateIndex,
    DropIndex,
    /// A step that needs no lock and no work of masters.
    CreateSchema,
    Savepoint,
    RollBack,
    Pause,
}

/// Joins a few random phrases. Single random statements would rarely return to an earlier successor.
fn random_script(rng: &mut Rng) -> Vec<Statement> {
    use Statement::*;
    let application: &[&[Statement]] = &[&[Query, Pause], &[Insert], &[Insert, Pause]];
    let migration: &[&[Statement]] = &[
        &[Insert],
        &[Lock, Pause],
        &[ReadLocked, Pause, ReadLocked],
        &[Truncate, Insert],
        &[CreateIndex],
        &[DropIndex],
        &[Insert, CreateIndex, Insert],
        &[CreateSchema, Pause, CreateSchema],
        &[Savepoint, CreateSchema, Insert, RollBack, CreateSchema, Pause],
        &[Insert, CreateIndex, Savepoint, Truncate, Pause, RollBack, ReadLocked],
        &[RollBack],
    ];
    let phrases = if rng.chance(1, 2) { application } else { migration };
    (0..rng.range(1, 4)).filter_map(|_| rng.pick(phrases).copied()).flatten().copied().collect()
}

fn create_index(table: &Table, name: String) -> SchemaChange {
    let index = Index { id: 0, name, columns: vec![0, 1], unique: true, is_standalone: false, definition: None };
    SchemaChange::CreateIndex { table: table.name.clone(), index }
}

impl Fiber {
    pub async fn run_draft_client(&self, mut rng: Rng) {
        self.sleep(rng.range(1, 150_000)).await;
        let table = TABLES[rng.range(0, 2) as usize];
        if rng.chance(1, 3) {
            _ = self.write_without_lock(table, &mut rng).await;
            return;
        }
        // The long timeout outlasts the lease of a silent instance.
        let mut session = Session::begin(self, if rng.chance(1, 4) { 5_000_000 } else { 400_000 });
        let result = self.run_script(&mut session, table, &mut rng).await;
        self.log(|| format!("ends {} ({}): {result:?}", session.id, session.id.number));
        self.world(|world| world.report.drafts.lost += u64::from(result == Err(lost_error())));
        session.release().await;
    }

    /// Schema changes need not wait for a replicaset without buckets, so it gets no rows.
    fn random_shard(&self, table: &'static str, rng: &mut Rng) -> Result<Shard> {
        let owners: Vec<_> = self.process(|it| {
            it.state.topology.replicasets.keys().filter(|name| it.state.placement.owns_buckets(name)).cloned().collect()
        });
        Ok(Shard { table, replicaset: rng.pick(&owners).cloned().ok_or_else(lost_error)? })
    }

    async fn write_without_lock(&self, table: &'static str, rng: &mut Rng) -> Result<()> {
        let (shard, row) = (self.random_shard(table, rng)?, self.world(World::next_call));
        let (to, space) = self.process(|it| (it.master_of(&shard.replicaset), it.state.schema.tables[table].id));
        self.world(|world| world.invariants.drafts.effects.insert(row, vec![Effect::Insert { shard, space, row }]));
        let call = Call::Table(None, TableCall::Insert { table: space, row });
        answer_of(self.call_all(vec![(to?, call)], CALL_US).await.pop().flatten())?;
        self.world(|world| world.invariants.drafts.record_outcome(row, true));
        Ok(())
    }

    async fn run_script(&self, session: &mut Session<'_>, usual: &'static str, rng: &mut Rng) -> Result<()> {
        let mut savepoint = session.savepoint();
        for statement in random_script(rng) {
            self.check_record(session.id)?;
            let table = if rng.chance(1, 10) { TABLES[rng.range(0, 2) as usize] } else { usual };
            let (before, name) = (session.savepoint(), format!("object_{}", self.world(World::next_call)));
            let result = match statement {
                Statement::Query => session.take_weak_lock(table, TableLockMode::AccessShare).await.map(drop),
                Statement::Insert => session.insert(self.random_shard(table, rng)?).await,
                Statement::Lock => {
                    session.lock_table(table, TableLockMode::NAMES[rng.range(0, 8) as usize].0).await.map(drop)
                }
                Statement::ReadLocked => session.read_locked(self.random_shard(table, rng)?).await,
                Statement::Truncate => session.truncate(table).await,
                Statement::CreateIndex => session.change_schema(create_index(&session.table(table), name)).await,
                Statement::DropIndex => {
                    let index = session.table(table).indexes.first().map_or(name, |index| index.name.clone());
                    session.change_schema(SchemaChange::DropIndex { table: table.into(), index }).await
                }
                Statement::CreateSchema => {
                    session
                        .change_schema(SchemaChange::Namespace(NamespaceChange::Create { name, owner: "admin".into() }))
                        .await
                }
                Statement::Savepoint => {
                    savepoint = before;
                    Ok(())
                }
                Statement::RollBack => {
                    session.roll_back(savepoint).await?;
                    Ok(())
                }
                Statement::Pause => {
                    self.world(|world| world.between_draft_steps(self.number));
                    let pause_max_us = if rng.chance(1, 20) { 3_000_000 } else { 150_000 };
                    self.sleep(rng.range(1, pause_max_us)).await;
                    Ok(())
                }
            };
            self.log(|| format!("{} runs {statement:?} on {table}: {result:?}", session.id));
            match result {
                Err(_) if !self.world(|world| world.is_healed()) && rng.chance(1, 2) => {
                    session.roll_back(before).await?
                }
                result => result?,
            }
        }
        if rng.chance(1, 10) { Ok(()) } else { session.commit().await }
    }
}

impl World {
    /// Checks the rows of all instances. The first pass learns the unknown outcomes, and the second requires them.
    pub fn check_history_of_drafts(&mut self) -> CheckResult {
        let history = &mut self.invariants.drafts;
        let processes = self.nodes.values().filter_map(Node::process).filter(|_| self.options.has_drafts);
        for process in processes.clone().chain(processes) {
            let Some(replicaset) = process.replicaset() else { continue };
            for table in TABLES {
                let rows = process.state.schema.tables.get(table).and_then(|it| process.store.spaces.get(&it.id));
                let shard = Shard { table, replicaset: replicaset.name.clone() };
                history.check_contents(&shard, &rows.cloned().unwrap_or_default(), &history.committed(), &[])?;
            }
        }
        Ok(())
    }
}
