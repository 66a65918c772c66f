//! The configuration in the form that pulls need: built once per change, read by every pull without a lock.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::direct_entry::Ticket;
use roadstead_proto::configuration::identity_provider::{GitLabInstance, IdentityProvider, SignInRule};
use roadstead_proto::configuration::label::Label;
use roadstead_proto::configuration::prefix::Prefix;
use roadstead_proto::configuration::registry::{
    Group, GroupId, Registry, RegistryId, SignInRuleId, TokenId, UpstreamId,
};
use roadstead_proto::configuration::rule::UpstreamPolicy;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Token, TokenHash};
use roadstead_proto::configuration::upstream::{AutomaticHost, Credentials, RegistryBaseUrl, SourceId, Upstream};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::image::namespace::{GOOGLE_HUB_MIRROR, HUB, Namespace};
use roadstead_proto::policy::{ClientRules, GroupPolicy, Policies};
use roadstead_proto::time::Timestamp;
use tracing::warn;

use super::signing_keys::SigningKeys;
use super::upstream_index::UpstreamIndex;
use roadstead_base::memory::hasher::SeededHasher;
use roadstead_base::secrets::encryption::{Keyring, Purpose};

/// The configuration at one revision.
#[derive(Debug, Default)]
pub struct Snapshot {
    pub revision: Revision,
    /// Uses a fast hasher, because each pull looks up its registry several times.
    pub registries: HashMap<RegistryId, Arc<RegistryView>, SeededHasher>,
    /// The virtual registries by their current and former prefixes. An entry may refer to a deleted registry.
    pub prefixes: HashMap<Prefix, RegistryId, SeededHasher>,
    /// All upstreams as their owners see them, including those that no registry uses.
    pub owned_upstreams: HashMap<UpstreamId, Arc<UpstreamView>>,
    /// The upstreams that each group owns or uses, by the host of their full names there. Each list is sorted.
    pub upstreams_by_host: HashMap<GroupId, HashMap<Arc<str>, Vec<UpstreamId>>>,
    /// The registries that use an upstream at each address, with that upstream.
    pub users_by_address: HashMap<RegistryBaseUrl, Vec<(RegistryId, Arc<UpstreamView>)>>,
    /// Whether any registry uses an upstream that has an account.
    pub uses_accounts: bool,
    /// Tokens issued by Roadstead.
    pub tokens: TokenIndex,
    /// Keys for the JWTs that Roadstead issues.
    pub signing: SigningKeys,
    pub groups: HashMap<GroupId, Group>,
    pub policies: Policies,
    /// The identity providers whose ID tokens are accepted.
    pub identity_providers: Vec<IdentityProvider>,
    /// Rules that map the claims of an ID token to a principal.
    pub sign_in_rules: HashMap<SignInRuleId, SignInRule>,
    /// The GitLab instance whose job tokens are accepted.
    pub gitlab: Option<GitLabInstance>,
    /// See [`Configuration::last_recall`].
    pub last_recall: Revision,
    /// See [`Configuration::last_revocation`].
    pub last_revocation: Revision,
    /// The number of recalls that could not be extended to the platforms of their index.
    pub incomplete_recalls: u64,
}

/// Tokens issued by Roadstead. The index by hash finds a token presented by a client. The index by ID finds the token
/// that a JWT was issued for.
#[derive(Debug, Default)]
pub struct TokenIndex {
    by_hash: HashMap<TokenHash, Arc<Token>>,
    by_id: HashMap<TokenId, Arc<Token>>,
    /// The keys of `by_hash`, by their tickets.
    tickets: HashMap<Ticket, TokenHash>,
    /// Kept apart from `by_hash`, so that a wrong clock cannot make a revoked secret valid again.
    former: HashMap<TokenHash, Arc<Token>>,
}

impl FromIterator<Token> for TokenIndex {
    fn from_iter<I: IntoIterator<Item = Token>>(tokens: I) -> Self {
        let mut index = Self::default();
        for token in tokens {
            for secret in token.previous_secrets() {
                index.by_hash.insert(secret.hash, Arc::new(token.with_secret(secret)));
            }

            let token = Arc::new(token);
            index.by_hash.insert(token.hash, Arc::clone(&token));
            index.by_id.insert(token.id, token);
        }
        index.tickets = index.by_hash.keys().map(|hash| (Ticket::of(hash), *hash)).collect();
        index
    }
}

