//! Flags that every command takes.

use clap::builder::FalseyValueParser;
use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Args, Command};
use farshore_bucket::environment::Environment;
use farshore_client::fetch::rate_limit::Limits;
use farshore_core::units::Bytes;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

/// Flags that every command takes. The first paragraph of each is shown in every command's help.
#[derive(Args, Debug, Clone)]
#[command(next_help_heading = "Global options")]
pub struct Global {
    /// Name of the repository
    #[arg(short, long, global = true, env = "FARSHORE_REPOSITORY", value_name = "NAME")]
    pub repo: Option<String>,
    /// Read the repository's name from a file
    #[arg(long, global = true, env = "FARSHORE_REPOSITORY_FILE", value_name = "FILE")]
    pub repository_file: Option<PathBuf>,
    /// Whether the repository was named by a flag rather than by the environment.
    #[arg(skip)]
    pub repo_typed: bool,
    /// The repository that was opened in the stores of `--store`.
    #[arg(skip)]
    pub found_repo: Arc<OnceLock<String>>,
    /// Whether the profile is that of `defaults.toml`.
    #[arg(skip)]
    pub is_default_profile: bool,
    /// Whether connecting must neither start a cluster nor keep it running.
    #[arg(skip)]
    pub is_passive: bool,
    /// The global flags that were typed or come from a variable, apart from the passphrase.
    #[arg(skip)]
    pub given: Vec<Given>,
    /// The variables with which a job starts a cluster that runs on demand.
    #[arg(skip)]
    pub job_environment: Option<Arc<Environment>>,
    /// Cluster profile to connect with
    ///
    /// A profile holds the cluster's endpoints, its CA certificate, and this client's certificate
    /// and key. The default is the cluster of `farshore setup` or `farshore join`.
    #[arg(long, global = true, env = "FARSHORE_PROFILE", value_name = "FILE")]
    pub profile: Option<PathBuf>,
    /// Read this store directly, without a cluster
    ///
    /// Repeat it for each store. The value is what was given to `farshore setup`, or a node's bucket
    /// prefix or data directory. Only read-only commands accept this flag, and they need no profile.
    /// If the stores have one repository, they need no --repo either.
    #[arg(long = "store", global = true, value_name = "URL-OR-DIR")]
    pub stores: Vec<String>,
    /// One of the machines that share the stores
    ///
    /// It has the folder NAME in each store, and a cluster of its own. Machines do not deduplicate against each
    /// other. For --store, `setup` and `up`. The machine that has no folder is named `.`.
    #[arg(long, global = true, value_name = "NAME", value_parser = farshore_sdk::stores::machines::parse_name)]
    pub machine: Option<String>,
    /// Choose one of the stores' histories
    ///
    /// For --store, `setup --recover` and `cluster rebuild-catalogue`, which list the histories if the
    /// stores hold more than one.
    #[arg(long, global = true, value_name = "ID")]
    pub history: Option<String>,
    /// Read the stores as they were at this time
    ///
    /// For --store and `setup --recover`, on S3 buckets with versions. The time is local unless it has a
    /// zone, as in '2026-12-01 03:00' or 2026-12-01T02:00:00Z. `farshore timeline` helps to choose it.
    #[arg(long, global = true, value_name = "TIME")]
    pub as_of: Option<String>,
    /// Read the passphrase from a file
    ///
    /// The passphrase is the file's first line. It can also be set in FARSHORE_PASSWORD.
    #[arg(short, long, global = true, env = "FARSHORE_PASSWORD_FILE", value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// Get the passphrase from a shell command
    #[arg(long, global = true, env = "FARSHORE_PASSWORD_COMMAND", value_name = "COMMAND")]
    pub password_command: Option<String>,
    /// The passphrase. It is meant to come from the environment, because other users can see
    /// arguments.
    #[arg(long, hide = true, env = "FARSHORE_PASSWORD", hide_env_values = true)]
    pub password: Option<String>,
    /// Open the repository with a key file
    #[arg(long, global = true, env = "FARSHORE_KEY_FILE", value_name = "FILE")]
    pub key_file: Option<PathBuf>,
    /// Open the repository with a recovery key
    ///
    /// Give `-` to type the key or to read it from standard input.
    #[arg(long, global = true, env = "FARSHORE_RECOVERY_KEY_FILE", value_name = "FILE")]
    pub recovery_key_file: Option<PathBuf>,
    /// Directory of the local cache
    ///
    /// The cache holds the directories of snapshots, encrypted, so that they are not downloaded
    /// again. The default is farshore in $XDG_CACHE_HOME or ~/.cache, and on Windows in
    /// AppData/Local/cache.
    #[arg(long, global = true, env = "FARSHORE_CACHE_DIR", value_name = "DIR")]
    pub cache_dir: Option<PathBuf>,
    /// Size limit of a repository's cache
    ///
    /// The default is 2G. It applies once to directories, and once to the block hashes of large files.
    #[arg(long, global = true, env = "FARSHORE_CACHE_SIZE", value_name = "SIZE")]
    pub cache_size: Option<Bytes>,
    /// Do not use the local cache
    #[arg(long, global = true, env = "FARSHORE_NO_CACHE", value_parser = FalseyValueParser::new())]
    pub no_cache: bool,
    /// Remove caches unused for 30 days
    #[arg(long, global = true)]
    pub cleanup_cache: bool,
    /// Read from the regions cheapest for this one
    ///
    /// Give the region of this machine. The prices are set with `farshore cluster budget`.
    #[arg(long, global = true, env = "FARSHORE_NEAR", value_name = "REGION")]
    pub near: Option<farshore_core::topology::Region>,
    /// Limit the upload rate, such as 10M
    ///
    /// The rate is in bytes a second; a bare number is KiB, as in restic. It can vary by the time
    /// of day: 08:00=2M,18:00=off. `setup` and `up` save it for all traffic with remote stores;
    /// `off` ends that.
    #[arg(long, global = true, env = "FARSHORE_LIMIT_UPLOAD", value_name = "RATE")]
    pub limit_upload: Option<Limits>,
    /// Limit the download rate
    ///
    /// Takes the same values as --limit-upload.
    #[arg(long, global = true, env = "FARSHORE_LIMIT_DOWNLOAD", value_name = "RATE")]
    pub limit_download: Option<Limits>,
    /// Read from one replica, without a quorum
    ///
    /// For use when a majority of the voters is lost. The catalogue may be out of date. Only
    /// read-only commands accept this flag.
    #[arg(long, global = true)]
    pub stale: bool,
    /// Print JSON, one object a line
    #[arg(long, global = true)]
    pub json: bool,
    /// Progress updates a second
    ///
    /// The default is ten on a terminal, one with --json, and none otherwise or with --quiet.
    #[arg(long, global = true, env = "FARSHORE_PROGRESS_FPS", value_name = "N")]
    pub progress_fps: Option<f64>,
    /// Print only errors
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Log to standard error; repeat for more
    ///
    /// With -vv, a backup or a restore also lists every file.
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub verbose: u8,
}

