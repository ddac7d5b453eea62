//! In-memory status of this instance, which its reports pass on to the Raft leader.

use crate::host::{Deadline, Event};
use catalog::SchemaChangeId;
use model::Result;
use replication::MemberPosition;
use serde::{Deserialize, Serialize};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

/// The result of comparing an instance's actual schema with the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaInspection {
    /// The catalog version of the last change to the schema or to the users who can log in.
    pub version: u64,
    pub digest: u64,
    /// Descriptions of the differences from the catalog.
    pub differs: Vec<String>,
    /// Tarantool users that were created manually and are not in the catalog.
    pub users_by_hand: Vec<String>,
}

pub struct LocalStatus {
    /// This process's incarnation; 0 until the cluster has registered it.
    pub incarnation: Cell<u64>,
    /// The version of this instance's assignment in the catalog that it has applied. Its reports to the leader refer to
    /// this version.
    pub seen_version: Cell<u64>,
    /// Whether this incarnation has ever reported being ready.
    pub was_ready: Cell<bool>,
    pub follows: RefCell<Option<(u64, BTreeSet<String>)>>,
    pub schema: RefCell<governor::SchemaReport>,
    /// The master term in which this instance last reconciled Tarantool's schema with the catalog, and the last schema
    /// change that was finished then.
    pub reconciled: Cell<(u64, SchemaChangeId)>,
    /// The result of the last schema inspection.
    pub inspection: RefCell<Option<SchemaInspection>>,
    pub fenced: RefCell<Option<(u64, MemberPosition)>>,
    /// The time until which it counts as a replica that lacks memory for its master's rows.
    pub lacks_memory_until: Cell<Deadline>,
    /// The number of buckets that it owns as a master but does not have in its data.
    pub missing_buckets: Cell<u32>,
    pub in_doubt: RefCell<Vec<super::progress::InDoubt>>,
    /// Fires when any field of the local status changes.
    pub changed: Event,
}

impl LocalStatus {
    /// The initial status, of an instance that does not follow any other yet.
    pub fn new() -> Result<Self> {
        Ok(Self {
            incarnation: Cell::new(0),
            seen_version: Cell::new(0),
            was_ready: Cell::new(false),
            follows: RefCell::new(Some((0, BTreeSet::new()))),
            schema: RefCell::default(),
            reconciled: Cell::new((0, 0)),
            inspection: RefCell::new(None),
            fenced: RefCell::new(None),
            lacks_memory_until: Cell::new(Deadline::after_ms(0)),
            missing_buckets: Cell::new(0),
            in_doubt: RefCell::default(),
            changed: Event::new()?,
        })
    }
}
