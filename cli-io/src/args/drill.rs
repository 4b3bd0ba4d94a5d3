//! Flags of `farshore drill`.

use super::{Filter, Gone};
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Debug)]
pub struct DrillArgs {
    /// Snapshot to restore: `latest`, an id or an id prefix, optionally followed by `:PATH`
    #[arg(short, long, default_value = "latest", value_name = "SNAPSHOT")]
    pub snapshot: String,
    /// Treat this as lost: `store=home/usb` or `provider=aws`, and in a cluster
    /// `region=aws/eu-west-1` or `node=a1`; may be repeated
    #[arg(short, long, value_name = "KIND=NAME")]
    pub lose: Vec<String>,
    /// Restore a random sample of this share of the files [default: 5%]
    #[arg(long, value_name = "SHARE", conflicts_with = "full")]
    pub sample: Option<String>,
    /// Restore every file. On success the snapshot is marked as verified, and retention prefers to
    /// keep it
    #[arg(long)]
    pub full: bool,
    /// Restore into this empty directory, read the files back and keep them
    #[arg(short, long, value_name = "DIR", conflicts_with = "verify_only")]
    pub target: Option<PathBuf>,
    /// With --target: restore into its subdirectory `farshore-drill-NAME`, replacing the last drill
    /// of this name. The agent passes the job's name
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Read, decode and verify the data without writing files (the default without --target)
    #[arg(long)]
    pub verify_only: bool,
    /// Write the report to this file as HTML
    #[arg(long, value_name = "FILE")]
    pub report: Option<PathBuf>,
    #[command(flatten)]
    pub filter: Filter,
}

impl DrillArgs {
    /// Parses the values of `--lose`.
    pub fn gone(&self) -> Result<Gone, String> {
        let mut gone = Gone::default();
        for text in &self.lose {
            let into = match text.split_once('=') {
                Some(("store", name)) => Some((&mut gone.store, name)),
                Some(("region", name)) => Some((&mut gone.region, name)),
                Some(("provider", name)) => Some((&mut gone.provider, name)),
                Some(("node", name)) => Some((&mut gone.node, name)),
                _ => None,
            };
            let wrong = || {
                format!(
                    "--lose {text}: write store=LABEL or provider=NAME; in a cluster, write region=NAME or node=NAME"
                )
            };
            let (names, name) = into.ok_or_else(wrong)?;
            names.push(name.into());
        }
        Ok(gone)
    }
}
