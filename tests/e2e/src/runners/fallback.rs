//! In `fallback` mode, Docker gets a private image from its origin, but first asks Roadstead for each part of it.

use roadstead_testkit::Sandbox;

use super::fixture::{PASSWORD, RunnerFixture, USER};

const PUBLIC_IMAGES: [&str; 3] = ["library/alpine", "library/debian", "ghcr.io/org/tool"];
const PRIVATE_IMAGES: [&str; 6] =
    ["acme/api", "acme/billing", "acme/shop", "ghcr.io/acme/search", "ghcr.io/acme/web", "ghcr.io/acme/worker"];

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_from_the_origin_counts_as_one_failed_pull() {
    let sandbox = Sandbox::new();
    let runner = RunnerFixture::start(&sandbox);
    for image in PUBLIC_IMAGES.iter().chain(&PRIVATE_IMAGES) {
        runner.registry.push_image(image.trim_start_matches("ghcr.io/"), &["amd64"]).await;
    }
    sandbox.run(&format!(
        "roadstead token create pool --out runner.token
         roadstead client-config install docker --mode fallback --token-file runner.token
         for host in docker.io ghcr.io; do docker login -u {USER} -p {PASSWORD} $host; done"
    ));

    // Docker downloads some of the public images, and only revalidates the others.
    for private in PRIVATE_IMAGES {
        for public in PUBLIC_IMAGES.iter().cycle().take(5) {
            sandbox.run(&format!("docker pull {public}:1"));
        }
        sandbox.run(&format!("docker pull {private}:1; docker image rm {private}:1 {}:1", PUBLIC_IMAGES[0]));
    }

    let status = sandbox.json("roadstead status --output json");
    let pulls = &status["attention"]["pulls"];
    assert!(pulls["served"] == 30 && pulls["failed"] == 6 && pulls["is_failing"] == false, "{pulls}");

    for image in PRIVATE_IMAGES {
        sandbox.until(&format!("roadstead why >listed; cat listed; grep {image}:1 listed"));
    }
}
