//! The functions and casts that read the catalog. They are those of the query's `QueryCatalog`, and run on the router.

use super::{Lowered, Origin, call};
use crate::kernels::NameConversion;
use crate::{Planner, expected};
use datafusion::error::Result as DfResult;
use datafusion::logical_expr::ScalarUDF;
use pgcatalog::functions::{FUNCTIONS, NAME_SUBSCRIPT, RECORD_FUNCTIONS};
use scalar::object_names::{self, has_names, printed_type};
use scalar::table::Kind;
use scalar::{Base, Entry, Type};
use sql_functions::functions::catalog::{Operation, QueryCatalog};
use sql_functions::functions::catalog_values::arrow_type_of;
use sql_syntax::call::TYPE_OF;
use std::sync::Arc;

/// Whether a cast among the catalog's types changes neither the value nor its form. Conditions and joins on names and
/// OIDs then stay DataFusion's own operators.
fn keeps_value(entry: &Entry, from: &Type, to: &Type) -> bool {
    let is_oid = |base: Base| base == Base::OID || base.is_oid_alias();
    match (from.base(), to.base()) {
        _ if !matches!(entry.kind, Kind::Cast(_)) => entry.id == "vector_elements(any)",
        (Base::NAME | Base::CHAR | Base::PG_NODE_TREE, to) => matches!(to, Base::TEXT | Base::VARCHAR),
        (from, to) => is_oid(from) && (is_oid(to) || to == Base::INT8),
    }
}

/// None unless the call only gives its operand another type.
pub(super) fn retyped(entry: &Entry, operand: &Lowered, ty: &Type) -> Option<Lowered> {
    let origin = if operand.is_stored() { Origin::Stored } else { Origin::Other };
    keeps_value(entry, &operand.ty, ty).then(|| Lowered { ty: ty.clone(), origin, ..operand.clone() })
}

impl Planner<'_> {
    /// None for any other entry.
    pub(super) fn catalog_call(
        &self,
        entry: &'static Entry,
        operands: &[Lowered],
        ty: &Type,
    ) -> DfResult<Option<Lowered>> {
        let converts = [object_names::PRINT, object_names::READ].contains(&entry.id.as_str())
            || matches!(entry.kind, Kind::Cast(_)) && has_names(ty);
        if let (true, [operand]) = (converts, operands) {
            return self.convert_names(operand, ty).map(Some);
        }
        let mut functions = FUNCTIONS.iter().chain(RECORD_FUNCTIONS).chain([&NAME_SUBSCRIPT]);
        let Some(function) = functions.find(|it| it.name == entry.signature.name) else { return Ok(None) };
        let arguments = operands.iter().map(|it| Ok(self.catalog_argument(it)?.expr)).collect::<DfResult<_>>()?;
        let expr = self.query_catalog()?.call(Operation::Call(function), arguments);
        if matches!(ty, Type::Record(_)) {
            return self.read_records(Lowered::general(expr, Type::TEXT), entry, ty).map(Some);
        }
        Ok(Some(Lowered::new(expr, ty.clone(), arrow_type_of(function.returns))))
    }

    /// Takes the result of one of `RECORD_FUNCTIONS`.
    fn read_records(&self, text: Lowered, entry: &Entry, row: &Type) -> DfResult<Lowered> {
        let read = |ty| self.apply(&scalar::Operation::CastViaText, std::slice::from_ref(&text), ty);
        if !entry.signature.returns_set {
            return read(row.clone());
        }
        self.apply_by_id("unnest(anyarray)", &[read(row.clone().array())?], row.clone())
    }

    /// Replaces each `regclass` and the like in a value with the name of its object.
    pub(crate) fn with_names(&self, value: &Lowered) -> DfResult<Lowered> {
        if has_names(&value.ty) { self.convert_names(value, &printed_type(&value.ty)) } else { Ok(value.clone()) }
    }

    /// A constant is converted at once, so that a list of them is a constant too. If that fails for a literal, the
    /// statement fails, as in PostgreSQL; otherwise only a row that reaches it does.
    fn convert_names(&self, value: &Lowered, to: &Type) -> DfResult<Lowered> {
        let conversion = NameConversion { catalog: self.query_catalog()?, types: [value.ty.clone(), to.clone()] };
        match value.as_constant().map(|constant| conversion.apply(vec![constant.clone()])) {
            Some(Ok(mut converted)) => Lowered::constant(expected(converted.pop(), "a name")?, to.clone()),
            Some(Err(error)) if value.ty.is_unknown() => Err(error),
            _ => Ok(Lowered::general(ScalarUDF::from(conversion).call(vec![value.expr.clone()]), to.clone())),
        }
    }

    /// The functions take a vector or an array as a list, and a size as an integer.
    fn catalog_argument(&self, value: &Lowered) -> DfResult<Lowered> {
        let step = match value.ty.base() {
            Base::NUMERIC => call("::int8(numeric)", [], Type::INT8)?,
            base @ (Base::OIDVECTOR | Base::ACLITEM_ARRAY | Base::TEXT_ARRAY) => {
                return self.convert(value, &arrow_type_of(base));
            }
            _ => return Ok(value.clone()),
        };
        self.apply(&step.operation, std::slice::from_ref(value), step.ty)
    }

    /// The engine hands out the catalog only as a part of its functions.
    fn query_catalog(&self) -> DfResult<Arc<QueryCatalog>> {
        expected(self.names.get_function_meta(TYPE_OF).and_then(|function| QueryCatalog::of(&function)), "the catalog")
    }
}
