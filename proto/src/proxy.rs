//! Connections through an HTTP proxy, with the `CONNECT` method.

use async_trait::async_trait;
use farshore_core::host::{ByteStream, Listener, Net};
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderValue, Request, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use std::io;
use std::sync::Arc;

/// A network whose outgoing connections go through a proxy. TLS stays end to end.
pub struct ProxyNet {
    net: Arc<dyn Net>,
    addr: String,
    authorization: Option<HeaderValue>,
}

impl ProxyNet {
    /// Returns `None` unless the URL is `http://[USER:PASSWORD@]HOST[:PORT]`.
    pub fn new(net: Arc<dyn Net>, url: &str) -> Option<Self> {
        let matcher = Matcher::builder().all(url.trim()).build_strict().ok()?;
        let proxy = matcher.intercept(&Uri::from_static("https://node"))?;
        let uri = Some(proxy.uri()).filter(|uri| uri.scheme_str() == Some("http"))?;
        let addr = format!("{}:{}", uri.host()?, uri.port_u16().unwrap_or(80));
        Some(ProxyNet { net, addr, authorization: proxy.basic_auth().cloned() })
    }

    async fn tunnel(&self, to: &str) -> io::Result<Box<dyn ByteStream>> {
        let stream = TokioIo::new(self.net.dial(&self.addr).await?);
        let (mut sender, connection) =
            hyper::client::conn::http1::handshake(stream).await.map_err(io::Error::other)?;
        let mut request = Request::connect(to).header(HOST, to);
        if let Some(authorization) = &self.authorization {
            request = request.header(PROXY_AUTHORIZATION, authorization);
        }
        let request = request.body(String::new()).map_err(io::Error::other)?;
        let upgraded = async move {
            let response = sender.send_request(request).await.map_err(io::Error::other)?;
            if !response.status().is_success() {
                let refusal = format!("it answers {} for {to}", response.status());
                return Err(io::Error::new(io::ErrorKind::ConnectionRefused, refusal));
            }
            hyper::upgrade::on(response).await.map_err(io::Error::other)
        };
        let driven = async { connection.with_upgrades().await.map_err(io::Error::other) };
        Ok(Box::new(TokioIo::new(tokio::try_join!(biased; upgraded, driven)?.0)))
    }
}

#[async_trait]
impl Net for ProxyNet {
    async fn dial(&self, addr: &str) -> io::Result<Box<dyn ByteStream>> {
        self.tunnel(addr).await.map_err(|e| io::Error::new(e.kind(), format!("proxy {}: {e}", self.addr)))
    }

    async fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.net.listen(addr).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use farshore_core::host::real::TcpNet;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Dials through a proxy that gives this answer. Returns the request, and what came through the tunnel.
    async fn dial(answer: &str) -> (String, io::Result<String>) {
        let mut listener = TcpNet.listen("127.0.0.1:0").await.unwrap();
        let url = format!("http://ann:p%40ss@{}", listener.local_addr());
        let proxy = async {
            let mut stream = listener.accept().await.unwrap().0;
            let mut request = String::new();
            while !request.ends_with("\r\n\r\n") {
                request.push(stream.read_u8().await.unwrap().into());
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            request
        };
        let client = async {
            let net = ProxyNet::new(Arc::new(TcpNet), &url).unwrap();
            let mut text = String::new();
            net.dial("[2001:db8::1]:7400").await?.read_to_string(&mut text).await.map(|_| text)
        };
        tokio::join!(proxy, client)
    }

    #[tokio::test]
    async fn a_tunnel_keeps_the_bytes_that_follow_the_answer() {
        let (request, text) = dial("HTTP/1.0 200 Connection established\r\n\r\nhello").await;
        assert!(request.starts_with("CONNECT [2001:db8::1]:7400 HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("Basic YW5uOnBAc3M="), "{request}");
        assert_eq!(text.unwrap(), "hello");
    }

    #[tokio::test]
    async fn a_refusal_names_the_status() {
        let error = dial("HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno").await.1.unwrap_err();
        assert!(error.to_string().contains("403 Forbidden for [2001:db8::1]:7400"), "{error}");
        assert!(ProxyNet::new(Arc::new(TcpNet), "socks5://proxy:1080").is_none());
    }
}
