//! Finds the images in use that a change of rules or teams replaces with an image that cannot be served.
//!
//! Only certain failures count: the registry has no upstream for the replacement or denies it, or its upstreams respond
//! with 404. An upstream that fails or is slow must not block a change. One that the first pull may create does not count
//! as an upstream, because it has no account, and catalogues of hardened images often need one.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use futures::{StreamExt as _, stream};
use roadstead_access::authentication::Principal;
use roadstead_access::authorization::{self, Candidate, ImageRequest, NoCandidate};
use roadstead_api::hazard::{Hazard, HazardKind};
use roadstead_base::config::AnonymousPull;
use roadstead_base::limits::concurrency::Requester;
use roadstead_metadata::snapshot::{RegistryView, Snapshot, UpstreamView};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, RegistryId, UpstreamId};
use roadstead_proto::configuration::rule::{Effect, Rule};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::limits;
use roadstead_proto::policy::{ClientRules, GroupPolicy};
use roadstead_proto::text::counted;
use roadstead_proto::time::Timestamp;
use roadstead_upstream::error::{MissKind, UpstreamAnswer};
use roadstead_upstream::protocol::deadline::Deadline;
use roadstead_upstream::requests::manifest_requests;

use super::policy_changes::{AffectedGroups, PolicyChange};
use super::usage::{Clients, Usage};
use crate::adoption::work_limit::WorkLimit;
use crate::rules::lint::may_create_upstream;
use crate::services::CommonServices;

/// The most requests that one examination sends to upstreams. A mistake in a wildcard rule shows in the first few.
const LOOKUPS_MAX: usize = 100;
const LOOKUPS_AT_ONCE: usize = 8;

/// A pull that another `replace` rule than before would decide.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplacedPull {
    name: FullName,
    tag: Tag,
    /// The full name of the replacement.
    target: String,
    group: GroupId,
    registry: RegistryId,
    account: String,
}

/// What the gateway would do with a [`ReplacedPull`].
enum Route {
    /// It refuses the pull, for this reason.
    Refused(String),
    /// It refuses the pull for this reason, unless the replacement's host serves it to an automatic upstream.
    NewHost(String),
    Asks(Candidate),
}

