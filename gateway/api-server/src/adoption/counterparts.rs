//! Decides which repositories are searched for the counterpart of a pulled image. A counterpart is a hardened
//! (security-minimised) image that could replace the pulled one.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use roadstead_metadata::snapshot::{Snapshot, UpstreamView};
use roadstead_proto::configuration::counterpart::{CounterpartExceptions, CounterpartName};
use roadstead_proto::configuration::registry::{GroupId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::image::name::{RepositoryName, Tag};
use roadstead_proto::image::namespace::Namespace;

use super::weeks::PulledImage;

/// The maximum number of upstreams per group that are searched for hardened replacements of pulled images. Each of them
/// may get one request for a tag list per pulled image.
const SEARCHED_MAX: usize = 20;
/// The maximum number of entries in the cache `GroupUpstreams::exceptions`. Each entry takes up to a megabyte.
const SOURCES_KEPT_MAX: usize = 32;

/// A repository that may contain the hardened replacement of a pulled image.
pub(super) struct Candidate {
    pub(super) view: Arc<UpstreamView>,
    pub(super) repository: RepositoryName,
    /// The tag of the hardened image, if a configured mapping names it. Otherwise a tag is chosen from the repository's
    /// tag list.
    pub(super) tag: Option<Tag>,
}

impl Candidate {
    /// Whether the upstream's filters allow a pull of `tag` from this repository. `None` stands for the repository as a
    /// whole.
    pub(super) fn allows(&self, tag: Option<&Tag>) -> bool {
        self.view.policy.allows(&self.repository, tag)
    }
}

/// The upstreams in the registries of one group.
#[derive(Default)]
pub(super) struct GroupUpstreams {
    views: BTreeMap<UpstreamId, Arc<UpstreamView>>,
    /// A cache of the configured mappings from pulled images to their hardened replacements. The key is the upstream
    /// that an image was pulled from, because mappings are matched against that upstream's host names. The value lists
    /// each upstream of hardened images with its mappings.
    exceptions: HashMap<UpstreamId, Vec<(Arc<UpstreamView>, CounterpartExceptions)>>,
}

impl GroupUpstreams {
    pub(super) fn of_all_groups(snapshot: &Snapshot) -> HashMap<GroupId, Self> {
        let mut groups = HashMap::<GroupId, Self>::new();
        for registry in snapshot.registries.values() {
            let views = registry.upstreams.iter().map(|view| (view.upstream.id, Arc::clone(view)));
            groups.entry(registry.registry.group).or_default().views.extend(views);
        }
        groups
    }

    /// The upstreams that are marked as serving hardened images, the oldest first.
    pub(super) fn hardened(&self) -> impl Iterator<Item = &Arc<UpstreamView>> {
        self.views.values().filter(|view| view.upstream.settings.hardened)
    }

    /// Whether the search for replacements covers all of the group's upstreams of hardened images. It covers at most
    /// `SEARCHED_MAX`.
    pub(super) fn is_fully_searched(&self) -> bool {
        self.hardened().count() <= SEARCHED_MAX
    }

    /// The repositories to search, in order, for the hardened replacement of `image`. `source` is the upstream that the
    /// image came from.
    pub(super) fn candidates(&mut self, image: &PulledImage, source: &UpstreamSettings) -> Vec<Candidate> {
        // Official images also come from mirrors whose settings do not say so. An upstream that owns names is assumed to
        // serve private images, even if its host is public.
        let is_mirrored = image.repository.is_official() && !source.has_account();
        let may_be_private =
            (source.keeps_private(&image.repository) && !is_mirrored) || !source.owns.patterns().is_empty();

        if self.exceptions.len() > SOURCES_KEPT_MAX {
            self.exceptions.clear();
        }
        let qualified = self.exceptions.entry(image.upstream).or_insert_with(|| {
            let namespaces: Vec<Namespace> = source.namespaces().collect();
            let hardened = self.views.values().filter(|view| view.upstream.settings.hardened);
            hardened
                .take(SEARCHED_MAX)
                .map(|view| (Arc::clone(view), view.upstream.settings.counterparts.qualified(&namespaces)))
                .collect()
        });

        let exception = qualified
            .iter()
            // A private repository name must not leak to another group. That group could learn the name letter by
            // letter, by observing which of its patterns for hardened replacements match. Its patterns are therefore
            // skipped.
            .filter(|(view, _)| view.other_group.is_none() || !may_be_private)
            .find_map(|(view, exceptions)| Some((view, exceptions.find(&image.repository, image.tag.as_ref())?)));
        let mut candidates: Vec<Candidate> = match exception {
            Some((view, exception)) => exception.counterpart.iter().map(|name| by_exception(view, name)).collect(),
            // A possibly private repository name is not searched for at the upstreams of hardened images, because the
            // request would reveal the name to them.
            None if may_be_private => Vec::new(),
            None => self.by_name(&image.repository),
        };

        // The tag of a hardened replacement is normally chosen by its similarity to the pulled tag. A pull by digest
        // has no tag, so a candidate is kept only if the configuration names its tag.
        candidates.retain(|candidate| {
            (candidate.tag.is_some() || image.tag.is_some()) && candidate.allows(candidate.tag.as_ref())
        });
        candidates
    }

    fn by_name(&self, repository: &RepositoryName) -> Vec<Candidate> {
        let owners = self.views.values().filter(|view| view.policy.owns(repository));
        let owners: Vec<UpstreamId> = owners.map(|view| view.upstream.id).collect();
        let short = repository.as_str().strip_prefix("library/").and_then(|name| name.parse().ok());
        let names: Vec<RepositoryName> = short.into_iter().chain([repository.clone()]).collect();

        let mut candidates = Vec::new();
        for view in self.hardened().take(SEARCHED_MAX) {
            let has_other_owner = owners.iter().any(|owner| *owner != view.upstream.id);
            if has_other_owner {
                continue;
            }

            for name in &names {
                candidates.push(Candidate { view: Arc::clone(view), repository: name.clone(), tag: None });
            }
        }
        candidates
    }
}

/// Builds a candidate from the image name in a configured mapping. If the name begins with the upstream's own host, as
/// it would in `docker pull`, that host is removed.
fn by_exception(view: &Arc<UpstreamView>, name: &CounterpartName) -> Candidate {
    let repository = if let Some((host, path)) = name.repository.as_str().split_once('/')
        && Namespace::host(host).is_ok_and(|host| view.upstream.settings.serves(&host))
        && let Ok(repository) = path.parse::<RepositoryName>()
    {
        repository
    } else {
        name.repository.clone()
    };
    Candidate { view: Arc::clone(view), repository, tag: name.tag.clone() }
}

#[cfg(test)]
mod tests {
    use roadstead_proto::configuration::rule::{OwnedImages, Rules};
    use roadstead_proto::configuration::secret::SealedSecret;
    use roadstead_proto::configuration::upstream::{CredentialId, Credentials, Upstream};
    use roadstead_proto::epoch::Epoch;
    use roadstead_proto::time::Timestamp;

    use super::*;
    use roadstead_metadata::snapshot::UpstreamCredentials;

    fn at(host: &str) -> UpstreamSettings {
        UpstreamSettings::new("name", format!("https://{host}").parse().unwrap())
    }

    fn signed_in(host: &str) -> UpstreamSettings {
        let password = SealedSecret { key_id: [1; 8], nonce: [1; 12], ciphertext: vec![] };
        let id = CredentialId::default();
        let credentials = Credentials { username: "u".into(), password, id, former_ids: vec![], rotation: None };
        UpstreamSettings { credentials: Some(credentials), ..at(host) }
    }

    fn group(upstreams: [UpstreamSettings; 2]) -> GroupUpstreams {
        let view = |(id, settings): (u64, UpstreamSettings)| {
            let now = Timestamp(0);
            let id = UpstreamId(id);
            let upstream =
                Upstream { id, group: GroupId(1), settings, epoch: Epoch(1), created_at: now, updated_at: now };
            let sign_in = UpstreamCredentials::Anonymous;
            (id, Arc::new(UpstreamView::new(upstream, Arc::default(), sign_in)))
        };
        GroupUpstreams { views: (1..).zip(upstreams).map(view).collect(), ..GroupUpstreams::default() }
    }

    #[test]
    fn exceptions_come_first_and_private_names_have_no_candidates() {
        let exceptions = ["golang:* = dhi.io/golang:1.25-dev", "foo = none", "team/db = postgres", "pinned = pinned:1"];
        let hardened = UpstreamSettings {
            hardened: true,
            counterparts: CounterpartExceptions::parse(&exceptions).unwrap(),
            rules: Rules::new(vec!["deny ruby".parse().unwrap()]).unwrap(),
            ..at("dhi.io")
        };
        let owner = UpstreamSettings { owns: OwnedImages::parse(&["team/**"]).unwrap(), ..at("internal.example") };

        for (source, name, expected) in [
            (signed_in("docker.io"), "library/python:3", &["python", "library/python"][..]),
            (at("quay.io"), "coreos/etcd:3", &["coreos/etcd"]),
            (at("docker.io"), "library/ruby:3", &["library/ruby"]),
            (at("docker.io"), "library/python", &[]),
            (at("docker.io"), "library/golang:1.25", &["golang:1.25-dev"]),
            (at("docker.io"), "library/foo:1", &[]),
            (at("docker.io"), "library/pinned", &["pinned:1"]),
            (signed_in("quay.io"), "secret/app:1", &[]),
            (signed_in("docker.io"), "secret/app:1", &[]),
            (at("registry.example"), "secret/app:1", &[]),
            (at("docker.io"), "team/app:1", &[]),
            (owner.clone(), "team/app:1", &[]),
            (owner.clone(), "team/db:17", &["postgres"]),
        ] {
            let (repository, tag) = name.split_once(':').unwrap_or((name, ""));
            let repository = repository.parse().unwrap();
            let image = PulledImage { group: GroupId(1), upstream: UpstreamId(9), repository, tag: tag.parse().ok() };
            let text = |candidate: &Candidate| match &candidate.tag {
                Some(tag) => format!("{}:{tag}", candidate.repository),
                None => candidate.repository.to_string(),
            };

            let candidates = group([hardened.clone(), owner.clone()]).candidates(&image, &source);
            assert_eq!(candidates.iter().map(text).collect::<Vec<_>>(), expected, "{name}");
        }
    }

    #[test]
    fn exceptions_of_another_group_apply_to_public_names_only() {
        let counterparts = CounterpartExceptions::parse(&["** = probe"]).unwrap();
        for (source, expected) in [(at("quay.io"), 1), (signed_in("quay.io"), 0)] {
            let shared = UpstreamSettings { hardened: true, counterparts: counterparts.clone(), ..at("dhi.io") };
            let mut upstreams = group([shared, source.clone()]);
            Arc::make_mut(upstreams.views.get_mut(&UpstreamId(1)).unwrap()).other_group = Some(GroupId(2));
            let repository = "corp/app".parse().unwrap();
            let image = PulledImage { group: GroupId(2), upstream: UpstreamId(2), repository, tag: "1".parse().ok() };
            assert_eq!(upstreams.candidates(&image, &source).len(), expected);
        }
    }
}