impl TokenIndex {
    /// Finds the token that a client presented. For a previous secret, the result has that secret's expiry time.
    pub fn presented(&self, hash: &TokenHash) -> Option<&Arc<Token>> {
        self.by_hash.get(hash)
    }

    /// Like [`Self::presented`], for the secret that a ticket was derived from.
    pub fn of_ticket(&self, ticket: Ticket) -> Option<&Arc<Token>> {
        self.presented(self.tickets.get(&ticket)?)
    }

    pub fn of(&self, id: TokenId) -> Option<&Arc<Token>> {
        self.by_id.get(&id)
    }

    /// Finds a token with the secret of this [generation](Token::generation). `None` if that secret was discarded.
    pub fn of_generation(&self, id: TokenId, generation: u64) -> Option<&Arc<Token>> {
        let token = self.of(id)?;
        if token.generation() == generation {
            return Some(token);
        }

        let secret = token.previous_secrets().iter().find(|secret| secret.generation == generation)?;
        self.presented(&secret.hash)
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<Token>> {
        self.by_id.values()
    }

    /// Finds the token that a recently revoked or replaced secret belonged to. Its expiry time is when the secret
    /// stopped working.
    pub fn former(&self, hash: &TokenHash) -> Option<&Arc<Token>> {
        self.former.get(hash)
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
    /// Whether this view is reduced to the upstreams of one host. Results of such pulls must not be cached for the
    /// whole registry.
    pub is_narrowed: bool,
    /// Whether any upstream of the registry has rules that allow or deny images, or claims some image names for itself
    /// alone.
    pub has_rules: bool,
    /// The rules, pins and decisions that apply in the registry's group.
    pub policy: GroupPolicy,
    /// For each host that clients can name, such as `docker.io`, a view with the upstreams that stand for it. The
    /// group's own upstreams come first. Empty in reduced views.
    pub hosts: HashMap<String, Arc<RegistryView>, SeededHasher>,
    /// The two results of [`RegistryView::search`]. `None` in reduced views.
    searches: Option<[Arc<RegistryView>; 2]>,
    /// For each name that people's upstreams have only with a port: the oldest of them, and its host. Empty in reduced
    /// views.
    first_ports: HashMap<String, (UpstreamId, Namespace)>,
    /// The hosts that the upstreams of people have. Any client can add an automatic upstream, so that must never change
    /// what the names of the others mean. Empty in reduced views.
    configured_hosts: HashMap<String, HostUse, SeededHasher>,
    index: Option<Box<UpstreamIndex>>,
}

/// How the upstreams that people have configured use a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HostUse {
    Whole,
    /// Only with a path, as in `harbor.example/proxy`.
    Paths,
}

/// An upstream as one group (tenant) uses it, with its credentials decrypted. If several groups share an upstream, each
/// has its own `UpstreamView` of it.
#[derive(Debug, Clone)]
pub struct UpstreamView {
    pub upstream: Upstream,
    /// The start of the full names of the upstream's images, such as `docker.io`.
    pub host: Arc<str>,
    pub policy: Arc<UpstreamPolicy>,
    /// The upstream's name in logs and metrics. It is made unique across all tenants, so it can reveal which names
    /// other tenants use. It must therefore not appear in responses.
    pub label: Arc<Label>,
    /// The group that uses the upstream through this view. `None` if that is the group that owns the upstream.
    pub other_group: Option<GroupId>,
    /// Identifies the remote registry and the account that is used there.
    pub source: SourceId,
    pub sign_in: UpstreamCredentials,
    /// The result of `UpstreamSettings::is_public`, which pulls need.
    pub is_public: bool,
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
    pub fn new(registry: Registry, label: Arc<Label>, upstreams: Vec<Arc<UpstreamView>>, policy: GroupPolicy) -> Self {
        let mut by_host = HashMap::<String, Vec<_>>::new();
        let mut ordered: Vec<_> = upstreams.iter().collect();
        ordered.sort_by_key(|view| (view.upstream.settings.is_automatic(), view.other_group.is_some()));
        for view in ordered {
            let naming = view.upstream.naming_for(registry.group);
            let spellings = naming.namespaces().flat_map(|host| [host.normalised(), host]);
            let aliases = spellings.flat_map(Namespace::aliases).map(|alias| alias.to_string());
            for host in aliases.chain([naming.host()]).collect::<BTreeSet<_>>() {
                by_host.entry(host).or_default().push(Arc::clone(view));
            }
        }

        let configured = by_host.iter().filter(|(_, views)| !views[0].upstream.settings.is_automatic());
        let configured: Vec<&String> = configured.map(|(address, _)| address).collect();

        let has_rules = upstreams.iter().any(|view| view.has_rules());
        let registry = Arc::new(registry);
        let whole = Self {
            registry,
            label,
            first_ports: first_ports(&by_host),
            configured_hosts: host_uses(&configured),
            index: UpstreamIndex::of(&upstreams),
            upstreams,
            is_narrowed: false,
            has_rules,
            policy,
            hosts: HashMap::default(),
            searches: None,
        };

        let indexed = |upstreams: Vec<_>, is_narrowed| {
            Arc::new(Self { index: UpstreamIndex::of(&upstreams), is_narrowed, ..whole.with_upstreams(upstreams) })
        };
        let hosts = by_host.into_iter().map(|(host, upstreams)| (host, indexed(upstreams, true))).collect();
        let search = |with_hub: bool| {
            let is_asked =
                |view: &&Arc<UpstreamView>| !view.upstream.settings.needs_host() && (with_hub || !view.is_hub());
            indexed(whole.upstreams.iter().filter(is_asked).cloned().collect(), false)
        };
        let searches = Some([search(true), search(false)]);
        Self { hosts, searches, ..whole }
    }

