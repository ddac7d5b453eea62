//! The rows about the objects that every database has: schemas, types, languages and so on.

use super::Rows;
use crate::builtins::{self, procedure_oid};
use crate::indexes::{NON_DEFAULT_OPERATOR_CLASSES, NON_DEFAULT_OPERATOR_FAMILIES, access_method};
use crate::names::KEYWORDS;
use crate::snapshot::Catalog;
use model::index::IndexMethod;
use model::routine::Language;
use postgres::oids;
use postgres::types::{TYPES, Type};

pub fn fill_pg_namespace(catalog: &Catalog, rows: &mut Rows) {
    for (name, oid) in catalog.schemas() {
        row!(rows, oid: oid, nspname: name);
        if let Some(object) = catalog.state.schema_object(name) {
            set!(rows, nspowner: oids::of_role(catalog.state.access.owner(&object)), nspacl: catalog.acl(&object));
        }
    }
}

pub fn fill_pg_tablespace(_: &Catalog, rows: &mut Rows) {
    builtins::TABLESPACES.into_iter().for_each(|(oid, name)| row!(rows, oid: oid, spcname: name));
}

pub fn fill_pg_am(_: &Catalog, rows: &mut Rows) {
    row!(rows, oid: builtins::HEAP_ACCESS_METHOD, amname: "heap", amhandler: procedure_oid("heap_tableam_handler"), amtype: 't');
    for method in IndexMethod::ALL {
        let (oid, handler) = access_method(method);
        row!(rows, oid: oid, amname: method.name(), amhandler: procedure_oid(handler), amtype: 'i');
    }
}

pub fn fill_pg_collation(_: &Catalog, rows: &mut Rows) {
    for (oid, name) in builtins::COLLATIONS {
        row!(rows, oid: oid, collname: name, collprovider: 'd');
        if oid != builtins::DEFAULT_COLLATION {
            set!(rows, collprovider: 'c', collcollate: name, collctype: name);
        }
    }
}

pub fn fill_pg_language(_: &Catalog, rows: &mut Rows) {
    row!(rows, oid: builtins::INTERNAL_LANGUAGE, lanname: "internal");
    for language in builtins::LANGUAGES {
        row!(rows,
            oid: builtins::language_oid(language), lanname: language.name(), lanispl: language != Language::Sql,
            lanpltrusted: language != Language::Lua,
        );
    }
}

pub fn fill_pg_opfamily(_: &Catalog, rows: &mut Rows) {
    builtins::OPERATOR_FAMILIES.into_iter().for_each(|(oid, name)| row!(rows, oid: oid, opfname: name));
    for (oid, name, method) in NON_DEFAULT_OPERATOR_FAMILIES {
        row!(rows, oid: oid, opfname: name, opfmethod: access_method(method).0);
    }
}

pub fn fill_pg_opclass(_: &Catalog, rows: &mut Rows) {
    for (ty, oid, family) in builtins::OPERATOR_CLASSES {
        row!(rows, oid: oid, opcname: ty.info().map(|info| format!("{}_ops", info.name)), opcfamily: family, opcintype: ty);
    }
    for class in NON_DEFAULT_OPERATOR_CLASSES {
        row!(rows,
            oid: class.oid, opcname: class.name, opcmethod: access_method(class.method).0, opcfamily: class.family,
            opcintype: class.ty, opcdefault: false,
        );
    }
}

pub fn fill_pg_get_keywords(_: &Catalog, rows: &mut Rows) {
    for (word, keyword) in KEYWORDS.iter() {
        let category = match keyword.category {
            'U' => "unreserved",
            'C' => "unreserved (cannot be function or type name)",
            'T' => "reserved (can be function or type name)",
            _ => "reserved",
        };
        row!(rows,
            word: *word, catcode: keyword.category, catdesc: category, barelabel: keyword.is_bare_label,
            baredesc: if keyword.is_bare_label { "can be bare label" } else { "requires AS" },
        );
    }
}

/// The built-in types, those of users, and the row types of tables and views.
pub fn fill_pg_type(catalog: &Catalog, rows: &mut Rows) {
    let routines = |prefix: &str| ["in", "out", "recv", "send"].map(|end| procedure_oid(&[prefix, end].concat()));
    let set_routines = |rows: &mut Rows, [input, output, receive, send]: [u32; 4]| {
        set!(rows, typinput: input, typoutput: output, typreceive: receive, typsend: send);
    };
    let subscript = procedure_oid("array_subscript_handler");
    for info in TYPES {
        let (ty, storage) = (info.ty, builtins::type_storage(info.ty));
        let is_preferred = matches!(
            ty,
            Type::BOOL | Type::TEXT | Type::OID | Type::FLOAT8 | Type::INET | Type::TIMESTAMPTZ | Type::INTERVAL
        ) || ty == Type::VARBIT;
        row!(rows,
            oid: ty, typname: info.name, typnamespace: oids::PG_CATALOG, typowner: builtins::SUPERUSER_OID,
            typlen: info.length, typtype: if matches!(info.category, 'P' | 'X') { 'p' } else { 'b' },
            typcategory: info.category, typispreferred: is_preferred, typcollation: builtins::collation_oid(ty),
            typelem: info.element.map_or(0, |ty| ty.0), typarray: info.array.map_or(0, |ty| ty.0),
            typsubscript: info.element.map_or(0, |_| subscript),
            typbyval: storage.is_by_value, typalign: storage.alignment, typstorage: storage.strategy,
        );
        set_routines(rows, routines(info.routine_prefix));
    }
    super::user_types::add_to_pg_type(catalog, rows);
    let (of_records, of_arrays) = (routines("record_"), routines("array_"));
    for class in catalog.classes() {
        let Some((row, array)) = class.row_types() else { continue };
        let add = |rows: &mut Rows, oid: u32, routines| {
            row!(rows,
                oid: oid, typnamespace: class.namespace, typowner: oids::of_role(catalog.owner(class)), typlen: -1,
                typalign: 'd', typstorage: 'x',
            );
            set_routines(rows, routines);
        };
        add(rows, row, of_records);
        set!(rows, typname: &class.name, typtype: 'c', typcategory: 'C', typrelid: class.oid, typarray: array);
        add(rows, array, of_arrays);
        set!(rows,
            typname: format!("_{}", class.name), typtype: 'b', typcategory: 'A', typelem: row, typsubscript: subscript,
        );
    }
}
