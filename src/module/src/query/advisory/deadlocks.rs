//! Finds the deadlocks that involve advisory locks. Their cycles may also have waits for rows.
//!
//! The masters cannot see these cycles, so the victim is always a request for an advisory lock.

use crate::query::activity::cluster::TransactionOwners;
use crate::storage::transactions::deadlocks::collect_waits;
use model::{InstanceName, Result};
use transactions::advisory::{ClaimId, ClaimInfo};
use transactions::deadlock::{self, Wait};

/// Returns the instance name under which advisory waits appear in the graph of waits. No real instance has it.
fn table_name() -> InstanceName {
    "".into()
}

/// Returns the claims to fail. `waiting` lists the claims that wait now.
pub fn find_victims(waiting: &dyn Fn() -> Vec<ClaimInfo>) -> Result<Vec<ClaimId>> {
    let earlier = all_waits(&waiting())?;
    if victim_serials(&earlier).is_empty() {
        return Ok(Vec::new());
    }
    let claims = waiting();
    let serials = victim_serials(&deadlock::persistent_waits(&earlier, all_waits(&claims)?));
    Ok(claims.iter().filter(|info| serials.contains(&info.serial)).map(|info| info.claim.id()).collect())
}

fn victim_serials(waits: &[Wait]) -> Vec<u64> {
    let advisory = deadlock::choose_victims(waits).into_iter().filter(|wait| wait.instance == table_name());
    advisory.map(|wait| wait.number).collect()
}

fn wait_of(info: &ClaimInfo) -> Wait {
    Wait {
        waiter: info.claim.owner,
        started_us: info.serial.cast_signed(),
        instance: table_name(),
        number: info.serial,
        blockers: info.blockers.clone().unwrap_or_default(),
    }
}

/// Returns the waits of some claims, in which transactions stand for their sessions.
pub fn waits_of_transactions(claims: &[ClaimInfo]) -> Result<Vec<Wait>> {
    if claims.is_empty() {
        return Ok(Vec::new());
    }
    let transactions = TransactionOwners::collect()?.transactions();
    let mut waits: Vec<Wait> = claims.iter().map(wait_of).collect();
    for id in waits.iter_mut().flat_map(|wait| std::iter::once(&mut wait.waiter).chain(&mut wait.blockers)) {
        *id = transactions.get(id).copied().unwrap_or(*id);
    }
    Ok(waits)
}

/// Returns the graph of waits, in which sessions stand for their transactions.
fn all_waits(claims: &[ClaimInfo]) -> Result<Vec<Wait>> {
    if claims.is_empty() {
        return Ok(Vec::new());
    }
    with_other_waits(claims.iter().map(wait_of).collect(), collect_waits()?)
}

/// Implements `table_locks::WaitGraph`.
pub fn around_table_waits(for_tables: Vec<Wait>) -> Result<Vec<Wait>> {
    with_other_waits(
        for_tables,
        collect_waits()?.into_iter().chain(super::waiting_claims().iter().map(wait_of)).collect(),
    )
}

/// Joins the waits that may become victims with those that may not.
fn with_other_waits(candidates: Vec<Wait>, mut waits: Vec<Wait>) -> Result<Vec<Wait>> {
    let owners = if waits.is_empty() { TransactionOwners::default() } else { TransactionOwners::collect()? };
    waits.iter_mut().for_each(|wait| wait.started_us = i64::MIN);
    waits.extend(candidates);
    // Replace transactions by their sessions, also in claims: a console's claims belong to its transaction.
    for wait in &mut waits {
        std::iter::once(&mut wait.waiter).chain(&mut wait.blockers).for_each(|id| *id = owners.of(*id));
    }
    Ok(waits)
}
