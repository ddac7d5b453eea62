//! Describes the effects of a whole restore that an operator may not expect.

use super::RestoreRequest;
use super::tiers::TierMapping;
use crate::settings::Setting;
use crate::state::State;
use std::collections::BTreeSet;

impl State {
    /// Returns a line for each effect of the restore that an operator may not expect. Call it before the restore is
    /// finished.
    pub fn restore_remarks(&self, backup: &State, request: &RestoreRequest) -> Vec<String> {
        let mut remarks = Vec::new();
        for (name, saved) in backup.settings.stored.iter().filter(|(name, _)| Setting::is_restored(name)) {
            let Ok(setting) = Setting::from_name(name) else { continue };
            if !self.settings.stored.contains_key(name) && saved.value != setting.default() {
                let effect =
                    if setting == Setting::Balance { ": no rows move until `picodata balance on`" } else { "" };
                remarks.push(format!("the setting {name} is {}, as in the backup{effect}", saved.value));
            }
        }
        let queues = self.programs.queues.iter().chain(&backup.programs.queues);
        let paused: BTreeSet<_> = queues.filter(|(_, queue)| queue.paused).map(|(name, _)| name).collect();
        remarks.extend(paused.iter().map(|name| format!("queue \"{name}\" is paused until `picodata task resume`")));
        let mapping = TierMapping::for_options(backup, self, &request.tiers);
        for old in backup.topology.tiers.keys().filter(|old| !request.tiers.contains_key(*old)) {
            let new = mapping.name_of(old);
            if new != *old {
                remarks.push(format!("tier \"{new}\" has the rows of tier \"{old}\", which this cluster lacks"));
            }
        }
        remarks
    }
}
