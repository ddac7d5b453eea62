//! Gives the outputs of a statement the forms and the marks from which the engine encodes a result.

use crate::Planner;
use crate::exprs::Lowered;
use crate::forms::{ENCODED, general_form};
use binder::relation::BoundQuery;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::metadata::FieldMetadata;
use datafusion::error::Result as DfResult;
use datafusion::logical_expr as df;
use model::ColumnType;
use scalar::{Base, Expr, Operation, Type};
use sql_cluster::result::ResultColumn;
use sql_functions::types::{ENCODED_MARK, POSTGRES_TYPE_MARK, TYPE_MARK, type_text};
use std::collections::BTreeMap;

fn as_column_value(value: Expr) -> Expr {
    match (value.ty.element().cloned(), value.ty.base()) {
        _ if value.ty.column_type().is_some() => value,
        (Some(element), _) => {
            let each = as_column_value(Expr::new(Operation::Subject, [], element));
            let ty = each.ty.clone().array();
            Expr::new(Operation::ForEach, [value, each], ty)
        }
        (None, Base::OID | Base::XID) => Expr::new(Operation::CastViaText, [value], Type::INT8),
        (None, _) => Expr::new(Operation::CastViaText, [value], Type::TEXT),
    }
}

/// Results have only the types of columns, so a record is sent as its text.
pub fn convert_to_column_types(bound: &mut BoundQuery) {
    for output in &mut bound.query.outputs {
        output.value = as_column_value(std::mem::replace(&mut output.value, Expr::boolean(false)));
    }
}

fn column_type(ty: &Type) -> ColumnType {
    ty.column_type().unwrap_or(ColumnType::Text)
}

pub fn columns(bound: &BoundQuery) -> Vec<ResultColumn> {
    let outputs = bound.query.outputs.iter();
    outputs.map(|it| ResultColumn { name: it.name.clone(), ty: column_type(&it.value.ty).into() }).collect()
}

impl Planner<'_> {
    pub(crate) fn result_column(&mut self, value: &Lowered) -> DfResult<df::Expr> {
        let is_plain = matches!(value.form, DataType::Decimal128(..))
            || value.ty.element().is_none() && value.ty.base() != Base::NUMERIC;
        let form = match value.form {
            DataType::Decimal128(..) => value.form.clone(),
            _ if is_plain => general_form(&value.ty),
            _ => ENCODED,
        };
        let mut marks = BTreeMap::from([(POSTGRES_TYPE_MARK.to_owned(), value.ty.base().0.to_string())]);
        if form == ENCODED || form.is_string() {
            let key = if form == ENCODED { ENCODED_MARK } else { TYPE_MARK };
            marks.insert(key.to_owned(), type_text(column_type(&value.ty).with_bits_as_varbit()));
        }
        let expr = self.convert(value, &form)?.expr;
        Ok(expr.alias_with_metadata(self.new_name().name, Some(FieldMetadata::new(marks))))
    }
}
