//! Sends requests to other instances, and converts the call errors of `net` to the `Failure` that decides on retries.

use super::stopping;
use crate::host::Deadline;
use crate::net::{CallError, Fate, InstancePeer, Priority};
use crud::retry::Failure;
use model::Durability;

/// Adds an operation to this event loop turn's batch for its durability level, and waits for the response.
///
/// Errors: network errors. An error of the storage is part of the response.
pub fn operate(
    peer: &InstancePeer,
    operation: &[u8],
    durability: Durability,
    deadline: Deadline,
) -> Result<Vec<u8>, Failure> {
    stopping::check(peer).map_err(Failure::NotSent)?;
    peer.operate(operation, durability, deadline).map_err(failure)
}

/// Calls a function of another instance.
///
/// Errors: the function's own error, as `Refused`; network errors.
pub fn call(peer: &InstancePeer, endpoint: &str, args: &[u8], deadline: Deadline) -> Result<Vec<u8>, Failure> {
    stopping::check(peer).map_err(Failure::NotSent)?;
    peer.call(endpoint, args, Priority::Normal, deadline).map_err(failure)
}

fn failure(CallError { error, fate }: CallError) -> Failure {
    match fate {
        Fate::NotSent => Failure::NotSent(error),
        Fate::Sent => Failure::NoAnswer(error),
        Fate::Answered => Failure::Refused(error, 0),
    }
}
