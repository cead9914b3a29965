//! Listens as a dashboard or as a gateway, and limits the connections and their heads.
//!
//! `axum::serve` has no timeout for a request's head, so this file has its own loop.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use node::stop::Stop;
use remuda::blocking::Cluster;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_io_timeout::TimeoutStream;
use tokio_rustls::TlsAcceptor;

use crate::call::Shared;
use crate::config::{Config, read_token};
use crate::guard::PublicUrl;
use crate::requests::router;
use crate::secrets::{Grant, Holder, Secrets};
use crate::tls;
use crate::tokens::Tokens;

const CONNECTIONS: usize = 512;
const HEAD_BYTES: usize = 16 << 10;

/// It also closes idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which a client may read nothing.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

/// The time that running views and changes get to finish when the server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

const NOT_TLS: &[u8] = b"HTTP/1.1 400 Bad Request\r\nconnection: close\r\ncontent-type: application/json\r\n\r\n\
    {\"code\":\"invalid\",\"error\":\"this server speaks only HTTPS\",\"hint\":\"use https://, and revoke a token that you have sent\"}\n";

const TOO_MANY: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\nretry-after: 2\r\nconnection: close\r\n\
    content-type: application/json\r\n\r\n\
    {\"code\":\"busy\",\"error\":\"the server has too many connections\",\"hint\":null}\n";

/// A server that acts with the key of the person who has started it.
#[derive(Debug)]
pub struct Dashboard {
    listener: TcpListener,
    url: Option<PublicUrl>,
    links: Links,
}

/// A server for the holders of tokens.
pub struct Gateway {
    listener: TcpListener,
    url: Option<PublicUrl>,
    tls: Option<TlsAcceptor>,
    shared: Shared,
}

/// Makes the links that log a browser in.
#[derive(Clone, Debug)]
pub struct Links {
    base: String,
    secrets: Arc<Secrets>,
}

impl Dashboard {
    /// Listens on a port of loopback, or on any free one for port 0.
    pub fn listen(port: u16, url: Option<PublicUrl>) -> io::Result<Dashboard> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        let local = format!("http://{}/", listener.local_addr()?);
        let base = url.as_ref().map_or(local, |it| it.text.clone());
        Ok(Dashboard { listener, url, links: Links { base, secrets: Arc::default() } })
    }

    pub fn port(&self) -> io::Result<u16> {
        Ok(self.listener.local_addr()?.port())
    }

    #[must_use]
    pub fn links(&self) -> Links {
        self.links.clone()
    }

    /// Serves until the process ends.
    pub fn run(self, cluster: Cluster, is_read_only: bool) -> io::Result<()> {
        let shared = Shared {
            has_read_only_logins: is_read_only,
            ..Shared::new(cluster, self.links.secrets)
        };
        accept(self.listener, None, shared, self.url, &Stop::new())
    }
}

impl Gateway {
    /// Checks the settings, reads the files that they name, and listens. The error is a sentence for
    /// the administrator.
    pub fn listen(config: &Config, cluster: Cluster) -> Result<Gateway, String> {
        let (address, url) = config.check()?;
        let settings = &config.gateway;
        let is_closed = cluster.client().credentials().is_some();
        let tls = settings.certificate.as_deref().zip(settings.private_key.as_deref());
        let tls = tls.map(|(chain, key)| tls::acceptor(chain, key)).transpose()?;
        let mut shared = Shared::new(cluster.clone(), Arc::default());
        match &settings.token_file {
            Some(path) => shared
                .secrets
                .add(&read_token(path)?, Grant::FileToken, Holder::OWN)
                .map_err(|it| it.error)?,
            None if is_closed => {}
            None => return Err("an open cluster has no tokens: add --token-file FILE".to_owned()),
        }
        let listener = TcpListener::bind(address)
            .map_err(|error| format!("cannot listen on {address}: {error}"))?;
        shared.tokens = is_closed.then(|| Tokens::start(cluster));
        shared.has_read_only_logins =
            url.as_ref().is_some_and(PublicUrl::is_shared) && !settings.trust_other_pages;
        Ok(Gateway { listener, url, tls, shared })
    }

    /// Serves until `stop` is requested.
    pub fn run(self, stop: &Stop) -> io::Result<()> {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        tracing::info!(address = %format!("{scheme}://{}", self.listener.local_addr()?), "the gateway listens");
        accept(self.listener, self.tls, self.shared, self.url, stop)
    }
}

fn accept(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    shared: Shared,
    url: Option<PublicUrl>,
    stop: &Stop,
) -> io::Result<()> {
    let shared = Arc::new(shared);
    let free = Arc::new(Semaphore::new(CONNECTIONS));
    let router = router(&shared, url);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    listener.set_nonblocking(true)?;
    let listener = runtime.block_on(async { tokio::net::TcpListener::from_std(listener) })?;
    let accepting = runtime.spawn(async move {
        loop {
            match (listener.accept().await, free.clone().try_acquire_owned()) {
                (Ok((stream, _)), Ok(permit)) => {
                    let served = open(stream, tls.clone(), router.clone());
                    tokio::spawn(async move { (served.await, permit) });
                }
                (Ok((stream, _)), Err(_)) => refuse(stream, TOO_MANY),
                // The process may be out of descriptors for a moment.
                (Err(_), _) => sleep(Duration::from_millis(100)).await,
            }
        }
    });
    let handle = accepting.abort_handle();
    stop.on_request(move || handle.abort());
    runtime.block_on(async {
        let _ = (
            accepting.await,
            timeout(STOP_TIMEOUT, async {
                (shared.view_threads.idle().await, shared.transfer_threads.idle().await)
            })
            .await,
        );
        // The last answers leave meanwhile.
        sleep(Duration::from_millis(50)).await;
    });
    runtime.shutdown_background();
    Ok(())
}

impl Links {
    /// Returns a link to a page, such as `jobs/UUID`; the empty one is the overview. It works once, within five minutes. The secret is
    /// in the fragment, which browsers never send.
    pub fn issue(&self, page: &str) -> io::Result<String> {
        let secret = self
            .secrets
            .issue(Grant::Link, Holder::OWN)
            .map_err(|it| io::Error::other(it.error))?;
        Ok(format!("{}#/{page}?login={secret}", self.base))
    }
}

/// Failures of a connection concern only its client.
async fn open(stream: TcpStream, tls: Option<TlsAcceptor>, router: Router) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let mut first = [HANDSHAKE];
    if tls.is_some()
        && timeout(HEAD_TIMEOUT, stream.peek(&mut first)).await?? > 0
        && first != [HANDSHAKE]
    {
        // Closing with an unread request would reset the connection.
        stream.try_read(&mut vec![0; HEAD_BYTES])?;
        refuse(stream, NOT_TLS);
        return Ok(());
    }
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(WRITE_TIMEOUT));
    match tls {
        Some(tls) => {
            serve(timeout(HEAD_TIMEOUT, tls.accept(Box::pin(stream))).await??, router).await
        }
        None => serve(Box::pin(stream), router).await,
    }
    Ok(())
}

fn refuse(stream: TcpStream, answer: &[u8]) {
    // A client that has left needs no answer.
    let _ = stream.into_std().and_then(|mut it| io::Write::write(&mut it, answer));
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin, router: Router) {
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router))
        .await;
}
