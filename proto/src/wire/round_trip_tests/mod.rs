//! Encoded values decode to the same value, and arbitrary bytes give an error, never a panic.

mod checks;
mod notices;
mod statistics;
mod strategies;

use std::time::Duration;

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;

use self::strategies::*;
use super::*;
use crate::cache::entry::Absence;
use crate::cache::entry::{
    BlobLocation, ContentAccess, Descriptor, EntryRef, Route, TagAnswer, TagEntry, TagKey, Usage,
};
use crate::cache::lease::{GatewayId, LeaseKey, SessionId};
use crate::cache::object::{
    EvictObjects, EvictionPosition, GroupUsage, Retired, RetiredObject, StorageQuery, StorageView, StoreUsage,
    StoredObject,
};
use crate::configuration::cleanup_policy::{CleanupPolicy, CleanupRun};
use crate::configuration::identity_provider::{GitLabInstance, IdentityProvider, SignInRule};
use crate::configuration::registry::{
    Group, GroupId, IdentityProviderId, Link, LinkId, Registry, RegistryId, SignInRuleId, SigningKeyId, TokenId,
    UpstreamId,
};
use crate::configuration::secret::SealedSecret;
use crate::configuration::token::{SigningKey, Token};
use crate::configuration::upstream::{Credentials, Upstream, UpstreamSettings};
use crate::configuration::{Configuration, ConfigurationQuota};
use crate::epoch::{Epoch, FencingToken, Revision};
use crate::image::digest::Digest;
use crate::image::full_name::FullName;
use crate::image::name::Reference;
use crate::image::tag_history::SeenDigest;
use crate::metadata::command::{Command, Proposal, PutToken};
use crate::metadata::fleet::{Fleet, FleetMember, Registration};
use crate::metadata::outcome::{Change, Changed, Outcome, WatchEvent};
use crate::metadata::query::{
    AllowancesQuery, CachedEntryQuery, ConfigurationQuery, Consistency, ContentView, DryRunQuery, EntryCounts,
    EntryCountsQuery, EntryPage, EntryQuery, EntryUsageQuery, FetchedFromQuery, RouteQuery, SignOutQuery,
    TagEntryQuery, TokenView, TokensQuery, UpstreamContent,
};
use crate::metadata::refusal::Refusal;
use crate::metadata::row::{Children, Counters, EntryCount, EntryUse, Indexed, LastUse, Lease, Purge, Session};
use crate::metadata::{AnyAnswer, AnyQuery};
use crate::time::Timestamp;

#[track_caller]
fn assert_round_trip<R: Record + PartialEq + std::fmt::Debug>(value: &R) {
    assert_eq!(R::decode(&value.encode()).as_ref(), Ok(value));
}

#[track_caller]
fn assert_query_round_trip(query: AnyQuery) {
    assert_round_trip(&ReadRequest { query, consistency: Consistency::Local });
}

/// Decodes the bytes. A decoded value must survive another round trip.
#[track_caller]
fn decode_does_not_panic<R: Record + PartialEq + std::fmt::Debug>(bytes: &[u8]) {
    if let Ok(value) = R::decode(bytes) {
        assert_round_trip(&value);
    }
}

