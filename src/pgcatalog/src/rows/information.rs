//! The rows of PostgreSQL's `information_schema`. It shows a role the objects on which that role has any privilege.

use super::classes::all_sequences;
use super::{CacheScope, Fill, Rows};
use crate::definitions::{self, TextForm};
use crate::objects::{self, Class, ClassKind, Constraint, ConstraintKind};
use crate::privileges::Grant;
use crate::relations::PG_CATALOG;
use crate::snapshot::Catalog;
use catalog::access::Object;
use model::access::{ADMIN, PUBLIC};
use model::routine::{Language, ParameterMode, RoutineKind, Volatility};
use model::{Column, Deferral, Generated, Rights, Routine, Table};
use postgres::oids;
use postgres::types::Type;

/// The size of PostgreSQL's longest string.
const TEXT_BYTES_MAX: i32 = 1 << 30;

pub fn row_source(name: &str) -> (Fill, CacheScope) {
    let by_privileges: Fill = match name {
        "applicable_roles" => applicable_roles,
        "enabled_roles" => enabled_roles,
        "check_constraints" => check_constraints,
        "columns" => columns,
        "constraint_column_usage" => constraint_column_usage,
        "key_column_usage" => key_column_usage,
        "parameters" => parameters,
        "referential_constraints" => referential_constraints,
        "role_routine_grants" | "routine_privileges" => routine_privileges,
        "routines" => routines,
        "schemata" => schemata,
        "sequences" => sequences,
        "table_constraints" => table_constraints,
        "role_table_grants" | "table_privileges" => table_privileges,
        "tables" => tables,
        "triggers" => super::triggers::fill_information_schema,
        "views" => views,
        _ => |_, _| {},
    };
    (by_privileges, CacheScope::Role)
}

fn yes(is_true: bool) -> &'static str {
    if is_true { "YES" } else { "NO" }
}

fn relations(catalog: &Catalog) -> impl Iterator<Item = &Class> {
    catalog.classes().filter(|class| matches!(class.code(), 'r' | 'v') && catalog.has_any_privilege(class))
}

fn constraints(catalog: &Catalog) -> impl Iterator<Item = &Constraint> {
    let has_any_privilege =
        |table: &Table| catalog.class(oids::of_table(table)).is_some_and(|class| catalog.has_any_privilege(class));
    catalog.objects().constraints.values().filter(move |constraint| has_any_privilege(&constraint.table))
}

/// The NOT NULL columns, which the standard counts as CHECK constraints, with the names of those.
fn not_null_constraints(catalog: &Catalog) -> impl Iterator<Item = (String, &Table, &Column)> {
    catalog.tables().filter(|(class, _)| catalog.has_any_privilege(class)).flat_map(|(class, table)| {
        let columns = oids::numbered_columns(table).map(|at| &table.columns[at]).zip(1..);
        let columns = columns.filter(|(column, _)| !column.nullable && !column.hidden);
        columns.map(move |(column, number)| {
            (format!("{}_{}_{number}_not_null", class.namespace, class.oid), table, column)
        })
    })
}

/// The routines, each with its specific name.
fn callable(catalog: &Catalog) -> impl Iterator<Item = (String, &Routine)> {
    let routines = catalog.objects().routines.iter().filter(|(_, routine)| catalog.may_execute(routine));
    routines.map(|(oid, routine)| (format!("{}_{oid}", catalog.bare_name(routine.sql_name())), &**routine))
}

fn data_type(ty: Type) -> String {
    if ty.is_array() {
        "ARRAY".to_owned()
    } else if ty.is_enum() {
        "USER-DEFINED".to_owned()
    } else {
        ty.to_string()
    }
}

fn udt_name(ty: Type) -> Option<&'static str> {
    ty.info().map(|info| info.name)
}

fn schemata(catalog: &Catalog, rows: &mut Rows) {
    for (name, _) in catalog.schemas() {
        let owner = catalog.state.schema_object(name).map_or(ADMIN, |object| catalog.state.access.owner(&object));
        row!(rows, catalog_name: catalog.database(), schema_name: name, schema_owner: catalog.role_name(owner));
    }
}

