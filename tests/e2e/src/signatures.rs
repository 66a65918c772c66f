//! cosign verifies images through Roadstead, in both of its formats.

use roadstead_testkit::Sandbox;

use crate::support::distribution::{ADDRESS, AS_UPSTREAM, Distribution, digest};
use crate::support::{ADMIN_TOKEN_FILE, GATEWAY, PREFIX, until_idle};

/// A bundle is a referrer of the image; the upstream has no referrers API, so cosign lists it under the fallback tag. The older format is
/// the tag `sha256-….sig`.
const FORMATS: [(&str, bool); 2] = [("bundle", true), ("tag", false)];

#[tokio::test(flavor = "multi_thread")]
async fn pulled_and_warmed_images_are_verified_after_a_restart_without_the_upstream() {
    let sandbox = Sandbox::new();
    sandbox.set("COSIGN_PASSWORD", "");
    // Without a trusted root, cosign downloads the keys of the public Sigstore.
    sandbox.run("cosign generate-key-pair; cosign trusted-root create >trusted-root.json");
    sandbox.write("registries.d/default.yaml", "default-docker: {use-sigstore-attachments: true}");
    // With its default options, cosign looks for both formats.
    let verify = |image: &str| {
        format!(
            "cosign verify --key cosign.pub --insecure-ignore-tlog --trusted-root trusted-root.json {PREFIX}/{image}"
        )
    };
    // Fails if the request for the signatures fails, also for an image without any.
    let pull = |image: &str| {
        sandbox.run(&format!("skopeo --registries.d registries.d copy -q --src-tls-verify=false docker://{PREFIX}/{image} dir:$(mktemp -d -p .)"))
    };
    let unsigned_is_pulled_and_not_verified = || {
        pull("team/unsigned:1");
        let printed = sandbox.fails(&verify("team/unsigned:1"));
        assert!(printed.contains("no signatures found"), "{printed}");
    };

    let registry = Distribution::start(&sandbox);
    registry.push_image("team/unsigned", &["amd64"]).await;
    let roadstead = sandbox.serve(AS_UPSTREAM);

    let mut signed = Vec::new();
    for (format, is_bundle) in FORMATS {
        registry.push_image(&format!("{format}/pulled"), &["amd64"]).await;
        let platform = registry.push_image(&format!("{format}/warmed"), &["amd64", "arm64"]).await;
        let [pulled, warmed] = ["pulled", "warmed"].map(|name| format!("{format}/{name}:1"));
        for image in [&pulled, &warmed] {
            sandbox.run(&format!(
                "cosign sign --yes --key cosign.key --recursive --use-signing-config=false --tlog-upload=false \
                 --new-bundle-format={is_bundle} {ADDRESS}/{}",
                registry.by_digest(image).await
            ));
        }
        pull(&pulled);
        sandbox.run(&verify(&pulled));
        sandbox.run(&format!("roadstead image warm --url http://{GATEWAY} --token-file {ADMIN_TOKEN_FILE} --platform linux/amd64 {warmed}"));
        signed.extend([pulled, warmed, format!("{format}/warmed@{}", digest(&platform))]);
    }

    unsigned_is_pulled_and_not_verified();
    until_idle(&roadstead).await;

    registry.stop();
    roadstead.stop();
    let _roadstead = sandbox.serve(AS_UPSTREAM);
    for image in &signed {
        sandbox.run(&verify(image));
    }
    unsigned_is_pulled_and_not_verified();
}
