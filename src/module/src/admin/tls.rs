//! Changes the setting `require_tls`, and warns in `picodata.status()` about plain text and expiring certificates.

use crate::host::{Deadline, clock};
use crate::node::schema_change::{CATCH_UP_RPC, ClusterWait, wait_applied, wait_everywhere};
use crate::node::{Node, TIMEOUT_DEFAULT, progress};
use catalog::{Instance, InstanceState, Op, Setting, State};
use model::{Code, Error, Result, Value};

const REQUIRE_HINT: &str = "start every instance with the option tls first, or expel those that are gone";

/// Sets `require_tls`, and waits until all online instances have applied it. Returns the version of the catalog.
///
/// Errors: `Config` if that would cut an instance off; those of a proposal.
pub fn set_required(node: &'static Node, value: Value) -> Result<u64> {
    let state = node.state();
    if value == Value::Boolean(true) && !state.settings.boolean(Setting::RequireTls) {
        check_all_use_tls(node, &state)?;
    }
    let deadline = Deadline::after(TIMEOUT_DEFAULT);
    let applied = node.propose(Op::PutSetting { name: Setting::RequireTls.name().into(), value }, deadline)?;
    let all =
        ClusterWait { rpc: CATCH_UP_RPC, what: "the setting", includes: Instance::is_online, local: wait_applied };
    wait_everywhere(node, &all, applied.index, deadline)?;
    Ok(applied.version)
}

fn check_all_use_tls(node: &Node, state: &State) -> Result<()> {
    let deadline = Deadline::after(TIMEOUT_DEFAULT);
    for instance in state.topology.instances.values().filter(|instance| instance.state != InstanceState::Expelled) {
        let uses_tls = match instance.name == node.me.name {
            true => Ok(node.config.tls.is_some()),
            false => node.pool.peer(&instance.address)?.is_encrypted(deadline),
        };
        let why = match uses_tls {
            Ok(true) => continue,
            Ok(false) if node.config.tls.is_none() => format!("instance \"{}\" does not use TLS", node.me.name),
            Ok(false) => format!("instance \"{}\" does not use TLS", instance.name),
            Err(failure) => format!("instance \"{}\" does not answer: {}", instance.name, failure.error.message),
        };
        return Err(Error::new(Code::Config, format!("require_tls cannot be set: {why}")).with_hint(REQUIRE_HINT));
    }
    Ok(())
}

pub fn warnings(node: &Node, state: &State) -> Vec<String> {
    let (mut warnings, mut uses_tls) = (Vec::new(), false);
    for instance in state.topology.instances.values().filter(|instance| instance.is_online()) {
        let lag = progress::lag(node, &instance.name);
        uses_tls |= lag.uses_tls;
        if let Some(at_s) = lag.certificate_expires_at_s {
            let verb = if at_s < clock::wall_us() / 1_000_000 { "expired" } else { "expires" };
            let (name, at) = (&instance.name, tls::format_time(at_s));
            warnings.push(format!("the certificate of {name}, or its CA, {verb} at {at}; replace the files"));
        }
    }
    let is_required = state.settings.boolean(Setting::RequireTls);
    if is_required && node.config.tls.is_none() {
        warnings.push(format!("require_tls is set, but {} lacks the option tls and serves plain text", node.me.name));
    }
    if uses_tls && !is_required {
        warnings.push("plain text is still allowed; set require_tls when all instances and clients use TLS".into());
    }
    warnings
}
