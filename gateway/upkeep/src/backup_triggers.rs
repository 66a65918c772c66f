//! Decides which changes of the configuration are backed up ahead of the schedule, and how often.
//!
//! A restore undoes every change since its backup. That is dangerous for recalls and revocations, because it brings
//! back a compromised image or a leaked credential. Both are found by comparing two versions of the configuration, so
//! it does not matter which API or which region a change came from.

use std::time::Duration;

use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::configuration::token::Token;
use roadstead_proto::time::Timestamp;
use tokio::time::Instant;

/// How many backups a [`Throttle`] allows in quick succession.
const BURST: u32 = 6;

/// Whether a digest was recalled, or a recall was undone.
pub(crate) fn has_changed_recalls(before: &Snapshot, after: &Snapshot) -> bool {
    before.recalls_fingerprint != after.recalls_fingerprint
}

/// Whether a way to authenticate, or to pull without authenticating, was removed or changed.
///
/// Any change of an existing credential or rule counts, because an unnecessary backup does less harm than a missing
/// one. Expired tokens do not count: a restore cannot revive them, and they are deleted automatically.
pub(crate) fn has_revoked_access(before: &Snapshot, after: &Snapshot, now: Timestamp) -> bool {
    let token = before.tokens.all().any(|old| !has_expired(old, now) && after.tokens.of(old.id) != Some(old));
    let signing_key = before.signing.active().any(|old| after.signing.active().all(|new| new != old));

    // Deleting an identity provider deletes its sign-in rules, and changing what it trusts changes their `admission`.
    let claim_rule = before.claim_rules.values().any(|old| {
        after.claim_rules.get(&old.id).is_none_or(|new| new.settings != old.settings || new.admission != old.admission)
    });
    let gitlab = before
        .gitlab
        .as_ref()
        .is_some_and(|old| after.gitlab.as_ref().is_none_or(|new| new.url != old.url || new.rules != old.rules));

    let anonymous_pulls = before.registries.iter().any(|(id, old)| {
        old.registry.anonymous_pull && after.registries.get(id).is_none_or(|new| !new.registry.anonymous_pull)
    });

    token || signing_key || claim_rule || gitlab || anonymous_pulls
}

/// Whether the current secret and all previous secrets of a token have expired.
fn has_expired(token: &Token, now: Timestamp) -> bool {
    token.expires_at.is_some_and(|at| at <= now)
        && token.previous_secrets().iter().all(|secret| secret.expires_at <= now)
}

/// Limits the rate of backups. It allows a burst, as in an incident, and after that one backup per `spacing`.
pub(crate) struct Throttle {
    spacing: Duration,
    /// When a whole burst is allowed again. Each backup postpones this by `spacing`.
    recovers_at: Instant,
}

impl Throttle {
    /// A `spacing` of zero never delays a backup.
    pub(crate) fn new(spacing: Duration, now: Instant) -> Self {
        Self { spacing, recovers_at: now }
    }

    /// How long the next backup has to wait.
    pub(crate) fn delay(&self, now: Instant) -> Duration {
        self.recovers_at.saturating_duration_since(now).saturating_sub(self.spacing * (BURST - 1))
    }

    pub(crate) fn record_backup(&mut self, now: Instant) {
        self.recovers_at = self.recovers_at.max(now) + self.spacing;
    }
}

#[cfg(test)]
mod tests {
    use roadstead_base::secrets::encryption::{Keyring, Purpose};
    use roadstead_base::secrets::jwt_crypto;
    use roadstead_proto::configuration::Configuration;
    use roadstead_proto::configuration::gitlab_project_rules::ProjectRules;
    use roadstead_proto::configuration::identity_provider::{
        Claim, ClaimRule, ClaimRuleSettings, Claims, GitLabInstance,
    };
    use roadstead_proto::configuration::registry::{
        ClaimRuleId, GroupId, IdentityProviderId, Registry, RegistryId, SigningKeyId, TokenId,
    };
    use roadstead_proto::configuration::token::{PreviousSecret, Role, SigningKey, TokenHash, TokenRotation};
    use roadstead_proto::epoch::Revision;

    use super::*;

    const PAST: Timestamp = Timestamp(1);
    const NOW: Timestamp = Timestamp(2);
    const FUTURE: Timestamp = Timestamp(3);

