//! The configuration in the form that pulls need: built once per change, read by every pull without a lock.

use std::collections::HashMap;
use std::sync::Arc;

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::identity_provider::{ClaimRule, GitLabInstance, IdentityProvider};
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::registry::{
    ClaimRuleId, Group, GroupId, Registry, RegistryId, TokenId, UpstreamId,
};
use roadstead_proto::configuration::rule::UpstreamPolicy;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Token, TokenHash};
use roadstead_proto::configuration::upstream::is_public_or_cloud;
use roadstead_proto::configuration::upstream::{Credentials, SourceId, Upstream, UpstreamSettings};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::image_reference::ImageReference;
use tracing::warn;

use super::signing_keys::SigningKeys;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_base::oci::registry_for_prefix::Prefixes;
use roadstead_base::oci::upstream_for_host::by_namespace;
use roadstead_base::secrets::encryption::{Keyring, Purpose};

/// The configuration at one revision.
#[derive(Debug, Default)]
pub struct Snapshot {
    pub revision: Revision,
    /// Uses a fast hasher, because each pull looks up its registry several times.
    pub registries: HashMap<RegistryId, Arc<RegistryView>, SeededHasher>,
    pub prefixes: Prefixes,
    /// Tokens issued by Roadstead.
    pub tokens: TokenIndex,
    /// Keys for the JWTs that Roadstead issues.
    pub signing: SigningKeys,
    pub groups: HashMap<GroupId, Group>,
    /// The identity providers whose ID tokens are accepted.
    pub identity_providers: Vec<IdentityProvider>,
    /// Rules that map the claims of an ID token to a principal.
    pub claim_rules: HashMap<ClaimRuleId, ClaimRule>,
    /// The GitLab instance whose job tokens are accepted.
    pub gitlab: Option<GitLabInstance>,
}

/// Tokens issued by Roadstead. The index by hash finds a token presented by a client. The index by ID finds the token
/// that a JWT was issued for.
#[derive(Debug, Default)]
pub struct TokenIndex {
    by_hash: HashMap<TokenHash, Arc<Token>>,
    by_id: HashMap<TokenId, Arc<Token>>,
}

impl FromIterator<Token> for TokenIndex {
    fn from_iter<I: IntoIterator<Item = Token>>(tokens: I) -> Self {
        let mut index = Self::default();
        for token in tokens {
            let token = Arc::new(token);
            index.by_hash.insert(token.hash, Arc::clone(&token));
            index.by_id.insert(token.id, token);
        }
        index
    }
}

impl TokenIndex {
    /// Finds the token that a client presented.
    pub fn presented(&self, hash: &TokenHash) -> Option<&Arc<Token>> {
        self.by_hash.get(hash)
    }

    pub fn of(&self, id: TokenId) -> Option<&Arc<Token>> {
        self.by_id.get(&id)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.by_id.values()
    }
}

/// A registry with its upstreams in lookup order.
#[derive(Debug)]
pub struct RegistryView {
    /// In an `Arc`, because a pull gets its own `RegistryView` when rules exclude some of the upstreams.
    pub registry: Arc<Registry>,
    /// The registry's name in logs. It is made unique across all tenants, so it can reveal which names other tenants
    /// use. It must therefore not appear in responses.
    pub label: Arc<Label>,
    /// The registry's upstreams, in the order in which they are asked.
    pub upstreams: Vec<Arc<UpstreamView>>,
    /// Whether this view is reduced to one upstream that the client named. Results of such pulls must not be cached for
    /// the whole registry.
    pub is_narrowed: bool,
    /// Whether any upstream of the registry has rules that allow or deny images, or claims some image names for itself
    /// alone.
    pub has_rules: bool,
    /// Clients can name a remote registry, such as `docker.io`. For each such name, this holds a view with only the
    /// upstream that serves it.
    pub namespaces: HashMap<Namespace, Arc<RegistryView>>,
    /// The view for image names without a host, such as `team/app`. It leaves out the upstreams that require their host
    /// in the name, as in `quay.io/team/app`. `None` if no upstream requires that.
    without_host: Option<Arc<RegistryView>>,
}

