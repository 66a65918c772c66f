//! With the default settings, a job gets what it has just pushed.

use roadstead_testkit::{Sandbox, eventually};

use super::fixture::{PASSWORD, RunnerFixture, USER};
use super::{ENGINES, run};
use crate::support::distribution::ADDRESS;
use crate::support::engines::remove_images;

#[tokio::test(flavor = "multi_thread")]
async fn every_engine_gets_an_image_two_seconds_after_its_push() {
    const IMAGE: &str = "ghcr.io/org/app:main";
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("org/base", &["amd64"]).await;
    runner.enforce();
    sandbox.run(&format!("docker login -u {USER} -p {PASSWORD} ghcr.io"));

    for mode in ["enforce", "fallback"] {
        runner.install(mode);
        for build in ["first", "second"] {
            let greeting = format!("the {build} build in {mode} mode");
            sandbox.write("app/greeting.txt", &greeting);
            sandbox.write("app/Dockerfile", "FROM ghcr.io/org/base:1\nCOPY greeting.txt /srv/\n");
            sandbox.run(&format!("docker build --push -t {IMAGE} app; sleep 2"));

            for engine in ENGINES {
                sandbox.run(remove_images(engine));
                assert_eq!(sandbox.run(&run(engine, IMAGE)), greeting, "{engine}");
            }
        }
    }
    let is_download = |line: &&String| line.starts_with("GET") && line.contains("/org/app/blobs/sha");
    assert_eq!(runner.direct_requests().iter().find(is_download), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_next_build_uses_a_cache_that_was_just_pushed() {
    const CACHE: &str = "type=registry,ref=ghcr.io/org/app:cache";
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("org/base", &["amd64"]).await;
    runner.enforce();
    sandbox.run(&format!("docker login -u {USER} -p {PASSWORD} ghcr.io"));
    sandbox.write("app/Dockerfile", "FROM ghcr.io/org/base:1\nCOPY version /\n");

    let build = |options: &str, is_cached: bool| {
        sandbox.run(&format!("{}; docker buildx prune -af", remove_images("docker")));
        let printed =
            sandbox.run(&format!("docker buildx build --progress plain --cache-from {CACHE} {options} app 2>&1"));
        let step = printed.lines().find(|line| line.ends_with("COPY version /")).unwrap().split(' ').next().unwrap();
        assert_eq!(printed.contains(&format!("{step} CACHED")), is_cached, "{printed}");
    };
    for version in ["1", "2"] {
        sandbox.write("app/version", version);
        build(&format!("--cache-to {CACHE},mode=max"), false);
        sandbox.run("sleep 2");
        build("", true);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tag_that_moves_while_its_layers_are_unavailable_keeps_its_last_image() {
    const IMAGE: &str = "ghcr.io/org/app:main";
    const ATTEMPTS: usize = 4;
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    runner.registry.push_image("org/base", &["amd64"]).await;
    runner.enforce();
    let push = |greeting: &str| {
        sandbox.write("app/greeting.txt", greeting);
        sandbox.write("app/Dockerfile", "FROM ghcr.io/org/base:1\nCOPY greeting.txt /srv/\n");
        // Docker and containerd would keep parts of an image that Docker has built, and not request them.
        sandbox.run(&format!(
            "podman build -q -t localhost/app app
             podman push -q --tls-verify=false localhost/app docker://{ADDRESS}/org/app:main; sleep 2"
        ));
    };
    let greeting = |engine: &str| {
        sandbox.run(remove_images(engine));
        sandbox.output(&run(engine, IMAGE)).printed.trim().to_owned()
    };

    push("first");
    for (engine, old, new) in [("docker", "first", "second"), ("containerd", "second", "third")] {
        assert_eq!(greeting(engine), old);
        push(new);
        sandbox.write("layer-outage", "");
        assert!((0..ATTEMPTS).any(|_| greeting(engine) == old), "{engine} gets no image");

        sandbox.run("rm layer-outage");
        eventually("the new image is served", async || greeting(engine) == new).await;
    }
}
