//! The upstreams of a history, and the registries behind them.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_synthetic::image::{Image, Manifest};
use roadstead_synthetic::registry::{Auth, Config, Credentials, Fault, Kind, Upstream};
use serde_json::{Value, json};

/// A registry host. Everything that is published at a host is available from all its upstreams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Host {
    Hub,
    Quay,
    /// Public, but used with an account.
    Ghcr,
    /// A catalogue of hardened images. It is public, is used with an account, and has `fall_through`.
    Hardened,
    /// Not public, and used with an account.
    Company,
    /// Not public, and open to everyone who can reach it.
    Lab,
}

impl Host {
    pub(super) const ALL: [Self; 6] = [Self::Hub, Self::Quay, Self::Ghcr, Self::Hardened, Self::Company, Self::Lab];
    pub(super) const PUBLIC: [Self; 4] = [Self::Hub, Self::Quay, Self::Ghcr, Self::Hardened];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Hub => "docker.io",
            Self::Quay => "quay.io",
            Self::Ghcr => "ghcr.io",
            Self::Hardened => "dhi.io",
            Self::Company => "registry.company.example",
            Self::Lab => "registry.lab.example",
        }
    }

    pub(super) fn is_public(self) -> bool {
        Self::PUBLIC.contains(&self)
    }

    pub(super) fn has_account(self) -> bool {
        matches!(self, Self::Ghcr | Self::Hardened | Self::Company)
    }

    /// A tag that every repository at this host has, which tells the tag lists of the hosts apart.
    pub(super) fn marker(self) -> String {
        format!("at-{}", self.name())
    }
}

/// An upstream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Origin {
    At(Host),
    /// Stands for Docker Hub, and has `on_error = "next"`.
    Mirror,
}

impl Origin {
    pub(super) fn all() -> Vec<Self> {
        Host::ALL.into_iter().map(Self::At).chain([Self::Mirror]).collect()
    }

    pub(super) fn host(self) -> Host {
        match self {
            Self::At(host) => host,
            Self::Mirror => Host::Hub,
        }
    }

    /// Whether the search goes on after this upstream even if it is the source.
    pub(super) fn passes_on(self) -> bool {
        matches!(self, Self::Mirror | Self::At(Host::Hardened))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    ServerError,
    Firewall,
    /// The registry asks for a password, and accepts none.
    Rejection,
}

impl Failure {
    pub(super) const ALL: [Self; 3] = [Self::ServerError, Self::Firewall, Self::Rejection];
}

pub(super) struct Origins(BTreeMap<Origin, Upstream>);

impl Origins {
    pub(super) async fn start() -> Self {
        let mut registries = BTreeMap::new();
        for origin in Origin::all() {
            registries
                .insert(origin, Upstream::start(Config { auth: auth(origin), ..Config::default() }).await.unwrap());
        }
        Self(registries)
    }

    /// The fields with which the API creates the upstream.
    pub(super) fn fields(&self, origin: Origin) -> Value {
        let host = origin.host();
        let mut fields = json!({
            "group_id": 1,
            "name": if origin == Origin::Mirror { "mirror".to_owned() } else { format!("{host:?}").to_lowercase() },
            "url": self.0[&origin].url(),
            "stands_for": host.name(),
            "host_only": false,
            "hardened": host == Host::Hardened,
            "on_error": if origin == Origin::Mirror { "next" } else { "stop" },
        });
        if host.has_account() {
            fields["username"] = json!("robot");
            fields["password"] = json!("password");
        }
        fields
    }

    /// Pushes an image with a signature, which is both a referrer and has cosign's tag.
    pub(super) fn publish(&self, host: Host, repository: &str, tag: &str, image: &Image) {
        let signature = Image::artifact(1, "application/vnd.example.signature", image.manifest(), 16);
        for (_, registry) in self.0.iter().filter(|(origin, _)| origin.host() == host) {
            registry.push(repository, tag, image);
            registry.push(repository, &signature_tag(image.digest()), &signature);
            registry.push(repository, &host.marker(), &Manifest::raw("text/plain", ""));
        }
    }

    pub(super) fn fail(&self, origin: Origin, failure: Failure) {
        let registry = &self.0[&origin];
        match failure {
            Failure::Rejection if origin.host().has_account() => {
                registry.set_auth(Auth::Basic(Credentials::new("robot", "another")));
            }
            Failure::ServerError => registry.set_faults([Fault::bare_status(503, "not now")]),
            Failure::Firewall | Failure::Rejection => registry.set_faults([Fault::bare_status(403, "<html>blocked")]),
        }
    }

    pub(super) fn heal(&self, origin: Origin) {
        self.0[&origin].set_auth(auth(origin));
        self.0[&origin].set_faults([]);
    }

    /// Which upstreams have received a request that names a repository, since the last call.
    pub(super) fn take_requests(&self) -> BTreeSet<(Origin, String)> {
        let kinds = [Kind::ManifestGet, Kind::ManifestHead, Kind::BlobGet, Kind::BlobHead, Kind::Tags, Kind::Referrers];
        let mut requests = BTreeSet::new();
        for (origin, registry) in &self.0 {
            let counters = registry.counters();
            registry.reset_counters();
            for (key, _) in kinds.into_iter().flat_map(|kind| counters.keys(kind)) {
                requests.insert((*origin, key.split([':', '@']).next().unwrap().to_owned()));
            }
        }
        requests
    }
}

fn auth(origin: Origin) -> Auth {
    if origin.host().has_account() { Auth::Basic(Credentials::new("robot", "password")) } else { Auth::None }
}

pub(super) fn signature_tag(digest: &str) -> String {
    digest.replace(':', "-") + ".sig"
}