    /// The rules, pins and decisions for a client of the registry's group. `account` is called only if a rule names teams.
    pub fn rules_for(&self, account: impl FnOnce() -> String, now: Timestamp) -> ClientRules {
        self.policy.for_client(&self.registry.name, || account().into(), now)
    }

    /// The upstreams that are asked in order for a name without a host: all that are not `host_only`. Docker Hub is
    /// left out for a name of one word, because it has no such repositories.
    pub fn search(self: &Arc<Self>, repository: &RepositoryName) -> &Arc<Self> {
        match &self.searches {
            Some([_, without_hub]) if repository.has_one_segment() => without_hub,
            Some([with_hub, _]) => with_hub,
            None => self,
        }
    }

    /// The name `library/NAME` to suggest if `repository`, a name without a host, was not found. `None` unless the name
    /// is one word, and the suggestion would be sent to an upstream that may have Docker Hub's images.
    pub fn suggested_official_name(self: &Arc<Self>, repository: &RepositoryName) -> Option<RepositoryName> {
        let official = repository.official()?;
        let may_exist = self.search(&official).open_to(&official).any(|view| view.may_mirror_hub());
        may_exist.then_some(official)
    }

    /// The upstreams that stand for the host of the name `host/path`, and the repository that they are asked for.
    /// `None` if no upstream stands for it.
    pub fn for_host(&self, host: &str, path: &RepositoryName) -> Option<(&Arc<Self>, RepositoryName)> {
        if let Some(view) = self.hosts.get(host)
            && !(view.upstreams[0].upstream.settings.is_automatic() && self.configured_hosts.contains_key(host))
        {
            let is_hub = view.at_host(HUB).next().is_some();
            let official = if is_hub { path.official() } else { None };
            return Some((view, official.unwrap_or_else(|| path.clone())));
        }

        // An upstream's address may have a path, as in `harbor.example/proxy`. The longest one wins, so an automatic
        // upstream for the whole host comes last.
        let name = format!("{host}/{path}");
        name.rmatch_indices('/').find_map(|(slash, _)| {
            let view = self.hosts.get(&name[..slash])?;
            let repository = name[slash + 1..].parse().ok()?;
            Some((view, repository))
        })
    }

    /// Whether an upstream that a person has configured stands for this host.
    pub fn has_configured_host(&self, host: &str) -> bool {
        self.configured_hosts.get(host) == Some(&HostUse::Whole)
    }

    /// The registry reduced to the upstreams of one host.
    pub fn narrowed(&self, upstreams: Vec<Arc<UpstreamView>>) -> Arc<Self> {
        Arc::new(Self { is_narrowed: true, ..self.with_upstreams(upstreams) })
    }

    /// The registry reduced to the upstreams that may be asked for a name.
    /// Allocates nothing if these are all of them.
    pub fn reduced(self: &Arc<Self>, upstreams: Vec<Arc<UpstreamView>>) -> Arc<Self> {
        if upstreams.len() < self.upstreams.len() { Arc::new(self.with_upstreams(upstreams)) } else { Arc::clone(self) }
    }

