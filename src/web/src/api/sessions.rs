//! The sessions of browsers. They exist only in this process's memory, so they need neither a leader nor the disk.

use crate::backend::User;
use std::borrow::Borrow;
use std::collections::HashMap;
use std::time::{Duration, Instant};

const IDLE_MAX: Duration = Duration::from_secs(60 * 60);
const AGE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
/// A further login ends the user's least recently used session, so no user can end those of others.
const SESSIONS_PER_USER_MAX: usize = 100;

/// The two secrets of a session. A request needs both: browsers send a cookie to all ports of its host, and from pages
/// of other origins, whereas only the console's own scripts know the token.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Secrets {
    pub cookie: String,
    pub csrf_token: String,
}

struct Session<L> {
    login: L,
    opened_at: Instant,
    used_at: Instant,
}

impl<L: Borrow<User>> Session<L> {
    fn user(&self) -> &User {
        self.login.borrow()
    }

    fn expires_at(&self) -> Instant {
        (self.used_at + IDLE_MAX).min(self.opened_at + AGE_MAX)
    }
}

/// `L` is a user with all that the session holds on the instance. It is dropped when the session ends, for any reason.
pub struct Sessions<L>(HashMap<Secrets, Session<L>>);

impl<L> Default for Sessions<L> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<L: Borrow<User>> Sessions<L> {
    pub fn open(&mut self, secrets: Secrets, login: L, now: Instant) {
        let new = Session { login, opened_at: now, used_at: now };
        let of_user = || self.0.iter().filter(|(_, session)| session.user().id == new.user().id);
        let oldest = of_user().min_by_key(|(_, session)| session.used_at).map(|(secrets, _)| secrets.clone());
        if let Some(oldest) = oldest.filter(|_| of_user().count() >= SESSIONS_PER_USER_MAX) {
            self.close(&oldest);
        }
        self.0.insert(secrets, new);
    }

    /// Returns the login of a valid session, and counts this as a use of it.
    pub fn resume(&mut self, secrets: &Secrets, now: Instant) -> Option<&mut L> {
        let session = self.0.get_mut(secrets).filter(|session| now < session.expires_at())?;
        session.used_at = now;
        Some(&mut session.login)
    }

    pub fn close(&mut self, secrets: &Secrets) {
        self.0.remove(secrets);
    }

    pub fn retain(&mut self, is_valid: impl Fn(&User) -> bool) {
        self.0.retain(|_, session| is_valid(session.user()));
    }

    /// Ends the sessions that have expired. Returns the earliest time at which another can, even one that opens later.
    pub fn close_expired(&mut self, now: Instant) -> Instant {
        self.0.retain(|_, session| now < session.expires_at());
        self.0.values().map(Session::expires_at).fold(now + IDLE_MAX, Instant::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn secrets(number: usize) -> Secrets {
        Secrets { cookie: format!("c{number}"), csrf_token: format!("t{number}") }
    }

    fn user(id: u32) -> User {
        User { id, name: format!("u{id}"), password_hash: String::new(), scram_verifier: None, session: 0 }
    }

    #[test]
    fn a_session_needs_both_secrets() {
        let (mut sessions, now) = (Sessions::default(), Instant::now());
        (1..=2).for_each(|number| sessions.open(secrets(number), user(7), now));
        assert_eq!(sessions.resume(&secrets(1), now).map(|user| user.id), Some(7));
        assert!(sessions.resume(&Secrets { cookie: "c1".into(), csrf_token: "t2".into() }, now).is_none());
        sessions.close(&secrets(1));
        assert!(sessions.resume(&secrets(1), now).is_none());
    }

    #[test]
    fn a_session_ends_when_it_is_idle_or_old() {
        let (mut sessions, opened) = (Sessions::default(), Instant::now());
        (1..=2).for_each(|number| sessions.open(secrets(number), user(7), opened));
        assert!(sessions.resume(&secrets(1), opened + IDLE_MAX).is_none());
        let mut uses = (1..100).map(|step| IDLE_MAX / 2 * step);
        assert_eq!(uses.find(|age| sessions.resume(&secrets(2), opened + *age).is_none()), Some(AGE_MAX));
    }

    #[test]
    fn an_expired_session_is_dropped_without_a_request() {
        let (mut sessions, opened, login) = (Sessions::default(), Instant::now(), std::rc::Rc::new(user(7)));
        sessions.open(secrets(1), login.clone(), opened);
        assert_eq!(sessions.close_expired(opened + IDLE_MAX / 2), opened + IDLE_MAX);
        assert_eq!(sessions.close_expired(opened + IDLE_MAX), opened + IDLE_MAX * 2);
        assert_eq!(std::rc::Rc::strong_count(&login), 1);
    }

    #[test]
    fn many_logins_end_only_sessions_of_the_same_user() {
        let (mut sessions, began) = (Sessions::default(), Instant::now());
        let at = |number: usize| began + Duration::from_millis(number as u64);
        sessions.open(secrets(0), user(1), began);
        (1..=SESSIONS_PER_USER_MAX + 1).for_each(|number| sessions.open(secrets(number), user(2), at(number)));
        let open = [0, 1, 2].map(|number| sessions.resume(&secrets(number), at(1000)).is_some());
        assert_eq!(open, [true, false, true]);
    }
}
