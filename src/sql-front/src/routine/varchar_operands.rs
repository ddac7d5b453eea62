//! Tells, before a statement is bound, which operands cannot be a VARCHAR.
//!
//! A comparison with a CHAR ignores the trailing spaces of a VARCHAR, so a CHAR variable needs its type there. Beside
//! any other operand its literal gives the same result, and lets a statement on keys be recognised.

use crate::names::Relation;
use crate::program::variable_of_placeholder;
use crate::statement::Statement;
use crate::statement::traversal::walk_whole_statement;
use model::types::TypeSpelling;
use model::{ColumnType, Result};
use sql_cluster::Schema;
use sql_syntax::fold_case;
use sql_syntax::types::{column_type, spelling};
use sql_syntax::walk::RewritingVisitor;
use sqlparser::ast::{Expr, Ident, Query, Select, SelectItem, TableAlias, TableFactor};
use std::collections::BTreeMap;

pub(super) struct VarcharOperands<'a> {
    schema: &'a dyn Schema,
    variables: &'a [ColumnType],
    /// For each name of a column in the statement, whether it may be a VARCHAR in any place.
    columns: BTreeMap<String, bool>,
}

fn is_varchar(ty: ColumnType, spelling: Option<TypeSpelling>) -> bool {
    matches!(ty, ColumnType::Varchar { .. }) || spelling == Some(TypeSpelling::Varchar)
}

impl<'a> VarcharOperands<'a> {
    /// The statement is not changed.
    pub fn of(statement: &mut Statement, variables: &'a [ColumnType], schema: &'a dyn Schema) -> Result<Self> {
        let mut operands = Self { schema, variables, columns: BTreeMap::new() };
        operands.add_targets(statement);
        walk_whole_statement(statement, &mut operands).map(|()| operands)
    }

    pub fn may_include(&self, operand: &Expr) -> bool {
        let may_be_column = |name: &Ident| self.columns.get(&fold_case(name).text).is_none_or(|it| *it);
        match operand {
            Expr::Nested(inner) => self.may_include(inner),
            Expr::Identifier(name) => may_be_column(name),
            Expr::CompoundIdentifier(parts) => parts.last().is_none_or(may_be_column),
            Expr::Value(_) => variable_of_placeholder(operand)
                .and_then(|at| self.variables.get(at))
                .is_some_and(|ty| is_varchar(*ty, None)),
            Expr::Cast { data_type, .. } => {
                column_type(data_type).ok().is_none_or(|ty| is_varchar(ty, spelling(data_type)))
            }
            Expr::BinaryOp { .. } | Expr::UnaryOp { .. } => false,
            _ => true,
        }
    }

    fn add_targets(&mut self, statement: &Statement) {
        match statement {
            Statement::Insert(insert) => self.add_relation(&insert.table.text),
            Statement::Update(update) => self.add_relation(&update.table.text),
            Statement::Delete(delete) => self.add_relation(&delete.table.text),
            Statement::Compound(compound) => compound.parts.iter().for_each(|part| self.add_targets(&part.statement)),
            _ => {}
        }
    }

    fn add_relation(&mut self, name: &str) {
        for column in self.schema.table(name).iter().flat_map(|table| &table.columns) {
            *self.columns.entry(column.name.clone()).or_default() |= is_varchar(column.ty, column.spelling);
        }
        for (_, column) in self.schema.view(name).iter().flat_map(|view| &view.columns) {
            self.columns.insert(column.clone(), true);
        }
    }

    fn add_aliases(&mut self, alias: &TableAlias) {
        self.columns.extend(alias.columns.iter().map(|column| (fold_case(&column.name).text, true)));
    }
}

impl RewritingVisitor for VarcharOperands<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        query.with.iter().flat_map(|with| &with.cte_tables).for_each(|cte| self.add_aliases(&cte.alias));
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { alias, .. } = item {
                self.columns.insert(fold_case(alias).text, true);
            }
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let alias = match factor {
            TableFactor::Table { name, alias, .. } => {
                if let Ok(Relation::Unqualified(name) | Relation::Public(name)) = Relation::named(name) {
                    self.add_relation(&name.text);
                }
                alias
            }
            TableFactor::Derived { alias, .. }
            | TableFactor::Function { alias, .. }
            | TableFactor::NestedJoin { alias, .. }
            | TableFactor::UNNEST { alias, .. } => alias,
            _ => return Ok(()),
        };
        alias.iter().for_each(|alias| self.add_aliases(alias));
        Ok(())
    }
}
