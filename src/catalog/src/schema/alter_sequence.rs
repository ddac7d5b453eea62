//! ALTER SEQUENCE, the identity clauses of ALTER COLUMN, and RESTART IDENTITY.
//!
//! A change is validated by making it on a copy of the state. Columns hold copies of the definitions and names of their
//! sequences, which change together with them.

use crate::access::{Identity, Object};
use crate::schema::owned_sequence;
use crate::schema::owned_sequences::defaults_to_sequence;
use crate::schema::sequences::SequencePosition;
use crate::state::State;
use model::error::unknown_name_error;
use model::sequence::invalid_option;
use model::sequence_change::{IdentityChange, OptionValue, SequenceChange, SequenceOptions};
use model::types::TypeSpelling;
use model::{Code, Column, Error, Generated, PrivilegeTarget, Result, Sequence, SequenceId, Table, sqlstate};
use std::sync::Arc;

impl State {
    /// Errors: `AccessDenied` unless the role owns the sequence, or the table whose sequences change.
    pub(crate) fn authorize_sequence_change(&self, by: &Identity, change: &SequenceChange) -> Result<()> {
        let name = change.object_name().to_owned();
        let owns_none = |table: &Table| self.sequences.owned_by(table).is_empty();
        let on = match change {
            SequenceChange::RestartOwned { .. } if self.schema.table(&name).is_ok_and(|it| owns_none(it)) => {
                return Ok(());
            }
            SequenceChange::RestartOwned { .. } | SequenceChange::Identity { .. } => PrivilegeTarget::Table(name),
            _ => PrivilegeTarget::Sequence(name),
        };
        self.require_ownership(by, &on)
    }

    /// Makes a change. After an error the state must be discarded.
    ///
    /// Errors: `NoSuchTable`, `NoSuchColumn`, `AlreadyExists`, `InvalidStatement`, `InUse`.
    pub(super) fn change_sequence(&mut self, change: &SequenceChange, version: u64) -> Result<()> {
        match change {
            SequenceChange::Alter { name, options } => {
                let id = self.sequence_id(name)?;
                self.set_sequence_options(id, options, version)
            }
            SequenceChange::Rename { name, to } => self.rename_sequence(name, to, version),
            SequenceChange::OwnedBy { name, column } => self.set_owning_column(name, column.as_ref(), version),
            SequenceChange::Identity { table, column, change } => {
                let table = self.schema.changeable_table(table)?.arc();
                self.change_identity(&table, table.require_column(column)?, change, version)
            }
            SequenceChange::RestartOwned { table } => {
                let restart = SequenceOptions { restart: Some(OptionValue::Default), ..SequenceOptions::default() };
                let owned = self.sequences.owned_by(self.schema.table(table)?);
                owned.into_iter().try_for_each(|(id, _)| self.set_sequence_options(id, &restart, version))
            }
        }
    }

    fn sequence_id(&self, name: &str) -> Result<SequenceId> {
        if self.schema.tables.contains_key(name) || self.schema.views.contains_key(name) {
            let message = format!("\"{name}\" is not a sequence");
            return Err(Error::precise(Code::InvalidStatement, sqlstate::WRONG_OBJECT_TYPE, message));
        }
        let (names, found) = (self.sequences.named.keys().map(String::as_str), self.sequences.named.get(name));
        found.copied().ok_or_else(|| unknown_name_error(Code::NoSuchTable, "sequence", name, names))
    }

    /// Like `edit_sequence_users`. Errors: `InUse` while one of the tables is being relocated.
    fn change_sequence_users(&mut self, id: SequenceId, version: u64, edit: impl Fn(&mut Column)) -> Result<()> {
        for table in
            self.schema.tables.values().filter(|table| table.columns.iter().any(|it| defaults_to_sequence(it, id)))
        {
            self.schema.changeable_table(&table.name)?;
        }
        self.edit_sequence_users(id, version, edit);
        Ok(())
    }

    fn set_sequence_options(&mut self, id: SequenceId, options: &SequenceOptions, version: u64) -> Result<()> {
        let missing = || Error::internal("a named sequence has no state");
        let running = self.sequences.make_mut().running.get_mut(&id).ok_or_else(missing)?;
        let sequence = options.apply(&running.sequence)?;
        let position = match options.restart {
            Some(value) => SequencePosition { last: value.value_or(sequence.start), is_called: false },
            None => running.position(),
        };
        if !sequence.contains(position.last) {
            let (last, min, max) = (position.last, sequence.min, sequence.max);
            let error = invalid_option(format!("the position of the sequence ({last}) is not between {min} and {max}"));
            return Err(error.with_hint("RESTART it with a value within its limits"));
        }
        let is_same = running.sequence == sequence;
        running.sequence = sequence.clone();
        running.set_position(position);
        if is_same {
            return Ok(());
        }
        self.change_sequence_users(id, version, |column| {
            if let Some(Generated::Identity { sequence: copy, .. } | Generated::NextOf { sequence: copy, .. }) =
                &mut column.generated
            {
                copy.clone_from(&sequence);
            }
        })
    }

    fn rename_sequence(&mut self, name: &str, to: &str, version: u64) -> Result<()> {
        let id = self.sequence_id(name)?;
        self.check_new_name(to)?;
        let named = &mut self.sequences.make_mut().named;
        named.remove(name);
        named.insert(to.to_owned(), id);
        self.change_sequence_users(id, version, |column| {
            if let Some(Generated::NextOf { name, .. }) = &mut column.generated {
                to.clone_into(name);
            }
        })
    }