    /// The registry with other upstreams, or with another order.
    pub fn with_upstreams(&self, upstreams: Vec<Arc<UpstreamView>>) -> Self {
        Self {
            registry: Arc::clone(&self.registry),
            label: Arc::clone(&self.label),
            is_narrowed: self.is_narrowed,
            has_rules: upstreams.iter().any(|view| view.has_rules()),
            upstreams,
            policy: self.policy.clone(),
            hosts: HashMap::default(),
            searches: None,
            first_ports: HashMap::new(),
            configured_hosts: HashMap::default(),
            index: None,
        }
    }

    /// The upstream with this ID, if it is one of this registry's upstreams.
    pub fn upstream(&self, id: UpstreamId) -> Option<&Arc<UpstreamView>> {
        match &self.index {
            Some(index) => Some(&self.upstreams[index.with_id(id)?]),
            None => self.upstreams.iter().find(|view| view.upstream.id == id),
        }
    }

    /// The upstreams whose full names begin with `host`, in order.
    pub fn at_host<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a Arc<UpstreamView>> {
        let positions = self.index.as_ref().map(|index| index.at_host(host).iter().copied());
        self.at(positions).filter(move |view| *view.host == *host)
    }

    /// The upstreams that own a name, in order.
    pub fn owners<'a>(&'a self, name: &'a RepositoryName) -> impl Iterator<Item = &'a Arc<UpstreamView>> {
        let positions = self.index.as_ref().map(|index| BTreeSet::from_iter(index.possible_owners(name.as_str())));
        self.at(positions).filter(move |view| view.policy.owns(name))
    }

    /// The upstreams that own a name or own none at all, in order.
    pub fn open_to<'a>(&'a self, name: &'a RepositoryName) -> impl Iterator<Item = &'a Arc<UpstreamView>> {
        let positions = self.index.as_ref().map(|index| {
            BTreeSet::from_iter(index.possible_owners(name.as_str()).chain(index.unrestricted().iter().copied()))
        });
        self.at(positions).filter(move |view| !view.policy.excludes(name))
    }

    /// At least these upstreams, in order: those that own no names, the first one at `host`, and the one with this ID.
    pub fn unrestricted_with(&self, host: &str, id: UpstreamId) -> impl Iterator<Item = &Arc<UpstreamView>> + use<'_> {
        let positions = self.index.as_ref().map(|index| {
            let others = index.at_host(host).first().copied().into_iter().chain(index.with_id(id));
            BTreeSet::from_iter(others.chain(index.unrestricted().iter().copied()))
        });
        self.at(positions)
    }

    /// The upstreams at these positions, or all of them.
    fn at<P: IntoIterator<Item = usize>>(&self, positions: Option<P>) -> impl Iterator<Item = &Arc<UpstreamView>> {
        let all = if positions.is_none() { self.upstreams.as_slice() } else { &[] };
        positions.into_iter().flatten().map(|position| &self.upstreams[position]).chain(all)
    }

    /// The host with a port that clients mean by `name/path`, if any. The name stays with the upstream that had it
    /// first, so an automatic upstream neither takes private names nor loses those that rules were written for. Only
    /// `owns` takes names from it.
    pub fn host_with_port(&self, name: &str, path: &RepositoryName) -> Option<&Namespace> {
        let (first, host) = self.first_ports.get(name)?;
        let has_older_automatic = self.hosts.get(name).is_some_and(|view| view.upstreams[0].upstream.id < *first);
        let is_owned =
            || self.for_host(host.as_str(), path).is_some_and(|(view, path)| view.owners(&path).next().is_some());
        (!has_older_automatic || is_owned()).then_some(host)
    }
}

fn host_uses(addresses: &[&String]) -> HashMap<String, HostUse, SeededHasher> {
    let mut uses = HashMap::<String, HostUse, SeededHasher>::default();
    for address in addresses {
        match address.split_once('/') {
            Some((host, _)) => _ = uses.entry(host.to_owned()).or_insert(HostUse::Paths),
            None => _ = uses.insert((*address).clone(), HostUse::Whole),
        }
    }
    uses
}

