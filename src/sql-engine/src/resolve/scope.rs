//! Scopes: the tables and columns that are visible at a point in a query, and name lookup in them.

use model::error::closest_name;
use model::{Code, Error, Result, Table, sqlstate};
use sql_syntax::parts::column;
use sqlparser::ast::{Expr, Ident, OrderByExpr};
use std::sync::Arc;

/// A column's name for users, and the expression that the planner gets for it.
#[derive(Clone, Debug)]
pub struct Column {
    pub name: String,
    pub expr: Expr,
}

/// A table or a subquery in FROM.
#[derive(Debug)]
pub struct Relation {
    /// The relation's name; None if the query gives it none.
    pub name: Option<String>,
    /// The planner's name of the relation, which is unique among the visible tables.
    pub planned: String,
    pub columns: Vec<Column>,
    /// The columns that can be named, but that `*` leaves out.
    pub hidden: Vec<Column>,
    /// The stored table, whose primary key determines its other columns.
    pub table: Option<Arc<Table>>,
    /// The order of its rows, if it has one.
    pub sorts: Vec<OrderByExpr>,
    /// Whether `count(relation.*)` is used, which needs a marker column.
    pub is_counted: bool,
    /// Whether it is a call of a function.
    pub is_function: bool,
}

impl Relation {
    /// `columns` are pairs of the user's name and the planner's.
    pub fn new(name: Option<String>, planned: String, columns: impl IntoIterator<Item = (String, String)>) -> Self {
        let columns =
            columns.into_iter().map(|(name, inner)| Column { name, expr: column(&planned, &inner) }).collect();
        Self {
            name,
            planned,
            columns,
            hidden: Vec::new(),
            table: None,
            sorts: Vec::new(),
            is_counted: false,
            is_function: false,
        }
    }
}

/// The relations and columns of one side of a join, or of a whole FROM.
#[derive(Debug, Default)]
pub struct Scope {
    pub relations: Vec<Relation>,
    /// The columns that `*` expands to, and that can be named without a table.
    pub columns: Vec<Column>,
}

impl Scope {
    pub fn of(relation: Relation) -> Self {
        Self { columns: relation.columns.clone(), relations: vec![relation] }
    }

    /// Marks its relations as calls of functions.
    pub fn mark_as_function_calls(mut self) -> Self {
        self.relations.iter_mut().for_each(|relation| relation.is_function = true);
        self
    }

    /// Combines two scopes.
    ///
    /// Errors: `InvalidStatement` if two tables have the same name.
    pub fn merge(mut self, other: Scope) -> Result<Self> {
        self.columns.extend(other.columns);
        for relation in other.relations {
            if relation.name.is_some() && self.relations.iter().any(|known| known.name == relation.name) {
                let name = relation.name.unwrap_or_default();
                let message = format!("two tables in FROM are named \"{name}\"");
                return Err(Error::new(Code::InvalidStatement, message).with_hint("give one of them an alias"));
            }
            self.relations.push(relation);
        }
        Ok(self)
    }

    /// Returns the column with this name, if any.
    ///
    /// Errors: `InvalidStatement` for an ambiguous name.
    pub fn unique_column(&self, name: &str) -> Result<Option<&Column>> {
        find_unique(self.columns.iter(), name)
    }
}

/// The names that one query level adds to those of the enclosing queries.
#[derive(Debug, Default)]
pub struct QueryLevel {
    /// The scope of its FROM; inside LATERAL, the earlier items of that FROM.
    pub scopes: Vec<Scope>,
    /// The query's result columns, which some clauses may reference if no table has a column of that name.
    pub outputs: Vec<Column>,
    pub outputs_visible: bool,
    /// The positions of the query's result columns that are GROUP BY keys.
    pub keys: Vec<usize>,
}

impl QueryLevel {
    pub fn of(scope: Scope) -> Self {
        Self { scopes: vec![scope], ..Self::default() }
    }

    pub fn relations(&self) -> impl Iterator<Item = &Relation> {
        self.scopes.iter().flat_map(|scope| &scope.relations)
    }

