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
use scalar::{Base, Expr, Operation, Type, object_names};
use sql_cluster::result::{ResultColumn, ResultType};
use sql_functions::types::{ENCODED_MARK, POSTGRES_TYPE_MARK, TYPE_MARK, type_text};
use std::collections::BTreeMap;

/// The type of a column that holds the values of one of the catalog's types, which keep their own in a result's marks.
fn catalog_column_type(ty: &Type) -> Option<ColumnType> {
    Some(match ty.element().unwrap_or(ty).base() {
        Base::OID | Base::XID => ColumnType::BigInt,
        Base::INT2VECTOR => ColumnType::SmallInt.array(),
        Base::OIDVECTOR => ColumnType::BigInt.array(),
        Base::CHAR | Base::ACLITEM | Base::PG_NODE_TREE | Base::ANYARRAY => ColumnType::Text,
        base if base.is_oid_alias() => ColumnType::Text,
        _ => return None,
    })
    .map(|column| if ty.element().is_some() && column.element().is_none() { column.array() } else { column })
}

fn as_column_value(value: Expr) -> Expr {
    if value.ty.column_type().is_some() || catalog_column_type(&value.ty).is_some() {
        return value;
    }
    let value = object_names::printed(value);
    match value.ty.element().cloned() {
        Some(element) => {
            let each = as_column_value(Expr::new(Operation::Subject, [], element));
            let ty = each.ty.clone().array();
            Expr::new(Operation::ForEach, [value, each], ty)
        }
        None => Expr::new(Operation::CastViaText, [value], Type::TEXT),
    }
}

/// Results have only the types of columns, so a record is sent as its text.
pub fn convert_to_column_types(bound: &mut BoundQuery) {
    for output in &mut bound.query.outputs {
        output.value = as_column_value(std::mem::replace(&mut output.value, Expr::boolean(false)));
    }
}

fn column_type(ty: &Type) -> ColumnType {
    ty.column_type().or_else(|| catalog_column_type(ty)).unwrap_or(ColumnType::Text)
}

pub fn columns(bound: &BoundQuery) -> Vec<ResultColumn> {
    let result_type = |ty: &Type| match ResultType::from(column_type(ty)) {
        ResultType::Text if ty.base() == Base::BPCHAR => ResultType::ANY_CHAR,
        other => other.without_padding(),
    };
    bound.query.outputs.iter().map(|it| ResultColumn { name: it.name.clone(), ty: result_type(&it.value.ty) }).collect()
}

impl Planner<'_> {
    pub(crate) fn result_column(&mut self, value: &Lowered) -> DfResult<df::Expr> {
        let (base, value) = (value.ty.base(), &self.with_names(value)?);
        let is_plain = matches!(value.form, DataType::Decimal128(..))
            || value.ty.element().is_none() && base != Base::NUMERIC && !base.is_vector();
        let form = match value.form {
            DataType::Decimal128(..) => value.form.clone(),
            _ if is_plain => general_form(&value.ty),
            _ => ENCODED,
        };
        let mut marks = BTreeMap::from([(POSTGRES_TYPE_MARK.to_owned(), base.0.to_string())]);
        if form == ENCODED || form.is_string() {
            let key = if form == ENCODED { ENCODED_MARK } else { TYPE_MARK };
            marks.insert(key.to_owned(), type_text(column_type(&value.ty).with_bits_as_varbit()));
        }
        let expr = self.convert(value, &form)?.expr;
        Ok(expr.alias_with_metadata(self.new_name().name, Some(FieldMetadata::new(marks))))
    }
}
