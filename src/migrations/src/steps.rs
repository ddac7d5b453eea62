//! Splits a migration's statements into steps, and finds the objects that each step creates and removes.

use crate::statements::LocatedStatement;
use model::access::AccessChange;
use model::namespace::NamespaceChange;
use model::sequence_change::SequenceChange;
use model::table::TASK_VIEW_NAME;
use model::trigger::TriggerChange;
use model::{Code, Error, Result};
use postgres::excerpt::move_location;
use postgres::joined::JoinedStatements;
use postgres::words::Words;
use sql_front::statement::{SchemaAction, TableAlterationDraft, Update};
use sql_front::{Statement, parse};
use sql_syntax::literal::constant_value;
use std::fmt;

/// The kind of thing that a statement changes.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum StatementKind {
    Schema,
    Rights,
    Rows,
    Nothing,
}

/// How consecutive schema changes become steps.
#[derive(Clone, Copy, PartialEq)]
pub enum SchemaChanges {
    /// They form one atomic step.
    Joined,
    /// Each is a step of its own.
    Separate,
}

/// One statement, or schema changes that take effect together.
pub struct MigrationStep {
    pub effect: StatementKind,
    pub statements: JoinedStatements,
    pub(crate) actions: Vec<Action>,
}

/// An object as a statement names it. Columns, constraints and triggers are qualified by their table.
#[derive(Clone, PartialEq)]
pub(crate) enum ObjectName {
    Table(String),
    Column(String, String),
    Constraint(String, String),
    Trigger(String, String),
    Index(String),
    View(String),
    Sequence(String),
    /// The name in SQL, and the input types if the statement tells them.
    Routine(String, Option<Vec<String>>),
    Role(String),
}

/// The effect of a statement on one object.
pub(crate) enum Action {
    Creates(ObjectName),
    Drops {
        name: ObjectName,
        cascade: bool,
    },
    /// Deletes rows of a table, or converts the values of a column.
    Erases(ObjectName),
    /// Sets a column to NULL, its default or a constant, from which its values cannot be computed again.
    Overwrites(ObjectName),
    /// Renames some object to this name.
    RenamesTo(String),
    /// Inserts or updates rows of a table.
    Writes(String),
    Reads,
    /// A statement that may remove objects that it does not name.
    Unknown,
}

impl ObjectName {
    /// Whether both names can mean the same object.
    fn may_be(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Routine(name, None), Self::Routine(other, _))
            | (Self::Routine(name, _), Self::Routine(other, None)) => name == other,
            _ => self == other,
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ObjectName::Table(name) => write!(f, "table \"{name}\""),
            ObjectName::Column(table, name) => write!(f, "column \"{name}\" of \"{table}\""),
            ObjectName::Constraint(table, name) => write!(f, "constraint \"{name}\" of \"{table}\""),
            ObjectName::Trigger(table, name) => write!(f, "trigger \"{name}\" of \"{table}\""),
            ObjectName::Index(name) => write!(f, "index \"{name}\""),
            ObjectName::View(name) => write!(f, "view \"{name}\""),
            ObjectName::Sequence(name) => write!(f, "sequence \"{name}\""),
            ObjectName::Routine(name, _) => write!(f, "routine \"{name}\""),
            ObjectName::Role(name) => write!(f, "user or role \"{name}\""),
        }
    }
}

/// Parses statements into steps. The SQL parser needs the larger stack of a worker thread.
///
/// Errors: `Syntax`; `Unsupported` for a statement that could not be made to take effect only once.
pub(crate) fn parse_steps(
    statements: Vec<LocatedStatement>,
    schema_changes: SchemaChanges,
) -> Result<Vec<MigrationStep>> {
    let joins = schema_changes == SchemaChanges::Joined;
    let mut steps = Vec::<MigrationStep>::new();
    for (number, LocatedStatement { text, line, column }) in (1..).zip(statements) {
        let start = (line, column + 1);
        let (effect, actions) = analyze(&text)
            .map_err(|error| move_location(error, 1, start).with_subject(format_args!("statement {number}")))?;
        let joined = steps.pop_if(|last| joins && effect == StatementKind::Schema && last.effect == effect);
        let mut step =
            joined.unwrap_or(MigrationStep { effect, statements: JoinedStatements::default(), actions: Vec::new() });
        step.statements.push(&text, start);
        step.actions.extend(actions);
        steps.push(step);
    }
    Ok(steps)
}

