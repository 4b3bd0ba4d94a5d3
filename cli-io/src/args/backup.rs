//! Flags of `farshore backup`.

use super::Excludes;
use clap::{Args, ValueEnum};
use farshore_core::units::parse_lock_duration;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// Which earlier snapshot a backup compares files with.
#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupKind {
    /// Read and hash every file
    Full,
    /// Use the newest snapshot of the same host and paths as the parent
    Incremental,
    /// Use the newest full snapshot of the same host and paths as the parent
    Differential,
}

#[derive(Args, Debug)]
// Only `backup` reads this variable. In a restore it would silently skip files.
#[command(mut_arg("exclude_file", |arg| arg.env("FARSHORE_EXCLUDE_FILE")))]
pub struct BackupArgs {
    /// Files and directories to back up, or buckets such as s3://bucket/prefix (also az:// and
    /// gs://); with --stdin-from-command, the command and its arguments
    #[arg(required_unless_present_any = ["files_from", "files_from_verbatim", "files_from_raw", "stdin", "qmp"])]
    pub paths: Vec<OsString>,
    /// Record the one path to back up as this absolute path; exclude patterns and the choice of the
    /// parent use the recorded path
    #[arg(long = "as", value_name = "PATH", conflicts_with_all = ["stdin", "stdin_from_command", "files_from", "files_from_verbatim", "files_from_raw"])]
    pub recorded_as: Option<PathBuf>,
    /// Kind of backup; a snapshot of any kind can be restored on its own
    #[arg(long, value_enum, default_value_t = BackupKind::Incremental)]
    pub kind: BackupKind,
    /// Like --kind full, and upload again what only absent stores have
    #[arg(short, long)]
    pub force: bool,
    /// Use this snapshot as the parent instead of the newest one in the group
    #[arg(long, value_name = "SNAPSHOT", conflicts_with = "force")]
    pub parent: Option<String>,
    /// Choose the parent among snapshots with the same `host`, `paths` or `tags` (comma-separated; ''
    /// for any)
    #[arg(short, long, value_name = "GROUP", default_value = "host,paths")]
    pub group_by: String,
    /// Save no snapshot if nothing has changed since the parent
    #[arg(long)]
    pub skip_if_unchanged: bool,
    /// Show what would be stored, without storing anything
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Tag the snapshot; may be repeated or a comma-separated list
    #[arg(long, value_delimiter = ',')]
    pub tag: Vec<String>,
    /// Host name to record in the snapshot
    #[arg(short = 'H', long, env = "FARSHORE_HOST", value_name = "NAME")]
    pub host: Option<String>,
    /// Time to record in the snapshot: a local time such as "2026-11-20 15:59:59", or "now"
    #[arg(long, value_name = "TIME")]
    pub time: Option<String>,
    /// Compression: auto, off, fastest (zstd level 1), better (7), max (11), or a level from 1 to
    /// 19
    #[arg(long, env = "FARSHORE_COMPRESSION", value_name = "MODE")]
    pub compression: Option<String>,
    /// Count the snapshot as good even if matching paths are unreadable or change while they are read; may be
    /// repeated
    #[arg(long, value_name = "PATTERN")]
    pub accept: Vec<OsString>,
    /// Keep the last version of each file that has left since the last backup for this long [default: 30d]
    #[arg(long, value_name = "DURATION", value_parser = parse_lock_duration)]
    pub keep_deleted: Option<Duration>,
    /// Read from Btrfs or LVM snapshots, so that files in use are saved at one instant; needs root
    #[arg(long, conflicts_with_all = ["stdin", "stdin_from_command", "image", "qmp"])]
    pub fs_snapshot: bool,
    /// Store access times
    #[arg(long)]
    pub with_atime: bool,
    /// Ignore ctime when detecting changed files
    #[arg(long)]
    pub ignore_ctime: bool,
    /// Ignore inode numbers and ctime when detecting changed files, for network file systems
    #[arg(long)]
    pub ignore_inode: bool,
    /// Treat the paths as block devices or disk images, or as one NBD address: read them in fixed-size chunks
    #[arg(long)]
    pub image: bool,
    #[command(flatten)]
    pub exclusions: BackupExclusions,
    #[command(flatten)]
    pub input: Input,
    #[command(flatten)]
    pub disks: DiskArgs,
}

