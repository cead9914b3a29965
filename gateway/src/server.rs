//! Listens on loopback, and limits the connections and their heads.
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
use remuda::Uuid;
use remuda::blocking::Cluster;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio_io_timeout::TimeoutStream;

use crate::call::Shared;
use crate::guard::PublicUrl;
use crate::requests::router;
use crate::scans::Scans;
use crate::secrets::{Grant, Secrets};

const CONNECTIONS: usize = 512;
const HEAD_BYTES: usize = 16 << 10;

/// It also closes idle connections.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);

/// The time for which a client may read nothing.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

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
        listener.set_nonblocking(true)?;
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
        let shared =
            Shared { cluster, secrets: self.links.secrets, scans: Scans::new(), is_read_only };
        let (router, free) = (router(shared, self.url), Arc::new(Semaphore::new(CONNECTIONS)));
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let listener = tokio::net::TcpListener::from_std(self.listener)?;
            loop {
                match (listener.accept().await, free.clone().try_acquire_owned()) {
                    (Ok((stream, _)), Ok(permit)) => {
                        let served = serve(stream, router.clone());
                        tokio::spawn(async move { (served.await, permit) });
                    }
                    (Ok((stream, _)), Err(_)) => {
                        // A client that has left needs no answer.
                        let _ = stream
                            .into_std()
                            .and_then(|mut it| io::Write::write(&mut it, TOO_MANY));
                    }
                    // The process may be out of descriptors for a moment.
                    (Err(_), _) => tokio::time::sleep(Duration::from_millis(100)).await,
                }
            }
        })
    }
}

impl Links {
    /// Returns a link to a job or to the overview. It works once, within five minutes. The secret is
    /// in the fragment, which browsers never send.
    pub fn issue(&self, job: Option<Uuid>) -> io::Result<String> {
        let secret = self.secrets.issue(Grant::Link).map_err(|it| io::Error::other(it.error))?;
        let page = job.map(|it| format!("jobs/{it}")).unwrap_or_default();
        Ok(format!("{}#/{page}?login={secret}", self.base))
    }
}

async fn serve(stream: TcpStream, router: Router) {
    // Failures of a connection concern only its client.
    let _ = stream.set_nodelay(true);
    let mut stream = TimeoutStream::new(stream);
    stream.set_write_timeout(Some(WRITE_TIMEOUT));
    let _ = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES)
        .serve_connection(TokioIo::new(Box::pin(stream)), TowerToHyperService::new(router))
        .await;
}
