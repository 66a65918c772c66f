//! An image that no client has pulled, and that its tag has left, is evicted first.

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::metadata::command::Command;

use crate::objects::HOUR;
use crate::state_fixture::{StateFixture, by_digest, tag};

const APP: UpstreamId = UpstreamId(1);

/// A client has pulled `tool`. Later, `app:main` has had the builds `a`, `b` and `c`, which share a layer.
fn with_three_builds() -> StateFixture {
    let mut state = StateFixture::new();
    let registry = state.registry("default", "all");
    state.upstream(registry, "hub");
    state.now.0 += HOUR;
    let (_, layer) = state.pull_image(APP, "tool", b"tool", b"tool layer");
    state.use_entry(&layer, 1);

    for build in ["a", "b", "c"] {
        state.now.0 += HOUR;
        let [index, image, configuration, layer] =
            ["index", "image", "config", "layer"].map(|part| format!("{part} {build}"));
        let blobs = [configuration.as_bytes(), b"base", layer.as_bytes()];

        state.pull_index(&tag(APP, "app", "main"), index.as_bytes(), &[image.as_bytes()]);
        state.pull_manifest(&by_digest(APP, "app", image.as_bytes()), image.as_bytes(), ContentKind::Manifest, &blobs);
        for blob in blobs {
            state.pull(&by_digest(APP, "app", blob), blob, ContentKind::Blob);
        }
    }
    state
}

fn demote_all(state: &mut StateFixture) {
    let digests = [b"index c", b"index b", b"index a"].map(|index| Digest::sha256(index)).to_vec();
    let repository = "app".parse().unwrap();
    state.propose(Command::DemoteImages { region: state.region(), upstream: APP, repository, digests }).unwrap();
}

/// Evicts one image, and returns which of the layers have gone so far.
fn evict_next(state: &mut StateFixture) -> Vec<&'static str> {
    state.evict_fully(state.storage().usage.live_bytes - 1, &[]);

    let live = state.live();
    let layers = ["tool layer", "base", "layer a", "layer b", "layer c"];
    layers.into_iter().filter(|layer| !live.contains(&Digest::sha256(layer.as_bytes()))).collect()
}

#[test]
fn builds_that_nobody_has_pulled_go_before_older_images_but_the_current_one_does_not() {
    let mut state = with_three_builds();

    demote_all(&mut state);

    assert_eq!(evict_next(&mut state), ["layer a"]);
    assert_eq!(evict_next(&mut state), ["layer a", "layer b"]);
    assert_eq!(state.storage().usage.evicted_until, None, "they say nothing about how long images are kept");
    assert_eq!(evict_next(&mut state), ["tool layer", "layer a", "layer b"]);
}

#[test]
fn a_build_is_pulled_if_its_own_layer_is_and_not_if_it_is_only_read() {
    let mut state = with_three_builds();
    for content in [&b"layer a"[..], b"base", b"image b", b"config b"] {
        state.use_entry(&by_digest(APP, "app", content), 1);
    }

    demote_all(&mut state);

    assert_eq!(evict_next(&mut state), ["layer b"]);
    assert_eq!(evict_next(&mut state), ["tool layer", "layer b"]);
}

#[test]
fn a_request_ends_the_demotion_and_another_tag_prevents_it() {
    let mut state = with_three_builds();
    state.pull_index(&tag(APP, "app", "stable"), b"index b", &[b"image b"]);

    demote_all(&mut state);
    state.use_entry(&by_digest(APP, "app", b"image a"), 1);

    assert_eq!(evict_next(&mut state), ["tool layer"]);
}
