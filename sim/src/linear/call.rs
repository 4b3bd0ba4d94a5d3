//! Catalogue calls and their responses as data that can be recorded, replayed, checked and printed.

use crate::net::Label;
use crate::plan::ClientCall;
use farshore_client::api::{CatalogueApi, Located, PackPage, SnapshotPage};
use farshore_client::{Error, Result};
use farshore_core::catalogue::command::PackCommitted;
use farshore_core::catalogue::{PackCommit, RepoChange, RepoRecord, SnapshotRecord};
use farshore_core::id::{ChunkId, Ordinal, PackId, PackNo, RepoId, SessionId, SnapshotId};
use farshore_core::topology::Name;
use std::fmt;
use std::sync::Arc;

/// A call slower than this may have been retried while its first attempt was still in flight. An
/// election takes longer than this, so an attempt abandoned sooner is unlikely to linger.
pub const SLOW_US: u64 = 500_000;
/// A call slower than this may have been applied by an earlier attempt that timed out or lost its leader.
pub const AGAIN_US: u64 = 100_000;

/// A client's call to the catalogue.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Call {
    CreateRepository { repo: Arc<RepoRecord> },
    GetRepository { name: Name },
    OpenSession { session: SessionId, repo: RepoId, seen: u64 },
    RenewSession { session: SessionId },
    CloseSession { session: SessionId },
    Lookup { session: SessionId, repo: RepoId, ids: Arc<[ChunkId]> },
    CommitPacks { session: SessionId, packs: Arc<[PackCommit]> },
    CommitSnapshot { session: SessionId, snapshot: Arc<SnapshotRecord>, replaces: Option<SnapshotId> },
    Change { repo: RepoId, change: Arc<RepoChange> },
    ListSnapshots { repo: RepoId, after: Option<SnapshotId>, trash: bool },
    Locate { repo: RepoId, ids: Arc<[ChunkId]> },
    ListPacks { repo: RepoId, from: PackNo },
}

impl Call {
    /// The kind of this call, if it is one at which a client can be stalled.
    pub fn kind(&self) -> Option<ClientCall> {
        match self {
            Call::Lookup { .. } => Some(ClientCall::Lookup),
            Call::CommitPacks { .. } => Some(ClientCall::CommitPacks),
            Call::CommitSnapshot { .. } => Some(ClientCall::CommitSnapshot),
            Call::CloseSession { .. } => Some(ClientCall::CloseSession),
            Call::RenewSession { .. } => Some(ClientCall::RenewSession),
            _ => None,
        }
    }
}

/// A definite response. An error that leaves the call's outcome unknown is not an `Answer`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Answer {
    /// Success without a value.
    Done,
    /// The repository's record.
    Repository(Arc<RepoRecord>),
    /// The log index at which the session opened.
    Opened(u64),
    /// The ordinal of each requested chunk, if found.
    Ordinals(Vec<Option<Ordinal>>),
    /// The result for each committed pack.
    PacksCommitted(Vec<PackCommitted>),
    /// Catalogue time of the commit.
    SnapshotCommitted(u64),
    /// The number of snapshots affected.
    Changed(u32),
    /// A lock or the current state forbids the call.
    Refused,
    /// A page of snapshots.
    Snapshots(SnapshotPage),
    /// The locations of chunks.
    Located(Located),
    /// A page of packs.
    Packs(PackPage),
    /// There is no repository of this name.
    RepositoryMissing,
    /// Name or id is taken by another repository.
    RepositoryExists,
    /// The session is not open.
    SessionEnded,
    /// Too few nodes hold shards.
    BelowFloor,
    /// The snapshot references missing chunks. The list may be truncated.
    ChunksGone(Vec<Ordinal>),
}

impl Answer {
    /// Converts a result; `None` if the call's outcome is unknown.
    pub fn of<T>(result: &Result<T>, seen: impl FnOnce(&T) -> Answer) -> Option<Answer> {
        match result {
            Ok(value) => Some(seen(value)),
            Err(Error::RepositoryMissing(_)) => Some(Answer::RepositoryMissing),
            Err(Error::RepositoryExists(_)) => Some(Answer::RepositoryExists),
            Err(Error::SessionEnded(_)) => Some(Answer::SessionEnded),
            Err(Error::BelowFloor(_)) => Some(Answer::BelowFloor),
            Err(Error::ChunksGone(gone)) => Some(Answer::ChunksGone(gone.clone())),
            Err(Error::Refused(_)) => Some(Answer::Refused),
            Err(_) => None,
        }
    }

    /// Like [`Answer::of`], for a call that can wait for an export. There, `BelowFloor` says that no
    /// store took the export, which refuses nothing.
    pub(crate) fn of_awaited<T>(result: &Result<T>, seen: impl FnOnce(&T) -> Answer) -> Option<Answer> {
        Answer::of(result, seen).filter(|answer| !matches!(answer, Answer::BelowFloor))
    }

