//! Human-readable descriptions of operations, for logs and tests.

use crate::op::Op;
use model::namespace::NamespaceChange;
use model::sequence_change::{IdentityChange, SequenceChange};
use model::trigger::{TriggerChange, TriggerSelection};
use model::{Alteration, SchemaChange};
use std::collections::BTreeSet;
use std::fmt;

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Op::Bootstrap { cluster, instance, .. } => write!(f, "bootstrap cluster {cluster} with {}", instance.name),
            Op::Join { instance, tier, replaces: None } => {
                write!(f, "{} joins tier {tier} from {}", instance.name, instance.address)
            }
            Op::Join { instance, tier, replaces: Some(_) } => {
                write!(f, "{} joins tier {tier} again from {}", instance.name, instance.address)
            }
            Op::Renumber { instance, old_raft_id: forgets, .. } => {
                write!(f, "{} gets a new Raft id in place of {forgets}", instance.name)
            }
            Op::SetInstanceState { instance, incarnation, state } => {
                write!(f, "{instance} is {} in incarnation {incarnation}", state.name())
            }
            Op::UpdateAddress { instance, address, .. } => write!(f, "{instance} is at {address}"),
            Op::Expel { instance } => write!(f, "expel {instance}"),
            Op::SetMaster { replicaset, term, master: Some(master), kept } => {
                write!(f, "{replicaset} has master {master} in term {term}")?;
                kept.as_ref().map_or(Ok(()), |kept| write!(f, " with {}", kept.clock))
            }
            Op::SetMaster { replicaset, term, master: None, .. } => {
                write!(f, "{replicaset} begins term {term} without a master")
            }
            Op::SetInSync { replicaset, in_sync, .. } => {
                write!(f, "{replicaset} has in sync: {}", join_with_spaces(in_sync))
            }
            Op::HandOver { replicaset, to } => write!(f, "{replicaset} is to be handed over to {to}"),
            Op::Recover { lost } => write!(f, "recover without {}", join_with_spaces(lost)),
            Op::RaiseFormat { format } => write!(f, "all instances read format {format}"),
            Op::SetWeight { replicaset, weight } => write!(f, "{replicaset} has weight {weight}"),
            Op::AddTier { tier } => write!(f, "add tier {}", tier.name),
            Op::PutSetting { name, value } => write!(f, "set {name} to {value}"),
            Op::SchemaPrepare { change, .. } => write!(f, "prepare {}", describe(change)),
            Op::ChangeAccess { change, .. } => f.write_str(&change.describe()),
            Op::Programs(change) => change.fmt(f),
            Op::ChangePlacement { change, .. } => change.fmt(f),
            Op::Placement(step) => step.fmt(f),
            Op::SchemaCommit { id } => write!(f, "commit schema change {id}"),
            Op::SchemaAbort { id, reason } => write!(f, "abort schema change {id}: {reason}"),
            Op::AssignBuckets { tier, owners } => {
                write!(f, "first buckets of tier {tier}:")?;
                owners.iter().try_for_each(|(buckets, owner)| write!(f, " {buckets} {owner}"))
            }
            Op::MoveStart { buckets, from, to, .. } => write!(f, "start moving {buckets} from {from} to {to}"),
            Op::MoveFinish { id, source, destination } => write!(f, "finish move {id} from {source} to {destination}"),
            Op::MoveAbort { id, reason } => write!(f, "abort move {id}: {reason}"),
            Op::MoveDone { id } => write!(f, "move {id} is cleaned up"),
            Op::SequenceLease { id, from, count } => write!(f, "lease {count} numbers of sequence {id} from {from}"),
            Op::SequenceSet { id, position, .. } => write!(f, "set sequence {id} to {}", position.last),
            Op::GlobalWrite { table, changes, .. } => write!(f, "{} bytes of changes of table {table}", changes.len()),
            Op::CommitGlobalRows { writes, .. } => write!(f, "commit changes of {} global tables", writes.len()),
            Op::AbortTransaction { id } => write!(f, "abort transaction {id}"),
            Op::ForgetTransaction { id } => write!(f, "transaction {id} is applied"),
            Op::Restore(step) => step.fmt(f),
            Op::Transaction(op) => op.fmt(f),
        }
    }
}

fn describe(change: &SchemaChange) -> String {
    match change {
        SchemaChange::CreateTable { table } => format!("create table {}", table.name),
        SchemaChange::DropTable { table, .. } => format!("drop table {table}"),
        SchemaChange::CreateIndex { table, index } => format!("create index {} on {table}", index.name),
        SchemaChange::DropIndex { table, index } => format!("drop index {index} on {table}"),
        SchemaChange::Truncate { table } => format!("truncate {table}"),
        SchemaChange::AlterTable { table, alteration } => {
            format!("alter table {table} {}", describe_alteration(alteration))
        }
        SchemaChange::CreateView { view, .. } => format!("create view {}", view.name),
        SchemaChange::RenameView { view, to } => format!("rename view {view} to {to}"),
        SchemaChange::Readers { relation, .. } => format!("update the views of {relation}"),
        SchemaChange::DropView { view, .. } => format!("drop view {view}"),
        SchemaChange::CreateSequence { name, .. } => format!("create sequence {name}"),
        SchemaChange::Sequence(change) => describe_sequence_change(change),
        SchemaChange::DropSequence { name } => format!("drop sequence {name}"),
        SchemaChange::CreateRoutine { routine, .. } => format!("create {} {}", routine.kind, routine.name),
        SchemaChange::RenameRoutine { name, to, .. } => format!("rename routine {name} to {to}"),
        SchemaChange::DropRoutine { name } => format!("drop routine {name}"),
        SchemaChange::Database(change) => change.to_string(),
        SchemaChange::Type(change) => format!("change type {}", change.name()),
        SchemaChange::Namespace(NamespaceChange::Create { name, .. } | NamespaceChange::CreateTemporary { name }) => {
            format!("create schema {name}")
        }
        SchemaChange::Namespace(NamespaceChange::Rename { name, to, .. }) => format!("rename schema {name} to {to}"),
        SchemaChange::Namespace(NamespaceChange::Drop { name }) => format!("drop schema {name}"),
        SchemaChange::CreateExtension { extension } => format!("create extension {}", extension.name()),
        SchemaChange::DropExtension { extension } => format!("drop extension {}", extension.name()),
        SchemaChange::Comment { on, .. } => format!("comment on {}", on.object_name()),
        SchemaChange::Batch { changes, .. } => changes.iter().map(describe).collect::<Vec<_>>().join("; "),
    }
}

