//! Flags of `farshore up` and `farshore setup`.

use crate::exit::Exit;
use clap::Args;
use farshore_core::topology::Region;
use farshore_sdk::store::Store;
use farshore_sdk::up::change::parse_stores;
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct UpArgs {
    /// Directory of the cluster's keys and catalogue [default: as for `setup`]
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// A store, as for `setup`
    #[arg(value_name = "STORE")]
    pub stores: Vec<String>,
    #[command(flatten)]
    pub running: RunningArgs,
    /// Set up the cluster, write a systemd unit that runs it, and exit
    ///
    /// Give `-` to print the unit.
    #[arg(long, value_name = "FILE")]
    pub systemd_unit: Option<PathBuf>,
    /// Stop when no client is left. Commands pass this when they start the cluster.
    #[arg(long, hide = true, conflicts_with = "systemd_unit")]
    pub on_demand: bool,
}

#[derive(Args, Debug, Clone, Default)]
pub struct SetupArgs {
    /// Directory of the cluster's keys and catalogue; an existing cluster in it is resumed
    ///
    /// The default is that of the last `farshore setup`, or else ~/.local/share/farshore/cluster.
    #[arg(long = "dir", id = "dir", value_name = "DIR")]
    pub given_dir: Option<PathBuf>,
    /// That directory or the default, once the command has looked it up.
    #[arg(skip)]
    pub dir: PathBuf,
    /// A store, as [PROVIDER/REGION=]URL or [PROVIDER/REGION=]DIRECTORY
    ///
    /// Stores of one provider are taken to fail together. The label may be left out for a bucket at a well-known
    /// provider, for the absolute directories of a new cluster, and with --recover.
    ///
    /// A URL starts with s3://, az:// or gs://, or is sftp:USER@HOST:PATH or rclone:REMOTE:PATH. Options follow as
    /// ?KEY=VALUE&KEY=VALUE: endpoint, region, account, capacity, away, connections, class, lock, prices
    /// such as egress_price, and credentials, which names a file of the provider's environment variables.
    /// Without that file, the variables that are set now are saved in DIR.
    ///
    /// A machine is given as PROVIDER/REGION=node://[USER@]HOST[:SSH-PORT]/DIRECTORY. Its
    /// options are advertise, port, capacity, role, http, jump, and store with the options of a bucket.
    #[arg(value_name = "STORE")]
    pub labelled_stores: Vec<String>,
    /// The keys that the guide has asked for, by the position of their store.
    #[arg(skip)]
    pub keys: Keys,
    /// This machine's folder in the stores, once the command has looked it up.
    #[arg(skip)]
    pub folder: Option<String>,
    /// Move the shards out of a store or a machine and stop using it; repeatable
    ///
    /// For machines, it can also be the name of one node.
    #[arg(long, value_name = "PROVIDER/REGION")]
    pub remove: Vec<String>,
    /// Remove a store that is gone for good, even if some data cannot be read without it
    #[arg(long, requires = "remove")]
    pub accept_loss: bool,
    /// Found a cluster with new keys on the stores of a lost one, and fence that one off
    ///
    /// If DIR holds a cluster, its saved stores and settings are used too. That cluster is resumed
    /// instead if it starts and the stores have nothing newer. With --as-of, the stores are first rolled
    /// back to that time. With machines, it regains the control of their running cluster. It checks
    /// the passphrase first, and brings back the lost machine's settings and jobs.
    #[arg(long, conflicts_with = "remove")]
    pub recover: bool,
    /// Recover even if some data or a later catalogue may be in stores that are not given
    #[arg(long, requires = "recover")]
    pub accept_less: bool,
    #[command(flatten)]
    pub running: RunningArgs,
}

#[derive(Args, Debug, Clone, Default)]
pub struct RunningArgs {
    /// Send notifications to mailto:ADDRESS or to a webhook, as [FORMAT=]URL; repeatable, and saved
    ///
    /// The formats are json, slack, ntfy and healthchecks. `--notify none` ends notifications. Given
    /// alone, this flag also changes a cluster that is running.
    #[arg(long, value_name = "TARGET")]
    pub notify: Vec<String>,
    /// Listen on all interfaces, where other machines reach this one as HOST; saved
    ///
    /// `--advertise 127.0.0.1` returns to loopback.
    #[arg(long, value_name = "HOST")]
    pub advertise: Option<String>,
    /// Set a key of the nodes' configuration, such as timing.grace=7d; repeatable, and saved
    ///
    /// An empty VALUE returns to the default.
    #[arg(long = "set", value_name = "TABLE.KEY=VALUE")]
    pub settings: Vec<String>,
}

/// The variables of stores. They are secret.
#[derive(Clone, Default)]
pub struct Keys(pub Vec<BTreeMap<String, String>>);

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys")
    }
}

impl Keys {
    /// Gives the store at a position its keys, if it has any.
    fn apply(&self, at: usize, store: &mut Store) {
        self.0
            .get(at)
            .into_iter()
            .filter(|keys| !keys.is_empty())
            .for_each(|keys| store.variables.clone_from(keys));
    }
}

impl SetupArgs {
    /// The given stores, which must have their labels by now.
    pub fn stores(&self) -> Result<Vec<(Region, Store)>, Exit> {
        let mut stores = parse_stores(&self.labelled_stores)?;
        stores.iter_mut().enumerate().for_each(|(at, (_, store))| self.complete(at, store));
        Ok(stores)
    }

    /// The given stores, with or without labels.
    pub fn unlabelled_stores(&self) -> Result<Vec<Store>, Exit> {
        let parsed = self.labelled_stores.iter().map(|text| Ok(farshore_sdk::store::parse(text)?.1));
        let mut stores = parsed.collect::<Result<Vec<_>, Exit>>()?;
        stores.iter_mut().enumerate().for_each(|(at, store)| self.complete(at, store));
        Ok(stores)
    }

    /// Gives the store at a position its keys and this machine's folder.
    fn complete(&self, at: usize, store: &mut Store) {
        self.keys.apply(at, store);
        self.folder.iter().for_each(|folder| *store = farshore_sdk::stores::machines::part_of(store, folder));
    }

    /// The labels of the stores to remove.
    pub fn removed_labels(&self) -> Result<Vec<Region>, Exit> {
        self.remove
            .iter()
            .map(|text| {
                text.parse()
                    .map_err(|_| Exit::failure("--remove takes the label of a store, such as home/usb"))
            })
            .collect()
    }
}

#[derive(Args, Debug)]
pub struct MachinesArgs {
    /// Install this program on the nodes' machines, and restart one node at a time
    #[arg(long, conflicts_with = "recover")]
    pub upgrade: bool,
    /// Check the machines, or the stores of a recovery, and show the plan without changing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask whether to go on with the plan or the recovery, or whether to enable the hooks of recovered jobs
    #[arg(long)]
    pub yes: bool,
    /// The lost machine's home directory, whose files and jobs are to go to this user's
    #[arg(long, value_name = "DIR", requires = "recover")]
    pub old_home: Option<PathBuf>,
}
