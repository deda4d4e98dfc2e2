//! A small HTTPS client for Kubernetes and etcd: HTTP/1.1, one request per connection, no redirects, no DNS.

mod message;
mod trust;

use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use rustls::{AlertDescription, ClientConfig, ClientConnection, Error, Stream};

use crate::host::tls::{self, ClientIdentity, TlsError, Wire};
use crate::pki::token::Token;

use message::{Body, ReadError, Request};
pub use message::{MAX_BODY, Response};
pub use trust::Distrust;
use trust::Trust;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpsError {
    /// The connection or the TLS handshake failed.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The handshake succeeded, but no answer came in time.
    #[error(transparent)]
    Unanswered(TlsError),
    #[error("the certificate of {at} is not accepted: {why}")]
    Distrusted { at: SocketAddr, why: Distrust },
    /// The server does not accept the client's certificate, or requires one and got none.
    #[error("{at} refuses the client's certificate: {alert}")]
    Rejected {
        at: SocketAddr,
        /// The name of the TLS alert (RFC 8446, section 6), such as `CertificateExpired`.
        alert: String,
    },
    #[error("{at} closed the connection before its answer was complete")]
    Lost { at: SocketAddr, source: io::Error },
    #[error("the answer of {at} is not HTTP: {why}")]
    Malformed { at: SocketAddr, why: &'static str },
    #[error("the answer of {at} is longer than {MAX_BODY} bytes")]
    TooLarge { at: SocketAddr },
    #[error("the request cannot be sent: its {part} has forbidden characters")]
    Request { part: &'static str },
    #[error("there is no trusted CA certificate")]
    NoRoots,
}

/// The address and name of a server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Endpoint {
    /// The address to connect to.
    pub at: SocketAddr,
    /// The IP address or DNS name that the server's certificate must be valid for. Never resolved.
    pub name: String,
}

/// A client for one server. Each request opens a new connection, so it sees the certificate that the server presents now.
#[derive(Clone)]
pub struct Client {
    endpoint: Endpoint,
    name: ServerName<'static>,
    config: Arc<ClientConfig>,
    timeout: Duration,
    bearer: Option<Token>,
}

impl Client {
    /// Does not connect yet. `roots` are trusted CA certificates in DER and need not be self-signed; malformed ones are
    /// ignored, as in Go. `timeout` limits each request.
    pub fn new(
        endpoint: Endpoint,
        roots: &[Vec<u8>],
        identity: Option<&ClientIdentity>,
        timeout: Duration,
    ) -> Result<Self, HttpsError> {
        let name = tls::server_name(&endpoint.name)?;
        let crypto = tls::crypto();
        let trust = Trust::new(roots, crypto.signature_verification_algorithms);
        let trust = Arc::new(trust.ok_or(HttpsError::NoRoots)?);
        let builder = ClientConfig::builder_with_provider(crypto)
            .with_safe_default_protocol_versions()
            .map_err(|error| TlsError::Handshake {
                at: endpoint.at,
                why: error.to_string(),
            })?
            .dangerous()
            .with_custom_certificate_verifier(trust);
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(identity.resolver()),
            None => builder.with_no_client_auth(),
        };
        // In a resumed session, the server sends no certificate.
        config.resumption = Resumption::disabled();
        Ok(Self {
            endpoint,
            name,
            config: Arc::new(config),
            timeout,
            bearer: None,
        })
    }

    /// Sends a bearer token with each request.
    #[must_use]
    pub fn with_bearer(mut self, token: Token) -> Self {
        self.bearer = Some(token);
        self
    }

    /// Returns the response with any status. `path` starts with a slash and may have a query.
    pub fn request(
        &self,
        method: &str,
        path: &str,
        content_type: Option<&str>,
        body: Option<&[u8]>,
    ) -> Result<Response, HttpsError> {
        let at = self.endpoint.at;
        let request = Request {
            method,
            path,
            host: &self.endpoint.name,
            port: at.port(),
            content_type,
            body,
            bearer: self.bearer.as_ref(),
        };
        self.exchange(&request, false, |stream| Response::read(stream, method))
    }

    /// Sends JSON by POST and writes the body of the response, of any size and with any status, to `to`. Returns the status. The
    /// client's timeout limits each pause, not the whole answer.
    pub fn stream(&self, path: &str, json: &[u8], to: &mut dyn Write) -> Result<u16, HttpsError> {
        let request = Request {
            method: "POST",
            path,
            host: &self.endpoint.name,
            port: self.endpoint.at.port(),
            content_type: Some("application/json"),
            body: Some(json),
            bearer: self.bearer.as_ref(),
        };
        let mut body = Body { to, room: u64::MAX };
        self.exchange(&request, true, |stream| body.read(stream, "POST"))
    }

    fn exchange<T>(
        &self,
        request: &Request,
        is_long: bool,
        read: impl FnOnce(&mut Stream<ClientConnection, Wire>) -> Result<T, ReadError>,
    ) -> Result<T, HttpsError> {
        let at = self.endpoint.at;
        let bytes = request.to_bytes()?;
        let failed = |error: &Error| TlsError::Handshake {
            at,
            why: error.to_string(),
        };
        let mut tls = ClientConnection::new(Arc::clone(&self.config), self.name.clone())
            .map_err(|error| failed(&error))?;
        let mut wire = Wire::open(at, self.timeout)?;
        tls::complete_handshake(&mut tls, &mut wire).map_err(|error| {
            match tls::rustls_error(&error) {
                // Whoever listens at the port can send an alert.
                Some(Error::AlertReceived(_)) if tls.peer_certificates().is_none() => {
                    HttpsError::Tls(wire.explain(error))
                },
                _ => self.explain(&wire, error, false),
            }
        })?;
        if is_long {
            wire.expect_long_answer();
        }
        let mut stream = Stream::new(&mut tls, &mut wire);
        let sent = stream.write_all(&bytes).map_err(ReadError::Io);
        match sent.and_then(|()| read(&mut stream)) {
            Ok(read) => Ok(read),
            Err(ReadError::Malformed(why)) => Err(HttpsError::Malformed { at, why }),
            Err(ReadError::TooLarge) => Err(HttpsError::TooLarge { at }),
            Err(ReadError::Io(error)) => {
                let error = tls::received_alert(&mut tls, &mut wire, error);
                Err(self.explain(&wire, error, true))
            },
        }
    }

    fn explain(&self, wire: &Wire, error: io::Error, established: bool) -> HttpsError {
        let at = self.endpoint.at;
        match tls::rustls_error(&error) {
            Some(Error::InvalidCertificate(why)) => HttpsError::Distrusted {
                at,
                why: Distrust::from(why),
            },
            Some(Error::AlertReceived(alert)) if concerns_client_cert(*alert, established) => {
                HttpsError::Rejected {
                    at,
                    alert: format!("{alert:?}"),
                }
            },
            None if established && error.kind() == ErrorKind::TimedOut => {
                HttpsError::Unanswered(wire.explain(error))
            },
            None if established => HttpsError::Lost { at, source: error },
            _ => HttpsError::Tls(wire.explain(error)),
        }
    }
}

