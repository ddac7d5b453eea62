//! Schema changes, as SQL and Lua request them and the catalog applies them, and view definitions.

use crate::comment::CommentTarget;
use crate::constraints::{ForeignKey, GlobalUnique};
use crate::database::DatabaseChange;
use crate::domain::Domain;
use crate::error::{Code, Error, Result};
use crate::extension::Extension;
use crate::namespace::NamespaceChange;
use crate::primary_key;
use crate::program::CompiledExpression;
use crate::rewritten_texts::RewrittenTexts;
use crate::routine::Routine;
use crate::rules::SqlRules;
use crate::sequence::Sequence;
use crate::sequence_change::SequenceChange;
use crate::sqlstate;
use crate::table::{Check, Column, Distribution, Durability, Generated, Index, Table};
use crate::trigger::TriggerChange;
use crate::types::{ColumnType, TypeSpelling};
use crate::user_type::TypeChange;
use crate::value::Value;
use crate::view_readers::ReadersChange;
use serde::{Deserialize, Serialize};

/// The maximum nesting depth of views.
pub const VIEW_DEPTH_MAX: usize = 16;
/// The maximum number of changes in a batch, which is applied without yielding the tx thread.
pub const BATCH_CHANGES_MAX: usize = 1_000;

/// One schema change. The catalog assigns ids and versions, and ignores those that the caller supplies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SchemaChange {
    CreateTable {
        table: Table,
    },
    DropTable {
        table: String,
        /// Whether views that read it, and foreign keys that reference it, are dropped too.
        #[serde(default)]
        cascade: bool,
    },
    CreateIndex {
        table: String,
        index: Index,
    },
    DropIndex {
        table: String,
        index: String,
    },
    /// Deletes all rows and keeps the definition.
    Truncate {
        table: String,
    },
    AlterTable {
        table: String,
        alteration: Alteration,
    },
    CreateView {
        view: View,
        /// Whether the view replaces one of this name.
        replace: bool,
    },
    DropView {
        view: String,
        cascade: bool,
    },
    CreateSequence {
        name: String,
        sequence: Sequence,
    },
    DropSequence {
        name: String,
    },
    CreateRoutine {
        routine: Routine,
        /// OR REPLACE: whether to replace an existing routine of the same name.
        replace: bool,
    },
    RenameRoutine {
        name: String,
        to: String,
        /// The new queries of views. Without them, no view may call it. Since format 26.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        views: Option<RewrittenTexts>,
    },
    DropRoutine {
        name: String,
    },
    CreateExtension {
        extension: Extension,
    },
    DropExtension {
        extension: Extension,
    },
    /// Sets a comment, or removes it.
    Comment {
        on: CommentTarget,
        comment: Option<String>,
    },
    /// A sequence of changes that take effect atomically. Batches do not nest.
    Batch {
        changes: Vec<SchemaChange>,
        /// Names and versions of the tables whose columns the changes name by position.
        based_on: Vec<(String, u64)>,
    },
    Sequence(SequenceChange),
    Type(TypeChange),
    /// Creates, renames or drops an SQL schema. Since format 13.
    Namespace(NamespaceChange),
    /// Renames a view, or moves it to another schema. Since format 14.
    RenameView {
        view: String,
        to: String,
    },
    /// Never part of a batch or a draft. Since format 18.
    Database(DatabaseChange),
    /// Only part of a batch. Since format 20.
    Readers {
        relation: String,
        change: ReadersChange,
    },
}

