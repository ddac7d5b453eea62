//! The parsed form of a statement: our own statement types around sqlparser's queries and expressions.
//!
//! Names are folded to lower case unless they were quoted, and carry their position in the SQL text. Nothing here has
//! been checked against the schema yet.

pub(super) mod compound;
pub(super) mod returning;
pub mod routines;
pub(super) mod traversal;

pub use compound::{Compound, Part};

use model::database::DatabaseChange;
use model::domain::Domain;
use model::index::{IndexMethod, KeyOptions};
use model::namespace::NamespaceChange;
use model::routine::RoutineKind;
use model::sequence_change::{IdentityChange, SequenceChange};
use model::table_lock::TableLockMode;
use model::temporary::OnCommit;
use model::trigger::TriggerChange;
use model::types::TypeSpelling;
use model::user_type::TypeChange;
use model::{
    AccessChange, Code, Column, ColumnType, Deferral, Distribution, Durability, Engine, Error, Extension, Generated,
    ReferentialAction, Result, Routine, Sequence, Table, TransactionModes, Value,
};
use postgres::notifications::ChannelAction;
use routines::{DeferredDefinition, RoutineAttributes, WrittenParameter};
use sql_cluster::{PlacementStatement, Schema};
use sql_syntax::Name;
use sqlparser::ast::{Expr, Query, SelectItem, TableWithJoins, With};
use std::fmt;
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq)]
pub enum Statement {
    Query(Box<Query>),
    /// The inner statement is never an EXPLAIN or DDL.
    Explain {
        analyze: bool,
        statement: Box<Statement>,
    },
    Insert(Insert),
    Update(Update),
    Delete(Delete),
    /// A MERGE, or a statement whose WITH changes rows.
    Compound(Box<Compound>),
    Copy(CopyFrom),
    Schema(SchemaStatement),
    Maintenance(Maintenance),
    LockTables {
        tables: Vec<Name>,
        mode: TableLockMode,
        waits: bool,
    },
    SetConstraints(SetConstraints),
    /// LISTEN, UNLISTEN or NOTIFY.
    Channel(ChannelAction),
    Access(AccessStatement),
    Database(DatabaseStatement),
    Placement(PlacementStatement),
    Call(Call),
    /// `DO $$ ... $$`: an anonymous procedure.
    Do(Arc<Routine>),
    /// `BEGIN; ...; COMMIT`. Transactions do not nest.
    Transaction {
        modes: TransactionModes,
        statements: Vec<Statement>,
    },
}

/// SET CONSTRAINTS among other statements. One that is sent alone is a `postgres::control::Control`.
#[derive(Clone, Debug, PartialEq)]
pub struct SetConstraints {
    /// None stands for ALL.
    pub names: Option<Vec<String>>,
    pub is_deferred: bool,
}

/// COPY FROM STDIN.
#[derive(Clone, Debug, PartialEq)]
pub struct CopyFrom {
    pub table: Name,
    /// Empty for all columns.
    pub columns: Vec<Name>,
    pub condition: Option<Box<Expr>>,
}

/// A statement that maintains storage or statistics, and changes no result.
#[derive(Clone, Debug, PartialEq)]
pub struct Maintenance {
    pub kind: MaintenanceKind,
    /// Whether it refreshes statistics, as ANALYZE and VACUUM ANALYZE do.
    pub analyzes: bool,
    /// The tables that it names, each with its columns.
    pub tables: Vec<(Name, Vec<Name>)>,
    pub index: Option<Name>,
    pub schema: Option<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MaintenanceKind {
    Vacuum,
    Analyze,
    Reindex,
    Cluster,
    Checkpoint,
}

impl MaintenanceKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Vacuum => "VACUUM",
            Self::Analyze => "ANALYZE",
            Self::Reindex => "REINDEX",
            Self::Cluster => "CLUSTER",
            Self::Checkpoint => "CHECKPOINT",
        }
    }
}

