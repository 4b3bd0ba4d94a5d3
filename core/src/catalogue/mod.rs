//! The records and commands of the replicated catalogue. The state machine is in the node crate.

pub mod access;
pub mod audit;
pub mod command;
pub mod event;
pub mod export;
pub mod job;
pub mod job_snapshots;
mod label;
pub mod live_parts;
pub mod quota;
pub mod record;
pub mod upkeep;

pub use access::{Grants, Reach, Right, Role};
pub use audit::{
    Act, ActOutcome, Actor, AuditCheck, AuditEntry, AuditFault, AuditHead, AuditRecord, RepoAct,
    SomeSnapshots,
};
pub use command::{Asked, Command, Proposal, Refusal, Reply, RepoChange, Revision};
pub use event::{Event, EventRecord};
pub use export::{EXPORT_REPO, ExportPart, ExportRecord};
pub use job::{JobDrill, JobFailed, JobRecord, JobReport, JobRun, JobSaved};
pub use quota::{OverQuota, Quota, QuotaUse};
pub use record::*;
pub use upkeep::{LinkBudget, Migration, StripeRead, Subject, Upkeep, Verification, VerifiedStripe};
