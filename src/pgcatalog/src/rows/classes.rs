//! The rows about tables, views, sequences and their columns.

use super::Rows;
use crate::builtins::{self, HEAP_ACCESS_METHOD};
use crate::comments::COMMENTED_CATALOGS;
use crate::definitions::{TextForm, type_without_modifier};
use crate::indexes;
use crate::objects::{self, Class, ClassKind};
use crate::relations;
use crate::sequences::{last_value, rights_to_read_sequence};
use crate::snapshot::Catalog;
use model::{ColumnType, Sequence, Table};
use postgres::oids;
use postgres::types::Type;

/// The size of PostgreSQL's pages.
const PAGE_BYTES: u64 = 8192;

pub fn fill_pg_class(catalog: &Catalog, rows: &mut Rows) {
    for class in catalog.classes() {
        row!(rows,
            oid: class.oid, relname: &class.name, relnamespace: class.namespace, relkind: class.code(),
            relowner: oids::of_role(catalog.owner(class)), relacl: catalog.class_acl(class),
            reltype: class.row_types().map_or(0, |(row, _)| row),
            relpersistence: if class.is_temporary() { 't' } else { 'p' },
        );
        let pages = catalog.estimated_bytes(class).div_ceil(PAGE_BYTES).min(i32::MAX as u64);
        match &class.kind {
            ClassKind::Table(table) => set!(rows,
                relam: HEAP_ACCESS_METHOD, relfilenode: class.oid, relreplident: 'd', relnatts: oids::numbered_columns(table).count(),
                relhasindex: objects::has_indexes(table), relhastriggers: objects::has_triggers(table),
                relchecks: table.checks.len(), relpages: pages,
                reltuples: Some(catalog.estimated_rows(table)).filter(|rows| *rows > 0).map_or(-1.0, |rows| rows as f64),
            ),
            ClassKind::Index(key) => set!(rows,
                relam: indexes::access_method(key.definition.method).0, relfilenode: class.oid,
                relnatts: key.attributes().count(), relpages: pages.max(1),
                reltuples: catalog.estimated_rows(&key.table) as f64,
            ),
            ClassKind::View(view, _) => set!(rows, relnatts: view.columns.len(), relhasrules: true),
            ClassKind::Sequence(..) => set!(rows, relfilenode: class.oid, relnatts: 3, relpages: 1, reltuples: 1.0),
            ClassKind::System(relation) => {
                set!(rows, relnatts: relation.columns.len(), relam: if class.code() == 'r' { HEAP_ACCESS_METHOD } else { 0 });
            }
        }
    }
}

pub fn fill_pg_attribute(catalog: &Catalog, rows: &mut Rows) {
    for class in catalog.classes() {
        for attribute in catalog.attributes(class) {
            let (ty, storage) = (attribute.ty, builtins::type_storage(attribute.ty));
            row!(rows,
                attrelid: class.oid, attname: attribute.name, attnum: attribute.number, atttypid: ty,
                atttypmod: attribute.modifier, attlen: ty.length(), attnotnull: !attribute.is_nullable,
                attbyval: storage.is_by_value, attalign: storage.alignment, attstorage: storage.strategy,
                attcollation: builtins::collation_oid(ty), attndims: i32::from(ty.is_array()),
            );
            if let Some(domain) = attribute.column.and_then(|column| column.domain.as_ref()) {
                set!(rows, atttypid: Type::of_user_type(&domain.name), atttypmod: -1);
            }
            match attribute.column {
                Some(column) if column.hidden => set!(rows,
                    attname: format!("........pg.dropped.{}........", attribute.number), attisdropped: true,
                    atttypid: 0, attstattarget: 0,
                ),
                Some(column) => set!(rows,
                    atthasdef: objects::has_default(column),
                    attgenerated: column.generation_expression().map_or("", |_| "s"),
                    attidentity: objects::is_identity_always(column).map_or("", |always| if always { "a" } else { "d" }),
                ),
                None => {}
            }
        }
    }
}

/// Fills `pg_attrdef`. Its `adbin` holds SQL text, not an expression tree as in PostgreSQL.
pub fn fill_pg_attrdef(catalog: &Catalog, rows: &mut Rows) {
    for (oid, default) in &catalog.objects().defaults {
        let (table, at) = (&default.table, default.position);
        row!(rows,
            oid: *oid, adrelid: oids::of_table(table), adnum: oids::column_number(table, at),
            adbin: catalog.default_text(table, &table.columns[at], TextForm::Plain),
        );
    }
}

