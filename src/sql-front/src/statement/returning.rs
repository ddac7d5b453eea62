//! The columns that RETURNING reads besides those of the changed table: those of FROM and USING, and `xmax` in an
//! INSERT, by which clients tell updated rows from inserted ones.

use crate::statement::Statement;
use model::{Result, Table, Value};
use sql_syntax::parts::{self, quoted};
use sql_syntax::walk::{self, ReadingVisitor};
use sql_syntax::{fold_case, literal};
use sqlparser::ast::{AccessExpr, Expr, ObjectName, Query, SelectItem, SelectItemQualifiedWildcardKind, SetExpr};
use std::collections::BTreeSet;

const XMAX: &str = "xmax";
/// The relation of the columns that are written without a table.
const UNQUALIFIED: &str = "__unqualified";

/// A column of RETURNING that the changed table does not have.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ExtraColumn {
    relation: Option<String>,
    pub name: String,
}

impl ExtraColumn {
    /// Finds such columns outside the subqueries of a list, for a table that the statement calls `qualifier`.
    /// Without the table's definition, only names that are written with another table count.
    pub fn find_all(items: &[SelectItem], table: Option<&Table>, qualifier: &str) -> Vec<Self> {
        let mut finder = Finder { table, qualifier, depth: 0, parts_left: 0, found: BTreeSet::new() };
        // The visitor never fails.
        items.iter().try_for_each(|item| walk::read(item, &mut finder)).unwrap_or_default();
        // A bare name finds the column that is also written with its table.
        let has_table = |name: &str| finder.found.iter().any(|it| it.relation.is_some() && it.name == name);
        finder.found.iter().filter(|it| it.relation.is_some() || !has_table(&it.name)).cloned().collect()
    }

    pub fn is_xmax(&self) -> bool {
        self.relation.is_none() && self.name == XMAX
    }

    /// The column as the statement's own query reads it.
    pub fn to_expr(&self) -> Expr {
        match &self.relation {
            Some(relation) => parts::column(relation, &self.name),
            None => Expr::Identifier(quoted(&self.name)),
        }
    }

    pub fn relation_name(&self) -> &str {
        self.relation.as_deref().unwrap_or(UNQUALIFIED)
    }
}

struct Finder<'a> {
    table: Option<&'a Table>,
    qualifier: &'a str,
    /// The number of enclosing subqueries.
    depth: usize,
    /// The number of identifiers to come that belong to the last column.
    parts_left: usize,
    found: BTreeSet<ExtraColumn>,
}

impl ReadingVisitor for Finder<'_> {
    fn enter_query(&mut self, _: &Query) -> Result<()> {
        self.depth += 1;
        Ok(())
    }

    fn leave_query(&mut self, _: &Query) -> Result<()> {
        self.depth -= 1;
        Ok(())
    }

    fn enter_expr(&mut self, expr: &Expr) -> Result<()> {
        let (relation, name) = match expr {
            Expr::Identifier(_) if self.parts_left > 0 => {
                self.parts_left -= 1;
                return Ok(());
            }
            // The parser reads `t.c[1]` as a field of `t`.
            Expr::CompoundFieldAccess { root, access_chain } => match (&**root, access_chain.first()) {
                (Expr::Identifier(relation), Some(AccessExpr::Dot(Expr::Identifier(name)))) => {
                    self.parts_left = 2;
                    (Some(fold_case(relation).text), fold_case(name).text)
                }
                _ => return Ok(()),
            },
            Expr::Identifier(name) => (None, fold_case(name).text),
            Expr::CompoundIdentifier(names) => match &names[..] {
                [relation, name] => (Some(fold_case(relation).text), fold_case(name).text),
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        let first = relation.as_deref().unwrap_or(&name);
        let is_own = relation.is_none() && self.table.is_none_or(|table| table.column_position(&name).is_some());
        if self.depth == 0 && first != self.qualifier && !is_own {
            self.found.insert(ExtraColumn { relation, name });
        }
        Ok(())
    }
}

/// Adds the sources of the extra columns to `SELECT list FROM table`, the query that has the types of RETURNING.
pub(crate) fn with_extra_sources(
    mut query: Query,
    statement: &Statement,
    table: Option<&Table>,
    qualifier: &str,
) -> Query {
    let SetExpr::Select(select) = &mut *query.body else { return query };
    let extra = ExtraColumn::find_all(&select.projection, table, qualifier);
    let (with, others) = match statement {
        Statement::Update(update) if !extra.is_empty() => (update.with.clone(), update.from.clone()),
        Statement::Delete(delete) if !extra.is_empty() => (delete.with.clone(), delete.using.clone()),
        Statement::Insert(_) if extra.iter().any(ExtraColumn::is_xmax) => {
            let expr = literal::expression_not_ordinal(&Value::Integer(0));
            let row = parts::select(vec![SelectItem::ExprWithAlias { expr, alias: quoted(XMAX) }], Vec::new(), None);
            (None, vec![parts::without_joins(parts::derived_table(row, parts::alias(UNQUALIFIED)))])
        }
        _ => return query,
    };
    // `*` still means the columns of the changed table.
    for item in &mut select.projection {
        if let SelectItem::Wildcard(options) = item {
            let own = SelectItemQualifiedWildcardKind::ObjectName(ObjectName::from(vec![quoted(qualifier)]));
            *item = SelectItem::QualifiedWildcard(own, options.clone());
        }
    }
    select.from.extend(others);
    Query { with, ..query }
}
