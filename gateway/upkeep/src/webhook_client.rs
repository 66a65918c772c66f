//! Posts messages to webhooks, signed as Standard Webhooks describes (<https://www.standardwebhooks.com>).
//!
//! The requests use the transport of upstreams, with its limits on private networks. Redirects are not followed.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use roadstead_api::spec::FieldError;
use roadstead_base::http_exchange::{ExchangeError, HttpExchange, HttpRequest};
use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::secret::{SealedSecret, Secret};
use roadstead_proto::configuration::webhook::{Webhook, parse_address};
use serde_json::{Value, json};
use tracing::warn;

const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(10);
const SECRET_PREFIX: &str = "whsec_";

pub struct WebhookClient {
    /// It must not record URLs.
    pub exchange: Arc<dyn HttpExchange>,
    pub keyring: Arc<Keyring>,
    pub clock: Arc<dyn Clock>,
}

/// The address and the signing secret of a webhook, ready to be stored.
pub struct Destination {
    pub host: String,
    pub secret: Secret,
    /// The value of [`Webhook::sealed`].
    pub sealed: SealedSecret,
}

/// Why a message was not delivered. The text is for maintainers. Only the log has the details of a connection, which
/// would map a private network.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SendError {
    /// The receiver objects to this message, and may accept a shorter one.
    #[error("{0}")]
    Rejected(String),
    #[error("{0}")]
    Failed(String),
}

fn signature(secret: &str, id: &str, seconds: u64, body: &str) -> String {
    let key = STANDARD.decode(secret.trim_start_matches(SECRET_PREFIX)).unwrap_or_default();
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &key), format!("{id}.{seconds}.{body}").as_bytes());
    format!("v1,{}", STANDARD.encode(tag))
}

fn new_secret() -> Result<Secret, FieldError> {
    let mut key = [0; 32];
    getrandom::fill(&mut key).map_err(|error| FieldError::new("secret", format!("cannot be generated: {error}")))?;
    Ok(Secret::new(format!("{SECRET_PREFIX}{}", STANDARD.encode(key))))
}

/// Accepts the secrets that Standard Webhooks allows.
fn checked_secret(secret: Secret) -> Result<Secret, FieldError> {
    let key = secret.expose().strip_prefix(SECRET_PREFIX).and_then(|key| STANDARD.decode(key).ok());
    if key.is_some_and(|key| (24..=64).contains(&key.len())) {
        return Ok(secret);
    }
    Err(FieldError::new("secret", "must be `whsec_` followed by the output of `openssl rand -base64 32`"))
}

impl WebhookClient {
    /// Checks an address and a signing secret, and encrypts them. Without a secret, a new one is generated.
    pub async fn seal(&self, address: &Secret, secret: Option<Secret>) -> Result<Destination, FieldError> {
        let url = parse_address(address.expose()).map_err(|reason| FieldError::new("address", reason))?;
        let origin = url.origin().ascii_serialization().parse();
        let origin = origin.map_err(|error| FieldError::new("address", format!("is invalid: {error}")))?;
        let allowed = self.exchange.check_address(&origin).await;
        allowed.map_err(|forbidden| FieldError::new("address", format!("is not allowed: {forbidden}")))?;

        let secret = secret.map_or_else(new_secret, checked_secret)?;
        let sealed = self.keyring.seal(Purpose::Webhook, &Secret::new(format!("{} {url}", secret.expose())));
        let sealed = sealed.map_err(|error| FieldError::new("address", format!("cannot be encrypted: {error}")))?;
        Ok(Destination { host: url.authority().to_owned(), secret, sealed })
    }

    /// Replaces the address of a webhook, its signing secret, or both.
    pub async fn reseal(
        &self,
        webhook: &Webhook,
        address: Option<Secret>,
        secret: Option<Secret>,
    ) -> Result<Destination, FieldError> {
        // The stored values are not needed then, and may have been discarded.
        if let Some(address) = &address
            && secret.is_some()
        {
            return self.seal(address, secret).await;
        }

        let opened = self.keyring.open(Purpose::Webhook, &webhook.sealed);
        let opened = opened.map_err(|error| {
            FieldError::new(
                "address",
                format!("cannot be decrypted: {error}; run `roadstead webhook create --replace`"),
            )
        })?;
        let (stored_secret, stored_address) = opened.expose().split_once(' ').unwrap_or_default();

        let address = address.unwrap_or_else(|| Secret::new(stored_address));
        let secret = secret.unwrap_or_else(|| Secret::new(stored_secret));
        self.seal(&address, Some(secret)).await
    }

    pub async fn send_test(&self, group: GroupId, webhook: &Webhook) -> Result<(), String> {
        let message =
            json!({ "text": "This is a test message from Roadstead. Notices will be delivered here.", "notices": [] });
        self.send(group, webhook, &format!("test_{}", self.clock.now().0), &message)
            .await
            .map_err(|error| error.to_string())
    }

    pub(crate) async fn send(
        &self,
        group: GroupId,
        webhook: &Webhook,
        id: &str,
        message: &Value,
    ) -> Result<(), SendError> {
        let opened = self.keyring.open(Purpose::Webhook, &webhook.sealed);
        let opened = opened.map_err(|error| SendError::Failed(error.to_string()))?;
        let (secret, url) = opened.expose().split_once(' ').unwrap_or_default();
        let (seconds, body) = (self.clock.now().0 / 1000, message.to_string());

        let headers = [
            ("content-type", "application/json".to_owned()),
            ("webhook-id", id.to_owned()),
            ("webhook-timestamp", seconds.to_string()),
            ("webhook-signature", signature(secret, id, seconds, &body)),
        ];
        let header = |(name, value): (&'static str, String)| {
            Some((HeaderName::from_static(name), HeaderValue::try_from(value).ok()?))
        };
        let request = HttpRequest {
            method: Method::POST,
            url: url.parse().map_err(|_| SendError::Failed("the stored address is damaged".to_owned()))?,
            headers: HeaderMap::from_iter(headers.into_iter().filter_map(header)),
            body: Some(body.into()),
            timeout: WEBHOOK_TIMEOUT,
            bulk: false,
            referred_by: None,
            group: Some(group),
            ca: None,
            is_public_only: false,
        };

        let host = &webhook.host;
        let cause = match self.exchange.send(request).await.map(|response| response.status) {
            Ok(status) if status.is_success() => return Ok(()),
            Ok(
                status @ (StatusCode::BAD_REQUEST | StatusCode::PAYLOAD_TOO_LARGE | StatusCode::UNPROCESSABLE_ENTITY),
            ) => {
                return Err(SendError::Rejected(format!("{host} rejected the message with {status}")));
            }
            Ok(status) if status.is_redirection() => {
                format!("{host} responded with a redirect, which webhooks do not follow")
            }
            Ok(status) => format!("{host} responded with {status}"),
            Err(ExchangeError::Forbidden(forbidden)) => forbidden.to_string(),
            Err(error) => {
                warn!(webhook = webhook.name, host, %error, "a webhook cannot be reached");
                format!("{host} did not respond; see the gateway's log for the cause")
            }
        };
        Err(SendError::Failed(cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_is_that_of_the_reference_libraries() {
        let (secret, id) = ("whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw", "msg_p5jXN8AQM9LWM0D4loKWxJek");
        let signed = signature(secret, id, 1_614_265_330, r#"{"test": 2432232314}"#);
        assert_eq!(signed, "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=");
    }
}
