//! ALTER TABLE: validation, and the effects of a change while it is pending and when it commits.
//!
//! An added column comes last, and existing rows are read as if they had its default. A dropped column is hidden and
//! keeps its position. A new constraint applies to writes as soon as the change is pending; masters then validate the
//! existing rows, and the change commits if all of them pass. None of these rewrites the table. Converting a
//! column, adding one with a volatile default and changing the primary key do, as part of a batch.

use crate::op::{FORMAT_WITH_DDL_BATCHES, FORMAT_WITH_DRAFTS};
use crate::schema::constraint_names::check_index_of_constraint;
use crate::schema::{Schema, owned_sequence};
use crate::state::State;
use model::trigger::{TriggerChange, TriggerSelection};
use model::{
    Alteration, Code, Column, ColumnType, Engine, Error, Format, Index, Result, SchemaChange, SequenceId, Table, Value,
    sqlstate,
};
use std::mem::discriminant;

impl State {
    /// Validates an alteration and fills in its derived fields.
    ///
    /// Errors: `NoSuchColumn`, `NoSuchIndex` for a missing constraint, `AlreadyExists`, `InvalidStatement`,
    /// `InUse`, `Unsupported`.
    pub(crate) fn validate_alteration(&self, table: &Table, alteration: &Alteration) -> Result<Alteration> {
        let mut completed = alteration.clone();
        if let Alteration::DropColumn { column } = alteration {
            self.schema.check_column_not_in_foreign_or_global_key(table, column)?;
        }
        match &mut completed {
            Alteration::AddForeignKey { .. }
            | Alteration::DropForeignKey { .. }
            | Alteration::AddGlobalUnique { .. }
            | Alteration::RequestValidation { .. }
            | Alteration::MarkNotValid { .. }
            | Alteration::MarkValid { .. } => {
                self.schema.validate_constraint_alteration(table, &mut completed, self.format)?
            }
            Alteration::AddColumn { column } => validate_new_column(table, column)?,
            Alteration::AddFilledColumn { column, .. } => check_filled_column(table, column)?,
            Alteration::DropColumn { column } => check_unused_column(table, column)?,
            Alteration::RenameColumn { from, to, .. } => {
                table.require_column(from)?;
                check_new_column(table, to)?;
            }
            Alteration::RenameTable { to } => self.check_new_table_name(table, to)?,
            Alteration::SetDefault { column, generated, .. } => {
                table.require_column(column)?;
                if let Some(default) = generated {
                    *default = self.resolve_default(default)?;
                }
            }
            Alteration::SetDomain { column, .. } | Alteration::SetNotNull { column } => {
                table.require_column(column)?;
            }
            Alteration::SetDurability { .. } | Alteration::Trigger(_) => {}
            Alteration::SetType { column, ty, .. } => check_new_type(table, column, *ty)?,
            Alteration::Convert { column, .. } => self.check_convertible(table, column)?,
            Alteration::AddPrimaryKey { name, .. } => {
                check_can_add_key(table)?;
                *name = name.take().or_else(|| self.numbered_primary_key_name(&table.name));
            }
            Alteration::DropPrimaryKey => check_can_drop_key(table)?,
            Alteration::RenameConstraint { from, to } => self.schema.check_constraint_rename(table, from, to)?,
            Alteration::AddUniqueUsingIndex { index } => check_index_of_constraint(table, index)?,
            Alteration::RenameIndex { from, to } => check_index_names(table, from, to)?,
            Alteration::SetComment { column, comment } => {
                column.as_ref().map(|column| table.require_column(column)).transpose()?;
                super::comments::check_length(comment.as_ref())?;
            }
            Alteration::DropNotNull { column } => check_may_be_null(table, column, self.format)?,
            Alteration::AddCheck { check } => {
                let is_known = table.checks.iter().any(|other| other.name == check.name)
                    || table.indexes.iter().any(|index| index.name == check.name)
                    || table.foreign_key(&check.name).is_some();
                if is_known {
                    let message = format!("table \"{}\" has a constraint \"{}\" already", table.name, check.name);
                    return Err(Error::new(Code::AlreadyExists, message).with_sqlstate(sqlstate::DUPLICATE_OBJECT));
                }
            }
            Alteration::DropCheck { name } => {
                if !table.checks.iter().any(|check| check.name == *name) {
                    let message = format!("table \"{}\" has no constraint \"{name}\"", table.name);
                    return Err(Error::new(Code::NoSuchIndex, message));
                }
            }
        }
        let breaks_views = matches!(
            alteration,
            Alteration::DropColumn { .. }
                | Alteration::RenameColumn { .. }
                | Alteration::RenameTable { .. }
                | Alteration::Convert { .. }
        );
        if breaks_views {
            let what = format!("table \"{}\" can not be changed so", table.name);
            self.schema.check_unused(&table.name, &what, "drop the view first and recreate it afterwards")?;
        }
        let mut after = table.clone();
        if let Alteration::RenameTable { to } = &completed {
            after.name.clone_from(to);
        }
        completed.apply(&mut after)?;
        after.validate()?;
        // Foreign keys follow a converted column, and `check_converted_keys` checks their types.
        if !matches!(alteration, Alteration::Convert { .. }) {
            self.schema.check_foreign_keys_still_valid(&after)?;
        }
        Ok(completed)
    }

