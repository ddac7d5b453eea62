//! What belongs to this process alone: its data folder, `box.cfg`, notes beside the rows, the memory that is kept free,
//! and the restart under another identity.

pub mod box_cfg;
pub mod folder;
pub mod format;
pub mod full;
pub mod memory;
pub mod notes;
pub mod restart;
pub mod tzdata;
pub mod uuid;
