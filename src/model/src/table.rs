//! Table definitions. The catalog replicates them, the `sql` crate plans with them, and the module creates box spaces
//! from them.

use crate::constraints::{Constraints, ForeignKey, GlobalUnique};
use crate::conversion::ColumnRewrites;
use crate::domain::Domain;
use crate::error::{Code, Error, Result, closest_name};
use crate::ids::{BucketId, TableId, TierName};
use crate::index::IndexDefinition;
use crate::location::TableLocation;
use crate::numeric;
use crate::program::{CompiledExpression, EvalContext, Step};
use crate::sequence::Sequence;
use crate::sqlstate;
use crate::trigger::Trigger;
use crate::types::{ColumnType, TypeSpelling};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The Tarantool storage engine of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Engine {
    Memtx,
    Vinyl,
}

impl Engine {
    pub fn name(self) -> &'static str {
        match self {
            Engine::Memtx => "memtx",
            Engine::Vinyl => "vinyl",
        }
    }
}

/// The logs that a write must reach before it is confirmed, weakest level first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Durability {
    /// The master's log alone: a change of master can lose it.
    Local,
    /// A write is acknowledged once it is in the WAL of every in-sync member of the replicaset.
    #[default]
    Replicated,
}

impl Durability {
    pub const ALL: [Durability; 2] = [Durability::Local, Durability::Replicated];

    pub fn name(self) -> &'static str {
        match self {
            Durability::Replicated => "replicated",
            Durability::Local => "local",
        }
    }

    /// Parses a level name, ignoring case.
    pub fn from_name(name: &str) -> Option<Durability> {
        Durability::ALL.into_iter().find(|durability| durability.name().eq_ignore_ascii_case(name))
    }
}

/// The distribution of a table's rows across the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Distribution {
    /// Every row on every instance, written through the Raft log.
    Global,
    /// Each row in the bucket that `key` (positions of columns, all part of the primary key) hashes to, on the
    /// replicaset of `tier` that owns the bucket.
    Sharded { key: Vec<usize>, tier: TierName },
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Column {
    pub name: String,
    pub ty: ColumnType,
    pub nullable: bool,
    /// The value that INSERT uses when the column is omitted.
    pub default: Option<Value>,
    /// The SQL text of `default`, if that is the value of an expression such as `3 + 5`. Since format 14.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default_text: Option<String>,
    /// The default, if INSERT computes it for each row.
    #[serde(default)]
    pub generated: Option<Generated>,
    /// Whether the column is hidden from users: the key of a table created without one, a dropped column, or the key
    /// column of an index.
    #[serde(default)]
    pub hidden: bool,
    /// For a column added after the table was created: its value in older rows, whose tuples end before it.
    #[serde(default)]
    pub added: Option<Value>,
    /// Whether Tarantool's space format allows NULL regardless of `nullable`; the storage layer then enforces NOT NULL.
    #[serde(default)]
    pub loose: bool,
    /// The type as it was declared, where `ty` does not tell, such as SERIAL. Since format 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub spelling: Option<TypeSpelling>,
    /// The expression from which every write [computes](crate::computed) the value. Since format 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expression: Option<Box<CompiledExpression>>,
    /// The domain with which the column was declared; `ty` is its base type. Since format 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Box<Domain>>,
}

/// A default that is computed for each row.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Generated {
    Computed(CompiledExpression),
    /// The next value of a sequence owned by the column. With `always`, INSERT must not supply a value.
    Identity {
        sequence: Sequence,
        always: bool,
    },
    /// The next value of a named sequence.
    NextOf {
        name: String,
        sequence: Sequence,
    },
}

impl Column {
    /// A column without a default.
    pub fn new(name: impl Into<String>, ty: ColumnType, nullable: bool) -> Self {
        let name = name.into();
        let (default, generated) = (None, None);
        Self {
            name,
            ty,
            nullable,
            default,
            default_text: None,
            generated,
            hidden: false,
            added: None,
            loose: false,
            spelling: None,
            expression: None,
            domain: None,
        }
    }

    /// Returns the hidden placeholder that keeps the position of a dropped column.
    pub fn dropped(&self, position: usize) -> Self {
        let name = if self.is_key_column() { self.name.clone() } else { format!("{DROPPED_PREFIX}{position}") };
        let bare = Column::new(name, self.ty.with_enum_as_text(), true);
        Self { hidden: true, added: self.added.clone(), ..bare }
    }

