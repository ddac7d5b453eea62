//! Turns a DDL action into a `SchemaChange` and proposes it: resolves names and applies IF EXISTS and IF NOT EXISTS.

use crate::cluster::{Cluster, Schema};
use crate::front::ddl::time_zones::check_no_named_zones;
use crate::front::ddl::{constraints, convert, older_formats};
use crate::front::names::NameResolver;
use crate::front::parse::ddl::column::default_of;
use crate::front::parse::ddl::{check_text, default_check_constraint_name};
use crate::front::program::{Form, columns_of};
use crate::front::statement::{AlterDraft, DefaultDraft, SchemaAction};
use crate::syntax::Name;
use crate::syntax::position::error_at;
use model::{Alteration, Check, Code, Column, Error, Generated, Index, Result, SchemaChange, Table, View};
use sqlparser::ast::Expr;
use std::sync::Arc;
use std::time::Instant;

/// The inputs, besides the current schema, for turning a DDL action into a schema change.
#[derive(Default)]
pub(in crate::front) struct Context {
    /// The view for CREATE VIEW, which the caller builds with the engine's help.
    pub view: Option<View>,
    /// The schema before the ALTER TABLE that the action is a part of, if other parts come before it.
    pub original: Option<Arc<dyn Schema>>,
}

/// Executes an action, and returns its change; None if IF EXISTS or IF NOT EXISTS skipped it.
///
/// Errors: `AlreadyExists`, `NoSuchTable`, `NoSuchColumn`, `NoSuchIndex`, and those of `CatalogWriter::change_schema`.
pub(in crate::front) async fn run(
    action: &SchemaAction,
    context: Context,
    text: &str,
    cluster: &Arc<dyn Cluster>,
    deadline: Instant,
) -> Result<Option<SchemaChange>> {
    let schema = cluster.schema();
    let result = match change(action, context, NameResolver { schema: &*schema, text }) {
        Ok(change) => cluster.change_schema(change.clone(), deadline).await.map(|()| Some(change)),
        Err(error) => Err(error),
    };
    match result {
        Err(error) if ignored_errors(action).contains(&error.code) => Ok(None),
        result => result,
    }
}

/// The error codes that the action's IF EXISTS or IF NOT EXISTS suppresses.
fn ignored_errors(action: &SchemaAction) -> &'static [Code] {
    use SchemaAction as A;
    match action {
        A::CreateTable { if_not_exists: true, .. }
        | A::CreateIndex { if_not_exists: true, .. }
        | A::CreateSequence { if_not_exists: true, .. } => &[Code::AlreadyExists],
        A::DropTable { if_exists: true, .. }
        | A::Truncate { if_exists: true, .. }
        | A::DropView { if_exists: true, .. }
        | A::DropSequence { if_exists: true, .. } => &[Code::NoSuchTable],
        A::DropRoutine { if_exists: true, .. } => &[Code::NoSuchFunction],
        A::RenameIndex { if_exists: true, .. } => &[Code::NoSuchIndex],
        A::DropIndex { if_exists: true, .. } => &[Code::NoSuchTable, Code::NoSuchIndex],
        A::AlterTable { if_exists, alteration, .. } => match (if_exists, &**alteration) {
            (true, AlterDraft::AddColumn { if_not_exists: true, .. }) => &[Code::NoSuchTable, Code::AlreadyExists],
            (true, AlterDraft::DropColumn { if_exists: true, .. }) => &[Code::NoSuchTable, Code::NoSuchColumn],
            (true, AlterDraft::DropConstraint { if_exists: true, .. }) => &[Code::NoSuchTable, Code::NoSuchIndex],
            (_, AlterDraft::AddColumn { if_not_exists: true, .. }) => &[Code::AlreadyExists],
            (_, AlterDraft::DropColumn { if_exists: true, .. }) => &[Code::NoSuchColumn],
            (_, AlterDraft::DropConstraint { if_exists: true, .. }) => &[Code::NoSuchIndex],
            (true, _) => &[Code::NoSuchTable],
            _ => &[],
        },
        _ => &[],
    }
}

