//! Defines `Permit`, the proof that a client may pull one repository. Also derives the permits for other images that
//! may be served under the requested name: replacements by a rule, and Docker Hub's official images.

use std::sync::Arc;

use roadstead_base::limits::concurrency::{ClientKey, RequestSlots, Requester};
use roadstead_base::telemetry::steps;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, ImageRules, Notice, RegistryRule};
use roadstead_proto::epoch::Revision;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;
use roadstead_proto::records::story::Step;

use super::denial::Denial;
use super::upstreams_that_own_or_allow;

/// Permission to pull one repository of one virtual registry.
#[derive(Debug, Clone)]
pub struct Permit {
    registry: Arc<RegistryView>,
    repository: RepositoryName,
    namespace: Option<Namespace>,
    client: ClientKey,
    /// The concurrency slots (like semaphore permits) of the client's request. They are not released while this value
    /// exists.
    held: Option<RequestSlots>,
    /// The rule that excludes one or all of the upstreams from this pull, if there is such a rule.
    denial: Option<Arc<Denial>>,
    other_owner: Option<Arc<UpstreamView>>,
    /// The registry with all of its upstreams, including those excluded from this pull. It is needed to authorise a
    /// different image that may be served instead, such as `library/alpine` for `alpine`, or a rule's replacement.
    /// `None` if no such image is possible.
    whole: Option<Arc<RegistryView>>,
    may_be_official: bool,
    rules: ImageRules,
    replaced: Option<Arc<Replaced>>,
    /// The revision of the configuration under which this pull was authorised.
    revision: Revision,
}

/// Describes the rule that replaced the requested image with another one.
#[derive(Debug)]
pub struct Replaced {
    /// The repository that the rule has matched.
    pub repository: RepositoryName,
    /// The tag of the replacement. `None` for a request by digest.
    tag: Option<Tag>,
    notice: Notice,
    rule: usize,
}

impl Permit {
    /// Authorises a pull of `repository` from those upstreams whose rules allow it. `None` if no upstream serves the
    /// remote registry `namespace`.
    pub(super) fn new(
        whole: &Arc<RegistryView>,
        namespace: Option<&Namespace>,
        repository: RepositoryName,
        tag: Option<&Tag>,
        rules: ImageRules,
        revision: Revision,
    ) -> Option<Self> {
        let registry = whole.for_host(namespace)?;
        let other_owner = upstreams_that_own_or_allow::other_owner(registry, &repository).cloned();
        let substitute = namespace
            .and_then(|namespace| upstreams_that_own_or_allow::substitute(whole, namespace, registry, &repository));
        let (registry, denial) =
            upstreams_that_own_or_allow::apply(substitute.as_ref().unwrap_or(registry), &repository, tag);
        let may_be_official = whole.registry.official_images && namespace.is_none() && repository.has_one_segment();
        Some(Self {
            registry,
            repository,
            namespace: namespace.cloned(),
            client: ClientKey::Background,
            held: None,
            denial: denial.map(Arc::new),
            other_owner,
            whole: (may_be_official || rules.replacing().next().is_some()).then(|| Arc::clone(whole)),
            may_be_official,
            rules,
            replaced: None,
            revision,
        })
    }

    /// Applies the virtual registry's rules to this pull, after the rules of the individual upstreams. If a rule denies
    /// the image, the returned permit has no upstream to pull from.
    #[must_use]
    pub(super) fn by_registry_rules(self, whole: &Arc<RegistryView>, tag: Option<&Tag>) -> Self {
        let Some(rule) = self.rules.verdict(tag) else { return self };
        if rule.rule.effect == Effect::Replace
            && let Some(replacement) = self.replacement(whole, rule, &self.repository, tag)
        {
            return replacement;
        }
        let upstreams = &self.registry.upstreams;
        let is_official = self.repository.as_str().starts_with("library/");
        let hub = upstreams.iter().find(|view| is_official && view.upstream.settings.is_docker_hub());
        let source = hub.or(upstreams.last()).map(|view| view.upstream.id).or_else(|| self.denial.as_ref()?.source());
        let denial = Some(Arc::new(Denial::of_registry(rule, source)));
        // A one-word name such as `alpine` normally falls back to Docker Hub's `library/alpine`. That fallback is
        // turned off here, because it would bypass the denial.
        Self { registry: Arc::new(self.registry.with_upstreams(Vec::new())), denial, may_be_official: false, ..self }
    }

