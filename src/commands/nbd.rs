//! `farshore nbd`: serves an image of a snapshot until it is stopped.

use crate::args::{Global, NbdArgs};
use crate::exit::{self, Exit};
use crate::input::filter::select_image;
use crate::input::{profile, signals};
use crate::output::terminal::{display_path, print_info, warn};
use crate::output::zone;
use farshore_client::image::Image;
use farshore_client::nbd::{self, Export};
use farshore_client::progress::{Event, Progress};
use farshore_core::host::ByteStream;
use farshore_core::units::Bytes;
use futures_util::stream::{FuturesUnordered, StreamExt};
use rustix::fs::{Mode, fchmod};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempPath;
use tokio::net::{TcpListener, UnixListener, UnixSocket, UnixStream};

const CONNECTIONS_MAX: usize = 64;
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Runs `farshore nbd`.
pub async fn run(args: NbdArgs, global: &Global) -> Result<u8, Exit> {
    if args.listen.is_some_and(|address| !address.ip().is_loopback()) {
        return Err(Exit::failure(
            "NBD has no password, so --listen takes only loopback addresses; use an SSH tunnel",
        ));
    }
    let repository = profile::open_for_transfer(global).await?;
    let (snapshot, path) = select_image(&repository, &args.image, args.filter.clone()).await?;
    let image = repository.open_image(&snapshot, &path, Arc::new(Notices(global.clone()))).await?;
    if let Ok(Some(format)) = image.container_format().await {
        warn(
            global,
            &format!("this is a file in {format} format, and is served as such; do not use it as a raw disk"),
        );
    }
    let serving = async {
        let (listener, url) = Listener::bind(&args).await?;
        let id = snapshot.id.short();
        let time = zone::time(snapshot.info.time_ms);
        let size = Bytes(image.size());
        print_info(
            global,
            &format!(
                "{} of snapshot {id} ({time}, {size}) is served, read-only, at {url}",
                display_path(&path)
            ),
        );
        print_info(global, "It stays there while this command runs. Ctrl-C ends it.");
        listener.serve(&image).await
    };
    tokio::select! {
        biased;
        stopped = signals::stop_signal() => stopped.map(|()| exit::OK),
        failed = serving => failed,
    }
}

/// Prints why a read has failed.
struct Notices(Global);

impl Progress for Notices {
    fn event(&self, event: Event<'_>) {
        if let Event::Notice { text } = event {
            warn(&self.0, text);
        }
    }
}

enum Listener {
    Tcp(TcpListener),
    /// Dropping the path removes the socket.
    Unix {
        listener: UnixListener,
        _path: TempPath,
    },
}

impl Listener {
    /// Also returns the URL for clients.
    async fn bind(args: &NbdArgs) -> Result<(Self, String), Exit> {
        let path = args.socket.clone().unwrap_or_default();
        let place = args.listen.map_or_else(|| path.display().to_string(), |address| address.to_string());
        let failed = |error| Exit::failure(format!("cannot listen on {place}: {error}"));
        let Some(address) = args.listen else {
            return Ok((bind_private(&path).await.map_err(failed)?, format!("nbd+unix:///?socket={place}")));
        };
        let listener = TcpListener::bind(address).await.map_err(failed)?;
        let url = format!("nbd://{}", listener.local_addr().map_err(failed)?);
        Ok((Listener::Tcp(listener), url))
    }

    /// A machine may depend on the server, so no client's error ends it.
    async fn serve(&self, image: &Image) -> ! {
        let mut clients = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.accept(), if clients.len() < CONNECTIONS_MAX => match accepted {
                    Ok(stream) => clients.push(nbd::serve(image, stream)),
                    Err(_) => tokio::time::sleep(ACCEPT_RETRY).await,
                },
                Some(ended) = clients.next() => tracing::debug!(?ended, "an NBD client has left"),
            }
        }
    }

    async fn accept(&self) -> io::Result<Box<dyn ByteStream>> {
        Ok(match self {
            Listener::Unix { listener, .. } => Box::new(listener.accept().await?.0),
            Listener::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
        })
    }
}

/// Replaces the socket of a killed server, but no other file.
async fn bind_private(path: &Path) -> io::Result<Listener> {
    if path.symlink_metadata().is_ok_and(|file| file.file_type().is_socket())
        && UnixStream::connect(path)
            .await
            .is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    {
        std::fs::remove_file(path)?;
    }
    let socket = UnixSocket::new_stream()?;
    // Linux creates the file with this mode, so it is never open to others.
    fchmod(&socket, Mode::RUSR | Mode::WUSR)?;
    socket.bind(path)?;
    Ok(Listener::Unix {
        _path: TempPath::try_from_path(path)?,
        listener: socket.listen(CONNECTIONS_MAX as u32)?,
    })
}