pub fn fill_pg_description(catalog: &Catalog, rows: &mut Rows) {
    for name in COMMENTED_CATALOGS {
        for oid in catalog.commentable_oids(name) {
            if let Some(text) = catalog.object_comment(name, oid) {
                row!(rows, objoid: oid, classoid: relations::oid_of(name), objsubid: 0, description: text);
            }
        }
    }
    let pg_class = relations::oid_of("pg_class");
    for class in catalog.classes() {
        for (number, text) in catalog.column_comments(class) {
            row!(rows, objoid: class.oid, classoid: pg_class, objsubid: number, description: text);
        }
    }
}

pub fn fill_pg_rewrite(catalog: &Catalog, rows: &mut Rows) {
    for class in catalog.classes() {
        if let ClassKind::View(view, _) = &class.kind {
            row!(rows, oid: oids::of_rule(class.oid), ev_class: class.oid, ev_action: &view.text);
        }
    }
}

pub(super) fn all_sequences(catalog: &Catalog) -> impl Iterator<Item = (&Class, &Sequence, Type)> {
    catalog.classes().filter_map(|class| match &class.kind {
        ClassKind::Sequence(sequence, _) => {
            Some((class, sequence, type_without_modifier(sequence.ty.unwrap_or(ColumnType::BigInt))))
        }
        _ => None,
    })
}

pub fn fill_pg_sequence(catalog: &Catalog, rows: &mut Rows) {
    for (class, sequence, ty) in all_sequences(catalog) {
        row!(rows,
            seqrelid: class.oid, seqtypid: ty, seqstart: sequence.start, seqincrement: sequence.increment,
            seqmax: sequence.max, seqmin: sequence.min, seqcache: sequence.declared_cache(),
            seqcycle: sequence.cycle,
        );
    }
}

pub fn fill_pg_sequences(catalog: &Catalog, rows: &mut Rows) {
    for (class, sequence, ty) in all_sequences(catalog) {
        if catalog.is_other_temporary_schema(class.schema()) {
            continue;
        }
        let last = catalog.state.sequences.running.get(&sequence.id).and_then(last_value);
        let may_read = !catalog.rights(&catalog.by, class).and(rights_to_read_sequence()).is_empty();
        row!(rows,
            schemaname: class.schema(), sequencename: &class.name, sequenceowner: catalog.role_name(catalog.owner(class)),
            data_type: ty, start_value: sequence.start, min_value: sequence.min, max_value: sequence.max,
            increment_by: sequence.increment, cache_size: sequence.declared_cache(),
            last_value: last.filter(|_| may_read),
            cycle: sequence.cycle,
        );
    }
}

pub fn fill_pg_tables(catalog: &Catalog, rows: &mut Rows) {
    for class in catalog.classes().filter(|class| class.code() == 'r') {
        let has = |test: fn(&Table) -> bool| matches!(&class.kind, ClassKind::Table(table) if test(table));
        row!(rows,
            schemaname: class.schema(), tablename: &class.name, tableowner: catalog.role_name(catalog.owner(class)),
            hasindexes: has(objects::has_indexes), hastriggers: has(objects::has_triggers),
        );
    }
}

pub fn fill_pg_views(catalog: &Catalog, rows: &mut Rows) {
    for class in catalog.classes().filter(|class| class.code() == 'v') {
        row!(rows,
            schemaname: class.schema(), viewname: &class.name, viewowner: catalog.role_name(catalog.owner(class)),
            definition: catalog.view_text(class, TextForm::Plain),
        );
    }
}

/// The counters of scans and changes are NULL: they are not collected.
pub fn fill_pg_stat_tables(catalog: &Catalog, rows: &mut Rows) {
    for (class, table) in catalog.tables() {
        row!(rows,
            relid: class.oid, schemaname: class.schema(), relname: &class.name,
            n_live_tup: catalog.estimated_rows(table), n_dead_tup: 0, vacuum_count: 0, autovacuum_count: 0,
        );
    }
}

/// Fills `pg_statio_all_tables` and `pg_statio_user_tables`. Reads are not counted. Clients use these rows to find the
/// OID of a table.
pub fn fill_pg_statio_tables(catalog: &Catalog, rows: &mut Rows) {
    for (class, _) in catalog.tables() {
        row!(rows, relid: class.oid, schemaname: class.schema(), relname: &class.name);
    }
}
