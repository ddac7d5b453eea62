//! The items of FROM and their aliases. While one is bound, the level has the items that LATERAL lets it see.

use super::locking::{ItemKind, LockItem};
use crate::errors::{at, invalid, malformed, refuse_present, unsupported};
use crate::privileges::add_columns;
use crate::relation::{JoinKind, Relation, Source};
use crate::scope::{Clause, FromItem, KeyedColumns, exposed_columns, folded, idents};
use crate::{Binder, TableDescription};
use model::{Code, Error, Result, sqlstate};
use sqlparser::ast::{self, Spanned, TableFactor};
use std::sync::Arc;

/// Gives the first of `names` those of an alias.
pub fn rename_columns<'n>(names: impl ExactSizeIterator<Item = &'n mut String>, alias: &ast::TableAlias) -> Result<()> {
    refuse_present([(alias.at.is_some(), "AT in an alias")])?;
    if alias.columns.len() > names.len() {
        let message = format!("{} has {} columns, but {} are named", alias.name, names.len(), alias.columns.len());
        return Err(at(alias.name.span)(invalid(sqlstate::INVALID_COLUMN_REFERENCE, message)));
    }
    names.zip(&alias.columns).for_each(|(name, column)| *name = folded(&column.name));
    Ok(())
}

pub fn check_no_types(alias: Option<&ast::TableAlias>) -> Result<()> {
    if alias.iter().flat_map(|alias| &alias.columns).any(|column| column.data_type.is_some()) {
        return Err(malformed("only the columns of a function that returns a record can be given types"));
    }
    Ok(())
}

/// Refuses two items of one name, of which one is among the first `count`.
pub fn check_distinct_names(items: &[FromItem], count: usize) -> Result<()> {
    let (earlier, later) = items.split_at(count);
    let mut names = later.iter().filter_map(|item| item.name.as_ref());
    names.find(|name| earlier.iter().any(|item| item.name.as_ref() == Some(name))).map_or(Ok(()), |name| {
        Err(invalid(sqlstate::DUPLICATE_ALIAS, format!("table name \"{name}\" specified more than once")))
    })
}

impl<'a> Binder<'a> {
    pub(crate) fn from(&mut self, list: &'a [ast::TableWithJoins]) -> Result<Relation> {
        self.level.clause = Clause::Plain("FROM");
        let Some((last, earlier)) = list.split_last() else { return Ok(Relation::OneRow) };
        if earlier.is_empty() {
            return self.joined(&last.relation, &last.joins);
        }
        let left = Box::new(self.nested(|binder| binder.from(earlier))?);
        let count = self.level.items.len();
        let right = Box::new(self.joined(&last.relation, &last.joins)?);
        check_distinct_names(&self.level.items, count)?;
        Ok(Relation::Join { kind: JoinKind::Inner, left, right, condition: None })
    }

    /// Binds an item, and adds its names to the level.
    pub(super) fn table_factor(&mut self, factor: &'a TableFactor) -> Result<Relation> {
        let mut kind = ItemKind::Other("a function");
        let ((relation, mut item), alias) = match factor {
            TableFactor::Table {
                name,
                alias,
                args,
                with_ordinality,
                with_hints,
                version: None,
                partitions,
                json_path: None,
                sample: None,
                index_hints,
            } if with_hints.is_empty() && partitions.is_empty() && index_hints.is_empty() => match args {
                Some(ast::TableFunctionArgs { args, settings: None }) => {
                    (self.table_function(name, args, *with_ordinality, alias.as_ref())?, alias)
                }
                None if !with_ordinality => {
                    check_no_types(alias.as_ref())?;
                    let rows;
                    (rows, kind) = self.named_table(name)?;
                    (rows, alias)
                }
                _ => return Err(unsupported("this clause after a table")),
            },
            TableFactor::Function { name, args, with_ordinality, alias, .. } => {
                (self.table_function(name, args, *with_ordinality, alias.as_ref())?, alias)
            }
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, .. } => {
                (self.unnest(array_exprs, *with_ordinality, alias.as_ref())?, alias)
            }
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                check_no_types(alias.as_ref())?;
                let mut query = match lateral {
                    true => self.typed_query(subquery)?,
                    false => self.seeing(&mut Vec::new(), |binder| binder.typed_query(subquery))?,
                };
                kind = ItemKind::Subquery(std::mem::take(&mut query.lockable));
                let fields = query.fields();
                (self.source(Source::Derived(Box::new(query)), fields, None)?, alias)
            }
            TableFactor::NestedJoin { table_with_joins: inner, alias } => {
                check_no_types(alias.as_ref())?;
                let count = self.level.items.len();
                let relation = self.joined(&inner.relation, &inner.joins)?;
                if alias.is_none() {
                    return Ok(relation);
                }
                kind = ItemKind::Other("a join");
                // The alias hides the names of the joined tables.
                let columns = exposed_columns(&self.level.items.split_off(count)).cloned().collect();
                ((relation, FromItem::new(None, columns)), alias)
            }
            _ => return Err(unsupported("this kind of item in FROM")),
        };
        if let Some(alias) = alias {
            item.name = Some(folded(&alias.name));
            rename_columns(item.columns.iter_mut().map(|column| &mut column.name), alias)?;
        }
        self.level.lockable.items.push(LockItem { name: item.name.clone(), kind, is_nullable: false });
        self.level.items.push(item);
        Ok(relation)
    }

    pub(crate) fn stored_table(&self, name: &ast::ObjectName) -> Result<Arc<TableDescription>> {
        let parts: Vec<String> = idents(name)?.into_iter().map(folded).collect();
        self.catalog.table(&parts).ok_or_else(|| {
            at(name.span())(Error::new(Code::NoSuchTable, format!("relation \"{}\" does not exist", parts.join("."))))
        })
    }

    fn named_table(&mut self, name: &ast::ObjectName) -> Result<((Relation, FromItem), ItemKind)> {
        let mut parts: Vec<String> = idents(name)?.into_iter().map(folded).collect();
        if let [only] = &parts[..]
            && let Some((source, fields)) = self.with_query_named(only).map_err(|error| at(name.span())(error))?
        {
            return Ok((self.source(source, fields, parts.pop())?, ItemKind::Other("a WITH query")));
        }
        let table = self.stored_table(name)?;
        let (relation, item) = self.source(Source::Table(table.clone()), table.columns.clone(), parts.pop())?;
        let all: Vec<_> = item.columns.iter().map(|column| column.id).collect();
        let table_use = self.add_table_use(&table, all.clone());
        add_columns(&mut self.table_uses[table_use].needs.select, []);
        if !table.primary_key.is_empty() {
            let key = table.primary_key.iter().map(|position| all[*position]).collect();
            self.level.keyed_tables.push(KeyedColumns { key, all });
        }
        Ok(((relation, item), ItemKind::Table(table_use)))
    }
}
