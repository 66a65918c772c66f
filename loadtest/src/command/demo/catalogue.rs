//! The images that the demo's company uses, and the registries that they come from.

use roadstead_synthetic::registry::Profile;

/// A registry that the demo imitates.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Origin {
    /// The name of its upstream in `configuration.toml`.
    pub(super) name: &'static str,
    host: &'static str,
    pub(super) profile: Profile,
    pub(super) latency_ms: u64,
}

pub(super) const HUB: Origin =
    Origin { name: "docker-hub", host: "docker.io", profile: Profile::DockerHub, latency_ms: 40 };
pub(super) const DHI: Origin = Origin { name: "dhi", host: "dhi.io", profile: Profile::Dhi, latency_ms: 30 };
const GHCR: Origin = Origin { name: "ghcr", host: "ghcr.io", profile: Profile::Ghcr, latency_ms: 50 };
const MCR: Origin = Origin { name: "mcr", host: "mcr.microsoft.com", profile: Profile::Mcr, latency_ms: 25 };
const QUAY: Origin = Origin { name: "quay", host: "quay.io", profile: Profile::Quay, latency_ms: 60 };
pub(super) const INTERNAL: Origin =
    Origin { name: "internal", host: "registry.example.com", profile: Profile::Plain, latency_ms: 5 };

pub(super) const ORIGINS: [Origin; 6] = [HUB, DHI, GHCR, MCR, QUAY, INTERNAL];

/// A tag that an upstream publishes.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Published {
    pub(super) origin: Origin,
    pub(super) repository: String,
    pub(super) tag: &'static str,
    /// The approximate compressed size of the real image.
    pub(super) megabytes: u64,
}

impl Published {
    /// The full name, such as `docker.io/library/node:22`.
    pub(super) fn name(&self) -> String {
        format!("{}/{}:{}", self.origin.host, self.repository, self.tag)
    }

    pub(super) fn real_bytes(&self) -> u64 {
        self.megabytes * 1_000_000
    }

