//! Lays out the VALUES of an INSERT as a query, so that each value is converted only to the type of its target column.
//!
//! VALUES converts all cells of a column to one type, which would round a large integer if another row has a double
//! there. So each type of literal gets a column of its own, and so do all computed cells together:
//! `(1), (2.5::float8), (3)` is evaluated as `(1, NULL), (NULL, 2.5::float8), (3, NULL)`.

use crate::dml::TargetTypes;
use crate::parse::template::parse_query_template;
use model::{ColumnType, Error, Result, Value};
use sql_syntax::literal;
use sql_syntax::stored_value::unmarked;
use sql_syntax::types::column_type;
use sqlparser::ast::{Expr, Query, SetExpr};
use std::mem::{Discriminant, discriminant};

/// A row of an INSERT. None stands for DEFAULT.
pub(crate) type GivenRow = Vec<Option<Value>>;

/// The column of the query that has each value of each row; None for DEFAULT.
pub(crate) struct ValuesLayout {
    positions: Vec<Vec<Option<usize>>>,
    width: usize,
}

/// What the text of a cell says about its type.
#[derive(PartialEq)]
enum CellKind {
    Literal(Discriminant<Value>),
    Cast(Discriminant<ColumnType>),
    /// `ARRAY[...]` or a cast to an array, with the distinct kinds of its elements.
    Array(Vec<CellKind>),
    Computed,
}

impl CellKind {
    fn of(cell: &Expr) -> Self {
        let cell = unmarked(cell);
        match (cell, literal::constant_value(cell)) {
            (_, Some(Ok(value))) => Self::Literal(discriminant(&value)),
            (Expr::Array(array), _) => {
                let mut kinds = Vec::new();
                for kind in array.elem.iter().map(Self::of) {
                    if !kinds.contains(&kind) {
                        kinds.push(kind);
                    }
                }
                Self::Array(kinds)
            }
            (Expr::Cast { data_type, .. }, _) => column_type(data_type).map_or(Self::Computed, |ty| {
                let kind = Self::Cast(discriminant(&ty.scalar()));
                if ty.element().is_some() { Self::Array(vec![kind]) } else { kind }
            }),
            _ => Self::Computed,
        }
    }
}

impl ValuesLayout {
    /// Returns the query that evaluates these rows, and its layout. At least one cell must not be DEFAULT.
    pub(super) fn new(rows: Vec<Vec<Option<Expr>>>) -> Result<(Box<Query>, Self)> {
        // For each target column, the kinds of its cells, each with its column of the query.
        let mut kinds: Vec<Vec<(CellKind, usize)>> = rows.iter().take(1).flatten().map(|_| Vec::new()).collect();
        let mut width = 0;
        let mut position_of = |known: &mut Vec<(CellKind, usize)>, cell: &Expr| {
            let kind = CellKind::of(cell);
            known.iter().find(|(other, _)| *other == kind).map(|(_, at)| *at).unwrap_or_else(|| {
                known.push((kind, width));
                width += 1;
                width - 1
            })
        };
        let mut positions: Vec<Vec<Option<usize>>> = Vec::with_capacity(rows.len());
        for row in &rows {
            let cells = row.iter().zip(&mut kinds);
            positions.push(cells.map(|(cell, known)| cell.as_ref().map(|cell| position_of(known, cell))).collect());
        }
        let layout = Self { positions, width };
        Ok((layout.query(rows)?, layout))
    }

    fn query(&self, rows: Vec<Vec<Option<Expr>>>) -> Result<Box<Query>> {
        let mut query = parse_query_template("VALUES (1)")?;
        let SetExpr::Values(values) = &mut *query.body else {
            return Err(Error::internal("generated SQL is not VALUES"));
        };
        let Some(pattern) = values.rows.pop() else { return Err(Error::internal("generated VALUES has no row")) };
        for (row, positions) in rows.into_iter().zip(&self.positions) {
            let mut parens = pattern.clone();
            parens.content = vec![literal::expression(&Value::Null); self.width];
            let cells = row.into_iter().flatten().zip(positions.iter().flatten());
            cells.for_each(|(cell, at)| parens.content[*at] = cell);
            values.rows.push(parens);
        }
        Ok(query)
    }

    /// The targets of the query's columns, given those of the INSERT.
    pub(super) fn target_types(&self, of_insert: &TargetTypes) -> TargetTypes {
        let mut targets = vec![None; self.width];
        for (at, ty) in self.positions.iter().flat_map(|row| row.iter().zip(of_insert)) {
            if let Some(at) = at {
                targets[*at] = *ty;
            }
        }
        targets
    }

    /// Converts the rows that the query has returned to those of the INSERT.
    pub(super) fn given_rows(&self, evaluated: Vec<Vec<Value>>) -> Vec<GivenRow> {
        let given = |(mut row, positions): (Vec<Value>, &Vec<Option<usize>>)| {
            positions.iter().map(|at| at.map(|at| std::mem::replace(&mut row[at], Value::Null))).collect()
        };
        evaluated.into_iter().zip(&self.positions).map(given).collect()
    }
}
