//! Loads the machine's time zone database, once at startup.

use std::path::PathBuf;

/// Where tzdata is installed unless the variable `TZDIR` says otherwise, as for the C library.
const FOLDER: &str = "/usr/share/zoneinfo";

/// Uses the machine's tzdata if it is newer than the built-in copy.
pub fn load() {
    let folder = std::env::var_os("TZDIR").map_or_else(|| PathBuf::from(FOLDER), PathBuf::from);
    let index = std::fs::read_to_string(folder.join("tzdata.zi")).unwrap_or_default();
    match zones::Database::read(&index, |name| std::fs::read(folder.join(name)).ok()) {
        Some(database) => {
            zones::install(database);
            log::info!("time zones: tzdata {} from {}", zones::version(), folder.display());
        }
        None => log::info!("time zones: built-in tzdata {}; {} has no newer one", zones::version(), folder.display()),
    }
}