    fn check_convertible(&self, table: &Table, name: &str) -> Result<()> {
        let at = table.require_column(name)?;
        let (is_key, sequence) = (table.primary_key.contains(&at), owned_sequence(&table.columns[at]));
        let is_old = self.format < FORMAT_WITH_DRAFTS;
        if is_old {
            self.schema.check_column_not_in_foreign_or_global_key(table, name)?;
        }
        if is_old && is_key || sequence.is_some_and(|it| is_old || !self.sequences.owners.contains_key(&it.id)) {
            let message =
                format!("column \"{name}\" is an identity column or part of the primary key, and can only be widened");
            return Err(
                Error::new(Code::Unsupported, message).with_hint("make another table and INSERT ... SELECT into it")
            );
        }
        if is_key {
            check_reshardable(table, "the primary key of a global or vinyl table can only be widened")?;
            check_not_in_rules(table, at)?;
        }
        self.schema.check_related_tables_changeable(table, at)?;
        check_unconstrained(table, at)
    }
}

fn validate_new_column(table: &Table, column: &mut Column) -> Result<()> {
    check_new_column(table, &column.name)?;
    if column.generated.is_some() || column.expression.is_some() {
        let message = format!("column \"{}\" with a computed default can not be added", column.name);
        return Err(Error::new(Code::Unsupported, message)
            .with_hint("add it with a constant default or none, UPDATE the rows, then SET DEFAULT"));
    }
    if !column.nullable && column.default.is_none() {
        let message = format!("column \"{}\" is NOT NULL and has no default for the existing rows", column.name);
        return Err(Error::new(Code::NullViolation, message).with_hint("give it a DEFAULT"));
    }
    column.added = Some(column.default.clone().unwrap_or(Value::Null));
    (column.loose, column.hidden) = (true, false);
    Ok(())
}

fn check_filled_column(table: &Table, column: &Column) -> Result<()> {
    if column.generated.as_ref().is_some_and(|default| default.sequence().is_some()) {
        let message = format!("column \"{}\" cannot be filled from a sequence", column.name);
        return Err(Error::new(Code::Unsupported, message));
    }
    check_new_column(table, &column.name)
}

fn check_new_column(table: &Table, name: &str) -> Result<()> {
    if table.column_position(name).is_none() {
        return Ok(());
    }
    let message = format!("table \"{}\" has a column \"{name}\" already", table.name);
    Err(Error::new(Code::AlreadyExists, message).with_sqlstate(sqlstate::DUPLICATE_COLUMN))
}

fn check_unused_column(table: &Table, name: &str) -> Result<()> {
    let at = table.require_column(name)?;
    let in_use = |message: String, hint: &str| Err(Error::new(Code::InUse, message).with_hint(hint));
    if table.primary_key.contains(&at) {
        let message = format!("column \"{name}\" is part of the primary key");
        return in_use(message, "make another table and INSERT ... SELECT into it");
    }
    if let Some(index) = table.indexes.iter().find(|index| index.depends_on(at)) {
        return in_use(format!("column \"{name}\" is part of index \"{}\"", index.name), "drop the index first");
    }
    check_unconstrained(table, at)?;
    if table.visible_positions().count() == 1 {
        let message = format!("column \"{name}\" is the only column of table \"{}\"", table.name);
        return Err(Error::new(Code::InvalidStatement, message));
    }
    Ok(())
}

fn check_new_type(table: &Table, name: &str, ty: ColumnType) -> Result<()> {
    let present = table.columns[table.require_column(name)?].ty;
    if present.widens_to(ty) {
        return Ok(());
    }
    let message = format!("column \"{name}\" can not change from {present} to {ty}: its values would change");
    Err(Error::new(Code::SchemaChanged, message))
}

