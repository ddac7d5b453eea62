//! The parameters to which the binder has given a domain, as in `$1::code`.
//!
//! Clients are told the base type. A cast would cut a value that is too long for it, so the port checks the length first.

use model::user_type::UserType;
use model::{ColumnType, text};
use postgres::types::Type;
use sql_cluster::Schema;

/// Replaces a domain, or an array of one, with its base type. Returns the type that a value must fit, if that has a length.
pub(super) fn take_domain(ty: &mut Type, schema: &dyn Schema) -> Option<ColumnType> {
    if !ty.is_user_defined() {
        return None;
    }
    let UserType::Domain(domain) = schema.user_type(schema.catalog()?.user_type_name(*ty)?)? else { return None };
    let base = if ty.is_array() { domain.ty.array() } else { domain.ty };
    *ty = Type::of_spelling(base, domain.spelling).0;
    let element = base.scalar();
    (text::is_text(element) && element != ColumnType::Text || element.is_bit_string()).then_some(base)
}