fn first_ports(by_host: &HashMap<String, Vec<Arc<UpstreamView>>>) -> HashMap<String, (UpstreamId, Namespace)> {
    let mut configured = Vec::new();
    for (address, views) in by_host {
        let oldest = views.iter().filter(|view| !view.upstream.settings.is_automatic()).map(|view| view.upstream.id);
        let host = address.split('/').next().and_then(|host| host.parse::<Namespace>().ok());
        configured.extend(oldest.min().zip(host));
    }
    configured.sort_by(|(id, host), (other_id, other)| (id, host.as_str()).cmp(&(other_id, other.as_str())));

    let mut ports = HashMap::new();
    for (id, host) in &configured {
        ports.entry(host.without_port().to_owned()).or_insert_with(|| (*id, host.clone()));
    }
    // A name that an upstream has without a port means itself.
    for (_, host) in &configured {
        ports.remove(host.as_str());
    }
    ports
}

impl Snapshot {
    /// Builds the snapshot of a configuration and decrypts its credentials.
    pub fn build(configuration: Configuration, keyring: &Keyring) -> Self {
        let policies = configuration.policies();
        let groups: HashMap<GroupId, Group> = configuration.groups.into_iter().map(|group| (group.id, group)).collect();
        // A pull must not rename the metrics of another upstream, so the configured ones are labelled among themselves.
        let upstream_names = |with_automatic: bool| {
            let listed =
                configuration.upstreams.iter().filter(move |one| with_automatic || !one.settings.is_automatic());
            listed.map(|upstream| (upstream.id.0, upstream.group, &*upstream.settings.name))
        };
        let mut upstream_labels = labels(&groups, upstream_names(true));
        upstream_labels.extend(labels(&groups, upstream_names(false)));
        let registry_labels = labels(
            &groups,
            configuration.registries.iter().map(|registry| (registry.id.0, registry.group, &*registry.name)),
        );

        let mut views: HashMap<UpstreamId, Arc<UpstreamView>> = HashMap::new();
        for upstream in configuration.upstreams {
            let id = upstream.id;
            let label = Arc::clone(&upstream_labels[&id.0]);
            views.insert(id, Arc::new(UpstreamView::build(label, upstream, keyring)));
        }

        let mut registries: HashMap<RegistryId, (Registry, Vec<Arc<UpstreamView>>)> =
            configuration.registries.into_iter().map(|registry| (registry.id, (registry, Vec::new()))).collect();
        // A link attaches an upstream to a registry. Links are sorted by position within each registry, so the
        // upstreams end up in lookup order.
        for link in configuration.links {
            if let Some((registry, linked)) = registries.get_mut(&link.registry)
                && let Some(view) = views.get(&link.upstream)
            {
                linked.push(view.for_group(registry.group));
            }
        }

        let incomplete_recalls =
            configuration.decisions.iter().filter(|decision| decision.is_incomplete).count() as u64;
        let mut registry_views: HashMap<RegistryId, Arc<RegistryView>, SeededHasher> = HashMap::default();
        for (id, (registry, linked)) in registries {
            let policy = policies.of(registry.group);
            let view = RegistryView::new(registry, Arc::clone(&registry_labels[&id.0]), linked, policy);
            registry_views.insert(id, Arc::new(view));
        }

        let mut users_by_address = HashMap::<_, Vec<_>>::new();
        for (id, registry) in &registry_views {
            for view in &registry.upstreams {
                users_by_address
                    .entry(view.upstream.settings.source_key().0)
                    .or_default()
                    .push((*id, Arc::clone(view)));
            }
        }
        let linked = || registry_views.values().flat_map(|registry| &registry.upstreams);
        let upstreams_by_host = by_host(linked().chain(views.values()));
        let uses_accounts = linked().any(|view| view.upstream.settings.has_account());

        let former = configuration.former_secrets.into_iter().map(|secret| (secret.hash, Arc::new(secret)));
        let tokens = TokenIndex { former: former.collect(), ..configuration.tokens.into_iter().collect() };

        Self {
            revision: configuration.revision,
            registries: registry_views,
            prefixes: configuration.prefixes.into_iter().map(|claim| (claim.prefix, claim.registry)).collect(),
            owned_upstreams: views,
            upstreams_by_host,
            users_by_address,
            uses_accounts,
            tokens,
            signing: SigningKeys::build(configuration.signing_keys, keyring),
            groups,
            policies,
            identity_providers: configuration.identity_providers,
            sign_in_rules: configuration.sign_in_rules.into_iter().map(|rule| (rule.id, rule)).collect(),
            gitlab: configuration.gitlab,
            last_recall: configuration.last_recall,
            last_revocation: configuration.last_revocation,
            incomplete_recalls,
        }
    }
}

