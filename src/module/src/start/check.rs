//! The checks of a configuration that change nothing. `start` runs them on its way, and `picodata check` runs only them.

use super::{bootstrap_entry, processors};
use crate::host::lua::{bytes_arg, return_bytes};
use crate::local::folder::{self, DataFolder};
use crate::local::{box_cfg, secrets, tls};
use boot::{Config, Identity};
use catalog::State;
use model::{Code, Error, Result};
use std::ffi::c_int;
use std::path::Path;
use tlua::ffi::lua_State;

/// Stands for the UUIDs of the instance and of the cluster, which do not matter to the checks.
const ANY_UUID: &str = "00000000-0000-4000-8000-000000000001";

/// Reads and checks the options, with the files of secrets that they name.
///
/// Errors: `Config`.
pub fn read_config(options: &[u8]) -> Result<Config> {
    let mut config = Config::parse_with_files(options, processors(), &secrets::read_file)?;
    if let Some(path) = &mut config.cluster_secret_file {
        // A rotation reads the file again, after `box.cfg` has changed the working directory.
        let absolute = std::path::absolute(&*path).ok().and_then(|path| path.to_str().map(str::to_owned));
        *path = absolute.ok_or_else(|| Error::new(Code::Config, "write cluster_secret_file as an absolute path"))?;
    }
    // The catalog has limits of its own, such as those of failure domains.
    State::default().apply(1, &bootstrap_entry(&config, ANY_UUID, ANY_UUID)).into_result()?;
    Ok(config)
}

/// Returns the identity in a folder that this instance may use; None if the folder has no data.
///
/// Errors: `Config` and `ForeignCluster` for the data of another instance; `Corrupted`.
pub fn stored_identity(folder: &DataFolder, config: &Config) -> Result<Option<Identity>> {
    if let Some(identity) = folder.identity()? {
        identity.check(config)?;
        return Ok(Some(identity));
    }
    if folder.has_storage()? {
        let message = format!("data_dir {} holds data that is not picodata's", folder.path().display());
        return Err(Error::new(Code::Config, message).with_hint("give this instance an empty data_dir"));
    }
    Ok(None)
}

/// Checks a configuration, also while its instance runs. Returns the instance's name.
fn check(options: &[u8]) -> Result<String> {
    let config = read_config(options)?;
    if let Some(folder) = DataFolder::inspect(&config.data_dir)? {
        stored_identity(&folder, &config)?;
        tls::check_required(&config, &folder)?;
        config.tls.as_ref().map(|_| crate::net::tls::stale_sockets(folder.path())).transpose()?;
    }
    tls::load_certificate(&config)?;
    config.http.as_ref().map(crate::http::load_certificate).transpose()?;
    config.pg.as_ref().map(crate::pg::load_certificate).transpose()?;
    let data_dir = Path::new(&config.data_dir);
    for (key, name) in [("log", box_cfg::log_file(&config)), ("audit", config.audit.as_deref())] {
        let Some(path) = name.map(|name| data_dir.join(name)) else { continue };
        // A start creates the data folder and its parents before it opens these files.
        let is_in_new_folder = path.parent().is_some_and(|parent| !parent.exists() && data_dir.starts_with(parent));
        if !is_in_new_folder && let Err(error) = folder::check_writable_file(&path) {
            let message = format!("{key} {} cannot be written: {error}", path.display());
            return Err(Error::new(Code::Config, message).with_hint("name a file in a folder that this user may write"));
        }
    }
    Ok(config.name)
}

/// `core.check_options(options)`, for `picodata check`: `options` is a MessagePack map. Returns the instance's name.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn check_options(l: *mut lua_State) -> c_int {
    // SAFETY: the string is the first argument and stays on the stack until this function returns.
    unsafe { return_bytes(l, || check(bytes_arg(l, 1).unwrap_or_default()).map(String::into_bytes)) }
}
