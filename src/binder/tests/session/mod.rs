//! A session on the binder alone, for tests and the example. It has tables without rows, and evaluates expressions.

use binder::relation::{BoundQuery, Relation, Step};
use binder::{Binder, Catalog, TableDescription};
use model::enums::EnumDefinition;
use model::{Code, Error, Result, Value};
use postgres::datetime::DateOrder;
use postgres::values::{ByteaOutput, IntervalStyle, Style};
use scalar::errors::unsupported;
use scalar::evaluate::Inputs;
use scalar::{Field, Type, text_format};
use sql_syntax::dialect::PicodataDialect;
use sqlparser::ast::{self, Statement};
use sqlparser::parser::Parser;
use std::sync::Arc;

pub struct Session {
    style: Style,
    tables: Vec<Arc<TableDescription>>,
}

impl Catalog for Session {
    fn table(&self, name: &[String]) -> Option<Arc<TableDescription>> {
        self.tables.iter().rfind(|table| Some(&table.name) == name.last()).cloned()
    }

    fn user_type(&self, name: &str) -> Option<Type> {
        let mood = EnumDefinition { name: name.into(), labels: ["sad", "ok", "happy"].map(Into::into).into() };
        (name == "mood").then(|| Type::Enum(mood.intern()))
    }
}

fn parse(text: &str) -> Result<Statement> {
    let parsed =
        Parser::parse_sql(&PicodataDialect, text).map_err(|error| Error::new(Code::Syntax, error.to_string()))?;
    parsed.try_into().map(|[only]: [Statement; 1]| only).map_err(|_| unsupported("a text of several statements"))
}

impl Session {
    pub fn new() -> Self {
        let style =
            Style { date_order: Some(DateOrder::Mdy), now_us: Some(postgres::session::now_us()), ..Style::default() };
        Self { style, tables: Vec::new() }
    }

    /// Answers a line of a file in `tests/expressions`: see `tests/recorded.rs`.
    pub fn answer(&mut self, line: &str) -> Result<String> {
        match line.split_once(' ') {
            Some(("SET", assignment)) => self.set(assignment).map(|()| String::new()),
            Some(("CREATE", _)) => self.create_table(line).map(|()| String::new()),
            Some(("DESCRIBE", query)) => self.bind(query).map(|bound| describe(&bound)),
            _ => self.evaluate(&self.bind(&format!("SELECT {line}"))?),
        }
    }

    pub fn bind(&self, text: &str) -> Result<BoundQuery> {
        let Statement::Query(query) = parse(text)? else { return Err(unsupported("this statement")) };
        Binder::new(self, &self.style, Vec::new()).bind_query(&query)
    }

    fn set(&mut self, assignment: &str) -> Result<()> {
        let unknown = || unsupported("this setting");
        let (name, value) = assignment.split_once(" = ").ok_or_else(unknown)?;
        match (name.to_lowercase().as_str(), value.trim_matches('\'')) {
            ("timezone", zone) => self.style.time_zone = zones::TimeZone::parse(zone).ok_or_else(unknown)?,
            ("datestyle", order) => self.style.date_order = DateOrder::of_style(order),
            ("intervalstyle", "iso_8601") => self.style.interval_style = IntervalStyle::Iso8601,
            ("intervalstyle", "postgres") => self.style.interval_style = IntervalStyle::Postgres,
            ("bytea_output", "escape") => self.style.bytea_output = ByteaOutput::Escape,
            ("bytea_output", "hex") => self.style.bytea_output = ByteaOutput::Hex,
            _ => return Err(unknown()),
        }
        Ok(())
    }

    /// The columns that are marked PRIMARY KEY form the key together.
    fn create_table(&mut self, text: &str) -> Result<()> {
        let Statement::CreateTable(table) = parse(text)? else { return Err(unsupported("this statement")) };
        let name = sql_syntax::fold_case(table.name.0.last().unwrap().as_ident().unwrap()).text;
        let mut description = TableDescription { name, columns: Vec::new(), primary_key: Vec::new() };
        for (position, column) in table.columns.iter().enumerate() {
            let ty = self.bind(&format!("SELECT NULL::{}", column.data_type))?.query.fields().remove(0).ty;
            description.columns.push(Field { name: sql_syntax::fold_case(&column.name).text, ty });
            if column.options.iter().any(|it| matches!(it.option, ast::ColumnOption::PrimaryKey(_))) {
                description.primary_key.push(position);
            }
        }
        self.tables.push(Arc::new(description));
        Ok(())
    }

    fn evaluate(&self, bound: &BoundQuery) -> Result<String> {
        let mut lines = Vec::new();
        for row in self.rows(&bound.query.relation, bound.columns.len())? {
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
                rows.resize(rows.len().max(start + values.len()), row.clone());
                rows[start..].iter_mut().zip(values).for_each(|(row, value)| row[call.column.0] = value);
            }
        }
        Ok(rows)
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