fn tables(catalog: &Catalog, rows: &mut Rows) {
    for class in relations(catalog) {
        row!(rows,
            table_catalog: catalog.database(), table_schema: class.schema(), table_name: &class.name,
            table_type: if class.is_temporary() { "LOCAL TEMPORARY" } else if class.code() == 'r' { "BASE TABLE" } else { "VIEW" },
            is_insertable_into: yes(matches!(class.kind, ClassKind::Table(_))),
        );
    }
}

fn views(catalog: &Catalog, rows: &mut Rows) {
    for class in relations(catalog).filter(|class| class.code() == 'v') {
        row!(rows,
            table_catalog: catalog.database(), table_schema: class.schema(), table_name: &class.name,
            view_definition: catalog.view_text(class, TextForm::Plain),
        );
    }
}

fn columns(catalog: &Catalog, rows: &mut Rows) {
    for class in relations(catalog) {
        let attributes = catalog.attributes(class).into_iter();
        for attribute in attributes.filter(|attribute| attribute.column.is_none_or(|column| !column.hidden)) {
            row!(rows,
                table_catalog: catalog.database(), table_schema: class.schema(), table_name: &class.name,
                column_name: attribute.name, ordinal_position: attribute.number, is_nullable: yes(attribute.is_nullable),
                data_type: data_type(attribute.ty), udt_catalog: catalog.database(), udt_name: udt_name(attribute.ty),
                dtd_identifier: attribute.number.to_string(), is_identity: "NO",
                is_updatable: yes(attribute.column.is_some()),
            );
            set_sizes(rows, attribute.ty, attribute.modifier);
            if let Some(name) = catalog.user_type_name(attribute.ty) {
                let prefix = if attribute.ty.is_array() { "_" } else { "" };
                let (schema, name) = (catalog.schema_of(name), catalog.bare_name(name));
                set!(rows, udt_schema: schema, udt_name: format!("{prefix}{name}"));
            }
            if let Some(Column { domain: Some(domain), .. }) = attribute.column {
                let (schema, name) = (catalog.schema_of(&domain.name), catalog.bare_name(&domain.name));
                set!(rows, domain_catalog: catalog.database(), domain_schema: schema, domain_name: name);
            }
            let (ClassKind::Table(table), Some(column)) = (&class.kind, attribute.column) else { continue };
            let text = catalog.default_text(table, column, TextForm::Plain);
            match column.generation_expression() {
                Some(_) => set!(rows, is_generated: "ALWAYS", generation_expression: text),
                None => set!(rows, column_default: text),
            }
            let sequence = column.generated.as_ref().and_then(Generated::sequence);
            if let Some((always, sequence)) = objects::is_identity_always(column).zip(sequence) {
                set!(rows,
                    is_identity: "YES", identity_generation: if always { "ALWAYS" } else { "BY DEFAULT" },
                    identity_start: sequence.start.to_string(), identity_increment: sequence.increment.to_string(),
                    identity_maximum: sequence.max.to_string(), identity_minimum: sequence.min.to_string(),
                    identity_cycle: yes(sequence.cycle),
                );
            }
        }
    }
}

/// Sets the length or the precision of a column's type.
fn set_sizes(rows: &mut Rows, ty: Type, modifier: i32) {
    let size = (modifier >= 4).then(|| modifier - 4);
    match ty {
        Type::TEXT | Type::VARCHAR | Type::BPCHAR => set!(rows,
            character_maximum_length: size, character_octet_length: size.map_or(TEXT_BYTES_MAX, |length| length * 4),
        ),
        Type::INT2 | Type::INT4 | Type::INT8 => {
            set!(rows, numeric_precision: ty.length() * 8, numeric_precision_radix: 2, numeric_scale: 0);
        }
        Type::FLOAT4 => set!(rows, numeric_precision: f32::MANTISSA_DIGITS, numeric_precision_radix: 2),
        Type::FLOAT8 => set!(rows, numeric_precision: f64::MANTISSA_DIGITS, numeric_precision_radix: 2),
        Type::NUMERIC => set!(rows,
            numeric_precision: size.map(|size| size >> 16), numeric_precision_radix: 10,
            numeric_scale: size.map(|size| size & 0xffff),
        ),
        Type::BIT | Type::VARBIT if modifier >= 0 => set!(rows, character_maximum_length: modifier),
        Type::DATE => set!(rows, datetime_precision: 0),
        Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ if modifier >= 0 => set!(rows, datetime_precision: modifier),
        Type::TIME | Type::TIMESTAMP | Type::TIMESTAMPTZ | Type::INTERVAL => set!(rows, datetime_precision: 6),
        _ => {}
    }
}

