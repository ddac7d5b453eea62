//! Restores the catalog of a backup, or one of its tables, and records how far the rows have been loaded.
//!
//! ```text
//! Upload, ...   the backup's catalog arrives in pieces, because a log entry is limited in size
//! Begin         its tables, views, routines and sequences exist from now on, in this cluster's tiers
//! Loaded, ...   the rows of one file are stored; an interrupted restore continues with the other files
//! Finish        users, roles, schedules and settings follow, and tasks start
//! Cancel        instead of `Finish`: removes what `Begin` has created
//! ```
//!
//! Users and roles come last, so that nobody but `admin` meets a table that is half full. Objects keep their ids, which
//! grants, foreign keys and the rows of tasks refer to. So the cluster must not have used any id before. A single table
//! gets a new id, and needs only `BeginTable`, `Loaded` and `Finish`.

mod cancel;
mod overrides;
mod remarks;
mod table;
#[cfg(test)]
mod tests;
mod tiers;

pub use cancel::CancelledRestores;
pub use overrides::Overrides;
pub use table::RestoredTable;

use crate::Access;
use crate::apply::{Change, Changes, conflict};
use crate::op::Op;
use crate::programs::ProgramChange;
use crate::schema::TABLE_ID_FIRST;
use crate::schema::tables::Tables;
use crate::settings::Setting;
use crate::shared::Shared;
use crate::state::State;
use model::access::ADMIN;
use model::{Code, Error, Result, TableId, TierName};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use tiers::TierMapping;

/// The size of a piece of an uploaded catalog.
const PIECE_BYTES: usize = 512 << 10;

/// The options of a restore. A command with equal options continues it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreRequest {
    /// The id of the backup.
    pub backup: String,
    /// The number of files to load.
    pub files: u32,
    /// The only table to restore: its name in the backup, and its new name.
    pub table: Option<(String, String)>,
    /// The tiers of the backup that another tier of this cluster replaces.
    pub tiers: BTreeMap<TierName, TierName>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restore {
    /// The catalog version at which it began, which is also the version of its tables.
    pub id: u64,
    pub request: RestoreRequest,
    /// The id in this cluster of the only table that is restored.
    pub table: Option<TableId>,
    /// The numbers of the files whose rows are stored.
    pub loaded: BTreeSet<u32>,
    pub is_finished: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restores {
    /// The latest restore. It is kept once finished, so that a command that missed the last response can learn the
    /// outcome.
    pub last: Option<Restore>,
    /// Present from a cancellation until a restore is finished. Since format 12.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cancelled: Option<CancelledRestores>,
    /// The id of the backup whose catalog is in `pieces`.
    uploaded: String,
    pieces: Vec<Shared<ByteBuf>>,
    /// The table and key of each schedule in that catalog. They decide the tier of its cursor, which is a restored row.
    schedule_keys: BTreeMap<String, (TableId, ByteBuf)>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum RestoreOp {
    /// Stores piece number `at` of a backup's catalog, counted from 0.
    Upload {
        backup: String,
        at: usize,
        bytes: ByteBuf,
    },
    Begin(RestoreRequest),
    BeginTable(RestoreRequest, Box<RestoredTable>),
    Loaded {
        id: u64,
        file: u32,
    },
    /// Makes all files due again, after the rows were found to differ from the backup.
    Reload {
        id: u64,
    },
    Finish {
        id: u64,
    },
    /// Cancels an unfinished restore. Since format 12.
    Cancel {
        id: u64,
    },
}

impl RestoreOp {
    pub(crate) fn is_administrative(&self) -> bool {
        matches!(self, Self::Begin(_) | Self::BeginTable(..) | Self::Finish { .. } | Self::Cancel { .. })
    }
}

impl fmt::Display for RestoreOp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Upload { backup, at, .. } => write!(f, "piece {at} of the catalog of backup {backup}"),
            Self::Begin(request) | Self::BeginTable(request, _) => write!(f, "begin {request}"),
            Self::Loaded { id, file } => write!(f, "restore {id} has loaded file {file}"),
            Self::Reload { id } => write!(f, "restore {id} must load all files again"),
            Self::Finish { id } => write!(f, "finish restore {id}"),
            Self::Cancel { id } => write!(f, "cancel restore {id}"),
        }
    }
}