    fn token(expires_at: Timestamp) -> Token {
        Token {
            id: TokenId(1),
            name: "runner".to_owned(),
            hash: TokenHash::of("secret"),
            group: GroupId(1),
            role: Role::Reader,
            created_at: PAST,
            expires_at: Some(expires_at),
            check: None,
            rotation: None,
        }
    }

    /// A configuration that grants access in every possible way.
    fn with_all_access() -> Configuration {
        let key_pair = jwt_crypto::make().unwrap();
        let sealed = Keyring::generate().unwrap().seal(Purpose::SigningKey, &key_pair.private).unwrap();
        let key =
            SigningKey { id: SigningKeyId(1), sealed, public: key_pair.public, created_at: PAST, retired_at: None };

        let claim = Claim { name: "sub".parse().unwrap(), value: "alice".parse().unwrap() };
        let settings = ClaimRuleSettings {
            provider: IdentityProviderId(1),
            claims: Claims::new(vec![claim]).unwrap(),
            group: GroupId(1),
            role: Role::Admin,
        };
        let rule =
            ClaimRule { id: ClaimRuleId(1), settings, admission: Revision(1), created_at: PAST, updated_at: PAST };

        let url = "https://gitlab.example".parse().unwrap();
        let gitlab = GitLabInstance { url, rules: ProjectRules::default(), admission: Revision(1), updated_at: PAST };
        let registry = Registry::new(RegistryId(1), GroupId(1), "all".to_owned(), Revision(1), PAST);

        Configuration {
            tokens: vec![token(FUTURE)],
            signing_keys: vec![key],
            claim_rules: vec![rule],
            gitlab: Some(gitlab),
            registries: vec![Registry { anonymous_pull: true, ..registry }],
            ..Configuration::default()
        }
    }

    fn is_revocation(before: Configuration, change: impl FnOnce(&mut Configuration)) -> bool {
        let mut after = before.clone();
        change(&mut after);

        let keyring = Keyring::generate().unwrap();
        has_revoked_access(&Snapshot::build(before, &keyring), &Snapshot::build(after, &keyring), NOW)
    }

    #[test]
    fn every_removal_of_access_is_a_revocation() {
        assert!(is_revocation(with_all_access(), |after| after.tokens.clear()));
        assert!(is_revocation(with_all_access(), |after| after.tokens[0].hash = TokenHash::of("rotated")));
        assert!(is_revocation(with_all_access(), |after| after.signing_keys[0].retired_at = Some(NOW)));
        assert!(is_revocation(with_all_access(), |after| after.claim_rules.clear()));
        assert!(is_revocation(with_all_access(), |after| after.claim_rules[0].settings.role = Role::Reader));
        assert!(is_revocation(with_all_access(), |after| after.claim_rules[0].admission = Revision(2)));
        assert!(is_revocation(with_all_access(), |after| after.gitlab = None));
        assert!(is_revocation(with_all_access(), |after| after.registries[0].anonymous_pull = false));
    }

    #[test]
    fn granting_access_or_saving_the_same_settings_is_not_a_revocation() {
        assert!(!is_revocation(Configuration::default(), |after| *after = with_all_access()));
        assert!(!is_revocation(with_all_access(), |after| after.claim_rules[0].updated_at = NOW));
    }

    #[test]
    fn deleting_an_expired_token_is_a_revocation_only_if_a_previous_secret_is_still_valid() {
        for (expires_at, expected) in [(PAST, false), (FUTURE, true)] {
            let previous = vec![PreviousSecret { hash: TokenHash::of("previous"), generation: 0, expires_at }];
            let rotation = Some(TokenRotation { generation: 1, at: PAST, previous });
            let before = Configuration { tokens: vec![Token { rotation, ..token(PAST) }], ..Configuration::default() };
            assert_eq!(is_revocation(before, |after| after.tokens.clear()), expected);
        }
    }

    #[test]
    fn backups_are_spaced_out_after_a_burst_until_there_is_a_quiet_period() {
        let mut now = Instant::now();
        let mut throttle = Throttle::new(Duration::from_mins(10), now);

        for _ in 0..2 {
            let mut minutes_waited = Vec::new();
            for _ in 0..8 {
                let delay = throttle.delay(now);
                minutes_waited.push(delay.as_secs() / 60);
                now += delay;
                throttle.record_backup(now);
            }
            assert_eq!(minutes_waited, [0, 0, 0, 0, 0, 0, 10, 10]);

            // A longer quiet period does not allow a longer burst.
            now += Duration::from_hours(24);
        }
    }
}
