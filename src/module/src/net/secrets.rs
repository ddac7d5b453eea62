//! The cluster secrets with which this process logs in to other instances: one, or two during a rotation.
//!
//! Tarantool keeps one password for each user, so a server accepts one secret at a time, and a client tries each. The
//! one that a member accepted last comes first, because servers delay their responses after wrong passwords.

use std::cell::RefCell;

tx_local! {
    static KNOWN: RefCell<Vec<String>> = const { RefCell::new(Vec::new()) };
}

/// Replaces the secrets. The one that was first stays first, if it is among them.
pub fn set(secrets: &[String]) {
    KNOWN.replace(secrets.to_vec()).first().inspect(|preferred| prefer(preferred));
}

/// The secrets, in the order in which to try them.
pub fn known() -> Vec<String> {
    KNOWN.with_borrow(Clone::clone)
}

/// Makes a secret the first to try.
pub fn prefer(secret: &str) {
    KNOWN.with_borrow_mut(|known| known.sort_by_key(|other| other != secret));
}
