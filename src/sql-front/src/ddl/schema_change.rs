//! Turns a DDL action into a `SchemaChange` and proposes it: resolves names and applies IF EXISTS and IF NOT EXISTS.

use crate::ddl::function_calls;
use crate::ddl::new_column::FillInputs;
use crate::ddl::time_zones::{check_domains_of_global_tables, check_no_named_zones, check_session_zone};
use crate::ddl::triggers::{conditions_after_column_rename, table_of_triggers, trigger_alteration};
use crate::ddl::{
    comments, constraint_names, constraints, convert, dependents, extensions, generated_columns, if_exists, indexes,
    namespaces, new_column, older_formats, primary_keys, routines, sequences, user_types, view_readers,
};
use crate::names::NameResolver;
use crate::parse::ddl::{check_text, default_check_constraint_name};
use crate::program::literals::{Place, with_fixed_times, with_fixed_times_in};
use crate::program::{AllowedSteps, columns_of, times};
use crate::queries::QueryEngine;
use crate::statement::{DefaultDraft, SchemaAction, TableAlterationDraft};
use model::sequence_change::SequenceChange;
use model::types::TypeSpelling;
use model::{Alteration, Check, Code, Column, Error, Generated, Index, Result, SchemaChange, Table, View};
use sql_cluster::rules::Rules;
use sql_cluster::{Cluster, Schema};
use sql_syntax::Name;
use sql_syntax::position::error_at;
use sqlparser::ast::Expr;
use std::sync::Arc;
use std::time::Instant;

/// The inputs, besides the current schema, for turning a DDL action into a schema change.
#[derive(Default)]
pub(crate) struct Context {
    /// The view for CREATE VIEW, which the caller builds with the engine's help.
    pub view: Option<View>,
    /// The schema before the ALTER TABLE that the action is a part of, if other parts come before it.
    pub original: Option<Arc<dyn Schema>>,
    /// The time of the statement, if it has several actions.
    pub now_us: Option<i64>,
    /// Without it, the catalog refuses to rename a relation that views read, or to drop or convert its columns.
    pub engine: Option<Arc<dyn QueryEngine>>,
}

/// Executes an action, and returns its change; None if IF EXISTS or IF NOT EXISTS skipped it.
///
/// Errors: `AlreadyExists`, `NoSuchTable`, `NoSuchColumn`, `NoSuchIndex`, and those of `CatalogWriter::change_schema`.
pub(crate) async fn run(
    action: &SchemaAction,
    context: Context,
    text: &str,
    cluster: &Arc<dyn Cluster>,
    deadline: Instant,
) -> Result<Option<SchemaChange>> {
    let schema = cluster.schema();
    let names = NameResolver { schema: &*schema, text };
    let fill = FillInputs { now_us: context.now_us.unwrap_or_else(|| schema.now_us()), cluster: &**cluster };
    let engine = context.engine.clone();
    let checked = change(action, context, fill, names).and_then(|change| {
        check_session_zone(action, &change, names)?;
        change.parts().iter().try_for_each(|part| check_domains_of_global_tables(part, names.schema))?;
        function_calls::check_not_inlined(&change, names.schema)?;
        super::json_formats::check(&change, names.schema)?;
        extensions::check_installed(&change, names.schema).map(|()| change)
    });
    let mut change = match checked {
        Err(error) if if_exists::is_skipped(action, error.code, &*schema) => return Ok(None),
        checked => checked?,
    };
    super::fallback_rules::warn(&change, &*schema, &**cluster);
    sequences::restrict_ordering(&mut change, &*schema);
    let change = if schema.supports_format_14() { change } else { change.without_default_texts() };
    let cascade = matches!(action, SchemaAction::AlterTable { alteration, .. }
        if matches!(**alteration, TableAlterationDraft::DropColumn { cascade: true, .. }));
    let whole = match &engine {
        Some(engine) => view_readers::with_readers(change.clone(), cascade, &schema, &**engine)?,
        None => change.clone(),
    };
    let whole = super::renamed_texts::with_relation_name(whole, &*schema)?;
    let (whole, warnings) = super::body_readers::with_bodies(whole, &*schema)?;
    match cluster.change_schema(whole.clone(), deadline).await {
        Err(error)
            if error.code == Code::InUse && engine.is_some() && view_readers::is_outdated(&whole, &**cluster) =>
        {
            Err(Error::new(Code::SchemaChanged, error.message))
        }
        Err(error) if if_exists::is_skipped_after_refusal(action, &change, error.code, &*schema) => Ok(None),
        Err(error) => Err(error),
        Ok(()) => {
            warnings.into_iter().for_each(|message| super::warnings::warn(message, &**cluster));
            Ok(Some(change))
        }
    }
}

