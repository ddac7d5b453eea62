//! A session on the binder alone, for tests and the example. It has definitions, and evaluates expressions.

mod domains;
mod functions;
pub mod parse;
mod tables;
mod views;

use binder::privileges::TablePrivileges;
use binder::relation::{BoundQuery, Relation, Step};
use binder::writes::WriteRules;
use binder::{Binder, Catalog, Domain, ResultShape, RoutineDescription, TableDescription, ViewDescription};
use model::enums::EnumDefinition;
use model::{Result, Value};
use postgres::datetime::DateOrder;
use postgres::values::{ByteaOutput, IntervalStyle, Style};
use scalar::errors::unsupported;
use scalar::evaluate::Inputs;
use scalar::{Type, text_format};
use sqlparser::ast::ObjectName;
use std::sync::Arc;

/// The names of its relations have no schema in the catalog.
const HOME_SCHEMA: &str = "pg_temp";

pub struct Session {
    style: Style,
    search_path: Vec<String>,
    tables: Vec<tables::Table>,
    views: Vec<Arc<ViewDescription>>,
    enums: Vec<EnumDefinition>,
    domains: Vec<Arc<Domain>>,
    functions: Vec<functions::Function>,
    /// The OID of each is its position, from 1.
    sequences: Vec<String>,
}

impl Catalog for Session {
    fn table(&self, name: &[String]) -> Option<Arc<TableDescription>> {
        let name = self.find_relation(name)?;
        self.tables.iter().map(|table| &table.description).rfind(|table| table.name == name).cloned()
    }

    fn view(&self, name: &[String]) -> Result<Option<Arc<ViewDescription>>> {
        Ok(self.find_relation(name).and_then(|name| self.views.iter().rfind(|view| view.name == name).cloned()))
    }

    fn write_rules(&self, table: &TableDescription) -> Option<WriteRules> {
        self.tables.iter().rfind(|it| it.description.name == table.name).map(|it| it.rules.clone())
    }

    fn domain(&self, name: &str) -> Result<Option<Arc<Domain>>> {
        Ok(self.domains.iter().rfind(|it| it.name == without_schema(name)).cloned())
    }

    fn routines(&self, name: &ObjectName) -> Result<Vec<RoutineDescription>> {
        Ok(self.functions_named(name))
    }

    fn result_shape(&self, routine: usize) -> ResultShape {
        self.functions[routine].shape.clone()
    }

    fn sequence(&self, name: &str) -> Option<u32> {
        (1..).zip(&self.sequences).find(|(_, known)| *known == without_schema(name)).map(|(oid, _)| oid)
    }

    fn user_type(&self, name: &str) -> Option<Type> {
        self.enums.iter().rfind(|it| it.name == without_schema(name)).map(|it| Type::Enum(it.clone().intern()))
    }
}

impl Session {
    pub fn new() -> Self {
        let style =
            Style { date_order: Some(DateOrder::Mdy), now_us: Some(postgres::session::now_us()), ..Style::default() };
        let mood = EnumDefinition { name: "mood".into(), labels: ["sad", "ok", "happy"].map(Into::into).into() };
        Self {
            style,
            search_path: vec![HOME_SCHEMA.into()],
            tables: Vec::new(),
            views: Vec::new(),
            enums: vec![mood],
            domains: Vec::new(),
            functions: Vec::new(),
            sequences: Vec::new(),
        }
    }

