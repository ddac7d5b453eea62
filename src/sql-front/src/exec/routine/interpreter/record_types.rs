//! Finds the types that a RECORD variable takes from a statement.
//!
//! A result has no lengths, scales or precisions, and has rows as their text. But after `SELECT price INTO r`, an
//! assignment to `r.price` rounds to the scale of that column. So the binder describes the statement.

use super::Interpreter;
use crate::body::Target;
use crate::body::datum::{Field, RowType, sized_type};
use crate::describe::result_fields;
use crate::locking::StripLocks;
use crate::params::substitute;
use crate::plain_numeric::{PADDED_SCALE, PLAIN_NUMERIC};
use crate::routine::compiled::{Bound, DescribedField, StoredType};
use crate::routine::formula::Inputs;
use crate::routine::typed::with_variable_casts;
use crate::statement::{DeclaredType, Statement};
use model::numeric::column::DeclaredDigits;
use model::types::DECIMAL_PRECISION_MAX;
use model::{ColumnType, Result};
use postgres::types::{self, Type};
use sql_syntax::types::{column_type, spelling, wide_numeric_type};
use sql_syntax::walk;
use sqlparser::ast::DataType;
use std::sync::Arc;

/// Empty if the result tells all that there is to know.
pub(super) type Described = Arc<[DescribedField]>;

fn declared_type(field: &types::Field) -> Option<DeclaredType> {
    // The result has the length of a CHAR, and no variable has the precision of an interval.
    let is_new = !matches!(field.ty.element().unwrap_or(field.ty), Type::BPCHAR | Type::INTERVAL);
    let written = sized_type(field.ty, field.modifier).filter(|_| is_new)?;
    let ty = wide_numeric_type(&written).unwrap_or_else(|| column_type(&written)).ok()?;
    // In a variable, this type would count the zeros at the end as padding.
    let digits = Some(DeclaredDigits { precision: DECIMAL_PRECISION_MAX.into(), scale: PADDED_SCALE.into() });
    let ty = match ty {
        PLAIN_NUMERIC => ColumnType::Numeric { digits },
        _ if ty.scalar() == PLAIN_NUMERIC => ColumnType::Numeric { digits }.array(),
        _ => ty,
    };
    Some(DeclaredType { ty, spelling: spelling(&written), domain: None })
}

/// Adds a description to the row type of a result, which may have further columns.
pub(super) fn refined(ty: RowType, described: &[DescribedField]) -> RowType {
    if described.is_empty() {
        return ty;
    }
    let mut fields: Vec<Field> = ty.to_vec();
    for (field, described) in fields.iter_mut().zip(described) {
        field.ty = described.ty.clone().unwrap_or_else(|| field.ty.clone());
        field.record_type.clone_from(&described.record_type);
    }
    fields.into()
}

impl Interpreter<'_> {
    /// Whether the targets are one variable that takes the type of each row.
    pub(super) fn takes_row_type(&self, targets: &[Target]) -> bool {
        let is_record = |it: &Target| matches!(self.compiled.types[it.variable], StoredType::Record);
        matches!(targets, [only] if only.field.is_none() && is_record(only))
    }

    /// Like `describe`, once for all executions of `statement`, which belongs to `bound`.
    pub(super) fn describe_bound<T>(&self, bound: &Bound<T>, statement: &Statement) -> Result<Described> {
        if !self.has_exact_numbers() {
            return Ok(Described::default());
        }
        if let Some(known) = bound.described.get() {
            return Ok(Arc::clone(known));
        }
        let described = self.describe(statement, &self.inputs(&bound.reads.inputs, &self.variables)?)?;
        Ok(Arc::clone(bound.described.get_or_init(|| described)))
    }

    /// For the text of EXECUTE.
    pub(super) fn describe_text(&self, text: &str, inputs: &Inputs) -> Result<Described> {
        let execution = self.execution();
        match execution.executor.parse(execution.cluster, text) {
            Ok(parsed) => self.describe(&parsed.statement, inputs),
            // It has several statements.
            Err(_) => Ok(Described::default()),
        }
    }

    /// For a statement that has returned rows. One that the binder does not describe, such as SHOW, has plain types.
    ///
    /// Errors: those of the statement's budget.
    pub(super) fn describe(&self, statement: &Statement, inputs: &Inputs) -> Result<Described> {
        if !self.has_exact_numbers() {
            return Ok(Described::default());
        }
        let (execution, schema) = (self.execution(), self.schema());
        let parameters: Vec<Type> = inputs.types.iter().map(|ty| Type::of_column(*ty).0).collect();
        let fields = result_fields(&*execution.executor.engine, &*schema, statement, &parameters).unwrap_or_default();
        let may_be_record = |it: &types::Field| matches!(it.ty, Type::TEXT | Type::TEXT_ARRAY) && it.source.is_none();
        let records = if fields.iter().any(may_be_record) { self.record_types(statement, inputs).ok() } else { None };
        model::budget::check()?;
        let mut records = records.into_iter().flatten();
        let describe =
            |it| DescribedField { ty: declared_type(it), record_type: records.next().flatten().map(Box::new) };
        let described: Described = fields.iter().map(describe).collect();
        let adds_nothing = described.iter().all(|it| it.ty.is_none() && it.record_type.is_none());
        Ok(if adds_nothing { Described::default() } else { described })
    }

    fn record_types(&self, statement: &Statement, Inputs { types, values }: &Inputs) -> Result<Vec<Option<DataType>>> {
        let schema = self.schema();
        let Statement::Query(mut query) = with_variable_casts(statement, types, values, &*schema)? else {
            return Ok(Vec::new());
        };
        substitute(&mut query, values);
        walk::change(&mut query, &mut StripLocks::default())?;
        self.execution().executor.engine.record_types(&*schema, &query)
    }
}
