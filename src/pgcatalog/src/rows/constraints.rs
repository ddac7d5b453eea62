//! The rows about indexes, constraints and the dependencies between objects.

use super::Rows;
use crate::definitions::TextForm;
use crate::indexes::operator_class;
use crate::objects::{self, Class, ClassKind, ConstraintKind, Key, column_numbers};
use crate::snapshot::Catalog;
use crate::{builtins, definitions, named_objects, relations};
use model::routine::BodyForm;
use model::{Column, Deferral, Generated, PrivilegeTarget, Table};
use postgres::oids;
use postgres::types::Type;
use std::collections::BTreeSet;

pub(super) fn all_indexes(catalog: &Catalog) -> impl Iterator<Item = (&Class, &Key)> {
    catalog.classes().filter_map(|class| match &class.kind {
        ClassKind::Index(key) => Some((class, key)),
        _ => None,
    })
}

pub fn fill_pg_index(catalog: &Catalog, rows: &mut Rows) {
    for (class, key) in all_indexes(catalog) {
        let (table, definition) = (&key.table, &key.definition);
        let typed = || definition.keys.iter().zip(key.attributes()).map(|(part, (_, (ty, _)))| (&part.options, ty));
        let collations: Vec<u32> = typed().map(|(_, ty)| builtins::collation_oid(ty)).collect();
        let classes: Vec<u32> = typed().map(|(options, ty)| operator_class(options, ty)).collect();
        let flags: Vec<i16> =
            typed().map(|(it, _)| i16::from(it.is_descending) + 2 * i16::from(it.nulls_first)).collect();
        let numbers = definition.keys.iter().map(|part| part.column().map_or(0, |at| oids::column_number(table, at)));
        let numbers: Vec<i16> = numbers.chain(column_numbers(table, &definition.included)).collect();
        let text = |program| catalog.expression_text(table, program, TextForm::Plain);
        let expressions: Vec<String> = definition.keys.iter().filter_map(|part| part.expression()).map(text).collect();
        row!(rows,
            indexrelid: class.oid, indrelid: oids::of_table(table), indnatts: numbers.len(), indnkeyatts: flags.len(),
            indisunique: key.is_unique, indisprimary: key.is_primary, indisvalid: key.is_valid,
            indkey: numbers, indoption: flags, indcollation: collations, indclass: classes,
            indexprs: (!expressions.is_empty()).then(|| expressions.join(", ")),
            indpred: definition.predicate.as_ref().map(text),
        );
    }
}

pub fn fill_pg_indexes(catalog: &Catalog, rows: &mut Rows) {
    for (class, key) in all_indexes(catalog) {
        row!(rows,
            schemaname: class.schema(), tablename: catalog.bare_name(&key.table.name), indexname: &class.name,
            indexdef: catalog.index_text(&class.name, key, TextForm::Plain),
        );
    }
}

/// Fills `pg_constraint`. Its `conbin` holds SQL text, not an expression tree as in PostgreSQL.
pub fn fill_pg_constraint(catalog: &Catalog, rows: &mut Rows) {
    super::user_types::add_to_pg_constraint(catalog, rows);
    super::triggers::add_to_pg_constraint(catalog, rows);
    for (oid, constraint) in &catalog.objects().constraints {
        let (table, columns) = (&constraint.table, constraint.columns());
        row!(rows,
            oid: *oid, conname: &constraint.name, conrelid: oids::of_table(table), conindid: constraint.index,
            conkey: (!columns.is_empty()).then(|| column_numbers(table, &columns)), connoinherit: true,
            confupdtype: ' ', confdeltype: ' ', confmatchtype: ' ', connamespace: catalog.namespace_of(&table.name),
        );
        match &constraint.kind {
            ConstraintKind::Key(key) => set!(rows, contype: if key.is_primary { 'p' } else { 'u' }),
            ConstraintKind::Check(at) => {
                set!(rows, contype: 'c', connoinherit: false, conbin: catalog.check_text(table, *at, TextForm::Plain));
            }
            ConstraintKind::Foreign(key, parent) => set!(rows,
                contype: 'f', confrelid: oids::of_table(parent), confkey: column_numbers(parent, &key.parent_columns),
                confupdtype: definitions::referential_action_spelling(key.on_update).1, confdeltype: definitions::referential_action_spelling(key.on_delete).1,
                confmatchtype: if key.is_match_full { 'f' } else { 's' }, convalidated: key.is_valid,
                condeferrable: key.deferral != Deferral::NotDeferrable,
                condeferred: key.deferral == Deferral::InitiallyDeferred,
                confdelsetcols: definitions::columns_set_on_delete(key).map(|columns| column_numbers(table, &columns)),
            ),
        }
    }
}

/// An object, or a column of it: the OID of its catalog, its own OID, and a column's number or 0.
type Address = (u32, u32, i16);

/// The kinds of dependencies: the object prevents a drop, is dropped too, or is a part of the other.
const NORMAL: char = 'n';
const AUTOMATIC: char = 'a';
const INTERNAL: char = 'i';