fn change(
    action: &SchemaAction,
    context: Context,
    fill: FillInputs<'_>,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    Ok(match action {
        SchemaAction::CreateTable { table, foreign_keys, .. } => {
            if names.schema.table(&table.name).is_some() {
                return Err(already_exists(format!("table \"{}\" already exists", table.name)));
            }
            let table = &function_calls::compile_postponed(table, names.schema)?;
            let mut conditions = table.checks.iter().filter_map(|check| check_text::parse_condition(check, table));
            conditions.try_for_each(|condition| check_no_named_zones(table, &condition))?;
            let table = match AllowedSteps::of(names.schema) {
                AllowedSteps::Basic => older_formats::recompile_to_basic_steps(table)?,
                AllowedSteps::Sql(_) => Table::clone(table),
            };
            let table = generated_columns::compile_generated_columns(table, names.schema)?;
            constraints::create_table(table, foreign_keys, names)?
        }
        SchemaAction::CreateTableAs { .. } => return Err(Error::internal("CREATE TABLE AS is not a schema change")),
        SchemaAction::SetConstraints(_) => return Err(Error::internal("SET CONSTRAINTS is not a schema change")),
        SchemaAction::DropTable { table, cascade: true, .. } => {
            routines::drop_table_with_functions(names.table_to_drop(table)?.name.clone(), names.schema)
        }
        SchemaAction::DropTable { table, cascade, .. } => {
            SchemaChange::DropTable { table: names.table_to_drop(table)?.name.clone(), cascade: *cascade }
        }
        SchemaAction::Truncate { table, cascade: true, .. } => {
            constraints::truncate_with_children(names.table(table)?, names.schema)
        }
        SchemaAction::Truncate { table, .. } => SchemaChange::Truncate { table: names.table(table)?.name.clone() },
        SchemaAction::CreateIndex { name, is_named, table, index, unique, .. } => {
            let table = names.table(table)?;
            let name = match is_named {
                true => indexes::check_name_is_free(&table, name, names).map(|()| name.text.clone())?,
                false => constraints::unused_constraint_name(&table, name.text.clone()),
            };
            let definition = indexes::index_definition(&table, index, names)?;
            indexes::create(&table, Index::from_definition(name, definition, *unique), names)?
        }
        SchemaAction::DropIndex { name, table, cascade, .. } => {
            let table = table_of_index(name, table.as_ref(), names)?;
            dependents::drop_index(&table, &names.index_within(&table, name).text, *cascade, names.schema)?
        }
        SchemaAction::AlterTable { table, alteration, .. } => {
            if let Some(renamed) = rename_of_other_relation(table, alteration, names.schema) {
                return Ok(renamed);
            }
            let table = match &**alteration {
                TableAlterationDraft::Trigger(change) => table_of_triggers(table, change, names)?,
                _ => names.table(table)?,
            };
            let original = context.original.and_then(|schema| schema.table(&table.name));
            alter(&table, original.as_ref().unwrap_or(&table), alteration, fill, names)?
        }
        SchemaAction::CreateView { replace, .. } => {
            let view = context.view.ok_or_else(|| Error::internal("the view definition is missing"))?;
            SchemaChange::CreateView { view, replace: *replace }
        }
        SchemaAction::DropView { name, cascade, .. } => {
            names.require_view(name)?;
            SchemaChange::DropView { view: name.text.clone(), cascade: *cascade }
        }
        SchemaAction::RenameView { name, to, .. } => {
            names.require_view(name)?;
            SchemaChange::RenameView { view: name.text.clone(), to: to.text.clone() }
        }
        SchemaAction::CreateSequence { name, sequence, owned_by, if_not_exists } => {
            sequences::create(name, sequence, owned_by.as_ref(), *if_not_exists, names)
        }
        SchemaAction::AlterSequence { change, if_exists } => sequences::alter(change, *if_exists, names)?,
        SchemaAction::RestartSequences { table, cascade, .. } => sequences::restart_owned(table, *cascade, names)?,
        SchemaAction::DropSequence { name, cascade, .. } => sequences::drop(&name.text, *cascade, names.schema),
        SchemaAction::RenameIndex { name, to, .. } => rename_index(name, to, names)?,
        SchemaAction::CreateRoutine { routine, replace, .. } => {
            SchemaChange::CreateRoutine { routine: routine.clone(), replace: *replace }
        }
        SchemaAction::AlterRoutine { name, attributes } => routines::alter(name, attributes, names)?,
        SchemaAction::RenameRoutine { name, to } => routines::rename(name, &to.text, names)?,
        SchemaAction::DropRoutine { name, cascade: true, .. } => {
            routines::drop_with_callers(name.resolve(names)?, names.schema)
        }
        SchemaAction::Namespace { change, cascade: true, .. } => {
            namespaces::drop_with_contents(change.name(), names.schema)?
        }
        SchemaAction::Namespace { change, .. } => {
            namespaces::namespace_change(change, names.schema, &fill.cluster.user())?
        }
        SchemaAction::DropRoutine { name, .. } => SchemaChange::DropRoutine { name: name.resolve(names)? },
        SchemaAction::CreateExtension { extension, .. } => extensions::create_extension(*extension, names.schema)?,
        SchemaAction::DropExtension { name, .. } => extensions::drop_extension(name, names.schema)?,
        SchemaAction::Type { change, .. } => user_types::user_type_change(change, names.schema, fill.cluster.user())?,
        SchemaAction::Comment { on, comment } => comments::comment_change(on, comment.as_ref(), names)?,
    })
}