fn sequences(catalog: &Catalog, rows: &mut Rows) {
    for (class, sequence, ty) in all_sequences(catalog).filter(|(class, ..)| catalog.has_any_privilege(class)) {
        if let ClassKind::Sequence(_, Some((table, at))) = &class.kind
            && objects::is_identity_sequence(sequence, &table.columns[*at])
        {
            continue;
        }
        row!(rows,
            sequence_catalog: catalog.database(), sequence_name: &class.name, data_type: data_type(ty),
            numeric_precision: ty.length() * 8, start_value: sequence.start.to_string(),
            minimum_value: sequence.min.to_string(), maximum_value: sequence.max.to_string(),
            increment: sequence.increment.to_string(), cycle_option: yes(sequence.cycle),
            sequence_schema: class.schema(),
        );
    }
}

fn table_constraints(catalog: &Catalog, rows: &mut Rows) {
    let add = |rows: &mut Rows, name: &str, table: &Table| {
        row!(rows,
            constraint_catalog: catalog.database(), constraint_name: name, table_catalog: catalog.database(),
            constraint_schema: catalog.schema_of(&table.name), table_schema: catalog.schema_of(&table.name),
            table_name: catalog.bare_name(&table.name), constraint_type: "CHECK",
        );
    };
    for constraint in constraints(catalog) {
        add(rows, &constraint.name, &constraint.table);
        match &constraint.kind {
            ConstraintKind::Key(key) if key.is_primary => set!(rows, constraint_type: "PRIMARY KEY"),
            ConstraintKind::Key(_) => set!(rows, constraint_type: "UNIQUE", nulls_distinct: "YES"),
            ConstraintKind::Foreign(key, _) => set!(rows,
                constraint_type: "FOREIGN KEY", is_deferrable: yes(key.deferral != Deferral::NotDeferrable),
                initially_deferred: yes(key.deferral == Deferral::InitiallyDeferred),
            ),
            ConstraintKind::Check(_) => {}
        }
    }
    not_null_constraints(catalog).for_each(|(name, table, _)| add(rows, &name, table));
}

fn check_constraints(catalog: &Catalog, rows: &mut Rows) {
    let mut add = |name: &str, table: &Table, clause: String| {
        row!(rows,
            constraint_catalog: catalog.database(), constraint_schema: catalog.schema_of(&table.name),
            constraint_name: name, check_clause: clause,
        );
    };
    for constraint in constraints(catalog) {
        if let ConstraintKind::Check(at) = constraint.kind {
            add(
                &constraint.name,
                &constraint.table,
                format!("({})", catalog.check_text(&constraint.table, at, TextForm::Plain)),
            );
        }
    }
    not_null_constraints(catalog)
        .for_each(|(name, table, column)| add(&name, table, format!("{} IS NOT NULL", column.name)));
}

fn key_column_usage(catalog: &Catalog, rows: &mut Rows) {
    for constraint in constraints(catalog).filter(|constraint| !matches!(constraint.kind, ConstraintKind::Check(_))) {
        for (part, at) in constraint.columns().into_iter().enumerate() {
            let in_referenced_key = match (&constraint.kind, catalog.class(constraint.index).map(|index| &index.kind)) {
                (ConstraintKind::Foreign(key, _), Some(ClassKind::Index(referenced))) => {
                    referenced.columns.iter().position(|column| *column == key.parent_columns[part])
                }
                _ => None,
            };
            row!(rows,
                constraint_catalog: catalog.database(), constraint_name: &constraint.name,
                table_catalog: catalog.database(), table_name: catalog.bare_name(&constraint.table.name),
                table_schema: catalog.schema_of(&constraint.table.name),
                constraint_schema: catalog.schema_of(&constraint.table.name),
                column_name: &constraint.table.columns[at].name, ordinal_position: part + 1,
                position_in_unique_constraint: in_referenced_key.map(|part| part + 1),
            );
        }
    }
}

