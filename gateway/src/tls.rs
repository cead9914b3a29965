//! Loads the certificate, and loads it again when its files change.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::{CryptoProvider, ring};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
struct Current(RwLock<Arc<CertifiedKey>>);

impl ResolvesServerCert for Current {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.read().clone())
    }
}

pub(crate) fn acceptor(chain: &Path, key: &Path) -> Result<TlsAcceptor, String> {
    let current = Arc::new(Current(RwLock::new(load(chain, key)?)));
    let chain = chain.to_owned();
    let key = key.to_owned();
    let renewed = current.clone();
    // Comparing the content also notices a replaced link, as certbot and Kubernetes use them.
    std::thread::spawn(move || {
        let mut last_error = None;
        loop {
            std::thread::sleep(CHECK_INTERVAL);
            let loaded = load(&chain, &key);
            let mut current = renewed.0.write();
            match &loaded {
                Ok(new) if new.cert != current.cert => {
                    tracing::info!("the new certificate is in use");
                    *current = new.clone();
                }
                Err(error) if Some(error) != last_error.as_ref() => {
                    tracing::warn!("the old certificate stays: {error}")
                }
                _ => {}
            }
            last_error = loaded.err();
        }
    });
    let builder = ServerConfig::builder_with_provider(Arc::new(provider()))
        .with_safe_default_protocol_versions();
    Ok(Arc::new(
        builder.map_err(|it| it.to_string())?.with_no_client_auth().with_cert_resolver(current),
    )
    .into())
}

#[expect(deprecated, reason = "see docs/internals/decisions/cluster/gateway.md")]
fn provider() -> CryptoProvider {
    ring::default_provider()
}

fn load(chain: &Path, key: &Path) -> Result<Arc<CertifiedKey>, String> {
    let read = |path: &Path| {
        node::text::read(path)
            .map_err(|error| format!("cannot read {} as PEM: {error}", path.display()))
    };
    let certificates: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(read(chain)?.as_bytes()).collect();
    let certificates = certificates.ok().filter(|it| !it.is_empty());
    let certificates =
        certificates.ok_or_else(|| format!("{} has no certificate in PEM", chain.display()))?;
    let private = PrivateKeyDer::from_pem_slice(read(key)?.as_bytes())
        .map_err(|_| format!("{} has no private key in PEM without a passphrase", key.display()))?;
    let pair = CertifiedKey::from_der(certificates, private, &provider());
    pair.map(Arc::new).map_err(|error| {
        format!(
            "{} does not fit the first certificate of {}: {error}",
            key.display(),
            chain.display()
        )
    })
}