/// Sends a GET request without TLS, for endpoints on this node that offer no TLS, such as etcd's metrics listener.
pub fn get_in_clear(at: SocketAddr, path: &str, timeout: Duration) -> Result<Response, HttpsError> {
    let request = Request {
        method: "GET",
        path,
        host: &at.ip().to_string(),
        port: at.port(),
        content_type: None,
        body: None,
        bearer: None,
    };
    let bytes = request.to_bytes()?;
    let mut wire = Wire::open(at, timeout)?;
    let sent = wire.write_all(&bytes).map_err(ReadError::Io);
    sent.and_then(|()| Response::read(&mut wire, "GET"))
        .map_err(|broken| match broken {
            ReadError::Malformed(why) => HttpsError::Malformed { at, why },
            ReadError::TooLarge => HttpsError::TooLarge { at },
            ReadError::Io(source) => HttpsError::Lost { at, source },
        })
}

/// Whether the server's alert is about the client's certificate. After the handshake, every alert is.
fn concerns_client_cert(alert: AlertDescription, established: bool) -> bool {
    established
        || matches!(
            alert,
            AlertDescription::NoCertificate
                | AlertDescription::BadCertificate
                | AlertDescription::UnsupportedCertificate
                | AlertDescription::CertificateRevoked
                | AlertDescription::CertificateExpired
                | AlertDescription::CertificateUnknown
                | AlertDescription::UnknownCA
                | AlertDescription::AccessDenied
                | AlertDescription::DecryptError
                | AlertDescription::CertificateRequired
        )
}

#[cfg(test)]
mod tests;