    /// The names in the catalog that a written one can mean.
    fn meanings<'s>(&'s self, parts: &'s [String]) -> impl Iterator<Item = String> {
        let (name, schemas) = parts.split_last().unwrap();
        let schemas = if schemas.is_empty() { &self.search_path[..] } else { &schemas[schemas.len() - 1..] };
        schemas.iter().map(move |schema| if schema == HOME_SCHEMA { name.clone() } else { format!("{schema}.{name}") })
    }

    fn find_relation(&self, parts: &[String]) -> Option<String> {
        let known = || self.tables.iter().map(|it| &it.description.name).chain(self.views.iter().map(|it| &it.name));
        self.meanings(parts).find(|name| known().any(|known| known == name))
    }

    fn new_name(&self, name: &ObjectName) -> String {
        self.meanings(&parts_of(name)).next().unwrap()
    }

    /// Answers a line of a file in `tests/expressions`: see `tests/recorded.rs`.
    pub fn answer(&mut self, line: &str) -> Result<String> {
        match line.split_once(' ') {
            Some(("SET", assignment)) => self.set(assignment).map(|()| String::new()),
            Some(("DISCARD", "ALL")) => {
                *self = Self::new();
                Ok(String::new())
            }
            Some(("CREATE", _)) => self.create(line).map(|()| String::new()),
            Some(("DESCRIBE", query)) => self.bind(query).map(|bound| describe(&bound)),
            Some(("PREPARE", statement)) => self.bind(statement).map(|mut bound| {
                bound.privileges.iter_mut().for_each(name_only_column);
                let privileges = bound.privileges.iter().map(|table| format!("; {table}"));
                format!("({}){}", describe(&bound), privileges.collect::<String>())
            }),
            Some(("RUN", write)) => {
                self.bind(write).and_then(|it| self.run(&it).and_then(|rows| self.evaluate(&it, rows)))
            }
            _ => {
                let bound = self.bind(&format!("SELECT {line}"))?;
                self.evaluate(&bound, self.rows(&bound.query.relation, bound.columns.len())?)
            }
        }
    }

    pub fn bind(&self, text: &str) -> Result<BoundQuery> {
        let (statement, detached) = parse::statement(&text.replace("DO REPLACE", "DO NOTHING"))?;
        let binder = Binder::new(self, &self.style, Vec::new());
        match text.contains("DO REPLACE") {
            true => binder.bind_replacement(&statement, &detached),
            false => binder.bind_statement(&statement, &detached),
        }
    }

    fn set(&mut self, assignment: &str) -> Result<()> {
        let unknown = || unsupported("this setting");
        let (name, value) = assignment.split_once(" = ").ok_or_else(unknown)?;
        match (name.to_lowercase().as_str(), value.trim_matches('\'')) {
            ("timezone", zone) => self.style.time_zone = zones::TimeZone::parse(zone).ok_or_else(unknown)?,
            ("search_path", path) => self.search_path = path.split(", ").map(Into::into).collect(),
            ("datestyle", order) => self.style.date_order = DateOrder::of_style(order),
            ("intervalstyle", "iso_8601") => self.style.interval_style = IntervalStyle::Iso8601,
            ("intervalstyle", "postgres") => self.style.interval_style = IntervalStyle::Postgres,
            ("bytea_output", "escape") => self.style.bytea_output = ByteaOutput::Escape,
            ("bytea_output", "hex") => self.style.bytea_output = ByteaOutput::Hex,
            _ => return Err(unknown()),
        }
        Ok(())
    }

    fn evaluate(&self, bound: &BoundQuery, rows: Vec<Vec<Value>>) -> Result<String> {
        let mut lines = Vec::new();
        for row in rows {
            let inputs = Inputs::new(&row, &[], &self.style);
            let texts = bound.query.outputs.iter().map(|output| match &*inputs.evaluate(&output.value)? {
                Value::Null => Ok("NULL".to_owned()),
                value => {
                    Ok(serde_json::Value::from(text_format::write(value, &output.value.ty, &self.style)?).to_string())
                }
            });
            lines.push(texts.collect::<Result<Vec<_>>>()?.join(", "));
        }
        let types: Vec<String> = bound.query.outputs.iter().map(|output| type_name(&output.value.ty)).collect();
        Ok(format!("{}: {}", types.join(", "), lines.join("; ")).trim_end().to_owned())
    }

    /// The rows of functions, in the select list or in FROM.
    fn rows(&self, relation: &Relation, width: usize) -> Result<Vec<Vec<Value>>> {
        let (input, calls, are_sets) = match relation {
            Relation::OneRow => return Ok(vec![vec![Value::Null; width]]),
            Relation::Step(input, Step::Compute(values)) => (input, values, false),
            Relation::Step(input, Step::Expand { calls, ordinality: None }) => (input, calls, true),
            _ => return Err(unsupported("running this query")),
        };
        let mut rows = Vec::new();
        for row in self.rows(input, width)? {
            let start = rows.len();
            for call in calls {
                let values = match Inputs::new(&row, &[], &self.style).evaluate(&call.value)?.into_owned() {
                    value if !are_sets => vec![value],
                    Value::Array(values) => values,
                    _ => Vec::new(),
                };
                // Nothing here counts memory, and nested series can have billions of rows.
                if start + values.len() > 1_000_000 {
                    return Err(unsupported("running a query with so many rows"));
                }
                rows.resize(rows.len().max(start + values.len()), row.clone());
                rows[start..].iter_mut().zip(values).for_each(|(row, value)| row[call.column.0] = value);
            }
        }
        Ok(rows)
    }
}

/// Only relations are kept by schema.
fn without_schema(name: &str) -> &str {
    name.rsplit('.').next().unwrap()
}

fn parts_of(name: &ObjectName) -> Vec<String> {
    name.0.iter().map(|part| sql_syntax::fold_case(part.as_ident().unwrap()).text).collect()
}

/// In a table of one column, a privilege on any column is one on that column, and PostgreSQL shows it so.
fn name_only_column(needs: &mut TablePrivileges) {
    if needs.table.columns.len() == 1 {
        [&mut needs.select, &mut needs.insert, &mut needs.update].into_iter().flatten().for_each(|it| it.extend([0]));
    }
}

fn type_name(ty: &Type) -> String {
    format!("{:#}", ty.without_modifier())
}

fn describe(bound: &BoundQuery) -> String {
    let parameters = (1..).zip(&bound.parameters).map(|(number, ty)| format!("${number} {}", type_name(ty)));
    let outputs = bound.query.outputs.iter().map(|output| format!("{} {}", output.name, type_name(&output.value.ty)));
    parameters.chain(outputs).collect::<Vec<_>>().join(", ")
}
