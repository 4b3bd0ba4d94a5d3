//! Backs up with progress output until done or interrupted by Ctrl-C. The next run resumes. After
//! `. DIR/env`, run:
//!
//! `cargo run -p farshore-client --example watch_progress -- /usr/share/doc`

use farshore_client::events::{Counts, Update};
use farshore_client::{Backup, Client, Repository, Result, SnapshotId};
use std::env;
use std::path::PathBuf;

/// Backs up and calls `show` a few times per second. Returns `None` if `stop` completes first; the
/// snapshot may still have been committed at that moment.
pub async fn back_up_until(
    repository: &Repository,
    paths: Vec<PathBuf>,
    stop: impl Future<Output = ()>,
    mut show: impl FnMut(&Counts),
) -> Result<Option<SnapshotId>> {
    let (backup, mut events) = Backup::new(repository, paths).watched();
    let watch = async {
        while let Some(update) = events.next().await {
            match update {
                Update::Counts(counts) => show(&counts),
                Update::Problem { path, why } => eprintln!("{}: {why}", String::from_utf8_lossy(&path)),
                Update::Notice(text) => eprintln!("{text}"),
                _ => {}
            }
        }
    };
    tokio::select! {
        (saved, ()) = async { tokio::join!(backup.run(), watch) } => Ok(saved?.snapshot),
        // Dropping the future cancels the backup.
        () = stop => Ok(None),
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let of = |name| env::var(name).expect("source the env file of `farshore dev` first");
    let client = Client::from_profile(of("FARSHORE_PROFILE")).await?;
    let repository = client.open_repository(&of("FARSHORE_REPOSITORY"), &of("FARSHORE_PASSWORD")).await?;
    let paths = env::args_os().skip(1).map(PathBuf::from).collect();
    let stop = async { tokio::signal::ctrl_c().await.expect("signals can be waited for") };
    let show = |now: &Counts| {
        println!(
            "{} of {} files, {} of {} bytes",
            now.files_done, now.files_found, now.bytes_done, now.bytes_found
        );
    };
    match back_up_until(&repository, paths, stop, show).await? {
        Some(id) => println!("snapshot {} saved", id.short()),
        None => println!("stopped; the next run resumes"),
    }
    Ok(())
}
