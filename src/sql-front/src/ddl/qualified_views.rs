//! Finds and renames the uses of a table's column in the query of a view that is `sql_syntax::qualified`.

use crate::expand::views::walk_tables;
use model::Result;
use sql_syntax::extension_calls::function_name_in_public_schema;
use sql_syntax::fold_case;
use sql_syntax::parts::quoted;
use sql_syntax::walk::{self, RewritingVisitor};
use sqlparser::ast::{
    AccessExpr, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArguments, GroupByExpr, Ident, ObjectName, Query,
    Select, SelectItem, TableFactor, TableFunctionArgs,
};
use std::collections::BTreeSet;

/// The functions in FROM that views often have beside a whole row.
const WITH_FIXED_COLUMNS: [&str; 5] =
    ["generate_series", "json_each", "json_each_text", "jsonb_each", "jsonb_each_text"];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ColumnUse {
    /// At most as a part of a whole row, which follows every change of its table.
    None,
    Named,
    /// It may be selected as a field of a row.
    Hidden,
}

/// The parts of a query that concern a column of a table.
#[derive(Default)]
pub(super) struct Findings {
    pub is_named: bool,
    /// Whether it reads a whole row of the table.
    pub reads_row: bool,
    /// Whether a field of any row has the column's name.
    pub reads_field: bool,
    /// Whether a function in FROM may return the fields of a row, which its alias names by their positions.
    pub counts_fields: bool,
    pub has_group_by: bool,
}

/// A column of a table, with the name that it is going to have.
pub(super) struct ChangedColumn<'a> {
    pub table: &'a str,
    pub name: &'a str,
    pub new_name: &'a str,
    /// The names of those functions in the query that return a row of the table.
    pub functions: &'a [String],
}

/// Tells how a query uses a column, and writes the new name wherever it is named.
pub(super) fn follow_column(query: &mut Query, column: ChangedColumn<'_>) -> Result<Findings> {
    let ChangedColumn { table, name, new_name, functions } = column;
    let mut finder = Finder { column: name, to: new_name, functions, ..Finder::default() };
    walk_tables(query, |factor, name| {
        if let (TableFactor::Table { alias, .. }, true) = (factor, name == table) {
            finder.aliases.insert(alias.as_ref().map_or(name, |alias| fold_case(&alias.name).text));
        }
        Ok(())
    })?;
    walk::change(query, &mut FunctionAliases(&mut finder))?;
    walk::change(query, &mut finder).map(|()| finder.found)
}

/// Renames the column in the alias of a function that returns the table's rows. The old name would clash with a column
/// that gets it later.
struct FunctionAliases<'f, 'a>(&'f mut Finder<'a>);

impl RewritingVisitor for FunctionAliases<'_, '_> {
    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        let Self(finder) = self;
        if let TableFactor::Table { name, args: Some(_), alias: Some(alias), .. }
        | TableFactor::Function { name, alias: Some(alias), .. } = factor
            && finder.is_row_function(name)
            && (finder.to == finder.column || alias.columns.iter().all(|it| it.name.value != finder.to))
            && let Some(own) = alias.columns.iter_mut().find(|it| it.name.value == finder.column)
        {
            own.name = quoted(finder.to);
            finder.aliases.insert(alias.name.value.clone());
        }
        Ok(())
    }
}

#[derive(Default)]
struct Finder<'a> {
    column: &'a str,
    to: &'a str,
    functions: &'a [String],
    /// The names of the table in the query.
    aliases: BTreeSet<String>,
    found: Findings,
}

impl Finder<'_> {
    /// Returns the last part of the name at the start of an expression, if that is the column.
    fn column_in<'e>(&self, expr: &'e mut Expr) -> Option<&'e mut Ident> {
        let (table, column) = match expr {
            Expr::CompoundIdentifier(parts) => match &mut parts[..] {
                [table, column] => (table, column),
                _ => return None,
            },
            // The parser takes the column in `t.a[1]` for a field.
            Expr::CompoundFieldAccess { root, access_chain } => match (&mut **root, access_chain.first_mut()?) {
                (Expr::Identifier(table), AccessExpr::Dot(Expr::Identifier(column))) => (table, column),
                _ => return None,
            },
            _ => return None,
        };
        (self.aliases.contains(&table.value) && column.value == self.column).then_some(column)
    }

    /// Whether an expression is a call that returns a row of the table.
    fn returns_row(&self, expr: &Expr) -> bool {
        match expr {
            Expr::Nested(inner) => self.returns_row(inner),
            Expr::Function(call) => self.is_row_function(&call.name),
            _ => false,
        }
    }

    fn is_row_function(&self, name: &ObjectName) -> bool {
        function_name_in_public_schema(name).is_some_and(|(name, _)| self.functions.contains(&name))
    }

    fn look_for_row(&mut self, arguments: &[FunctionArg]) {
        for FunctionArg::Unnamed(arg) | FunctionArg::Named { arg, .. } | FunctionArg::ExprNamed { arg, .. } in arguments
        {
            self.found.reads_row |= matches!(arg, FunctionArgExpr::QualifiedWildcard(name) if self.is_alias(name));
        }
    }

    fn is_alias(&self, name: &ObjectName) -> bool {
        name.0.last().and_then(|it| it.as_ident()).is_some_and(|it| self.aliases.contains(&fold_case(it).text))
    }
}

impl RewritingVisitor for Finder<'_> {
    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        self.found.has_group_by |= matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if !keys.is_empty());
        // An output keeps its name.
        for item in &mut select.projection {
            if let SelectItem::UnnamedExpr(expr) = item
                && self.column_in(expr).is_some()
            {
                *item = SelectItem::ExprWithAlias { expr: expr.clone(), alias: quoted(self.column) };
            }
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        match factor {
            TableFactor::Table { name, args: Some(TableFunctionArgs { args, .. }), .. }
            | TableFactor::Function { name, args, .. } => {
                let function = function_name_in_public_schema(name);
                self.found.counts_fields |=
                    function.is_none_or(|(name, _)| !WITH_FIXED_COLUMNS.contains(&name.as_str()));
                self.look_for_row(args);
            }
            TableFactor::UNNEST { .. } => self.found.counts_fields = true,
            _ => {}
        }
        Ok(())
    }

    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        if let Some(column) = self.column_in(expr) {
            (*column, self.found.is_named) = (quoted(self.to), true);
        }
        match expr {
            Expr::QualifiedWildcard(name, _) => self.found.reads_row |= self.is_alias(name),
            Expr::Function(Function { args: FunctionArguments::List(list), .. }) => self.look_for_row(&list.args),
            Expr::CompoundFieldAccess { root, access_chain } => {
                let is_of_call = self.returns_row(root);
                if let Some(AccessExpr::Dot(Expr::Identifier(field))) = access_chain.first_mut()
                    && is_of_call
                    && fold_case(field).text == self.column
                {
                    (*field, self.found.is_named) = (quoted(self.to), true);
                }
                let is_first_known = is_of_call || matches!(**root, Expr::Identifier(_));
                let mut fields = access_chain.iter().skip(usize::from(is_first_known));
                self.found.reads_field |= fields
                    .any(|it| matches!(it, AccessExpr::Dot(Expr::Identifier(it)) if fold_case(it).text == self.column));
            }
            _ => {}
        }
        Ok(())
    }
}