fn analyze(text: &str) -> Result<(StatementKind, Vec<Action>)> {
    let fills = |action: &SchemaAction| matches!(action, SchemaAction::CreateTableAs { .. });
    let is_block = Words::new(text).take("do");
    let parsed = match parse(text) {
        Err(error) if is_block && sql_front::parse::needs_user_types(&error) => {
            return Ok((StatementKind::Rows, vec![Action::Unknown]));
        }
        // An earlier statement may create the unknown type, so assume a schema change with unknown effects.
        Err(error) if sql_front::parse::needs_user_types(&error) => {
            return Ok((StatementKind::Schema, vec![Action::Unknown]));
        }
        parsed => parsed?,
    };
    Ok(match parsed.statement {
        Statement::Schema(schema) if !schema.actions.iter().any(fills) => {
            (StatementKind::Schema, schema.actions.iter().filter_map(schema_action).collect())
        }
        Statement::Insert(insert) if insert.table.text != TASK_VIEW_NAME => {
            (StatementKind::Rows, vec![Action::Writes(insert.table.text)])
        }
        Statement::Update(update) => (StatementKind::Rows, update_actions(&update)),
        Statement::Delete(delete) => (StatementKind::Rows, vec![Action::Erases(ObjectName::Table(delete.table.text))]),
        Statement::Access(access) if access.drops_owned.is_some() => (StatementKind::Rights, vec![Action::Unknown]),
        Statement::Access(access) => (StatementKind::Rights, access_actions(&access.change)),
        compound @ Statement::Compound(_) => {
            let error = Error::new(Code::Unsupported, format!("a migration cannot contain {}", compound.kind()));
            return Err(error.with_hint("write each change as an INSERT, an UPDATE or a DELETE of its own"));
        }
        Statement::Query(_) => (StatementKind::Nothing, vec![Action::Reads]),
        Statement::Do(_) | Statement::Transaction { .. } if is_block => (StatementKind::Rows, vec![Action::Unknown]),
        _ => {
            let message = "a migration cannot contain CALL, CREATE TABLE AS, transactions, tasks or tier changes";
            return Err(Error::new(Code::Unsupported, message)
                .with_hint("write changes of the schema, of rights and of rows as plain statements"));
        }
    })
}

fn drops(name: ObjectName) -> Action {
    Action::Drops { name, cascade: false }
}

fn update_actions(update: &Update) -> Vec<Action> {
    let table = &update.table.text;
    let lost =
        update.assignments.iter().filter(|(_, value)| value.as_ref().is_none_or(|it| constant_value(it).is_some()));
    let overwrites = lost.map(|(column, _)| Action::Overwrites(ObjectName::Column(table.clone(), column.text.clone())));
    overwrites.chain([Action::Writes(table.clone())]).collect()
}

fn access_actions(change: &AccessChange) -> Vec<Action> {
    match change {
        AccessChange::DropRoles { names, .. } => names.iter().cloned().map(ObjectName::Role).map(drops).collect(),
        AccessChange::RenameRole { to, .. } => vec![Action::RenamesTo(to.clone())],
        _ => Vec::new(),
    }
}