/// An upstream as one group (tenant) uses it, with its credentials decrypted. If several groups share an upstream, each
/// has its own `UpstreamView` of it.
#[derive(Debug, Clone)]
pub struct UpstreamView {
    pub upstream: Upstream,
    pub policy: Arc<UpstreamPolicy>,
    /// The upstream's name in logs and metrics. It is made unique across all tenants, so it can reveal which names
    /// other tenants use. It must therefore not appear in responses.
    pub label: Arc<Label>,
    /// The group that uses the upstream through this view. `None` if that is the group that owns the upstream.
    pub other_group: Option<GroupId>,
    /// Identifies the remote registry and the account that is used there.
    pub source: SourceId,
    pub sign_in: UpstreamCredentials,
}

/// The stored credentials of an upstream, decrypted. For a cloud registry, they are the keys with which passwords are
/// obtained.
#[derive(Debug, Clone)]
pub enum UpstreamCredentials {
    Anonymous,
    Password {
        username: String,
        password: Secret,
    },
    /// Credentials that cannot be decrypted, with the reason. No request is sent then, because an anonymous request
    /// could get other results than the configured account.
    Sealed(String),
}

impl UpstreamCredentials {
    /// Decrypts stored credentials.
    pub fn of(stored: Option<&Credentials>, keyring: &Keyring) -> Self {
        let Some(Credentials { username, password, .. }) = stored else { return Self::Anonymous };
        match keyring.open(Purpose::UpstreamPassword, password) {
            Ok(password) => Self::Password { username: username.clone(), password },
            Err(error) => Self::Sealed(error.to_string()),
        }
    }
}

impl RegistryView {
    /// Builds a registry from its upstreams in lookup order.
    pub fn new(registry: Registry, label: Arc<Label>, upstreams: Vec<Arc<UpstreamView>>) -> Self {
        let registry = Arc::new(registry);
        let upstreams_by_namespace = by_namespace(registry.group, upstreams.iter().map(|view| &view.upstream));
        let namespaces = upstreams_by_namespace
            .into_iter()
            .filter_map(|(namespace, upstream)| {
                let view = upstreams.iter().find(|view| view.upstream.id == upstream.id)?;
                Some((namespace, Arc::new(Self::narrowed(&registry, &label, view))))
            })
            .collect();
        let has_rules = upstreams.iter().any(|view| view.has_rules());
        let whole = Self { registry, label, upstreams, is_narrowed: false, has_rules, namespaces, without_host: None };
        let asked: Vec<_> =
            whole.upstreams.iter().filter(|view| !view.upstream.settings.needs_host()).cloned().collect();
        let without_host = (asked.len() < whole.upstreams.len()).then(|| Arc::new(whole.with_upstreams(asked)));
        Self { without_host, ..whole }
    }

    /// The view of this registry for an image name that has this `host` (such as `quay.io`) or no host. `None` if no
    /// upstream serves the host.
    pub fn for_host(self: &Arc<Self>, host: Option<&Namespace>) -> Option<&Arc<Self>> {
        host.map_or(Some(self.without_host.as_ref().unwrap_or(self)), |host| self.namespaces.get(host))
    }

    /// Splits a name such as `quay.io/team/app` into host and repository. As in Docker, the first segment is a host if
    /// it contains a dot.
    ///
    /// Returns `None` if the name has no host. A repository name may contain a dot too, as in `my.team/app`. So this
    /// also returns `None` if no upstream serves that host and an upstream's rules claim the whole name.
    pub fn split_host(&self, name: &RepositoryName) -> Option<(Namespace, RepositoryName)> {
        let (host, rest) = name.as_str().split_once('/').filter(|(host, _)| host.contains('.'))?;
        let (host, rest): (Namespace, RepositoryName) = (host.parse().ok()?, rest.parse().ok()?);
        if !self.namespaces.contains_key(&host) && self.upstreams.iter().any(|view| view.policy.owns(name)) {
            return None;
        }
        let official = if host.is_docker_hub() { rest.official() } else { None };
        Some((host, official.unwrap_or(rest)))
    }