/// As in PostgreSQL, ALTER TABLE also renames sequences and views.
fn rename_of_other_relation(name: &Name, draft: &TableAlterationDraft, schema: &dyn Schema) -> Option<SchemaChange> {
    let TableAlterationDraft::RenameTable { to } = draft else { return None };
    let (name, to) = (name.text.clone(), to.text.clone());
    if schema.sequence(&name).is_some() {
        return Some(SchemaChange::Sequence(SequenceChange::Rename { name, to }));
    }
    schema.view(&name).map(|_| SchemaChange::RenameView { view: name, to })
}

fn alter(
    table: &Table,
    original: &Table,
    draft: &TableAlterationDraft,
    fill: FillInputs<'_>,
    names: NameResolver<'_>,
) -> Result<SchemaChange> {
    let column = |name: &Name| names.column(table, name).map(|at| &table.columns[at]);
    let name_of = |name: &Name| column(name).map(|column| column.name.clone());
    let alteration = match draft {
        TableAlterationDraft::AddColumn { column, .. } => return add_column(table, column, fill, names),
        TableAlterationDraft::DropColumn { column, cascade, .. } => {
            return dependents::drop_column(table, names.column(table, column)?, *cascade, names.schema);
        }
        TableAlterationDraft::RenameColumn { from, to } => {
            let mut check_texts = check_text::texts_after_column_rename(table, names.column(table, from)?, &to.text);
            check_texts.extend(conditions_after_column_rename(table, &from.text, &to.text)?);
            Alteration::RenameColumn { from: name_of(from)?, to: to.text.clone(), check_texts }
        }
        TableAlterationDraft::RenameTable { to } => Alteration::RenameTable { to: to.text.clone() },
        TableAlterationDraft::SetDefault { column: name, value } => {
            set_default(column(name)?, Some(value), names.schema)?
        }
        TableAlterationDraft::DropDefault { column: name } => set_default(column(name)?, None, names.schema)?,
        TableAlterationDraft::NameSequence { column, schema, name } => {
            return sequences::name_identity(table, column, schema.as_deref(), name, names.schema);
        }
        TableAlterationDraft::Identity { column, change } => {
            let (table, column, change) = (table.name.clone(), name_of(column)?, change.clone());
            return Ok(SchemaChange::Sequence(SequenceChange::Identity { table, column, change }));
        }
        TableAlterationDraft::SetNotNull { column } => Alteration::SetNotNull { column: name_of(column)? },
        TableAlterationDraft::DropNotNull { column } => Alteration::DropNotNull { column: name_of(column)? },
        TableAlterationDraft::AddCheck { name, condition } => {
            let condition =
                with_fixed_times_in(table, condition, None, names.schema, Rules::of_definition(names.schema))?;
            let condition = &function_calls::inline(&condition, Some(table), names.schema)?;
            check_no_named_zones(table, condition)?;
            let check = check(table, name.as_ref(), condition, names.schema)?;
            // An expression of the engine is planned for the exact types of its columns.
            if check.program.needs_format_8() {
                return Ok(for_this_version(table, vec![Alteration::AddCheck { check }]));
            }
            Alteration::AddCheck { check }
        }
        TableAlterationDraft::AddPrimaryKey { name, columns } => {
            let columns = columns.iter().map(name_of).collect::<Result<_>>()?;
            let name = name.clone().or_else(|| key_name_outside_public(table, names));
            return primary_keys::add(table, columns, name, names.schema);
        }
        TableAlterationDraft::AddKeyUsingIndex { name, index, is_primary } => {
            return constraint_names::add_key_using_index(table, name.as_ref(), index, *is_primary, names);
        }
        TableAlterationDraft::RenameConstraint { from, to } => {
            return Ok(constraint_names::rename(table, &constraint_names::in_full(table, from, names), to, names));
        }
        TableAlterationDraft::SetDurability { durability } => Alteration::SetDurability { durability: *durability },
        TableAlterationDraft::Trigger(change) => trigger_alteration(table, change)?,
        TableAlterationDraft::SetStorageParameters { .. } => {
            return Err(Error::internal("storage parameters change nothing"));
        }
        TableAlterationDraft::SetType { column, to, using, .. } => {
            using.iter().try_for_each(|using| check_no_named_zones(table, using))?;
            let at = names.column(table, column)?;
            generated_columns::check_type_may_change(table, at)?;
            let fixed = |using: &Expr| times::at_time(using, fill.now_us, names.schema.time_zone());
            let using = using.as_ref().map(fixed).transpose()?;
            let alterations =
                convert::type_change_alterations(table, original, at, to, using.as_ref(), fill, names.schema)?;
            return indexes::changes_around_type_change(table, at, alterations, names);
        }
        TableAlterationDraft::AddUnique { name, columns } => return add_unique(table, name.as_ref(), columns, names),
        TableAlterationDraft::AddForeignKey { key, not_valid } => {
            return Ok(constraints::version_checked_batch(
                constraints::add_foreign_key(table, key, !not_valid, names)?,
                names.schema,
            ));
        }
        TableAlterationDraft::ValidateConstraint { name } => Alteration::RequestValidation { name: name.text.clone() },
        TableAlterationDraft::AlterConstraint { name, deferral } => {
            return constraints::set_deferral(table, name, *deferral, names);
        }
        TableAlterationDraft::DropConstraint { name, cascade, .. } => {
            return drop_constraint(table, &constraint_names::in_full(table, name, names), *cascade, names);
        }
    };
    Ok(SchemaChange::AlterTable { table: table.name.clone(), alteration })
}

