//! Describes a query in the terms of PostgreSQL's protocol, which has OIDs for types and tables.

use crate::catalog::SchemaCatalog;
use binder::{Binder, Domain, written_type};
use model::Result;
use model::types::TypeSpelling;
use model::user_type::UserType;
use postgres::oids;
use postgres::types::{Field, NO_MODIFIER};
use scalar::{Base, Modifier, Type};
use sql_cluster::Schema;
use sql_engine::planning::{MergedColumn, MergedColumns};
use sql_syntax::types::data_type_of;
use sqlparser::ast::{DataType, ExactNumberInfo, Query, Spanned};

/// PostgreSQL adds the size of a value's header to the modifiers of strings and numbers.
const HEADER_BYTES: i32 = 4;
/// The modifier of an interval with all its units has these bits beside the precision.
const ALL_UNITS: i32 = 0x7fff << 16;
/// The bits that hold the scale of a NUMERIC, which may be negative.
const SCALE_BITS: i32 = 0x7ff;

/// See `Planner::describe`.
pub fn describe(catalog: &SchemaCatalog<'_>, query: &Query, parameters: &mut [Base]) -> Result<Vec<Field>> {
    let declared = parameters.iter().map(|ty| type_of_oid(*ty, catalog.schema)).collect();
    let binder = Binder::new(catalog, catalog.style, declared);
    let has_literals = parameters.contains(&Base::UNSPECIFIED);
    let described = if has_literals { binder.with_parameters_as_literals() } else { binder }.describe(query)?;
    for (at, (known, inferred)) in parameters.iter_mut().zip(&described.parameters).enumerate() {
        if *known == Base::UNKNOWN {
            *known = described.domains.get(&at).map_or(inferred.base(), |domain| oid_of_domain(domain, inferred));
        }
    }
    let fields = described.columns.into_iter().map(|column| {
        let ty = &column.field.ty;
        let field = Field { modifier: modifier(ty), ..Field::new(column.field.name, sent_type(ty)) };
        match column.origin {
            Some((table, name)) => with_source(field, &table, &name, catalog.schema),
            None => field,
        }
    });
    Ok(fields.collect())
}

/// See `Planner::record_types`.
pub fn record_types(catalog: &SchemaCatalog<'_>, query: &Query) -> Result<Vec<Option<DataType>>> {
    let has_records = |ty: &&Type| matches!(ty.element().unwrap_or(ty), Type::Record(_));
    let columns = Binder::new(catalog, catalog.style, Vec::new()).describe(query)?.columns;
    Ok(columns.iter().map(|column| Some(&column.field.ty).filter(has_records).and_then(written_type)).collect())
}

/// See `MergedColumns`. A view with these casts must be readable without the binder too.
pub fn merged_columns(catalog: &SchemaCatalog<'_>, query: &Query) -> Result<MergedColumns> {
    let cast_to = |ty: Type| match ty.base() {
        Base::NUMERIC => Some(DataType::Numeric(ExactNumberInfo::None)),
        // Their values are those of the string that is converted.
        Base::VARCHAR | Base::BPCHAR => None,
        _ => data_type_of(ty.without_modifier().column_type()?).ok(),
    };
    let converted = Binder::new(catalog, catalog.style, Vec::new()).converted_columns(query)?.into_iter().map(|it| {
        ((it.joined.span(), it.name), MergedColumn { is_right: it.is_right, cast: it.cast.and_then(cast_to) })
    });
    Ok(converted.collect())
}

/// The port has no binary format for records, and a table's row has no OID that clients could look up.
fn sent_type(ty: &Type) -> Base {
    match ty.base() {
        Base::RECORD => Base::TEXT,
        Base::RECORD_ARRAY => Base::TEXT_ARRAY,
        other => other,
    }
}

/// `ty` is the base type of the domain, or an array of it.
fn oid_of_domain(domain: &Domain, ty: &Type) -> Base {
    let oid = Base::of_user_type(&domain.name);
    oid.array().filter(|_| domain.is_element_of(ty)).unwrap_or(oid)
}

/// A parameter of a type that does not exist here is read as a literal.
fn type_of_oid(oid: Base, schema: &dyn Schema) -> Type {
    if !oid.is_user_defined() {
        return if oid.info().is_some() { oid.into() } else { Type::UNKNOWN };
    }
    let element = match schema.catalog().and_then(|catalog| schema.user_type(catalog.user_type_name(oid)?)) {
        Some(UserType::Enum(definition)) => Type::Enum(definition.intern()),
        Some(UserType::Domain(domain)) => Type::of_column(domain.ty, domain.spelling).without_modifier(),
        None => return Type::UNKNOWN,
    };
    if oid.is_enum() { element } else { element.array() }
}

fn modifier(ty: &Type) -> i32 {
    match (ty.element().unwrap_or(ty).base(), ty.modifier()) {
        (_, Modifier::None | Modifier::LastUnit(_)) => NO_MODIFIER,
        (Base::BIT | Base::VARBIT, Modifier::Length(length)) => 0_i32.saturating_add_unsigned(length),
        (_, Modifier::Length(length)) => HEADER_BYTES.saturating_add_unsigned(length),
        (_, Modifier::Decimal { precision, scale }) => {
            (i32::from(precision) << 16 | i32::from(scale) & SCALE_BITS) + HEADER_BYTES
        }
        (Base::INTERVAL, Modifier::Precision(digits)) => ALL_UNITS | i32::from(digits),
        (_, Modifier::Precision(digits)) => digits.into(),
    }
}

/// Point statements and RETURNING send a stored value as it is, so only such a column can be padded.
fn with_source(field: Field, table: &str, column: &str, schema: &dyn Schema) -> Field {
    let Some(table) = schema.table(table) else { return field };
    let Some(position) = table.column_position(column) else { return field };
    let number = oids::numbered_columns(&table).position(|known| known == position);
    Field {
        source: number.map(|index| (oids::of_table(&table), index as i16 + 1)),
        is_padded: matches!(table.columns[position].spelling, Some(TypeSpelling::Numeric)),
        ..field
    }
}
