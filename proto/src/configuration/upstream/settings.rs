//! An upstream, its settings, and their defaults.

use std::sync::Arc;
use std::time::Duration;

use super::auth::{Auth, AuthMethod};
use super::credentials::{Credentials, Rotation, SourceId};
use super::url::UpstreamUrl;
use crate::configuration::counterpart::CounterpartExceptions;
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::configuration::rule::{OwnedImages, Rules, UpstreamPolicy};
use crate::epoch::{Epoch, Revision};
use crate::image::name::Tag;
use crate::image::namespace::Namespace;
use crate::limits;
use crate::time::Timestamp;

/// Default time after its validity for which a tag is served while its upstream fails.
const STALE_IF_ERROR_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);

/// What happens to a cached tag when its upstream answers 404.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnNotFound {
    /// The cached copy is served for 24 h, with an event, so that a deleted image does not break a whole fleet at once.
    #[default]
    Stale,
    /// The cached copy is no longer served.
    Gone,
}

/// How an upstream lookup proceeds when this upstream fails.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum OnError {
    /// The pull fails, because an upstream with a lower priority could serve another image of the same name.
    #[default]
    Stop,
    /// The lookup continues with the next upstream.
    Next,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Upstream {
    pub id: UpstreamId,
    /// The group it belongs to.
    pub group: GroupId,
    /// Its configurable settings.
    pub settings: UpstreamSettings,
    /// Raised by a purge and by a change of URL or user name. Everything recorded under an earlier epoch is invalidated.
    pub epoch: Epoch,
    /// When it was created.
    pub created_at: Timestamp,
    /// When its settings last changed.
    pub updated_at: Timestamp,
}

impl Upstream {
    /// The registry and credentials that it is fetched with.
    pub fn source(&self) -> SourceId {
        self.settings.source()
    }

    /// The upstream as the registries of a group use it. Other groups get only approved settings.
    #[must_use]
    pub fn used_by(&self, group: GroupId) -> Self {
        let mut upstream = self.clone();
        upstream.settings.stands_for.take_if(|_| group != self.group && !self.settings.approved.stands_for);
        upstream.settings.hardened = self.is_hardened_for(group);
        upstream
    }

    /// Whether its images count as hardened in the reports of a group.
    pub fn is_hardened_for(&self, group: GroupId) -> bool {
        self.settings.hardened && (group == self.group || self.settings.approved.hardened)
    }
}

/// The settings that an admin has made for the upstream's address. They draw requests for the images of other upstreams, so they
/// apply in other groups only then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ApprovedSettings {
    pub stands_for: bool,
    pub hardened: bool,
}

/// The configurable settings of an upstream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UpstreamSettings {
    pub url: UpstreamUrl,
    /// Its display name.
    pub name: String,
    /// Free text.
    pub description: Option<String>,
    /// The stored user name and password.
    pub credentials: Option<Credentials>,
    pub auth: Auth,
    /// A host outside its domain that gets the credentials if the registry names it as its token endpoint.
    pub token_host: Option<Namespace>,
    /// How long a tag is fresh; zero means forever.
    pub validity: Duration,
    /// How long after its validity a tag is served while the upstream fails.
    pub stale_if_error: Duration,
    /// What happens to a cached tag when the upstream answers 404.
    pub on_not_found: OnNotFound,
    /// How an upstream lookup proceeds when the upstream fails.
    pub on_error: OnError,
    /// Which images may be pulled through it.
    pub rules: Rules,
    /// Images for which only this upstream is asked. If there are any, it is asked for no others.
    pub owns: OwnedImages,
    /// Certificate authorities (PEM) that are trusted for this upstream, besides those of the gateway.
    pub ca: Option<Arc<str>>,
    /// The registry that it is a mirror of.
    pub stands_for: Option<Namespace>,
    /// Whether it is asked only by pulls that name its host.
    pub host_only: bool,
    pub approved: ApprovedSettings,
    /// Whether its images count as hardened in reports. Pulls do not depend on it.
    pub hardened: bool,
    /// Which of its images replace others, where names and tags do not show it.
    pub counterparts: CounterpartExceptions,
}

impl UpstreamSettings {
    /// The validity of a tag, and how long after it a copy is served while the upstream fails. Signatures are added and withdrawn at
    /// any time, and are needed for as long as their image is served by digest.
    pub fn lifetime(&self, tag: &Tag) -> (Duration, Duration) {
        match tag.subject() {
            Some(_) => (limits::LIST_VALIDITY, Duration::MAX),
            None => (self.validity, self.stale_if_error),
        }
    }

    /// The registries whose images it has: the one that it stands for, its name if that is a host, and its address.
    pub fn namespaces(&self) -> impl Iterator<Item = Namespace> {
        [self.stands_for.clone(), Namespace::host(&self.name).ok(), self.url.namespace()].into_iter().flatten()
    }

    /// Whether it has the images of this registry.
    pub fn serves(&self, namespace: &Namespace) -> bool {
        self.namespaces().any(|own| own.is_same_registry(namespace))
    }

    /// Whether it is Docker Hub or a mirror of it.
    pub fn is_docker_hub(&self) -> bool {
        self.namespaces().any(|own| own.is_docker_hub())
    }

