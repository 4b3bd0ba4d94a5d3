//! `farshore mount`: serves the snapshots as a file system until Ctrl-C or `umount`.

mod fs;

use crate::args::{Global, MountArgs};
use crate::exit::{self, Exit};
use crate::input::filter::filter_with_default_host;
use crate::input::{profile, signals};
use farshore_client::vfs::Options;
use fs::Fs;
use fuser::{Config, MountOption, Session, SessionACL, SessionUnmounter};
use std::path::Path;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Runs `farshore mount`.
pub async fn run(args: MountArgs, global: &Global) -> Result<u8, Exit> {
    let at = args.mountpoint;
    let cannot = |e: &dyn std::fmt::Display| Exit::failure(format!("cannot mount on {}: {e}", at.display()));
    // Checks the mount point before prompting or connecting.
    if !std::fs::metadata(&at).map_err(|e| cannot(&e))?.is_dir() {
        return Err(cannot(&"not a directory"));
    }
    let template = args.time_template.parse().map_err(|e| Exit::failure(format!("--time-template: {e}")))?;
    let uid = rustix::process::geteuid().as_raw();
    let gid = rustix::process::getegid().as_raw();
    let options = Options {
        filter: filter_with_default_host(args.filter, &[""; 0])?,
        template,
        owner: (uid, gid),
        owner_root: args.owner_root,
    };
    let repository = profile::open_for_transfer(global).await?;
    // Lists the snapshots once, so that an error fails the command rather than the first access.
    repository.snapshots(&options.filter).await?;
    let view = Arc::new(repository.view(options));

    let mut config = Config::default();
    config.mount_options =
        vec![MountOption::RO, MountOption::FSName(format!("farshore:{}", repository.name()))];
    if args.allow_other {
        config.acl = SessionACL::All;
        if !args.no_default_permissions {
            config.mount_options.push(MountOption::DefaultPermissions);
        }
    }
    let fs = Fs::new(view, tokio::runtime::Handle::current());
    let mut session = Session::new(fs, &at, &config).map_err(|e| {
        match std::fs::File::options().read(true).write(true).open("/dev/fuse") {
            Ok(_) => cannot(&e),
            Err(why) => cannot(&format!("this user cannot use /dev/fuse: {why}")),
        }
    })?;
    let unmounter = session.unmount_callable();
    let (ended, end) = oneshot::channel();
    // The session blocks on the kernel, so it gets its own thread.
    std::thread::spawn(move || ended.send(session.run()));
    if !global.quiet {
        println!("The snapshots are mounted, read-only, at {}", at.display());
        println!("They stay there while this command runs. Ctrl-C or `umount` ends it.");
    }
    tokio::select! {
        biased;
        result = signals::stop_signal() => {
            result?;
            unmount(unmounter, &at)?;
        }
        result = end => {
            if let Ok(Err(error)) = result {
                return Err(Exit::failure(format!("{} is no longer served: {error}", at.display())));
            }
        }
    }
    Ok(exit::OK)
}

/// Unmounts. A busy mount is detached lazily, and processes that still use it get errors.
fn unmount(mut unmounter: SessionUnmounter, at: &Path) -> Result<(), Exit> {
    let at = at.display();
    unmounter.unmount().map_err(|e| Exit::failure(format!("cannot unmount {at}: {e}; run: umount {at}")))
}