/// The hazard sums up all groups of `changes`.
pub(super) async fn hazard(
    common: &CommonServices,
    after: &Configuration,
    changes: &[(PolicyChange<'_>, Arc<Usage>)],
    lookups: &mut Lookups,
) -> Option<Hazard> {
    let mut pulls = BTreeSet::new();
    let mut work = WorkLimit::default();
    for (change, usage) in changes {
        pulls.append(&mut replaced_pulls(common, after, change, usage, &mut work).await);
    }
    if pulls.is_empty() {
        return None;
    }

    // The gateway's own snapshot lacks the new rules, and in a preview also the upstreams of earlier steps.
    let snapshot = Snapshot::build(after.clone(), &common.keyring);
    let mut work = WorkLimit::default();
    let mut failures = Vec::new();
    let mut at_new_hosts = Vec::new();
    let mut asked = Vec::new();
    for pull in &pulls {
        match work.run(|| route(&snapshot, pull, common.clock.now())).await.flatten() {
            Some(Route::Refused(reason)) => failures.push((pull, reason)),
            Some(Route::NewHost(reason)) => at_new_hosts.push((pull, reason)),
            Some(Route::Asks(candidate)) => asked.push((pull, candidate)),
            None => {}
        }
    }

    lookups.ask(common, asked.iter().map(|(_, candidate)| candidate).collect()).await;
    for (pull, candidate) in &asked {
        if lookups.is_missing(candidate) {
            failures.push((pull, format!("The replacement {} does not exist", candidate.tagged_name())));
        }
    }

    let subject = if failures.is_empty() { "Unless that image is public, pulls" } else { "Pulls" };
    failures.append(&mut at_new_hosts);

    let (ReplacedPull { name, tag, .. }, reason) = failures.first()?;
    let images: BTreeSet<_> = failures.iter().map(|(pull, _)| (&pull.name, &pull.tag)).collect();
    let images = counted(images.len() as u64, "image");

    let failing: BTreeSet<_> = failures.iter().map(|(pull, _)| pull.group).collect();
    let mut groups = AffectedGroups::default();
    for (change, _) in changes.iter().filter(|(change, _)| failing.contains(&change.group.id)) {
        groups.add(change);
    }

    let message = format!("{reason}. {subject} of {images} in use would fail, such as {name}:{tag}.{groups}");
    Some(Hazard { kind: HazardKind::PullsRefused, message })
}

async fn replaced_pulls(
    common: &CommonServices,
    after: &Configuration,
    change: &PolicyChange<'_>,
    usage: &Usage,
    work: &mut WorkLimit,
) -> BTreeSet<ReplacedPull> {
    let [old, new] = &change.policies;
    let mut pulls = BTreeSet::new();
    if usage.images.is_empty() || new.rules().all(|entry| entry.rule.effect != Effect::Replace) {
        return pulls;
    }

    let (group, now) = (change.group.id, common.clock.now());
    let old_rules = RulesByTarget::new(old);
    let of_all_clients = new.for_all_clients(now);
    let may_be_replaced =
        |name: &FullName| of_all_clients.of_image(name).replacing().next().is_some() && change.may_affect(name);
    let registries: Vec<_> = after.registries.iter().filter(|registry| registry.group == group).collect();

    let mut client_rules = HashMap::new();
    let mut clients = HashMap::new();
    for image in &usage.images {
        let Some(upstream) = after.upstream(image.upstream) else { continue };
        let Some(tag) = &image.tag else { continue };
        let served = upstream.full_name(group, &image.repository);

        let find_names = || {
            let mut names = old_rules.requested_names(&served, tag);
            names.retain(|(name, _)| may_be_replaced(name));
            names
        };
        for (name, tag) in work.run(find_names).await.unwrap_or_default() {
            let mut accounts = None;
            if change.depends_on_team(&name) {
                if let Entry::Vacant(unread) = clients.entry(&image.repository) {
                    unread.insert(Clients::read(common, group, &image.repository).await.unwrap_or_default());
                }
                accounts = clients[&image.repository].accounts.get(&image.tag).cloned();
            }

            for account in accounts.unwrap_or_else(|| BTreeSet::from([String::new()])) {
                for registry in &registries {
                    let rules = client_rules.entry((registry.id, account.clone())).or_insert_with(|| {
                        [old, new].map(|policy| policy.for_client(&registry.name, || account.clone().into(), now))
                    });
                    if let Some(target) = work.run(|| new_target(rules, &name, &tag)).await.flatten() {
                        let (name, tag, account) = (name.clone(), tag.clone(), account.clone());
                        pulls.insert(ReplacedPull { name, tag, target, group, registry: registry.id, account });
                    }
                }
            }
        }
    }
    pulls
}

/// The `replace` rules of a group, by the start of the names that they serve.
struct RulesByTarget<'a>(HashMap<&'a str, Vec<&'a Rule>>);

impl<'a> RulesByTarget<'a> {
    fn new(policy: &'a GroupPolicy) -> Self {
        let mut by_target = HashMap::<_, Vec<_>>::new();
        for rule in policy.rules().map(|entry| &entry.rule) {
            if let Some(target) = rule.replacement_name() {
                by_target.entry(target.trim_end_matches('*')).or_default().push(rule);
            }
        }
        Self(by_target)
    }

    /// The names under which clients may have requested an image that was served. A pull counts as a use of the image
    /// that it gets, so the names that these rules replace are not in use themselves.
    fn requested_names(&self, served: &FullName, tag: &Tag) -> Vec<(FullName, Tag)> {
        let starts = (0..=served.len()).filter_map(|length| served.get(..length));

        let mut names = vec![(served.clone(), tag.clone())];
        for rule in starts.filter_map(|start| self.0.get(start)).flatten() {
            let Some(name) = original_name(rule, served) else { continue };
            let named_tag = rule.tag.as_ref().and_then(|pattern| pattern.as_str().parse().ok());
            names.push((FullName::from_stored(name), named_tag.unwrap_or_else(|| tag.clone())));
        }
        names
    }
}

/// The name for which a `replace` rule serves `replacement`, if there is one.
fn original_name(rule: &Rule, replacement: &str) -> Option<String> {
    let rest = replacement.strip_prefix(rule.replacement_name()?.trim_end_matches('*'))?;
    let name = format!("{}{rest}", rule.image.as_str().trim_end_matches('*'));
    (rule.image.matches_name(&name) && rule.replacement_of(&name)? == replacement).then_some(name)
}

/// The replacement that a client gets for a tag after the change, unless the same rule or a denial decides today.
fn new_target(rules: &[ClientRules; 2], name: &FullName, tag: &Tag) -> Option<String> {
    let [before, after] = rules.each_ref().map(|rules| rules.of_image(name));
    let deciding = after.denying_or_replacing(Some(tag))?;
    let former = before.denying_or_replacing(Some(tag));
    if former.is_some_and(|former| former.rule == deciding.rule || former.rule.effect == Effect::Deny) {
        return None;
    }
    after.replacement(deciding)
}

/// `None` if the registry does not serve the original name.
fn route(snapshot: &Snapshot, pull: &ReplacedPull, now: Timestamp) -> Option<Route> {
    let access =
        authorization::registry_access(snapshot, &Principal::Anonymous, pull.registry, AnonymousPull::On).ok()?;
    let registry = access.registry;
    let request = serving(registry, &pull.name)?;
    let request = ImageRequest { reference: Some(Reference::Tag(pull.tag.clone())), ..request };
    if authorization::before_rules(registry, &request).is_empty() {
        return None;
    }

    let (name, target) = (&registry.registry.name, &pull.target);
    if serving(registry, target).is_none() {
        let reason = format!("Registry `{name}` has no upstream for the replacement {target}");
        return Some(if may_create_upstream(registry, target) {
            Route::NewHost(reason)
        } else {
            Route::Refused(reason)
        });
    }
    match authorization::candidates(&access.with_account(Some(&pull.account)), request, now) {
        Ok(candidates) => candidates.all().iter().find(|found| found.replaced.is_some()).cloned().map(Route::Asks),
        Err(NoCandidate::Denied(denial)) => Some(Route::Refused(format!("The replacement is refused: {denial}"))),
        Err(NoCandidate::UnknownHost(_) | NoCandidate::FirstUse(_) | NoCandidate::NeedsToken) => None,
    }
}

/// A request for a full name. `None` if no upstream of the registry stands for its host.
fn serving(registry: &RegistryView, name: &str) -> Option<ImageRequest> {
    let (host, path) = name.split_once('/')?;
    let repository = path.parse().ok()?;
    registry.for_host(host, &repository)?;
    Some(ImageRequest { host: Some(host.parse().ok()?), is_to_mirror: false, repository, reference: None })
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct Manifest {
    upstream: UpstreamId,
    repository: RepositoryName,
    reference: Reference,
}

/// The manifests that a candidate leads to, one at each of its upstreams.
fn manifests(candidate: &Candidate) -> Vec<(Manifest, Arc<UpstreamView>)> {
    let Some(reference) = candidate.manifest() else { return Vec::new() };
    let at = |view: &Arc<UpstreamView>| {
        let repository = candidate.permit.repository().clone();
        (Manifest { upstream: view.upstream.id, repository, reference: reference.clone() }, Arc::clone(view))
    };
    candidate.permit.registry().upstreams.iter().map(at).collect()
}

/// The manifests that were requested, each with whether the response was 404. None is requested twice, because a change
/// is examined again after each concurrent one, and would wait for a silent upstream every time.
#[derive(Default)]
pub(super) struct Lookups(HashMap<Manifest, bool>);

impl Lookups {
    async fn ask(&mut self, common: &CommonServices, candidates: Vec<&Candidate>) {
        let snapshot = common.snapshots.current();
        let mut requests = Vec::new();
        for (manifest, view) in candidates.into_iter().flat_map(manifests) {
            // A preview leaves no audit record, so it must not send requests to addresses that were never saved.
            let is_saved = snapshot.upstream(manifest.upstream).is_some_and(|saved| {
                saved.source == view.source && saved.upstream.settings.token_host == view.upstream.settings.token_host
            });
            if is_saved && self.0.len() < LOOKUPS_MAX && !self.0.contains_key(&manifest) {
                self.0.insert(manifest.clone(), false);
                requests.push(look_up(common, view, manifest));
            }
        }

        // The requests are dropped instead of getting a short deadline, which would count as the upstream's failure.
        let time_is_up = tokio::time::sleep(limits::SMALL_REQUEST_TIMEOUT);
        let answers = stream::iter(requests).buffer_unordered(LOOKUPS_AT_ONCE).take_until(time_is_up);
        self.0.extend(answers.collect::<Vec<_>>().await);
    }

    fn is_missing(&self, candidate: &Candidate) -> bool {
        manifests(candidate).iter().all(|(manifest, _)| self.0.get(manifest) == Some(&true))
    }
}

async fn look_up(common: &CommonServices, view: Arc<UpstreamView>, manifest: Manifest) -> (Manifest, bool) {
    let deadline = Deadline::of_one(Requester::background(view.pulling_group()), limits::LIST_TIMEOUT);
    let answer =
        manifest_requests::head(&common.client, &view, &manifest.repository, &manifest.reference, &deadline).await;
    (manifest, matches!(answer, Ok(UpstreamAnswer::NotHere(miss)) if miss.kind == MissKind::NotFound))
}