    /// Like [`Answer::of`], for a repository change, which reports a missing object as `Invalid`.
    pub fn of_change(result: &Result<u32>) -> Option<Answer> {
        match result {
            Err(Error::Invalid(_)) => Some(Answer::Refused),
            other => Answer::of_awaited(other, |count| Answer::Changed(*count)),
        }
    }

    /// Whether the call was refused.
    pub fn is_refusal(&self) -> bool {
        use Answer::*;
        matches!(
            self,
            RepositoryMissing | RepositoryExists | SessionEnded | BelowFloor | ChunksGone(_) | Refused
        )
    }
}

impl Call {
    /// Whether the call may change the catalogue. A renewal does not, since leases are kept outside
    /// it.
    pub fn changes(&self) -> bool {
        use Call::*;
        matches!(
            self,
            CreateRepository { .. }
                | OpenSession { .. }
                | CloseSession { .. }
                | CommitPacks { .. }
                | CommitSnapshot { .. }
                | Change { .. }
        )
    }

    /// Whether the call sets the redundancy policy. That is not idempotent: a late replay would
    /// undo a newer policy.
    pub fn sets_policy(&self) -> bool {
        matches!(self, Call::Change { change, .. } if matches!(**change, RepoChange::SetPolicy { .. }))
    }

    /// The session that the call belongs to.
    pub fn session(&self) -> Option<SessionId> {
        use Call::*;
        match self {
            OpenSession { session, .. }
            | RenewSession { session }
            | CloseSession { session }
            | Lookup { session, .. }
            | CommitPacks { session, .. }
            | CommitSnapshot { session, .. } => Some(*session),
            CreateRepository { .. }
            | GetRepository { .. }
            | Change { .. }
            | ListSnapshots { .. }
            | Locate { .. }
            | ListPacks { .. } => None,
        }
    }

    /// The repository id in the call.
    pub fn repo(&self) -> Option<RepoId> {
        use Call::*;
        match self {
            CreateRepository { repo } => Some(repo.id),
            CommitSnapshot { snapshot, .. } => Some(snapshot.repo),
            OpenSession { repo, .. }
            | Lookup { repo, .. }
            | Change { repo, .. }
            | ListSnapshots { repo, .. }
            | Locate { repo, .. }
            | ListPacks { repo, .. } => Some(*repo),
            GetRepository { .. } | RenewSession { .. } | CloseSession { .. } | CommitPacks { .. } => None,
        }
    }

    /// The repository name in the call.
    pub fn name(&self) -> Option<&Name> {
        match self {
            Call::CreateRepository { repo } => Some(&repo.name),
            Call::GetRepository { name } => Some(name),
            _ => None,
        }
    }

    /// The number of chunk ids in the call, which counts towards the history's size limit.
    pub fn weight(&self) -> usize {
        match self {
            Call::Lookup { ids, .. } | Call::Locate { ids, .. } => ids.len(),
            Call::CommitPacks { packs, .. } => packs.iter().map(|pack| pack.chunks.len()).sum(),
            _ => 1,
        }
    }

    /// Sends a write. Returns `None` for reads, which are never replayed.
    pub async fn send(&self, api: &dyn CatalogueApi) -> Option<Answer> {
        match self {
            Call::CreateRepository { repo } => {
                let made = api.create_repository(repo.as_ref().clone()).await;
                Answer::of_awaited(&made, |repo| Answer::Repository(Arc::new(repo.clone())))
            }
            Call::OpenSession { session, repo, seen } => {
                Answer::of(&api.open_session(*session, *repo, *seen).await, |open| {
                    Answer::Opened(open.opened)
                })
            }
            Call::CloseSession { session } => {
                Answer::of(&api.close_session(*session).await, |()| Answer::Done)
            }
            Call::CommitPacks { session, packs } => {
                let done = api.commit_packs(*session, packs.to_vec()).await;
                Answer::of(&done, |packs| Answer::PacksCommitted(packs.clone()))
            }
            Call::CommitSnapshot { session, snapshot, replaces } => {
                let done = api.commit_snapshot(*session, snapshot.as_ref().clone(), *replaces).await;
                Answer::of_awaited(&done, |done| Answer::SnapshotCommitted(done.committed_ms))
            }
            Call::Change { repo, change } => {
                Answer::of_change(&api.change_repository(*repo, change.as_ref().clone()).await)
            }
            _ => None,
        }
    }
}

/// One recorded call and its response.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Op {
    /// The calling client.
    pub client: Label,
    /// The times of the call and of its response, in virtual microseconds.
    pub at_us: (u64, Option<u64>),
    /// The request.
    pub call: Call,
    /// The response, if a definite one arrived.
    pub answer: Option<Answer>,
    /// Whether the client made this call, or it is a copy.
    pub origin: Origin,
    /// Whether a connection was reset during the call. A retry then follows at once, however short the call is.
    pub met_reset: bool,
}

