//! What CREATE INDEX can say beyond a list of columns, and how such an index is stored.
//!
//! Tarantool indexes only fields. So each expression gets a *key column*: a hidden column that every write computes,
//! like a generated one. A predicate gets one too, which is TRUE or NULL and comes first in the key. Keys with NULL
//! never conflict, so a unique index ignores the rows outside its predicate.
//!
//! `(org, lower(email)) WHERE active` is stored as an index on three columns:
//!
//! | `active` | first key column | `org` | second key column |
//! |----------|------------------|-------|-------------------|
//! | true     | TRUE             | 7     | `'ann@a.org'`     |
//! | false    | NULL             | 7     | NULL              |
//!
//! A key of type JSONB, INTERVAL or an array gets a key column too, which has its [sort key](crate::index_key).

use crate::error::{Code, Error, Result};
use crate::program::{CompiledExpression, Step};
use crate::table::{Column, Index, Table};
use crate::types::ColumnType;
use crate::value::Value;
use serde::{Deserialize, Serialize};

/// The name of a key column is this prefix and its position.
pub(crate) const KEY_COLUMN_PREFIX: &str = "_pico_key_";

/// An access method. Only a B-tree is built; the others are just recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexMethod {
    #[default]
    Btree,
    Hash,
    Gist,
    Gin,
    Brin,
}

impl IndexMethod {
    pub const ALL: [Self; 5] = [Self::Btree, Self::Hash, Self::Gist, Self::Gin, Self::Brin];

    pub fn name(self) -> &'static str {
        match self {
            Self::Btree => "btree",
            Self::Hash => "hash",
            Self::Gist => "gist",
            Self::Gin => "gin",
            Self::Brin => "brin",
        }
    }
}

/// An index as it was declared. Since format 11.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IndexDefinition {
    pub method: IndexMethod,
    pub keys: Vec<IndexKey>,
    /// The positions of the columns of INCLUDE. An entry leads to its whole row, so they are not stored again.
    pub included: Vec<usize>,
    pub predicate: Option<CompiledExpression>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IndexKey {
    pub value: KeyValue,
    pub options: KeyOptions,
    /// Whether the tree has the sort key of the value: see `Index::with_sort_keys`. Since format 21.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_sort_key: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum KeyValue {
    Column(usize),
    Expression(CompiledExpression, ColumnType),
}

/// The options of a key. Every tree is stored in ascending order of bytes, so they only describe the index.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyOptions {
    pub is_descending: bool,
    pub nulls_first: bool,
    /// None for the default class of the type.
    pub operator_class: Option<String>,
}

impl IndexKey {
    pub fn new(value: KeyValue, options: KeyOptions) -> Self {
        Self { value, options, has_sort_key: false }
    }

    fn ty(&self, table: &Table) -> Option<ColumnType> {
        match &self.value {
            KeyValue::Column(at) => table.columns.get(*at).map(|column| column.ty),
            KeyValue::Expression(_, ty) => Some(*ty),
        }
    }

    /// The expression and the type of its key column; None if the tree is on a visible column.
    fn stored_value(&self, table: &Table) -> Option<(CompiledExpression, ColumnType)> {
        let ty = self.ty(table)?;
        let mut program = match &self.value {
            KeyValue::Column(_) if !self.has_sort_key => return None,
            KeyValue::Column(at) => {
                CompiledExpression { text: quoted_name(&table.columns[*at].name), steps: vec![Step::Column(*at)] }
            }
            KeyValue::Expression(program, _) => program.clone(),
        };
        program.steps.extend(self.has_sort_key.then_some(Step::IndexKey(ty.with_enum_as_text())));
        Some((program, if self.has_sort_key { ColumnType::Varbinary } else { ty }))
    }

    pub fn column(&self) -> Option<usize> {
        if let KeyValue::Column(at) = self.value { Some(at) } else { None }
    }

    pub fn expression(&self) -> Option<&CompiledExpression> {
        if let KeyValue::Expression(program, _) = &self.value { Some(program) } else { None }
    }
}

fn quoted_name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

impl IndexDefinition {
    /// A B-tree on these columns, without options.
    pub fn on_columns(columns: &[usize]) -> Self {
        let key = |at: &usize| IndexKey::new(KeyValue::Column(*at), KeyOptions::default());
        Self { keys: columns.iter().map(key).collect(), ..Self::default() }
    }

    /// The index's key expressions and its predicate.
    pub fn expressions(&self) -> impl Iterator<Item = &CompiledExpression> {
        self.keys.iter().filter_map(IndexKey::expression).chain(&self.predicate)
    }

    pub(crate) fn expressions_mut(&mut self) -> impl Iterator<Item = &mut CompiledExpression> {
        let expressions = self.keys.iter_mut().filter_map(|key| match &mut key.value {
            KeyValue::Expression(program, _) => Some(program),
            KeyValue::Column(_) => None,
        });
        expressions.chain(&mut self.predicate)
    }

