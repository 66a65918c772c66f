//! A container builder from a plain `docker buildx create` builds unchanged image names, configured as the guide to
//! builders describes.
//!
//! No package has `buildkitd`, so the builder's image is a stand-in that runs the BuildKit inside Docker. Buildx, its
//! container driver, the source policy, the login and the copying of the CA certificate are real. However, this BuildKit
//! does not read `buildkitd.toml`. The test therefore shows that the mirrors reach the builder, but not that a builder
//! uses them, which it does in fallback mode and without the source policy.

use roadstead_testkit::Sandbox;
use roadstead_testkit::documentation::page;

use super::fixture::{PUBLIC_HOST, RunnerFixture, Trust};
use super::gitlab_ci::FUNCTIONS;
use crate::guides::installation::follow;
use crate::support::distribution::ADDRESS;
use crate::support::engines::remove_images;

/// The stand-in's entrypoint. It trusts the certificates that Buildx has copied into the container.
const BUILDKITD: &str = "#!/bin/sh
cat /hosts >/etc/hosts
cp /etc/buildkit/certs/*/* /etc/ssl/certs
exec dockerd --feature containerd-snapshotter --data-root /var/lib/buildkit \
    --bridge=none --iptables=false --ip6tables=false
";

/// Buildx repeats `buildctl debug workers` until the builder is ready, and then connects with `buildctl dial-stdio`.
const BUILDCTL: &str = "#!/bin/sh
if [ $1 = dial-stdio ]; then exec docker-buildx dial-stdio; fi
exec docker version
";

/// Pushes the base images and the builder's image. The builder can reach and trust the origins, so that they would log
/// a bypass.
const STAND_INS: &str = r#"
    start_image; publish alpine:3.20
    touch root/tool; publish tool:1
    touch root/denied; publish denied:1

    start_image; add_programs $DOCKER_PACKAGES/usr/{bin/docker,sbin/dockerd,sbin/docker-proxy}
    add_programs $(command -v containerd{,-shim-runc-v2} runc)
    install buildkitd buildctl $DOCKER_PACKAGES/usr/libexec/docker/cli-plugins/docker-buildx root/usr/bin
    install -D {,root/etc/ssl/certs/}origins.pem; cp /etc/hosts root
    builder=$HUB/moby/buildkit:buildx-stable-1
    import $builder --change 'ENTRYPOINT ["buildkitd"]'; docker push $builder"#;

#[test]
fn a_container_builder_builds_unchanged_names_through_the_cache_and_refuses_a_denied_base_image() {
    follow_the_guide(Trust::Option);
}

#[test]
fn a_container_builder_gets_a_ca_that_only_the_runners_system_trusts() {
    follow_the_guide(Trust::System);
}

fn follow_the_guide(trust: Trust) {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::with_trust(&sandbox, trust);
    sandbox.set("HUB", ADDRESS);
    sandbox.write("buildkitd", BUILDKITD);
    sandbox.write("buildctl", BUILDCTL);
    sandbox.run(&format!("{FUNCTIONS}; {STAND_INS}; {}", remove_images("docker")));
    runner.enforce();
    sandbox.run("roadstead rule create 'deny **/library/denied'");

    sandbox.write("app/Dockerfile", "FROM alpine:3.20\nCOPY --from=ghcr.io/library/tool:1 /tool /\n");
    follow(&sandbox, &page("guides/builders").chapter("Buildx container builders"));
    for image in ["moby/buildkit:buildx-stable-1", "library/alpine:3.20", "ghcr.io/library/tool:1"] {
        sandbox.until(&format!("roadstead image who {image} | grep token:pool"));
    }
    // The runner's engine does not have the base image, so it was the builder that pulled it.
    assert_eq!(sandbox.run("docker image ls -q alpine"), "");
    let settings = sandbox.run("docker exec $(docker ps -q) cat /etc/buildkit/buildkitd.toml");
    assert!(settings.contains("images.example.com/all"), "{settings}");

    sandbox.set("EXPERIMENTAL_BUILDKIT_SOURCE_POLICY", sandbox.path(".docker/buildx/roadstead-policy.json"));
    for host in ["docker.io", "index.docker.io", "registry-1.docker.io", PUBLIC_HOST] {
        let printed = sandbox.fails(&format!("echo FROM {host}/library/denied:1 | docker buildx build -"));
        assert!(printed.contains("403 Forbidden"), "{host}: {printed}");
    }
    let with_port = sandbox.fails("echo FROM ghcr.io:443/library/denied:1 | docker buildx build -");
    assert!(with_port.contains("denied by policy"), "{with_port}");
    for prefix in [PUBLIC_HOST, "images.example.com/all"] {
        sandbox.run(&format!("echo FROM {prefix}/library/tool:1 | docker buildx build -"));
    }
    assert_eq!(runner.direct_requests(), [""; 0]);

    // The same builder can get the image from the origin, so it was the policy that stopped it.
    sandbox.run("roadstead client-config mode fallback buildx; echo FROM denied:1 | docker buildx build -");
    assert!(runner.direct_requests().iter().any(|request| request.contains("/library/denied/")));
}
