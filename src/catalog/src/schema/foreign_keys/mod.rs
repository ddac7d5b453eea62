//! The rules for foreign keys and global unique indexes: what they may be defined on, which changes they prevent, and
//! how `Constraints::referenced_by` is maintained.

#[cfg(test)]
pub(crate) mod tests;

use crate::op::FORMAT_WITH_DRAFTS;
use crate::schema::{PendingChange, Schema};
use model::{
    Alteration, Code, ColumnType, Constraints, Durability, Error, ForeignKey, Format, Index, ReferentialAction, Result,
    SchemaChange, Table, TableId, sqlstate,
};

const DROP_IT_FIRST: &str = "drop the constraint first";
/// Each such column multiplies the searches for the children of a parent: see `TRAILING_SPACES_MAX`.
const LOOSE_COLUMNS_MAX: usize = 3;

impl Schema {
    /// Validates an alteration that concerns a foreign key or a global unique index, and fills in the parent's id.
    ///
    /// Errors: `NoSuchTable`, `NoSuchIndex`, `AlreadyExists`, `InvalidStatement`, `WrongType`, `Unsupported`, `InUse`.
    pub(super) fn validate_constraint_alteration(
        &self,
        table: &Table,
        alteration: &mut Alteration,
        format: Format,
    ) -> Result<()> {
        match alteration {
            Alteration::AddForeignKey { key, parent } => {
                let parent = self.changeable_table(parent)?;
                (key.parent, key.is_valid) = (parent.id, false);
                if table.has_constraint(&key.name) {
                    return Err(name_taken_error(table, &key.name));
                }
                check_columns(key, table, parent, false)?;
                let fits =
                    if format < FORMAT_WITH_DRAFTS { ColumnType::has_same_keys } else { ColumnType::can_reference };
                check_types(key, table, parent, fits)?;
                check_definition(key, table, parent)
            }
            Alteration::AddGlobalUnique { index } => {
                if table.has_constraint(index) {
                    return Err(name_taken_error(table, index));
                }
                match table.indexes.iter().any(|known| known.name == *index) {
                    true => Ok(()),
                    false => Err(missing_error(table, "index", index)),
                }
            }
            Alteration::DropForeignKey { name } => {
                let key = table.foreign_key(name).ok_or_else(|| missing_error(table, "foreign key", name))?;
                self.check_changeable([key.parent])
            }
            Alteration::RequestValidation { name }
            | Alteration::MarkValid { name }
            | Alteration::MarkNotValid { name } => match table.has_constraint(name) {
                true => self.check_changeable(table.foreign_key(name).map(|key| key.parent)),
                false => Err(missing_error(table, "constraint", name)),
            },
            _ => Ok(()),
        }
    }

    /// Checks that these tables can get a new version now.
    pub(super) fn check_changeable(&self, ids: impl IntoIterator<Item = TableId>) -> Result<()> {
        let mut tables = ids.into_iter().filter_map(|id| self.table_by_id(id));
        tables.try_for_each(|table| self.changeable_table(&table.name).map(drop))
    }