    /// The default, if it runs as a query.
    pub fn queried_default(&self) -> Option<&CompiledExpression> {
        match &self.generated {
            Some(Generated::Computed(program)) if program.query_needs().is_some() => Some(program),
            _ => None,
        }
    }

    /// Whether the column is GENERATED ALWAYS, as an identity or from an expression.
    pub fn is_always_generated(&self) -> bool {
        matches!(self.generated, Some(Generated::Identity { always: true, .. })) || self.expression.is_some()
    }

    /// Whether the box space allows NULL in the column.
    pub fn is_nullable_in_box(&self) -> bool {
        self.nullable || self.loose
    }
}

impl Generated {
    /// See `CompiledExpression::needs_format_8`.
    pub fn needs_format_8(&self) -> bool {
        matches!(self, Generated::Computed(program) if program.needs_format_8())
    }

    /// The sequence that numbers come from.
    pub fn sequence(&self) -> Option<&Sequence> {
        match self {
            Generated::Computed(_) => None,
            Generated::Identity { sequence, .. } | Generated::NextOf { sequence, .. } => Some(sequence),
        }
    }
}

/// A CHECK constraint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Check {
    pub name: String,
    pub program: CompiledExpression,
}

impl Check {
    /// Returns NOT NULL as a temporary constraint, used while existing rows are validated.
    pub fn not_null(column: &str, position: usize) -> Self {
        let steps = vec![Step::Column(position), Step::IsNull, Step::Not];
        Self {
            name: format!("{column} NOT NULL"),
            program: CompiledExpression { text: format!("\"{column}\" IS NOT NULL"), steps },
        }
    }

    /// Returns a constraint that no row satisfies, used while a primary key is being added before format 11.
    pub fn always_false() -> Self {
        let program = CompiledExpression { text: "FALSE".into(), steps: vec![Step::Constant(Value::Boolean(false))] };
        Self { name: "no rows before the primary key is added".into(), program }
    }

    fn violation(&self, table: &str) -> Error {
        if self.program.steps.last() == Some(&Step::HasKeyForm) {
            return numeric::column::key_form_error(&self.program.text);
        }
        if *self == Self::always_false() {
            let message = format!("a primary key can only be added to an empty table, and \"{table}\" would have rows");
            return Error::new(Code::CheckViolation, message).with_hint(
                "upgrade all instances, or create another table with the key and INSERT ... SELECT into it",
            );
        }
        let message = format!("a row of table \"{table}\" violates the check constraint \"{}\"", self.name);
        let error = Error::new(Code::CheckViolation, message)
            .with_hint(format!("the row must satisfy {}", self.program.text))
            .with_table(table)
            .with_constraint(&self.name);
        match self.required_column() {
            Some(column) => error.with_column(column).with_sqlstate(sqlstate::NOT_NULL_VIOLATION),
            None => error,
        }
    }

    /// The name of the column, if this is a constraint that `not_null` has returned.
    fn required_column(&self) -> Option<&str> {
        let Some(Step::Column(position)) = self.program.steps.first() else { return None };
        self.name.strip_suffix(" NOT NULL").filter(|column| *self == Self::not_null(column, *position))
    }
}

/// A secondary index. In a sharded table it is local to each replicaset, so a unique one must contain the sharding key.
/// An index without it is made unique by a `GlobalUnique`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Index {
    /// Tarantool's index number: from 1, not reused while the table exists.
    pub id: u32,
    pub name: String,
    /// Positions of the columns, in the order of the stored key. Empty for an index that is not built.
    pub columns: Vec<usize>,
    pub unique: bool,
    /// Whether CREATE UNIQUE INDEX made it, not a UNIQUE constraint. Only `pg_catalog` tells them apart. Since format
    /// 11.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_standalone: bool,
    /// The index as it was declared; None if `columns` describes it fully. Since format 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub definition: Option<Box<IndexDefinition>>,
}

/// The state of a table. Only an operable one can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableState {
    /// Its creation is pending: the masters are creating its space.
    Preparing,
    Operable,
    /// Being dropped; some masters may have dropped its space already.
    Dropping,
}

