//! Binds the port, and passes each request through the guard to its route.

use crate::args::Global;
use crate::console::Console;
use crate::exit::Exit;
use crate::guard::{self, Guard};
use crate::monitor::http::is_loopback;
use crate::output::terminal;
use crate::routes;
use axum::Router;
use axum::extract::Request;
use axum::serve::ListenerExt;
use futures_util::future::LocalBoxFuture;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;

/// A console that is bound to its port.
pub struct Server {
    listener: TcpListener,
    addr: SocketAddr,
    guard: Guard,
    console: Arc<Console>,
}

impl Server {
    /// Checks the flags and binds the port. The cluster is not contacted yet, because the console
    /// must also start while it is down.
    pub async fn bind(listen: &str, global: &Global) -> Result<Self, Exit> {
        if !is_loopback(listen) {
            return Err(Exit::failure(format!(
                "--listen {listen}: give a loopback address, such as 127.0.0.1:8400; from another machine, use ssh -L"
            )));
        }
        let console = Arc::new(Console::new(global)?);
        let failed = |e| Exit::failure(format!("cannot listen on {listen}: {e}"));
        let listener = TcpListener::bind(listen).await.map_err(failed)?;
        Ok(Server { addr: listener.local_addr().map_err(failed)?, listener, guard: Guard::new(), console })
    }

    /// The address of the overview, with the token.
    pub fn url(&self) -> String {
        format!("http://{}/{}/", self.addr, self.guard.token())
    }

    /// Serves requests until the future is dropped.
    pub fn run(self) -> LocalBoxFuture<'static, Result<(), Exit>> {
        Box::pin(async move {
            let Server { listener, guard, console, .. } = self;
            tokio::spawn(open_early(console.clone()));
            let answer = move |request: Request| async move {
                let response = match guard.admit(&request) {
                    Ok(route) => routes::answer(&console, &route, request).await,
                    Err(refusal) => refusal.into(),
                };
                guard::with_policies(response)
            };
            let listener = listener.tap_io(|stream| _ = stream.set_nodelay(true));
            let served = axum::serve(listener, Router::new().fallback(answer)).await;
            served.map_err(|e| Exit::failure(format!("the console has stopped: {e}")))
        })
    }
}

/// Opens the repository before the first page needs it, and warns if the given secret fails.
async fn open_early(console: Arc<Console>) {
    if let Err(failure) = console.repository().await
        && !failure.message.is_empty()
    {
        terminal::warn(&console.global, &format!("only the overview is available: {}", failure.message));
    }
}