    /// Returns the foreign keys from and to a table, each with its child and its parent. `table` stands for the stored
    /// definition that has its id.
    fn foreign_keys_of<'a>(&'a self, table: &'a Table) -> Vec<(&'a ForeignKey, &'a Table, &'a Table)> {
        let by_id = |id| if id == table.id { Some(table) } else { self.table_by_id(id).map(|other| &**other) };
        let own = table.constraints.foreign_keys.iter().filter_map(|key| Some((key, table, by_id(key.parent)?)));
        let children = table.constraints.referenced_by.iter().filter(|id| **id != table.id).filter_map(|id| by_id(*id));
        let incoming = children.flat_map(|child| {
            let keys = child.constraints.foreign_keys.iter().filter(|key| key.parent == table.id);
            keys.map(move |key| (key, child, table))
        });
        own.chain(incoming).collect()
    }

    /// Errors: `InUse` if a foreign key from or to the table does not fit its new definition. Types are left to
    /// `check_converted_keys`.
    pub(super) fn check_foreign_keys_still_valid(&self, after: &Table) -> Result<()> {
        // A referenced key is not valid between a conversion and its check. But a dropped key needs a valid substitute.
        let keeps_indexes = self.tables.get(&after.name).is_none_or(|before| {
            before.indexes.len() == after.indexes.len() && before.has_hidden_key() == after.has_hidden_key()
        });
        self.foreign_keys_of(after).into_iter().try_for_each(|(key, child, parent)| {
            let is_unchecked =
                || self.table_by_id(parent.id).is_some_and(|it| it.unique_key_name(&key.parent_columns).is_none());
            let checked = check_columns(key, child, parent, keeps_indexes || is_unchecked());
            checked.and_then(|()| check_definition(key, child, parent)).map_err(|error| {
                let message = format!("{} prevents the change: afterwards {}", describe(key, child), error.message);
                Error::new(Code::InUse, message).with_hint(DROP_IT_FIRST)
            })
        })
    }

    /// Checks the types of foreign keys at the end of a batch, which may convert both ends of one.
    ///
    /// Errors: `InUse`.
    pub(crate) fn check_converted_keys(&self, parts: &[PendingChange]) -> Result<()> {
        let converts = |part: &&PendingChange| {
            matches!(part.change, SchemaChange::AlterTable { alteration: Alteration::Convert { .. }, .. })
        };
        let tables = parts.iter().filter(converts).filter_map(|part| self.table_by_id(part.table));
        tables.flat_map(|table| self.foreign_keys_of(table)).try_for_each(|(key, child, parent)| {
            check_types(key, child, parent, ColumnType::can_reference).map_err(|error| {
                let message = format!("the column is used by {}: afterwards {}", describe(key, child), error.message);
                Error::precise(Code::InUse, error.sqlstate(), message).with_hint(DROP_IT_FIRST)
            })
        })
    }

    /// Checks that the tables at the other ends of a column's foreign keys can get a new version now.
    pub(super) fn check_related_tables_changeable(&self, table: &Table, at: usize) -> Result<()> {
        self.check_changeable(
            self.foreign_keys_on(table, at).iter().flat_map(|(_, child, parent)| [child.id, parent.id]),
        )
    }

    /// Like `foreign_keys_of`, for those that have one column of the table.
    fn foreign_keys_on<'a>(&'a self, table: &'a Table, at: usize) -> Vec<(&'a ForeignKey, &'a Table, &'a Table)> {
        let mut keys = self.foreign_keys_of(table);
        keys.retain(|(key, child, parent)| {
            child.id == table.id && key.columns.contains(&at)
                || parent.id == table.id && key.parent_columns.contains(&at)
        });
        keys
    }

    /// Gives foreign keys the position that a conversion is about to give a column. Transactions that have written
    /// either end have checked the old values, so to them these are new keys.
    pub(super) fn follow_referenced_column(&mut self, name: &str, column: &str, version: u64) {
        let Some(table) = self.tables.get(name).cloned() else { return };
        let Some(old) = table.column_position(column) else { return };
        let ends: Vec<_> =
            self.foreign_keys_on(&table, old).iter().flat_map(|(_, child, parent)| [child.id, parent.id]).collect();
        for id in ends {
            self.edit_by_id(id, version, |end| {
                end.constraints.key_added_at = version;
                let keys = end.constraints.foreign_keys.iter_mut().filter(|key| key.parent == table.id);
                keys.flat_map(|key| &mut key.parent_columns)
                    .filter(|at| **at == old)
                    .for_each(|at| *at = table.columns.len());
            });
        }
    }

    /// ENABLE or DISABLE TRIGGER ALL, for the table's end of its present foreign keys.
    pub(super) fn set_foreign_keys_enabled(&mut self, name: &str, is_enabled: bool, version: u64) {
        let keys = self.tables.get(name).filter(|_| !is_enabled).map(|table| self.foreign_keys_of(table));
        let bound = keys.iter().flatten().map(|(key, ..)| key.generation.saturating_add(1)).max();
        self.edit(name, version, |table| table.constraints.disabled_below = bound.unwrap_or(0));
    }

    /// Errors: `InUse` if a foreign key or a global unique index has the column.
    pub(super) fn check_column_not_in_foreign_or_global_key(&self, table: &Table, name: &str) -> Result<()> {
        let at = table.require_column(name)?;
        if let Some((key, child, _)) = self.foreign_keys_on(table, at).first() {
            let message = format!("column \"{name}\" is used by {}", describe(key, child));
            return Err(Error::new(Code::InUse, message).with_hint(DROP_IT_FIRST));
        }
        match table.indexes.iter().find(|index| table.global_unique(index).is_some() && index.columns.contains(&at)) {
            None => Ok(()),
            Some(index) => {
                let message = format!("column \"{name}\" is part of index \"{}\"", index.name);
                Err(Error::new(Code::InUse, message).with_hint("drop the index first"))
            }
        }
    }

    /// Errors: `InUse` if another table references this one and `cascade` is false.
    pub(super) fn check_droppable(&self, table: &Table, cascade: bool) -> Result<()> {
        let keys = self.foreign_keys_of(table);
        if let Some((key, child, _)) = keys.iter().find(|(_, child, _)| child.id != table.id && !cascade) {
            let message =
                format!("table \"{}\" can not be dropped: {} references it", table.name, describe(key, child));
            return Err(Error::new(Code::InUse, message)
                .with_hint("drop both tables in one statement, or drop the constraint too with CASCADE"));
        }
        self.check_changeable(keys.iter().flat_map(|(_, child, parent)| [child.id, parent.id]))
    }

    /// Errors: `InUse` if the table is referenced by another one for which `keeps_references` holds.
    pub(super) fn check_truncatable(&self, id: TableId, keeps_references: impl Fn(TableId) -> bool) -> Result<()> {
        let Some(table) = self.table_by_id(id) else { return Ok(()) };
        let mut keys = self.foreign_keys_of(table).into_iter();
        let Some((key, child, _)) = keys.find(|(_, child, _)| child.id != id && keeps_references(child.id)) else {
            return Ok(());
        };
        let message = format!("table \"{}\" can not be truncated: {} references it", table.name, describe(key, child));
        Err(Error::new(Code::InUse, message).with_hint("truncate both tables in one statement, or use CASCADE"))
    }

    /// Updates the tables related to one that has just been changed or dropped. `before` is its old definition.
    pub(super) fn update_related_tables(&mut self, before: &Table, version: u64) {
        let after = self.table_by_id(before.id).map(|table| table.constraints.foreign_keys.clone());
        if after.is_none() {
            for child in &before.constraints.referenced_by {
                self.edit_by_id(*child, version, |child| {
                    child.constraints.foreign_keys.retain(|key| key.parent != before.id);
                    note_key_change(&mut child.constraints, None);
                });
            }
        }
        let (old, new) = (&before.constraints.foreign_keys, after.unwrap_or_default());
        for changed in old.iter().chain(&new).filter(|key| old.contains(key) != new.contains(key)) {
            let added_at = old.iter().all(|key| key.name != changed.name).then_some(version);
            self.edit_by_id(changed.parent, version, |parent| {
                let children = &mut parent.constraints.referenced_by;
                children.retain(|child| *child != before.id);
                children.extend(new.iter().any(|key| key.parent == changed.parent).then_some(before.id));
                children.sort_unstable();
                note_key_change(&mut parent.constraints, added_at);
            });
            self.edit_by_id(before.id, version, |child| note_key_change(&mut child.constraints, added_at));
        }
    }

    fn edit_by_id(&mut self, id: TableId, version: u64, change: impl FnOnce(&mut Table)) {
        if let Some(name) = self.table_by_id(id).map(|table| table.name.clone()) {
            self.edit(&name, version, change);
        }
    }
}