/// A table. In box, a sharded table's tuple starts with the bucket id and its primary index is (bucket id, primary
/// key); a global table's tuple is the row itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Table {
    pub id: TableId,
    pub name: String,
    /// The catalog version that last changed this definition.
    pub version: u64,
    pub engine: Engine,
    pub distribution: Distribution,
    pub columns: Vec<Column>,
    /// Positions of the columns, in the order of the key.
    pub primary_key: Vec<usize>,
    /// The name that its CONSTRAINT clause gave the primary key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub primary_key_name: Option<String>,
    pub indexes: Vec<Index>,
    pub state: TableState,
    /// The CHECK constraints, including one that a pending change is adding.
    #[serde(default)]
    pub checks: Vec<Check>,
    #[serde(default)]
    pub durability: Durability,
    #[serde(default, skip_serializing_if = "ColumnRewrites::is_none")]
    pub rewrites: ColumnRewrites,
    #[serde(default, skip_serializing_if = "TableLocation::is_default")]
    pub location: TableLocation,
    #[serde(default, skip_serializing_if = "Constraints::is_unset")]
    pub constraints: Constraints,
    /// Ordered by name, which is the order in which they fire. Since format 13.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub triggers: Vec<Trigger>,
}

/// The hidden primary key column of a table that was created without one.
pub const ROW_ID: &str = "_pico_row_id";
/// The name of a dropped column is this prefix and its position.
const DROPPED_PREFIX: &str = "_pico_dropped_";

/// Whether a name is one that hidden columns get.
pub fn is_hidden_name(name: &str) -> bool {
    name == ROW_ID || name.starts_with(DROPPED_PREFIX) || name.starts_with(crate::index::KEY_COLUMN_PREFIX)
}

/// The sharded table in which picodata keeps tasks, and the view through which users read and submit them.
pub const TASK_TABLE_NAME: &str = "_pico_task_row";
pub const TASK_VIEW_NAME: &str = "_pico_task";

/// Limits on definitions, so that no statement can grow the catalog indefinitely.
pub const COLUMNS_MAX: usize = 1600;
pub const NAME_BYTES_MAX: usize = 255;
pub const CHECKS_MAX: usize = 100;
pub const FOREIGN_KEYS_MAX: usize = 100;

impl Table {
    /// Whether only picodata itself writes the table: users do not see it.
    pub fn is_internal(&self) -> bool {
        self.name == TASK_TABLE_NAME
    }

    /// Errors: `AccessDenied` for an internal table.
    pub fn check_public(&self) -> Result<()> {
        if !self.is_internal() {
            return Ok(());
        }
        let error = Error::new(Code::AccessDenied, format!("table \"{}\" is internal", self.name));
        Err(error.with_hint(format!("use {TASK_VIEW_NAME} and picodata.task")))
    }

    /// The id that the table was created with. Unlike `id`, which names its space, ADD PRIMARY KEY does not change it.
    pub fn stable_id(&self) -> TableId {
        self.location.original_id.unwrap_or(self.id)
    }

    /// Errors: `BucketLocked`, on which routers retry, while the table's rows are being copied for a new primary key.
    #[inline]
    pub fn check_not_frozen(&self) -> Result<()> {
        match self.location.is_frozen {
            true => Err(Error::new(Code::BucketLocked, format!("table \"{}\" is getting a primary key", self.name))),
            false => Ok(()),
        }
    }

    pub fn is_global(&self) -> bool {
        self.distribution == Distribution::Global
    }

    /// The sharding key's column positions; None for a global table.
    pub fn sharding_key(&self) -> Option<&[usize]> {
        match &self.distribution {
            Distribution::Global => None,
            Distribution::Sharded { key, .. } => Some(key),
        }
    }

    /// Returns the tiers that can hold the table's rows; none for a global table.
    pub fn tiers(&self) -> Vec<&TierName> {
        match (&self.location.present, &self.distribution) {
            (Some(tiering), _) => tiering.tiers().into_iter().map(|buckets| &buckets.tier).collect(),
            (None, Distribution::Sharded { tier, .. }) => vec![tier],
            (None, Distribution::Global) => vec![],
        }
    }

    /// Extends an availability error with the rules that place the bucket's rows in the failing tier.
    pub fn add_tier_context(&self, bucket: BucketId, mut error: Error) -> Error {
        let rules = self.location.present.iter().flat_map(|tiering| &tiering.rules);
        let rules: Vec<_> = rules.filter(|rule| rule.buckets.contains(bucket)).collect();
        let is_about_tier = matches!(
            error.code,
            Code::Timeout | Code::Storage | Code::NoMaster | Code::Unreachable | Code::TooFewInSync | Code::Unknown
        );
        if let Some(rule) = rules.first().filter(|_| is_about_tier) {
            let names: Vec<String> = rules.iter().map(|rule| format!("\"{}\"", rule.name)).collect();
            error.message += &format!("; rule {} keeps the rows in tier \"{}\"", names.join(" or "), rule.buckets.tier);
        }
        error
    }

