//! `farshore dump`: writes a file, or a directory as an archive, to standard output or to a file.

use crate::args::{ArchiveKind, DumpArgs, Global};
use crate::exit::{self, Exit};
use crate::input::filter::{filter_with_default_host, name_other_snapshot};
use crate::input::{paths, profile, signals};
use crate::output::progress::Notices;
use farshore_client::bucket::ObjectUrl;
use farshore_client::dump::{Archive, Dump};
use farshore_client::error::Error;
use farshore_core::os;
use std::fs::File;
use std::io::{self, ErrorKind, IsTerminal as _};
use std::path::Path;
use tokio::io::BufWriter;

/// Size of the output buffer, which batches small entries.
const WRITE_BYTES: usize = 1 << 20;

/// Runs `farshore dump`.
pub async fn run(args: DumpArgs, global: &Global) -> Result<u8, Exit> {
    args.target.iter().try_for_each(|target| paths::refuse_address("--target", target))?;
    let what = ObjectUrl::stored_path(args.what.as_encoded_bytes())
        .unwrap_or_else(|| args.what.as_encoded_bytes().into());
    let repository = profile::open_for_path(global).await?;
    let filter = filter_with_default_host(args.filter, std::slice::from_ref(&args.snapshot))?;
    let (snapshot, root) = repository.resolve(args.snapshot.as_encoded_bytes(), &filter).await?;
    let dump = match repository.dump(&snapshot, root.as_deref(), &what).await {
        Ok(dump) => dump,
        Err(error) => return Err(name_other_snapshot(&repository, &filter, error).await),
    };
    if args.target.is_none() && dump.is_archive() && io::stdout().is_terminal() {
        return Err(Exit::failure(
            "refusing to write an archive to a terminal; redirect the output, or give --target FILE",
        ));
    }
    if let Some(target) = args.target.as_ref().filter(|target| target.is_file())
        && let source = [root.as_deref().unwrap_or_default(), &what].join(&b'/')
        && os::normalize(&source) == paths::absolute(target.as_os_str())?
    {
        return Err(Exit::failure(format!(
            "{} may have changed since the backup; `farshore restore` keeps it if so, or give another --target",
            target.display()
        )));
    }
    let archive = match args.archive {
        ArchiveKind::Tar => Archive::Tar,
        ArchiveKind::Zip => Archive::Zip,
    };
    // They name the gaps.
    let notices = Notices(Global { quiet: false, ..global.clone() });
    let has_gaps = dump.has_gaps();
    match &args.target {
        Some(target) => into_file(dump, archive, target, &notices).await?,
        None => to_stdout(dump, archive, &notices).await?,
    }
    exit::check_whole(has_gaps).map(|()| exit::OK)
}

async fn to_stdout(dump: Dump, archive: Archive, notices: &Notices) -> Result<(), Exit> {
    let stdout = os::duplicate(io::stdout());
    let stdout = stdout.map_err(|e| Exit::failure(format!("cannot write to standard output: {e}")))?;
    match write(dump, archive, stdout, notices).await {
        // A reader that closes the pipe, such as `head`, is not a failure.
        Err(Failed::Library(Error::Local { source, .. })) if source.kind() == ErrorKind::BrokenPipe => Ok(()),
        Err(Failed::Library(error)) => {
            Err(Exit::code(error.exit_code(), format!("{error}; the output ends here and is INCOMPLETE")))
        }
        Err(Failed::Interrupted) => {
            Err(Exit::code(exit::INTERRUPTED, "interrupted; the output ends here and is INCOMPLETE"))
        }
        Ok(file) => sync(&file)
            .await
            .map_err(|e| Exit::failure(format!("cannot write to standard output: {e}; it is INCOMPLETE"))),
    }
}

/// Syncs the output. A full network file system or a failing disk may report its error only here.
/// Pipes and terminals cannot be synced.
async fn sync(file: &tokio::fs::File) -> io::Result<()> {
    match file.sync_all().await {
        Err(e) if !os::cannot_sync(&e) => Err(e),
        _ => Ok(()),
    }
}

/// Writes a temporary file and renames it, so that the target is replaced atomically. A pipe or a
/// device is written directly.
async fn into_file(dump: Dump, archive: Archive, target: &Path, notices: &Notices) -> Result<(), Exit> {
    let failed = |e: io::Error| Exit::failure(format!("cannot write {}: {e}", target.display()));
    let describe = |failed: Failed| match failed {
        Failed::Library(error) => {
            Exit::code(error.exit_code(), format!("{error}; {} was not written", target.display()))
        }
        Failed::Interrupted => {
            Exit::code(exit::INTERRUPTED, format!("interrupted; {} was not written", target.display()))
        }
    };
    if std::fs::metadata(target).is_ok_and(|existing| !existing.is_file()) {
        let file = File::options().write(true).open(target).map_err(failed)?;
        let file = write(dump, archive, file, notices).await.map_err(describe)?;
        return sync(&file).await.map_err(failed);
    }
    let dir = target.parent().ok_or_else(|| failed(ErrorKind::InvalidInput.into()))?;
    // The saved mode would not do: a private directory may have been all that protected the file.
    let part = tempfile::Builder::new().suffix(".part").make_in(dir, |new| os::create_private(new, true));
    let (file, part) = part.map_err(failed)?.into_parts();
    let file = write(dump, archive, file, notices).await.map_err(describe)?;
    file.sync_all().await.map_err(failed)?;
    os::replace(&part, target).map_err(failed)
}

enum Failed {
    Library(Error),
    Interrupted,
}

async fn write(
    dump: Dump,
    archive: Archive,
    file: File,
    notices: &Notices,
) -> Result<tokio::fs::File, Failed> {
    let mut file = BufWriter::with_capacity(WRITE_BYTES, tokio::fs::File::from_std(file));
    tokio::select! {
        biased;
        _ = signals::stop_signal() => return Err(Failed::Interrupted),
        done = dump.run(archive, &mut file, notices) => done.map_err(Failed::Library)?,
    };
    Ok(file.into_inner())
}
