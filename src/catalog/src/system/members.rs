//! System tables for instances, replicasets, tiers, buckets, moves and settings.

use super::{BOOLEAN, NUMBER, SystemTable, TEXT, list, number, optional, text};
use crate::settings::Setting;
use crate::topology::ReplicasetState;
use model::{InstanceName, ReplicasetName, Value};
use sharding::moves::MovePhase;

pub const TABLES: &[SystemTable] = &[
    SystemTable::own(
        "_pico_instance",
        &[
            ("name", TEXT),
            ("raft_id", NUMBER),
            ("uuid", TEXT),
            ("replicaset", TEXT),
            ("tier", TEXT),
            ("address", TEXT),
            ("failure_domain", TEXT),
            ("state", TEXT),
            ("is_master", BOOLEAN),
            ("is_leaving", BOOLEAN),
            ("labels", TEXT),
        ],
        |state, _| {
            let is_master = |name: &InstanceName, replicaset: &ReplicasetName| {
                state.topology.replicasets.get(replicaset).is_some_and(|record| record.master.as_ref() == Some(name))
            };
            let row = |instance: &crate::topology::Instance| {
                let pair = |(name, value): (&String, &String)| format!("{name}={value}");
                vec![
                    text(&instance.name),
                    number(instance.raft_id),
                    text(&instance.uuid),
                    text(&instance.replicaset),
                    text(&instance.tier),
                    text(&instance.address),
                    list(instance.failure_domain.iter().map(pair)),
                    text(instance.state.name()),
                    Value::Boolean(is_master(&instance.name, &instance.replicaset)),
                    Value::Boolean(instance.expelling),
                    list(state.programs.labels.get(&instance.name).into_iter().flatten().map(pair)),
                ]
            };
            state.topology.instances.values().map(row).collect()
        },
    ),
    SystemTable::own(
        "_pico_replicaset",
        &[
            ("name", TEXT),
            ("uuid", TEXT),
            ("tier", TEXT),
            ("master", TEXT),
            ("state", TEXT),
            ("weight", NUMBER),
            ("buckets", NUMBER),
            ("in_sync", TEXT),
        ],
        |state, _| {
            let buckets = |name: &ReplicasetName| {
                state.placement.maps.values().map(|entry| entry.map.count_of(name)).sum::<u32>()
            };
            let row = |replicaset: &crate::topology::Replicaset| {
                vec![
                    text(&replicaset.name),
                    text(&replicaset.uuid),
                    text(&replicaset.tier),
                    optional(replicaset.master.as_ref(), text),
                    text(match replicaset.state {
                        ReplicasetState::Forming => "forming",
                        ReplicasetState::Ready => "ready",
                    }),
                    number(replicaset.weight),
                    number(buckets(&replicaset.name)),
                    list(&replicaset.in_sync),
                ]
            };
            state.topology.replicasets.values().map(row).collect()
        },
    ),
    SystemTable::own(
        "_pico_tier",
        &[
            ("name", TEXT),
            ("replication_factor", NUMBER),
            ("bucket_count", NUMBER),
            ("can_vote", BOOLEAN),
            ("min_in_sync", NUMBER),
            ("inside", TEXT),
            ("apart", TEXT),
            ("masters", TEXT),
        ],
        |state, _| {
            let tiers = state.topology.tiers.values();
            let row = |tier: &crate::topology::Tier| {
                vec![
                    text(&tier.name),
                    number(tier.replication_factor),
                    number(tier.bucket_count),
                    Value::Boolean(tier.can_vote),
                    optional(tier.policy.min_in_sync, number),
                    text(&tier.policy.inside),
                    list(&tier.policy.apart),
                    text(&tier.policy.masters),
                ]
            };
            tiers.map(row).collect()
        },
    ),
    SystemTable::own(
        "_pico_bucket",
        &[("tier", TEXT), ("first_bucket", NUMBER), ("last_bucket", NUMBER), ("replicaset", TEXT)],
        |state, _| {
            let maps = state.placement.maps.iter();
            let ranges = maps.flat_map(|(tier, entry)| entry.map.ranges().iter().map(move |range| (tier, range)));
            let row = |(tier, range): (_, &sharding::OwnedRange)| {
                vec![text(tier), number(range.buckets.first), number(range.buckets.last), text(&range.replicaset)]
            };
            ranges.map(row).collect()
        },
    ),
    SystemTable::own(
        "_pico_move",
        &[
            ("id", NUMBER),
            ("tier", TEXT),
            ("first_bucket", NUMBER),
            ("last_bucket", NUMBER),
            ("source", TEXT),
            ("destination", TEXT),
            ("phase", TEXT),
        ],
        |state, _| {
            let row = |of: &crate::placement::Move| {
                vec![
                    number(of.id),
                    text(&of.tier),
                    number(of.buckets.first),
                    number(of.buckets.last),
                    text(&of.from),
                    text(&of.to),
                    text(match of.phase {
                        MovePhase::Copying => "copying",
                        MovePhase::Finished => "finished",
                        MovePhase::Aborted => "aborted",
                    }),
                ]
            };
            state.placement.moves.values().map(row).collect()
        },
    ),
    SystemTable::own("_pico_setting", &[("name", TEXT), ("value", TEXT), ("default_value", TEXT)], |state, _| {
        let row =
            |setting: &Setting| vec![text(setting.name()), text(state.settings.get(*setting)), text(setting.default())];
        Setting::ALL.iter().map(row).collect()
    }),
];