/// One change of a table's definition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Alteration {
    /// Appends a column. Existing rows get its default.
    AddColumn {
        column: Column,
    },
    DropColumn {
        column: String,
    },
    RenameColumn {
        from: String,
        to: String,
        /// The old and the new text of each CHECK, generated column, index expression and condition of a trigger that
        /// names the column.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        check_texts: Vec<(String, String)>,
    },
    RenameTable {
        to: String,
    },
    /// SET DEFAULT, or DROP DEFAULT if both `default` and `generated` are None.
    SetDefault {
        column: String,
        default: Option<Value>,
        generated: Option<Generated>,
        /// See `Column::default_text`. Since format 14.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        text: Option<String>,
    },
    SetNotNull {
        column: String,
    },
    DropNotNull {
        column: String,
    },
    AddCheck {
        check: Check,
    },
    DropCheck {
        name: String,
    },
    SetDurability {
        durability: Durability,
    },
    /// Changes a column to a wider type with the same stored encoding.
    SetType {
        column: String,
        ty: ColumnType,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        spelling: Option<TypeSpelling>,
    },
    /// Changes a column to any type, within a batch of schema changes. `using` computes each row's new value. The
    /// column loses its default.
    Convert {
        column: String,
        ty: ColumnType,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        spelling: Option<TypeSpelling>,
        using: CompiledExpression,
    },
    /// Adds a primary key to a table that was created without one, as part of a batch.
    AddPrimaryKey {
        columns: Vec<String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        name: Option<String>,
    },
    RenameIndex {
        from: String,
        to: String,
    },
    /// COMMENT ON the table, or on a column.
    SetComment {
        column: Option<String>,
        comment: Option<String>,
    },
    /// Adds a foreign key that is not valid yet. The catalog fills in the id of the table `parent`.
    AddForeignKey {
        key: ForeignKey,
        parent: String,
    },
    DropForeignKey {
        name: String,
    },
    /// Makes an existing index unique across replicasets, as a constraint that is not valid yet.
    AddGlobalUnique {
        index: String,
    },
    /// Changes nothing, but records that the requester checks the rows next: see `crate::validation`.
    RequestValidation {
        name: String,
    },
    /// Records that all rows satisfy a foreign key or a global unique index.
    MarkValid {
        name: String,
    },
    /// Renames a constraint of any kind. Since format 11.
    RenameConstraint {
        from: String,
        to: String,
    },
    /// Makes a unique index the UNIQUE constraint of the same name. Since format 11.
    AddUniqueUsingIndex {
        index: String,
    },
    /// Appends a column, as part of a batch. `values` computes it for each existing row. Since format 11.
    AddFilledColumn {
        column: Column,
        values: CompiledExpression,
    },
    /// Replaces the primary key with a hidden one, as part of a batch. Since format 11.
    DropPrimaryKey,
    /// Sets the domain of a column that has its base type, or removes it.
    SetDomain {
        column: String,
        domain: Option<Box<Domain>>,
    },
    /// Creates, drops, renames, enables or disables triggers. Since format 13.
    Trigger(TriggerChange),
    /// Records that a conversion may have made rows violate a foreign key or a global unique index. Since format 18.
    MarkNotValid {
        name: String,
    },
}

/// A named query. Its SQL text is expanded where the view is used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct View {
    pub name: String,
    /// Each column's name in the query and in the view.
    pub columns: Vec<(String, String)>,
    pub text: String,
    /// Tables and views that the query names.
    pub uses: Vec<String>,
    /// Functions that it calls.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<String>,
    /// The rules under which the query was written. Since format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rules: Option<SqlRules>,
    /// The catalog version that last changed this definition.
    pub version: u64,
}

impl SchemaChange {
    /// Returns the name of the changed object.
    pub fn object_name(&self) -> &str {
        match self {
            SchemaChange::CreateTable { table } => &table.name,
            SchemaChange::CreateView { view, .. } => &view.name,
            SchemaChange::DropTable { table, .. }
            | SchemaChange::CreateIndex { table, .. }
            | SchemaChange::DropIndex { table, .. }
            | SchemaChange::Truncate { table }
            | SchemaChange::AlterTable { table, .. } => table,
            SchemaChange::DropView { view, .. } | SchemaChange::RenameView { view, .. } => view,
            SchemaChange::Readers { relation, .. } => relation,
            SchemaChange::Sequence(change) => change.object_name(),
            SchemaChange::Type(change) => change.name(),
            SchemaChange::Database(change) => change.name(),
            SchemaChange::Namespace(change) => change.name(),
            SchemaChange::CreateRoutine { routine, .. } => &routine.name,
            SchemaChange::CreateSequence { name, .. }
            | SchemaChange::DropSequence { name }
            | SchemaChange::RenameRoutine { name, .. }
            | SchemaChange::DropRoutine { name } => name,
            SchemaChange::CreateExtension { extension } | SchemaChange::DropExtension { extension } => extension.name(),
            SchemaChange::Comment { on, .. } => on.object_name(),
            SchemaChange::Batch { changes, .. } => changes.first().map_or("", SchemaChange::object_name),
        }
    }