/// The source of a call.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Origin {
    /// The client made it.
    Client,
    /// The network duplicated it.
    Duplicate,
    /// The network replayed it later.
    Replay,
    /// An earlier attempt of the same call, which may still be in flight.
    Echo,
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |us: u64| us as f64 / 1_000.0;
        let (began, ended) = self.at_us;
        write!(f, "p{} {:.3}..", self.client, ms(began))?;
        match ended {
            Some(ended) => write!(f, "{:.3} ms ", ms(ended))?,
            None => write!(f, "? ms ")?,
        }
        match self.origin {
            Origin::Client => {}
            Origin::Duplicate => write!(f, "(duplicate) ")?,
            Origin::Replay => write!(f, "(replay) ")?,
            Origin::Echo => write!(f, "(echo) ")?,
        }
        write!(f, "{}", self.call)?;
        match &self.answer {
            Some(answer) => write!(f, " -> {answer}"),
            None => write!(f, " -> ?"),
        }
    }
}

/// The maximum number of list items printed.
const PRINTED_MAX: usize = 6;

/// Formats the first items of a list.
fn some<T: fmt::Display>(items: impl ExactSizeIterator<Item = T>) -> String {
    let len = items.len();
    let mut text: Vec<String> = items.take(PRINTED_MAX).map(|item| item.to_string()).collect();
    if len > PRINTED_MAX {
        text.push(format!(".. {len} in all"));
    }
    format!("[{}]", text.join(" "))
}

fn pack_ids(packs: &[PackCommit]) -> String {
    some(packs.iter().map(|pack| format!("{}/{}", pack.id.short(), pack.chunks.len())))
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Call::CreateRepository { repo } => write!(f, "create {} as {:?}", repo.name, repo.id),
            Call::GetRepository { name } => write!(f, "get {name}"),
            Call::OpenSession { session, repo, .. } => write!(f, "open {session:?} in {repo:?}"),
            Call::RenewSession { session } => write!(f, "renew {session:?}"),
            Call::CloseSession { session } => write!(f, "close {session:?}"),
            Call::Lookup { session, ids, .. } => {
                write!(f, "lookup in {session:?} {}", some(ids.iter().map(ChunkId::short)))
            }
            Call::CommitPacks { session, packs } => write!(f, "commit in {session:?} {}", pack_ids(packs)),
            Call::CommitSnapshot { session, snapshot, replaces } => {
                write!(f, "commit in {session:?} snapshot {:?}", snapshot.id)?;
                replaces.map_or(Ok(()), |id| write!(f, " for {id:?}"))
            }
            Call::Change { repo, change } => write!(f, "in {repo:?} {change:?}"),
            Call::ListSnapshots { repo, after, trash } => {
                let what = if *trash { "trash" } else { "snapshots" };
                write!(f, "{what} of {repo:?} after {after:?}")
            }
            Call::Locate { repo, ids } => {
                write!(f, "locate in {repo:?} {}", some(ids.iter().map(ChunkId::short)))
            }
            Call::ListPacks { repo, from } => write!(f, "packs of {repo:?} from {}", from.0),
        }
    }
}

fn optional(ordinal: Option<Ordinal>) -> String {
    ordinal.map_or("-".into(), |ordinal| ordinal.0.to_string())
}

fn no_and_id(no: PackNo, id: &PackId) -> String {
    format!("{}={}", no.0, id.short())
}

impl fmt::Display for Answer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Answer::Done => write!(f, "done"),
            Answer::Repository(repo) => write!(f, "{} is {:?}", repo.name, repo.id),
            Answer::Opened(index) => write!(f, "open since {index}"),
            Answer::Ordinals(found) => write!(f, "{}", some(found.iter().map(|o| optional(*o)))),
            Answer::PacksCommitted(packs) => {
                write!(f, "{}", some(packs.iter().map(|pack| no_and_id(pack.no, &pack.id))))
            }
            Answer::SnapshotCommitted(at) => write!(f, "committed at {at}"),
            Answer::Changed(count) => write!(f, "changed {count}"),
            Answer::Refused => write!(f, "refused"),
            Answer::Snapshots(page) => {
                let ids = some(page.snapshots.iter().map(|s| format!("{:?}@{}", s.id, s.committed_ms)));
                write!(f, "{ids} more: {}", page.more)
            }
            Answer::Located(found) => {
                let places = found.places.iter().map(|p| optional(p.map(|p| p.ordinal)));
                let packs = found.packs.values().map(|p| no_and_id(p.no, &p.id));
                write!(f, "{} in {}", some(places), some(packs.collect::<Vec<_>>().into_iter()))
            }
            Answer::Packs(page) => {
                let row = |p: &farshore_core::catalogue::PackRecord| {
                    format!("{}@{}", no_and_id(p.no, &p.id), p.stripe.generation)
                };
                write!(f, "{} then {:?}", some(page.packs.iter().map(row)), page.next)
            }
            Answer::RepositoryMissing => write!(f, "refused: no such repository"),
            Answer::RepositoryExists => write!(f, "refused: taken"),
            Answer::SessionEnded => write!(f, "refused: session ended"),
            Answer::BelowFloor => write!(f, "refused: below the floor"),
            Answer::ChunksGone(gone) => write!(f, "refused: gone {}", some(gone.iter().map(|o| o.0))),
        }
    }
}