impl fmt::Display for RestoreRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.table {
            None => write!(f, "the restore of backup {}", self.backup),
            Some((_, name)) => write!(f, "the restore of table \"{name}\" from backup {}", self.backup),
        }
    }
}

impl Restore {
    /// The error for anything that has to wait until this restore is finished.
    pub fn unfinished_error(&self) -> Error {
        let hint = match self.table {
            None => "run the same `picodata restore` again to finish it, or `picodata cancel-restore`",
            Some(_) => "run the same `picodata restore` again to finish it, or drop the table",
        };
        Error::new(Code::InUse, format!("{} is not finished", self.request)).with_hint(hint)
    }
}

impl Restores {
    pub fn unfinished(&self) -> Option<&Restore> {
        self.last.as_ref().filter(|restore| !restore.is_finished)
    }

    /// The unfinished restore of the whole cluster. No task or schedule may run while there is one.
    pub fn unfinished_cluster(&self) -> Option<&Restore> {
        self.unfinished().filter(|restore| restore.table.is_none())
    }

    /// The table and key of a schedule that is being restored, if it has them.
    pub fn schedule_key(&self, name: &str) -> Option<(TableId, &[u8])> {
        self.schedule_keys.get(name).map(|(table, key)| (*table, key.as_slice()))
    }

    pub(crate) fn without_uploaded_catalog(&self) -> Self {
        Self { last: self.last.clone(), cancelled: self.cancelled, ..Self::default() }
    }

    /// Returns the restore with this id. Errors: `Conflict` unless it is under way.
    pub fn require_in_progress(&self, id: u64) -> Result<&Restore> {
        let found = self.unfinished().filter(|restore| restore.id == id);
        found.ok_or_else(|| conflict("the restore is finished or cancelled, or its table was dropped".into()))
    }
}

impl State {
    /// Returns the operations that begin a restore from the encoded catalog of a backup, and the state after them.
    ///
    /// Errors: `Corrupted`; `InUse` for a cluster that is not new; `Config` for a missing tier; those of a new table.
    pub fn plan_restore(&self, request: &RestoreRequest, catalog: &[u8]) -> Result<(Vec<RestoreOp>, State)> {
        let steps = match &request.table {
            Some((name, new_name)) => {
                let backup = self.decode_backup(catalog)?;
                let ((from, name), (to, new_name)) = (backup.split_table_path(name), self.split_table_path(new_name));
                if let Some((database, _)) = new_name.split_once('/').filter(|_| to.is_main() && !from.is_main()) {
                    return Err(model::database::missing_error(database).with_hint("create it first, or use --as"));
                }
                let table =
                    self.in_database(to).plan_table(&backup.in_database(from), name, new_name, &request.tiers)?;
                vec![RestoreOp::BeginTable(request.clone(), Box::new(table))]
            }
            None => {
                self.check_new()?;
                let catalog = self.with_overrides(catalog)?;
                let upload = |(at, piece): (usize, &[u8])| RestoreOp::Upload {
                    backup: request.backup.clone(),
                    at,
                    bytes: ByteBuf::from(piece),
                };
                catalog.chunks(PIECE_BYTES).enumerate().map(upload).chain([RestoreOp::Begin(request.clone())]).collect()
            }
        };
        let mut trial = self.clone();
        steps.iter().try_for_each(|step| trial.apply_restore_op(step).map(drop)).map(|()| (steps, trial))
    }

    /// Errors: `Config` if the option `compat` would compute other bucket ids here than the restored rows have.
    pub fn check_restored_vshard_ids(&self, backup: &State, request: &RestoreRequest) -> Result<()> {
        let mapping = TierMapping::for_options(backup, self, &request.tiers);
        let is_restored = |table: &&model::Table| request.table.as_ref().is_none_or(|(name, _)| table.name == *name);
        for table in backup.schema.public_tables().filter(is_restored) {
            let Some(tier) = self.tier_of_vshard_ids(table) else { continue };
            let is_global = table.distribution == model::Distribution::Global;
            backup.check_vshard_ids(table, self, &if is_global { tier.clone() } else { mapping.name_of(tier) })?;
        }
        Ok(())
    }

