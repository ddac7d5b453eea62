//! The rows of `pg_aggregate`, which has only users' aggregates.

use super::Rows;
use crate::builtins;
use crate::definitions::type_without_modifier;
use crate::snapshot::Catalog;
use model::aggregate::Transition;
use postgres::oids;

pub fn fill_pg_aggregate(catalog: &Catalog, rows: &mut Rows) {
    let oid_of = |name: &String| catalog.state.schema.routines.get(name).map_or(0, |it| oids::of_routine(it.id));
    for (oid, routine) in &catalog.objects().routines {
        let Some(aggregate) = &routine.aggregate else { continue };
        let transition = match &aggregate.transition {
            Transition::Function(name) => oid_of(name),
            Transition::BuiltIn(name) => builtins::procedure_oid(name),
        };
        row!(rows,
            aggfnoid: *oid, aggkind: 'n', aggtransfn: transition, aggtranstype: type_without_modifier(aggregate.state),
            aggfinalfn: aggregate.final_function.as_ref().map_or(0, oid_of), agginitval: aggregate.initial.as_ref(),
            aggfinalmodify: 'r', aggmfinalmodify: 'r',
        );
    }
}