/// Flags that exclude paths from a backup.
#[derive(Args, Debug)]
#[command(next_help_heading = "Exclusions")]
pub struct BackupExclusions {
    #[command(flatten)]
    pub excludes: Excludes,
    /// Exclude the contents of directories that have a CACHEDIR.TAG file
    #[arg(long)]
    pub exclude_caches: bool,
    /// Exclude the contents of directories that have a file NAME, optionally starting with HEADER;
    /// may be repeated
    #[arg(long, value_name = "NAME[:HEADER]")]
    pub exclude_if_present: Vec<OsString>,
    /// Exclude files larger than this, such as 512M
    #[arg(long, value_name = "SIZE")]
    pub exclude_larger_than: Option<String>,
    /// Apply the rules in .gitignore files
    #[arg(long)]
    pub git_ignore: bool,
    /// Apply gitignore rules from files with this name; may be repeated
    #[arg(long, value_name = "NAME")]
    pub custom_ignorefile: Vec<OsString>,
    /// Do not cross into other file systems
    #[arg(short = 'x', long)]
    pub one_file_system: bool,
}

/// Sources of a backup other than its path arguments.
#[derive(Args, Debug)]
#[command(next_help_heading = "Sources")]
pub struct Input {
    /// Read paths from a file (`-` for standard input), one a line, with wildcards and `#`
    /// comments; may be repeated
    #[arg(long, value_name = "FILE")]
    pub files_from: Vec<PathBuf>,
    /// Read literal paths from a file, one a line; may be repeated
    #[arg(long, value_name = "FILE")]
    pub files_from_verbatim: Vec<PathBuf>,
    /// Read NUL-terminated paths from a file; may be repeated
    #[arg(long, value_name = "FILE")]
    pub files_from_raw: Vec<PathBuf>,
    /// Back up standard input
    #[arg(long, conflicts_with_all = ["paths", "files_from", "files_from_verbatim", "files_from_raw", "image"])]
    pub stdin: bool,
    /// Back up the output of a command; if the command fails, no snapshot is saved
    #[arg(long, requires = "paths", conflicts_with_all = ["stdin", "files_from", "files_from_verbatim", "files_from_raw", "image"])]
    pub stdin_from_command: bool,
    /// File name under which to store standard input or the command's output
    #[arg(long, value_name = "NAME", default_value = "stdin")]
    pub stdin_filename: PathBuf,
}

/// Flags for the disks of virtual machines.
#[derive(Args, Debug)]
#[command(next_help_heading = "Virtual machines")]
pub struct DiskArgs {
    /// Back up the disks of the running QEMU machine with this QMP socket, by their changed blocks
    #[arg(long, value_name = "SOCKET", conflicts_with_all = ["paths", "stdin", "files_from", "files_from_verbatim", "files_from_raw", "recorded_as"])]
    pub qmp: Option<PathBuf>,
    /// A drive id, device id or node name; may be repeated [default: all writable disks]
    #[arg(long, value_name = "NAME", requires = "qmp", conflicts_with = "paths")]
    pub disk: Vec<String>,
    /// Freeze the guest's file systems through the guest agent with this socket
    #[arg(long, value_name = "SOCKET", requires = "qmp", conflicts_with = "paths")]
    pub guest_agent: Option<PathBuf>,
    /// Where QEMU keeps the blocks that the guest overwrites meanwhile [default: /var/tmp]
    #[arg(long, value_name = "DIR", requires = "qmp", conflicts_with = "paths")]
    pub scratch_dir: Option<PathBuf>,
    /// The socket of QEMU's NBD server, if it runs one already
    #[arg(long, value_name = "SOCKET", requires = "qmp", conflicts_with = "paths")]
    pub nbd_socket: Option<PathBuf>,
    /// With an NBD address, read only what this dirty bitmap marks; it must cover every write since the last run
    #[arg(long, value_name = "NAME", requires = "image", conflicts_with = "qmp")]
    pub bitmap: Option<String>,
    /// Use the bitmap even if it may belong to a backing file, as with libvirt or a remote server
    #[arg(long, requires = "bitmap", conflicts_with = "qmp")]
    pub trust_bitmap: bool,
}

impl BackupArgs {
    /// The files of paths and patterns that the backup reads.
    pub fn input_files(&self) -> Vec<PathBuf> {
        let input = &self.input;
        let excludes = &self.exclusions.excludes;
        let lists = [
            &input.files_from,
            &input.files_from_verbatim,
            &input.files_from_raw,
            &excludes.exclude_file,
            &excludes.iexclude_file,
        ];
        lists.into_iter().flatten().cloned().collect()
    }
}