fn schema_action(action: &SchemaAction) -> Option<Action> {
    use SchemaAction::*;
    Some(match action {
        CreateTable { table, .. } => Action::Creates(ObjectName::Table(table.name.clone())),
        CreateIndex { name, .. } => Action::Creates(ObjectName::Index(name.text.clone())),
        CreateView { name, .. } => Action::Creates(ObjectName::View(name.text.clone())),
        CreateSequence { name, .. } => Action::Creates(ObjectName::Sequence(name.text.clone())),
        CreateRoutine { routine, .. } => {
            Action::Creates(ObjectName::Routine(routine.name.clone(), Some(routine.input_types())))
        }
        AlterRoutine { .. } => return None,
        DropTable { table, cascade, .. } => {
            Action::Drops { name: ObjectName::Table(table.text.clone()), cascade: *cascade }
        }
        DropView { name, cascade, .. } => {
            Action::Drops { name: ObjectName::View(name.text.clone()), cascade: *cascade }
        }
        DropIndex { name, .. } => drops(ObjectName::Index(name.text.clone())),
        DropSequence { name, .. } => drops(ObjectName::Sequence(name.text.clone())),
        // Dependent views are checked whether or not the statement says CASCADE.
        DropRoutine { name, .. } => {
            Action::Drops { name: ObjectName::Routine(name.text.clone(), name.input_types()), cascade: true }
        }
        Truncate { table, .. } => Action::Erases(ObjectName::Table(table.text.clone())),
        RenameIndex { to, .. } | RenameView { to, .. } | RenameRoutine { to, .. } => Action::RenamesTo(to.text.clone()),
        AlterSequence { change: SequenceChange::Rename { to, .. }, .. } => Action::RenamesTo(to.clone()),
        AlterSequence { .. } | RestartSequences { .. } | SetConstraints(_) => return None,
        AlterTable { table, alteration, .. } => return alteration_action(table.text.clone(), alteration),
        CreateTableAs { name, .. } => Action::Creates(ObjectName::Table(name.text.clone())),
        // The objects that it drops or renames are not known here.
        Namespace { cascade: true, .. } | Namespace { change: NamespaceChange::Rename { .. }, .. } => Action::Unknown,
        Namespace { .. } => return None,
        CreateExtension { .. } | DropExtension { .. } | Type { .. } | Comment { .. } => return None,
    })
}

fn alteration_action(table: String, alteration: &TableAlterationDraft) -> Option<Action> {
    use TableAlterationDraft::*;
    match alteration {
        AddColumn { column, .. } => Some(Action::Creates(ObjectName::Column(table, column.name.clone()))),
        DropColumn { column, .. } => Some(drops(ObjectName::Column(table, column.text.clone()))),
        DropConstraint { name, .. } => Some(drops(ObjectName::Constraint(table, name.text.clone()))),
        Trigger(TriggerChange::Create { trigger, .. }) => {
            Some(Action::Creates(ObjectName::Trigger(table, trigger.name.clone())))
        }
        Trigger(TriggerChange::Drop { name }) => Some(drops(ObjectName::Trigger(table, name.clone()))),
        Trigger(TriggerChange::Rename { to, .. }) => Some(Action::RenamesTo(to.clone())),
        Trigger(TriggerChange::SetEnabled { .. }) => None,
        SetType { column, .. } => Some(Action::Erases(ObjectName::Column(table, column.text.clone()))),
        RenameColumn { to, .. } | RenameTable { to, .. } => Some(Action::RenamesTo(to.text.clone())),
        RenameConstraint { .. } | AddKeyUsingIndex { .. } | Identity { .. } | NameSequence { .. } => None,
        SetDefault { .. } | DropDefault { .. } | SetNotNull { .. } | DropNotNull { .. } => None,
        AddCheck { .. } | AddUnique { .. } | AddPrimaryKey { .. } | SetDurability { .. } => None,
        AddForeignKey { .. } | ValidateConstraint { .. } | AlterConstraint { .. } | SetStorageParameters { .. } => None,
    }
}

/// Returns an object that these steps create and drop again without using it for anything lasting. That suggests a file
/// whose down migration was mistaken for part of its up migration.
pub(crate) fn find_created_then_dropped(steps: &[MigrationStep]) -> Option<&ObjectName> {
    let actions: Vec<&Action> = steps.iter().flat_map(|step| &step.actions).collect();
    let dropped: Vec<&ObjectName> = actions
        .iter()
        .filter_map(|action| if let Action::Drops { name, .. } = action { Some(name) } else { None })
        .collect();
    // Objects created since the last statement that may have used them, and those of them that are dropped.
    let (mut unused, mut in_vain) = (Vec::<&ObjectName>::new(), Vec::<&ObjectName>::new());
    for action in actions {
        match action {
            Action::Creates(name) => {
                in_vain.retain(|other| !other.may_be(name));
                unused.push(name);
            }
            Action::Drops { name, .. } if unused.iter().any(|created| created.may_be(name)) => in_vain.push(name),
            Action::Writes(table) | Action::Erases(ObjectName::Table(table))
                if dropped.iter().any(|name| matches!(name, ObjectName::Table(other) if other == table)) => {}
            Action::Drops { .. } | Action::Overwrites(_) | Action::Unknown => {}
            Action::Writes(_) | Action::Erases(_) | Action::RenamesTo(_) | Action::Reads => unused.clear(),
        }
    }
    in_vain.first().copied()
}
