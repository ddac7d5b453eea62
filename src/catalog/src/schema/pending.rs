//! The schema changes that are prepared, and not yet committed or aborted.

use super::SchemaChangeId;
use super::batch::StagedBatch;
use crate::shared::Shared;
use crate::transactions::Step;
use model::{DatabaseId, SchemaChange, TableId, TransactionId};
use serde::de::value::{MapAccessDeserializer, SeqAccessDeserializer};
use serde::de::{self, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// A pending schema change, with its ids filled in.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PendingChange {
    pub id: SchemaChangeId,
    pub change: SchemaChange,
    /// The id of the table that is created, changed or dropped; 0 for other objects.
    pub table: TableId,
    /// The log index of the change's `SchemaPrepare`.
    pub index: u64,
    pub timeout_ms: u64,
    /// The validated DDL batch; None for a single change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub staging: Option<Shared<StagedBatch>>,
    /// The database of its objects; for CREATE DATABASE, the template.
    #[serde(default, skip_serializing_if = "DatabaseId::is_main")]
    pub database: DatabaseId,
}

impl PendingChange {
    /// The step of a draft that it is, with its transaction.
    pub fn step(&self) -> Option<(TransactionId, &Shared<Step>)> {
        self.staging.as_ref()?.step.as_ref().map(|(transaction, step)| (*transaction, step))
    }
}

/// The pending changes, by id. No two work on the same table, and before format 19 there is at most one.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PendingChanges(pub(crate) Vec<PendingChange>);

impl PendingChanges {
    pub fn find(&self, id: SchemaChangeId) -> Option<&PendingChange> {
        self.iter().find(|pending| pending.id == id)
    }

    pub fn has(&self, id: SchemaChangeId) -> bool {
        self.find(id).is_some()
    }

    /// Whether one of them is a step of a draft.
    pub fn has_step(&self) -> bool {
        self.iter().any(|pending| pending.step().is_some())
    }
}

impl From<PendingChange> for PendingChanges {
    fn from(only: PendingChange) -> Self {
        Self(vec![only])
    }
}

impl std::ops::Deref for PendingChanges {
    type Target = [PendingChange];

    fn deref(&self) -> &[PendingChange] {
        &self.0
    }
}

/// Up to one change is stored as an `Option`, which is the form of earlier formats.
impl Serialize for PendingChanges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.len() > 1 { self.0.serialize(serializer) } else { self.first().serialize(serializer) }
    }
}

impl<'de> Deserialize<'de> for PendingChanges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ChangesVisitor)
    }
}

struct ChangesVisitor;

impl<'de> Visitor<'de> for ChangesVisitor {
    type Value = PendingChanges;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("nil, a schema change or an array of them")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(PendingChanges::default())
    }

    fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Self::Value, A::Error> {
        PendingChange::deserialize(MapAccessDeserializer::new(fields)).map(PendingChanges::from)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, changes: A) -> Result<Self::Value, A::Error> {
        Vec::deserialize(SeqAccessDeserializer::new(changes)).map(PendingChanges)
    }
}
