//! Resolves variable names in a procedure body, replacing them with the placeholders `$1`, `$2`, ...
//!
//! A name that could also refer to a column anywhere in the statement is rejected, so that the statement cannot
//! silently change its meaning when a table gains a column.

use crate::cluster::Schema;
use crate::front::body::{Body, Step, Variable};
use crate::front::statement::{Assignment, Compound, Insert, InsertSource, OnConflict, Statement};
use crate::syntax::parts::select;
use crate::syntax::{PUBLIC_SCHEMA, fold_case};
use generics::walk::{self, RewritingVisitor};
use model::routine::Returns;
use model::{Code, Error, Result};
use sqlparser::ast::{self, Expr, ObjectNamePart, Query, Select, SelectItem, TableAlias, TableFactor};
use std::collections::HashSet;

/// Puts placeholders in place of the variables of a body of the routine `name`.
///
/// Errors: `InvalidStatement` for a name that could also be a column.
pub(in crate::front) fn bind(body: &mut Body, name: &str, schema: &dyn Schema) -> Result<()> {
    let with_columns = &HashSet::new();
    let names = VariableBinder { routine: name, variables: &body.variables, schema, with_columns };
    let mut left: Vec<&mut Vec<Step>> = vec![&mut body.steps];
    while let Some(steps) = left.pop() {
        for step in steps {
            match step {
                Step::Statement { statement, .. } => names.statement(statement)?,
                Step::Assign { value, .. } => names.bind_standalone(&mut **value)?,
                Step::If { branches, otherwise } => {
                    for (condition, steps) in branches {
                        names.bind_standalone(condition)?;
                        left.push(steps);
                    }
                    left.push(otherwise);
                }
                Step::Raise(raise) => {
                    let options = raise.options.iter_mut().map(|(_, expr)| expr);
                    raise.arguments.iter_mut().chain(options).try_for_each(|e| names.bind_standalone(e))?
                }
                Step::ReturnQuery(query) => names.bind_standalone(&mut **query)?,
                Step::Return => {}
            }
        }
    }
    let mut initials: Vec<Option<Expr>> = body.variables.iter().map(|variable| variable.initial.clone()).collect();
    for (at, initial) in initials.iter_mut().enumerate() {
        // A variable's initial value sees those that are declared before it.
        VariableBinder { variables: &body.variables[..at], ..names }.bind_standalone(initial)?;
    }
    body.variables.iter_mut().zip(initials).for_each(|(variable, initial)| variable.initial = initial);
    Ok(())
}

#[derive(Clone, Copy)]
struct VariableBinder<'a> {
    routine: &'a str,
    variables: &'a [Variable],
    /// The names that the WITH queries of an enclosing `Compound` may define.
    with_columns: &'a HashSet<String>,
    schema: &'a dyn Schema,
}

impl VariableBinder<'_> {
    /// Binds variables in a query or expression that sees no columns from outside itself.
    fn bind_standalone(&self, tree: &mut impl walk::Tree) -> Result<()> {
        let mut columns = self.columns();
        columns.of(tree)?;
        walk::change(tree, &mut Placeholders { names: self, columns: &columns.names })
    }

    fn columns(&self) -> Columns<'_> {
        Columns { schema: self.schema, names: self.with_columns.clone() }
    }

    fn statement(&self, statement: &mut Statement) -> Result<()> {
        match statement {
            Statement::Query(query) => self.bind_standalone(&mut **query),
            Statement::Insert(insert) => self.insert(insert),
            Statement::Update(update) => {
                let mut columns = self.columns();
                columns.table(&update.table.text, update.alias.as_ref().map(|alias| alias.text.as_str()));
                columns.of(&mut update.with)?;
                columns.of(&mut update.from)?;
                columns.of(&mut update.selection)?;
                columns.of(&mut update.returning)?;
                let mut assigned = expressions(&mut update.assignments);
                assigned.iter_mut().try_for_each(|value| columns.of(*value))?;
                let mut visitor = Placeholders { names: self, columns: &columns.names };
                walk::change(&mut update.with, &mut visitor)?;
                walk::change(&mut update.from, &mut visitor)?;
                walk::change(&mut update.selection, &mut visitor)?;
                walk::change(&mut update.returning, &mut visitor)?;
                assigned.into_iter().try_for_each(|value| walk::change(value, &mut visitor))
            }
            Statement::Delete(delete) => {
                let mut columns = self.columns();
                columns.table(&delete.table.text, delete.alias.as_ref().map(|alias| alias.text.as_str()));
                columns.of(&mut delete.with)?;
                columns.of(&mut delete.using)?;
                columns.of(&mut delete.selection)?;
                columns.of(&mut delete.returning)?;
                let mut visitor = Placeholders { names: self, columns: &columns.names };
                walk::change(&mut delete.with, &mut visitor)?;
                walk::change(&mut delete.using, &mut visitor)?;
                walk::change(&mut delete.selection, &mut visitor)?;
                walk::change(&mut delete.returning, &mut visitor)
            }
            Statement::Compound(compound) => self.compound(compound),
            Statement::SetConstraints(_) => Ok(()),
            Statement::Call(call) => call.arguments.iter_mut().try_for_each(|(_, value)| self.bind_standalone(value)),
            other => Err(Error::internal(format!("{} is not allowed in a routine body", other.kind()))),
        }
    }

    fn compound(&self, compound: &mut Compound) -> Result<()> {
        let mut defined = self.columns();
        for part in &mut compound.parts {
            let with_columns = if part.reads.is_empty() { self.with_columns } else { &defined.names };
            VariableBinder { with_columns, ..*self }.statement(&mut part.statement)?;
            part.alias.iter().for_each(|alias| defined.alias(alias));
            if let Statement::Query(query) = &mut part.statement {
                defined.of(query)?;
            } else if let Some((table, _, Some(returning))) = part.target() {
                defined.table(&table.text, None);
                defined.of(&mut select(returning.to_vec(), Vec::new(), None))?;
            }
        }
        Ok(())
    }

    /// VALUES cannot see the table's columns, but ON CONFLICT and RETURNING can.
    fn insert(&self, insert: &mut Insert) -> Result<()> {
        match &mut insert.source {
            InsertSource::Defaults => {}
            InsertSource::Query(query) => self.bind_standalone(&mut **query)?,
            InsertSource::Values(rows) => {
                rows.iter_mut().flatten().flatten().try_for_each(|value| self.bind_standalone(value))?;
            }
        }
        let mut columns = self.columns();
        columns.table(&insert.table.text, insert.alias.as_ref().map(|alias| alias.text.as_str()));
        columns.of(&mut insert.returning)?;
        let mut after: Vec<&mut Expr> = Vec::new();
        if let OnConflict::Update { assignments, selection } = &mut insert.on_conflict {
            after.extend(expressions(assignments));
            after.extend(selection.as_deref_mut());
        }
        after.iter_mut().try_for_each(|value| columns.of(*value))?;
        let mut visitor = Placeholders { names: self, columns: &columns.names };
        walk::change(&mut insert.returning, &mut visitor)?;
        after.into_iter().try_for_each(|value| walk::change(value, &mut visitor))
    }
}

