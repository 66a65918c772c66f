//! Two replicas that apply the same log have the same rows, for any proposals.

use std::collections::BTreeSet;
use std::time::Duration;

use proptest::prelude::*;
use roadstead_proto::cache::entry::{ContentKind, Descriptor, EntryRef, ObjectKey, Touch};
use roadstead_proto::cache::lease::{
    AccessByHead, AcquireRequest, Completion, FetchedContent, GatewayId, LeaseKey, SessionId, TagOutcome,
};
use roadstead_proto::cache::object::EvictObjects;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::cleanup_policy::CleanupSettings;
use roadstead_proto::configuration::registry::{GroupId, LinkId, RegionId, RegistryId, UpstreamId};
use roadstead_proto::configuration::upstream::UpstreamSettings;
use roadstead_proto::day::Day;
use roadstead_proto::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::Reference;
use roadstead_proto::metadata::command::{Bootstrap, Command, CreateRegistry, Proposal, UpdateRegistry};
use roadstead_proto::metadata::fleet::Registration;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::statistics::{Counts, Series, StatisticsRow};
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;
use roadstead_state::apply;
use roadstead_state::memory::MemoryRows;

use crate::state_fixture::{StateFixture, anonymous_upstream};

fn entry() -> impl Strategy<Value = EntryRef> {
    (1u64..4, "[ab]", prop_oneof!["[xy]".prop_map(Ok), (0u8..3).prop_map(Err)]).prop_map(
        |(upstream, name, reference)| EntryRef {
            upstream: UpstreamId(upstream),
            repository: name.parse().unwrap(),
            reference: match reference {
                Ok(tag) => Reference::Tag(tag.parse().unwrap()),
                Err(seed) => Reference::Digest(Digest::sha256(&[seed])),
            },
        },
    )
}

fn child(content: &[u8]) -> Descriptor {
    let digest = Digest::sha256(content);
    Descriptor { digest, size: 1, media_type: MediaType::octet_stream(), kind: ContentKind::Manifest }
}

fn command() -> impl Strategy<Value = Command> {
    let settings = |url: String| UpstreamSettings::new("u", url.parse().unwrap());
    let bootstrap = Command::Bootstrap(Bootstrap {
        group_path: "default".into(),
        registry_name: "default".into(),
        upstreams: vec![settings("https://a.example".into()), settings("https://b.example".into())],
        auto_upstreams: false,
    });
    let acquire = (entry(), 1u64..20, 1u64..6).prop_map(|(entry, session, epoch)| {
        Command::Acquire(AcquireRequest {
            session: SessionId(session),
            key: LeaseKey::Manifest(entry.clone()),
            entry,
            upstream_epoch: Epoch(epoch),
            region: RegionId::default_region(),
            unreadable: None,
        })
    });
    let complete = (entry(), 1u64..40, any::<bool>(), any::<bool>()).prop_map(|(entry, token, content, not_here)| {
        let digest = entry.reference.digest().copied().unwrap_or(Digest::sha256(b"tagged"));
        let names = TagOutcome::Names {
            digest,
            upstream_etag: None,
            registry: content.then_some(RegistryId(1)),
            not_here: vec![],
            routing: Revision(1),
            age: std::time::Duration::ZERO,
            group: GroupId(token % 3),
        };
        Command::Complete(Completion {
            key: LeaseKey::Manifest(entry.clone()),
            token: FencingToken(token),
            began: Revision(token),
            fetched: content.then(|| FetchedContent {
                object: ObjectKey { digest, token: FencingToken(token) },
                region: RegionId::default_region(),
                size: 1,
                media_type: MediaType::octet_stream(),
                kind: ContentKind::Manifest,
                // Digests that entries have.
                children: (0..token % 3).map(|seed| child(&[seed as u8])).collect(),
                unreadable: None,
                copied: not_here,
                group: GroupId(1),
                is_prefetched: false,
            }),
            tag: Some(if not_here {
                TagOutcome::NotHere { forbidden: false, registry: Some(RegistryId(1)) }
            } else {
                names
            }),
            entry,
        })
    });
    let access_by_head = (entry(), 1u64..6, 1u64..40).prop_map(|(entry, epoch, began)| {
        Command::RecordAccess(AccessByHead {
            entry,
            upstream_epoch: Epoch(epoch),
            began: Revision(began),
            region: RegionId::default_region(),
            media_type: MediaType::octet_stream(),
            kind: ContentKind::Blob,
            group: GroupId(1),
        })
    });
    prop_oneof![
        1 => Just(bootstrap),
        1 => "[gh]".prop_map(|gateway| Command::OpenSession(Registration {
            gateway: GatewayId(gateway),
            region: RegionId::default_region(),
            address: String::new(),
            version: String::new(),
        })),
        1 => (1u64..20).prop_map(|id| Command::EndSessions(vec![SessionId(id)])),
        3 => acquire,
        3 => complete,
        1 => access_by_head,
        1 => entry().prop_map(Command::PurgeEntry),
        1 => (1u64..4).prop_map(|id| Command::PurgeUpstream(UpstreamId(id))),
        1 => (1u64..4, "https://[ab]\\.example")
            .prop_map(move |(id, url)| Command::UpdateUpstream { id: UpstreamId(id), settings: settings(url), if_updated_at: None }),
        1 => Just(Command::DropInvalidated),
        1 => Just(Command::Sweep(Timestamp(u64::MAX))),
        1 => (0u64..9).prop_map(|live_bytes| Command::EvictObjects(EvictObjects {
            region: RegionId::default_region(),
            live_bytes,
            protected: Vec::new(),
            forget_protected: live_bytes == 8,
            divided_bytes: 0,
        })),
        1 => Just(Command::CreateCleanupPolicy {
            group: GroupId(1),
            settings: CleanupSettings { enabled: true, ..CleanupSettings::default() },
        }),
        1 => Just(Command::EvictUnused { region: RegionId::default_region(), group: GroupId(1), protected: Vec::new(), confirmed: Timestamp(u64::MAX) }),
        1 => (1u64..3, any::<bool>()).prop_map(|(id, drops_tags)| Command::DropUnused { group: GroupId(1), upstream: UpstreamId(id), unused_since: Timestamp(u64::MAX / 2), drops_tags, spares_protected: true, after: None }),
        1 => (entry(), 0u32..3, 1u64..3, 0..4).prop_map(|(entry, day, registry, series)| Command::RecordStatistics(vec![StatisticsRow {
            start: Day(day).start(),
            series: Series::try_from(series).unwrap(),
            registry: Some(RegistryId(registry)),
            upstream: Some(entry.upstream),
            repository: Some(entry.repository),
            counts: Counts { pulls: 1, ..Counts::default() },
            ..StatisticsRow::default()
        }])),
        1 => (entry(), 0u64..9).prop_map(|(entry, downloads)| {
            Command::RecordUsage { region: RegionId::default_region(), touches: vec![Touch { entry, group: GroupId(downloads), downloads, downloaded_at: Timestamp(downloads) }] }
        }),
    ]
}