fn change(action: &SchemaAction, context: Context, names: NameResolver<'_>) -> Result<SchemaChange> {
    Ok(match action {
        SchemaAction::CreateTable { table, foreign_keys, .. } => {
            if names.schema.table(&table.name).is_some() {
                return Err(already_exists(format!("table \"{}\" already exists", table.name)));
            }
            let mut conditions = table.checks.iter().filter_map(|check| check_text::parse_condition(check, table));
            conditions.try_for_each(|condition| check_no_named_zones(table, &condition))?;
            let table = match Form::of(names.schema) {
                Form::Basic => older_formats::with_basic_steps(table)?,
                Form::Sql => Table::clone(table),
            };
            constraints::create_table(table, foreign_keys, names)?
        }
        SchemaAction::CreateTableAs { .. } => return Err(Error::internal("CREATE TABLE AS is not a schema change")),
        SchemaAction::DropTable { table, cascade, .. } => {
            SchemaChange::DropTable { table: names.table(table)?.name.clone(), cascade: *cascade }
        }
        SchemaAction::Truncate { table, cascade: true, .. } => {
            constraints::truncate_with_children(names.table(table)?, names.schema)
        }
        SchemaAction::Truncate { table, .. } => SchemaChange::Truncate { table: names.table(table)?.name.clone() },
        SchemaAction::CreateIndex { name, table, columns, unique, .. } => {
            let table = names.table(table)?;
            create_index(&table, name, columns, *unique, names)?
        }
        SchemaAction::DropIndex { name, table, .. } => {
            let table = table_of_index(name, table.as_ref(), names)?;
            SchemaChange::DropIndex { table: table.name.clone(), index: name.text.clone() }
        }
        SchemaAction::AlterTable { table, alteration, .. } => {
            let table = names.table(table)?;
            let original = context.original.and_then(|schema| schema.table(&table.name));
            alter(&table, original.as_ref().unwrap_or(&table), alteration, names)?
        }
        SchemaAction::CreateView { replace, .. } => {
            let view = context.view.ok_or_else(|| Error::internal("the view definition is missing"))?;
            SchemaChange::CreateView { view, replace: *replace }
        }
        SchemaAction::DropView { name, cascade, .. } => {
            names.require_view(name)?;
            SchemaChange::DropView { view: name.text.clone(), cascade: *cascade }
        }
        SchemaAction::CreateSequence { name, sequence, .. } => {
            SchemaChange::CreateSequence { name: name.text.clone(), sequence: sequence.clone() }
        }
        SchemaAction::DropSequence { name, .. } => SchemaChange::DropSequence { name: name.text.clone() },
        SchemaAction::RenameIndex { name, to, .. } => {
            let table = table_of_index(name, None, names)?.name.clone();
            let alteration = Alteration::RenameIndex { from: name.text.clone(), to: to.text.clone() };
            SchemaChange::AlterTable { table, alteration }
        }
        SchemaAction::CreateRoutine { routine, replace } => {
            SchemaChange::CreateRoutine { routine: routine.clone(), replace: *replace }
        }
        SchemaAction::RenameRoutine { name, to } => {
            name.check(names.schema)?;
            SchemaChange::RenameRoutine { name: name.text.clone(), to: to.text.clone() }
        }
        SchemaAction::DropRoutine { name, .. } => {
            name.check(names.schema)?;
            SchemaChange::DropRoutine { name: name.text.clone() }
        }
    })
}

fn create_index(
    table: &Table,
    name: &Name,
    columns: &[Name],
    unique: bool,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    if table.indexes.iter().any(|index| index.name == name.text) {
        let message = format!("index \"{}\" on table \"{}\" already exists", name.text, table.name);
        return Err(error_at(Code::AlreadyExists, message, names.text, name.at));
    }
    let columns = names.columns(table, columns)?;
    let index = Index { id: 0, name: name.text.clone(), columns, unique };
    if unique && !table.is_sharding_key_within(&index.columns) {
        return Ok(constraints::batch(constraints::add_global_unique(table, index), names.schema));
    }
    table.validate_index(&index)?;
    Ok(SchemaChange::CreateIndex { table: table.name.clone(), index })
}