/// Rules have values of the sharding key, which would not follow those of the rows.
pub(super) fn check_not_in_rules(table: &Table, at: usize) -> Result<()> {
    let is_sharding = table.sharding_key().is_some_and(|key| key.contains(&at));
    let mut rules = table.location.present.iter().flat_map(|tiering| &tiering.rules);
    let Some(rule) = rules.next().filter(|_| is_sharding) else { return Ok(()) };
    let message = format!("rule \"{}\" places rows by column \"{}\"", rule.name, table.columns[at].name);
    Err(Error::new(Code::InUse, message).with_hint("drop the rule first, and add it again afterwards"))
}

fn check_can_add_key(table: &Table) -> Result<()> {
    if table.has_hidden_key() {
        return check_reshardable(table, "only a sharded table on memtx can get its primary key later");
    }
    let message = format!("table \"{}\" has a primary key already", table.name);
    Err(Error::precise(Code::Unsupported, sqlstate::INVALID_TABLE_DEFINITION, message)
        .with_hint("drop it first, with DROP CONSTRAINT"))
}

fn check_can_drop_key(table: &Table) -> Result<()> {
    if table.has_hidden_key() {
        return Err(Error::new(Code::NoSuchIndex, format!("table \"{}\" has no primary key", table.name)));
    }
    check_reshardable(table, "only a sharded table on memtx can lose its primary key")
}

pub(super) fn check_reshardable(table: &Table, message: &str) -> Result<()> {
    if !table.is_global() && table.engine == Engine::Memtx {
        return Ok(());
    }
    Err(Error::new(Code::Unsupported, message).with_hint("make another table and INSERT ... SELECT into it"))
}

fn check_unconstrained(table: &Table, at: usize) -> Result<()> {
    let in_use = |kind: &str, name: &str| {
        let message = format!("{kind} \"{name}\" reads column \"{}\"", table.columns[at].name);
        Err(Error::new(Code::InUse, message).with_hint(format!("drop the {kind} first")))
    };
    let reads = |program: &model::CompiledExpression| program.columns().any(|read| read == at);
    if let Some((generated, _)) = table.generated_columns().find(|(_, program)| reads(program)) {
        return in_use("generated column", &table.columns[generated].name);
    }
    let has_sort_key = |index: &Index| index.sort_keys().any(|key| key.column() == Some(at));
    if let Some(index) = table.indexes.iter().find(|index| index.expressions().any(reads) || has_sort_key(index)) {
        return in_use("index", &index.name);
    }
    table.checks.iter().find(|check| reads(&check.program)).map_or(Ok(()), |check| in_use("constraint", &check.name))
}

fn check_index_names(table: &Table, from: &str, to: &str) -> Result<()> {
    let is_known = |name: &str| table.indexes.iter().any(|index| index.name == name);
    if !is_known(from) {
        let message = format!("table \"{}\" has no index \"{from}\"", table.name);
        return Err(Error::new(Code::NoSuchIndex, message));
    }
    // `primary` is taken: it is the name of the primary key's index in Tarantool.
    if to == "primary" || is_known(to) || table.checks.iter().any(|check| check.name == to) {
        let message = format!("table \"{}\" has an index or a constraint \"{to}\" already", table.name);
        return Err(Error::new(Code::AlreadyExists, message));
    }
    let index = table.indexes.iter().find(|index| index.name == from);
    index.map_or(Ok(()), |index| table.validate_index(&Index { name: to.to_owned(), ..index.clone() }))
}

fn check_may_be_null(table: &Table, name: &str, format: Format) -> Result<()> {
    let at = table.require_column(name)?;
    if table.primary_key.contains(&at) {
        let message = format!("column \"{name}\" is part of the primary key and can not be NULL");
        return Err(Error::new(Code::InvalidStatement, message));
    }
    let column = &table.columns[at];
    match table.indexes.iter().find(|index| index.columns.contains(&at)) {
        // Refuse the change in older formats, whose builds cannot make an existing index accept NULL.
        Some(index) if format < FORMAT_WITH_DDL_BATCHES && !column.is_nullable_in_box() => {
            let message = format!("index \"{}\" requires the column to be NOT NULL", index.name);
            Err(Error::new(Code::InUse, message)
                .with_hint("drop the index, change the column, then recreate the index"))
        }
        _ => Ok(()),
    }
}