/// Commands for registries, upstreams and links of two groups, often with the same names and numbers.
fn configuration_command() -> impl Strategy<Value = Command> {
    let registry = || (1u64..6).prop_map(RegistryId);
    let upstream = || (1u64..8).prop_map(UpstreamId);
    let link = 1u64..16;
    let link = move || link.clone().prop_map(LinkId);
    let settings = || "[a-d]".prop_map(|host| anonymous_upstream(&host));
    prop_oneof![
        3 => ("[12]", "[xyz]", any::<bool>(), 1usize..4).prop_map(|(group, name, create_group, at_most)| {
            Command::CreateRegistry(CreateRegistry {
                group: group.parse().unwrap(),
                create_group,
                name: name.parse().unwrap(),
                description: None,
                at_most, auto_upstreams: false })
        }),
        1 => (registry(), proptest::option::of("[xyz]"), proptest::option::of(any::<bool>())).prop_map(
            |(id, name, anonymous_pull)| {
                let name = name.map(|name| name.parse().unwrap());
                Command::UpdateRegistry(UpdateRegistry { name, anonymous_pull, ..UpdateRegistry::of(id) })
            }
        ),
        1 => "[ab]".prop_map(|path| Command::CreateGroup(path.parse().unwrap())),
        1 => (1u64..4).prop_map(|id| Command::DeleteGroup(GroupId(id))),
        1 => (1u64..4, settings())
            .prop_map(|(group, settings)| Command::CreateUnlinkedUpstream { group: GroupId(group), settings }),
        2 => (registry(), proptest::collection::vec(upstream(), 0..4), 1usize..5).prop_map(|(registry, upstreams, at_most)| {
            Command::ReplaceLinks { registry, upstreams, at_most, across_groups: false }
        }),
        1 => registry().prop_map(Command::DeleteRegistry),
        1 => registry().prop_map(Command::PurgeRegistry),
        5 => (registry(), settings(), 1usize..5)
            .prop_map(|(registry, settings, at_most)| Command::CreateUpstream { registry, settings, at_most }),
        1 => (upstream(), settings())
            .prop_map(|(id, settings)| Command::UpdateUpstream { id, settings, if_updated_at: None }),
        1 => upstream().prop_map(Command::DeleteUpstream),
        4 => (registry(), upstream(), 1usize..5)
            .prop_map(|(registry, upstream, at_most)| Command::Link { registry, upstream, at_most, across_groups: false }),
        4 => (link(), 0u32..6).prop_map(|(id, position)| Command::MoveLink { id, position }),
        1 => link().prop_map(Command::Unlink),
    ]
}

