//! The invariants of a run, one per file. Each is notified of events and reports a violation immediately.

pub mod accuracy;
pub mod acknowledged;
pub mod agreement;
pub mod commit;
pub mod copies;
pub mod drafts;
pub mod durability;
pub mod exclusion;
pub mod history;
pub mod in_sync;
pub mod in_tier;
pub mod linearizable;
pub mod liveness;
pub mod once;
pub mod one_leader;
pub mod one_master;
pub mod one_owner;
pub mod references;
pub mod rest;

pub use accuracy::FailureDetectorAccuracy;
pub use acknowledged::AcknowledgedWritesSurvive;
pub use agreement::Agreement;
pub use commit::CommittedEntriesAgree;
pub use copies::MaxRedundancy;
pub use drafts::DraftHistory;
pub use durability::Durability;
pub use exclusion::Exclusion;
pub use history::TransactionHistory;
pub use in_sync::InSync;
pub use in_tier::RowsInAssignedTier;
pub use linearizable::Linearizable;
pub use liveness::Liveness;
pub use once::ExactlyOnce;
pub use one_leader::OneLeader;
pub use one_master::OneMaster;
pub use one_owner::OneOwner;
pub use references::ReferentialIntegrity;
pub use rest::Quiescence;

/// Ok, or a description of the violation.
pub type CheckResult = Result<(), String>;

/// All invariants of a run that are checked step by step.
#[derive(Debug, Default)]
pub struct Invariants {
    pub one_leader: OneLeader,
    pub commit: CommittedEntriesAgree,
    pub agreement: Agreement,
    pub durability: Durability,
    pub linearizable: Linearizable,
}
