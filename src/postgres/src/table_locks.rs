//! Stands in for table locks until a cluster has been upgraded to format 18, and while its Raft log cannot be written.
//!
//! LOCK TABLE promises that the transaction sees no ALTER, DROP or TRUNCATE of a table. Nothing can make
//! such a change wait, so the transaction fails instead.

use model::{Code, Error, Result, Table, TableId};
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The version of a table as LOCK TABLE sees it: every ALTER, DROP and TRUNCATE changes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TableStamp {
    id: TableId,
    version: u64,
    last_truncation: Option<u64>,
}

impl TableStamp {
    pub fn new(table: &Table, last_truncation: Option<u64>) -> Self {
        Self { id: table.id, version: table.version, last_truncation }
    }
}

#[derive(Debug, Default)]
pub struct TableLocks(Mutex<Locked>);

#[derive(Debug, Default)]
struct Locked {
    stamps: BTreeMap<String, TableStamp>,
    /// A version of the schema in which all tables are known to have their stamps.
    checked_version: Option<u64>,
}

impl TableLocks {
    /// Records a table as it is in a version of the schema.
    pub fn add(&self, name: &str, stamp: TableStamp, version: u64) {
        let mut locked = self.lock();
        locked.stamps.entry(name.to_owned()).or_insert(stamp);
        locked.checked_version = locked.checked_version.filter(|checked| *checked == version);
    }

    pub fn clear(&self) {
        self.lock().stamps.clear();
    }

    /// Compares the tables with those of a version of the schema.
    ///
    /// Errors: `Conflict` if one has changed.
    pub fn check(&self, version: u64, stamp_of: impl Fn(&str) -> Option<TableStamp>) -> Result<()> {
        let mut locked = self.lock();
        if locked.checked_version == Some(version) {
            return Ok(());
        }
        if let Some((name, _)) = locked.stamps.iter().find(|(name, stamp)| stamp_of(name) != Some(**stamp)) {
            let message = format!("could not serialize access: table \"{name}\" was changed after LOCK TABLE");
            return Err(Error::new(Code::Conflict, message).with_hint("run the transaction again"));
        }
        locked.checked_version = Some(version);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Locked> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