/// Checks every record type.
#[track_caller]
fn no_decoding_panics(bytes: &[u8]) {
    decode_does_not_panic::<Counters>(bytes);
    decode_does_not_panic::<Group>(bytes);
    decode_does_not_panic::<Registry>(bytes);
    decode_does_not_panic::<Link>(bytes);
    decode_does_not_panic::<SealedSecret>(bytes);
    decode_does_not_panic::<Credentials>(bytes);
    decode_does_not_panic::<UpstreamSettings>(bytes);
    decode_does_not_panic::<Upstream>(bytes);
    decode_does_not_panic::<Token>(bytes);
    decode_does_not_panic::<BlobLocation>(bytes);
    decode_does_not_panic::<ContentAccess>(bytes);
    decode_does_not_panic::<TagEntry>(bytes);
    decode_does_not_panic::<Route>(bytes);
    decode_does_not_panic::<Descriptor>(bytes);
    decode_does_not_panic::<Usage>(bytes);
    decode_does_not_panic::<Purge>(bytes);
    decode_does_not_panic::<SigningKey>(bytes);
    decode_does_not_panic::<LastUse>(bytes);
    decode_does_not_panic::<CleanupPolicy>(bytes);
    decode_does_not_panic::<Children>(bytes);
    decode_does_not_panic::<EntryUse>(bytes);
    decode_does_not_panic::<IdentityProvider>(bytes);
    decode_does_not_panic::<SignInRule>(bytes);
    decode_does_not_panic::<GitLabInstance>(bytes);
    decode_does_not_panic::<ReadRequest>(bytes);
    decode_does_not_panic::<AnyAnswer>(bytes);
    decode_does_not_panic::<TokenView>(bytes);
    decode_does_not_panic::<Indexed>(bytes);
    decode_does_not_panic::<EntryCount>(bytes);
    decode_does_not_panic::<EntryPage>(bytes);
    decode_does_not_panic::<EntryCounts>(bytes);
    decode_does_not_panic::<Session>(bytes);
    decode_does_not_panic::<Lease>(bytes);
    decode_does_not_panic::<Proposal>(bytes);
    decode_does_not_panic::<Configuration>(bytes);
    decode_does_not_panic::<ContentView>(bytes);
    decode_does_not_panic::<Result<Outcome, Refusal>>(bytes);
    decode_does_not_panic::<WatchEvent>(bytes);
    decode_does_not_panic::<KeepAlive>(bytes);
    decode_does_not_panic::<AwaitRelease>(bytes);
    decode_does_not_panic::<Fleet>(bytes);
    decode_does_not_panic::<LeaseKey>(bytes);
}

