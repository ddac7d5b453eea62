//! Applies the configured password of `admin`. A changed password is set as by ALTER USER; an unchanged one never
//! overrides an ALTER USER. Also computes password verifiers for the SQL prompt.

use crate::access::change;
use crate::host::lua::{bytes_arg, return_bytes};
use crate::host::{Deadline, random};
use crate::local::notes;
use crate::node::Node;
use catalog::State;
use catalog::op::FORMAT_WITH_USERS;
use model::access::ADMIN;
use model::{AccessChange, Code, Error, Result};
use std::ffi::c_int;
use tlua::ffi::lua_State;
use wire::verifier;

/// The key in the local store (`notes`) of the hash of the password that was configured at the last start.
const KEY: &str = "admin_password";
const TIMEOUT_MS: u64 = 10_000;

/// Sets the configured password if it has changed since the last start. The instance must be online.
///
/// Errors: the reason why a new password could not be set; the next start tries again.
pub fn apply_configured(node: &Node) -> Result<()> {
    let Some(password) = node.config.admin_password.as_deref() else { return Ok(()) };
    let hash = verifier::chap_sha1(password);
    let mut last = None;
    notes::for_each(KEY, |_, bytes| {
        last = Some(bytes.to_vec());
        Ok(false)
    })?;
    let is_unchanged = last.as_deref() == Some(hash.as_bytes());
    if should_set(&node.state(), &hash, last.is_some() && !is_unchanged) {
        let made = verifier::from_password(password.as_bytes(), &random::bytes()?)?;
        let change = AccessChange::AlterRole {
            name: "admin".into(),
            can_log_in: None,
            verifier: Some(made),
            valid_until_us: None,
            can_create_databases: None,
            is_superuser: None,
        };
        change::propose_and_wait(change, ADMIN, Deadline::after_ms(TIMEOUT_MS))?;
        log::info!("users: the password of admin was set from this instance's configuration");
    }
    if is_unchanged { Ok(()) } else { notes::write(KEY, hash.as_bytes()) }
}

/// Whether to set the password in the cluster: it has changed in the configuration, or `admin` has none yet.
fn should_set(state: &State, hash: &str, is_new: bool) -> bool {
    let known = state.access.roles.get(&ADMIN).and_then(|admin| admin.verifier.as_ref());
    let is_same = known.is_some_and(|verifier| verifier.chap_sha1.as_deref() == Some(hash));
    state.format >= FORMAT_WITH_USERS && !is_same && (is_new || known.is_none())
}

/// `core.verifier(password)`, for the prompt's `\password`: returns the string that PASSWORD accepts instead of the
/// password.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn make_verifier(l: *mut lua_State) -> c_int {
    // SAFETY: the string is an argument and stays on the stack until this function returns.
    unsafe {
        return_bytes(l, || {
            let password =
                bytes_arg(l, 1).ok_or_else(|| Error::new(Code::Argument, "the password must be a string"))?;
            Ok(verifier::format_verifier(&verifier::from_password(password, &random::bytes()?)?).into_bytes())
        })
    }
}
