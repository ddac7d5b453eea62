//! The table that a write changes: the catalog's rules for it, its rows as expressions see them, and its columns.

use crate::coercion::can_coerce;
use crate::errors::{at, invalid, malformed, mismatch, unsupported};
use crate::privileges::TablePrivileges;
use crate::queries::NamedFactor;
use crate::scope::{FromItem, folded, folded_parts, idents, no_such_column};
use crate::{Binder, Domain, TableDescription};
use model::{Error, Result, sqlstate};
use scalar::table::CastContext;
use scalar::{ColumnId, Expr, Type};
use sqlparser::ast::{self, Ident, Spanned, TableFactor};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The parts of a table's definition that only writes need.
#[derive(Clone, Debug, Default)]
pub struct WriteRules {
    /// By the position of the column.
    pub generated: BTreeMap<usize, Generation>,
    /// By the position of the column. For an array of a domain it is that of the elements.
    pub domains: BTreeMap<usize, Arc<Domain>>,
    /// With the primary key.
    pub unique_keys: Vec<UniqueKey>,
    /// The names of its CHECKs and foreign keys.
    pub other_constraints: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Generation {
    IdentityByDefault,
    IdentityAlways,
    /// GENERATED ALWAYS AS (...) STORED.
    Expression,
}

/// A unique index. Its expressions are as `Binder::bind_expression` returns them.
#[derive(Clone, Debug)]
pub struct UniqueKey {
    pub name: String,
    /// False if CREATE UNIQUE INDEX has made it. Then ON CONSTRAINT cannot name it.
    pub is_constraint: bool,
    pub parts: Vec<Expr>,
    pub predicate: Option<Expr>,
}

pub(super) struct Target {
    pub table: Arc<TableDescription>,
    pub rules: WriteRules,
    /// Its alias, if it has one.
    pub name: String,
    has_alias: bool,
    /// The position in `Binder::table_uses` that has the privileges to write.
    table_use: usize,
}

impl Target {
    /// Finds a column of SET or of the list after INSERT.
    pub fn position(&self, name: &ast::ObjectName) -> Result<usize> {
        let parts = idents(name)?;
        let (first, fields) = parts.split_first().ok_or_else(|| malformed("the column has no name"))?;
        let (wanted, known) = (folded(first), self.table.columns.iter().map(|column| column.name.as_str()));
        let found = match known.clone().position(|name| name == wanted) {
            Some(position) if fields.is_empty() => Ok(position),
            Some(_) => Err(mismatch(format!("column \"{wanted}\" has no fields to assign to"))),
            None if !fields.is_empty() && wanted == self.name => {
                Err(no_such_column(&wanted, known).with_hint("leave out the name of the table"))
            }
            None => Err(no_such_column(&wanted, known)),
        };
        found.map_err(at(first.span))
    }

    pub fn domain(&self, position: usize) -> Option<&Domain> {
        self.rules.domains.get(&position).map(|domain| &**domain)
    }

    pub fn generated_error(&self, position: usize) -> Error {
        let name = &self.table.columns[position].name;
        invalid(sqlstate::GENERATED_ALWAYS, format!("column \"{name}\" is GENERATED ALWAYS, and takes only DEFAULT"))
    }
}

impl Binder<'_> {
    /// A WITH query of the same name does not hide the table.
    pub(super) fn target(&mut self, name: &ast::ObjectName, alias: Option<&Ident>) -> Result<Target> {
        if let Some(view) = self.catalog.view(&folded_parts(name)?)? {
            let error = unsupported(format_args!("a write to the view \"{}\"", view.name));
            return Err(at(name.span())(error.with_sqlstate(sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE)));
        }
        let table = self.stored_table(name)?;
        let refusal = || at(name.span())(unsupported(format_args!("a write to \"{}\"", table.name)));
        let rules = self.catalog.write_rules(&table).ok_or_else(refusal)?;
        let name = alias.or(idents(name)?.pop()).map_or_else(|| table.name.clone(), folded);
        Ok(Target { table_use: self.add_table_use(&table, Vec::new()), table, rules, name, has_alias: alias.is_some() })
    }

    /// The parser reads the target of UPDATE, DELETE and MERGE as any item of FROM.
    pub(super) fn target_of_factor(&mut self, factor: &TableFactor) -> Result<Target> {
        match self.named_factor(factor)? {
            Some(NamedFactor::Table { name, alias })
                if alias.is_none_or(|it| it.columns.is_empty() && it.at.is_none()) =>
            {
                self.target(&name, alias.map(|alias| &alias.name))
            }
            _ => Err(not_a_table()),
        }
    }

    /// Gives a row of the table new columns. Expressions find them by the target's name once the level has the item.
    pub(super) fn target_row(&mut self, target: &Target) -> Result<(FromItem, Vec<ColumnId>)> {
        let columns = self.new_columns(target.table.columns.iter().cloned())?;
        let ids: Vec<ColumnId> = columns.iter().map(|column| column.id).collect();
        self.add_table_use(&target.table, ids.clone());
        let stored_name = (!target.has_alias).then(|| target.table.name.clone());
        Ok((FromItem { stored_name, ..FromItem::new(Some(target.name.clone()), columns) }, ids))
    }

    pub(super) fn needs(&mut self, target: &Target) -> &mut TablePrivileges {
        &mut self.table_uses[target.table_use].needs
    }

    /// Casts a value to `ty`, which is the type of a column or of a part of it.
    pub(super) fn assigned(&mut self, value: Expr, ty: &Type, column: &str) -> Result<Expr> {
        if !can_coerce(&value.ty, ty, CastContext::Assignment) {
            let message = format!("column \"{column}\" takes type {ty}, but the value is of type {}", value.ty);
            return Err(mismatch(message).with_hint("add an explicit cast"));
        }
        self.coerce(value, ty, CastContext::Assignment)
    }
}

pub(super) fn not_a_table() -> Error {
    malformed("the target of a write must be one table, with at most an alias")
}
