//! The rows about enums and domains.

use super::Rows;
use crate::builtins::{self, procedure_oid};
use crate::snapshot::Catalog;
use model::user_type::UserType;
use postgres::oids;
use postgres::types::Type;

/// Adds the rows of enums and domains, and those of their array types, to `pg_type`.
pub(super) fn add_to_pg_type(catalog: &Catalog, rows: &mut Rows) {
    for (name, owned) in &catalog.state.schema.types {
        let (ty, bare) = (Type::of_user_type(name), catalog.bare_name(name));
        let add = |rows: &mut Rows, input: &str, output: &str| {
            let routine = |prefix: &str, end: &str| procedure_oid(&[prefix, end].concat());
            row!(rows,
                typnamespace: catalog.namespace_of(name), typalign: 'i',
                typowner: oids::of_role(catalog.state.owner_of_type(name)),
                typinput: routine(input, "in"), typreceive: routine(input, "recv"),
                typoutput: routine(output, "out"), typsend: routine(output, "send"),
            );
        };
        match &owned.definition {
            UserType::Enum(_) => {
                add(rows, "enum_", "enum_");
                set!(rows, typtype: 'e', typcategory: 'E', typlen: 4, typbyval: true, typstorage: 'p');
            }
            UserType::Domain(domain) => {
                let (base, modifier) = Type::of_spelling(domain.ty, domain.spelling);
                let (storage, default) = (builtins::type_storage(base), catalog.domain_default_text(domain));
                let of_enums = if base.is_array() { ("array_", 'A') } else { ("enum_", 'E') };
                let (output, category) = base.info().map_or(of_enums, |info| (info.routine_prefix, info.category));
                add(rows, "domain_", output);
                set!(rows,
                    typtype: 'd', typcategory: category, typlen: base.length(), typbyval: storage.is_by_value,
                    typalign: storage.alignment, typstorage: storage.strategy, typbasetype: base, typtypmod: modifier,
                    typnotnull: !domain.nullable, typcollation: builtins::collation_oid(base),
                    typndims: i32::from(base.is_array()), typdefaultbin: default.clone(), typdefault: default,
                );
            }
        }
        set!(rows, oid: ty, typname: bare, typarray: ty.array());
        add(rows, "array_", "array_");
        set!(rows,
            oid: ty.array(), typname: format!("_{bare}"), typtype: 'b', typcategory: 'A', typlen: -1, typstorage: 'x',
            typelem: ty, typsubscript: procedure_oid("array_subscript_handler"),
        );
    }
}

/// Fills `pg_enum`. Nothing refers to the OID of a label. The OIDs ascend, because some clients sort by them.
pub fn fill_pg_enum(catalog: &Catalog, rows: &mut Rows) {
    let mut free_oids = oids::DATABASE..;
    for (name, owned) in &catalog.state.schema.types {
        let UserType::Enum(definition) = &owned.definition else { continue };
        let ty = Type::of_user_type(name);
        for (label, number) in definition.labels.iter().zip(1_u32..) {
            row!(rows, oid: free_oids.next(), enumtypid: ty, enumsortorder: f64::from(number), enumlabel: label);
        }
    }
}

/// The domains' rows of `pg_constraint`.
pub(super) fn add_to_pg_constraint(catalog: &Catalog, rows: &mut Rows) {
    for (oid, domain, check) in catalog.domain_checks() {
        row!(rows,
            oid: oid, conname: &check.name, contype: 'c', contypid: Type::of_user_type(&domain.name), confupdtype: ' ',
            confdeltype: ' ', confmatchtype: ' ', conbin: catalog.text_with_schemas(&check.program.text),
            connamespace: catalog.namespace_of(&domain.name),
        );
    }
}
