//! The items of FROM in a query that is being qualified: the names that they get, and the spelling of their columns.

use crate::errors::unsupported;
use model::Result;
use sql_syntax::call::builtin_call;
use sql_syntax::parts::{alias, column, quoted};
use sqlparser::ast::{CastKind, DataType, Expr, ObjectName, TableAlias, TableAliasColumnDef};
use std::collections::{BTreeMap, BTreeSet};

/// Leaves room for a suffix within the limit on names.
const STEM_BYTES_MAX: usize = 54;

/// The source of a column's value.
#[derive(Clone)]
pub enum Origin {
    Column {
        item: usize,
        position: usize,
    },
    /// A column of USING that has another type than its side.
    Cast(Box<Origin>, DataType),
    /// A column of USING in a FULL JOIN.
    Coalesce(Box<[Origin; 2]>),
}

pub enum ItemKind {
    /// A table or a view, with the names that its columns have in the catalog.
    Stored(Vec<String>),
    /// A subquery or a WITH query.
    Query,
    Function,
    /// A join with an alias, and the origins of its columns within it.
    Join(Vec<Origin>),
}

pub struct Item {
    pub kind: ItemKind,
    pub name: Option<String>,
    /// The relation or WITH query that it reads, without ONLY.
    pub table: Option<ObjectName>,
    /// With the aliases applied, and followed by the system columns.
    pub columns: Vec<String>,
    /// Then the names of its columns are a part of a value, and must stay.
    pub is_read_whole: bool,
}

/// Hands out names, each once. A name that is taken gets a suffix, as in PostgreSQL's `pg_get_viewdef`.
pub struct DistinctNames {
    /// Those that must not be the result of adding a suffix.
    wanted: BTreeSet<String>,
    /// With the last suffix that was tried for each.
    taken: BTreeMap<String, usize>,
}

impl DistinctNames {
    fn new(wanted: impl IntoIterator<Item = String>) -> Self {
        Self { wanted: wanted.into_iter().collect(), taken: BTreeMap::new() }
    }

    pub fn of(names: &[String]) -> Vec<String> {
        let mut distinct = Self::new(names.iter().cloned());
        names.iter().map(|name| distinct.take(name)).collect()
    }

    pub fn take(&mut self, name: &str) -> String {
        let mut candidate = name.to_owned();
        while self.taken.contains_key(&candidate) || candidate != name && self.wanted.contains(&candidate) {
            let suffix = self.taken.entry(name.to_owned()).or_default();
            *suffix += 1;
            let stem = name.char_indices().take_while(|(at, _)| *at < STEM_BYTES_MAX).map(|(_, letter)| letter);
            candidate = format!("{}_{suffix}", String::from_iter(stem));
        }
        self.taken.insert(candidate.clone(), 0);
        candidate
    }
}

pub fn column_aliases(names: &[String]) -> Vec<TableAliasColumnDef> {
    names.iter().map(|name| TableAliasColumnDef { name: quoted(name), data_type: None }).collect()
}

#[derive(Default)]
pub struct Items {
    pub list: Vec<Item>,
    /// For each item, its name and those of its columns in the stored query.
    stored: Vec<(String, Vec<String>)>,
}

impl Items {
    /// Must precede the other methods.
    pub fn give_distinct_names(&mut self) -> DistinctNames {
        let mut names = DistinctNames::new(self.list.iter().filter_map(|item| item.name.clone()));
        for item in &self.list {
            model::budget::checkpoint();
            let columns = match &item.kind {
                ItemKind::Stored(own) => own.clone(),
                _ if item.is_read_whole => item.columns.clone(),
                _ => DistinctNames::of(&item.columns),
            };
            self.stored.push((names.take(item.name.as_deref().unwrap_or("query")), columns));
        }
        names
    }

    pub fn name(&self, item: usize) -> &str {
        &self.stored[item].0
    }

    /// Finds a column by the stored name of its item, and the name that it has in the written query.
    pub fn find(&self, item: &str, column: &str) -> Option<Origin> {
        let item = self.stored.iter().position(|(name, _)| name == item)?;
        let position = self.list[item].columns.iter().position(|name| name == column)?;
        Some(Origin::Column { item, position })
    }

    /// Errors: `Unsupported` for a column that has no name of its own.
    pub fn spell(&self, origin: &Origin) -> Result<Expr> {
        model::budget::checkpoint();
        Ok(match origin {
            Origin::Column { item, position } => {
                let (Item { kind, is_read_whole, .. }, (name, columns)) = (&self.list[*item], &self.stored[*item]);
                match kind {
                    ItemKind::Join(inner) if !is_read_whole => self.spell(&inner[*position])?,
                    _ if *is_read_whole && columns.iter().filter(|it| **it == columns[*position]).count() > 1 => {
                        let form = "in a view, both `*` and the whole row of a query with two columns of one name";
                        return Err(unsupported(form).with_hint("give the columns different names"));
                    }
                    _ => column(name, &columns[*position]),
                }
            }
            Origin::Cast(value, data_type) => {
                let (expr, data_type) = (Box::new(self.spell(value)?), data_type.clone());
                Expr::Cast { kind: CastKind::Cast, expr, data_type, array: false, format: None }
            }
            Origin::Coalesce(sides) => builtin_call("COALESCE", [self.spell(&sides[0])?, self.spell(&sides[1])?]),
        })
    }

    /// Returns the alias that an item gets in place of the written one.
    pub fn alias(&self, position: usize, written: Option<TableAlias>) -> Option<TableAlias> {
        let (item, (name, names)) = (&self.list[position], &self.stored[position]);
        let has_alias = written.is_some();
        let mut columns = written.map(|alias| alias.columns).unwrap_or_default();
        match item.kind {
            ItemKind::Join(_) => return None,
            ItemKind::Stored(_) if !has_alias && item.name.as_ref() == Some(name) => return None,
            ItemKind::Stored(_) => columns.clear(),
            _ if columns.iter().any(|column| column.data_type.is_some()) => {}
            // A function may take the names of its columns from its alias, or from a table that can change them.
            ItemKind::Function => columns = column_aliases(names),
            ItemKind::Query if *names != item.columns => columns = column_aliases(names),
            _ => {}
        }
        Some(TableAlias { columns, ..alias(name) })
    }
}