/// Maintains `Constraints::key_added_at`. `added_at` is None for a foreign key that was changed or dropped.
fn note_key_change(constraints: &mut Constraints, added_at: Option<u64>) {
    let has_keys = !constraints.foreign_keys.is_empty() || !constraints.referenced_by.is_empty();
    constraints.key_added_at = if has_keys { added_at.unwrap_or(constraints.key_added_at) } else { 0 };
}

/// Checks the constraints of a table that is being created, after its indexes have got their ids.
pub(super) fn check_new_table(table: &Table) -> Result<()> {
    let constraints = &table.constraints;
    let is_plain_index = |id| table.indexes.iter().any(|index| index.id == id && !index.unique);
    if constraints.foreign_keys.is_empty()
        && constraints.referenced_by.is_empty()
        && constraints.global_unique.iter().all(|unique| is_plain_index(unique.index))
    {
        return Ok(());
    }
    let message = format!("new table \"{}\" has foreign keys, or a unique constraint without an index", table.name);
    Err(Error::new(Code::InvalidStatement, message).with_hint("add them with later changes of the same batch"))
}

/// Errors: `AlreadyExists` if a unique index, which is a constraint too, would have the name of a foreign key.
pub(super) fn check_new_index(table: &Table, index: &Index) -> Result<()> {
    match index.unique && table.foreign_key(&index.name).is_some() {
        true => Err(name_taken_error(table, &index.name)),
        false => Ok(()),
    }
}

fn assigns_columns(key: &ForeignKey) -> bool {
    use ReferentialAction::{Cascade, SetDefault, SetNull};
    matches!(key.on_update, Cascade | SetNull | SetDefault) || matches!(key.on_delete, SetNull | SetDefault)
}

fn invalid(message: String, hint: &str) -> Result<()> {
    Err(Error::new(Code::InvalidStatement, message).with_hint(hint))
}

