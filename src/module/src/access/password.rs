//! The password of `admin` in the configuration: one that is new there is set as ALTER USER would, one that is not
//! never undoes an ALTER USER. Also the verifiers that the prompt makes.

use crate::access::change;
use crate::host::lua::{answer_bytes, bytes_arg};
use crate::host::{Deadline, random};
use crate::local::notes;
use crate::node::Node;
use catalog::State;
use catalog::op::ACCESS;
use model::access::ADMIN;
use model::{AccessChange, Code, Error, Result};
use std::ffi::c_int;
use tlua::ffi::lua_State;
use wire::verifier;

/// The hash of the password at the last start.
const KEY: &str = "admin_password";
const TIMEOUT_MS: u64 = 10_000;

/// Compares with the last start of this instance, which is online.
///
/// Errors: what keeps a new password from being set; the next start tries again.
pub fn follow(node: &Node) -> Result<()> {
    let Some(password) = node.config.admin_password.as_deref() else { return Ok(()) };
    let hash = verifier::chap_sha1(password);
    let mut last = None;
    notes::for_each(KEY, |_, bytes| {
        last = Some(bytes.to_vec());
        Ok(false)
    })?;
    let is_unchanged = last.as_deref() == Some(hash.as_bytes());
    if sets(&node.state(), &hash, last.is_some() && !is_unchanged) {
        let made = verifier::of_password(password.as_bytes(), &random::bytes()?)?;
        let change = AccessChange::AlterRole { name: "admin".into(), can_log_in: None, verifier: Some(made) };
        change::change(change, ADMIN, Deadline::after_ms(TIMEOUT_MS))?;
        log::info!("users: admin has the password of this instance's configuration now");
    }
    if is_unchanged { Ok(()) } else { notes::write(KEY, hash.as_bytes()) }
}

/// Whether the password is to be set in the cluster: it is new in this instance's configuration, or the first there is.
fn sets(state: &State, hash: &str, is_new: bool) -> bool {
    let known = state.access.roles.get(&ADMIN).and_then(|admin| admin.verifier.as_ref());
    let is_same = known.is_some_and(|verifier| verifier.chap_sha1.as_deref() == Some(hash));
    state.format >= ACCESS && !is_same && (is_new || known.is_none())
}

/// `core.verifier(password)`, for the prompt's `\password`: the text that PASSWORD takes in place of the password.
///
/// # Safety
/// Called by Lua only, on the tx thread.
pub unsafe extern "C-unwind" fn make_verifier(l: *mut lua_State) -> c_int {
    // SAFETY: the string is an argument and stays on the stack until this function returns.
    unsafe {
        answer_bytes(l, || {
            let password = bytes_arg(l, 1).ok_or_else(|| Error::new(Code::Argument, "a password is a string"))?;
            Ok(verifier::written(&verifier::of_password(password, &random::bytes()?)?).into_bytes())
        })
    }
}
