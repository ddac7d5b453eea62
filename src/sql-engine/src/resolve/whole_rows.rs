//! Rewrites a whole row, `t` or `t.*`, as an expression of its columns, so that the executors need no type for rows.
//!
//! | as written                          | as planned                                                  |
//! |-------------------------------------|-------------------------------------------------------------|
//! | `json_agg(t)`                       | an object that is concatenated from `to_json` of each column |
//! | `t::text`, `format('%s', t)`        | the text of a record of the columns' texts                  |
//! | `t = u`, `t IS DISTINCT FROM u`     | comparisons of the columns, in which NULL equals NULL       |
//! | `SELECT t`                          | a record of the columns                                     |
//!
//! Each is NULL where an outer join has found no row. `row_uses` finds these places.

use crate::resolve::Resolver;
use crate::resolve::exprs::no_such_table_in_from;
use crate::resolve::scope::{Column, QueryLevel, Relation};
use crate::rewrite::{boolean, call, text};
use model::table::is_hidden_name;
use model::{Code, Error, Result};
use sql_syntax::whole_rows::{EXCLUDED, ROW_NUMBER_COLUMN};
use sqlparser::ast::helpers::attached_token::AttachedToken;
use sqlparser::ast::{CaseWhen, CastKind, DataType, Expr};

/// A whole row of a table in FROM, or the values of `ROW(...)`.
pub(super) struct Row {
    pub fields: Vec<Column>,
    /// The condition that the row is not NULL itself.
    pub is_present: Expr,
    /// Whether it is the only column of a function. As in PostgreSQL, the function's name then stands for that value.
    is_scalar: bool,
}

impl Row {
    /// A row constructor, whose fields are called `f1`, `f2` and so on.
    pub fn of_values(values: Vec<Expr>) -> Self {
        let field = |(at, expr): (usize, Expr)| Column { name: format!("f{}", at + 1), expr };
        let fields = values.into_iter().enumerate().map(field).collect();
        Self { fields, is_present: boolean(true), is_scalar: false }
    }

    pub fn into_json(self) -> Expr {
        self.into_json_with(",")
    }

    /// Like `into_json`, with this text between the members.
    pub fn into_json_with(self, separator: &str) -> Expr {
        self.into_value(|fields| object_of(&fields, separator), Some(DataType::JSON))
    }

    /// `format` prints a value as a record does, in the session's time zone.
    pub fn into_text(self) -> Expr {
        let printed = |field: Column| {
            let value = Expr::Nested(Box::new(field.expr));
            only_if(Expr::IsNotNull(Box::new(value.clone())), call("format", vec![text("%s"), value]))
        };
        let record = |fields: Vec<Column>| match fields.is_empty() {
            true => text("()"),
            false => cast(call("struct", fields.into_iter().map(printed).collect()), DataType::Text),
        };
        self.into_value(record, None)
    }

    /// `is_result` says that the record goes to the client.
    ///
    /// Errors: `Unsupported` otherwise, because a record has neither the names nor all the types of its fields.
    pub fn into_record(self, is_result: bool) -> Result<Expr> {
        if self.fields.is_empty() || !(is_result || self.is_scalar) {
            return Err(row_as_value());
        }
        Ok(self.into_value(|fields| call("struct", fields.into_iter().map(|field| field.expr).collect()), None))
    }

    fn into_value(mut self, build: impl FnOnce(Vec<Column>) -> Expr, ty: Option<DataType>) -> Expr {
        if self.is_scalar
            && let Some(only) = self.fields.pop()
        {
            return only.expr;
        }
        ty.into_iter().fold(only_if(self.is_present, build(self.fields)), cast)
    }
}