/// For a foreign key, the standard lists the referenced columns.
fn constraint_column_usage(catalog: &Catalog, rows: &mut Rows) {
    for constraint in constraints(catalog) {
        let (table, columns) = match &constraint.kind {
            ConstraintKind::Foreign(key, parent) => (parent, key.parent_columns.clone()),
            _ => (&constraint.table, constraint.columns()),
        };
        for at in columns {
            row!(rows,
                table_catalog: catalog.database(), table_schema: catalog.schema_of(&table.name),
                table_name: catalog.bare_name(&table.name), column_name: &table.columns[at].name,
                constraint_schema: catalog.schema_of(&constraint.table.name),
                constraint_catalog: catalog.database(), constraint_name: &constraint.name,
            );
        }
    }
}

fn referential_constraints(catalog: &Catalog, rows: &mut Rows) {
    for constraint in constraints(catalog) {
        let ConstraintKind::Foreign(key, parent) = &constraint.kind else { continue };
        row!(rows,
            constraint_catalog: catalog.database(), constraint_name: &constraint.name,
            constraint_schema: catalog.schema_of(&constraint.table.name),
            unique_constraint_catalog: catalog.database(), unique_constraint_schema: catalog.schema_of(&parent.name),
            unique_constraint_name: parent.unique_key_name(&key.parent_columns),
            match_option: if key.is_match_full { "FULL" } else { "NONE" },
            update_rule: definitions::referential_action_spelling(key.on_update).0, delete_rule: definitions::referential_action_spelling(key.on_delete).0,
        );
    }
}

fn routines(catalog: &Catalog, rows: &mut Rows) {
    for (specific_name, routine) in callable(catalog) {
        row!(rows,
            specific_catalog: catalog.database(), specific_name: specific_name, routine_catalog: catalog.database(),
            specific_schema: catalog.schema_of(&routine.name), routine_schema: catalog.schema_of(&routine.name),
            routine_name: catalog.bare_name(routine.sql_name()), routine_type: routine.kind.to_string().to_uppercase(),
            routine_body: if routine.language == Language::Sql { "SQL" } else { "EXTERNAL" },
            routine_definition: &routine.body, external_language: routine.language.name().to_uppercase(),
            security_type: if routine.as_owner { "DEFINER" } else { "INVOKER" },
            is_deterministic: yes(routine.volatility == Some(Volatility::Immutable)),
        );
        if routine.kind == RoutineKind::Aggregate {
            set!(rows, routine_type: None::<String>, routine_body: "EXTERNAL", external_language: "INTERNAL");
        }
        if routine.kind != RoutineKind::Procedure {
            let ty = definitions::result_type(catalog, routine);
            set!(rows,
                data_type: data_type(ty), type_udt_catalog: catalog.database(), type_udt_schema: PG_CATALOG,
                type_udt_name: udt_name(ty), dtd_identifier: "0", is_null_call: yes(routine.is_strict),
            );
            if let Some(name) = catalog.user_type_name(ty).filter(|_| !ty.is_array()) {
                set!(rows, data_type: "USER-DEFINED", type_udt_schema: catalog.schema_of(name),
                    type_udt_name: catalog.bare_name(name));
            }
        }
        if let Some(table) = routine.row_type_table() {
            set!(rows, data_type: "USER-DEFINED", type_udt_schema: catalog.schema_of(table),
                type_udt_name: catalog.bare_name(table));
        }
    }
}

