//! Trusts the machine's certificates as curl does: a server may also show one of them itself.

use std::sync::{Arc, LazyLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

/// The variables of other tools that name further certificates.
const BUNDLES: [&str; 3] = ["AWS_CA_BUNDLE", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE"];

pub(super) static SETTINGS: LazyLock<ClientConfig> = LazyLock::new(|| {
    #[expect(deprecated, reason = "see docs/internals/decisions/cluster/gateway.md")]
    let provider = rustls::crypto::ring::default_provider();
    let trust = Arc::new(Trust(provider.signature_verification_algorithms));
    let builder =
        ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions();
    builder
        .expect("ring has these versions")
        .dangerous()
        .with_custom_certificate_verifier(trust)
        .with_no_client_auth()
});

static TRUSTED: LazyLock<(Vec<CertificateDer<'static>>, RootCertStore)> = LazyLock::new(|| {
    let mut all = rustls_native_certs::load_native_certs().certs;
    let mut roots = RootCertStore::empty();
    for file in BUNDLES.iter().filter_map(std::env::var_os) {
        all.extend(rustls_native_certs::load_certs_from_paths(Some(file.as_ref()), None).certs);
    }
    roots.add_parsable_certificates(all.iter().cloned());
    (all, roots)
});

#[derive(Debug)]
struct Trust(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed = ParsedCertificate::try_from(own)?;
        let is_trusted = TRUSTED.0.contains(own);
        match verify_server_cert_signed_by_trust_anchor(&parsed, &TRUSTED.1, chain, now, self.0.all)
        {
            // `openssl req -x509` marks its certificate as an authority. The dates are checked before.
            Err(Error::InvalidCertificate(CertificateError::Other(_))) if is_trusted => {}
            verified => verified?,
        }
        match verify_server_name(&parsed, name) {
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented,
                ..
            })) if is_trusted && presented.is_empty() && has_common_name(own, &name.to_str()) => {}
            verified => verified?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, own, signed, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        own: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, own, signed, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

fn has_common_name(certificate: &[u8], name: &str) -> bool {
    // The identifier 2.5.4.3 in DER, and then a string in UTF-8.
    let wanted = [&[6, 3, 0x55, 4, 3, 12, name.len() as u8], name.as_bytes()].concat();
    memchr::memmem::find(certificate, &wanted).is_some()
}