fn alter(table: &Table, original: &Table, draft: &AlterDraft, names: NameResolver<'_>) -> Result<SchemaChange> {
    let column = |name: &Name| names.column(table, name).map(|at| &table.columns[at]);
    let name_of = |name: &Name| column(name).map(|column| column.name.clone());
    let form = Form::of(names.schema);
    let alteration = match draft {
        AlterDraft::AddColumn { column, .. } => {
            let mut column = column.clone();
            if form == Form::Basic {
                older_formats::adapt_default(&mut column)?;
            }
            Alteration::AddColumn { column }
        }
        AlterDraft::DropColumn { column, .. } => Alteration::DropColumn { column: name_of(column)? },
        AlterDraft::RenameColumn { from, to } => {
            let check_texts = check_text::texts_after_column_rename(table, names.column(table, from)?, &to.text);
            Alteration::RenameColumn { from: name_of(from)?, to: to.text.clone(), check_texts }
        }
        AlterDraft::RenameTable { to } => Alteration::RenameTable { to: to.text.clone() },
        AlterDraft::SetDefault { column: name, value } => set_default(column(name)?, Some(value), form)?,
        AlterDraft::DropDefault { column: name } => set_default(column(name)?, None, form)?,
        AlterDraft::SetNotNull { column } => Alteration::SetNotNull { column: name_of(column)? },
        AlterDraft::DropNotNull { column } => Alteration::DropNotNull { column: name_of(column)? },
        AlterDraft::AddCheck { name, condition } => {
            check_no_named_zones(table, condition)?;
            let check = check(table, name.as_ref(), condition, form)?;
            // An expression of the engine is planned for the exact types of its columns.
            if check.program.needs_format_8() {
                return Ok(for_this_version(table, vec![Alteration::AddCheck { check }]));
            }
            Alteration::AddCheck { check }
        }
        AlterDraft::AddPrimaryKey { name, columns } => {
            let columns = columns.iter().map(name_of).collect::<Result<_>>()?;
            Alteration::AddPrimaryKey { columns, name: name.clone() }
        }
        AlterDraft::SetDurability { durability } => Alteration::SetDurability { durability: *durability },
        AlterDraft::SetType { column, ty, using, .. } => {
            using.iter().try_for_each(|using| check_no_named_zones(table, using))?;
            let alterations = convert::type_change_alterations(
                table,
                original,
                names.column(table, column)?,
                *ty,
                using.as_ref(),
                form,
            )?;
            return Ok(for_this_version(table, alterations));
        }
        AlterDraft::SetComment { column, comment } => {
            Alteration::SetComment { column: column.as_ref().map(name_of).transpose()?, comment: comment.clone() }
        }
        AlterDraft::AddUnique { name, columns } => return add_unique(table, name.as_ref(), columns, names),
        AlterDraft::AddForeignKey { key, not_valid } => {
            return Ok(constraints::batch(constraints::add_foreign_key(table, key, !not_valid, names)?, names.schema));
        }
        AlterDraft::ValidateConstraint { name } => Alteration::RequestValidation { name: name.text.clone() },
        AlterDraft::AlterConstraint { name, deferral } => {
            return constraints::set_deferral(table, name, *deferral, names);
        }
        AlterDraft::DropConstraint { name, .. } => return drop_constraint(table, name, names),
    };
    Ok(SchemaChange::AlterTable { table: table.name.clone(), alteration })
}

/// Builds a change that the catalog refuses if the table has been altered meanwhile.
fn for_this_version(table: &Table, alterations: Vec<Alteration>) -> SchemaChange {
    let change = |alteration| SchemaChange::AlterTable { table: table.name.clone(), alteration };
    let changes = alterations.into_iter().map(change).collect();
    SchemaChange::Batch { changes, based_on: vec![(table.name.clone(), table.version)] }
}

