//! Converts INSERT, UPDATE and DELETE from sqlparser's tree to our statements.
//!
//! Unsupported clauses are rejected. A multi-column assignment becomes one assignment per column.

use crate::parse::{StatementParser, assigned_rows, public_columns};
use crate::statement::{Assignment, Delete, Insert, InsertSource, OnConflict, Statement, Update};
use model::namespace::stored_name;
use model::{Code, Error, Result};
use sql_syntax::array_assignment::{is_assigned_part, part_and_value, with_part};
use sql_syntax::balance::balance;
use sql_syntax::call::{ExprRewriteHazards, row_values};
use sql_syntax::parts::{attach_with, column, select};
use sql_syntax::position::Position;
use sql_syntax::walk;
use sql_syntax::{Name, fold_case, has_only_body};
use sqlparser::ast::{
    self, AssignmentTarget, Expr, FromTable, Query, SelectItem, SetExpr, TableFactor, UpdateTableFromKind, With,
};

/// The maximum number of assignments to parts of arrays. Those of one column become nested calls.
const ARRAY_PARTS_MAX: usize = 32;

impl StatementParser<'_> {
    /// Converts a DML statement and the WITH clause before it.
    pub(crate) fn convert_dml(&self, mut statement: ast::Statement, with: Option<With>) -> Result<Statement> {
        public_columns::drop_schema(&mut statement)?;
        if with.is_some() {
            self.reject_if(
                has_subquery_after_write(&statement),
                "a subquery in RETURNING or DO UPDATE after a nested WITH",
            )?;
        }
        match statement {
            ast::Statement::Insert(mut insert) => {
                self.select_rows_of_values(&mut insert)?;
                if let Some(source) = insert.source.take() {
                    insert.source = Some(attach_with(source, with));
                }
                self.insert(insert).map(Statement::Insert)
            }
            ast::Statement::Update(update) => self.update(update, with).map(Statement::Update),
            ast::Statement::Delete(delete) => self.delete(delete, with).map(Statement::Delete),
            other => Err(self.unsupported(&format!("the statement {other}"), None)),
        }
    }

    /// Writes a single row of VALUES as a SELECT if it calls a function that returns rows.
    fn select_rows_of_values(&self, insert: &mut ast::Insert) -> Result<()> {
        let Some(source) = &mut insert.source else { return Ok(()) };
        let SetExpr::Values(values) = &*source.body else { return Ok(()) };
        let returns_rows = |value: &Expr| ExprRewriteHazards::of(value, &|_| false).returns_rows;
        let [row] = &values.rows[..] else { return Ok(()) };
        if !row.content.iter().any(returns_rows) {
            return Ok(());
        }
        let row: Vec<Option<Expr>> = row.content.iter().cloned().map(none_if_default_keyword).collect();
        if row.contains(&None) {
            self.reject_if(insert.columns.len() != row.len(), "DEFAULT beside a set of rows without a column list")?;
            let mut given = row.iter();
            insert.columns.retain(|_| given.next().is_some_and(Option::is_some));
        }
        source.body = select(row.into_iter().flatten().map(SelectItem::UnnamedExpr).collect(), Vec::new(), None).body;
        Ok(())
    }

    fn insert(&self, insert: ast::Insert) -> Result<Insert> {
        self.reject_if(insert.overwrite || insert.partitioned.is_some(), "INSERT OVERWRITE or PARTITION")?;
        self.reject_if(!insert.assignments.is_empty() || !insert.after_columns.is_empty(), "INSERT ... SET")?;
        self.reject_if(insert.output.is_some(), "OUTPUT")?;
        self.reject_if(insert.ignore || insert.replace_into || insert.or.is_some(), "INSERT OR ...")?;
        self.reject_if(insert.priority.is_some() || insert.insert_alias.is_some(), "INSERT of another dialect")?;
        self.reject_if(insert.settings.is_some() || insert.format_clause.is_some(), "SETTINGS or FORMAT in INSERT")?;
        self.reject_if(insert.multi_table_insert_type.is_some(), "INSERT into several tables")?;
        let ast::TableObject::TableName(table) = &insert.table else {
            return Err(self.unsupported("INSERT into anything but a table", None));
        };
        let columns: Result<Vec<Name>> = insert.columns.iter().map(|name| self.unqualified_name(name)).collect();
        let columns = Some(columns?).filter(|columns| !columns.is_empty());
        let conflict_constraint =
            constraint_of(insert.on.as_ref()).map(|name| self.unqualified_name(name)).transpose()?;
        let (table, alias) = self.resolve_target(table, insert.table_alias.map(|alias| fold_case(&alias.alias)))?;
        let (on_conflict, mut conflict_target) = self.on_conflict(insert.on, alias.as_ref().unwrap_or(&table))?;
        let conflict_index = conflict_target.as_mut().and_then(|columns| {
            let at = columns.first()?.at;
            let (_, index) = self.conflict_indexes.iter().find(|(location, _)| Position::of(*location) == at)?;
            columns.clear();
            Some(Box::new(index.clone()))
        });
        let source = match insert.source {
            None => InsertSource::Defaults,
            Some(query) => self.insert_source(query)?,
        };
        let returning = returning(insert.returning, &table);
        Ok(Insert {
            table,
            alias,
            columns,
            source,
            on_conflict,
            conflict_target,
            conflict_index,
            overriding: self.overriding,
            conflict_constraint,
            default_positions: Vec::new(),
            returning,
        })
    }

    fn on_conflict(&self, on: Option<ast::OnInsert>, table: &Name) -> Result<(OnConflict, Option<Vec<Name>>)> {
        let conflict = match on {
            None => return Ok((OnConflict::Fail, None)),
            Some(ast::OnInsert::OnConflict(conflict)) => conflict,
            Some(_) => return Err(self.unsupported("ON DUPLICATE KEY", None).with_hint("use ON CONFLICT")),
        };
        let has_target = conflict.conflict_target.is_some();
        let target = match conflict.conflict_target {
            None | Some(ast::ConflictTarget::OnConstraint(_)) => None,
            Some(ast::ConflictTarget::Columns(columns)) => Some(columns.iter().map(fold_case).collect()),
        };
        match (conflict.action, self.replaces) {
            (ast::OnConflictAction::DoNothing, true) => Ok((OnConflict::Replace, target)),
            (ast::OnConflictAction::DoNothing, false) => Ok((OnConflict::Skip, target)),
            (ast::OnConflictAction::DoUpdate(_), _) if !has_target => {
                let message = "ON CONFLICT DO UPDATE must name the conflicting columns";
                Err(Error::new(Code::InvalidStatement, message).with_hint("for example ON CONFLICT (id) DO UPDATE"))
            }
            (ast::OnConflictAction::DoUpdate(update), _) => {
                let assignments = self.assignments(update.assignments, table)?;
                let mut selection = update.selection.map(Box::new);
                selection.iter_mut().for_each(balance);
                Ok((OnConflict::Update { assignments, selection }, target))
            }
        }
    }

    fn insert_source(&self, mut query: Box<Query>) -> Result<InsertSource> {
        let is_bare = has_only_body(&query);
        match *query.body {
            SetExpr::Values(values) if is_bare => {
                let mut rows = Vec::with_capacity(values.rows.len());
                for row in values.rows {
                    rows.push(row.content.into_iter().map(none_if_default_keyword).collect::<Vec<_>>());
                }
                let width = rows.first().map_or(0, Vec::len);
                if rows.iter().any(|row| row.len() != width) {
                    return Err(Error::new(Code::InvalidStatement, "the rows of VALUES differ in length"));
                }
                rows.iter_mut().flatten().flatten().for_each(balance);
                Ok(InsertSource::Values(rows))
            }
            _ => {
                balance(&mut query);
                Ok(InsertSource::Query(query))
            }
        }
    }

    fn update(&self, update: ast::Update, with: Option<With>) -> Result<Update> {
        self.reject_if(update.output.is_some(), "OUTPUT")?;
        self.reject_if(update.or.is_some(), "UPDATE OR ...")?;
        self.reject_if(!update.order_by.is_empty() || update.limit.is_some(), "ORDER BY or LIMIT in UPDATE")?;
        let (table, alias) = self.one_table(update.table, "UPDATE")?;
        let mut from = match update.from {
            None => Vec::new(),
            Some(UpdateTableFromKind::AfterSet(from)) => from,
            Some(UpdateTableFromKind::BeforeSet(_)) => return Err(self.unsupported("FROM before SET", None)),
        };
        from.iter_mut().for_each(balance);
        let assignments = self.assignments(update.assignments, alias.as_ref().unwrap_or(&table))?;
        let mut selection = update.selection;
        selection.iter_mut().for_each(balance);
        let returning = returning(update.returning, &table);
        Ok(Update { with, table, alias, assignments, from, selection, returning })
    }

    /// Splits the assignments into one per column. `table` is the statement's name for the changed table.
    pub(super) fn assignments(&self, written: Vec<ast::Assignment>, table: &Name) -> Result<Vec<Assignment>> {
        if written.iter().filter(|it| part_and_value(&it.value).is_some()).count() > ARRAY_PARTS_MAX {
            let message = format!("SET assigns at most {ARRAY_PARTS_MAX} parts of arrays");
            return Err(Error::new(Code::LimitExceeded, message).with_hint("assign a slice or the whole array"));
        }
        let mut assignments = Vec::with_capacity(written.len());
        for assignment in written {
            match assignment.target {
                AssignmentTarget::ColumnName(target) => {
                    let name = self.unqualified_name(&target)?;
                    let Some((part, value)) = part_and_value(&assignment.value) else {
                        assignments.push((name, none_if_default_keyword(assignment.value)));
                        continue;
                    };
                    let value = none_if_default_keyword(value.clone())
                        .ok_or_else(|| self.unsupported("DEFAULT for a part of an array", name.at))?;
                    let array = take_assigned_parts(&mut assignments, &name);
                    let array = with_part(array.unwrap_or_else(|| column(&table.text, &name.text)), part, value)?;
                    assignments.push((name, Some(array)));
                }
                AssignmentTarget::Tuple(targets) => {
                    let names = targets.iter().map(|name| self.unqualified_name(name)).collect::<Result<Vec<_>>>()?;
                    let values = self.tuple(assignment.value, names.len())?;
                    assignments.extend(names.into_iter().zip(values));
                }
            }
        }
        assignments.iter_mut().filter_map(|(_, value)| value.as_mut()).for_each(balance);
        Ok(assignments)
    }

    /// The parts of `(x, y)`, `ROW(x, y)` or `(SELECT x, y ...)`.
    fn tuple(&self, value: Expr, width: usize) -> Result<Vec<Option<Expr>>> {
        let parts = match value {
            Expr::Tuple(parts) => parts.into_iter().map(none_if_default_keyword).collect(),
            Expr::Nested(only) => vec![none_if_default_keyword(*only)],
            Expr::Subquery(query) => {
                assigned_rows::subquery_for_each_column(&query, width)?.into_iter().map(Some).collect()
            }
            other => match row_values(&other) {
                Some(parts) => parts.into_iter().map(none_if_default_keyword).collect(),
                None => return Err(self.unsupported(&format!("SET (a, b) = {other}"), None)),
            },
        };
        if parts.len() != width {
            let message = format!("SET assigns {} values to {width} columns", parts.len());
            return Err(Error::new(Code::InvalidStatement, message));
        }
        Ok(parts)
    }

    fn delete(&self, delete: ast::Delete, with: Option<With>) -> Result<Delete> {
        self.reject_if(delete.output.is_some(), "OUTPUT")?;
        self.reject_if(!delete.order_by.is_empty() || delete.limit.is_some(), "ORDER BY or LIMIT in DELETE")?;
        self.reject_if(!delete.tables.is_empty(), "DELETE from several tables")?;
        let (FromTable::WithFromKeyword(mut from) | FromTable::WithoutKeyword(mut from)) = delete.from;
        let only = from.pop().filter(|_| from.is_empty());
        let only = only.ok_or_else(|| self.unsupported("DELETE from several tables", None))?;
        let (table, alias) = self.one_table(only, "DELETE")?;
        let mut using = delete.using.unwrap_or_default();
        using.iter_mut().for_each(balance);
        let mut selection = delete.selection;
        selection.iter_mut().for_each(balance);
        let returning = returning(delete.returning, &table);
        Ok(Delete { with, table, alias, using, selection, returning })
    }

    /// The one table that UPDATE or DELETE changes, and its alias.
    fn one_table(&self, from: ast::TableWithJoins, statement: &str) -> Result<(Name, Option<Name>)> {
        self.reject_if(!from.joins.is_empty(), &format!("a join as the target of {statement}"))?;
        let TableFactor::Table { name, alias, args: None, .. } = from.relation else {
            return Err(self.unsupported(&format!("{statement} of anything but a table"), None));
        };
        self.reject_if(alias.as_ref().is_some_and(|a| !a.columns.is_empty()), "an alias with columns here")?;
        self.resolve_target(&name, alias.map(|alias| fold_case(&alias.name)))
    }
}