    fn with_overrides<'a>(&self, catalog: &'a [u8]) -> Result<Cow<'a, [u8]>> {
        let overrides = Overrides::of(self);
        if overrides == Overrides::default() {
            return Ok(Cow::Borrowed(catalog));
        }
        overrides.apply_to(self.decode_backup(catalog)?)?.to_bytes().map(Cow::Owned)
    }

    pub(crate) fn apply_restore_op(&mut self, op: &RestoreOp) -> Changes {
        match op {
            RestoreOp::Upload { backup, at, bytes } => self.upload_piece(backup, *at, bytes)?,
            RestoreOp::Begin(request) => self.begin_cluster_restore(request)?,
            RestoreOp::BeginTable(request, table) => {
                self.check_no_restore()?;
                let id = self.within(table.definition.location.database, |state| state.add_restored_table(table))?;
                self.record_restore(request, Some(id));
            }
            RestoreOp::Loaded { id, file } => self.edit_restore(*id, |restore| _ = restore.loaded.insert(*file))?,
            RestoreOp::Reload { id } => self.edit_restore(*id, |restore| restore.loaded.clear())?,
            RestoreOp::Finish { id } => self.finish_restore(*id)?,
            RestoreOp::Cancel { id } => return self.cancel_restore(*id),
        }
        Ok(vec![Change::Restore])
    }

    /// Refuses the changes that the end of a restore would overwrite, or that could spoil its rows.
    pub(crate) fn check_allowed_during_restore(&self, op: &Op) -> Result<()> {
        let is_refused = match op {
            Op::Programs(change) => !matches!(change, ProgramChange::SetLabels { .. }),
            Op::ChangePlacement { change, .. } => matches!(change, model::PlacementChange::Relocate { .. }),
            Op::Transaction(op) => matches!(op.action, crate::transactions::Action::Stage(_)),
            op => matches!(op, Op::SchemaPrepare { .. } | Op::ChangeAccess { .. } | Op::SequenceSet { .. }),
        };
        self.restores.unfinished_cluster().filter(|_| is_refused).map_or(Ok(()), |it| Err(it.unfinished_error()))
    }

    /// Forgets an upload that can no longer be used, and the restore of a table that has since been dropped or renamed.
    pub(crate) fn reconcile_restores(&mut self) {
        let is_obsolete = |restore: &Restore| {
            let (Some(id), Some((_, name))) = (restore.table, &restore.request.table) else { return false };
            self.table_by_id(id).is_none_or(|table| restore.is_finished && self.table_path(table) != *name)
        };
        if self.restores.last.as_ref().is_some_and(is_obsolete) {
            self.restores.make_mut().last = None;
        }
        if !self.restores.pieces.is_empty() && self.restores.unfinished_cluster().is_none() && self.check_new().is_err()
        {
            self.restores = Shared::new(self.restores.without_uploaded_catalog());
        }
    }

    fn check_no_restore(&self) -> Result<()> {
        self.restores.unfinished().map_or(Ok(()), |restore| Err(restore.unfinished_error()))
    }

    /// Checks that nothing in this cluster has an id or a name that the backup may use.
    fn check_new(&self) -> Result<()> {
        self.check_no_restore()?;
        let (schema, programs) = (&self.schema, &self.programs);
        let (table_id_last, sequence_id_last) =
            self.restores.cancelled.map_or((TABLE_ID_FIRST - 1, 0), |it| (it.table_id_last, it.sequence_id_last));
        let what = if schema.table_id_last > table_id_last || !schema.pending.is_empty() {
            "has or had tables"
        } else if self.sequences.id_last > sequence_id_last {
            "has or had sequences"
        } else if !schema.views.is_empty() || !schema.routines.is_empty() {
            "has views or routines"
        } else if self.database_ids().len() > 1 {
            "has several databases"
        } else if !schema.namespaces.has_only_public() {
            "has other schemas than public"
        } else if self.access.roles.len() > Access::default().roles.len() {
            "has users"
        } else if !programs.roles.is_empty() || !programs.schedules.is_empty() {
            "has roles or schedules"
        } else {
            return Ok(());
        };
        Err(Error::new(Code::InUse, format!("a whole backup is restored only into a new cluster, and this one {what}"))
            .with_hint("start a new cluster, or restore one table with --table"))
    }

    fn upload_piece(&mut self, backup: &str, at: usize, bytes: &ByteBuf) -> Result<()> {
        self.check_new()?;
        if at > 0 && (self.restores.uploaded != backup || at != self.restores.pieces.len()) {
            return Err(conflict("another restore has begun at the same time".into()));
        }
        let restores = self.restores.make_mut();
        restores.uploaded = backup.to_owned();
        restores.pieces.truncate(at);
        restores.pieces.push(Shared::new(bytes.clone()));
        Ok(())
    }

    /// Decodes a backup's catalog. The cluster's format is the limit, and not the build's, so that all instances decide
    /// alike.
    ///
    /// Errors: `Corrupted`; `Unsupported` for a newer format.
    pub fn decode_backup(&self, catalog: &[u8]) -> Result<State> {
        match catalog.first() {
            Some(format) if *format > self.format.0 => {
                let message = format!("the backup has format {format}, and this cluster has format {}", self.format);
                Err(Error::new(Code::Unsupported, message).with_hint("restore it with the release that made it"))
            }
            _ => {
                let mut backup = State::from_bytes(catalog, self.format)?;
                backup.record_rules_of_format_10(self.format);
                Ok(backup)
            }
        }
    }

    fn uploaded_catalog(&self, backup: &str) -> Result<State> {
        if self.restores.uploaded != backup {
            return Err(conflict("another restore has begun at the same time".into()));
        }
        self.decode_backup(&self.restores.pieces.iter().map(|piece| piece.as_slice()).collect::<Vec<_>>().concat())
    }

    fn begin_cluster_restore(&mut self, request: &RestoreRequest) -> Result<()> {
        self.check_new()?;
        let backup = self.uploaded_catalog(&request.backup)?;
        let mapping = TierMapping::new(&backup, self, &request.tiers)?;
        // The backup's objects have its versions, and all later changes must get higher ones.
        let version = self.version.max(backup.version).checked_add(1).filter(|it| *it < u64::MAX / 2);
        let version = version.ok_or_else(|| Error::new(Code::Corrupted, "the backup has an invalid version"))?;
        let place = |(name, table): (&String, &Shared<model::Table>)| {
            Ok((name.clone(), Shared::new(model::Table { version, ..mapping.place(table)? })))
        };
        let place_all =
            |(id, saved): (_, &crate::Schema)| Ok((id, saved.tables.iter().map(place).collect::<Result<_>>()?));
        let placed: Vec<(_, Tables)> = backup.schemas().map(place_all).collect::<Result<_>>()?;
        (self.version, self.databases) = (version - 1, backup.databases.clone());
        let (schema, saved) = (self.schema.make_mut(), &backup.schema);
        schema.types = saved.types.clone();
        (schema.views, schema.routines) = (saved.views.clone(), saved.routines.clone());
        (schema.comments, schema.index_id_last) = (saved.comments.clone(), saved.index_id_last.clone());
        (schema.object_comments, schema.extensions) = (saved.object_comments.clone(), saved.extensions.clone());
        (schema.table_id_last, schema.routine_id_last) = (saved.table_id_last, saved.routine_id_last);
        schema.namespaces = saved.namespaces.clone();
        self.sequences = backup.sequences.clone();
        for (database, tables) in placed {
            self.within(database, |state| {
                state.schema.make_mut().tables = tables;
                state.name_all_column_sequences();
                state.supersede_cancelled_restores(version);
            });
        }
        let keys = backup.programs.schedules.iter().filter_map(|(name, schedule)| {
            backup.schedule_key(schedule).map(|(table, key)| (name.clone(), (table, ByteBuf::from(key))))
        });
        self.restores.make_mut().schedule_keys = keys.collect();
        self.record_restore(request, None);
        Ok(())
    }

    fn record_restore(&mut self, request: &RestoreRequest, table: Option<TableId>) {
        let id = self.version + 1;
        self.schema.make_mut().record_instant_change(id);
        let restore = Restore { id, request: request.clone(), table, loaded: BTreeSet::new(), is_finished: false };
        self.restores.make_mut().last = Some(restore);
    }

    fn edit_restore(&mut self, id: u64, edit: impl FnOnce(&mut Restore)) -> Result<()> {
        self.restores.require_in_progress(id)?;
        if let Some(restore) = &mut self.restores.make_mut().last {
            edit(restore);
        }
        Ok(())
    }

    fn finish_restore(&mut self, id: u64) -> Result<()> {
        let restore = self.restores.require_in_progress(id)?.clone();
        if restore.loaded.len() < restore.request.files as usize {
            return Err(conflict(format!("{} has not loaded all its files", restore.request)));
        }
        if restore.table.is_none() {
            let (backup, version) = (self.uploaded_catalog(&restore.request.backup)?, self.version + 1);
            let before = self.clone();
            let mapping = TierMapping::for_options(&backup, &before, &restore.request.tiers);
            mapping.add_missing_tiers(self, version);
            self.restore_access(&backup, version);
            self.restore_programs(&backup, &mapping, version);
            // A setting of this cluster was chosen for its own shape and machines, and stays.
            for (name, setting) in backup.settings.stored.iter().filter(|(name, _)| Setting::is_restored(name)) {
                self.settings.make_mut().stored.entry(name.clone()).or_insert_with(|| setting.clone());
            }
        }
        let last = Some(Restore { is_finished: true, loaded: BTreeSet::new(), ..restore });
        self.restores = Shared::new(Restores { last, ..Restores::default() });
        Ok(())
    }

    /// Restores the backup's users, roles and privileges. `admin` keeps the password with which the restore was run.
    fn restore_access(&mut self, backup: &State, version: u64) {
        let verifier = self.access.roles.get(&ADMIN).and_then(|admin| admin.verifier.clone());
        self.access = backup.access.clone();
        let access = self.access.make_mut();
        (access.version, access.logins_version) = (version, version);
        access.roles.entry(ADMIN).and_modify(|admin| admin.make_mut().verifier = verifier);
        access.keep_earlier_defaults(backup.format, self.format, version);
        // A backup of an older format has no owners for the sequences of columns.
        for (sequence, table) in self.tables_of_sequences() {
            self.give_sequence_to_owner_of(sequence, table);
        }
    }

    /// Restores the backup's programs, without the state that refers to the instances of its cluster.
    fn restore_programs(&mut self, backup: &State, mapping: &TierMapping<'_>, version: u64) {
        let own = std::mem::replace(&mut self.programs, backup.programs.clone());
        let programs = self.programs.make_mut();
        programs.version = version;
        (programs.labels, programs.configured_labels) = (own.labels.clone(), own.configured_labels.clone());
        for role in programs.roles.values_mut().map(Shared::make_mut) {
            (role.errors, role.singleton_lease) = (BTreeMap::new(), None);
            for release in role.current.iter_mut().chain(&mut role.previous) {
                let place = &mut release.make_mut().manifest.place;
                place.tier = place.tier.as_ref().map(|tier| mapping.name_of(tier));
            }
        }
    }

    /// Describes the change that a backup must wait for, because its catalog would not match its rows.
    pub fn change_that_delays_backup(&self) -> Option<String> {
        if let Some(pending) = self.schema.pending.first() {
            return Some(format!("the schema change of \"{}\"", pending.change.object_name()));
        }
        let deployed = self.programs.roles.values().find(|role| role.rollout.is_some());
        deployed.map(|role| format!("the rollout of role \"{}\"", role.name))
    }
}
