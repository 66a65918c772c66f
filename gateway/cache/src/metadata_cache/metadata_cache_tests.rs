//! Tests what the metadata cache keeps, and for how long.

use roadstead_base::metadata::snapshot::UpstreamCredentials;
use roadstead_proto::clock::ManualClock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::{Upstream, UpstreamSettings};
use roadstead_proto::epoch::FencingToken;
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

#[test]
fn the_number_of_negative_entries_is_limited() {
    let cache = metadata_cache();
    let view = view();
    for number in 0..3 * limits::NEGATIVE_ANSWERS_MAX {
        let repository = format!("flood/{number}").parse().unwrap();
        let reference = "x".parse().unwrap();
        let key = RequestKey::of_tag(EntryRef { upstream: view.upstream.id, repository, reference });
        cache.failures.insert(&view, key, Ok(UpstreamMiss::NotFound));
    }
    assert!(cache.failures.entries.count() <= limits::NEGATIVE_ANSWERS_MAX, "{}", cache.failures.entries.count());
}

#[test]
fn rows_that_were_requested_before_a_purge_are_not_kept() {
    let cache = metadata_cache();
    let view = view();
    let tag = || cache.tag(&view, &"a".parse().unwrap(), &"x".parse().unwrap());
    let entry = TagEntry {
        digest: Digest::sha256(b"x"),
        checked_at: NOW,
        created_at: NOW,
        updated_at: NOW,
        upstream_etag: None,
        gone_since: None,
        upstream_epoch: view.upstream.epoch,
    };
    let requested = tag();
    requested.set_entry(entry.clone());
    assert!(tag().entry().is_some());
    cache.forget();
    requested.set_entry(entry);
    assert!(tag().entry().is_none());
}