    /// `rule` replaces `repository` with another image, and this authorises the pull of that image. A replacement with
    /// a one-word name, such as `alpine`, does not fall back to `library/alpine`, because that could be the very image
    /// that the rule replaces.
    fn replacement(
        &self,
        whole: &Arc<RegistryView>,
        rule: &RegistryRule,
        repository: &RepositoryName,
        requested: Option<&Tag>,
    ) -> Option<Self> {
        let name = rule.replacement(repository)?;
        let (host, target) = whole.split_host(&name).map_or((None, name), |(host, target)| (Some(host), target));
        // If the rule names no host for the replacement image, the host from the client's request is used. At any other
        // host, that name could belong to a different publisher. The exception is Docker Hub: clients send `docker.io`
        // by default, so it does not show that the user chose that host.
        let host = host.or_else(|| self.namespace.clone().filter(|host| !host.is_docker_hub()));
        let tag = requested.map(|tag| rule.replacement_tag().unwrap_or(tag));
        let rules = self.rules.of_replacement(&target);
        let permit = Self::new(whole, whole.limiting(host.as_ref()), target, tag, rules, self.revision)?;
        let mut permit = permit.by_registry_rules(whole, tag).for_client(self.client.clone(), self.held.clone());
        if let Some(denial) = permit.denial.as_mut().filter(|_| permit.registry.upstreams.is_empty()) {
            Arc::make_mut(denial).replacement = Some(tagged(&permit.repository, tag));
        }
        let notice = self.rules.warning(requested).map_or(&rule.notice, |(_, notice)| notice).clone();
        let replaced = Replaced { repository: repository.clone(), tag: tag.cloned(), notice, rule: rule.number };
        Some(Self { whole: None, may_be_official: false, replaced: Some(Arc::new(replaced)), ..permit })
    }

    /// Returns a permit for each repository that a `replace` rule may serve instead of the requested one. Requests by
    /// digest need these permits, because a client requests the replacement's manifests, layers and signatures under
    /// the original repository name.
    pub fn replacements(&self) -> Vec<Self> {
        let mut permits: Vec<Self> = Vec::new();
        let Some(whole) = self.whole.as_ref().filter(|whole| !whole.registry.rules.is_empty()) else { return permits };
        let official = self.repository.official().filter(|_| self.may_be_official);
        let rules = official.iter().fold(self.rules.clone(), ImageRules::with_name);
        for (rule, name) in rules
            .replacing()
            .flat_map(|rule| [&self.repository].into_iter().chain(&official).map(move |name| (rule, name)))
        {
            let Some(new) = self.replacement(whole, rule, name, None) else { continue };
            let includes = |known: &Self| {
                known.repository == new.repository
                    && new.registry.upstreams.iter().all(|view| known.allows(view.upstream.id))
            };
            if !new.registry.upstreams.is_empty() && !includes(self) && !permits.iter().any(includes) {
                permits.push(new);
            }
        }
        permits
    }

    /// Describes the replacement, if a rule serves another image in place of the requested one.
    pub fn replaced(&self) -> Option<&Replaced> {
        self.replaced.as_deref()
    }

    /// The tag to serve instead of `requested`, if a rule replaces the image with one that has a different tag.
    pub fn other_reference(&self, requested: &Reference) -> Option<Reference> {
        let tag = self.replaced.as_ref()?.tag.as_ref();
        tag.filter(|tag| requested.tag().is_some_and(|requested| requested != *tag)).cloned().map(Reference::Tag)
    }

    /// The rules of the registry for this client and repository, at the time of the request.
    pub fn rules(&self) -> &ImageRules {
        &self.rules
    }

    /// Returns a copy of this pull authorisation in which `rule` of the registry is ignored.
    #[must_use]
    pub fn without(&self, rule: &RegistryRule) -> Self {
        Self { rules: self.rules.without(rule), ..self.clone() }
    }

    /// Returns the message for the user that is sent with a manifest. The first of these is used: the message of a
    /// warning rule, the message that the image was replaced, or `chosen`. `chosen` is the message of the rule that
    /// selected a digest for the tag, if any.
    pub fn notice<'a>(&'a self, reference: &Reference, chosen: Option<&'a Notice>) -> Option<&'a Notice> {
        let warning = self.rules.warning(reference.tag()).map(|(_, notice)| notice);
        let replaced = self.replaced.as_ref().filter(|replaced| replaced.tag.is_some());
        warning.or(replaced.map(|replaced| &replaced.notice)).or(chosen)
    }

