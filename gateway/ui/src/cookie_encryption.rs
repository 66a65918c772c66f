//! The cookies of a browser session and of an unfinished sign-in. They are encrypted with the key of the cluster: every
//! gateway can read them, and no browser can.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::HeaderValue;
use roadstead_access::authentication::web_session::SESSION_LIFETIME;
use roadstead_base::secrets::encryption::{Keyring, Purpose};
use roadstead_proto::configuration::secret::{SealedSecret, Secret};
use roadstead_proto::time::Timestamp;

use crate::browser::Browser;
use crate::error::{PageError, Result};

pub const SESSION: SealedCookie =
    SealedCookie { name: "session", purpose: Purpose::Session, lifetime: SESSION_LIFETIME };
pub const ATTEMPT: SealedCookie =
    SealedCookie { name: "sign-in", purpose: Purpose::SignInAttempt, lifetime: Duration::from_mins(10) };

pub struct SealedCookie {
    name: &'static str,
    purpose: Purpose,
    lifetime: Duration,
}

pub struct Unsealed {
    pub ends_at: Timestamp,
    pub content: Secret,
}

impl SealedCookie {
    /// The `Set-Cookie` value that stores `content` in encrypted form.
    pub fn set(&self, browser: &Browser, content: &Secret) -> Result<HeaderValue> {
        let value = seal(&browser.backend.keyring, self.purpose, browser.clock.now.after(self.lifetime), content)?;
        Ok(browser.set_cookie(self.name, &value, self.lifetime))
    }

    /// The `Set-Cookie` value that deletes the cookie.
    pub fn delete(&self, browser: &Browser) -> HeaderValue {
        browser.set_cookie(self.name, "", Duration::ZERO)
    }

    /// Decrypts the cookie. `None` if it is missing, has been tampered with, or has expired.
    pub fn get(&self, browser: &Browser) -> Option<Unsealed> {
        unseal(&browser.backend.keyring, self.purpose, browser.clock.now, &browser.cookie(self.name)?)
    }
}

/// Encrypts a secret with its expiry, as text for a cookie or a URL.
pub fn seal(keyring: &Keyring, purpose: Purpose, ends_at: Timestamp, content: &Secret) -> Result<String> {
    let content = Secret::new(format!("{} {}", ends_at.0, content.expose()));
    let sealed = keyring.seal(purpose, &content).map_err(PageError::internal)?;
    Ok(URL_SAFE_NO_PAD.encode([&sealed.key_id[..], &sealed.nonce, &sealed.ciphertext].concat()))
}

/// Decrypts a cookie value or link code that `seal` has encrypted. `None` if it has been tampered with, has expired, or
/// was encrypted for another purpose.
pub fn unseal(keyring: &Keyring, purpose: Purpose, now: Timestamp, text: &str) -> Option<Unsealed> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
    let (key_id, rest) = bytes.split_first_chunk()?;
    let (nonce, ciphertext) = rest.split_first_chunk()?;
    let sealed = SealedSecret { key_id: *key_id, nonce: *nonce, ciphertext: ciphertext.to_vec() };

    let content = keyring.open(purpose, &sealed).ok()?;
    let (end, content) = content.expose().split_once(' ')?;
    let ends_at = Timestamp(end.parse().ok()?);
    (now < ends_at).then(|| Unsealed { ends_at, content: Secret::new(content) })
}