    /// Returns the changes of a batch, or this change alone.
    pub fn parts(&self) -> &[SchemaChange] {
        match self {
            SchemaChange::Batch { changes, .. } => changes,
            change => std::slice::from_ref(change),
        }
    }

    /// Whether existing rows have to be checked against a domain, or get another label of an enum.
    fn applies_type_to_rows(&self) -> bool {
        match self {
            SchemaChange::Type(change) => change.affects_rows(),
            SchemaChange::AlterTable {
                alteration:
                    Alteration::AddColumn { column: Column { domain, .. } } | Alteration::SetDomain { domain, .. },
                ..
            } => domain.is_some(),
            _ => false,
        }
    }

    /// Whether the change is executed as a batch.
    pub fn is_batch(&self) -> bool {
        if let SchemaChange::CreateIndex { index, .. } = self {
            return index.has_key_columns();
        }
        self.applies_type_to_rows()
            || matches!(
                self,
                SchemaChange::Batch { .. }
                    | SchemaChange::AlterTable {
                        alteration: Alteration::Convert { .. }
                            | Alteration::AddFilledColumn { .. }
                            | Alteration::AddPrimaryKey { .. }
                            | Alteration::DropPrimaryKey,
                        ..
                    }
            )
    }

    /// Whether a CHECK or a default in this change uses the type conversion instruction `Convert`, which needs the
    /// catalog format that introduced schema change batches.
    pub fn has_convert_step(&self) -> bool {
        self.has_expression(CompiledExpression::has_convert_step)
    }

    /// Whether an expression in this change, or in a part of this batch, needs format 8.
    pub fn needs_format_8(&self) -> bool {
        self.parts().iter().any(|part| part.has_expression(CompiledExpression::needs_format_8))
    }

    /// Whether this change, or a part of this batch, defines a foreign key or a global unique index.
    pub fn needs_format_9(&self) -> bool {
        self.parts().iter().any(|part| match part {
            SchemaChange::CreateTable { table } => !table.constraints.is_empty(),
            SchemaChange::AlterTable { alteration, .. } => matches!(
                alteration,
                Alteration::AddForeignKey { .. }
                    | Alteration::DropForeignKey { .. }
                    | Alteration::AddGlobalUnique { .. }
                    | Alteration::RequestValidation { .. }
                    | Alteration::MarkValid { .. }
            ),
            _ => false,
        })
    }

    /// Whether a CHECK, a default or a conversion in this change passes the test.
    pub(crate) fn has_expression(&self, test: impl Fn(&CompiledExpression) -> bool + Copy) -> bool {
        let is_such = |generated: &Option<Generated>| matches!(generated, Some(Generated::Computed(p)) if test(p));
        match self {
            SchemaChange::CreateTable { table } => {
                table.checks.iter().any(|check| test(&check.program))
                    || table.columns.iter().any(|column| is_such(&column.generated))
            }
            SchemaChange::AlterTable { alteration, .. } => match alteration {
                Alteration::AddCheck { check } => test(&check.program),
                Alteration::AddColumn { column } => is_such(&column.generated),
                Alteration::SetDefault { generated, .. } => is_such(generated),
                Alteration::Convert { using, .. } => test(using),
                _ => false,
            },
            _ => false,
        }
    }