    /// The registry, with the allowed upstreams in lookup order.
    pub fn registry(&self) -> &RegistryView {
        &self.registry
    }

    pub fn group(&self) -> GroupId {
        self.registry.registry.group
    }

    /// The remote registry that the client named, if any: for example `quay.io` in `?ns=quay.io`.
    pub fn namespace(&self) -> Option<&Namespace> {
        self.namespace.as_ref()
    }

    /// Returns a copy of this pull authorisation that allows only `upstream`.
    #[must_use]
    pub fn at(&self, upstream: &Arc<UpstreamView>) -> Self {
        let registry = Arc::new(RegistryView::narrowed(&self.registry.registry, &self.registry.label, upstream));
        let repository = self.repository.clone();
        Self {
            registry,
            repository,
            namespace: self.namespace.clone(),
            denial: None,
            whole: None,
            may_be_official: false,
            ..self.clone()
        }
    }

    /// Whether the name is a single word, such as `alpine`, that may fall back to `library/alpine` at Docker Hub.
    pub fn may_be_official(&self) -> bool {
        self.may_be_official
    }

    /// Authorises the fallback from a one-word name such as `alpine` to `library/alpine` at Docker Hub. The fallback is
    /// used if no upstream has the exact name. If a rule denies `library/alpine`, the result allows no upstream.
    pub fn official(&self, tag: Option<&Tag>) -> Option<Self> {
        let whole = self.whole.as_ref().filter(|_| self.may_be_official)?;
        let repository = self.repository.official()?;
        let namespace = whole.limiting(Some(&Namespace::docker_hub())).cloned();
        let (registry, denial) =
            upstreams_that_own_or_allow::official(whole, namespace.as_ref(), [&self.repository, &repository], tag)?;
        let denial = denial.map(Arc::new);
        let rules = self.rules.clone().with_name(&repository);
        let permit = Self { registry, repository, namespace, denial, rules, ..self.clone() };
        Some(Self { other_owner: None, whole: None, may_be_official: false, ..permit }.by_registry_rules(whole, tag))
    }

    /// Attributes the work for this pull to a client, so that queues can serve clients fairly. Without this call, it
    /// counts as background work. `held` are the concurrency slots (like semaphore permits) that the client's request
    /// holds.
    #[must_use]
    pub fn for_client(self, client: ClientKey, held: Option<RequestSlots>) -> Self {
        Self { client, held, ..self }
    }

    pub fn requester(&self) -> Requester {
        let registry = Some(self.registry_id());
        Requester { group: self.group(), client: self.client.clone(), registry, slots: self.held.clone() }
    }

    /// The rule that excluded an upstream. If no other upstream has the image, this is the reason to report.
    pub fn denial(&self) -> Option<&Arc<Denial>> {
        self.denial.as_ref()
    }

    /// Returns an upstream that is skipped for this pull because it is configured to serve only other repositories.
    pub fn other_owner(&self) -> Option<&UpstreamView> {
        self.other_owner.as_deref()
    }

    pub fn repository(&self) -> &RepositoryName {
        &self.repository
    }

    pub fn registry_id(&self) -> RegistryId {
        self.registry.registry.id
    }

    /// Whether the configuration is unchanged since this pull was authorised.
    pub fn is_current(&self, snapshot: &Snapshot) -> bool {
        self.revision == snapshot.revision
    }

    /// Describes the authorisation in sentences for the trace of the pull, such as which upstreams may be asked.
    pub fn steps(&self) -> Vec<Step> {
        let allowed = steps::allowed(self.registry.upstreams.iter().map(|view| view.upstream.settings.name.as_str()));
        let replaced = self.replaced.as_deref().map(|Replaced { repository, tag, rule, .. }| {
            let host = self.namespace.as_ref().map(|host| format!("{}/", host.as_str())).unwrap_or_default();
            steps::replaced(repository.as_str(), &(host + &tagged(&self.repository, tag.as_ref())), *rule)
        });
        replaced.into_iter().chain([allowed]).chain(self.denial().map(steps::excluded)).collect()
    }

    /// Whether an upstream may be used.
    pub fn allows(&self, upstream: UpstreamId) -> bool {
        self.registry.upstreams.iter().any(|view| view.upstream.id == upstream)
    }
}

fn tagged(repository: &RepositoryName, tag: Option<&Tag>) -> String {
    tag.map_or_else(|| repository.to_string(), |tag| format!("{repository}:{tag}"))
}