/// Removes the earlier assignment to parts of a column, and returns the array that it builds.
fn take_assigned_parts(assignments: &mut Vec<Assignment>, column: &Name) -> Option<Expr> {
    let has_parts =
        |(name, value): &Assignment| name.text == column.text && value.as_ref().is_some_and(is_assigned_part);
    let at = assignments.iter().position(has_parts)?;
    assignments.remove(at).1
}

fn constraint_of(on: Option<&ast::OnInsert>) -> Option<&ast::ObjectName> {
    let ast::OnInsert::OnConflict(conflict) = on? else { return None };
    if let Some(ast::ConflictTarget::OnConstraint(name)) = &conflict.conflict_target { Some(name) } else { None }
}

/// Whether RETURNING or ON CONFLICT contains a subquery.
pub(super) fn has_subquery_after_write(statement: &ast::Statement) -> bool {
    let (returning, on) = match statement {
        ast::Statement::Insert(insert) => (&insert.returning, insert.on.as_ref()),
        ast::Statement::Update(update) => (&update.returning, None),
        ast::Statement::Delete(delete) => (&delete.returning, None),
        _ => return false,
    };
    has_query(returning) || on.is_some_and(has_query)
}

fn has_query(tree: &impl walk::Tree) -> bool {
    struct Queries;
    impl walk::ReadingVisitor for Queries {
        fn enter_query(&mut self, _: &Query) -> Result<()> {
            Err(Error::internal("the expression contains a subquery"))
        }
    }
    walk::read(tree, &mut Queries).is_err()
}

/// Also leaves the schema out of a wildcard of the changed table, which RETURNING knows by its bare name.
fn returning(mut items: Option<Vec<SelectItem>>, table: &Name) -> Option<Vec<SelectItem>> {
    for item in items.iter_mut().flatten() {
        balance(item);
        if let SelectItem::QualifiedWildcard(ast::SelectItemQualifiedWildcardKind::ObjectName(name), _) = item
            && let [ast::ObjectNamePart::Identifier(schema), ast::ObjectNamePart::Identifier(bare)] = &name.0[..]
            && stored_name(&fold_case(schema).text, &fold_case(bare).text) == table.text
        {
            name.0.remove(0);
        }
    }
    items
}

/// An expression; None for DEFAULT, which the parser takes for a name.
pub(super) fn none_if_default_keyword(expr: Expr) -> Option<Expr> {
    match expr {
        Expr::Identifier(ident) if ident.quote_style.is_none() && ident.value.eq_ignore_ascii_case("default") => None,
        other => Some(other),
    }
}