    /// The registry reduced to one upstream, which the client named.
    pub fn narrowed(registry: &Arc<Registry>, label: &Arc<Label>, upstream: &Arc<UpstreamView>) -> Self {
        Self {
            registry: Arc::clone(registry),
            label: Arc::clone(label),
            upstreams: vec![Arc::clone(upstream)],
            is_narrowed: true,
            has_rules: upstream.has_rules(),
            namespaces: HashMap::new(),
            without_host: None,
        }
    }

    /// The registry reduced to the upstreams whose rules allow a pull.
    pub fn with_upstreams(&self, upstreams: Vec<Arc<UpstreamView>>) -> Self {
        let registry = Arc::clone(&self.registry);
        Self {
            registry,
            label: Arc::clone(&self.label),
            upstreams,
            namespaces: HashMap::new(),
            without_host: None,
            ..*self
        }
    }

    /// A client can name the registry host that it wants (`namespace`), which normally restricts the pull to that
    /// host's upstream. Returns the host if the restriction applies, and `None` otherwise.
    ///
    /// It does not apply to `docker.io` if a single upstream serves all names without a host and does not declare which
    /// registry it mirrors. That upstream is then assumed to mirror Docker Hub.
    pub fn limiting<'a>(&self, namespace: Option<&'a Namespace>) -> Option<&'a Namespace> {
        let is_implied = |namespace: &Namespace| {
            UpstreamSettings::implies_hub(self.upstreams.iter().map(|view| &view.upstream.settings))
                && namespace.is_docker_hub()
                && !self.namespaces.contains_key(namespace)
        };
        namespace.filter(|namespace| !is_implied(namespace))
    }

    /// The upstream with this ID, if it is one of this registry's upstreams.
    pub fn upstream(&self, id: UpstreamId) -> Option<&Arc<UpstreamView>> {
        self.upstreams.iter().find(|view| view.upstream.id == id)
    }
}

impl Snapshot {
    /// Builds the snapshot of a configuration and decrypts its credentials.
    pub fn build(configuration: Configuration, keyring: &Keyring) -> Self {
        let groups: HashMap<GroupId, Group> = configuration.groups.into_iter().map(|group| (group.id, group)).collect();
        let upstream_labels =
            labels(&groups, configuration.upstreams.iter().map(|one| (one.id.0, one.group, &*one.settings.name)));
        let registry_labels =
            labels(&groups, configuration.registries.iter().map(|one| (one.id.0, one.group, &*one.name)));
        let views: HashMap<UpstreamId, Arc<UpstreamView>> = configuration
            .upstreams
            .into_iter()
            .map(|upstream| {
                (
                    upstream.id,
                    Arc::new(UpstreamView::build(Arc::clone(&upstream_labels[&upstream.id.0]), upstream, keyring)),
                )
            })
            .collect();
        let mut registries: HashMap<RegistryId, (Registry, Vec<Arc<UpstreamView>>)> =
            configuration.registries.into_iter().map(|registry| (registry.id, (registry, Vec::new()))).collect();
        // A link attaches an upstream to a registry. Links are sorted by position within each registry, so the
        // upstreams end up in lookup order.
        for link in configuration.links {
            if let (Some((registry, linked)), Some(view)) =
                (registries.get_mut(&link.registry), views.get(&link.upstream))
            {
                let of_other_group = || {
                    let upstream = view.upstream.used_by(registry.group);
                    let policy = Arc::new(view.upstream.settings.shared_policy());
                    Arc::new(UpstreamView {
                        other_group: Some(registry.group),
                        upstream,
                        policy,
                        ..UpstreamView::clone(view)
                    })
                };
                linked.push(if registry.group == view.upstream.group { Arc::clone(view) } else { of_other_group() });
            }
        }
        Self {
            revision: configuration.revision,
            registries: registries
                .into_iter()
                .map(|(id, (registry, linked))| {
                    (id, Arc::new(RegistryView::new(registry, Arc::clone(&registry_labels[&id.0]), linked)))
                })
                .collect(),
            prefixes: Prefixes(
                configuration.prefixes.into_iter().map(|claim| (claim.prefix, claim.registry)).collect(),
            ),
            tokens: configuration.tokens.into_iter().collect(),
            signing: SigningKeys::build(configuration.signing_keys, keyring),
            groups,
            identity_providers: configuration.identity_providers,
            claim_rules: configuration.claim_rules.into_iter().map(|rule| (rule.id, rule)).collect(),
            gitlab: configuration.gitlab,
        }
    }
}

