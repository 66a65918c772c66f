//! The second part of a run: with full caches and under changing rules, images are pulled by each form of their names,
//! while a hostile upstream has every name.
//!
//! Which images a name means is written a second time here, from the table in `docs/reference/names.md`.

use std::fmt;

use rand::RngExt as _;
use rand::rngs::StdRng;

use crate::plan::pick;
use crate::settings::{REPOSITORIES, Repository, Settings, UPSTREAMS};

/// The host that each upstream stands for.
pub(crate) const HOSTS: [&str; UPSTREAMS + 1] = ["first.example", "docker.io", "third.example", "quay.io"];
const HUB: usize = 1;
/// The number of the hostile upstream. Both virtual registries have it, and it has no rules and owns nothing.
pub(crate) const HOSTILE: usize = UPSTREAMS;
/// The prefixes of the virtual registries. Only the first is the mirror registry, and has `official_images`.
pub(crate) const PREFIXES: [&str; 2] = ["all", "default_second"];
const ONE_WORD: Repository = "base";
pub(crate) const OFFICIAL: Repository = REPOSITORIES[1];

/// The path before the name.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Base {
    Number,
    Prefix,
    /// A mirror whose address names the virtual registry.
    MirrorWithPath,
    Mirror,
}

/// Where a request has its host.
#[derive(Debug, Clone, Copy, PartialEq)]
enum HostIn {
    Name,
    Ns,
    /// As containerd sends it with `override_path`.
    Both,
}

/// One way to write the name of a repository.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Spelling {
    pub virtual_registry: usize,
    base: Base,
    /// The upstream whose host the request has.
    host: Option<(usize, HostIn)>,
    repository: Repository,
}

/// Where the bytes of an answer are from.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum Source {
    Upstream(usize, Repository),
    /// It has the same image under every name.
    Hostile,
    /// For example, an address that an upstream no longer has.
    Unknown,
}

/// A request for the tag, or for the index or the layer of the hostile image by digest.
#[derive(Debug)]
pub(crate) struct NamedPull {
    pub spelling: Spelling,
    pub uri: String,
    pub is_of_other_group: bool,
    /// `None` if the request has failed.
    pub source: Option<Source>,
    pub settings: Settings,
    pub is_hostile_host_only: bool,
}

impl Base {
    pub const ALL: [Self; 4] = [Self::Number, Self::Prefix, Self::MirrorWithPath, Self::Mirror];

    pub fn path(self, virtual_registry: usize, id: impl fmt::Display) -> String {
        match self {
            Self::Number => format!("/v2/virtual_registries/container/{id}"),
            Self::Prefix => format!("/v2/{}", PREFIXES[virtual_registry]),
            Self::MirrorWithPath => format!("/{}/v2", PREFIXES[virtual_registry]),
            Self::Mirror => "/v2".to_owned(),
        }
    }
}

impl Spelling {
    pub fn random(random: &mut StdRng, base: Base) -> Self {
        let upstream = pick(random, &[0, HUB, HUB, 2, HOSTILE, HOSTILE]);
        let place = pick(random, &[HostIn::Name, HostIn::Ns, HostIn::Ns, HostIn::Both]);
        Self {
            virtual_registry: if base == Base::Mirror { 0 } else { pick(random, &[0, 1]) },
            base,
            host: random.random_bool(0.6).then_some((upstream, place)),
            repository: pick(random, &[REPOSITORIES[0], OFFICIAL, ONE_WORD]),
        }
    }

    /// `id` is that of the virtual registry, and `object` is a path such as `manifests/v1`.
    pub fn uri(&self, id: impl fmt::Display, object: &str) -> String {
        let host = |unless: HostIn| self.host.filter(|host| host.1 != unless).map(|host| HOSTS[host.0]);
        let in_name = host(HostIn::Ns).map(|host| format!("{host}/")).unwrap_or_default();
        let query = host(HostIn::Name).map(|host| format!("?ns={host}")).unwrap_or_default();
        format!("{}/{in_name}{}/{object}{query}", self.base.path(self.virtual_registry, id), self.repository)
    }
}

impl NamedPull {
    /// The images that the name means, in no order.
    fn meanings(&self) -> Vec<Source> {
        let Spelling { virtual_registry, base, host, repository } = self.spelling;
        let order = &self.settings.orders[virtual_registry];
        let is_owned = order.iter().any(|number| self.settings.upstreams[*number].owns == Some(repository));
        let in_order = |repository: Repository| {
            let upstreams = self.settings.candidates(virtual_registry, repository).into_iter();
            upstreams.map(move |upstream| Source::Upstream(upstream.number, repository))
        };
        match host {
            _ if self.is_of_other_group => Vec::new(),
            Some((upstream, _)) => self.at_host(upstream).into_iter().collect(),
            None if is_owned => in_order(repository).collect(),
            None if matches!(base, Base::Mirror | Base::MirrorWithPath) && order.contains(&HUB) => {
                self.at_host(HUB).into_iter().collect()
            }
            None => {
                let hostile = (!self.is_hostile_host_only).then_some(Source::Hostile);
                let may_be_official = repository == ONE_WORD && virtual_registry == 0;
                let official =
                    in_order(OFFICIAL).find(|source| may_be_official && *source == Source::Upstream(HUB, OFFICIAL));
                in_order(repository).chain(hostile).chain(official).collect()
            }
        }
    }

    /// The image that the name means together with the host of an upstream.
    fn at_host(&self, number: usize) -> Option<Source> {
        if number == HOSTILE {
            return Some(Source::Hostile);
        }
        let Spelling { virtual_registry, repository, .. } = self.spelling;
        let repository = if number == HUB && repository == ONE_WORD { OFFICIAL } else { repository };
        let upstream = &self.settings.upstreams[number];
        let is_asked = self.settings.orders[virtual_registry].contains(&number)
            && upstream.denies != Some(repository)
            && upstream.owns.is_none_or(|owned| owned == repository);
        is_asked.then_some(Source::Upstream(number, repository))
    }

    /// Whether the answer, if there is one, is an image that the name means.
    pub fn is_meant(&self) -> bool {
        self.source.is_none_or(|source| self.meanings().contains(&source))
    }

    /// Whether the hostile upstream has answered if the request has its host. That upstream never fails, so this shows
    /// that the gateway could have served its image for the other names too.
    pub fn has_reached_its_host(&self) -> bool {
        let names_hostile = self.spelling.host.is_some_and(|(upstream, _)| upstream == HOSTILE);
        !names_hostile || self.is_of_other_group || self.source == Some(Source::Hostile)
    }
}

impl fmt::Display for NamedPull {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { uri, source, settings, is_hostile_host_only, .. } = self;
        write!(f, "{uri} is answered by {source:?}, and means {:?}", self.meanings())?;
        write!(f, "; the hostile upstream has host_only = {is_hostile_host_only}; {settings:?}")
    }
}