fn add_column(table: &Table, column: &Column, fill: FillInputs<'_>, names: NameResolver<'_>) -> Result<SchemaChange> {
    if let Some(written) = &column.expression {
        return Ok(for_this_version(
            table,
            vec![generated_columns::add_generated_column(table, column, written, names.schema)?],
        ));
    }
    let mut column = column.clone();
    function_calls::compile_postponed_default(&mut column, names.schema)?;
    if AllowedSteps::of(names.schema) == AllowedSteps::Basic {
        older_formats::adapt_default(&mut column)?;
    }
    if column.generated.as_ref().is_some_and(|default| default.sequence().is_some()) {
        return Ok(constraints::version_checked_batch(new_column::with_sequence(table, &column), names.schema));
    }
    if let Some(Generated::Computed(program)) = &column.generated {
        let zone = names.schema.time_zone();
        let alterations = new_column::with_computed_default(table, &column, program, fill, zone)?;
        return Ok(for_this_version(table, alterations));
    }
    Ok(constraints::alter_table_change(&table.name, Alteration::AddColumn { column }))
}

/// The default name of a primary key, if the one that `Table::key_name` derives would include the schema.
fn key_name_outside_public(table: &Table, names: NameResolver<'_>) -> Option<String> {
    let (_, bare) = names.schema.split_name(&table.name);
    (bare != table.name).then(|| format!("{bare}_pkey"))
}