    fn set_owning_column(&mut self, name: &str, column: Option<&(String, String)>, version: u64) -> Result<()> {
        let id = self.sequence_id(name)?;
        let owner = column.map(|(table, column)| self.owning_column(id, table, column)).transpose()?;
        let is_its = |column: &&Column| owned_sequence(column).is_some_and(|sequence| sequence.id == id);
        let generating = self.schema.tables.values().flat_map(|table| &table.columns).find(is_its);
        if generating.is_some_and(is_identity) {
            let message = format!("sequence \"{name}\" belongs to an identity column, and cannot get another");
            return Err(Error::new(Code::Unsupported, message).with_hint("use ALTER COLUMN ... DROP IDENTITY"));
        }
        if generating.is_some() {
            // A SERIAL column keeps its default, as that of any other sequence.
            self.change_sequence_users(id, version, |column| {
                if let Some(sequence) = owned_sequence(column).cloned() {
                    column.generated = Some(Generated::NextOf { name: name.to_owned(), sequence });
                    column.spelling = None;
                }
            })?;
        }
        match owner {
            Some((table, position)) => self.attach_sequence(id, &table, position),
            None => _ = self.sequences.make_mut().owners.remove(&id),
        }
        Ok(())
    }

    /// Resolves the column of OWNED BY.
    fn owning_column(&self, id: SequenceId, table: &str, column: &str) -> Result<(Arc<Table>, usize)> {
        let table = self.schema.changeable_table(table)?.arc();
        let position = table.require_column(column)?;
        if self.access.owner(&Object::Sequence(id)) != self.access.owner(&Object::Table(table.id)) {
            return Err(wrong_state(format!("the sequence must have the same owner as table \"{}\"", table.name)));
        }
        Ok((table, position))
    }

    fn change_identity(&mut self, table: &Table, at: usize, change: &IdentityChange, version: u64) -> Result<()> {
        let column = &table.columns[at];
        let identity = owned_sequence(column).filter(|_| is_identity(column)).map(|sequence| sequence.id);
        let column_is = |what: &str| wrong_state(format!("column \"{}\" of \"{}\" {what}", column.name, table.name));
        match (change, identity) {
            (IdentityChange::Add { .. }, Some(_)) => Err(column_is("is an identity column already")),
            (IdentityChange::Add { .. }, None) if !column.ty.is_integer() => {
                Err(invalid_option(format!("an identity column must have an integer type, not {}", column.ty)))
            }
            (IdentityChange::Add { .. }, None) if column.nullable => {
                Err(column_is("can be NULL").with_hint("SET NOT NULL first"))
            }
            (IdentityChange::Add { .. }, None)
                if column.default.is_some() || column.generated.is_some() || column.expression.is_some() =>
            {
                Err(column_is("has a default").with_hint("DROP DEFAULT first"))
            }
            (IdentityChange::Add { always, name, options }, None) => {
                let name = name.clone().unwrap_or_else(|| self.free_sequence_name(table, column));
                let sequence = SequenceOptions { ty: Some(column.ty), ..options.clone() }.create()?;
                let sequence = self.add_sequence(name.clone(), sequence)?;
                self.attach_sequence(sequence.id, table, at);
                self.grant_default_privileges(&Object::Sequence(sequence.id), &name);
                self.set_generated(table, at, Some(Generated::Identity { sequence, always: *always }), version);
                Ok(())
            }
            (IdentityChange::Set { always, options }, Some(id)) => {
                if let Some((always, sequence)) = always.zip(owned_sequence(column).cloned()) {
                    self.set_generated(table, at, Some(Generated::Identity { sequence, always }), version);
                }
                if *options == SequenceOptions::default() {
                    return Ok(());
                }
                self.set_sequence_options(id, options, version)
            }
            (IdentityChange::Drop { .. }, Some(id)) => {
                self.set_generated(table, at, None, version);
                self.check_sequence_unused(id, |_, _| false)?;
                self.sequences.make_mut().remove(id);
                self.schema.make_mut().object_comments.remove(&Object::Sequence(id));
                self.remove_object_access([Object::Sequence(id)]);
                Ok(())
            }
            (IdentityChange::Drop { if_exists: true }, None) => Ok(()),
            (IdentityChange::Set { .. } | IdentityChange::Drop { .. }, None) => {
                Err(column_is("is not an identity column"))
            }
        }
    }

    /// Creates a named sequence, and returns it with its id.
    fn add_sequence(&mut self, name: String, sequence: Sequence) -> Result<Sequence> {
        self.check_new_name(&name)?;
        self.sequences.check_capacity()?;
        let sequences = self.sequences.make_mut();
        let sequence = Sequence { id: sequences.allocate_id(), ..sequence };
        sequences.create(&sequence);
        sequences.named.insert(name, sequence.id);
        Ok(sequence)
    }

    fn set_generated(&mut self, table: &Table, at: usize, generated: Option<Generated>, version: u64) {
        self.schema.make_mut().edit(&table.name, version, |table| {
            (table.columns[at].generated, table.columns[at].spelling) = (generated, None);
        });
    }
}

/// Whether the column is GENERATED AS IDENTITY, which a SERIAL column is not.
fn is_identity(column: &Column) -> bool {
    owned_sequence(column).is_some() && column.spelling != Some(TypeSpelling::Serial)
}

fn wrong_state(message: String) -> Error {
    Error::precise(Code::InvalidStatement, sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
}
