//! What is known of this instance here and nowhere else, until its reports tell the Raft leader.

use crate::host::{Deadline, Event};
use catalog::SchemaId;
use model::Result;
use replication::Kept;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// What an instance really has of the schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    /// The catalog version that last changed a definition, or who can log in.
    pub version: u64,
    pub digest: u64,
    /// What is not as the catalog says, in words.
    pub differs: Vec<String>,
    /// Tarantool's users that the catalog has no part in.
    pub users_by_hand: Vec<String>,
}

pub struct Facts {
    /// This process's incarnation; 0 before the cluster has counted it.
    pub incarnation: Cell<u64>,
    /// The version of this instance's part that was told to the others.
    pub seen: Cell<u64>,
    /// Whether some report of this incarnation said that it is ready.
    pub was_ready: Cell<bool>,
    pub follows: RefCell<Option<(u64, BTreeSet<String>)>>,
    pub schema: RefCell<Option<(SchemaId, Option<String>)>>,
    /// The master term in which this instance last made Tarantool's schema what the catalog says, and the last change
    /// that was over then.
    pub conformed: Cell<(u64, SchemaId)>,
    /// What was last found of Tarantool's schema here.
    pub inspection: RefCell<Option<Inspection>>,
    pub fenced: RefCell<Option<(u64, Kept)>>,
    /// Until when it counts as a replica that has no memory for its master's rows.
    pub lacks_memory_until: Cell<Deadline>,
    /// How many of the buckets that it owns as a master are not in its data.
    pub missing_buckets: Cell<u32>,
    /// Fires when any of these facts changed.
    pub changed: Event,
}

impl Facts {
    /// The facts of an instance that follows no other yet.
    pub fn new() -> Result<Self> {
        Ok(Self {
            incarnation: Cell::new(0),
            seen: Cell::new(0),
            was_ready: Cell::new(false),
            follows: RefCell::new(Some((0, BTreeSet::new()))),
            schema: RefCell::new(None),
            conformed: Cell::new((0, 0)),
            inspection: RefCell::new(None),
            fenced: RefCell::new(None),
            lacks_memory_until: Cell::new(Deadline::after_ms(0)),
            missing_buckets: Cell::new(0),
            changed: Event::new()?,
        })
    }
}
