//! Docker Hub, dhi.io, MCR and Quay under their real names, over TLS, played by the synthetic upstream.

use std::sync::Arc;

use roadstead_synthetic::registry::{Auth, Authority, Config, Profile, Recipe, Tls, Upstream};
use roadstead_testkit::Sandbox;

/// The file with the authority of their certificates.
pub const CA_FILE: &str = "upstreams.pem";

/// A repository that only the account `user` can read, once a test has pushed to it.
pub const PRIVATE_REPOSITORY: &str = "acme/private";

/// Profile, host, host of the token endpoint, host of the CDN, and the one image.
const REGISTRIES: [(Profile, &str, &str, &str, &str); 4] = [
    (
        Profile::DockerHub,
        "registry-1.docker.io",
        "auth.docker.io",
        "production.cloudflare.docker.com",
        "library/alpine:3.20",
    ),
    (Profile::Dhi, "dhi.io", "dhi.io", "production.cloudflare.dhi.io", "python:3.13"),
    (Profile::Mcr, "mcr.microsoft.com", "mcr.microsoft.com", "eastus.data.mcr.microsoft.com", "dotnet/runtime:8.0"),
    (Profile::Quay, "quay.io", "quay.io", "cdn01.quay.io", "prometheus/prometheus:v3.0.0"),
];

pub fn images() -> [&'static str; 4] {
    REGISTRIES.map(|(.., image)| image)
}

/// Starts a synthetic upstream for each entry of `REGISTRIES`, in that order. `gitlab.example` and `images.example`
/// become names of this machine.
pub async fn start(sandbox: &Sandbox) -> Vec<Upstream> {
    let authority = Arc::new(Authority::new("public registries"));
    sandbox.write(CA_FILE, &authority.pem());
    let mut hosts = "127.0.0.1 gitlab.example images.example\n".to_owned();
    let mut upstreams = Vec::new();
    for (number, (profile, host, realm, cdn, image)) in (1..).zip(REGISTRIES) {
        hosts += &format!("127.20.{number}.1 {host} {realm}\n127.20.{number}.2 {cdn}\n");
        let mut config = Config {
            listen: ([127, 20, number, 1], 443).into(),
            cdn_listen: ([127, 20, number, 2], 443).into(),
            cdn_host: Some(cdn.to_owned()),
            tls: Some(Tls { names: [host, realm, cdn].map(str::to_owned).into(), ..Tls::new(Arc::clone(&authority)) }),
            ..profile.config()
        };
        if let Auth::Token(token) = &mut config.auth {
            token.realm_host = Some(realm.to_owned());
            token.private.insert(PRIVATE_REPOSITORY.to_owned());
        }
        let upstream = Upstream::start(config).await.unwrap();
        let (repository, tag) = image.split_once(':').unwrap();
        let layers = vec![10 << 10, 200 << 10];
        upstream
            .create_image(Recipe {
                repository: repository.into(),
                tag: tag.into(),
                seed: number.into(),
                layers,
                tar: true,
            })
            .await;
        upstreams.push(upstream);
    }
    sandbox.hosts(&hosts);
    upstreams
}