fn describe_sequence_change(change: &SequenceChange) -> String {
    match change {
        SequenceChange::Alter { name, .. } => format!("alter sequence {name}"),
        SequenceChange::Rename { name, to } => format!("rename sequence {name} to {to}"),
        SequenceChange::OwnedBy { name, column: None } => format!("alter sequence {name} owned by none"),
        SequenceChange::OwnedBy { name, column: Some((table, column)) } => {
            format!("alter sequence {name} owned by {table}.{column}")
        }
        SequenceChange::Identity { table, column, change } => {
            let verb = match change {
                IdentityChange::Add { .. } => "add",
                IdentityChange::Set { .. } => "set",
                IdentityChange::Drop { .. } => "drop",
            };
            format!("alter table {table} alter {column} {verb} identity")
        }
        SequenceChange::RestartOwned { table } => format!("restart the sequences of {table}"),
    }
}

/// Describes an alteration without its constants: defaults and conditions may contain user data.
fn describe_alteration(alteration: &Alteration) -> String {
    match alteration {
        Alteration::AddColumn { column } | Alteration::AddFilledColumn { column, .. } => {
            format!("add column {} {}", column.name, column.ty)
        }
        Alteration::DropColumn { column } => format!("drop column {column}"),
        Alteration::RenameColumn { from, to, .. } => format!("rename column {from} to {to}"),
        Alteration::RenameTable { to } => format!("rename to {to}"),
        Alteration::SetDefault { column, default: None, generated: None, .. } => format!("alter {column} drop default"),
        Alteration::SetDefault { column, .. } => format!("alter {column} set default"),
        Alteration::SetNotNull { column } => format!("alter {column} set not null"),
        Alteration::DropNotNull { column } => format!("alter {column} drop not null"),
        Alteration::AddCheck { check } => format!("add check {}", check.name),
        Alteration::DropCheck { name } => format!("drop check {name}"),
        Alteration::Trigger(change) => describe_trigger_change(change),
        Alteration::SetDurability { durability } => format!("set durability {durability:?}").to_lowercase(),
        Alteration::SetType { column, ty, .. } | Alteration::Convert { column, ty, .. } => {
            format!("alter {column} type {ty}")
        }
        Alteration::AddPrimaryKey { columns, .. } => format!("add primary key ({})", columns.join(", ")),
        Alteration::DropPrimaryKey => "drop primary key".into(),
        Alteration::RenameIndex { from, to } => format!("rename index {from} to {to}"),
        Alteration::SetComment { column: Some(column), .. } => format!("comment on column {column}"),
        Alteration::SetComment { column: None, .. } => "comment".into(),
        Alteration::AddForeignKey { key, parent } => format!("add foreign key {} to {parent}", key.name),
        Alteration::DropForeignKey { name } => format!("drop foreign key {name}"),
        Alteration::AddGlobalUnique { index } => format!("make index {index} unique"),
        Alteration::RequestValidation { name } => format!("validate constraint {name}"),
        Alteration::MarkValid { name } => format!("mark constraint {name} valid"),
        Alteration::MarkNotValid { name } => format!("mark constraint {name} not valid"),
        Alteration::RenameConstraint { from, to } => format!("rename constraint {from} to {to}"),
        Alteration::SetDomain { column, .. } => format!("set domain of {column}"),
        Alteration::AddUniqueUsingIndex { index } => format!("add unique using index {index}"),
    }
}

fn describe_trigger_change(change: &TriggerChange) -> String {
    match change {
        TriggerChange::Create { trigger, .. } => {
            format!("create trigger {} calling {}", trigger.name, trigger.function)
        }
        TriggerChange::Drop { name } => format!("drop trigger {name}"),
        TriggerChange::Rename { from, to } => format!("rename trigger {from} to {to}"),
        TriggerChange::SetEnabled { triggers, is_enabled } => {
            let verb = if *is_enabled { "enable" } else { "disable" };
            match triggers {
                TriggerSelection::Named(name) => format!("{verb} trigger {name}"),
                TriggerSelection::User | TriggerSelection::All => format!("{verb} all triggers"),
                TriggerSelection::AllWithForeignKeys => format!("{verb} all triggers and foreign keys"),
            }
        }
    }
}

pub(crate) fn join_with_spaces<T: fmt::Display>(items: &BTreeSet<T>) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(" ")
}
