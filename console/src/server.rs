//! Binds the port, and passes each request through the guard to its route.

use crate::args::Global;
use crate::console::Console;
use crate::current::Current;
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
    current: Arc<Current>,
}

impl Server {
    /// Checks the flags and binds the port. The cluster is not contacted yet, because the console
    /// must also start while it is down.
    pub async fn bind(listen: &str, global: &Global) -> Result<Self, Exit> {
        check_loopback(listen)?;
        Self::guarded_by(Guard::with_new_token(), listen, global).await
    }

    /// The service asks for its password, so it may listen anywhere, and answer to further `hosts`.
    pub async fn bind_service(listen: &str, hosts: &[String], global: &Global) -> Result<Self, Exit> {
        Self::guarded_by(Guard::with_password(hosts)?, listen, global).await
    }

    async fn guarded_by(guard: Guard, listen: &str, global: &Global) -> Result<Self, Exit> {
        let current = Arc::new(Current::new(global)?);
        let listener = listen_on(listen).await?;
        Ok(Server { addr: listener.local_addr().map_err(Exit::failure)?, listener, guard, current })
    }

    /// The address of the overview, with any token.
    pub fn url(&self) -> String {
        format!("http://{}{}", self.addr, self.guard.root())
    }

    /// Serves requests until the future is dropped.
    pub fn run(self) -> LocalBoxFuture<'static, Result<(), Exit>> {
        Box::pin(async move {
            let Server { listener, guard, current, .. } = self;
            match guard {
                Guard::Token(_) => tokio::spawn(open_early(current.get().await)),
                Guard::Password { .. } => tokio::spawn(current.clone().release_when_idle()),
            };
            let answer = move |request: Request| async move {
                let (head, body) = request.into_parts();
                let response = match guard.admit(&head).await {
                    Ok(route) => {
                        routes::answer(&*current.get().await, &route, Request::from_parts(head, body)).await
                    }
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

pub(crate) fn check_loopback(listen: &str) -> Result<(), Exit> {
    let advice = "give a loopback address, such as 127.0.0.1:8400; from another machine, use ssh -L. Only --service listens elsewhere";
    is_loopback(listen).then_some(()).ok_or_else(|| Exit::failure(format!("--listen {listen}: {advice}")))
}

pub(crate) async fn listen_on(listen: &str) -> Result<TcpListener, Exit> {
    let failed =
        |why| Exit::failure(format!("cannot listen on {listen}: {why}; choose another port with --listen"));
    TcpListener::bind(listen).await.map_err(failed)
}

/// Opens the repository before the first page needs it, and warns if the given secret fails.
async fn open_early(console: Arc<Console>) {
    if console.is_set_up()
        && let Err(failure) = console.repository().await
        && !failure.message.is_empty()
    {
        terminal::warn(&console.global, &format!("only the overview is available: {}", failure.message));
    }
}