/// Checks that a foreign key references a unique key. With `may_be_unchecked`, that need not be valid.
fn check_columns(key: &ForeignKey, child: &Table, parent: &Table, may_be_unchecked: bool) -> Result<()> {
    if key.columns.len() != key.parent_columns.len() {
        let (name, own, its) = (&key.name, key.columns.len(), key.parent_columns.len());
        let message = format!("foreign key \"{name}\" has {own} referencing and {its} referenced columns");
        return invalid(message, "name as many columns on both sides");
    }
    child.validate_key("foreign key", &key.columns)?;
    parent.validate_key("referenced key", &key.parent_columns)?;
    let is_referenced = |index: &Index| {
        index.columns.len() == key.columns.len() && index.columns.iter().all(|at| key.parent_columns.contains(at))
    };
    let has_key = parent.unique_key_name(&key.parent_columns).is_some()
        || may_be_unchecked && parent.unique_indexes().any(is_referenced);
    if !has_key {
        let message = format!("table \"{}\" has no valid unique key on the referenced columns", parent.name);
        return invalid(message, "reference its primary key, or add a UNIQUE constraint with an earlier statement");
    }
    Ok(())
}

/// Checks what else must hold for as long as a foreign key exists.
fn check_definition(key: &ForeignKey, child: &Table, parent: &Table) -> Result<()> {
    let sets_default = |part: usize| {
        let is_set_on_delete = key.delete_set_parts.is_empty() || key.delete_set_parts.contains(&part);
        key.on_update == ReferentialAction::SetDefault
            || key.on_delete == ReferentialAction::SetDefault && is_set_on_delete
    };
    for (part, own) in key.columns.iter().map(|at| &child.columns[*at]).enumerate() {
        if own.expression.is_some() && assigns_columns(key) {
            let message =
                format!("an action of foreign key \"{}\" would set generated column \"{}\"", key.name, own.name);
            return invalid(message, "use NO ACTION, RESTRICT or ON DELETE CASCADE");
        }
        if sets_default(part) && own.generated.is_some() {
            let message = format!("SET DEFAULT is not supported for column \"{}\" with a computed default", own.name);
            return Err(Error::new(Code::Unsupported, message).with_hint("use a constant default, or SET NULL"));
        }
    }
    if parent.durability == Durability::Local {
        let message = format!("a foreign key to table \"{}\" with durability 'local' is not supported", parent.name);
        return Err(Error::new(Code::Unsupported, message)
            .with_hint("a failover could lose referenced rows: SET (durability = 'replicated')"));
    }
    if !child.has_index_beginning_with(&key.columns) {
        let message = format!("no index of table \"{}\" begins with the referencing columns", child.name);
        return invalid(message, "create the index first");
    }
    Ok(())
}

/// Checks that each column of a foreign key `fits` the one that it references.
fn check_types(
    key: &ForeignKey,
    child: &Table,
    parent: &Table,
    fits: fn(ColumnType, ColumnType) -> bool,
) -> Result<()> {
    let positions = key.columns.iter().zip(&key.parent_columns);
    let pairs = positions.filter_map(|(own, its)| child.columns.get(*own).zip(parent.columns.get(*its)));
    if let Some((own, its)) = pairs.clone().find(|(own, its)| !fits(own.ty, its.ty)) {
        let message = format!(
            "column \"{}\" of type {} cannot reference column \"{}\" of type {}",
            own.name, own.ty, its.name, its.ty
        );
        return Err(Error::new(Code::WrongType, message).with_hint("give both columns the same type"));
    }
    if pairs.filter_map(|(own, its)| own.ty.loosely_referenced_length(its.ty)).count() > LOOSE_COLUMNS_MAX {
        let message =
            format!("at most {LOOSE_COLUMNS_MAX} TEXT or VARCHAR columns of a foreign key can reference a CHAR");
        return Err(Error::new(Code::Unsupported, message).with_hint("give both columns the same type"));
    }
    Ok(())
}

fn describe(key: &ForeignKey, child: &Table) -> String {
    format!("foreign key \"{}\" of table \"{}\"", key.name, child.name)
}

pub(super) fn name_taken_error(table: &Table, name: &str) -> Error {
    let message = format!("table \"{}\" has a constraint \"{name}\" already", table.name);
    Error::new(Code::AlreadyExists, message).with_sqlstate(sqlstate::DUPLICATE_OBJECT).with_hint("choose another name")
}

pub(super) fn missing_error(table: &Table, kind: &str, name: &str) -> Error {
    Error::new(Code::NoSuchIndex, format!("table \"{}\" has no {kind} \"{name}\"", table.name))
}