fn parameters(catalog: &Catalog, rows: &mut Rows) {
    for (specific_name, routine) in callable(catalog) {
        let given = routine.parameters.iter().map(|parameter| {
            let name = parameter.is_named().then_some(&parameter.name);
            let mode = if parameter.mode == ParameterMode::Variadic { "IN" } else { parameter.mode.keyword() };
            (
                mode,
                name,
                definitions::parameter_type(catalog, parameter),
                definitions::parameter_default(catalog, routine, parameter),
            )
        });
        let returned = routine.table_columns().iter().enumerate();
        let returned = returned
            .map(|(at, (name, ty))| ("OUT", Some(name), definitions::result_column_type(routine, at, *ty), None));
        for ((mode, name, ty, default), number) in given.chain(returned).zip(1_i32..) {
            row!(rows,
                specific_schema: catalog.schema_of(&routine.name),
                specific_catalog: catalog.database(), specific_name: &specific_name, ordinal_position: number,
                parameter_mode: mode, parameter_name: name, data_type: data_type(ty),
                udt_catalog: catalog.database(), udt_name: udt_name(ty), dtd_identifier: number.to_string(),
                parameter_default: default,
            );
            if let Some(table) = routine.parameters.get(number as usize - 1).and_then(|it| it.row_type.as_deref()) {
                set!(rows, data_type: "USER-DEFINED", udt_name: catalog.bare_name(table));
            }
            if let Some(name) = catalog.user_type_name(ty).filter(|_| !ty.is_array()) {
                set!(rows, data_type: "USER-DEFINED", udt_name: catalog.bare_name(name));
            }
        }
    }
}

/// Adds a row for each privilege on an object that the caller has given or received, and lets `describe` complete it.
/// The views `role_*_grants` leave out those that it has only received as a member of PUBLIC.
fn add_privileges(catalog: &Catalog, rows: &mut Rows, object: &Object, describe: impl Fn(&mut Rows, Rights)) {
    let (by, owner) = (&catalog.by, catalog.state.access.owner(object));
    let shows_public = !rows.relation.name.starts_with("role_");
    let has_received = |grant: &Grant| by.has_role(grant.grantee) && (shows_public || grant.grantee != PUBLIC);
    let is_shown = |grant: &Grant| by.is_admin() || by.has_role(grant.grantor) || has_received(grant);
    for grant in catalog.grants(object).into_iter().filter(is_shown) {
        for right in grant.held.rights.iter() {
            row!(rows,
                grantor: catalog.role_name(grant.grantor), privilege_type: right.to_string(),
                grantee: if grant.grantee == PUBLIC { "PUBLIC" } else { catalog.role_name(grant.grantee) },
                is_grantable: yes(grant.grantee == owner || grant.held.grantable.has(right)),
            );
            describe(rows, right);
        }
    }
}

fn table_privileges(catalog: &Catalog, rows: &mut Rows) {
    for class in relations(catalog) {
        let Some(object) = &class.guarded_by else { continue };
        add_privileges(catalog, rows, object, |rows, right| {
            set!(rows,
                table_catalog: catalog.database(), table_name: &class.name, with_hierarchy: yes(right == Rights::SELECT),
                table_schema: class.schema(),
            );
        });
    }
}

fn routine_privileges(catalog: &Catalog, rows: &mut Rows) {
    for (specific_name, routine) in callable(catalog) {
        add_privileges(catalog, rows, &Object::Routine(routine.id), |rows, _| {
            set!(rows,
                specific_schema: catalog.schema_of(&routine.name),
                specific_catalog: catalog.database(), specific_name: &specific_name,
                routine_catalog: catalog.database(), routine_schema: catalog.schema_of(&routine.name),
                routine_name: catalog.bare_name(routine.sql_name()),
            );
        });
    }
}

fn enabled_roles(catalog: &Catalog, rows: &mut Rows) {
    let enabled = catalog.roles().filter(|role| catalog.by.is_admin() || catalog.by.has_role(role.id));
    enabled.for_each(|role| row!(rows, role_name: &role.name));
}

fn applicable_roles(catalog: &Catalog, rows: &mut Rows) {
    for member in catalog.roles().filter(|role| catalog.by.is_admin() || catalog.by.has_role(role.id)) {
        for (role, grantors) in &member.member_of {
            row!(rows,
                grantee: &member.name, role_name: catalog.role_name(*role),
                is_grantable: yes(grantors.values().any(|may_grant| *may_grant)),
            );
        }
    }
}