/// A flag as it was written.
#[derive(Debug, Clone)]
pub struct Given {
    pub long: String,
    pub value: String,
    pub is_typed: bool,
}

/// The global flags that say how data is moved. A job saves them.
pub const TRANSFER_FLAGS: [&str; 7] =
    ["cache-dir", "cache-size", "no-cache", "cleanup-cache", "near", "limit-upload", "limit-download"];

pub const SECRET_FLAGS: [&str; 4] = ["password-file", "password-command", "key-file", "recovery-key-file"];

impl Global {
    pub fn profile(&self) -> Option<&std::path::Path> {
        self.profile.as_deref()
    }

    /// The first of these flags that was typed.
    pub fn typed(&self, longs: &[&str]) -> Option<&str> {
        self.given
            .iter()
            .find(|given| given.is_typed && longs.contains(&&*given.long))
            .map(|given| &*given.long)
    }

    /// Drops those of the [`TRANSFER_FLAGS`] that come from variables.
    pub fn ignore_variables(&mut self) {
        for given in self.given.iter().filter(|given| !given.is_typed) {
            match given.long.as_str() {
                "cache-dir" => self.cache_dir = None,
                "cache-size" => self.cache_size = None,
                "no-cache" => self.no_cache = false,
                "near" => self.near = None,
                "limit-upload" => self.limit_upload = None,
                "limit-download" => self.limit_download = None,
                _ => {}
            }
        }
    }
}

pub(super) fn given(matches: &ArgMatches) -> Vec<Given> {
    let given = |arg: &Arg| {
        if !arg.is_global_set() {
            return None;
        }
        let id = arg.get_id().as_str();
        let source = matches.value_source(id).filter(|source| *source != ValueSource::DefaultValue)?;
        let value = matches.get_raw(id)?.next_back()?.to_string_lossy().into();
        Some(Given { long: arg.get_long()?.into(), value, is_typed: source == ValueSource::CommandLine })
    };
    Global::augment_args(Command::new("")).get_arguments().filter_map(given).collect()
}

/// Replaces the global flags in the help of every subcommand with a short list at its end.
///
/// Described in full, they would be longer than the flags of most commands.
pub(super) fn summarize_in_subcommands(root: Command) -> Command {
    let flags: Vec<Arg> = root.get_arguments().filter(|arg| arg.is_global_set()).cloned().collect();
    let lines: Vec<String> = flags.iter().map(summary_line).collect();
    let summary = format!("Global options (details: farshore help options):\n{}", lines.join("\n"));
    root.mut_subcommands(|command| summarize(command, &flags, &summary))
}

fn summarize(command: Command, flags: &[Arg], summary: &str) -> Command {
    // clap propagates a global flag only to commands that lack it, so a hidden copy takes its
    // place.
    let is_missing = |flag: &&Arg| command.get_arguments().all(|own| own.get_id() != flag.get_id());
    let hidden: Vec<Arg> = flags.iter().filter(is_missing).map(|flag| flag.clone().hide(true)).collect();
    let examples = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    command
        .args(hidden)
        .after_help(format!("{}\n\n{summary}", examples.trim_end()))
        .mut_subcommands(|command| summarize(command, flags, summary))
}

fn summary_line(flag: &Arg) -> String {
    let short = flag.get_short().map_or("    ".into(), |short| format!("-{short}, "));
    let value = if flag.get_action().takes_values() { flag.get_value_names() } else { None };
    let value = value.map(|names| format!(" <{}>", names[0])).unwrap_or_default();
    let name = format!("{short}--{}{value}", flag.get_long().unwrap_or_default());
    format!("  {name:<32}  {}", flag.get_help().unwrap_or_default())
}
