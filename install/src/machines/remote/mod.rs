//! `farshore remote`: does on this machine what the operator's machine asks for through SSH.
//!
//! Each request is a line of JSON on standard input, so no name or path passes through a shell. The first
//! line of output is a [`Release`], and each further one answers a request.

mod server;

pub(super) use server::dial;
pub use server::serve;

use crate::membership::invitation::Welcome;
use crate::node::bucket::Trial;
use crate::node::installed::{Installed, NodeFiles};
use farshore_core::level::FEATURE_LEVEL;
use farshore_core::topology::Name;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Begins each line of the protocol, because a login shell may print lines of its own.
pub(super) const MARK: &str = "@farshore ";
/// The name of a copy of this program that is not installed. It deletes itself at the end.
pub(super) const STAGED: &str = "farshore.new";

/// The build of a program.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Release {
    /// As `--version` prints it.
    pub version: String,
    pub level: u32,
}

impl Release {
    pub(crate) fn own() -> Self {
        Release { version: crate::version::with_commit().into(), level: FEATURE_LEVEL }
    }

    /// Builds with the same numbers have no order.
    pub(crate) fn is_later_than(&self, other: &Release) -> bool {
        let numbers = |release: &Release| -> Vec<u32> {
            release.version.split(['.', ' ']).map_while(|number| number.parse().ok()).collect()
        };
        (self.level, numbers(self)) > (other.level, numbers(other))
    }
}

/// Each variant names its answer, unless that is `()`. A later release must keep them all.
#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    /// Answers with an [`Inspection`].
    Inspect,
    /// Answers with the capacity that a new node would have there.
    CheckDataDir(PathBuf),
    /// Listens on this port until a node is started.
    Listen(u16),
    /// Opens a TCP connection.
    Dial(String),
    /// Makes the key of a new node or client, and answers with its public half.
    MakeKey(Name),
    /// Installs the node whose key was made, and answers with the directory of its configuration. The files
    /// lack that key.
    Install(NodeFiles),
    /// Starts or restarts the node that is configured in this directory, and waits until it is ready.
    Start {
        dir: PathBuf,
        is_restart: bool,
        /// The node cannot become ready before others have started too.
        #[serde(default)]
        skips_wait: bool,
    },
    CheckBucket(Box<Trial>),
    Stop(PathBuf),
    /// Deletes a node that has never worked. Answers with false if it holds shards, and was only uninstalled.
    Discard(PathBuf),
    /// Has an enrolled client call the cluster.
    Connect {
        cluster: String,
        name: Name,
    },
    /// Fails unless this user can become an operator of this cluster.
    CheckOperator(String),
    /// Replaces files of a node by their names, and has it read them.
    Update {
        dir: PathBuf,
        files: Vec<(String, String)>,
    },
    Uninstall(PathBuf),
    SaveRoster(String),
    /// Puts this copy of the program in place of the installed one.
    InstallProgram,
    /// Sends a test message to each target. Answers with the errors.
    TestNotify(Vec<String>),
    /// Saves the profile of the client whose key was made, and opens its repository.
    Enrol {
        cluster: String,
        ca_pem: String,
        cert_pem: String,
        welcome: Welcome,
    },
    /// Answers with the certificate of an enrolled client or operator.
    ReadCertificate {
        cluster: String,
        name: Name,
    },
    UpdateProfile {
        cluster: String,
        name: Name,
        ca_pem: String,
        cert_pem: String,
    },
    /// Replaces the nodes in the profile of an enrolled client.
    SetEndpoints {
        cluster: String,
        name: Name,
        endpoints: Vec<String>,
    },
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Inspection {
    pub nodes: Vec<Installed>,
    /// The one copy of `machines.toml` that an earlier release keeps.
    pub roster: Option<String>,
    /// This machine's copies by their clusters. `None` from an earlier release.
    pub rosters: Option<BTreeMap<String, String>>,
}