impl Resolver<'_> {
    /// Returns the row of a table in FROM.
    ///
    /// Errors: `NoSuchTable`; `Unsupported` in RETURNING, for another table than the changed one.
    pub(super) fn whole_row(&mut self, name: &str) -> Result<Row> {
        let (at, relation) = self.relation_with_all_columns(name)?;
        let columns = columns_of_row(relation);
        let required = columns.iter().find(|(_, is_required)| *is_required).map(|(column, _)| column.expr.clone());
        let is_scalar = relation.is_function && relation.columns.len() == 1;
        let is_present = match required {
            _ if is_scalar || is_changed_rows(relation) => boolean(true),
            Some(column) => Expr::IsNotNull(Box::new(column)),
            None => Expr::IsNotNull(Box::new(self.count_argument_for_table(name)?)),
        };
        let is_present = self.note_outer_reference(at, is_present)?;
        Ok(Row { fields: self.fields_of_row(name)?, is_present, is_scalar })
    }

    /// Returns the columns of a whole row. Errors: those of `whole_row`.
    pub(super) fn fields_of_row(&mut self, name: &str) -> Result<Vec<Column>> {
        let (at, relation) = self.relation_with_all_columns(name)?;
        let fields: Vec<Column> = columns_of_row(relation).into_iter().map(|(column, _)| column.clone()).collect();
        for field in &fields {
            self.copies.take(&field.expr, COPIES_OF_FIELD)?;
            self.note_outer_reference(at, field.expr.clone())?;
        }
        Ok(fields)
    }

    /// Returns a table of FROM, with the position of its query level.
    fn relation_with_all_columns(&self, name: &str) -> Result<(usize, &Relation)> {
        for (at, level) in self.levels.iter().enumerate().rev() {
            let Some(relation) = level.relation(name)? else { continue };
            if lacks_columns(relation, level) {
                let message = format!("the whole row of \"{name}\" is not supported in RETURNING");
                return Err(Error::new(Code::Unsupported, message).with_hint("name its columns"));
            }
            return Ok((at, relation));
        }
        Err(no_such_table_in_from(name))
    }
}

/// About as many expression nodes as the rewrites build for one column.
const COPIES_OF_FIELD: usize = 7;

pub(super) fn row_as_value() -> Error {
    Error::new(Code::Unsupported, "a whole row as a value is not supported here")
        .with_hint("name the columns, or use to_json")
}

/// Whether a relation has the rows that RETURNING or DO UPDATE reads.
fn is_changed_rows(relation: &Relation) -> bool {
    relation.table.is_none() && relation.columns.first().is_some_and(|first| first.name == ROW_NUMBER_COLUMN)
}

/// In RETURNING, the tables after the changed one have only the columns that the list names.
fn lacks_columns(relation: &Relation, level: &QueryLevel) -> bool {
    is_changed_rows(relation)
        && level.relations().next().is_some_and(|first| first.planned != relation.planned)
        && level.relations().all(|other| other.name.as_deref() != Some(EXCLUDED))
}

/// Returns the columns that make up a whole row, and for each whether it is known to be NOT NULL.
pub(super) fn columns_of_row(relation: &Relation) -> Vec<(&Column, bool)> {
    // The query of an UPDATE also has the hidden columns of its table.
    let stored: Vec<&model::Column> = match &relation.table {
        Some(table) => {
            table.columns.iter().filter(|it| !it.hidden || table.columns.len() == relation.columns.len()).collect()
        }
        None => Vec::new(),
    };
    // In a recheck, in RETURNING and in DO UPDATE, a subquery stands for that table.
    let is_added = |at: usize, name: &str| is_hidden_name(name) || at == 0 && name == ROW_NUMBER_COLUMN;
    let columns = relation.columns.iter().enumerate().filter_map(|(at, column)| match stored.get(at) {
        Some(stored) => (!stored.hidden).then_some((column, !stored.nullable)),
        None => (!is_added(at, &column.name)).then_some((column, false)),
    });
    columns.collect()
}

/// Returns the text of a row's object.
fn object_of(fields: &[Column], separator: &str) -> Expr {
    let mut pieces = Vec::new();
    for Column { name, expr } in fields {
        let mut key = String::from(if pieces.is_empty() { "{" } else { separator });
        model::json::write_string(name, &mut key);
        key.push(':');
        let value = cast(call("to_json", vec![expr.clone()]), DataType::Text);
        pieces.extend([text(&key), call("coalesce", vec![value, text("null")])]);
    }
    pieces.push(text(if pieces.is_empty() { "{}" } else { "}" }));
    call("concat", pieces)
}

/// Builds an expression that is NULL unless the condition holds.
pub(super) fn only_if(condition: Expr, result: Expr) -> Expr {
    if condition == boolean(true) {
        return result;
    }
    let (case_token, end_token) = (AttachedToken::empty(), AttachedToken::empty());
    let conditions = vec![CaseWhen { condition, result }];
    Expr::Case { case_token, end_token, operand: None, conditions, else_result: None }
}

fn cast(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, array: false, format: None }
}
