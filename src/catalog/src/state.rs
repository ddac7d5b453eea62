//! The catalog state, its snapshot encoding, its digest and its invariants.

use crate::access::Access;
use crate::op::{decode, encode};
use crate::placement::Placement;
use crate::programs::Programs;
use crate::schema::Schema;
use crate::schema::sequences::Sequences;
use crate::settings::Settings;
use crate::shared::Shared;
use crate::topology::Topology;
use model::{Code, Error, Format, Result};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

/// Identifies the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    pub name: String,
    /// A UUID as a string. Distinguishes clusters with the same name.
    pub id: String,
}

/// All metadata of the cluster. Cloning is cheap: the parts are reference-counted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct State {
    /// The log index of the last entry applied.
    pub index: u64,
    /// Counts the entries that changed something.
    pub version: u64,
    /// The cluster's identity; None before it is bootstrapped.
    pub cluster: Option<Cluster>,
    pub settings: Shared<Settings>,
    pub topology: Shared<Topology>,
    pub schema: Shared<Schema>,
    pub placement: Shared<Placement>,
    #[serde(default)]
    pub sequences: Shared<Sequences>,
    #[serde(default, skip_serializing_if = "is_untouched")]
    pub access: Shared<Access>,
    #[serde(default, skip_serializing_if = "has_no_programs")]
    pub programs: Shared<Programs>,
    /// The newest format that may be written to the log and to files.
    #[serde(default, skip_serializing_if = "Format::is_first")]
    pub format: Format,
    #[serde(default, skip_serializing_if = "has_no_global_commits")]
    pub global_commits: Shared<crate::global_commits::GlobalCommits>,
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    pub restores: Shared<crate::restore::Restores>,
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    pub transactions: Shared<crate::transactions::OpenTransactions>,
    #[serde(default, skip_serializing_if = "crate::op::is_default")]
    pub databases: Shared<crate::databases::Databases>,
}

fn has_no_global_commits(commits: &Shared<crate::global_commits::GlobalCommits>) -> bool {
    commits.is_initial()
}

fn is_untouched(access: &Shared<Access>) -> bool {
    access.is_initial()
}

fn has_no_programs(programs: &Shared<Programs>) -> bool {
    programs.version == 0
}

impl State {
    /// Whether the cluster's format supports tiers, placement rules and balancing by memory usage.
    pub fn has_tiers(&self) -> bool {
        self.format >= crate::op::FORMAT_WITH_TIERS
    }

    /// Encodes the state for a snapshot.
    ///
    /// Errors: `Internal` if encoding fails, which cannot happen for any state.
    pub fn to_bytes(&self) -> Result<Vec<u8>> {
        encode(self, self.format)
    }

    /// Decodes the output of `to_bytes`. `reads` is the newest format that this build supports.
    ///
    /// Errors: `Corrupted` for invalid bytes; for a newer format the message says so.
    pub fn from_bytes(bytes: &[u8], reads: Format) -> Result<Self> {
        let state: Self = decode("a catalog snapshot", bytes, reads)?;
        state.format.check_readable("a catalog snapshot", reads)?;
        state
            .check()
            .map_err(|broken| Error::new(Code::Corrupted, format!("a catalog snapshot is inconsistent: {broken}")))?;
        Ok(state)
    }

    /// The committed state alone, without locks and drafts.
    pub fn without_transactions(&self) -> Self {
        Self { transactions: Shared::default(), ..self.clone() }
    }

    /// A fingerprint of everything but the log index, the positions of sequences and what concerns transactions: equal
    /// on instances at the same version.
    ///
    /// Errors: as `to_bytes`.
    pub fn digest(&self) -> Result<u64> {
        let sequences = Shared::new(self.sequences.without_next_values());
        let programs = Shared::new(self.programs.without_files());
        let (global_commits, restores) = (Shared::default(), Shared::new(self.restores.without_uploaded_catalog()));
        let databases = Shared::new(self.databases.without_next_values());
        let comparable =
            Self { index: 0, databases, sequences, programs, global_commits, restores, ..self.without_transactions() };
        Ok(xxh3_64(&comparable.to_bytes()?))
    }

    /// Checks the invariants between the parts, which hold in every state that `apply` produces.
    pub(crate) fn check(&self) -> std::result::Result<(), String> {
        let topology = &self.topology;
        for (name, instance) in &topology.instances {
            let keyed = instance.name == *name && instance.raft_id <= topology.raft_id_last;
            ensure(keyed, &|| format!("instance \"{name}\" has a wrong name or Raft id"))?;
        }
        for (name, replicaset) in &topology.replicasets {
            ensure(topology.tiers.contains_key(&replicaset.tier), &|| {
                format!("\"{name}\" belongs to an unknown tier")
            })?;
            let members: Vec<_> = topology.members(name).map(|member| &member.name).collect();
            ensure(!members.is_empty() || self.has_tiers() && replicaset.master_term == 0, &|| {
                format!("\"{name}\" has no members")
            })?;
            ensure(replicaset.in_sync.iter().all(|i| members.contains(&i)), &|| {
                format!("\"{name}\" has a non-member in its in-sync set")
            })?;
            let master_in_sync = replicaset.master.as_ref().is_none_or(|master| replicaset.in_sync.contains(master));
            ensure(master_in_sync, &|| format!("the master of \"{name}\" is not in sync"))?;
        }
        for (tier, entry) in &self.placement.maps {
            let wanted = topology.tiers.get(tier).map(|tier| tier.bucket_range());
            ensure(wanted == Some(entry.map.buckets()), &|| format!("the map of \"{tier}\" has a wrong size"))?;
            let known = entry.map.ranges().iter().all(|range| topology.replicasets.contains_key(&range.replicaset));
            ensure(known, &|| format!("buckets of \"{tier}\" belong to an unknown replicaset"))?;
        }
        self.database_ids().into_iter().try_for_each(|id| self.in_database(id).check_definitions())
    }

    /// Checks the invariants within the current database.
    fn check_definitions(&self) -> std::result::Result<(), String> {
        for (name, table) in self.schema.tables.iter() {
            ensure(table.location.database == self.database(), &|| format!("table \"{name}\" has a wrong database"))?;
            ensure(table.name == *name, &|| format!("table \"{name}\" has a wrong name"))?;
            let sequences = table.columns.iter().filter_map(|column| column.generated.as_ref()?.sequence());
            let mut running = sequences.map(|sequence| self.sequences.running.contains_key(&sequence.id));
            ensure(running.all(|is_running| is_running), &|| format!("table \"{name}\" uses an unknown sequence"))?;
        }
        for (_, trigger) in self.schema.triggers() {
            let has_functions = trigger.functions().all(|name| self.schema.routines.contains_key(name));
            ensure(has_functions, &|| format!("trigger \"{}\" calls an unknown function", trigger.name))?;
        }
        self.access.check()?;
        for (name, view) in &self.schema.views {
            let exists = |used: &String| self.schema.tables.contains_key(used) || self.schema.views.contains_key(used);
            let is_valid = view.name == *name && view.uses.iter().all(exists);
            ensure(is_valid, &|| format!("view \"{name}\" reads an unknown table or view"))?;
            ensure(!self.schema.tables.contains_key(name), &|| format!("\"{name}\" is a table and a view"))?;
        }
        Ok(())
    }
}

fn ensure(holds: bool, what: &dyn Fn() -> String) -> std::result::Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}