    /// The hardened image with the same name and tag, if there is one.
    pub(super) fn hardened(&self) -> Option<Self> {
        let name = self.repository.strip_prefix("library/")?;
        let repository = HARDENED.iter().find(|repository| repository.name == name)?;
        repository.images().find(|image| image.tag == self.tag)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Repository {
    origin: Origin,
    name: &'static str,
    megabytes: u64,
    /// The tags in use, the most popular one first.
    pub(super) tags: &'static [&'static str],
}

impl Repository {
    const fn new(origin: Origin, name: &'static str, megabytes: u64, tags: &'static [&'static str]) -> Self {
        Self { origin, name, megabytes, tags }
    }

    pub(super) fn image(&self, tag: &'static str) -> Published {
        let is_small_variant = tag.ends_with("-slim") || tag.ends_with("-alpine");
        let megabytes = if is_small_variant { self.megabytes / 5 } else { self.megabytes };
        Published { origin: self.origin, repository: self.name.to_owned(), tag, megabytes }
    }

    pub(super) fn most_popular(&self) -> Published {
        self.image(self.tags[0])
    }

    pub(super) fn images(&self) -> impl Iterator<Item = Published> {
        self.tags.iter().map(|tag| self.image(tag))
    }
}

pub(super) const GOLANG: Repository =
    Repository::new(HUB, "library/golang", 295, &["1.25", "1.24", "1.25-alpine", "1.23", "1.22"]);
pub(super) const NGINX: Repository = Repository::new(HUB, "library/nginx", 70, &["1.29"]);
pub(super) const NODE: Repository =
    Repository::new(HUB, "library/node", 405, &["22", "24", "22-alpine", "20", "22-slim", "20-alpine", "18"]);
pub(super) const PYTHON: Repository =
    Repository::new(HUB, "library/python", 385, &["3.13", "3.12", "3.13-slim", "3.11", "3.12-slim", "3.10"]);

/// The images that projects are built in, the most popular one first.
pub(super) const TOOLCHAINS: &[Repository] = &[
    PYTHON,
    NODE,
    GOLANG,
    Repository::new(HUB, "library/eclipse-temurin", 210, &["21", "17", "25", "11"]),
    Repository::new(MCR, "dotnet/sdk", 310, &["8.0", "9.0", "10.0"]),
    Repository::new(HUB, "library/ruby", 380, &["3.4", "3.3", "3.4-slim"]),
    Repository::new(HUB, "library/rust", 540, &["1.90", "1.89", "1.85"]),
];

/// The services and tools of pipelines, the most popular one first.
pub(super) const TOOLS: &[Repository] = &[
    Repository::new(HUB, "library/postgres", 155, &["17", "16", "13", "15"]),
    Repository::new(HUB, "library/docker", 140, &["28-dind", "28", "27-dind"]),
    Repository::new(HUB, "library/redis", 50, &["8", "7.4", "7.2"]),
    Repository::new(HUB, "library/alpine", 4, &["3.22", "3.21", "3.20", "latest"]),
    NGINX,
    Repository::new(GHCR, "anchore/grype", 30, &["v0.99.1", "v0.98.0", "latest"]),
    Repository::new(MCR, "playwright", 780, &["v1.55.0", "v1.54.0", "v1.50.0"]),
    Repository::new(QUAY, "keycloak/keycloak", 250, &["26.3", "26.2", "25.0"]),
    Repository::new(HUB, "library/ubuntu", 30, &["24.04", "22.04"]),
    Repository::new(HUB, "hashicorp/terraform", 40, &["1.13", "1.12", "1.5"]),
    Repository::new(GHCR, "astral-sh/uv", 20, &["0.8", "0.7", "latest"]),
    Repository::new(HUB, "library/mysql", 235, &["8.4", "8.0"]),
    Repository::new(QUAY, "prometheus/prometheus", 120, &["v3.5.0", "v3.4.2", "v2.53.5"]),
    Repository::new(HUB, "apache/kafka", 220, &["4.1.0", "3.9.1"]),
    Repository::new(MCR, "dotnet/aspnet", 90, &["8.0", "9.0"]),
    Repository::new(HUB, "library/debian", 49, &["13", "12"]),
    Repository::new(HUB, "library/rabbitmq", 110, &["4.1", "3.13"]),
    Repository::new(QUAY, "buildah/stable", 190, &["v1.41", "v1.40", "latest"]),
    Repository::new(HUB, "library/maven", 235, &["3.9", "3.8"]),
    Repository::new(HUB, "library/mongo", 285, &["8.0", "7.0"]),
    Repository::new(GHCR, "renovatebot/renovate", 370, &["41", "40"]),
    Repository::new(HUB, "amazon/aws-cli", 130, &["latest", "2.30.0"]),
    Repository::new(MCR, "mssql/server", 590, &["2022-latest", "2019-latest"]),
    Repository::new(HUB, "library/elasticsearch", 700, &["9.1.3", "8.19.3"]),
    Repository::new(QUAY, "argoproj/argocd", 190, &["v3.1.5", "v3.0.16"]),
    Repository::new(GHCR, "hadolint/hadolint", 10, &["v2.13.1", "v2.12.0"]),
    Repository::new(HUB, "localstack/localstack", 460, &["4.8", "3.8"]),
    Repository::new(MCR, "azure-cli", 170, &["2.77.0", "latest"]),
    Repository::new(HUB, "grafana/k6", 35, &["1.2.3", "latest"]),
    Repository::new(QUAY, "skopeo/stable", 85, &["v1.20", "latest"]),
    Repository::new(GHCR, "gitleaks/gitleaks", 25, &["v8.28.0", "latest"]),
    Repository::new(HUB, "pytorch/pytorch", 3900, &["latest"]),
];

const HARDENED: &[Repository] = &[
    Repository::new(DHI, "python", 25, &["3.13", "3.12", "3.11"]),
    Repository::new(DHI, "node", 45, &["22", "24", "20"]),
    Repository::new(DHI, "eclipse-temurin", 70, &["21", "17"]),
    Repository::new(DHI, "postgres", 95, &["17", "16"]),
    Repository::new(DHI, "redis", 20, &["8", "7.4"]),
];

/// All tags of the public registries that projects may use.
pub(super) fn public_images() -> impl Iterator<Item = Published> {
    TOOLCHAINS.iter().chain(TOOLS).chain(HARDENED).flat_map(Repository::images)
}
