//! The items of FROM and their aliases. While one is bound, the level has the items that LATERAL lets it see.

use super::locking::{ItemKind, LockItem};
use crate::errors::{at, invalid, malformed, moved_to, refuse_present, unsupported};
use crate::expressions::{function_name, is_keyword};
use crate::privileges::add_columns;
use crate::relation::{JoinKind, Relation, Source};
use crate::scope::{Clause, FromItem, KeyedColumns, exposed_columns, folded, folded_parts};
use crate::{Binder, TableDescription};
use model::{Code, Error, Result, sqlstate};
use scalar::Base;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr, Spanned, TableFactor};
use std::sync::Arc;

/// An item of FROM, or the target of a write, that begins with a name.
pub enum NamedFactor<'a> {
    Table { name: ast::ObjectName, alias: Option<&'a ast::TableAlias> },
    Function { name: &'a ast::ObjectName, arguments: &'a [FunctionArg], has_ordinality: bool },
}

/// The name in `ONLY (name)`, which the parser takes for a call.
fn enclosed_name(arguments: &[FunctionArg]) -> Option<ast::ObjectName> {
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(only))] = arguments else { return None };
    match only {
        ast::Expr::Identifier(name) => Some(vec![name.clone()].into()),
        ast::Expr::CompoundIdentifier(parts) => Some(parts.clone().into()),
        _ => None,
    }
}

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