/// Builds a change that the catalog refuses if the table has been altered meanwhile.
fn for_this_version(table: &Table, alterations: Vec<Alteration>) -> SchemaChange {
    let change = |alteration| SchemaChange::AlterTable { table: table.name.clone(), alteration };
    let changes = alterations.into_iter().map(change).collect();
    SchemaChange::Batch { changes, based_on: vec![(table.name.clone(), table.version)] }
}

fn set_default(column: &Column, value: Option<&Expr>, schema: &dyn Schema) -> Result<Alteration> {
    if column.expression.is_some() {
        return Err(Error::new(
            Code::InvalidStatement,
            format!("generated column \"{}\" cannot have a default", column.name),
        ));
    }
    if matches!(column.generated, Some(Generated::Identity { .. })) && column.spelling != Some(TypeSpelling::Serial) {
        let message = format!("column \"{}\" is an identity column: its default cannot be changed", column.name);
        return Err(Error::new(Code::InvalidStatement, message).with_hint("DROP IDENTITY first"));
    }
    let place = Place { target: Some(column.ty), ..Place::default() };
    let value = value.map(|value| with_fixed_times(value, place, Rules::of_definition(schema))).transpose()?;
    let value = value.as_ref();
    let compile = |value| function_calls::compile_calling_default(value, column.ty, AllowedSteps::of(schema), schema);
    let draft = value.map(|value| compile(value)?.rounded(column.spelling));
    let draft = draft.transpose().map_err(|mut error| {
        error.message = format!("column \"{}\": {}", column.name, error.message);
        error
    })?;
    let text = draft.as_ref().zip(value).map(|(draft, value)| draft.text(value, column.ty)).transpose()?.flatten();
    let (default, generated) = match draft {
        None => column.domain.as_ref().map_or((None, None), |it| (it.default.clone(), it.generated.clone())),
        Some(DefaultDraft::Constant(value)) => (Some(value).filter(|value| !value.is_null()), None),
        Some(DefaultDraft::Generated(generated)) => (None, Some(generated)),
    };
    Ok(Alteration::SetDefault { column: column.name.clone(), default, generated, text })
}

fn is_constraint(table: &Table, name: &str) -> bool {
    table.has_constraint(name) || table.indexes.iter().any(|index| index.name == name)
}

fn check(table: &Table, name: Option<&Name>, expr: &Expr, schema: &dyn Schema) -> Result<Check> {
    let program = check_text::compile(expr, &table.name, &columns_of(table), AllowedSteps::for_rows_of(table, schema))?;
    let name = match name {
        Some(name) => name.text.clone(),
        None => {
            let read: Vec<&str> = program.columns().map(|at| table.columns[at].name.as_str()).collect();
            default_check_constraint_name(schema.split_name(&table.name).1, &read, |name| is_constraint(table, name))
        }
    };
    Ok(Check { name, program })
}