    /// Looks up an unqualified column name in this level.
    ///
    /// Errors: `InvalidStatement` for an ambiguous name.
    pub fn column(&self, name: &str) -> Result<Option<&Column>> {
        let hidden = self.relations().flat_map(|relation| &relation.hidden);
        match find_unique(self.scopes.iter().flat_map(|scope| &scope.columns), name)? {
            None => find_unique(hidden, name),
            found => Ok(found),
        }
    }

    /// Returns a column of the table named `table`; None if there is no such table.
    ///
    /// Errors: `NoSuchColumn`; `InvalidStatement` for an ambiguous name.
    pub fn column_of(&self, table: &str, name: &str) -> Result<Option<&Column>> {
        let Some(relation) = self.relation(table)? else { return Ok(None) };
        match find_unique(relation.columns.iter().chain(&relation.hidden), name)? {
            Some(column) => Ok(Some(column)),
            None => {
                let message = format!("column \"{name}\" does not exist in \"{table}\"");
                let error = Error::new(Code::NoSuchColumn, message);
                Err(with_name_hint(error, name, relation.columns.iter().map(|column| column.name.as_str())))
            }
        }
    }

    /// Looks up a table of this level by its name.
    ///
    /// Errors: `InvalidStatement` if two visible tables have this name.
    pub fn relation(&self, name: &str) -> Result<Option<&Relation>> {
        let mut found = self.relations().filter(|relation| relation.name.as_deref() == Some(name));
        match (found.next(), found.next()) {
            (Some(_), Some(_)) => {
                let message = format!("table name \"{name}\" is ambiguous");
                Err(Error::new(Code::InvalidStatement, message)
                    .with_sqlstate(sqlstate::DUPLICATE_ALIAS)
                    .with_hint("give them aliases"))
            }
            (found, _) => Ok(found),
        }
    }

    /// Whether the planner would mistake the name of an outer table for a column of this level.
    pub fn has_column_named(&self, table: &str) -> bool {
        let planned = |column: &Column| match &column.expr {
            Expr::CompoundIdentifier(parts) => parts.last().is_some_and(|part| part.value == table),
            _ => false,
        };
        self.relations().any(|relation| relation.columns.iter().any(planned))
            || self.outputs.iter().any(|output| output.name == table)
    }
}

fn find_unique<'c>(columns: impl Iterator<Item = &'c Column>, name: &str) -> Result<Option<&'c Column>> {
    let mut found = columns.filter(|column| column.name == name);
    let first = found.next();
    match found.next() {
        Some(second) => {
            Err(ambiguous_column_error(name, first.is_some_and(|first| table_of(first) == table_of(second))))
        }
        None => Ok(first),
    }
}

fn table_of(column: &Column) -> Option<&Ident> {
    match &column.expr {
        Expr::CompoundIdentifier(parts) => parts.first(),
        _ => None,
    }
}

/// Returns the error for a name that several columns have, in one table or in several.
pub fn ambiguous_column_error(name: &str, of_one_table: bool) -> Error {
    let (message, hint) = match of_one_table {
        true => ("occurs more than once", "give the columns different names with AS in the subquery"),
        false => ("is ambiguous", "qualify it with the table name"),
    };
    Error::new(Code::InvalidStatement, format!("column \"{name}\" {message}"))
        .with_sqlstate(sqlstate::AMBIGUOUS_COLUMN)
        .with_hint(hint)
}

/// Adds the most similar known name to the error as a hint.
pub fn with_name_hint<'n>(error: Error, name: &str, known: impl IntoIterator<Item = &'n str>) -> Error {
    match closest_name(name, known.into_iter().filter(|known| *known != name)) {
        Some(near) => error.with_hint(format!("did you mean \"{near}\"?")),
        None => error,
    }
}

/// Returns the name, with a numeric suffix if it is taken.
pub fn unused_name(name: &str, is_taken: impl Fn(&str) -> bool) -> String {
    unused_name_from(name, &mut 1, is_taken)
}

/// Returns an unused name, trying suffixes from `number` on and leaving it at the one chosen. 1 means no suffix.
pub fn unused_name_from(name: &str, number: &mut usize, is_taken: impl Fn(&str) -> bool) -> String {
    loop {
        let unused = if *number == 1 { name.to_owned() } else { format!("{name}__{number}") };
        if !is_taken(&unused) {
            return unused;
        }
        *number += 1;
    }
}