/// Refuses two items of one name, of which one is among the first `count`, unless they are tables of two schemas.
pub fn check_distinct_names(items: &[FromItem], count: usize) -> Result<()> {
    let (earlier, later) = items.split_at(count);
    let is_repeated = |item: &&FromItem| {
        let is_other_table =
            |it: &FromItem| it.stored_name.as_ref().zip(item.stored_name.as_ref()).is_some_and(|(a, b)| a != b);
        earlier.iter().any(|it| it.name == item.name && !is_other_table(it))
    };
    later.iter().filter(is_repeated).find_map(|item| item.name.as_ref()).map_or(Ok(()), |name| {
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

    /// None for another kind of item, and for one with a clause of another dialect.
    ///
    /// Tables do not inherit, so ONLY changes nothing. The front end removes it, except before a parenthesis and after
    /// a comma. The word is not reserved here, so it is a name where something has that name.
    pub(crate) fn named_factor<'f>(&self, factor: &'f TableFactor) -> Result<Option<NamedFactor<'f>>> {
        let TableFactor::Table {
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
        } = factor
        else {
            return Ok(None);
        };
        let (alias, is_only) = (alias.as_ref(), is_keyword(name, "only") && !with_ordinality);
        Ok(Some(match (args, alias) {
            _ if !(with_hints.is_empty() && partitions.is_empty() && index_hints.is_empty()) => return Ok(None),
            (Some(ast::TableFunctionArgs { args, settings: None }), _) => match enclosed_name(args) {
                Some(table) if is_only && self.catalog.routines(name)?.is_empty() => {
                    NamedFactor::Table { name: table, alias }
                }
                _ => NamedFactor::Function { name, arguments: args, has_ordinality: *with_ordinality },
            },
            (None, Some(ast::TableAlias { explicit: false, name: table, columns, at: None }))
                if is_only && columns.is_empty() && !self.is_relation("only")? =>
            {
                NamedFactor::Table { name: vec![table.clone()].into(), alias: None }
            }
            (None, _) if !with_ordinality => NamedFactor::Table { name: name.clone(), alias },
            _ => return Ok(None),
        }))
    }

    fn is_relation(&self, name: &str) -> Result<bool> {
        Ok(self.is_with_query(name) || self.stored_name(&[name.to_owned()])?.is_some())
    }

    /// Whether this is a function without arguments whose rows the catalog has as a relation of the same name.
    fn has_fixed_rows(&self, function: &ast::ObjectName) -> Result<bool> {
        let is_listed = matches!(function_name(function).as_deref(), Ok("pg_get_keywords" | "pg_show_all_settings"));
        Ok(is_listed && self.catalog.routines(function)?.is_empty())
    }

    /// Binds an item, and adds its names to the level.
    pub(super) fn table_factor(&mut self, factor: &'a TableFactor) -> Result<Relation> {
        let mut kind = ItemKind::Other("a function");
        let ((relation, mut item), alias) = match factor {
            TableFactor::Table { alias, .. } => match self.named_factor(factor)? {
                Some(NamedFactor::Function { name, arguments: [], has_ordinality: false })
                    if self.has_fixed_rows(name)? =>
                {
                    check_no_types(alias.as_ref())?;
                    let table = ast::ObjectName::from(vec!["pg_catalog".into(), ast::Ident::new(function_name(name)?)]);
                    (self.named_table(&table, alias.as_ref())?.0, alias.as_ref())
                }
                Some(NamedFactor::Function { name, arguments, has_ordinality }) => {
                    (self.table_function(name, arguments, has_ordinality, alias.as_ref())?, alias.as_ref())
                }
                Some(NamedFactor::Table { name, alias }) => {
                    check_no_types(alias)?;
                    let rows;
                    (rows, kind) = self.named_table(&name, alias)?;
                    (rows, alias)
                }
                None => return Err(unsupported("this clause after a table")),
            },
            TableFactor::Function { name, args, with_ordinality, alias, .. } => {
                (self.table_function(name, args, *with_ordinality, alias.as_ref())?, alias.as_ref())
            }
            TableFactor::UNNEST { alias, array_exprs, with_offset: false, with_ordinality, .. } => {
                (self.unnest(array_exprs, *with_ordinality, alias.as_ref())?, alias.as_ref())
            }
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                check_no_types(alias.as_ref())?;
                let mut query = match lateral {
                    true => self.typed_query(subquery)?,
                    false => self.seeing(&mut Vec::new(), |binder| binder.typed_query(subquery))?,
                };
                kind = ItemKind::Subquery(std::mem::take(&mut query.lockable));
                let fields = query.fields();
                (self.source(Source::Derived(Box::new(query)), fields, None)?, alias.as_ref())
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
                ((relation, FromItem::new(None, columns)), alias.as_ref())
            }
            _ => return Err(unsupported("this kind of item in FROM")),
        };
        let source = self.notes.as_deref().map(|notes| self.source_of_item(factor, &item, notes)).transpose()?;
        if let Some(alias) = alias {
            if let Some(table) = item.stored_name.as_ref().filter(|_| alias.name.value == postgres::COPIED_TABLE_ALIAS)
            {
                item.columns.retain(|column| !self.catalog.is_generated(table, &column.name));
            }
            if item.stored_name.is_some() {
                item.replaced_names = item.columns.iter().take(alias.columns.len()).map(|it| it.name.clone()).collect();
            }
            (item.name, item.stored_name) = (Some(folded(&alias.name)), None);
            rename_columns(item.columns.iter_mut().map(|column| &mut column.name), alias)?;
        }
        if let Some((notes, (kind, table))) = self.notes.as_mut().zip(source) {
            item.noted = Some(notes.add_item(factor, &item, kind, table));
        }
        self.level.lockable.items.push(LockItem { name: item.name.clone(), kind, is_nullable: false });
        self.level.items.push(item);
        Ok(relation)
    }

    pub(crate) fn stored_table(&self, name: &ast::ObjectName) -> Result<Arc<TableDescription>> {
        let parts = folded_parts(name)?;
        self.catalog.table(&parts).ok_or_else(|| {
            // The parser writes the table `s.t` as `public."s.t"`.
            let shown = parts.last().filter(|last| last.contains('.')).cloned().unwrap_or_else(|| parts.join("."));
            at(name.span())(Error::new(Code::NoSuchTable, format!("relation \"{shown}\" does not exist")))
        })
    }

    /// The catalog's name for a table or a view.
    pub(crate) fn stored_name(&self, parts: &[String]) -> Result<Option<String>> {
        let view = self.catalog.view(parts)?.map(|view| view.name.clone());
        Ok(view.or_else(|| self.catalog.table(parts).map(|table| table.name.clone())))
    }

    fn named_table(
        &mut self,
        name: &ast::ObjectName,
        alias: Option<&ast::TableAlias>,
    ) -> Result<((Relation, FromItem), ItemKind)> {
        let mut parts = folded_parts(name)?;
        if let [only] = &parts[..]
            && let Some(rows) = self.with_query_named(only, alias).map_err(|error| at(name.span())(error))?
        {
            return Ok((rows, ItemKind::Other("a WITH query")));
        }
        if let Some(view) = self.catalog.view(&parts)? {
            return self.view(&view, parts.pop()).map_err(|error| moved_to(name.span(), error));
        }
        let table = self.stored_table(name)?;
        let (rows, table_use) = self.stored_rows(Source::Table(table.clone()), &table, parts.pop())?;
        if !table.primary_key.is_empty() {
            let all = self.table_uses[table_use].columns.clone();
            let key = table.primary_key.iter().map(|position| all[*position]).collect();
            self.level.keyed_tables.push(KeyedColumns { key, all });
        }
        Ok((rows, ItemKind::Table(table_use)))
    }

    /// Gives the rows of a table or a view their columns. Also returns the position in `table_uses`.
    pub(super) fn stored_rows(
        &mut self,
        source: Source,
        table: &Arc<TableDescription>,
        name: Option<String>,
    ) -> Result<((Relation, FromItem), usize)> {
        let is_table = matches!(source, Source::Table(_));
        let (relation, mut item) = self.source(source, table.columns.clone(), name)?;
        let table_use = self.add_table_use(table, item.columns.iter().map(|column| column.id).collect());
        add_columns(&mut self.table_uses[table_use].needs.select, []);
        // Only the tables of `pg_catalog` have a column of this name and type.
        if is_table && table.columns.last().is_some_and(|it| it.name == "tableoid" && it.ty.base() == Base::OID) {
            item.system_columns.extend(item.columns.pop());
        }
        Ok(((relation, FromItem { stored_name: Some(table.name.clone()), ..item }), table_use))
    }
}