    /// Whether the change affects only the catalog: no master has to build or check anything before it takes effect.
    pub fn is_catalog_only(&self) -> bool {
        match self {
            SchemaChange::CreateView { .. }
            | SchemaChange::DropView { .. }
            | SchemaChange::RenameView { .. }
            | SchemaChange::Readers { .. }
            | SchemaChange::CreateSequence { .. }
            | SchemaChange::Sequence(_)
            | SchemaChange::Namespace(_)
            | SchemaChange::DropSequence { .. } => true,
            // Routers keep the arguments of a request only while a change is pending, to repeat it after the commit.
            SchemaChange::AlterTable { alteration: Alteration::Trigger(change), .. } => !change.enables_triggers(),
            SchemaChange::AlterTable { alteration, .. } => matches!(
                alteration,
                Alteration::RenameColumn { .. }
                    | Alteration::RenameTable { .. }
                    | Alteration::SetDefault { .. }
                    | Alteration::DropCheck { .. }
                    | Alteration::SetType { .. }
                    | Alteration::RenameIndex { .. }
                    | Alteration::RenameConstraint { .. }
                    | Alteration::AddUniqueUsingIndex { .. }
                    | Alteration::SetComment { .. }
                    | Alteration::DropForeignKey { .. }
                    | Alteration::RequestValidation { .. }
                    | Alteration::MarkValid { .. }
            ),
            SchemaChange::Type(change) => !change.affects_rows(),
            change => change.is_about_routines() || change.is_extension_or_comment(),
        }
    }

    /// Whether this change requires the catalog format that introduced users and roles.
    pub fn needs_format_with_users(&self) -> bool {
        let alteration = if let SchemaChange::AlterTable { alteration, .. } = self { Some(alteration) } else { None };
        let is_new = |alteration: &Alteration| {
            matches!(
                alteration,
                Alteration::SetType { .. } | Alteration::RenameIndex { .. } | Alteration::SetComment { .. }
            )
        };
        self.is_about_routines() || alteration.is_some_and(is_new)
    }

    /// The change as builds before format 7 read it: without the name of a primary key, the type of a sequence, and the
    /// texts of constraints after a rename. These only describe an object, so the change does not wait for the format.
    pub fn without_format_7_metadata(mut self) -> Self {
        match &mut self {
            SchemaChange::CreateTable { table } => table.primary_key_name = None,
            SchemaChange::CreateSequence { sequence, .. } => sequence.ty = None,
            SchemaChange::AlterTable { alteration: Alteration::AddPrimaryKey { name, .. }, .. } => *name = None,
            SchemaChange::AlterTable { alteration: Alteration::RenameColumn { check_texts, .. }, .. } => {
                check_texts.clear();
            }
            SchemaChange::Batch { changes, .. } => {
                *changes = std::mem::take(changes).into_iter().map(Self::without_format_7_metadata).collect();
            }
            _ => {}
        }
        self
    }

    /// The change as builds before format 11 read it: without the way in which types and indexes were declared.
    pub fn without_format_11_metadata(mut self) -> Self {
        match &mut self {
            SchemaChange::CreateTable { table } => table.columns.iter_mut().for_each(|column| column.spelling = None),
            SchemaChange::CreateIndex { index, .. } => (index.is_standalone, index.definition) = (false, None),
            SchemaChange::AlterTable { alteration, .. } => match alteration {
                Alteration::AddColumn { column } => column.spelling = None,
                Alteration::SetType { spelling, .. } | Alteration::Convert { spelling, .. } => *spelling = None,
                _ => {}
            },
            SchemaChange::Batch { changes, .. } => {
                *changes = std::mem::take(changes).into_iter().map(Self::without_format_11_metadata).collect();
            }
            _ => {}
        }
        self
    }

    fn is_extension_or_comment(&self) -> bool {
        matches!(self, Self::CreateExtension { .. } | Self::DropExtension { .. } | Self::Comment { .. })
    }

    /// The change as builds before format 13 read it: without the volatility of functions.
    pub fn without_volatility(mut self) -> Self {
        match &mut self {
            SchemaChange::CreateRoutine { routine, .. } => routine.volatility = None,
            SchemaChange::Batch { changes, .. } => {
                *changes = std::mem::take(changes).into_iter().map(Self::without_volatility).collect();
            }
            _ => {}
        }
        self
    }

    fn is_about_routines(&self) -> bool {
        matches!(
            self,
            SchemaChange::CreateRoutine { .. } | SchemaChange::RenameRoutine { .. } | SchemaChange::DropRoutine { .. }
        )
    }
}