fn add_unique(table: &Table, name: Option<&Name>, columns: &[Name], names: NameResolver<'_>) -> Result<SchemaChange> {
    let made_up = || {
        let columns: Vec<&str> = columns.iter().map(|name| name.text.as_str()).collect();
        let (_, bare) = names.schema.split_name(&table.name);
        Name { text: constraints::unused_constraint_name(table, format!("{bare}_{}_key", columns.join("_"))), at: None }
    };
    let name = name.cloned().unwrap_or_else(made_up);
    indexes::check_name_is_free(table, &name, names)?;
    let columns = names.columns(table, columns)?;
    let index = Index { id: 0, name: name.text, columns, unique: true, is_standalone: false, definition: None };
    indexes::create(table, index, names)
}

fn drop_constraint(table: &Table, name: &Name, cascade: bool, names: NameResolver<'_>) -> Result<SchemaChange> {
    if let Some(key) = table.foreign_key(&name.text) {
        return Ok(constraints::version_checked_batch(constraints::drop_foreign_key(table, key), names.schema));
    }
    if table.unique_indexes().any(|index| index.name == name.text) {
        return dependents::drop_unique_constraint(table, &name.text, cascade, names.schema);
    }
    if !table.checks.iter().any(|check| check.name == name.text) {
        if table.key_name().as_ref() == Some(&name.text) {
            return dependents::drop_primary_key(table, cascade, names.schema);
        }
        let message = format!("table \"{}\" has no constraint \"{}\"", table.name, name.text);
        return Err(error_at(Code::NoSuchIndex, message, names.text, name.at));
    }
    let alteration = Alteration::DropCheck { name: name.text.clone() };
    Ok(SchemaChange::AlterTable { table: table.name.clone(), alteration })
}

/// ALTER INDEX ... RENAME TO, which also takes the name of a primary key.
fn rename_index(name: &Name, to: &Name, names: NameResolver<'_>) -> Result<SchemaChange> {
    let (from, to) = (|table: &Table| names.index_within(table, name).text, to.text.clone());
    match names.table_of_index(name) {
        Ok(table) => {
            Ok(constraints::alter_table_change(&table.name, Alteration::RenameIndex { from: from(&table), to }))
        }
        Err(error) if error.code == Code::NoSuchIndex => {
            let table = names.table_of_primary_key(name).ok_or(error)?;
            Ok(constraints::alter_table_change(&table.name, Alteration::RenameConstraint { from: from(&table), to }))
        }
        Err(error) => Err(error),
    }
}

/// Errors: `Unsupported` when the name is that of the table's primary key.
fn refuse_primary_key(table: &Table, name: &Name) -> Result<()> {
    if table.key_name().as_ref() != Some(&name.text) {
        return Ok(());
    }
    let message = format!("\"{}\" is the primary key of table \"{}\"", name.text, table.name);
    Err(Error::precise(Code::Unsupported, model::sqlstate::DEPENDENT_OBJECTS_STILL_EXIST, message)
        .with_hint("use ALTER TABLE ... DROP CONSTRAINT"))
}

/// Finds the table that has this index: `table` if it is given, otherwise any table.
///
/// Errors: `NoSuchTable`, `NoSuchIndex`; `Unsupported` for a primary key.
fn table_of_index(index: &Name, table: Option<&Name>, names: NameResolver<'_>) -> Result<Arc<Table>> {
    let Some(table) = table else {
        return names.table_of_index(index).or_else(|error| {
            let table = names.table_of_primary_key(index);
            table.map_or(Ok(()), |table| refuse_primary_key(&table, &names.index_within(&table, index))).and(Err(error))
        });
    };
    let table = names.table(table)?;
    let index = &names.index_within(&table, index);
    names.require_index(&table, index).or_else(|error| refuse_primary_key(&table, index).and(Err(error)))?;
    Ok(table)
}

fn already_exists(message: String) -> Error {
    Error::new(Code::AlreadyExists, message)
}
