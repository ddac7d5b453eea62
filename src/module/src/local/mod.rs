//! State that belongs to this process alone: its data folder, `box.cfg`, local notes, the memory reserve, and restarts
//! under a new identity.

pub mod box_cfg;
pub mod build;
pub mod disk_full;
pub mod folder;
pub mod format;
pub mod headroom;
pub mod memory;
pub mod notes;
pub mod restart;
pub mod secrets;
pub mod spill;
pub mod tls;
pub mod tzdata;
pub mod uuid;