impl Alteration {
    /// Applies the change to a table definition. Renaming the table is left to the catalog.
    ///
    /// Errors: `NoSuchColumn`; those of `TriggerChange::apply`.
    pub fn apply(&self, table: &mut Table) -> Result<()> {
        match self {
            Alteration::AddColumn { column } => table.columns.push(column.clone()),
            Alteration::AddFilledColumn { column, values } => {
                table.rewrites.derived.insert(table.columns.len(), values.clone());
                table.columns.push(Column { added: Some(Value::Null), loose: true, hidden: false, ..column.clone() });
            }
            Alteration::DropColumn { column } => drop_column(table, table.require_column(column)?),
            Alteration::Convert { column, ty, spelling, using } => {
                let (at, successor) = (table.require_column(column)?, table.columns.len());
                let converted = Column::new(column, *ty, table.columns[at].nullable);
                drop_column(table, at);
                table.columns.push(Column { added: Some(Value::Null), loose: true, spelling: *spelling, ..converted });
                replace_in_keys(table, at, successor);
                table.rewrites.swap_with_converted_column(at, successor);
                table.rewrites.derived.insert(successor, using.clone());
            }
            Alteration::RenameColumn { from, to, check_texts } => {
                let at = table.require_column(from)?;
                table.columns[at].name.clone_from(to);
                for program in table.row_expressions_mut().filter(|program| program.columns().any(|read| read == at)) {
                    if let Some((_, new)) = check_texts.iter().find(|(old, _)| *old == program.text) {
                        program.text.clone_from(new);
                    }
                }
                table.relabel_sort_keys(at);
                table.triggers.iter_mut().for_each(|trigger| trigger.rename_column(from, to, check_texts));
            }
            Alteration::AddPrimaryKey { columns, name } => {
                primary_key::add(table, columns)?;
                table.primary_key_name.clone_from(name);
            }
            Alteration::DropPrimaryKey => primary_key::remove(table),
            Alteration::RenameTable { .. } => {}
            Alteration::SetDomain { column, domain } => {
                let at = table.require_column(column)?;
                table.columns[at].set_domain(domain.clone());
            }
            Alteration::SetDefault { column, default, generated, text } => {
                let at = table.require_column(column)?;
                table.columns[at].default_text.clone_from(text);
                table.columns[at].default.clone_from(default);
                table.columns[at].generated.clone_from(generated);
            }
            Alteration::SetNotNull { column } => {
                let at = table.require_column(column)?;
                (table.columns[at].nullable, table.columns[at].loose) = (false, true);
            }
            Alteration::DropNotNull { column } => {
                let at = table.require_column(column)?;
                table.columns[at].nullable = true;
            }
            Alteration::AddCheck { check } => table.checks.push(check.clone()),
            Alteration::DropCheck { name } => table.checks.retain(|check| check.name != *name),
            Alteration::SetDurability { durability } => table.durability = *durability,
            Alteration::Trigger(change) => change.apply(table)?,
            Alteration::SetType { column, ty, spelling } => {
                let at = table.require_column(column)?;
                let column = &mut table.columns[at];
                let before = std::mem::replace(&mut column.ty, *ty);
                column.spelling = column.spelling.filter(|known| *known == TypeSpelling::Serial).or(*spelling);
                if let Some(Generated::Identity { sequence, .. }) = &mut column.generated {
                    sequence.adjust_limits_to_type(before.integer_range(), ty.integer_range());
                }
            }
            Alteration::RenameIndex { from, to } => {
                table
                    .indexes
                    .iter_mut()
                    .filter(|index| index.name == *from)
                    .for_each(|index| index.name.clone_from(to));
            }
            // Comments are stored outside the definition.
            Alteration::SetComment { .. } => {}
            Alteration::AddForeignKey { key, .. } => table.constraints.foreign_keys.push(key.clone()),
            Alteration::DropForeignKey { name } => table.constraints.foreign_keys.retain(|key| key.name != *name),
            Alteration::AddGlobalUnique { index } => {
                let named = table.indexes.iter().filter(|known| known.name == *index);
                let added = named.map(|index| GlobalUnique { index: index.id, is_valid: false });
                table.constraints.global_unique.extend(added);
            }
            Alteration::RequestValidation { .. } => {}
            Alteration::MarkValid { name } => set_valid(table, name, true),
            Alteration::MarkNotValid { name } => set_valid(table, name, false),
            Alteration::RenameConstraint { from, to } => rename_constraint(table, from, to),
            Alteration::AddUniqueUsingIndex { index } => {
                table.indexes.iter_mut().filter(|known| known.name == *index).for_each(Index::make_constraint);
            }
        }
        Ok(())
    }

