//! The tables of a session: their definitions, and the rows of the simplest writes.

use super::{Session, parse, parts_of};
use binder::relation::{BoundQuery, Relation, Source, Step};
use binder::writes::{Action, Generation, NewValue, UniqueKey, WriteRules};
use binder::{Binder, TableDescription};
use model::enums::EnumDefinition;
use model::{Code, Error, Result, Value};
use scalar::errors::unsupported;
use scalar::evaluate::Inputs;
use scalar::{Expr, Field, Type};
use sql_syntax::fold_case;
use sqlparser::ast::{self, ColumnOption, GeneratedAs, IndexColumn, ObjectName, Statement, TableConstraint};
use std::sync::Arc;

pub struct Table {
    pub description: Arc<TableDescription>,
    pub rules: WriteRules,
    rows: Vec<Vec<Value>>,
}

fn last_part(name: &ObjectName) -> String {
    parts_of(name).pop().unwrap()
}

fn key_parts(columns: &[IndexColumn]) -> Vec<ast::Expr> {
    columns.iter().map(|it| it.column.expr.clone()).collect()
}

impl Session {
    /// Runs CREATE of a table, a view, a unique index, an enum, a domain, a sequence or a function.
    pub(super) fn create(&mut self, text: &str) -> Result<()> {
        if let Some(rest) = text.strip_prefix("CREATE DOMAIN ") {
            return self.create_domain(rest);
        }
        match parse::definition(text)? {
            Statement::CreateTable(table) => self.create_table(&table),
            Statement::CreateView(view) => {
                self.create_view(view);
                Ok(())
            }
            Statement::CreateFunction(function) => self.create_function(function),
            Statement::CreateSequence { name, .. } => {
                self.sequences.push(last_part(&name));
                Ok(())
            }
            Statement::CreateType {
                name,
                representation: Some(ast::UserDefinedTypeRepresentation::Enum { labels }),
            } => {
                let labels = labels.into_iter().map(|label| label.value).collect();
                self.enums.push(EnumDefinition { name: last_part(&name), labels });
                Ok(())
            }
            Statement::CreateIndex(index) if index.unique => {
                let at = self.table_position(&self.new_name(&index.table_name))?;
                let name = index.name.as_ref().map(last_part).unwrap_or_default();
                let table = &self.tables[at].description;
                let key = self.unique_key(table, name, &key_parts(&index.columns))?;
                let predicate = index.predicate.map(|it| self.stored(&it, table, Some(&Type::BOOL))).transpose()?;
                self.tables[at].rules.unique_keys.push(UniqueKey { is_constraint: false, predicate, ..key });
                Ok(())
            }
            _ => Err(unsupported("this statement")),
        }
    }

    fn table_position(&self, name: &str) -> Result<usize> {
        self.tables
            .iter()
            .rposition(|it| it.description.name == name)
            .ok_or_else(|| Error::new(Code::NoSuchTable, name))
    }

    pub(super) fn stored(&self, expr: &ast::Expr, table: &TableDescription, ty: Option<&Type>) -> Result<Expr> {
        Binder::new(self, &self.style, Vec::new()).bind_expression(expr, table, ty)
    }

    fn unique_key(&self, table: &TableDescription, name: String, parts: &[ast::Expr]) -> Result<UniqueKey> {
        let parts = parts.iter().map(|part| self.stored(part, table, None)).collect::<Result<_>>()?;
        Ok(UniqueKey { name, is_constraint: true, parts, predicate: None })
    }

