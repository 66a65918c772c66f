//! Decides whether two upstreams have the same account, and whether a new password is a rotation that keeps the cache.

use super::account_identity::Rotation;
use super::password_source::AuthMethod;
use super::settings::UpstreamSettings;
use crate::epoch::Revision;

impl UpstreamSettings {
    /// When the upstream's password was last changed while its user stayed the same. `None` if that has not happened.
    pub fn rotation(&self) -> Option<Rotation> {
        self.credentials.as_ref()?.rotation
    }

    /// Whether the password was replaced after `revision`, so that content from that revision was downloaded with an
    /// earlier password.
    pub fn was_rotated_after(&self, revision: Revision) -> bool {
        self.rotation().is_some_and(|rotation| rotation.revision > revision)
    }

    /// Compares these settings with the previous ones, `before`. If the password has changed but the address and user
    /// have not, records `now` as the time of the password rotation.
    pub fn note_rotation(&mut self, before: &Self, now: Rotation) {
        if let (Some(new), Some(old)) = (&mut self.credentials, &before.credentials) {
            let clamped = |rotation: Rotation| Rotation { at: rotation.at.min(now.at), ..rotation };
            let rotation = if new.is_same_pair(old) { old.rotation.map(clamped) } else { Some(now) };

            // At AWS, the user name is the access key ID, so it changes whenever the key is rotated.
            let is_same_user = new.username == old.username || self.auth.method == AuthMethod::Aws;
            let is_same_source = is_same_user && self.auth == before.auth && self.url == before.url;
            new.rotation = if is_same_source { rotation } else { None };
        }
    }

    /// Whether the two upstreams sign in with the same credentials, or are both anonymous.
    pub fn is_same_account(&self, other: &Self) -> bool {
        if self.auth != other.auth {
            return false;
        }

        match (&self.credentials, &other.credentials) {
            (Some(ours), Some(theirs)) => ours.is_same_pair(theirs),
            (None, None) => true,
            _ => false,
        }
    }
}
