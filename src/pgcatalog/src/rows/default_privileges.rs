//! The rows of `pg_default_acl`.

use super::Rows;
use crate::objects::find_unused_oid;
use crate::privileges::Grant;
use crate::snapshot::Catalog;
use model::default_privileges::ObjectKind;
use postgres::oids;
use std::collections::BTreeMap;

pub fn fill_pg_default_acl(catalog: &Catalog, rows: &mut Rows) {
    let mut taken = BTreeMap::new();
    for (scope, list) in catalog.state.access.defaults.iter() {
        let (role, mut list) = (oids::of_role(scope.creator), list.clone());
        // The default privileges for the whole database replace the built-in ones, and so include the owner's.
        if !scope.is_in_schema {
            list.entry(scope.creator).or_default().rights = scope.kind.rights();
        }
        let item = |(grantee, held)| catalog.acl_item(&Grant { grantor: scope.creator, grantee, held });
        let namespace = if scope.is_in_schema { scope.namespace.map_or(oids::PUBLIC, oids::of_schema) } else { 0 };
        let kind = match scope.kind {
            ObjectKind::Tables => 'r',
            ObjectKind::Sequences => 'S',
            ObjectKind::Routines => 'f',
        };
        // PostgreSQL sorts these lists by OID.
        let mut list: Vec<_> = list.into_iter().collect();
        list.sort_by_key(|(grantee, _)| oids::of_role(*grantee));
        let oid = find_unused_oid(&taken, oids::of_hashed_object, role, &format!("{kind}{namespace}"));
        taken.insert(oid, ());
        row!(rows,
            oid: oid, defaclrole: role, defaclnamespace: namespace, defaclobjtype: kind,
            defaclacl: list.into_iter().map(item).collect::<Vec<_>>(),
        );
    }
}