    /// Returns the constraint that the change adds, if any, which existing rows must satisfy.
    ///
    /// Errors: `NoSuchColumn`.
    pub fn new_check(&self, table: &Table) -> Result<Option<Check>> {
        match self {
            Alteration::AddCheck { check } => Ok(Some(check.clone())),
            Alteration::SetNotNull { column } => Ok(Some(Check::not_null(column, table.require_column(column)?))),
            _ => Ok(None),
        }
    }
}

/// Follows a converted column to its new position. The catalog does that for the foreign keys of other tables.
fn replace_in_keys(table: &mut Table, old: usize, new: usize) {
    let replace = |key: &mut [usize]| key.iter_mut().filter(|at| **at == old).for_each(|at| *at = new);
    table.indexes.iter_mut().for_each(|index| index.replace_column(old, new));
    replace(&mut table.primary_key);
    if let Distribution::Sharded { key, .. } = &mut table.distribution {
        replace(key);
    }
    for key in &mut table.constraints.foreign_keys {
        replace(&mut key.columns);
        if key.parent == table.id {
            replace(&mut key.parent_columns);
        }
    }
}

fn set_valid(table: &mut Table, name: &str, is_valid: bool) {
    let index = table.indexes.iter().find(|index| index.name == name).map(|index| index.id);
    let constraints = &mut table.constraints;
    constraints.foreign_keys.iter_mut().filter(|key| key.name == name).for_each(|key| key.is_valid = is_valid);
    constraints.global_unique.iter_mut().filter(|it| Some(it.index) == index).for_each(|it| it.is_valid = is_valid);
}

fn rename_constraint(table: &mut Table, from: &str, to: &str) {
    if table.key_name().is_some_and(|name| name == from) {
        table.primary_key_name = Some(to.to_owned());
        return;
    }
    // A plain index may have the name of a constraint, so indexes come last.
    let checks = table.checks.iter_mut().map(|check| &mut check.name);
    let foreign_keys = table.constraints.foreign_keys.iter_mut().map(|key| &mut key.name);
    let indexes = table.indexes.iter_mut().map(|index| &mut index.name);
    if let Some(name) = checks.chain(foreign_keys).chain(indexes).find(|name| name.as_str() == from) {
        to.clone_into(name);
    }
}

/// Hides the column, which keeps its position.
fn drop_column(table: &mut Table, at: usize) {
    let slot = &mut table.columns[at];
    *slot = slot.dropped(at);
}

impl View {
    /// Whether its text has the form that `sql_syntax::qualified` describes.
    pub fn is_qualified(&self) -> bool {
        self.rules.is_some_and(SqlRules::has_qualified_query)
    }

    /// Checks the view's definition by itself, without the catalog. Errors: `InvalidStatement`.
    pub fn validate(&self) -> Result<()> {
        let invalid = |message: String| Err(Error::new(Code::InvalidStatement, message));
        if self.columns.is_empty() || self.columns.len() > crate::table::COLUMNS_MAX {
            return invalid(format!("a view has 1 to {} columns", crate::table::COLUMNS_MAX));
        }
        for (at, (_, name)) in self.columns.iter().enumerate() {
            if self.columns[..at].iter().any(|(_, other)| other == name) {
                let message = format!("view \"{}\" has two columns named \"{name}\"", self.name);
                return Err(Error::precise(Code::InvalidStatement, sqlstate::DUPLICATE_COLUMN, message)
                    .with_hint("give them different names with AS"));
            }
        }
        Ok(())
    }
}
