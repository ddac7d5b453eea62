//! The run-time parameters of routines: SET clauses, which last for a call, and blocks that are rolled back.

use super::{States, Variables, definitions};
use model::Result;
use std::borrow::Cow;
use std::sync::Arc;

/// The values of all parameters at some time.
#[derive(Debug)]
pub struct Checkpoint(States);

impl Variables {
    pub fn checkpoint(&self) -> Checkpoint {
        Checkpoint(self.states.clone())
    }

    /// Undoes what the transaction has set since a checkpoint.
    pub fn restore(&mut self, checkpoint: Checkpoint) {
        if self.transaction.before.is_some() {
            self.states = checkpoint.0;
        }
    }

    /// Applies the SET clauses of a routine, all or none. Returns the values before them, for `leave_routine`.
    ///
    /// Errors: those of `set`.
    pub fn enter_routine(&mut self, settings: &[(String, String)]) -> Result<Checkpoint> {
        let before = self.checkpoint();
        match settings.iter().try_for_each(|(name, value)| self.set(name, Some(value), true)) {
            Ok(()) => Ok(before),
            Err(error) => {
                self.restore(before);
                Err(error)
            }
        }
    }

    /// Restores the parameters that a routine's SET clauses name. As in PostgreSQL, a SET without LOCAL in its body
    /// outlasts the call.
    pub fn leave_routine(&mut self, names: &[String], before: &Checkpoint) {
        // A cancelled routine may be left only after its transaction has ended.
        if self.transaction.before.is_none() {
            return;
        }
        for name in names {
            let name: Cow<'static, str> = match definitions::find(name) {
                Some(definition) => definition.name.into(),
                None => name.to_ascii_lowercase().into(),
            };
            let (old, new) = (before.0.session.texts.get(&name), self.states.session.texts.get(&name));
            let is_unchanged = old.zip(new).map_or(old == new, |(old, new)| Arc::ptr_eq(old, new));
            let text = if is_unchanged { before.0.current.texts.get(&name) } else { new }.cloned();
            self.states.current.put(name, text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after_call(body: impl FnOnce(&mut Variables)) -> String {
        let mut variables = Variables::new("ann");
        variables.set("app.tenant", Some("caller"), true).unwrap();
        let before = variables.enter_routine(&[("App.Tenant".into(), "clause".into())]).unwrap();
        assert_eq!(variables.show("app.tenant").unwrap(), "clause");
        body(&mut variables);
        variables.leave_routine(&["App.Tenant".into()], &before);
        variables.show("app.tenant").unwrap()
    }

    #[test]
    fn only_a_set_without_local_outlasts_a_set_clause() {
        assert_eq!(after_call(|_| ()), "caller");
        assert_eq!(after_call(|variables| variables.set("app.tenant", Some("body"), true).unwrap()), "caller");
        assert_eq!(after_call(|variables| variables.set("app.tenant", Some("body"), false).unwrap()), "body");
    }
}