    /// The positions of all columns that the index names, with repetitions.
    pub fn columns(&self) -> impl Iterator<Item = usize> + '_ {
        let listed = self.keys.iter().filter_map(IndexKey::column).chain(self.included.iter().copied());
        listed.chain(self.expressions().flat_map(CompiledExpression::columns))
    }
}

impl Index {
    /// An index whose id, and whose key columns if it needs any, the catalog has yet to assign.
    pub fn from_definition(name: String, definition: IndexDefinition, unique: bool) -> Self {
        let built = definition.keys.iter().filter(|_| definition.method == IndexMethod::Btree);
        let columns: Vec<usize> = built.filter_map(IndexKey::column).collect();
        let definition = (definition != IndexDefinition::on_columns(&columns)).then(|| Box::new(definition));
        Self { id: 0, name, columns, unique, is_standalone: unique, definition }
    }

    /// Prepares an index for being added to `table`: marks the keys whose types need sort keys there, and no others.
    pub fn with_sort_keys(self, table: &Table) -> Self {
        let mut definition = self.to_definition();
        for key in &mut definition.keys {
            key.has_sort_key = self.is_built() && key.ty(table).is_some_and(ColumnType::needs_index_key);
        }
        Self {
            id: self.id,
            is_standalone: self.is_standalone,
            ..Self::from_definition(self.name, definition, self.unique)
        }
    }

    pub fn to_definition(&self) -> IndexDefinition {
        self.definition.as_deref().cloned().unwrap_or_else(|| IndexDefinition::on_columns(&self.columns))
    }

    pub fn is_built(&self) -> bool {
        self.definition.as_ref().is_none_or(|definition| definition.method == IndexMethod::Btree)
    }

    pub fn expressions(&self) -> impl Iterator<Item = &CompiledExpression> {
        self.definition.iter().flat_map(|definition| definition.expressions())
    }

    pub fn predicate(&self) -> Option<&CompiledExpression> {
        self.definition.as_ref()?.predicate.as_ref()
    }

    /// The keys that are compared by their sort keys.
    pub fn sort_keys(&self) -> impl Iterator<Item = &IndexKey> {
        self.definition.iter().flat_map(|definition| &definition.keys).filter(|key| key.has_sort_key)
    }

    pub fn has_key_columns(&self) -> bool {
        self.is_built() && (self.expressions().next().is_some() || self.sort_keys().next().is_some())
    }

    /// Whether the index is built, and its stored key has only visible columns.
    pub fn is_on_visible_columns(&self) -> bool {
        self.is_built() && !self.has_key_columns()
    }

    /// The columns of the key as they were declared; None if the index has expressions or a predicate, or is not built.
    pub fn declared_columns(&self) -> Option<Vec<usize>> {
        match &self.definition {
            None => Some(self.columns.clone()),
            Some(it) if self.is_built() && it.predicate.is_none() => it.keys.iter().map(IndexKey::column).collect(),
            Some(_) => None,
        }
    }

    /// Whether the index is a plain list of columns, as a UNIQUE constraint has: no expressions, predicate or INCLUDE.
    pub fn is_column_list(&self) -> bool {
        self.declared_columns().is_some() && self.definition.as_ref().is_none_or(|it| it.included.is_empty())
    }

    /// The stored column of each declared key: `columns` without that of the predicate.
    pub fn columns_of_keys(&self) -> &[usize] {
        self.columns.get(usize::from(self.predicate().is_some())..).unwrap_or_default()
    }

    pub fn depends_on(&self, column: usize) -> bool {
        self.columns.contains(&column) || self.definition.iter().any(|it| it.columns().any(|at| at == column))
    }

    /// Makes the index that of a UNIQUE constraint, whose keys have no options.
    pub(crate) fn make_constraint(&mut self) {
        self.is_standalone = false;
        if self.sort_keys().next().is_none() {
            self.definition = None;
        }
        self.definition.iter_mut().flat_map(|it| &mut it.keys).for_each(|key| key.options = KeyOptions::default());
    }

    /// Follows a column to the position that a change of type gives it. If a key column reads it, the index must be
    /// created again instead.
    pub(crate) fn replace_column(&mut self, old: usize, new: usize) {
        let mut positions: Vec<&mut usize> = self.columns.iter_mut().collect();
        if let Some(IndexDefinition { keys, included, .. }) = self.definition.as_deref_mut() {
            positions.extend(included);
            positions.extend(keys.iter_mut().filter_map(|key| match &mut key.value {
                KeyValue::Column(at) => Some(at),
                KeyValue::Expression(..) => None,
            }));
        }
        positions.into_iter().filter(|at| **at == old).for_each(|at| *at = new);
    }
}

