//! The rows of `pg_proc`. The body of a routine is shown only to the roles that may call it.

use super::Rows;
use crate::builtins;
use crate::definitions::{self, DEFAULT_COST, DEFAULT_ROWS, type_without_modifier};
use crate::snapshot::Catalog;
use catalog::access::Object;
use model::routine::{ParallelSafety, Parameter, ParameterMode, RoutineKind, Volatility};
use postgres::oids;
use postgres::types::Type;

pub fn fill_pg_proc(catalog: &Catalog, rows: &mut Rows) {
    for procedure in builtins::PROCEDURES.iter() {
        row!(rows,
            oid: procedure.oid, proname: &procedure.name, pronamespace: oids::PG_CATALOG, proowner: builtins::SUPERUSER_OID,
            prolang: builtins::INTERNAL_LANGUAGE, procost: 1.0, prokind: 'f', proisstrict: true, provolatile: 's',
            proparallel: 's', pronargs: procedure.parameters.len(), prorettype: procedure.returns,
            proargtypes: procedure.parameters.to_vec(), prosrc: &procedure.name,
        );
    }
    for (oid, routine) in &catalog.objects().routines {
        let (object, parameters, columns) = (Object::Routine(routine.id), &routine.parameters, routine.table_columns());
        let types = definitions::input_types(catalog, routine);
        let name = |parameter: &Parameter| {
            if parameter.is_named() { parameter.name.clone() } else { String::new() }
        };
        let names: Vec<String> =
            parameters.iter().map(name).chain(columns.iter().map(|(name, _)| name.clone())).collect();
        let defaults: Vec<String> =
            parameters.iter().filter_map(|it| definitions::parameter_default(catalog, routine, it)).collect();
        row!(rows,
            oid: *oid, proname: catalog.bare_name(routine.sql_name()),
            pronamespace: catalog.namespace_of(&routine.name), proacl: catalog.acl(&object),
            proowner: oids::of_role(catalog.state.access.owner(&object)), prosecdef: routine.as_owner,
            prolang: builtins::language_oid(routine.language), procost: f64::from(routine.planner.cost.unwrap_or(DEFAULT_COST)),
            proparallel: parallel_code(routine.planner.parallel), proleakproof: routine.planner.is_leakproof == Some(true),
            prokind: if routine.kind == RoutineKind::Procedure { 'p' } else { 'f' },
            proisstrict: routine.is_strict, provolatile: volatility_code(routine.volatility),
            pronargs: types.len(), proargtypes: types, prorettype: definitions::result_type(catalog, routine),
            proargnames: names.iter().any(|name| !name.is_empty()).then_some(names),
            pronargdefaults: defaults.len(), proargdefaults: (!defaults.is_empty()).then(|| defaults.join(", ")),
            prosrc: catalog.may_execute(routine).then_some(&routine.body),
        );
        if routine.kind == RoutineKind::Aggregate {
            set!(rows, prokind: 'a', prolang: builtins::INTERNAL_LANGUAGE, procost: 1.0, prosrc: "aggregate_dummy");
        }
        if routine.returns.is_set() {
            set!(rows, proretset: true, prorows: f64::from(routine.planner.rows.unwrap_or(DEFAULT_ROWS)));
        }
        if !columns.is_empty() || parameters.iter().any(|parameter| parameter.mode != ParameterMode::In) {
            let all = parameters.iter().map(|it| (definitions::parameter_type(catalog, it), mode_code(it.mode)));
            let all =
                all.chain((0..).zip(columns).map(|(at, it)| (definitions::result_column_type(routine, at, it.1), 't')));
            let (types, modes): (Vec<Type>, Vec<char>) = all.unzip();
            set!(rows, proallargtypes: types, proargmodes: modes);
        }
        if let Some(variadic) = parameters.iter().find(|parameter| parameter.mode == ParameterMode::Variadic) {
            set!(rows, provariadic: definitions::parameter_type(catalog, variadic).element().unwrap_or(type_without_modifier(variadic.ty.scalar())));
        }
        if !routine.settings.is_empty() {
            let settings: Vec<String> =
                routine.settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
            set!(rows, proconfig: settings);
        }
    }
}

fn volatility_code(volatility: Option<Volatility>) -> char {
    match volatility {
        Some(Volatility::Immutable) => 'i',
        Some(Volatility::Stable) => 's',
        Some(Volatility::Volatile) | None => 'v',
    }
}

fn parallel_code(safety: Option<ParallelSafety>) -> char {
    match safety {
        Some(ParallelSafety::Safe) => 's',
        Some(ParallelSafety::Restricted) => 'r',
        Some(ParallelSafety::Unsafe) | None => 'u',
    }
}

fn mode_code(mode: ParameterMode) -> char {
    match mode {
        ParameterMode::In => 'i',
        ParameterMode::Out => 'o',
        ParameterMode::InOut => 'b',
        ParameterMode::Variadic => 'v',
    }
}
