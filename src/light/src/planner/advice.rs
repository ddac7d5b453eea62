//! Suggests an index for a scan that is expected to read far more rows than the query needs from it.

use super::access::Source;
use super::restrictions::{Kind, Restrictions};
use super::{Needs, Stream};
use crate::Slot;
use model::ColumnType;

/// The cost from which an index is suggested, and the factor by which it must be expected to reduce it.
const COST_MIN: f64 = 1_000.0;
const GAIN_MIN: f64 = 10.0;
const COLUMNS_MAX: usize = 4;

/// Returns the positions of the columns of a better index: those that equalities fix, and then those of the order of a
/// page, or else one with a range. `stream` is the best plan without it.
pub(super) fn better_index(source: Source<'_>, needs: &Needs, stream: &Stream) -> Option<Vec<usize>> {
    let restrictions = Restrictions::of(&needs.conditions, &needs.known);
    let restricted = |is_of_kind: fn(&Kind) -> bool| {
        restrictions.0.iter().filter(move |it| is_of_kind(&it.kind)).map(|restriction| restriction.column)
    };
    let page = needs.stops_after.filter(|_| !needs.order.is_empty());
    let mut slots: Vec<Slot> = restricted(|kind| matches!(kind, Kind::Values(_))).collect();
    match page {
        Some(_) => slots.extend(needs.order.iter().map(|key| key.slot)),
        None => slots.extend(restricted(|kind| !matches!(kind, Kind::Values(_))).next()),
    }
    let mut positions = Vec::new();
    for position in slots.into_iter().filter_map(|slot| source.position_of(slot)) {
        let column = &source.table.columns[position];
        let is_indexable =
            !column.hidden && !matches!(column.ty, ColumnType::Json | ColumnType::Jsonb | ColumnType::Array(_));
        positions.extend((is_indexable && !positions.contains(&position)).then_some(position));
    }
    positions.truncate(COLUMNS_MAX);
    let (cost, rows_needed) = (stream.cost_for(needs), page.map_or(stream.rows, |wanted| wanted.min(stream.rows)));
    let exists = source.table.built_indexes().any(|index| index.columns.starts_with(&positions));
    // The conditions that the index would not enforce must not be the selective ones.
    let is_covered = needs.conditions.len() <= restrictions.0.len();
    (cost >= COST_MIN.max(GAIN_MIN * rows_needed) && !positions.is_empty() && !exists && is_covered)
        .then_some(positions)
}