/// Checks the invariants of a configuration, which hold for any proposals.
fn check_invariants(configuration: &Configuration) -> Result<(), TestCaseError> {
    let Configuration { groups, registries, upstreams, links, .. } = configuration;
    for (at, registry) in registries.iter().enumerate() {
        prop_assert!(groups.iter().any(|group| group.id == registry.group), "{registry:?} belongs to no group");
        for other in &registries[..at] {
            prop_assert!(
                (other.group, &other.name) != (registry.group, &registry.name),
                "duplicate name: {registry:?}"
            );
        }
        let registry_links: Vec<_> = links.iter().filter(|link| link.registry == registry.id).collect();
        let positions: Vec<_> = registry_links.iter().map(|link| link.position).collect();
        prop_assert_eq!(
            &positions,
            &(1..).take(positions.len()).collect::<Vec<u32>>(),
            "positions of {:?}",
            registry.id
        );
        let distinct: BTreeSet<_> = registry_links.iter().map(|link| link.upstream).collect();
        prop_assert_eq!(distinct.len(), registry_links.len(), "an upstream is linked once");
    }

    for (at, upstream) in upstreams.iter().enumerate() {
        let duplicate = upstreams[..at]
            .iter()
            .find(|other| other.group == upstream.group && other.settings.is_duplicate_of(&upstream.settings));
        prop_assert_eq!(duplicate, None, "duplicate of {:?}", upstream.id);
    }

    for link in links {
        let registry = registries.iter().find(|registry| registry.id == link.registry);
        let upstream = upstreams.iter().find(|upstream| upstream.id == link.upstream);
        let (Some(registry), Some(upstream)) = (registry, upstream) else {
            return Err(TestCaseError::fail(format!("{link:?} has no registry or upstream")));
        };
        prop_assert_eq!(registry.group, upstream.group);
    }

    Ok(())
}

proptest! {
    /// The routes of a registry depend on its upstreams: they are invalidated exactly when these change.
    #[test]
    fn every_configuration_satisfies_the_invariants(log in proptest::collection::vec(configuration_command(), 1..60)) {
        let mut state = StateFixture::new();
        let order = |configuration: &Configuration, id: RegistryId| -> Vec<_> {
            let links = configuration.links.iter().filter(|link| link.registry == id);
            let source = |id| configuration.upstreams.iter().find(|row| row.id == id).map(|row| row.settings.url.clone());
            links.map(|link| (link.upstream, source(link.upstream))).collect()
        };

        for command in log {
            let before = state.configuration();
            let applied = state.apply(command.clone());
            let after = state.configuration();

            check_invariants(&after)?;
            let is_unchanged = Configuration { revision: after.revision, ..before.clone() } == after;
            prop_assert!(applied.outcome.is_ok() || is_unchanged, "{:?} was refused and changed the configuration", command);
            prop_assert_eq!(applied.changes.is_empty(), is_unchanged, "{:?}: every change is announced", command);
            for registry in &after.registries {
                let Some(earlier) = before.registries.iter().find(|row| row.id == registry.id) else { continue };
                let order_changed = order(&before, registry.id) != order(&after, registry.id);
                prop_assert_eq!(registry.routing > earlier.routing, order_changed, "{:?}: routes are invalidated", command);
            }
        }
    }

    #[test]
    fn the_same_log_gives_the_same_rows(log in proptest::collection::vec((prop_oneof![command(), configuration_command()], 0u64..100), 1..60)) {
        let mut one = MemoryRows::default();
        let mut two = MemoryRows::default();
        let mut last_token = 0;
        for (index, (command, at)) in (1..).zip(log) {
            let proposal = Proposal { at: Timestamp(at), command };
            // The second replica decodes the proposal from its log.
            let decoded = Proposal::decode(&proposal.encode()).unwrap();
            prop_assert_eq!(&decoded, &proposal);
            let first = apply(&mut one, &proposal, Revision(index)).unwrap();
            let second = apply(&mut two, &decoded, Revision(index)).unwrap();
            prop_assert_eq!(&first, &second);
            prop_assert_eq!(&one, &two);
            if let Ok(Outcome::Acquired(roadstead_proto::cache::lease::Acquired::Granted(token))) = first.outcome {
                prop_assert!(token.0 > last_token);
                last_token = token.0;
            }
        }
    }

    #[test]
    fn time_does_not_go_back_by_small_differences_of_clocks(times in proptest::collection::vec(0u64..1000, 1..20)) {
        let mut rows = MemoryRows::default();
        let mut greatest = 0;
        for (index, at) in (1..).zip(times) {
            greatest = greatest.max(at);
            let proposal = Proposal { at: Timestamp(at), command: Command::EndSessions(vec![]) };
            apply(&mut rows, &proposal, Revision(index)).unwrap();
            let counters = roadstead_state::read::counters(&rows).unwrap();
            prop_assert_eq!(counters.now, Timestamp(greatest));
        }
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        let _ = Proposal::decode(&bytes);
        let _ = roadstead_proto::configuration::upstream::Upstream::decode(&bytes);
        let _ = roadstead_proto::cache::entry::ContentAccess::decode(&bytes);
    }
}

#[test]
fn the_ttl_survives_a_round_trip() {
    let mut settings = UpstreamSettings::new("u", "https://a.example/base/".parse().unwrap());
    settings.ttl = Duration::from_millis(1_500);
    let proposal = Proposal {
        at: Timestamp(5),
        command: Command::UpdateUpstream { id: UpstreamId(1), settings, if_updated_at: None },
    };
    assert_eq!(Proposal::decode(&proposal.encode()).unwrap(), proposal);
}