fn by_host<'a>(
    views: impl Iterator<Item = &'a Arc<UpstreamView>>,
) -> HashMap<GroupId, HashMap<Arc<str>, Vec<UpstreamId>>> {
    let mut groups = HashMap::<_, HashMap<_, Vec<_>>>::new();
    for view in views {
        groups
            .entry(view.pulling_group())
            .or_default()
            .entry(Arc::clone(&view.host))
            .or_default()
            .push(view.upstream.id);
    }
    for ids in groups.values_mut().flat_map(HashMap::values_mut) {
        ids.sort_unstable();
        ids.dedup();
    }
    groups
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
    /// Whether the installation has a single group. Messages and pages then do not mention groups.
    pub fn has_one_group(&self) -> bool {
        self.groups.len() == 1
    }

    /// The path of a group, for logs and metrics.
    pub fn group_path(&self, id: GroupId) -> String {
        match self.groups.get(&id) {
            Some(group) => group.path.clone(),
            None => id.to_string(),
        }
    }

    /// The upstreams of all registries. A shared one appears once for each registry.
    pub fn upstreams(&self) -> impl Iterator<Item = &Arc<UpstreamView>> {
        self.registries.values().flat_map(|registry| &registry.upstreams)
    }

    /// The upstreams that a group owns or uses under this host, sorted.
    pub fn upstreams_at(&self, group: GroupId, host: &str) -> &[UpstreamId] {
        self.upstreams_by_host.get(&group).and_then(|hosts| hosts.get(host)).map_or(&[], Vec::as_slice)
    }

    /// The upstream with this ID as its owner sees it, whether or not a registry uses it.
    pub fn owned_upstream(&self, id: UpstreamId) -> Option<&Arc<UpstreamView>> {
        self.owned_upstreams.get(&id)
    }

    /// Whether any group that pulls with the address and account of `upstream` may deny `repository` to a client.
    pub fn any_group_may_deny(&self, upstream: &Upstream, repository: &RepositoryName) -> bool {
        let users = self.users_by_address.get(&upstream.settings.source_key().0);
        users.into_iter().flatten().any(|(id, view)| {
            let registry = &self.registries[id];
            view.upstream.settings.has_source_of(&upstream.settings)
                && registry.policy.may_deny(&view.full_name(repository))
        })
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
        let host = upstream.settings.host().into();
        let is_public = upstream.settings.is_public();
        Self { source: upstream.source(), sign_in, upstream, host, policy, label, other_group: None, is_public }
    }

    /// The automatic upstream that a registry of `group` would get for a host. It has no ID.
    pub fn provisional(group: GroupId, host: &AutomaticHost) -> Self {
        let upstream = Upstream::unsaved(group, host.settings(String::new()));
        let label = Label { name: host.name().to_string(), ..Label::default() };
        Self::new(upstream, Arc::new(label), UpstreamCredentials::Anonymous)
    }

    /// Whether the upstream stands for Docker Hub.
    pub fn is_hub(&self) -> bool {
        *self.host == *HUB
    }

    /// Whether the upstream stands for Docker Hub, or could be a mirror of it whose settings do not say so.
    fn may_mirror_hub(&self) -> bool {
        let settings = &self.upstream.settings;
        let is_other_registry = settings.stands_for.is_some()
            || !settings.owns.patterns().is_empty()
            || settings.namespaces().any(|host| host.is_public() && host.as_str() != GOOGLE_HUB_MIRROR);
        self.is_hub() || !is_other_registry
    }

    /// The full name of a repository at this upstream, such as `docker.io/library/python`.
    pub fn full_name(&self, repository: &RepositoryName) -> FullName {
        FullName::new(&self.host, repository)
    }

    /// The group (tenant) whose limits and health records apply to pulls through this view. For a shared upstream
    /// this is the group that pulls, so that it cannot use up the limits of the owning group.
    pub fn pulling_group(&self) -> GroupId {
        self.other_group.unwrap_or(self.upstream.group)
    }

    /// The view through which `group` uses the upstream. `self` is the view of the group that owns it.
    fn for_group(self: &Arc<Self>, group: GroupId) -> Arc<Self> {
        if group == self.upstream.group {
            return Arc::clone(self);
        }

        let upstream = self.upstream.used_by(group);
        let host = upstream.naming_for(group).host().into();
        let policy = Arc::new(self.upstream.settings.shared_policy());
        let is_public = upstream.settings.is_public();
        Arc::new(Self { other_group: Some(group), host, upstream, policy, is_public, ..Self::clone(self) })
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