    fn create_table(&mut self, table: &ast::CreateTable) -> Result<()> {
        let name = last_part(&table.name);
        let mut description =
            TableDescription { name: self.new_name(&table.name), columns: Vec::new(), primary_key: Vec::new() };
        let (mut rules, mut keys) = (WriteRules::default(), Vec::new());
        // Each key has its name, its parts, and whether it is the primary one.
        let mut add_key = |written: Option<&ast::Ident>, parts: Vec<ast::Expr>, is_primary: bool| {
            let columns: String = parts.iter().map(|part| format!("_{part}")).collect();
            let default = if is_primary { format!("{name}_pkey") } else { format!("{name}{columns}_key") };
            keys.push((written.map_or(default, |it| fold_case(it).text), parts, is_primary));
        };
        for (position, column) in table.columns.iter().enumerate() {
            let (ty, domain) = self.declared(&column.data_type)?;
            rules.domains.extend(domain.map(|domain| (position, domain)));
            description.columns.push(Field { name: fold_case(&column.name).text, ty });
            let itself = || vec![ast::Expr::Identifier(column.name.clone())];
            for ast::ColumnOptionDef { name, option } in &column.options {
                match option {
                    ColumnOption::PrimaryKey(_) => add_key(name.as_ref(), itself(), true),
                    ColumnOption::Unique(_) => add_key(name.as_ref(), itself(), false),
                    ColumnOption::Generated { generated_as, generation_expr, .. } => {
                        let generation = match (generation_expr, generated_as) {
                            (Some(_), _) => Generation::Expression,
                            (None, GeneratedAs::ByDefault) => Generation::IdentityByDefault,
                            (None, _) => Generation::IdentityAlways,
                        };
                        rules.generated.insert(position, generation);
                    }
                    _ => rules.other_constraints.extend(name.iter().map(|it| fold_case(it).text)),
                }
            }
        }
        for constraint in &table.constraints {
            match constraint {
                TableConstraint::PrimaryKey(key) => add_key(key.name.as_ref(), key_parts(&key.columns), true),
                TableConstraint::Unique(key) => add_key(key.name.as_ref(), key_parts(&key.columns), false),
                TableConstraint::Check(check) => {
                    rules.other_constraints.extend(check.name.iter().map(|it| fold_case(it).text))
                }
                _ => {}
            }
        }
        for (name, parts, is_primary) in keys {
            let key = self.unique_key(&description, name, &parts)?;
            let positions = key.parts.iter().filter_map(|part| match part.operation {
                scalar::Operation::Column(id) if is_primary => Some(id.0),
                _ => None,
            });
            description.primary_key.extend(positions);
            rules.unique_keys.push(key);
        }
        self.tables.push(Table { description: Arc::new(description), rules, rows: Vec::new() });
        Ok(())
    }

    /// Runs an INSERT of VALUES, or an UPDATE or a DELETE of all rows. Every default is NULL, and no key is checked.
    /// Returns the rows that RETURNING reads, by `ColumnId`.
    pub(super) fn run(&mut self, bound: &BoundQuery) -> Result<Vec<Vec<Value>>> {
        let Relation::Step(input, Step::Write(write)) = &bound.query.relation else { return Err(unsupported("this")) };
        let at = self.table_position(&write.table.name)?;
        let by_id = |ids: &[scalar::ColumnId], row: &[Value]| {
            let mut all = vec![Value::Null; bound.columns.len()];
            ids.iter().zip(row).for_each(|(id, value)| all[id.0] = value.clone());
            all
        };
        let changed = |old: &[Value], values: &mut dyn Iterator<Item = (&usize, &NewValue)>| {
            let (mut row, columns) = (old.to_vec(), by_id(&write.old_row, old));
            for (position, value) in values {
                let value =
                    value.as_ref().map(|it| Inputs::new(&columns, &[], &self.style).evaluate(it)).transpose()?;
                row[*position] = value.map_or(Value::Null, |it| it.into_owned());
            }
            Ok(row)
        };
        let (stored, nulls) = (&self.tables[at].rows, vec![Value::Null; write.table.columns.len()]);
        let (written, all): (Vec<_>, Vec<_>) = match (&**input, &write.action) {
            (Relation::OneRow, Action::Insert(new, None)) => {
                let rows = new.rows.iter().map(|row| changed(&nulls, &mut new.positions.iter().zip(row)));
                let rows: Vec<_> = rows.collect::<Result<_>>()?;
                (rows.clone(), [stored.clone(), rows].concat())
            }
            (Relation::Source(Source::Table(_), _), Action::Update(set)) if set.records.is_empty() => {
                let rows = stored.iter().map(|old| changed(old, &mut set.values.iter().map(|(at, it)| (at, it))));
                rows.collect::<Result<Vec<_>>>().map(|rows| (rows.clone(), rows))?
            }
            (Relation::Source(Source::Table(_), _), Action::Delete) => (stored.clone(), Vec::new()),
            _ => return Err(unsupported("running this write")),
        };
        self.tables[at].rows = all;
        Ok(written.iter().map(|row| by_id(&write.returned_row, row)).collect())
    }
}