/// CALL of a procedure. Named arguments come last.
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    pub name: Name,
    pub arguments: Vec<(Option<Name>, Expr)>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Insert {
    pub table: Name,
    pub alias: Option<Name>,
    /// The column list of the INSERT; None means all columns in table order.
    pub columns: Option<Vec<Name>>,
    pub source: InsertSource,
    pub on_conflict: OnConflict,
    /// The columns of `ON CONFLICT (...)`. Empty if `conflict_index` is set.
    pub conflict_target: Option<Vec<Name>>,
    /// A target of ON CONFLICT that has expressions or a predicate.
    pub conflict_index: Option<Box<IndexDraft>>,
    /// The name in `ON CONFLICT ON CONSTRAINT`.
    pub conflict_constraint: Option<Name>,
    /// The positions of the columns of an `InsertSource::Query` that stand for DEFAULT. Only MERGE has any.
    pub default_positions: Vec<usize>,
    /// `OVERRIDING SYSTEM VALUE`: GENERATED ALWAYS columns accept the given values.
    pub overriding: bool,
    pub returning: Option<Vec<SelectItem>>,
}

impl Insert {
    /// Whether some row may lack a value for the column at this position, given the target `columns`.
    pub(crate) fn may_take_default(&self, columns: &[usize], position: usize) -> bool {
        let is_given = |place: usize| match &self.source {
            InsertSource::Values(rows) => rows.iter().all(|row| row.get(place).is_some_and(Option::is_some)),
            InsertSource::Query(_) => self.columns.is_some() && !self.default_positions.contains(&place),
            InsertSource::Defaults => false,
        };
        !columns.iter().position(|column| *column == position).is_some_and(is_given)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum InsertSource {
    /// Rows of equal length; None stands for DEFAULT.
    Values(Vec<Vec<Option<Expr>>>),
    /// `DEFAULT VALUES`
    Defaults,
    Query(Box<Query>),
}

/// The action for a row whose primary key already exists.
#[derive(Clone, Debug, PartialEq)]
pub enum OnConflict {
    Fail,
    Skip,
    Replace,
    /// `DO UPDATE SET ... [WHERE ...]`. Expressions see the existing row and `excluded`, the row proposed for
    /// insertion.
    Update {
        assignments: Vec<Assignment>,
        selection: Option<Box<Expr>>,
    },
}

/// A column and its new value; None stands for DEFAULT.
pub type Assignment = (Name, Option<Expr>);

#[derive(Clone, Debug, PartialEq)]
pub struct Update {
    /// Common table expressions that the expressions may read.
    pub with: Option<With>,
    pub table: Name,
    pub alias: Option<Name>,
    pub assignments: Vec<Assignment>,
    /// `FROM ...`: tables that the expressions may read.
    pub from: Vec<TableWithJoins>,
    pub selection: Option<Expr>,
    pub returning: Option<Vec<SelectItem>>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Delete {
    /// Common table expressions that the condition may read.
    pub with: Option<With>,
    pub table: Name,
    pub alias: Option<Name>,
    /// `USING ...`: tables that the condition may read.
    pub using: Vec<TableWithJoins>,
    pub selection: Option<Expr>,
    pub returning: Option<Vec<SelectItem>>,
}

/// A routine reference in DROP, ALTER and GRANT, such as `FUNCTION fee(a INT, INT)`.
#[derive(Clone, Debug, PartialEq)]
pub struct RoutineName {
    pub text: String,
    /// None for ROUTINE, which names either kind.
    pub kind: Option<RoutineKind>,
    /// The types of the parameters, if they were written.
    pub types: Option<Vec<WrittenParameter>>,
}

/// CREATE DATABASE or DROP DATABASE.
#[derive(Clone, Debug, PartialEq)]
pub struct DatabaseStatement {
    pub change: DatabaseChange,
    pub if_exists: bool,
    pub force: bool,
    /// A requested locale other than C.
    pub ignored_locale: Option<String>,
}

/// A change of users, roles or privileges.
#[derive(Clone, Debug, PartialEq)]
pub struct AccessStatement {
    pub change: AccessChange,
    /// The password from which the verifiers of `change` are computed.
    pub password: Option<Password>,
    /// The text of VALID UNTIL, which is read in the session's time zone.
    pub valid_until: Option<String>,
    /// The roles after GRANTED BY in grants of memberships, which `pg_dumpall` writes.
    pub grantors: Vec<String>,
    /// Set for DROP OWNED, which drops the roles' objects before `change`; true with CASCADE.
    pub drops_owned: Option<bool>,
    /// The routines that `change` names, whose parameter types have to match.
    pub routines: Vec<RoutineName>,
    /// The privileges that the statement lists beside others, and that cannot be granted.
    pub ignored_privileges: Vec<String>,
    /// The lists of databases that `change` and its parts name, in their order.
    pub databases: Vec<Vec<String>>,
    /// SET ... FROM CURRENT: `change` lacks the value, which is that of the session.
    pub takes_current_value: bool,
}

impl From<AccessChange> for AccessStatement {
    fn from(change: AccessChange) -> Self {
        Self {
            change,
            password: None,
            valid_until: None,
            grantors: Vec::new(),
            drops_owned: None,
            routines: Vec::new(),
            ignored_privileges: Vec::new(),
            databases: Vec::new(),
            takes_current_value: false,
        }
    }
}

/// A password in a statement. Its `Debug` output hides the value.
#[derive(Clone, PartialEq)]
pub struct Password {
    pub text: String,
    /// The index, from 0, of the parameter that holds the password instead of `text`.
    pub parameter: Option<usize>,
    /// USING scram-sha-256: no other verifier is kept.
    pub scram_only: bool,
}

impl Password {
    pub fn new(text: String) -> Self {
        Self { text, parameter: None, scram_only: false }
    }
}

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// One or more DDL statements and their timeout.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SchemaStatement {
    /// The changes of all statements of the text, which take effect together.
    pub actions: Vec<SchemaAction>,
    /// The timeout of `OPTION (TIMEOUT = s)`.
    pub timeout_ms: Option<u64>,
    /// Whether the text is a single DROP statement, of any number of objects.
    pub is_one_drop: bool,
    /// The names of the storage parameters that the text sets, and `LOGGED` or `UNLOGGED`. They have no effect.
    pub storage_parameters: Vec<String>,
    /// The stored names of the new temporary tables that do not keep their rows, each with its ON COMMIT.
    pub on_commit: Vec<(String, OnCommit)>,
    /// The stored names of the tables whose definitions LIKE has copied.
    pub copied_tables: Vec<String>,
    /// Whether a primary key or a UNIQUE constraint is declared DEFERRABLE. It is never deferred.
    pub has_deferrable_key: bool,
    /// Other things that the client is told once the statement has succeeded.
    pub notices: Vec<String>,
}

impl SchemaStatement {
    /// Refuses a DEFERRABLE key for a PostgreSQL client, which would rely on the clause. Other clients get a warning.
    ///
    /// Errors: `Unsupported`.
    pub(crate) fn check_deferrable_keys(&self, schema: &dyn Schema) -> Result<()> {
        if !self.has_deferrable_key || schema.client_session().is_none() {
            return Ok(());
        }
        let error = Error::new(Code::Unsupported, "a DEFERRABLE primary key or UNIQUE constraint is not supported");
        Err(error.with_hint("keys are checked as each row is written: leave the clause out"))
    }

    /// Appends the next statement of the text. The longest timeout applies to all of them.
    pub(super) fn append(&mut self, next: SchemaStatement) {
        self.actions.extend(next.actions);
        self.timeout_ms = self.timeout_ms.max(next.timeout_ms);
        self.is_one_drop = false;
        self.storage_parameters.extend(next.storage_parameters);
        self.on_commit.extend(next.on_commit);
        self.copied_tables.extend(next.copied_tables);
        self.has_deferrable_key |= next.has_deferrable_key;
        self.notices.extend(next.notices);
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum SchemaAction {
    /// The definition is complete and valid; ids and versions in it are 0.
    CreateTable {
        table: Box<Table>,
        /// The foreign keys, which are added to the table once the schema is known.
        foreign_keys: Vec<ForeignKeyDraft>,
        if_not_exists: bool,
    },
    /// `CREATE TABLE ... AS query`. The definition is built later, when the query's column types are known.
    CreateTableAs {
        name: Name,
        if_not_exists: bool,
        /// The columns' names; empty: as the query names them.
        columns: Vec<Name>,
        /// The table clauses that follow the column list, as SQL text.
        clauses: String,
        query: Box<Query>,
        with_data: bool,
    },
    DropTable {
        table: Name,
        if_exists: bool,
        cascade: bool,
    },
    CreateIndex {
        name: Name,
        /// False if `name` is the default, which gets a number if it is taken.
        is_named: bool,
        table: Name,
        index: Box<IndexDraft>,
        unique: bool,
        if_not_exists: bool,
    },
    /// `table` when `ON table` was written; otherwise the name is looked for in all tables.
    DropIndex {
        name: Name,
        table: Option<Name>,
        if_exists: bool,
        cascade: bool,
    },
    Truncate {
        table: Name,
        if_exists: bool,
        /// Whether the tables that reference it are truncated too.
        cascade: bool,
    },
    AlterTable {
        table: Name,
        if_exists: bool,
        alteration: Box<TableAlterationDraft>,
    },
    CreateView {
        name: Name,
        /// The columns' names; empty: as the query names them.
        columns: Vec<Name>,
        query: Box<Query>,
        replace: bool,
    },
    DropView {
        name: Name,
        if_exists: bool,
        cascade: bool,
    },
    /// RENAME TO or SET SCHEMA.
    RenameView {
        name: Name,
        to: Name,
        if_exists: bool,
    },
    CreateSequence {
        name: Name,
        sequence: Sequence,
        /// The table and the column after OWNED BY.
        owned_by: Option<(String, String)>,
        if_not_exists: bool,
    },
    AlterSequence {
        change: SequenceChange,
        if_exists: bool,
    },
    /// RESTART IDENTITY, after the `Truncate` with the same fields.
    RestartSequences {
        table: Name,
        if_exists: bool,
        cascade: bool,
    },
    DropSequence {
        name: Name,
        if_exists: bool,
        cascade: bool,
    },
    RenameIndex {
        name: Name,
        to: Name,
        if_exists: bool,
    },
    /// The routine has its name in SQL: see `ddl::routines::complete_definition`.
    CreateRoutine {
        routine: Routine,
        replace: bool,
        deferred: DeferredDefinition,
    },
    AlterRoutine {
        name: RoutineName,
        attributes: RoutineAttributes,
    },
    RenameRoutine {
        name: RoutineName,
        to: Name,
    },
    DropRoutine {
        name: RoutineName,
        if_exists: bool,
        cascade: bool,
    },
    Namespace {
        change: NamespaceChange,
        /// IF EXISTS or IF NOT EXISTS
        is_conditional: bool,
        cascade: bool,
    },
    CreateExtension {
        extension: Extension,
        if_not_exists: bool,
    },
    DropExtension {
        name: Name,
        if_exists: bool,
    },
    Type {
        change: TypeChange,
        if_exists: bool,
    },
    /// Schema changes write no rows whose checks could be deferred, so it only has its names checked.
    SetConstraints(SetConstraints),
    Comment {
        on: CommentDraft,
        comment: Option<String>,
    },
}

/// The object of COMMENT ON, whose names have not been looked up yet.
#[derive(Clone, Debug, PartialEq)]
pub enum CommentDraft {
    Table(Name),
    View(Name),
    Column { relation: Name, name: Name },
    Index(Name),
    Constraint { table: Name, name: Name },
    Trigger { table: Name, name: Name },
    Sequence(Name),
    Routine(RoutineName),
    Schema(Name),
    Extension(Name),
}

/// A change of a table whose names have not been looked up yet.
#[derive(Clone, Debug, PartialEq)]
pub enum TableAlterationDraft {
    AddColumn {
        column: Column,
        if_not_exists: bool,
        constraints_after: usize,
    },
    DropColumn {
        column: Name,
        if_exists: bool,
        cascade: bool,
    },
    RenameColumn {
        from: Name,
        to: Name,
    },
    RenameTable {
        to: Name,
    },
    SetDefault {
        column: Name,
        value: Expr,
    },
    DropDefault {
        column: Name,
    },
    Identity {
        column: Name,
        change: IdentityChange,
    },
    /// SEQUENCE NAME of an identity column that an earlier action of the statement has created.
    NameSequence {
        column: Name,
        schema: Option<String>,
        name: Name,
    },
    SetNotNull {
        column: Name,
    },
    DropNotNull {
        column: Name,
    },
    AddCheck {
        name: Option<Name>,
        condition: Expr,
    },
    AddUnique {
        name: Option<Name>,
        columns: Vec<Name>,
    },
    AddForeignKey {
        key: ForeignKeyDraft,
        not_valid: bool,
    },
    ValidateConstraint {
        name: Name,
    },
    AlterConstraint {
        name: Name,
        deferral: model::Deferral,
    },
    DropConstraint {
        name: Name,
        if_exists: bool,
        cascade: bool,
    },
    RenameConstraint {
        from: Name,
        to: Name,
    },
    AddPrimaryKey {
        name: Option<String>,
        columns: Vec<Name>,
    },
    AddKeyUsingIndex {
        name: Option<Name>,
        index: Name,
        is_primary: bool,
    },
    SetDurability {
        durability: Durability,
    },
    // A new trigger has its function as it was written, and nothing yet about the names in its condition.
    Trigger(TriggerChange),
    SetStorageParameters {
        names: Vec<String>,
    },
    // `actions_before` counts the actions of the same ALTER TABLE that come before this one.
    SetType {
        column: Name,
        to: DeclaredType,
        using: Option<Expr>,
        actions_before: usize,
    },
}

/// The type of a column as a definition names it.
#[derive(Clone, Debug, PartialEq)]
pub struct DeclaredType {
    pub ty: ColumnType,
    pub spelling: Option<TypeSpelling>,
    pub domain: Option<Box<Domain>>,
}

/// An index whose names have not been looked up yet.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexDraft {
    pub method: IndexMethod,
    pub keys: Vec<(Expr, KeyOptions)>,
    pub included: Vec<Name>,
    pub predicate: Option<Expr>,
}

/// A foreign key whose names have not been looked up yet.
#[derive(Clone, Debug, PartialEq)]
pub struct ForeignKeyDraft {
    pub name: Option<Name>,
    pub columns: Vec<Name>,
    pub parent: Name,
    /// Empty for the parent's primary key.
    pub parent_columns: Vec<Name>,
    pub on_delete: ReferentialAction,
    /// The columns that ON DELETE SET NULL or SET DEFAULT sets; empty for all.
    pub delete_set_columns: Vec<Name>,
    pub on_update: ReferentialAction,
    pub is_match_full: bool,
    pub deferral: Deferral,
}

/// A column of CREATE TABLE, before keys and clauses are applied.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ColumnDraft {
    pub name: Name,
    pub ty: ColumnType,
    pub spelling: Option<TypeSpelling>,
    pub domain: Option<Box<Domain>>,
    /// None when neither NULL nor NOT NULL was written.
    pub nullable: Option<bool>,
    pub default: Option<DefaultDraft>,
    /// See `Column::default_text`.
    pub default_text: Option<String>,
    /// The text of the expression of a generated column.
    pub expression: Option<String>,
    /// `Some` if the column is the primary key, with the constraint's optional name.
    pub primary: Option<Option<Name>>,
    /// `Some` if the column is UNIQUE, with the constraint's optional name.
    pub unique: Option<Option<Name>>,
    pub checks: Vec<(Option<Name>, Expr)>,
    pub foreign_keys: Vec<ForeignKeyDraft>,
}

/// A column default: a constant, or a value generated for each row.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum DefaultDraft {
    Constant(Value),
    Generated(Generated),
}

/// The clauses after the columns of CREATE TABLE.
#[derive(Clone, Debug, PartialEq, Default)]
pub(super) struct TableClauses {
    pub engine: Option<Engine>,
    pub distribution: Option<DistributionDraft>,
    pub durability: Option<Durability>,
    pub storage_parameters: Option<Vec<String>>,
    /// The inner None is PRESERVE ROWS.
    pub on_commit: Option<Option<OnCommit>>,
    pub waits_globally: bool,
    pub timeout_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum DistributionDraft {
    Globally,
    By { key: Vec<Name>, tier: Option<Name> },
}

impl Statement {
    pub fn is_query_or_its_explain(&self) -> bool {
        match self {
            Statement::Explain { statement, .. } => statement.is_query_or_its_explain(),
            other => matches!(other, Statement::Query(_)),
        }
    }

