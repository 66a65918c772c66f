//! Tests what the metadata cache keeps, and for how long.

use roadstead_metadata::snapshot::UpstreamCredentials;
use roadstead_proto::cache::entry::Absence;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::{GroupId, RegistryId};
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::{FencingToken, Revision};
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::time::Timestamp;
use roadstead_state::memory::InMemoryMeta;
use roadstead_upstream::error::UpstreamMiss;

use super::*;

const NOW: Timestamp = Timestamp(1_000_000);

fn metadata_cache() -> MetadataCache {
    let clock = Arc::new(ManualClock::at(NOW));
    let meta = InMemoryMeta::new(Arc::clone(&clock) as _);
    MetadataCache::new(Arc::new(meta), RegionId::default_region(), clock)
}

fn view() -> UpstreamView {
    let upstream = Upstream {
        id: UpstreamId(1),
        group: GroupId(1),
        settings: UpstreamSettings::new("first", "http://127.0.0.1:1".parse().unwrap()),
        epoch: Epoch(1),
        created_at: NOW,
        updated_at: NOW,
    };
    UpstreamView::new(upstream, std::sync::Arc::default(), UpstreamCredentials::Anonymous)
}

#[test]
fn an_object_whose_read_has_timed_out_is_not_read_for_a_while() {
    let clock = Arc::new(ManualClock::at(NOW));
    let failures = RecentFailures::new(Arc::clone(&clock) as _);
    let object = ObjectKey { digest: Digest::sha256(b"a"), token: FencingToken(1) };
    for (seconds, is_silent) in [(0, false), (5, true)] {
        failures.read_failed(object, std::time::Duration::from_secs(seconds));
        assert_eq!(failures.is_silent(&object), is_silent, "after {seconds} s");
    }
    clock.advance(std::time::Duration::from_secs(15));
    assert!(!failures.is_silent(&object));
}

/// The caches of rows limit only their number, so the sizing guide depends on the size of each.
#[test]
fn the_rows_of_a_build_take_little_memory() {
    const BUILDS: i64 = 1000;
    let (cache, view) = (metadata_cache(), view());
    let repository: RepositoryName = "shop/app".parse().unwrap();
    let absence = Absence { upstream: view.upstream.id, asked_at: NOW, times: 1 };
    let media_type: MediaType = "application/vnd.oci.image.manifest.v1+json".parse().unwrap();

    let tags = allocation_counter::measure(|| {
        for build in 0..BUILDS {
            let tag = cache.tag(&view, &repository, &format!("build-{build}").parse().unwrap());
            tag.set_absence(RegistryId(1), absence, Revision(1));
        }
    });
    let platforms = allocation_counter::measure(|| {
        for build in 0..BUILDS {
            let digest = Digest::sha256(&build.to_be_bytes());
            let platform = Descriptor { digest, size: 1, media_type: media_type.clone(), kind: ContentKind::Manifest };
            cache.insert_manifest(&view, &repository, &Digest::sha256(b"index"), &[platform]);
        }
    });

    let (tag, platform) = (tags.bytes_current / BUILDS, platforms.bytes_current / BUILDS);
    assert!(tag < 600 && platform < 700, "a tag takes {tag} bytes, and a platform of an index {platform}");
}

#[test]
fn the_number_of_negative_entries_is_limited() {
    let cache = metadata_cache();
    let view = view();
    for number in 0..3 * limits::NEGATIVE_ANSWERS_MAX {
        let repository = format!("flood/{number}").parse().unwrap();
        let reference = "x".parse().unwrap();
        let key = RequestKey::of_tag(EntryRef { upstream: view.upstream.id, repository, reference });
        cache.failures.insert(&view, key, UpstreamMiss::NOT_FOUND);
    }
    assert!(cache.failures.entries.count() <= limits::NEGATIVE_ANSWERS_MAX, "{}", cache.failures.entries.count());
}

#[test]
fn rows_that_were_requested_before_a_purge_are_not_kept() {
    let cache = metadata_cache();
    let view = view();
    let tag = || cache.tag(&view, &"a".parse().unwrap(), &"x".parse().unwrap());
    let entry = TagEntry::confirmed(None, Digest::sha256(b"x"), view.upstream.epoch, NOW);
    let requested = tag();
    requested.set_entry(entry.clone());
    assert!(tag().entry().is_some());
    cache.forget();
    requested.set_entry(entry);
    assert!(tag().entry().is_none());
}

#[test]
fn an_eviction_drops_only_its_own_rows_also_if_they_arrive_late() {
    let cache = metadata_cache();
    let view = Arc::new(view());
    let digest = Digest::sha256(b"x");
    let repositories: [RepositoryName; 2] = ["evicted", "kept"].map(|name| name.parse().unwrap());
    let access = ContentAccess {
        size: 1,
        media_type: MediaType::octet_stream(),
        kind: ContentKind::Blob,
        created_at: NOW,
        create_revision: Revision(1),
        upstream_epoch: view.upstream.epoch,
    };

    let insert = |generation| {
        for repository in &repositories {
            cache.insert_if_current(
                generation,
                &view,
                repository,
                &digest,
                AccessibleContent { access: access.clone(), location: None },
            );
        }
    };
    let cached = || repositories.each_ref().map(|repository| cache.cached(&view, repository, &digest).is_some());

    let before = cache.generation();
    insert(before);

    let entry = EntryRef {
        upstream: view.upstream.id,
        repository: repositories[0].clone(),
        reference: Reference::Digest(digest),
    };
    cache.forget_evicted(&[entry], |_| Some(Arc::clone(&view)));
    assert_eq!(cached(), [false, true]);

    insert(before);
    assert_eq!(cached(), [false, true]);

    insert(cache.generation());
    assert_eq!(cached(), [true, true]);
}

#[test]
fn a_confirmation_that_was_not_shared_never_outranks_another_digest() {
    let cache = metadata_cache();
    let view = view();
    let tag = cache.tag(&view, &"a".parse().unwrap(), &"x".parse().unwrap());
    let ago = |seconds| NOW.before(std::time::Duration::from_secs(seconds));
    let answer = |content: &[u8], at| TagEntry::confirmed(None, Digest::sha256(content), view.upstream.epoch, at);
    let latest = || tag.entry().map(|entry| (entry.digest, entry.checked_at)).unwrap();
    let (old, new) = (answer(b"old", ago(9)), answer(b"new", ago(3)));
    let is_announced = true;

    tag.set_entry(old.clone());
    assert!(tag.reconfirm(&answer(b"old", ago(1))));
    tag.merge_entry(answer(b"old", ago(5)), is_announced, NOW);
    assert_eq!(latest(), (old.digest, ago(1)), "a record of the same digest does not age the tag");

    tag.merge_entry(new.clone(), is_announced, NOW);
    assert_eq!(latest(), (new.digest, ago(3)));
    assert!(!tag.reconfirm(&answer(b"old", NOW)), "the response was on its way while the tag moved");
    assert_eq!(latest(), (new.digest, ago(3)));
}