fn expressions(assignments: &mut [Assignment]) -> Vec<&mut Expr> {
    assignments.iter_mut().filter_map(|(_, value)| value.as_mut()).collect()
}

/// All names that a column or a table could have in a statement.
struct Columns<'a> {
    schema: &'a dyn Schema,
    names: HashSet<String>,
}

impl Columns<'_> {
    fn of(&mut self, tree: &mut impl walk::Tree) -> Result<()> {
        walk::change(tree, self)
    }

    fn table(&mut self, name: &str, alias: Option<&str>) {
        if let Some(table) = self.schema.table(name) {
            self.names.extend(table.visible_positions().map(|at| table.columns[at].name.clone()));
        }
        if let Some(view) = self.schema.view(name) {
            self.names.extend(view.columns.iter().map(|(_, outer)| outer.clone()));
        }
        self.names.insert(alias.unwrap_or(name).to_owned());
    }

    /// Adds the columns of the named system table or table function to the known column names.
    fn others(&mut self, schema: &str, name: &str) {
        if let Some(columns) = self.schema.system_columns(schema, name) {
            self.names.extend(columns.names());
        }
        if let Some(routine) = self.schema.routine(name)
            && let Returns::Rows(columns) = &routine.returns
        {
            self.names.extend(columns.iter().map(|(name, _)| name.clone()));
        }
    }

    fn alias(&mut self, alias: &TableAlias) {
        self.names.insert(fold_case(&alias.name).text);
        self.names.extend(alias.columns.iter().map(|column| fold_case(&column.name).text));
    }
}

impl RewritingVisitor for Columns<'_> {
    fn enter_query(&mut self, query: &mut Query) -> Result<()> {
        query.with.iter().flat_map(|with| &with.cte_tables).for_each(|cte| self.alias(&cte.alias));
        Ok(())
    }

    fn enter_select(&mut self, select: &mut Select) -> Result<()> {
        for item in &select.projection {
            if let SelectItem::ExprWithAlias { alias, .. } = item {
                self.names.insert(fold_case(alias).text);
            }
        }
        Ok(())
    }

    fn enter_table(&mut self, factor: &mut TableFactor) -> Result<()> {
        match &*factor {
            TableFactor::Table { name, alias, .. } => {
                if let Some(ObjectNamePart::Identifier(last)) = name.0.last() {
                    let schema = match &name.0[..] {
                        [ObjectNamePart::Identifier(schema), _] => fold_case(schema).text,
                        _ => PUBLIC_SCHEMA.to_owned(),
                    };
                    self.table(&fold_case(last).text, None);
                    self.others(&schema, &fold_case(last).text);
                }
                alias.iter().for_each(|alias| self.alias(alias));
            }
            TableFactor::Derived { alias: Some(alias), .. } => self.alias(alias),
            _ => {}
        }
        Ok(())
    }
}

struct Placeholders<'a> {
    names: &'a VariableBinder<'a>,
    columns: &'a HashSet<String>,
}

impl RewritingVisitor for Placeholders<'_> {
    fn enter_expr(&mut self, expr: &mut Expr) -> Result<()> {
        let (name, is_qualified) = match &*expr {
            Expr::Identifier(name) => (fold_case(name).text, false),
            Expr::CompoundIdentifier(parts) => match &parts[..] {
                [routine, name] if fold_case(routine).text == self.names.routine => (fold_case(name).text, true),
                _ => return Ok(()),
            },
            _ => return Ok(()),
        };
        let Some(at) = self.names.variables.iter().position(|variable| variable.name == name) else { return Ok(()) };
        if !is_qualified && self.columns.contains(&name) {
            let message = format!("\"{name}\" is ambiguous: a variable of \"{}\" or a column", self.names.routine);
            let hint = format!("write {}.{name} for the variable, or rename it", self.names.routine);
            return Err(Error::new(Code::InvalidStatement, message).with_hint(hint));
        }
        *expr = Expr::Value(ast::Value::Placeholder(format!("${}", at + 1)).into());
        Ok(())
    }
}