impl Schema {
    /// Errors: `SchemaChanged` if the change refers to a column whose type has been converted since.
    pub(crate) fn check_columns_not_converted(&self, change: &SchemaChange) -> Result<()> {
        let Some(table) = self.tables.get(change.object_name()).filter(|table| !table.rewrites.is_none()) else {
            return Ok(());
        };
        let is_gone = |at: usize| table.columns.get(at).is_some_and(|column| column.hidden);
        let is_stale = match change {
            SchemaChange::CreateIndex { index, .. } => index.to_definition().columns().any(is_gone),
            SchemaChange::AlterTable { alteration, .. } => match alteration {
                Alteration::AddCheck { check } => check.program.columns().any(is_gone),
                Alteration::SetDefault { column, default: Some(value), .. } => {
                    let kept = value.clone().coerce(table.columns[table.require_column(column)?].ty);
                    !kept.is_ok_and(|kept| {
                        kept.to_string() == value.to_string() && discriminant(&kept) == discriminant(value)
                    })
                }
                _ => false,
            },
            _ => false,
        };
        if is_stale { table.check_request_version(0) } else { Ok(()) }
    }

    /// Moves the comment of a converted column to the column that replaces it.
    fn move_column_comment(&mut self, table: &str, column: &str) {
        if let Some(table) = self.tables.get(table)
            && let Some(comments) = self.comments.get_mut(&table.id)
            && let Some(comment) = table.column_position(column).and_then(|at| comments.remove(&(at + 1)))
        {
            comments.insert(table.columns.len() + 1, comment);
        }
    }

    /// Sets or removes a comment. The table's definition and version stay, so that running requests are unaffected.
    fn set_comment(&mut self, table: &str, column: Option<&str>, comment: Option<&String>) {
        let Some(table) = self.tables.get(table) else { return };
        let place = column.and_then(|column| table.column_position(column)).map_or(0, |at| at + 1);
        let comments = self.comments.entry(table.id).or_default();
        match comment {
            Some(comment) => comments.insert(place, comment.clone()),
            None => comments.remove(&place),
        };
        self.comments.retain(|_, comments| !comments.is_empty());
    }

    pub(crate) fn prepare_alteration(&mut self, name: &str, alteration: &Alteration, version: u64) {
        if matches!(alteration, Alteration::SetComment { .. }) {
            return;
        }
        self.edit(name, version, |table| {
            if let Ok(Some(check)) = alteration.new_check(table) {
                table.checks.push(check);
            }
        });
    }

    /// Commits a pending alteration; returns the sequences that are no longer needed.
    pub(crate) fn commit_alteration(&mut self, name: &str, alteration: &Alteration, version: u64) -> Vec<SequenceId> {
        if let Alteration::SetComment { column, comment } = alteration {
            self.set_comment(name, column.as_deref(), comment.as_ref());
            return Vec::new();
        }
        if let Alteration::Convert { column, .. } = alteration {
            self.move_column_comment(name, column);
            self.follow_referenced_column(name, column, version);
        }
        if let Alteration::Trigger(TriggerChange::SetEnabled {
            triggers: TriggerSelection::AllWithForeignKeys,
            is_enabled,
        }) = alteration
        {
            self.set_foreign_keys_enabled(name, *is_enabled, version);
        }
        let mut stopped = Vec::new();
        self.edit(name, version, |table| {
            let sequences = |table: &Table| -> Vec<SequenceId> {
                table.columns.iter().filter_map(owned_sequence).map(|sequence| sequence.id).collect()
            };
            let before = sequences(table);
            match alteration {
                // The constraint has been enforced since the change became pending.
                Alteration::AddCheck { .. } => {}
                other => {
                    retract(table, other);
                    // Cannot fail: `validate_alteration` has already tried it.
                    let _ = other.apply(table);
                }
            }
            if matches!(alteration, Alteration::Trigger(change) if change.enables_triggers()) {
                // Masters then refuse the writes of routers and plans that do not know the trigger.
                table.rewrites.version_min = version;
            }
            let after = sequences(table);
            stopped = before.into_iter().filter(|id| !after.contains(id)).collect();
        });
        if let Alteration::RenameTable { to } = alteration
            && let Some(mut table) = self.tables.remove(name)
        {
            let renamed = table.make_mut();
            renamed.name.clone_from(to);
            renamed.version = version;
            self.tables.insert(to.clone(), table);
            self.rename_row_type(name, to, version);
        }
        stopped
    }

    pub(crate) fn abort_alteration(&mut self, name: &str, alteration: &Alteration, version: u64) {
        self.edit(name, version, |table| retract(table, alteration));
    }
}

/// Undoes `prepare_alteration`.
fn retract(table: &mut Table, alteration: &Alteration) {
    if let Ok(Some(check)) = alteration.new_check(table) {
        table.checks.retain(|other| other.name != check.name);
    }
}
