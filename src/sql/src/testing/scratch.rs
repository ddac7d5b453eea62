//! A folder for the temporary files of a cluster in memory.

use sql_engine::SpillFolder;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A folder that is created on first use, and deleted when dropped.
pub struct ScratchFolder(PathBuf);

impl Default for ScratchFolder {
    fn default() -> Self {
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let name = format!("picodata-spill-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        Self(std::env::temp_dir().join(name))
    }
}

impl ScratchFolder {
    /// Returns the folder as an engine takes it, without a limit.
    pub fn for_spilling(&self) -> SpillFolder {
        SpillFolder::new(self.0.clone(), u64::MAX, |_| Ok(u64::MAX))
    }
}

impl Drop for ScratchFolder {
    fn drop(&mut self) {
        // It does not exist if nothing has spilled.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}