    /// Whether both tables map equal keys to the same tier.
    pub fn has_same_tiering(&self, other: &Table) -> bool {
        match (&self.location.present, &other.location.present) {
            (Some(own), Some(its)) => own.is_equivalent(its),
            _ => self.tiers() == other.tiers(),
        }
    }

    /// Whether equal keys of both tables have the same hash.
    pub fn has_same_key_hashing(&self, other: &Table) -> bool {
        let is_alike = |(a, b): (&usize, &usize)| {
            let (own, its) = (self.columns[*a].ty, other.columns[*b].ty);
            own == its || own.is_hash_compatible(its)
        };
        let keys = self.sharding_key().zip(other.sharding_key());
        keys.is_some_and(|(own, its)| own.len() == its.len() && own.iter().zip(its).all(is_alike))
    }

    /// Whether rows are being copied to another tier, or their old copies are being deleted.
    pub fn is_relocating(&self) -> bool {
        self.location.shadow.is_some()
    }

    /// Whether the definition equals that of `version`, apart from tier placement.
    pub fn is_unchanged_apart_from_tiers(&self, version: u64) -> bool {
        let (first, last) = self.location.alike;
        version == self.version || self.version == last && (first..last).contains(&version)
    }

    /// Returns the number of fields before the first column in a stored tuple: 1, for the bucket id, if the table is
    /// sharded.
    pub fn first_column_field(&self) -> usize {
        usize::from(!self.is_global())
    }