    /// The statement that gives the result: this one, or the one after a WITH that changes rows.
    pub fn main(&self) -> &Statement {
        match self {
            Statement::Compound(compound) => compound.result().map_or(self, |part| &part.statement),
            _ => self,
        }
    }

    /// Returns None unless the statement can be sent together with schema changes.
    pub(super) fn into_schema_statement(self) -> Option<SchemaStatement> {
        match self {
            Statement::Schema(schema) => Some(schema),
            Statement::SetConstraints(setting) => {
                Some(SchemaStatement { actions: vec![SchemaAction::SetConstraints(setting)], ..Default::default() })
            }
            _ => None,
        }
    }

    /// The statement's name in messages.
    pub fn kind(&self) -> &'static str {
        match self {
            Statement::Query(_) => "SELECT",
            Statement::Explain { .. } => "EXPLAIN",
            Statement::Insert(_) => "INSERT",
            Statement::Update(_) => "UPDATE",
            Statement::Delete(_) => "DELETE",
            Statement::Compound(compound) if compound.is_merge => "MERGE",
            Statement::Compound(_) => "WITH that changes rows",
            Statement::Copy(_) => "COPY",
            Statement::Maintenance(maintenance) => maintenance.kind.name(),
            Statement::LockTables { .. } => "LOCK TABLE",
            Statement::Channel(action) => action.kind(),
            Statement::SetConstraints(_) => "SET CONSTRAINTS",
            Statement::Transaction { .. } => "BEGIN",
            Statement::Call(_) => "CALL",
            Statement::Do(_) => "DO",
            Statement::Placement(_) => "a change of tiers or rules",
            Statement::Database(_) => "CREATE DATABASE or DROP DATABASE",
            Statement::Access(_) => "a change of users or rights",
            Statement::Schema(schema) => match schema.actions.first() {
                None => "SET SCHEMA",
                Some(action) => action.kind(),
            },
        }
    }
}

impl SchemaAction {
    fn kind(&self) -> &'static str {
        match self {
            SchemaAction::CreateTable { .. } | SchemaAction::CreateTableAs { .. } => "CREATE TABLE",
            SchemaAction::DropTable { .. } => "DROP TABLE",
            SchemaAction::CreateIndex { .. } => "CREATE INDEX",
            SchemaAction::DropIndex { .. } => "DROP INDEX",
            SchemaAction::RenameIndex { .. } => "ALTER INDEX",
            SchemaAction::Truncate { .. } => "TRUNCATE",
            SchemaAction::AlterTable { alteration, .. } => match **alteration {
                TableAlterationDraft::Trigger(_) => "a change of a trigger",
                _ => "ALTER TABLE",
            },
            SchemaAction::CreateView { .. } => "CREATE VIEW",
            SchemaAction::DropView { .. } => "DROP VIEW",
            SchemaAction::RenameView { .. } => "ALTER VIEW",
            SchemaAction::CreateSequence { .. } => "CREATE SEQUENCE",
            SchemaAction::AlterSequence { .. } => "ALTER SEQUENCE",
            SchemaAction::RestartSequences { .. } => "TRUNCATE",
            SchemaAction::DropSequence { .. } => "DROP SEQUENCE",
            SchemaAction::CreateRoutine { .. } => "CREATE PROCEDURE",
            SchemaAction::AlterRoutine { .. } | SchemaAction::RenameRoutine { .. } => "ALTER PROCEDURE",
            SchemaAction::DropRoutine { .. } => "DROP PROCEDURE",
            SchemaAction::Namespace {
                change: NamespaceChange::Create { .. } | NamespaceChange::CreateTemporary { .. },
                ..
            } => "CREATE SCHEMA",
            SchemaAction::Namespace { change: NamespaceChange::Rename { .. }, .. } => "ALTER SCHEMA",
            SchemaAction::Namespace { change: NamespaceChange::Drop { .. }, .. } => "DROP SCHEMA",
            SchemaAction::CreateExtension { .. } => "CREATE EXTENSION",
            SchemaAction::DropExtension { .. } => "DROP EXTENSION",
            SchemaAction::Comment { .. } => "COMMENT",
            SchemaAction::SetConstraints(_) => "SET CONSTRAINTS",
            SchemaAction::Type { .. } => "a change of a type",
        }
    }
}

pub(super) const LOGGED: &str = "LOGGED";
pub(super) const UNLOGGED: &str = "UNLOGGED";
pub(super) const NOT_VALID: &str = "NOT VALID";

/// The tier of a table that names none.
pub(super) const DEFAULT_TIER: &str = "default";

impl DistributionDraft {
    /// Resolves the distribution, using `position` to map column names to positions.
    pub(super) fn resolve<E>(self, mut position: impl FnMut(&Name) -> Result<usize, E>) -> Result<Distribution, E> {
        Ok(match self {
            DistributionDraft::Globally => Distribution::Global,
            DistributionDraft::By { key, tier } => Distribution::Sharded {
                key: key.iter().map(&mut position).collect::<Result<_, E>>()?,
                tier: tier.map_or(DEFAULT_TIER.to_owned(), |name| name.text).into(),
            },
        })
    }
}
