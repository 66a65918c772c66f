//! Turns reqwest errors into messages that include the underlying causes and, where possible, advice on how to fix
//! them.

use roadstead_base::http_exchange::{ConnectionError, ConnectionErrorKind, ExchangeError, ForbiddenAddress};
use roadstead_https::{Proxy, plain_error};
use roadstead_storage::error::{error_chain, with_causes};

use super::private_addresses::Unresolved;

/// Whether the server was reached, and the connection was then reset, closed or found dead. That happens to healthy
/// servers too, when a load balancer restarts or a NAT forgets the connection.
pub(super) fn is_broken(error: &reqwest::Error) -> bool {
    if error.is_connect() {
        // The TLS library wraps the error of a handshake that was cut off, so only its text is left.
        let text = with_causes(error).to_ascii_lowercase();
        return ["connection reset", "tls handshake eof"].iter().any(|words| text.contains(words));
    }

    let is_malformed = error_chain(error).filter_map(|cause| cause.downcast_ref()).any(hyper::Error::is_parse);
    !error.is_builder() && !is_malformed
}

const SEE_AUTHORITIES: &str =
    "add its certificate authority to the upstream with `--upstream-ca FILE`, or for all upstreams with upstream_ca";
const SEE_IDENTITY: &str = "it requires a client certificate, or refuses the one that was sent: see client_certificate in an \
                            [[upstream_connection]]";
const SEE_IDENTITY_PERHAPS: &str = "it closed the connection without an error, which may mean that it requires another client \
                                    certificate: see client_certificate in an [[upstream_connection]]";
const SEE_HTTP: &str = "it does not support the offered HTTP version: see http in an [[upstream_connection]]";

/// TLS alerts by which servers refuse a client certificate, or its absence.
const REFUSALS: [&str; 7] = [
    "CertificateRequired",
    "UnknownCA",
    "AccessDenied",
    "BadCertificate",
    "CertificateUnknown",
    "CertificateExpired",
    "DecryptError",
];

/// Error texts, in lower case, for a connection that the server closed during a request.
const CLOSED_CONNECTION_TEXTS: [&str; 4] =
    ["broken pipe", "connection reset", "connection aborted", "unexpected end of file"];

/// Advice for a TLS session that could not be established, if the cause is known.
///
/// The cause is recognised by the text of the error, because the HTTP/2 client keeps only the text of a connection
/// error.
fn remedy(error: &(dyn std::error::Error + 'static), text: &str, over_tls: bool) -> Option<&'static str> {
    if text.contains("invalid peer certificate: UnknownIssuer") {
        return Some(SEE_AUTHORITIES);
    }
    if let Some((_, alert)) = text.split_once("received fatal alert: ") {
        if alert.starts_with("NoApplicationProtocol") {
            return Some(SEE_HTTP);
        }
        if REFUSALS.iter().any(|refusal| alert.starts_with(refusal)) {
            return Some(SEE_IDENTITY);
        }
    }
    if let Some(advice) = roadstead_https::advice(text) {
        return Some(advice);
    }

    // With TLS 1.3, a server rejects a client certificate only after the client has begun to send its request. The
    // alert is then often lost, and the client sees only a closed connection.
    let is_closed = |cause: &hyper::Error| cause.is_canceled() || cause.is_closed();
    let is_closed = error_chain(error).filter_map(|cause| cause.downcast_ref()).any(is_closed);
    let text = text.to_ascii_lowercase();
    let is_closed = is_closed || CLOSED_CONNECTION_TEXTS.iter().any(|words| text.contains(words));
    (over_tls && is_closed).then_some(SEE_IDENTITY_PERHAPS)
}

pub(super) fn exchange_error(error: reqwest::Error, proxy: Option<&Proxy>) -> ExchangeError {
    let connecting = error.is_connect();
    let over_tls = error.is_request() && error.url().is_some_and(|url| url.scheme() == "https");
    if let Some(forbidden) = error_chain(&error).find_map(|cause| cause.downcast_ref::<ForbiddenAddress>()) {
        return ExchangeError::Forbidden(forbidden.clone());
    }
    if proxy.is_none()
        && let Some(unresolved) = error_chain(&error).find_map(|cause| cause.downcast_ref::<Unresolved>())
    {
        return unresolved.exchange_error();
    }

    let proxy = if connecting { proxy } else { None };
    let is_broken = is_broken(&error);
    // The URL is removed from the error, because the URL of a redirect target contains a signature.
    let described = connection_error(&error.without_url(), over_tls, proxy);
    let kind = if is_broken { ConnectionErrorKind::Broken } else { described.kind };
    ExchangeError::Connection(ConnectionError { kind, ..described })
}

pub(super) fn connection_error(
    error: &(dyn std::error::Error + 'static),
    over_tls: bool,
    proxy: Option<&Proxy>,
) -> ConnectionError {
    let original = with_causes(error);
    let mut text = plain_error(&original);
    if let Some(remedy) = remedy(error, &original, over_tls) {
        text = format!("{text} ({remedy})");
    }
    if let Some(proxy) = proxy.and_then(|proxy| proxy.target.uri().authority()) {
        text = format!("through the proxy {proxy} from the environment: {text}");
    }

    // The text is that of rustls. As in `remedy`, its typed error may have been lost.
    let is_certificate = original.contains("invalid peer certificate");
    let kind = if is_certificate { ConnectionErrorKind::Certificate } else { ConnectionErrorKind::Other };
    ConnectionError { kind, text }
}