    /// The position of a column that users see, by its exact name.
    pub fn column_position(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name && !column.hidden)
    }

    /// The positions of the columns that users see, in the order that they see them.
    pub fn visible_positions(&self) -> impl Iterator<Item = usize> + '_ {
        let positions = (0..self.columns.len()).map(|place| self.rewrites.stored_position(place));
        positions.filter(|at| self.columns.get(*at).is_some_and(|column| !column.hidden))
    }

    /// Errors: `SchemaChanged` if a request built for this version of the definition must be rebuilt.
    pub fn check_request_version(&self, version: u64) -> Result<()> {
        if version >= self.rewrites.version_min {
            return Ok(());
        }
        Err(Error::new(
            Code::SchemaChanged,
            format!("columns of table \"{}\" changed while a request used it", self.name),
        ))
    }

    /// Whether users see all columns.
    pub fn are_all_columns_visible(&self) -> bool {
        self.columns.iter().all(|column| !column.hidden)
    }

    /// Whether the table was created without an explicit primary key.
    pub fn has_hidden_key(&self) -> bool {
        self.primary_key.iter().any(|at| self.columns[*at].hidden)
    }

    /// The name of the primary key as a constraint; None for a hidden one.
    pub fn key_name(&self) -> Option<String> {
        let name = || self.primary_key_name.clone().unwrap_or_else(|| format!("{}_pkey", self.name));
        (!self.has_hidden_key()).then(name)
    }

    pub fn foreign_key(&self, name: &str) -> Option<&ForeignKey> {
        self.constraints.foreign_keys.iter().find(|key| key.name == name)
    }

    /// The constraint that makes this index unique across replicasets, if any.
    pub fn global_unique(&self, index: &Index) -> Option<&GlobalUnique> {
        self.constraints.global_unique.iter().find(|unique| unique.index == index.id)
    }

    /// The indexes that reject duplicates, whether box or transactions enforce that.
    pub fn unique_indexes(&self) -> impl Iterator<Item = &Index> {
        self.indexes.iter().filter(|index| index.unique || self.global_unique(index).is_some())
    }

    /// The name of a key on exactly these columns, in any order, in which all rows are known to differ.
    pub fn unique_key_name(&self, columns: &[usize]) -> Option<String> {
        let is_same = |key: &[usize]| key.len() == columns.len() && key.iter().all(|at| columns.contains(at));
        let is_valid = |index: &Index| self.global_unique(index).is_none_or(|unique| unique.is_valid);
        let index = self.unique_indexes().find(|index| is_same(&index.columns) && is_valid(index));
        self.key_name().filter(|_| is_same(&self.primary_key)).or_else(|| index.map(|index| index.name.clone()))
    }

    /// Whether the primary key or an index begins with these columns, in any order.
    pub fn has_index_beginning_with(&self, columns: &[usize]) -> bool {
        let keys = std::iter::once(&self.primary_key).chain(self.indexes.iter().map(|index| &index.columns));
        keys.filter_map(|key| key.get(..columns.len())).any(|first| first.iter().all(|at| columns.contains(at)))
    }

    /// Whether rows that are equal in these columns are on one replicaset.
    pub fn is_sharding_key_within(&self, columns: &[usize]) -> bool {
        self.sharding_key().unwrap_or(&[]).iter().all(|at| columns.contains(at))
    }

    /// Whether the primary key, a unique index, a CHECK or a foreign key has this name.
    pub fn has_constraint(&self, name: &str) -> bool {
        self.constraint_names().any(|known| known == name) || self.key_name().is_some_and(|known| known == name)
    }

    /// The names of all constraints but the primary key.
    pub fn constraint_names(&self) -> impl Iterator<Item = &String> {
        let checks = self.checks.iter().map(|check| &check.name);
        let foreign = self.constraints.foreign_keys.iter().map(|key| &key.name);
        self.unique_indexes().map(|index| &index.name).chain(checks).chain(foreign)
    }

    /// Whether rows need checks beyond the space format.
    pub fn needs_row_checks(&self) -> bool {
        !self.checks.is_empty()
            || self.has_computed_columns()
            || self.numeric_key_columns().next().is_some()
            || self.columns.iter().any(|column| column.loose && !column.nullable || column.domain.is_some())
    }

    /// Returns the error for NULL in a NOT NULL column.
    pub fn null_violation(&self, column: &str) -> Error {
        let message = format!("column \"{column}\" of table \"{}\" cannot be null", self.name);
        Error::new(Code::NullViolation, message).with_table(&self.name).with_column(column)
    }

    /// Checks a row's values against NOT NULL and the CHECK constraints. Returns the values of its computed columns.
    ///
    /// Errors: `NullViolation`, `CheckViolation`, and those of the expressions.
    pub fn check_row(&self, row: &dyn EvalContext) -> Result<BTreeMap<usize, Value>> {
        let row = self.compute_columns(row)?;
        for (position, column) in self.columns.iter().enumerate() {
            if column.loose && !column.nullable && row.column(position)?.is_null() {
                return Err(self.null_violation(&column.name));
            }
            if let Some(domain) = &column.domain {
                domain.check(&row.column(position)?)?;
            }
        }
        for position in self.numeric_key_columns() {
            if !numeric::column::has_key_form(&row.column(position)?) {
                return Err(numeric::column::key_form_error(self.columns[position].label()));
            }
        }
        for check in &self.checks {
            // A CHECK that evaluates to NULL passes.
            if check.program.evaluate(&row)? == Value::Boolean(false) {
                return Err(check.violation(&self.name));
            }
        }
        Ok(row.computed)
    }

    /// Returns the position of a visible column, or an error that suggests the closest name.
    pub fn require_column(&self, name: &str) -> Result<usize> {
        self.column_position(name).ok_or_else(|| {
            let error = Error::new(Code::NoSuchColumn, format!("table \"{}\" has no column \"{name}\"", self.name));
            match closest_name(name, self.visible_positions().map(|at| self.columns[at].name.as_str())) {
                Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
                None => error,
            }
        })
    }

    /// Checks what must hold for any table before it enters the catalog.
    ///
    /// Errors: `InvalidStatement` with the rule that is broken.
    pub fn validate(&self) -> Result<()> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        check_name("table", &self.name)?;
        if self.columns.is_empty() || self.columns.len() > COLUMNS_MAX {
            return invalid(format!("a table has 1 to {COLUMNS_MAX} columns, not {}", self.columns.len()));
        }
        let mut names = BTreeSet::new();
        for column in &self.columns {
            check_name("column", &column.name)?;
            if !names.insert(&column.name) {
                return Err(named_twice("column", &column.name, sqlstate::DUPLICATE_COLUMN));
            }
        }
        if self.primary_key.is_empty() {
            return invalid(format!("table \"{}\" has no primary key", self.name));
        }
        self.validate_key("primary key", &self.primary_key)?;
        for &position in &self.primary_key {
            if self.columns[position].nullable {
                return invalid(format!(
                    "column \"{}\" is part of the primary key and cannot be nullable",
                    self.columns[position].name
                ));
            }
        }
        if let Distribution::Sharded { key, tier } = &self.distribution {
            check_name("tier", tier.as_str())?;
            self.validate_key("sharding key", key)?;
            for position in key {
                if !self.primary_key.contains(position) {
                    return Err(Error::new(
                        Code::InvalidStatement,
                        format!("sharding column \"{}\" is not part of the primary key", self.columns[*position].name),
                    )
                    .with_hint("a key can only be unique in the whole cluster when it contains the sharding key: add the column to PRIMARY KEY"));
                }
            }
        }
        if self.is_global() && self.durability == Durability::Local {
            let message = "a global table is written through the Raft log: its durability must be 'replicated'";
            return Err(Error::new(Code::InvalidStatement, message));
        }
        self.validate_checks()?;
        self.validate_generated_columns()?;
        self.validate_foreign_key_names()?;
        self.indexes.iter().try_for_each(|index| self.validate_index(index))
    }

    fn validate_checks(&self) -> Result<()> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        if self.checks.len() > CHECKS_MAX {
            return invalid(format!("a table has {CHECKS_MAX} check constraints at most"));
        }
        for (at, check) in self.checks.iter().enumerate() {
            check_name("constraint", &check.name)?;
            if self.checks[..at].iter().any(|other| other.name == check.name) {
                return Err(named_twice("constraint", &check.name, sqlstate::DUPLICATE_OBJECT));
            }
            if check.program.columns().any(|column| column >= self.columns.len()) {
                return invalid(format!("constraint \"{}\" reads a column that does not exist", check.name));
            }
        }
        Ok(())
    }

    fn validate_foreign_key_names(&self) -> Result<()> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        if self.constraints.foreign_keys.len() > FOREIGN_KEYS_MAX {
            return invalid(format!("a table has {FOREIGN_KEYS_MAX} foreign keys at most"));
        }
        for key in &self.constraints.foreign_keys {
            check_name("constraint", &key.name)?;
            if self.constraint_names().filter(|name| **name == key.name).count() > 1 {
                return Err(named_twice("constraint", &key.name, sqlstate::DUPLICATE_OBJECT));
            }
        }
        Ok(())
    }

    /// Checks an index against this table.
    pub fn validate_index(&self, index: &Index) -> Result<()> {
        check_name("index", &index.name)?;
        self.validate_index_keys(index)?;
        if index.unique && !self.is_sharding_key_within(&index.columns) {
            return Err(Error::new(
                Code::InvalidStatement,
                format!("unique index \"{}\" does not contain the sharding key", index.name),
            )
            .with_hint("each replicaset only sees its own rows: add the sharding columns to the index, or make the table DISTRIBUTED GLOBALLY"));
        }
        Ok(())
    }

    /// Checks the positions of a key's columns; `what` is the kind of key.
    ///
    /// Errors: `InvalidStatement`.
    pub fn validate_key(&self, what: &str, positions: &[usize]) -> Result<()> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        if positions.is_empty() {
            return invalid(format!("the {what} of table \"{}\" names no column", self.name));
        }
        for (at, position) in positions.iter().enumerate() {
            let Some(column) = self.columns.get(*position) else {
                return invalid(format!(
                    "the {what} of table \"{}\" names column {position}, which it does not have",
                    self.name
                ));
            };
            if positions[..at].contains(position) {
                return invalid(format!("the {what} names column \"{}\" twice", column.label()));
            }
            if !column.ty.can_be_in_key() {
                let message = format!("the {what} cannot contain \"{}\" of type {}", column.label(), column.ty);
                let hint = match column.ty.needs_index_key() {
                    true => "only indexes and UNIQUE constraints can contain this type",
                    false => "JSON has no equality: use JSONB in an index or a UNIQUE constraint",
                };
                return Err(Error::new(Code::InvalidStatement, message).with_hint(hint));
            }
        }
        Ok(())
    }
}

fn named_twice(what: &str, name: &str, sqlstate: &str) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate, format!("{what} \"{name}\" is named twice"))
}

/// Checks the name of a new object; `what` is its kind.
///
/// Errors: `InvalidStatement`.
pub fn check_name(what: &str, name: &str) -> Result<()> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        let message = format!("the name of a {what} has 1 to {NAME_BYTES_MAX} bytes, not {}", name.len());
        return Err(Error::new(Code::InvalidStatement, message));
    }
    if name.contains(['\0', '\n']) {
        return Err(Error::new(Code::InvalidStatement, format!("the name of a {what} contains a control character")));
    }
    Ok(())
}