    /// Whether a registry with these upstreams serves Docker Hub to clients that use its prefix, without saying so: it has a
    /// single upstream, which stands for no other registry.
    pub fn implies_hub<'a>(upstreams: impl Iterator<Item = &'a Self>) -> bool {
        let mut upstreams = upstreams.filter(|upstream| !upstream.needs_host());
        upstreams.next().is_some_and(|only| only.stands_for.is_none()) && upstreams.next().is_none()
    }

    /// Whether no name without its host reaches it. Those that it owns do, so that no other upstream gets them.
    pub fn needs_host(&self) -> bool {
        self.host_only && self.owns.patterns().is_empty()
    }

    /// Whether it signs in at all.
    pub fn has_account(&self) -> bool {
        self.credentials.is_some() || self.auth.method != AuthMethod::Password
    }

    /// Whether it signs in with the identity of a gateway's machine, or with a file on it.
    pub fn uses_machine(&self) -> bool {
        self.auth.method == AuthMethod::File || self.auth.method.is_cloud() && self.credentials.is_none()
    }

    /// Its rules and owned names, ready to be evaluated. Pulls use the one in the configuration snapshot.
    pub fn policy(&self) -> UpstreamPolicy {
        UpstreamPolicy::new(&self.rules, &self.owns, &self.namespaces().collect::<Vec<_>>())
    }

    /// The same in the registries of other groups. There, neither the name nor a `stands_for` without approval changes what an owned name
    /// means: with the name `tools.example`, the pattern `tools.example/**` would own every image.
    pub fn shared_policy(&self) -> UpstreamPolicy {
        let stands_for = self.stands_for.clone().filter(|_| self.approved.stands_for);
        self.policy().with_owned_names_at(&stands_for.into_iter().chain(self.url.namespace()).collect::<Vec<_>>())
    }

    /// The registry and credentials that the upstream is fetched with.
    pub fn source(&self) -> SourceId {
        let credential = self.credentials.as_ref().map(|credentials| credentials.id).unwrap_or_default();
        SourceId { base: self.url.base(), credential: self.auth.identity(credential) }
    }

    /// The source of downloaded bytes: upstreams share running downloads only if this is equal. Unlike [`Self::source`], it
    /// contains the repository prefix, because another tenant of the registry may control what is below another prefix.
    pub fn content_source(&self) -> SourceId {
        SourceId { base: self.url.covered(), ..self.source() }
    }

    /// When the password replaced another one of the same user, if it did.
    pub fn rotation(&self) -> Option<Rotation> {
        self.credentials.as_ref()?.rotation
    }

    /// Whether something that the upstream delivered at this revision came with an earlier password.
    pub fn was_rotated_after(&self, revision: Revision) -> bool {
        self.rotation().is_some_and(|rotation| rotation.revision > revision)
    }

    /// Notes in the credentials whether they are those of `before` with another password.
    pub fn note_rotation(&mut self, before: &Self, now: Rotation) {
        if let (Some(new), Some(old)) = (&mut self.credentials, &before.credentials) {
            let clamped = |rotation: Rotation| Rotation { at: rotation.at.min(now.at), ..rotation };
            let rotation = if new.is_same_pair(old) { old.rotation.map(clamped) } else { Some(now) };
            // At AWS, the user name is the ID of a key, which changes with the key.
            let is_same_user = new.username == old.username || self.auth.method == AuthMethod::Aws;
            new.rotation = rotation.filter(|_| is_same_user && self.auth == before.auth && self.url == before.url);
        }
    }

    /// Whether both use the same account, or both are anonymous.
    pub fn is_same_account(&self, other: &Self) -> bool {
        match (&self.credentials, &other.credentials) {
            _ if self.auth != other.auth => false,
            (Some(one), Some(other)) => one.is_same_pair(other),
            (None, None) => true,
            _ => false,
        }
    }

    /// Whether both have the same address and account, so that one of them is redundant.
    pub fn is_duplicate_of(&self, other: &Self) -> bool {
        self.url.is_same_address(&other.url) && self.is_same_account(other)
    }

    /// An anonymous upstream with default settings.
    pub fn new(name: impl Into<String>, url: UpstreamUrl) -> Self {
        Self {
            url,
            name: name.into(),
            description: None,
            credentials: None,
            auth: Auth::default(),
            host_only: false,
            token_host: None,
            validity: limits::TAG_VALIDITY_DEFAULT,
            stale_if_error: STALE_IF_ERROR_DEFAULT,
            on_not_found: OnNotFound::default(),
            on_error: OnError::default(),
            rules: Rules::default(),
            owns: OwnedImages::default(),
            ca: None,
            stands_for: None,
            approved: ApprovedSettings::default(),
            hardened: false,
            counterparts: CounterpartExceptions::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::configuration::secret::SealedSecret;
    use crate::configuration::upstream::credentials::CredentialId;

    #[test]
    fn an_upstream_is_not_asked_outside_the_names_that_it_owns() {
        let owns = OwnedImages::parse(&["a.example/team/**"]).unwrap();
        let owner = UpstreamSettings { owns, ..UpstreamSettings::new("a", "https://a.example".parse().unwrap()) };
        let allows = |name: &str| owner.policy().allows(&name.parse().unwrap(), None);
        assert_eq!((allows("team/app"), allows("secret/app")), (true, false));
    }

    #[test]
    fn duplicates_have_the_same_address_and_account() {
        let settings = |url: &str, id: Option<u8>| UpstreamSettings {
            credentials: id.map(|id| Credentials {
                username: "u".to_owned(),
                password: SealedSecret { key_id: [id; 8], nonce: [id; 12], ciphertext: vec![id] },
                id: CredentialId([id; 16]),
                former_ids: vec![],
                rotation: None,
            }),
            ..UpstreamSettings::new("name", url.parse().unwrap())
        };
        let one = settings("https://docker.io", Some(1));
        assert!(one.is_duplicate_of(&settings("https://registry-1.docker.io:443/", Some(1))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io", Some(2))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io", None)));
        assert!(!one.is_duplicate_of(&settings("http://docker.io", Some(1))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io/v2/library", Some(1))));
        assert!(!one.is_duplicate_of(&settings("https://docker.io/base", Some(1))));
    }
}