impl Column {
    /// Whether this is, or was, a hidden column that stores the value of an index's expression.
    pub fn is_key_column(&self) -> bool {
        self.hidden && self.name.starts_with(KEY_COLUMN_PREFIX)
    }

    /// The name for messages and plans. That of a key column is its expression.
    pub fn label(&self) -> &str {
        self.expression.as_ref().filter(|_| self.hidden).map_or(&self.name, |program| &program.text)
    }
}

impl Table {
    /// The indexes that exist in Tarantool.
    pub fn built_indexes(&self) -> impl Iterator<Item = &Index> {
        self.indexes.iter().filter(|index| index.is_built())
    }

    /// Adds an index, with the key columns that the table lacks for it.
    pub fn add_index(&mut self, mut index: Index) {
        if let Some(definition) = index.definition.as_ref().filter(|_| index.has_key_columns()) {
            let condition = definition.predicate.as_ref().map(|predicate| {
                let steps = [&predicate.steps[..], &[Step::Constant(Value::Boolean(true)), Step::OnlyIf]].concat();
                self.key_column(&predicate.text, steps, ColumnType::Boolean)
            });
            let keys = definition.keys.iter().filter_map(|key| match (key.stored_value(self), condition) {
                (None, _) => key.column(),
                (Some((program, ty)), None) => Some(self.key_column(&program.text, program.steps, ty)),
                // Use the expression's result only where the predicate holds, because it may fail for other rows.
                (Some((program, ty)), Some(condition)) => {
                    let steps = [&[Step::Column(condition)], &program.steps[..], &[Step::OnlyIf]].concat();
                    Some(self.key_column(&program.text, steps, ty))
                }
            });
            index.columns = condition.into_iter().chain(keys).collect();
        }
        self.indexes.push(index);
    }

    /// Gives the key columns with the sort keys of the column at `at` its present name as their label.
    pub(crate) fn relabel_sort_keys(&mut self, at: usize) {
        let name = quoted_name(&self.columns[at].name);
        let keyed = self.columns.iter_mut().filter(|column| column.keyed_column() == Some(at));
        keyed.filter_map(|column| column.expression.as_mut()).for_each(|program| program.text.clone_from(&name));
    }

    /// Returns the position of the key column with these steps. Indexes share it.
    fn key_column(&mut self, text: &str, steps: Vec<Step>, ty: ColumnType) -> usize {
        let is_same = |column: &Column| column.hidden && column.expression.as_ref().is_some_and(|it| it.steps == steps);
        if let Some(known) = self.columns.iter().position(is_same) {
            return known;
        }
        let (at, program) = (self.columns.len(), CompiledExpression { text: text.to_owned(), steps });
        self.rewrites.derived.insert(at, program.clone());
        let column = Column::new(format!("{KEY_COLUMN_PREFIX}{at}"), ty, true);
        self.columns.push(Column {
            hidden: true,
            added: Some(Value::Null),
            expression: Some(Box::new(program)),
            ..column
        });
        at
    }

    /// Removes an index, with the constraint that makes it unique across replicasets and the key columns that no other
    /// index has. Returns whether there were such columns.
    pub fn remove_index(&mut self, name: &str) -> bool {
        self.indexes.retain(|index| index.name != name);
        self.constraints.global_unique.retain(|unique| self.indexes.iter().any(|index| index.id == unique.index));
        let mut has_dropped = false;
        for (at, column) in self.columns.iter_mut().enumerate() {
            if column.is_key_column() && self.indexes.iter().all(|index| !index.columns.contains(&at)) {
                has_dropped |= column.expression.take().is_some();
                column.ty = column.ty.with_enum_as_text();
            }
        }
        has_dropped
    }

    /// Checks an index that is about to be added.
    ///
    /// Errors: `InvalidStatement`.
    pub fn validate_new_index(&self, index: &Index) -> Result<()> {
        if !index.has_key_columns() {
            return self.validate_index(index);
        }
        let mut after = self.clone();
        after.add_index(index.clone());
        after.validate()
    }

    pub(crate) fn validate_index_keys(&self, index: &Index) -> Result<()> {
        let invalid =
            |fault: &str| Err(Error::new(Code::InvalidStatement, format!("index \"{}\" {fault}", index.name)));
        if index.definition.iter().flat_map(|definition| definition.columns()).any(|at| at >= self.columns.len()) {
            return invalid("names a column that does not exist");
        }
        match index.is_built() {
            true => self.validate_key("index", &index.columns),
            false if index.unique || self.global_unique(index).is_some() || !index.columns.is_empty() => {
                invalid("is not a B-tree, so it has no stored key and cannot be unique")
            }
            false => Ok(()),
        }
    }
}