/// Builds the names under which registries or upstreams appear in logs and metrics, by ID. Each item of `objects` is an
/// ID, the owning group and a name.
fn labels<'a>(
    groups: &'a HashMap<GroupId, Group>,
    objects: impl Iterator<Item = (u64, GroupId, &'a str)>,
) -> HashMap<u64, Arc<Label>> {
    let path = |group| groups.get(&group).map_or("", |group| group.path.as_str());
    let objects: Vec<_> = objects.map(|(id, group, name)| (id, path(group), name)).collect();
    Label::of_all(&objects).into_iter().map(|(id, label)| (id, Arc::new(label))).collect()
}

impl Snapshot {
    /// Splits an image name into host and repository, as a pull from the registry `view` would.
    ///
    /// The name may begin with Roadstead's own address and a registry's path prefix, as in
    /// `cache.example.com/team/alpine`. Both are then removed. A host is taken to be Roadstead's own only if it is not
    /// a well-known registry and no upstream serves it.
    pub fn locate(&self, view: &RegistryView, image: ImageReference) -> ImageReference {
        let may_be_own = view.limiting(image.namespace.as_ref()).is_some_and(|host| {
            !is_public_or_cloud(host) && self.registries.values().all(|any| !any.namespaces.contains_key(host))
        });
        let image = image.with_prefix(|prefix| self.prefixes.get(prefix).filter(|_| may_be_own)).unwrap_or(image);
        let host = image.namespace.as_ref();
        let name = host.map_or(Ok(image.repository.clone()), |host| format!("{host}/{}", image.repository).parse());
        match name.map(|name| (view.split_host(&name), name)) {
            Ok((Some((host, repository)), _)) => ImageReference { namespace: Some(host), repository, ..image },
            Ok((None, repository)) if host.is_some_and(|host| host.as_str().contains('.')) => {
                ImageReference { namespace: None, repository, ..image }
            }
            _ => image,
        }
    }

    /// The path of a group, for logs and metrics.
    pub fn group_path(&self, id: GroupId) -> String {
        self.groups.get(&id).map_or_else(|| id.to_string(), |group| group.path.clone())
    }

    /// The upstreams of all registries. A shared one appears once for each registry.
    pub fn upstreams(&self) -> impl Iterator<Item = &Arc<UpstreamView>> {
        self.registries.values().flat_map(|registry| &registry.upstreams)
    }

    /// The upstream with this id, if any registry uses it.
    pub fn upstream(&self, id: UpstreamId) -> Option<Arc<UpstreamView>> {
        self.registries.values().find_map(|registry| registry.upstream(id).cloned())
    }
}

impl UpstreamView {
    /// Builds the view of an upstream for the group (tenant) that owns it.
    pub fn new(upstream: Upstream, label: Arc<Label>, sign_in: UpstreamCredentials) -> Self {
        let policy = Arc::new(upstream.settings.policy());
        Self { source: upstream.source(), sign_in, upstream, policy, label, other_group: None }
    }

    /// The group (tenant) whose limits and circuit breakers apply to pulls through this view. For a shared upstream
    /// this is the group that pulls, so that it cannot use up the limits of the owning group.
    pub fn pulling_group(&self) -> GroupId {
        self.other_group.unwrap_or(self.upstream.group)
    }

    fn has_rules(&self) -> bool {
        let settings = &self.upstream.settings;
        !settings.rules.as_slice().is_empty() || !settings.owns.patterns().is_empty()
    }

    fn build(label: Arc<Label>, upstream: Upstream, keyring: &Keyring) -> Self {
        let sign_in = UpstreamCredentials::of(upstream.settings.credentials.as_ref(), keyring);
        if let UpstreamCredentials::Sealed(error) = &sign_in {
            warn!(upstream = %label, %error, "the stored credentials of an upstream cannot be decrypted: nothing new is pulled from it");
        }
        Self::new(upstream, label, sign_in)
    }
}