fn set_default(column: &Column, value: Option<&Expr>, form: Form) -> Result<Alteration> {
    if matches!(column.generated, Some(Generated::Identity { .. })) {
        let message = format!("column \"{}\" is an identity column: its default cannot be changed", column.name);
        return Err(Error::new(Code::InvalidStatement, message));
    }
    let draft = value.map(|value| default_of(value, column.ty, form)).transpose().map_err(|mut error| {
        error.message = format!("column \"{}\": {}", column.name, error.message);
        error
    })?;
    let (default, generated) = match draft {
        None => (None, None),
        Some(DefaultDraft::Constant(value)) => (Some(value).filter(|value| !value.is_null()), None),
        Some(DefaultDraft::Generated(generated)) => (None, Some(generated)),
    };
    Ok(Alteration::SetDefault { column: column.name.clone(), default, generated })
}

fn is_constraint(table: &Table, name: &str) -> bool {
    table.has_constraint(name) || table.indexes.iter().any(|index| index.name == name)
}

fn check(table: &Table, name: Option<&Name>, expr: &Expr, form: Form) -> Result<Check> {
    let program = check_text::compile(expr, &table.name, &columns_of(table), form)?;
    let name = match name {
        Some(name) => name.text.clone(),
        None => {
            let read: Vec<&str> = program.columns().map(|at| table.columns[at].name.as_str()).collect();
            default_check_constraint_name(&table.name, &read, |name| is_constraint(table, name))
        }
    };
    Ok(Check { name, program })
}

fn add_unique(table: &Table, name: Option<&Name>, columns: &[Name], names: NameResolver<'_>) -> Result<SchemaChange> {
    let made_up = || {
        let columns: Vec<&str> = columns.iter().map(|name| name.text.as_str()).collect();
        Name { text: format!("{}_{}_key", table.name, columns.join("_")), at: None }
    };
    create_index(table, &name.cloned().unwrap_or_else(made_up), columns, true, names)
}

fn drop_constraint(table: &Table, name: &Name, names: NameResolver<'_>) -> Result<SchemaChange> {
    if let Some(key) = table.foreign_key(&name.text) {
        return Ok(constraints::batch(constraints::drop_foreign_key(table, key), names.schema));
    }
    if table.unique_indexes().any(|index| index.name == name.text) {
        return Ok(SchemaChange::DropIndex { table: table.name.clone(), index: name.text.clone() });
    }
    if !table.checks.iter().any(|check| check.name == name.text) {
        refuse_primary_key(table, name)?;
        let message = format!("table \"{}\" has no constraint \"{}\"", table.name, name.text);
        return Err(error_at(Code::NoSuchIndex, message, names.text, name.at));
    }
    let alteration = Alteration::DropCheck { name: name.text.clone() };
    Ok(SchemaChange::AlterTable { table: table.name.clone(), alteration })
}

/// Errors: `Unsupported` when the name is that of the table's primary key.
fn refuse_primary_key(table: &Table, name: &Name) -> Result<()> {
    if table.key_name().as_ref() != Some(&name.text) {
        return Ok(());
    }
    let message = format!("\"{}\" is the primary key of table \"{}\", which cannot be changed", name.text, table.name);
    Err(Error::new(Code::Unsupported, message).with_hint("create another table and INSERT ... SELECT into it"))
}

/// Finds the table that has this index: `table` if it is given, otherwise any table.
///
/// Errors: `NoSuchTable`, `NoSuchIndex`; `Unsupported` for a primary key.
fn table_of_index(index: &Name, table: Option<&Name>, names: NameResolver<'_>) -> Result<Arc<Table>> {
    let Some(table) = table else {
        return names.table_of_index(index).or_else(|error| {
            let mut tables = names.schema.table_names().into_iter().filter_map(|name| names.schema.table(&name));
            tables.try_for_each(|table| refuse_primary_key(&table, index)).and(Err(error))
        });
    };
    let table = names.table(table)?;
    names.require_index(&table, index).or_else(|error| refuse_primary_key(&table, index).and(Err(error)))?;
    Ok(table)
}

fn already_exists(message: String) -> Error {
    Error::new(Code::AlreadyExists, message)
}
