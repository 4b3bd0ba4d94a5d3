//! The readiness probe of a node on this machine.

use crate::exit::Exit;
use crate::monitor::http::json::ErrorBody;
use farshore_core::host::real::{SystemClock, TcpNet};
use farshore_node::config::Config;
use farshore_proto::channel;
use farshore_proto::tls::{Expect, Tls};
use farshore_sdk::provision::local_node::{credentials, read_config};
use std::error::Error;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Asks the node on this machine whether it is ready.
pub async fn probe(path: &Path) -> Result<(), Exit> {
    let config = read_config(path)?;
    match &config.http {
        Some(addr) if crate::monitor::http::is_loopback(addr) => ready_by_http(addr).await,
        // HTTP on other addresses needs a client certificate too, so gRPC is just as easy.
        _ => ready_by_grpc(path, &config).await,
    }
}

async fn ready_by_grpc(path: &Path, config: &Config) -> Result<(), Exit> {
    let tls = Tls::new(&credentials(path, config)?, Arc::new(SystemClock)).map_err(Exit::failure)?;
    let addr = local_address(&config.listen);
    let connection = channel::connect(Arc::new(TcpNet), Arc::new(tls), addr.clone(), Expect::AnyNode);
    let asked = tokio::time::timeout(PROBE_TIMEOUT, channel::is_serving(connection)).await;
    match asked.unwrap_or_else(|_| Err("timed out".into())) {
        Ok(true) => Ok(()),
        Ok(false) => {
            Err(Exit::code(crate::exit::UNAVAILABLE, "not ready: the node has no leader, or is marked down"))
        }
        Err(why) => Err(Exit::code(crate::exit::UNAVAILABLE, format!("no answer from {addr}: {why}"))),
    }
}

/// The local address of a node that listens on `listen`. The advertised address will not do: it may
/// be a load balancer that waits for this probe.
fn local_address(listen: &str) -> String {
    match listen.parse::<SocketAddr>() {
        Ok(addr) if addr.ip().is_unspecified() => format!("127.0.0.1:{}", addr.port()),
        _ => listen.into(),
    }
}

/// Timeout of the readiness probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

async fn ready_by_http(addr: &str) -> Result<(), Exit> {
    farshore_proto::tls::share_cryptography();
    let ask = async {
        // The probe must work in an image without CA certificates.
        let client =
            reqwest::Client::builder().no_proxy().tls_certs_only([]).timeout(PROBE_TIMEOUT).build()?;
        let answer = client.get(format!("http://{addr}/readyz")).send().await?;
        Ok((answer.status().is_success(), answer.text().await?))
    };
    let why = match ask.await {
        Ok((true, _)) => return Ok(()),
        Ok((false, body)) => {
            let why = serde_json::from_str::<ErrorBody>(&body)
                .map_or_else(|_| body.trim().into(), |body| body.error);
            format!("not ready: {why}")
        }
        Err::<_, reqwest::Error>(error) => {
            let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
            format!("no answer from {addr}: {}", causes.last().unwrap_or(&error))
        }
    };
    Err(Exit::code(crate::exit::UNAVAILABLE, why))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A load balancer sends no traffic to a pod before it is ready, so the probe must bypass it.
    #[test]
    fn the_probe_uses_the_listen_address() {
        assert_eq!(local_address("0.0.0.0:7400"), "127.0.0.1:7400");
        assert_eq!(local_address("[::]:7400"), "127.0.0.1:7400");
        for listen in ["10.0.0.5:7400", "a1.example.org:7400"] {
            assert_eq!(local_address(listen), listen);
        }
    }
}
