//! The storage format of this instance: the newest format that this build reads, and the marker that stops older builds
//! from opening the data folder.

use super::restart;
use model::Format;
use std::cell::Cell;
use std::sync::OnceLock;

/// An environment variable with which tests simulate an older build, by setting a lower format number.
const VARIABLE: &str = "PICODATA_FORMAT";

tx_local! {
    /// The format that the data folder is marked with.
    static MARKED: Cell<Format> = const { Cell::new(Format::FIRST) };
}

/// The newest format that this instance reads.
pub fn newest_readable() -> Format {
    static READS: OnceLock<Format> = OnceLock::new();
    let chosen = || std::env::var(VARIABLE).ok().and_then(|number| number.parse().ok().map(Format));
    *READS.get_or_init(|| chosen().map_or(Format::NEWEST, |chosen| chosen.clamp(Format::FIRST, Format::NEWEST)))
}

/// Whether files may be written in this format.
pub fn is_enabled_on_disk(format: Format) -> bool {
    format <= MARKED.get()
}

/// Marks the data folder with the cluster's format. The marker is written synchronously on the tx thread, so that it
/// cannot race with another change of the identity. That costs two syncs of a small file, once for each format.
pub fn on_catalog_change(format: Format) {
    if format >= catalog::op::FORMAT_WITH_TRANSACTIONS {
        crate::host::logical_clock::enable_transactions();
    }
    if format >= catalog::op::FORMAT_WITH_WIDE_NUMBERS {
        crud::row::enable_infinities();
    }
    if is_enabled_on_disk(format) {
        return;
    }
    match restart::persist_format(format) {
        Ok(()) => MARKED.set(format),
        // The next catalog change retries; until then this instance's files keep their format.
        Err(error) => log::error!("the data folder cannot be marked for format {format}: {error}"),
    }
}