proptest! {
    #[test]
    fn commands_survive_a_round_trip(at in time(), command in command(), quota in option::of(any::<(u64, u64, bool, Option<u64>, bool)>())) {
        let command = match quota {
            Some((per_group, total, open_shared_upstreams, revision, remembers_removals)) => {
                let if_unchanged_since = revision.map(Revision);
                let quota = ConfigurationQuota { per_group, total };
                let command = Box::new(command);
                Command::Within { quota, open_shared_upstreams, if_unchanged_since, remembers_removals, keeps_cooldowns: !remembers_removals, searched_max: remembers_removals.then_some(20), command }
            }
            None => command,
        };
        assert_round_trip(&Proposal { at, command: command.clone() });
        if quota.is_none() {
            assert_round_trip(&Proposal { at, command: Command::Transaction(vec![command.clone(); 2]) });
        }
        assert_query_round_trip(AnyQuery::DryRun(DryRunQuery(vec![Proposal { at, command }])));
    }

    #[test]
    fn configuration_rows_survive_a_round_trip(
        settings in settings(),
        token in put_token(),
        numbers in any::<(u64, u64, u64, u64, u64, u32, bool)>(),
        texts in (".{0,9}", option::of(".{0,9}")),
        (at, warm_up) in ((time(), time()), option::of(warm_up())),
    ) {
        let (a, b, c, d, e, position, anonymous_pull) = numbers;
        let (name, description) = texts;
        let (created_at, updated_at) = at;

        assert_round_trip(&Group { webhooks: Vec::new(), id: GroupId(a), path: name.clone(), rules: group_rules(), teams: Default::default(), created_at });
        assert_round_trip(&Link { id: LinkId(a), registry: RegistryId(b), upstream: UpstreamId(c), position });

        let id = RegistryId(a);
        let group = GroupId(b);
        let routing = Revision(c);
        let new = Registry::new(id, group, name, routing, created_at);
        assert_round_trip(&Registry { description, anonymous_pull, warm_up, updated_at, prefix: "ci".parse().ok(), ..new });
        assert_round_trip(&Upstream { id: UpstreamId(a), group, settings, epoch: Epoch(d), created_at, updated_at });

        let PutToken { name, hash, group, role, expires_at } = token;
        assert_round_trip(&Token { check: None, all_groups: false, rotation: None, id: TokenId(a), name, hash, group, role, created_at, expires_at });
        assert_round_trip(&Counters {
            now: created_at,
            last_group: a,
            last_registry: b,
            last_upstream: c,
            last_link: d,
            last_token: e,
            last_signing_key: a,
            last_identity_provider: b,
            last_sign_in_rule: c,
            configuration: Revision(position.into()),
            last_swept_purge: Epoch(d),
            restored_at: updated_at,
            last_recall: Revision(a),
            last_revocation: Revision(b),
            company_binds_groups: a > b,
        });
    }

    #[test]
    fn entry_rows_survive_a_round_trip(
        key in object(),
        descriptor in descriptor(),
        numbers in any::<(u64, u64, u64, u64)>(),
        etag in option::of(".{0,9}"),
        gone_since in option::of(time()),
        not_here in vec(any::<(u64, u64, u32)>(), 0..4),
        region in region(),
    ) {
        let (size, a, b, c) = numbers;
        let created_at = Timestamp(a);
        let updated_at = Timestamp(b);
        let upstream_epoch = Epoch(c);

        assert_round_trip(&BlobLocation { key, size, stored_at: created_at });
        let Descriptor { digest, media_type, kind, .. } = descriptor.clone();
        assert_round_trip(&descriptor);
        let create_revision = Revision(b);
        assert_round_trip(&ContentAccess { size, media_type, kind, created_at, create_revision, upstream_epoch });

        let checked_at = Timestamp(size);
        let upstream_etag = etag.clone();
        let history = [SeenDigest { digest, first_seen_at: created_at, last_seen_at: checked_at, left_at: Some(created_at), returned_at: Some(checked_at) }].into_iter().collect();
        let answer = match gone_since {
            None => TagAnswer::Image,
            Some(Timestamp(0)) if created_at == Timestamp(0) => TagAnswer::Missing,
            Some(Timestamp(0)) => TagAnswer::Withdrawn,
            Some(since) => TagAnswer::Gone { since },
        };
        let row = TagEntry { digest, checked_at, created_at, updated_at, upstream_etag, answer, upstream_epoch, history };
        assert_round_trip(&row);
        let tag = EntryRef { upstream: UpstreamId(1), repository: "a".parse().unwrap(), reference: "x".parse().unwrap() };
        assert_round_trip(&WatchEvent::Changed(Change { revision: Revision(7), kind: Changed::Tag(tag.clone(), Box::new(row)) }));

        let absence =
            |(id, at, times)| Absence { upstream: UpstreamId(id), asked_at: Timestamp(at), times };
        let not_here = not_here.into_iter().map(absence).collect();
        let previous = gone_since.map(|_| EntryRef { upstream: UpstreamId(a), ..tag.clone() });
        assert_round_trip(&Route { served: tag, previous, not_here, routing: Revision(b) });

        assert_round_trip(&Usage { downloads: size, downloaded_at: created_at });
        assert_round_trip(&Purge { epoch: upstream_epoch, at: created_at });
        let gateway = etag.unwrap_or_default();
        assert_round_trip(&Session { address: gateway.clone(), version: gateway.clone(), gateway, region, opened_at: created_at });
        assert_round_trip(&Lease { session: SessionId(a), token: FencingToken(b) });
    }

    #[test]
    fn responses_survive_a_round_trip(
        outcome in outcome(),
        report in report(),
        entry in entry(),
        key in lease_key(),
        (location, access, descriptor) in (option::of(location()), option::of(content_access()), option::of(descriptor())),
        elsewhere in vec((region(), location()), 0..3),
        numbers in any::<(u64, u64, bool)>(),
        (name, region) in (".{0,9}", region()),
    ) {
        let (a, b, fetched) = numbers;

        assert_round_trip(&outcome);
        assert_round_trip(&key);
        assert_round_trip(&KeepAlive { session: SessionId(a), report: report.clone() });
        assert_round_trip(&AwaitRelease { key, token: FencingToken(a), patience: Duration::from_millis(b) });
        assert_round_trip(&WatchEvent::Progress(Revision(a)));
        assert_round_trip(&WatchEvent::Changed(Change { revision: Revision(a), kind: Changed::Configuration }));
        assert_round_trip(&WatchEvent::Changed(Change { revision: Revision(b), kind: Changed::Purged(entry.clone()) }));
        assert_round_trip(&WatchEvent::Changed(Change { revision: Revision(b), kind: Changed::Evicted(vec![entry.clone()]) }));

        let mut queries = vec![AnyQuery::Configuration(ConfigurationQuery), AnyQuery::Usage(EntryUsageQuery(entry.clone())), AnyQuery::Entry(CachedEntryQuery(entry.clone()))];
        if let Reference::Tag(tag) = entry.reference {
            let upstream = entry.upstream;
            let repository = entry.repository;
            let registry = RegistryId(a);
            queries.push(AnyQuery::Route(RouteQuery(TagKey { registry, repository: repository.clone(), tag: tag.clone() })));
            queries.push(AnyQuery::IsSignedOut(SignOutQuery { owner: repository.to_string(), ends_at: Timestamp(upstream.0) }));
            queries.push(AnyQuery::FetchedFrom(FetchedFromQuery { upstream, repository: repository.clone() }));
            let (upstreams, digest) = (vec![upstream], fetched.then(|| Digest::sha256(b"")));
            queries.push(AnyQuery::Facts(crate::records::facts::FactsQuery {
                group: GroupId(1),
                name: FullName::from_stored("a.io/b"),
                upstreams,
                repository: repository.clone(),
                digests: Vec::from_iter(digest),
                with_lineage: true,
                with_platforms: false,
            }));
            queries.push(AnyQuery::TagEntry(TagEntryQuery { upstream, repository, tag }));
        }

        for (query, consistency) in queries.into_iter().zip([Consistency::Local, Consistency::Linearizable].into_iter().cycle()) {
            assert_round_trip(&ReadRequest { query, consistency });
        }

        let reusable_from = if fetched { vec!["team/app".parse().unwrap()] } else { Vec::new() };
        let upstreams = vec![UpstreamContent { upstream: UpstreamId(b), access, descriptor, reusable_from }];
        assert_round_trip(&ContentView { revision: Revision(a), location, upstreams, elsewhere });

        let registration = Registration { gateway: GatewayId(name.clone()), region, address: name.clone(), version: name };
        let circuits = report.circuits.clone();
        let outdated_secrets = report.outdated_secrets.clone();
        let member = FleetMember {
            session: SessionId(a),
            registration,
            opened_at: Timestamp(b),
            report: fetched.then_some(report),
            last_report_ago: Duration::from_millis(a),
        };
        let wrong_clocks = vec![crate::time::WrongClock { owner: "node 2".to_owned(), compared_with: "node 1".to_owned(), ahead_ms: -7 }];
        assert_round_trip(&Fleet { gateways: vec![member], circuits, wrong_clocks, outdated_secrets });
    }

    #[test]
    fn access_and_cleanup_rows_survive_a_round_trip(
        sealed in sealed(),
        public in any::<[u8; 32]>(),
        token in put_token(),
        (a, b) in any::<(u64, u64)>(),
        (created_at, updated_at, maybe) in (time(), time(), option::of(time())),
        (cleanup, deleted) in (cleanup(), any::<(u64, u64)>()),
        (provider, sign_in_rule, url, rules) in (provider(), sign_in_rule(), web_url(), project_rules()),
    ) {
        let key = SigningKey { id: SigningKeyId(a), sealed, public, created_at, retired_at: maybe };
        assert_round_trip(&key);
        assert_round_trip(&LastUse { at: created_at });

        let PutToken { name, hash, group, role, expires_at } = token;
        let token = Token { check: None, all_groups: false, rotation: None, id: TokenId(a), name, hash, group, role, created_at, expires_at };
        let tokens = vec![TokenView { token, last_used_at: maybe }];
        assert_round_trip(&AnyAnswer::Tokens(tokens));
        assert_query_round_trip(AnyQuery::Tokens(TokensQuery(maybe.map(|at| GroupId(at.0)))));

        let finished_in = vec!["eu".parse().unwrap()];
        let run = CleanupRun { at: updated_at, unused_since: created_at, deleted_objects: deleted.0, deleted_bytes: deleted.1, finished_in };
        assert_round_trip(&EntryUse { at: created_at, groups: [GroupId(created_at.0)].into() });
        assert_round_trip(&Children(vec![Digest::Sha256(public), Digest::sha256(&public)]));
        let policy = CleanupPolicy {
            group: GroupId(b),
            settings: cleanup,
            next_run_at: maybe,
            last_run: maybe.map(|_| run),
            created_at,
            updated_at,
        };
        assert_round_trip(&policy);

        let provider = IdentityProvider { id: IdentityProviderId(a), settings: provider, created_at, updated_at };
        assert_round_trip(&provider);
        let rule = SignInRule { id: SignInRuleId(a), settings: sign_in_rule, admission: Revision(a), created_at, updated_at };
        assert_round_trip(&rule);
        let gitlab = GitLabInstance { url, rules, admission: Revision(a), updated_at };
        assert_round_trip(&gitlab);

        assert_round_trip(&Configuration {
            revision: Revision(a),
            signing_keys: vec![key],
            cleanup_policies: vec![policy],
            identity_providers: vec![provider],
            sign_in_rules: vec![rule],
            gitlab: maybe.map(|_| gitlab),
            ..Configuration::default()
        });
    }

    #[test]
    fn entry_pages_survive_a_round_trip(
        entries in vec(cached(), 0..4),
        (search, total) in (option::of(".{0,9}"), option::of(any::<u64>())),
        (upstream, page, per_page) in any::<(u64, u64, usize)>(),
        (has_next, is_cut) in any::<(bool, bool)>(),
        kind in kind(),
    ) {
        assert_round_trip(&Indexed { kind, descriptors: 7, other_group: Some(GroupId(page)) });
        assert_round_trip(&EntryCount { epoch: Epoch(upstream), entries: page, descriptors: upstream, tags: page, other_groups_tags: [(GroupId(upstream), page)].into(), other_groups: [(GroupId(page), upstream)].into() });
        assert_round_trip(&EntryCounts(vec![(UpstreamId(upstream), EntryCount { epoch: Epoch(page), entries: upstream, descriptors: page, tags: page, other_groups_tags: [(GroupId(upstream), page)].into(), other_groups: [].into() })]));
        assert_query_round_trip(AnyQuery::EntryCounts(EntryCountsQuery));
        assert_query_round_trip(AnyQuery::Allowances(AllowancesQuery));
        assert_query_round_trip(AnyQuery::Entries(EntryQuery { upstream: UpstreamId(upstream), repository: entries.first().map(|cached| cached.entry.repository.clone()), search, reserved: page % 2 == 0, page, per_page, after: page.to_be_bytes().to_vec() }));
        assert_round_trip(&AnyAnswer::Entry(entries.first().cloned()));
        assert_round_trip(&AnyAnswer::Entries(EntryPage { entries, has_next, total, is_cut, end: page.to_be_bytes().to_vec() }));
    }

    #[test]
    fn stored_objects_survive_a_round_trip(
        (object, kind, at) in (object(), kind(), time()),
        (size, revision, count) in any::<(u64, u64, u64)>(),
        is_live in any::<bool>(),
    ) {
        let protected_position = (size > 9).then_some(EvictionPosition::protected(at));
        let group = GroupId(count);
        assert_round_trip(&StoredObject { size, kind, last_used: at, protected_position, group, is_unread: is_live });
        assert_round_trip(&GroupUsage { bytes: size, unread_bytes: count });
        assert_round_trip(&RetiredObject { size, retired_at: at });
        let usage = StoreUsage { live_objects: count, live_bytes: size, retired_objects: revision, retired_bytes: count, evicted_until: is_live.then_some(at) };
        let retired = Retired { revision: Revision(revision), object, size, retired_at: at, is_live };
        assert_round_trip(&AnyAnswer::Storage(StorageView { usage, retired: vec![retired] }));
        let region = crate::configuration::registry::RegionId::default_region();
        assert_query_round_trip(AnyQuery::Storage(StorageQuery { region: region.clone(), after: Revision(revision) }));
        let eviction = EvictObjects { region: region.clone(), live_bytes: size, protected: vec!["a/**:1.*".parse().expect("a pattern")], forget_protected: is_live, divided_bytes: count };
        assert_round_trip(&eviction);
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(bytes in vec(any::<u8>(), 0..200)) {
        no_decoding_panics(&bytes);
    }

    /// Takes valid commands and changes, drops or duplicates some bytes. Such input reaches more of the decoder than
    /// random bytes do.
    #[test]
    fn decoding_damaged_commands_does_not_panic(
        command in command(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>(), 0_u8..3), 1..4),
    ) {
        let mut bytes = Proposal { at: Timestamp(1), command }.encode();
        for (at, byte, kind) in damage {
            let at = at.index(bytes.len());
            match kind {
                0 => bytes[at] = byte,
                1 if bytes.len() > 1 => { bytes.remove(at); }
                _ => bytes.insert(at, byte),
            }
        }
        no_decoding_panics(&bytes);
        // Nested messages are nearly valid as other record types.
        for start in [2, 4, 6, 8, 10, 12] {
            no_decoding_panics(bytes.get(start..).unwrap_or_default());
        }
    }
}