/// A view depends on whole tables here, not on their columns.
pub fn fill_pg_depend(catalog: &Catalog, rows: &mut Rows) {
    super::triggers::add_to_pg_depend(catalog, rows);
    let [pg_class, pg_constraint, pg_attrdef, pg_rewrite, pg_type, pg_proc, pg_namespace] =
        ["pg_class", "pg_constraint", "pg_attrdef", "pg_rewrite", "pg_type", "pg_proc", "pg_namespace"]
            .map(relations::oid_of);
    let mut add = |(classid, objid, _): Address, (refclassid, refobjid, number): Address, kind: char| {
        row!(rows,
            classid: classid, objid: objid, refclassid: refclassid, refobjid: refobjid, refobjsubid: number, deptype: kind,
        );
    };
    let column = |table: &Table, at: usize| (pg_class, oids::of_table(table), oids::column_number(table, at));
    let (objects, schema_of) = (catalog.objects(), |stored: &str| (pg_namespace, catalog.namespace_of(stored), 0));
    let mut keys = std::collections::HashSet::new();
    for (oid, constraint) in &objects.constraints {
        let (own, index) = ((pg_constraint, *oid, 0), (pg_class, constraint.index, 0));
        constraint.columns().into_iter().for_each(|at| add(own, column(&constraint.table, at), AUTOMATIC));
        match &constraint.kind {
            ConstraintKind::Key(_) => {
                keys.insert(constraint.index);
                add(index, own, INTERNAL);
            }
            ConstraintKind::Foreign(key, parent) => {
                add(own, index, NORMAL);
                key.parent_columns.iter().for_each(|at| add(own, column(parent, *at), NORMAL));
            }
            ConstraintKind::Check(at) => {
                let called = named_objects::routines(catalog, &constraint.table.checks[*at].program.text, None);
                called.into_iter().for_each(|oid| add(own, (pg_proc, oid, 0), NORMAL));
            }
        }
    }
    for class in catalog.classes().filter(|class| class.guarded_by.is_some()) {
        let own = (pg_class, class.oid, 0);
        if class.code() != 'i' {
            add(own, (pg_namespace, class.namespace, 0), NORMAL);
        }
        if let Some((row, array)) = class.row_types() {
            add((pg_type, row, 0), own, INTERNAL);
            add((pg_type, array, 0), (pg_type, row, 0), INTERNAL);
        }
        match &class.kind {
            ClassKind::Index(key) if !keys.contains(&class.oid) => {
                let columns = BTreeSet::from_iter(key.definition.columns());
                columns.into_iter().for_each(|at| add(own, column(&key.table, at), AUTOMATIC));
            }
            ClassKind::Sequence(sequence, Some((table, at))) => {
                let is_identity = objects::is_identity_sequence(sequence, &table.columns[*at]);
                add(own, column(table, *at), if is_identity { INTERNAL } else { AUTOMATIC });
            }
            ClassKind::View(view, _) => {
                let rule = (pg_rewrite, oids::of_rule(class.oid), 0);
                add(rule, own, INTERNAL);
                let used = view.uses.iter().filter_map(|name| catalog.class_of_stored_name(name));
                used.for_each(|used| add(rule, (pg_class, used.oid, 0), NORMAL));
                let called = view.calls.iter().filter_map(|name| catalog.state.schema.routines.get(name));
                called.for_each(|called| add(rule, (pg_proc, oids::of_routine(called.id), 0), NORMAL));
            }
            _ => {}
        }
    }
    for (oid, default) in &objects.defaults {
        let own = (pg_attrdef, *oid, 0);
        add(own, column(&default.table, default.position), AUTOMATIC);
        if let Some(sequence) = default.table.columns[default.position].generated.as_ref().and_then(Generated::sequence)
        {
            add(own, (pg_class, oids::of_sequence(sequence.id), 0), NORMAL);
        }
        let called = called_by_default(catalog, &default.table.columns[default.position]);
        called.into_iter().for_each(|oid| add(own, (pg_proc, oid, 0), NORMAL));
    }
    for domain in catalog.state.schema.domains() {
        let base = Type::of_column(domain.ty.scalar()).0;
        if base.is_user_defined() {
            add((pg_type, Type::of_user_type(&domain.name).0, 0), (pg_type, base.0, 0), NORMAL);
        }
    }
    objects.routines.iter().for_each(|(oid, routine)| add((pg_proc, *oid, 0), schema_of(&routine.name), NORMAL));
    for (oid, routine) in &objects.routines {
        let body = if routine.body_form == Some(BodyForm::Standard) { routine.body.as_str() } else { "" };
        let mut called = named_objects::routines(catalog, body, Some(routine));
        let stored = routine.depends_on.iter().filter_map(|name| catalog.state.schema.routines.get(name));
        called.extend(stored.map(|it| oids::of_routine(it.id)));
        called.into_iter().for_each(|called| add((pg_proc, *oid, 0), (pg_proc, called, 0), NORMAL));
        for used in named_objects::relations(catalog, body) {
            add((pg_proc, *oid, 0), (pg_class, used, 0), NORMAL);
        }
        for domain in routine.declared_types().map(Type::of_signature).filter(|ty| ty.is_user_defined()) {
            add((pg_proc, *oid, 0), (pg_type, domain.0, 0), NORMAL);
        }
        for table in routine.row_types() {
            add((pg_proc, *oid, 0), (pg_type, crate::definitions::row_type(catalog, table).0, 0), NORMAL);
        }
    }
}

/// The OIDs of the functions of a default or a generated column. A dump must create them before the table.
fn called_by_default(catalog: &Catalog, column: &Column) -> BTreeSet<u32> {
    let Some(needs) = column.queried_default().and_then(|default| default.query_needs()) else {
        let text = match (&column.expression, &column.generated) {
            (Some(program), _) => &program.text,
            (_, Some(Generated::Computed(program))) => &program.text,
            _ => return BTreeSet::new(),
        };
        return named_objects::routines(catalog, text, None);
    };
    let called = needs.iter().filter_map(|need| match &need.on {
        PrivilegeTarget::Routine(name) => catalog.state.schema.routines.get(name),
        _ => None,
    });
    called.map(|it| oids::of_routine(it.id)).collect()
}
