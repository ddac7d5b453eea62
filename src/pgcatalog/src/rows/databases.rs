//! The rows about the databases of the cluster.

use super::Rows;
use super::roles::assignments;
use crate::snapshot::Catalog;
use catalog::access::{Database, Object};
use model::Rights;
use model::access::PUBLIC;
use postgres::oids;

const PG_DATABASE: u32 = 1262;

impl Catalog {
    /// All databases, in the order of their creation.
    pub(crate) fn databases(&self) -> Vec<&Database> {
        let mut all: Vec<_> = self.state.access.databases().collect();
        all.sort_by_key(|database| database.id);
        all
    }
}

pub fn fill_pg_database(catalog: &Catalog, rows: &mut Rows) {
    let mut access = catalog::Access::clone(&catalog.state.access);
    for database in catalog.databases() {
        access.enter(database.id);
        let grants = crate::privileges::grants(&access, &Object::Database);
        // The access control list is NULL while everybody may connect and create temporary objects, as by default.
        let is_default = matches!(&grants[..], [owner, other]
            if other.grantee == PUBLIC && other.held.rights == owner.held.rights && !owner.held.rights.has(Rights::CREATE));
        let acl: Vec<_> =
            grants.iter().filter(|it| !it.held.rights.is_empty()).map(|it| catalog.acl_item(it)).collect();
        row!(rows,
            oid: oids::of_database(database.id), datname: catalog.state.database_name(database.id),
            datdba: oids::of_role(access.owner(&Object::Database)), datistemplate: database.is_template,
            datallowconn: !database.refuses_connections, datconnlimit: database.connections_max.map_or(-1, i64::from),
            datacl: (!is_default).then_some(acl),
        );
    }
}

pub fn fill_pg_db_role_setting(catalog: &Catalog, rows: &mut Rows) {
    let mut access = catalog::Access::clone(&catalog.state.access);
    for Database { id, .. } in catalog.databases() {
        access.enter(*id);
        for (scope, list) in access.session_defaults.iter().filter(|(scope, _)| scope.is_in_database || id.is_main()) {
            row!(rows,
                setdatabase: if scope.is_in_database { oids::of_database(*id) } else { 0 },
                setrole: scope.role.map_or(0, oids::of_role), setconfig: assignments(list),
            );
        }
    }
}

pub fn fill_pg_shdescription(catalog: &Catalog, rows: &mut Rows) {
    for database in catalog.databases() {
        if let Some(comment) = &database.comment {
            row!(rows, objoid: oids::of_database(database.id), classoid: PG_DATABASE, description: comment);
        }
    }
}

/// Fills a view of statistics that has a row for each database.
pub fn fill_statistics(catalog: &Catalog, rows: &mut Rows) {
    for Database { id, .. } in catalog.databases() {
        row!(rows, datid: oids::of_database(*id), datname: catalog.state.database_name(*id));
    }
}
