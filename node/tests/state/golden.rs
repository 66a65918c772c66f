//! The persisted bytes. A change of them needs a new `FORMAT_VERSION`, unless the last release can read the result.
//!
//! `UPDATE_GOLDEN=1` writes the files in `tests/golden` instead of comparing them.

use roadstead_proto::cache::entry::{
    Absence, BlobLocation, ContentAccess, ContentKind, EntryRef, ObjectKey, Route, TagAnswer, TagEntry, TagKey,
};
use roadstead_proto::cache::lease::{AcquireRequest, Completion, FetchedContent, LeaseKey, SessionId};
use roadstead_proto::cache::object::{
    EvictObjects, EvictionPosition, GroupUsage, RetiredObject, SizedObject, StoreUsage, StoredObject,
};
use roadstead_proto::cache::source::{RepositorySource, SourceCount, SourceDerivation, SourceHost, SourceKey};
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::cleanup_policy::{Cadence, CleanupPolicy, CleanupRun, CleanupSettings, KeepDays};
use roadstead_proto::configuration::decision::{DecisionKind, DigestDecision};
use roadstead_proto::configuration::gitlab_project_rules::{ProjectRule, ProjectRules};
use roadstead_proto::configuration::hold::{Hold, HoldRequest};
use roadstead_proto::configuration::identity_provider::{
    Claim, Claims, GitLabInstance, IdentityProvider, Jwks, ProviderKind, ProviderSettings, SignInRule,
    SignInRuleSettings,
};
use roadstead_proto::configuration::registry::{
    Group, GroupId, GroupRef, IdentityProviderId, LinkId, RegionId, RegistryId, SignInRuleId, SigningKeyId, TokenId,
    UpstreamId,
};
use roadstead_proto::configuration::rule::{Effect, GroupRules, Rule, Rules};
use roadstead_proto::configuration::secret::SealedSecret;
use roadstead_proto::configuration::team::{Team, Teams};
use roadstead_proto::configuration::token::{Role, SigningKey, TokenHash, TokenUse};
use roadstead_proto::configuration::upstream::{CredentialId, UpstreamSettings};
use roadstead_proto::day::Day;
use roadstead_proto::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::image::digest::{Algorithm, Digest, encode_hex};
use roadstead_proto::image::full_name::FullName;
use roadstead_proto::image::media_type::MediaType;
use roadstead_proto::image::name::{Reference, RepositoryName, Tag};
use roadstead_proto::image::tag_history::SeenDigest;
use roadstead_proto::metadata::command::{
    Command, CreateRegistry, CreateToken, Proposal, UpdateCleanupPolicy, UpdateRegistry,
};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::{Children, EntryCount, EntryUse, Indexed, LastUse};
use roadstead_proto::pb::meta::v1 as pb;
use roadstead_proto::records::checks::{CoverageClass, ScanNumber, ScanOffsets};
use roadstead_proto::records::facts::{DigestRecord, FactsCount};
use roadstead_proto::records::marks::{FormerRegion, LogPosition, Marks, MarksHistory, Period, RecordMarks};
use roadstead_proto::records::platforms::{PlatformPulls, PulledPlatform};
use roadstead_proto::records::pulls::{AccountPulls, MigrationStage, PullVariant, PullsKey, RecordMigration};
use roadstead_proto::records::statistics::{
    Counts, HalfHourCounts, PullerKey, RowCount, Series, StatisticsRow, WeekCounts,
};
use roadstead_proto::records::statistics::{LostGateway, PullerCount};
use roadstead_proto::records::story::Story;
use roadstead_proto::time::Timestamp;
use roadstead_proto::wire::Record;
use roadstead_state::table::{
    self, ADMIN_TOKENS, CONTENT_ACCESS, COUNTERS, DECISIONS, DIGEST_ORIGINS, DecisionKey, EVICTION_ORDER, GROUP_USAGE,
    INDEXED, IndexKey, Key, LEASES, LOCATIONS, PARENTS, PINS, PREFIXES, PinKey, REFERENCES, RETIRED_OBJECTS, ROUTES,
    SIGN_OUTS, STORE_USAGE, STORIES, SignOutKey, StorySeries, TAGS, Table, TableId, USAGE, Unterminated, Value,
    eviction_key, parent_key,
};

const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

fn digest() -> Digest {
    Digest::sha256(b"")
}

fn hex(bytes: &[u8]) -> String {
    encode_hex(bytes).replace(EMPTY, "<sha256>")
}

/// The encodings of some values, one in each line. They are compared with their file at the end of the test.
struct Golden {
    file: String,
    lines: String,
}

impl Golden {
    fn new(name: &str) -> Self {
        Self { file: format!("{}/tests/golden/{name}.txt", env!("CARGO_MANIFEST_DIR")), lines: String::new() }
    }

    #[track_caller]
    fn add<R: Record + PartialEq + std::fmt::Debug>(&mut self, value: &R) {
        assert_eq!(R::decode(&value.encode()).as_ref(), Ok(value));
        let name = std::any::type_name::<R>().rsplit("::").next().unwrap();
        self.lines += &format!("{name} {}\n", hex(&value.encode()));
    }
}

impl Drop for Golden {
    fn drop(&mut self) {
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(&self.file, &self.lines).unwrap();
        } else if !std::thread::panicking() {
            assert_eq!(self.lines, std::fs::read_to_string(&self.file).unwrap(), "{}", self.file);
        }
    }
}

fn object() -> ObjectKey {
    ObjectKey { digest: digest(), token: FencingToken(3) }
}

fn tag_entry() -> EntryRef {
    EntryRef {
        upstream: UpstreamId(2),
        repository: "library/x".parse().unwrap(),
        reference: Reference::Tag("1.0".parse().unwrap()),
    }
}

#[test]
fn table_numbers() {
    let mut golden = Golden::new("tables");
    for table in TableId::ALL {
        golden.lines += &format!("{} {}\n", table.id(), table.name());
        assert_eq!(TableId::from_id(table.id()), Some(table));
    }
}

#[test]
fn pulls_and_findings() {
    let mut golden = Golden::new("pulls_and_findings");
    let variant = PullVariant {
        upstream: Some(UpstreamId(1)),
        host: Some("a".to_owned()),
        tag: "b".parse().ok(),
        rule: Some("c".to_owned()),
        platform: Some(digest()),
        counts: Counts { lookups: 2, ..Counts::default() },
    };
    golden.add(&AccountPulls { variants: vec![variant] });
    golden.add(&RecordMigration { stage: MigrationStage::Findings.into(), after: Some(vec![1]) });
    golden.add(&ScanNumber { number: 1 });
    golden.add(&ScanOffsets { offsets: vec![1, 2047] });
    golden.add(&CoverageClass { used_on: 1, scan_expires_at: 2 });
    golden.add(&Proposal { at: Timestamp(1), command: Command::MigrateRecords });

    for overflow_tag in [None, "b".parse().ok()] {
        let (repository, account) = ("a".parse().unwrap(), "c".to_owned());
        let key = PullsKey { group: GroupId(1), repository, digest: digest(), overflow_tag, account };
        golden.lines += &format!("PullsKey {}\n", hex(&table::PULLS.key_bytes(key)));
    }
}

#[test]
fn keys_of_pullers() {
    let served = PullerKey {
        group: GroupId(1),
        repository: "a".parse().unwrap(),
        digest: Digest::Sha256([7; 32]),
        upstream: Some(UpstreamId(2)),
        host: None,
        account: "b".to_owned(),
        tag: "c".parse().ok(),
        rule: None,
    };
    let refused = PullerKey { upstream: None, tag: None, rule: Some("d".to_owned()), ..served.clone() };
    let with_host = PullerKey { host: Some("e/@".to_owned()), ..served.clone() };
    let by_digest = PullerKey { tag: None, ..with_host.clone() };

    for (key, end) in [
        (served, "000000000000000262006300"),
        (refused, "00000000000000006200006400"),
        (with_host, "000000000000000262006340652f4000"),
        (by_digest, "0000000000000002620040652f4000"),
    ] {
        let bytes = table::PULLERS.key_bytes(&key);
        assert_eq!(hex(&bytes), format!("0000000000000001610001{}{end}", "07".repeat(32)));
        assert_eq!(table::PULLERS.row((bytes, Vec::new())).try_key(), Some(key));
    }

    let count = table::PULLER_COUNTS.key_bytes(table::PullerCountKey(Some(GroupId(1))));
    assert_eq!(hex(&count), "00000000000000000000000000000001");
    assert_eq!(table::PULLERS.row((count, Vec::new())).try_key(), None);
}

#[test]
fn statistics() {
    let mut golden = Golden::new("statistics");

    let day = Day(20_784);
    let labels = table::Labels {
        group: Some(GroupId(1)),
        registry: Some(RegistryId(2)),
        upstream: Some(UpstreamId(3)),
        repository: "a",
        account: "b",
        tag: "c",
        rule: "d",
    };
    assert_eq!(
        hex(&table::STATISTICS_BY_DAY.key_bytes(table::StatisticsKey::new(day, Series::Accounts, labels))),
        "00000000000051300100000000000000010000000000000002000000000000000361006200630064"
    );
    assert_eq!(table::Labels::parse(&labels.encode()), Some(labels));
    assert_eq!(
        hex(&table::DAY_ROW_COUNTS.key_bytes(table::RowCountKey {
            day,
            series: Series::Images,
            group: Some(GroupId(1))
        })),
        "0000000000005130ff030000000000000001"
    );
    golden.add(&RowCount { rows: 1 });

    let counts = Counts {
        client_downloads: 16,
        first_pulled_at: Some(Timestamp(15)),
        pulls: 1,
        hits: 2,
        failed_pulls: 3,
        refused_pulls: 4,
        served_bytes: 5,
        downloaded_bytes: 6,
        download_micros: 7,
        upstream_requests: 8,
        upstream_faults: 9,
        paused_requests: 10,
        response_micros: 11,
        manifest_downloads: 12,
        lookups: 13,
        last_pulled_at: Some(Timestamp(14)),
    };
    golden.add(&counts);

    let few = Counts { pulls: 7, served_bytes: 9, ..Counts::default() };
    let half_hours = HalfHourCounts::pack([(1, few), (47, counts)].into());
    golden.add(&half_hours);
    golden.add(&WeekCounts { days: vec![Counts::default(), few] });

    let row = StatisticsRow {
        digest: None,
        host: None,
        start: Timestamp(5),
        series: Series::Images,
        group: Some(GroupId(1)),
        registry: Some(RegistryId(2)),
        upstream: Some(UpstreamId(3)),
        repository: "a".parse().ok(),
        tag: "b".parse().ok(),
        account: Some("c".to_owned()),
        rule: Some("d".to_owned()),
        counts: few,
        is_withdrawn: false,
    };

    // Only the protobuf message can hold a malformed digest. It must be read as a missing one.
    let rows = vec![pb::StatisticsRow { digest: "e".to_owned(), ..row.to_message() }];
    let command = pb::proposal::Command::RecordStatistics(pb::RecordStatistics { rows });
    let bytes = prost::Message::encode_to_vec(&pb::Proposal { command: Some(command), ..pb::Proposal::default() });
    assert_eq!(Proposal::decode(&bytes).unwrap().command, Command::RecordStatistics(vec![row]));
    golden.lines += &format!("Proposal {}\n", hex(&bytes));
}

/// Asserts that `key` is stored as the hexadecimal `expected`, and is the same after decoding.
#[track_caller]
fn assert_key<K: Key, V: Value>(table: Table<K, V>, key: K, expected: &str) {
    let stored = table.key_bytes(key);
    assert_eq!(hex(&stored), expected);

    let decoded = table.row((stored, Vec::new())).key().unwrap();
    assert_eq!(hex(&table.key_bytes(decoded)), expected);
}

#[test]
fn keys_with_optional_or_unterminated_parts() {
    let (zero, two) = ("0000000000000000", "0000000000000002");
    assert_key(COUNTERS, (), "");
    assert_key(PREFIXES, "ab".parse().unwrap(), "6162");
    assert_key(ADMIN_TOKENS, TokenHash([0xcc; 32]), &"cc".repeat(32));
    assert_key(SIGN_OUTS, SignOutKey { owner: "a\0b".to_owned(), ends_at: Timestamp(2) }, &format!("61006200{two}"));

    let recall = DigestDecision::new(DecisionKind::Recalled, digest());
    assert_key(DECISIONS, DecisionKey::of(&recall), &format!("01<sha256>{zero}00"));
    let caused = DigestDecision { cause: Some(digest()), only_in: Some(GroupId(2)), ..recall };
    assert_key(DECISIONS, DecisionKey::of(&caused), &format!("01<sha256>{zero}0001<sha256>{two}"));

    let series = StorySeries { group: None, cause: "a".to_owned(), has_token: true, has_failed: false };
    let story = (series, Timestamp(2), "b".to_owned(), Unterminated("c".to_owned()));
    assert_key(STORIES, story, &format!("{zero}61000100{two}620063"));
}

#[test]
fn keys() {
    let entry = tag_entry();
    let repository = &entry.repository;
    let tag: Tag = "1.0".parse().unwrap();
    let name = "6c6962726172792f7800"; // "library/x", 0
    let two = "0000000000000002";

    assert_eq!(hex(&LOCATIONS.key_bytes((&digest(), &RegionId::default_region()))), "01<sha256>64656661756c7400");
    assert_eq!(
        hex(&CONTENT_ACCESS.key_bytes((UpstreamId(2), repository, &digest()))),
        format!("{two}{name}01<sha256>")
    );
    assert_eq!(hex(&TAGS.key_bytes((UpstreamId(2), repository, &tag))), format!("{two}{name}312e3000"));
    let key = TagKey { registry: RegistryId(2), repository: repository.clone(), tag };
    assert_eq!(hex(&ROUTES.key_bytes(&key)), format!("{two}{name}312e3000"));
    assert_eq!(hex(&USAGE.key_bytes(&entry)), format!("{two}{name}74312e3000"));
    assert_eq!(hex(&PARENTS.key_bytes(parent_key(&digest(), &entry))), format!("{two}{name}01<sha256>74312e3000"));
    assert_eq!(hex(&PINS.key_bytes(PinKey::of(GroupId(2), &pin().parse().unwrap()))), format!("{two}612e622f63006400"));

    let newest_first = format!("{two}0000000000000005fffffffffffffffc{name}74312e3000");
    let indexed = IndexKey { epoch: Epoch(5), created_at: Timestamp(3), entry: entry.clone() };
    assert_eq!(hex(&INDEXED.key_bytes(indexed)), newest_first);
    assert_eq!(hex(&INDEXED.start_of((UpstreamId(2), Epoch(5)))), newest_first[..32]);
    assert_eq!(hex(&LEASES.key_bytes(LeaseKey::Manifest(entry))), format!("6d{two}{name}74312e3000"));

    let mut source = UpstreamSettings::new("u", "https://a.b".parse().unwrap()).source();
    source.credential = CredentialId([0xcc; 16]);
    let origin = "68747470733a2f2f612e623a34343300"; // "https://a.b:443", 0
    assert_eq!(hex(&DIGEST_ORIGINS.key_bytes((&source.base, &digest()))), format!("{origin}01<sha256>"));
    let blob = LeaseKey::Blob { region: RegionId::default_region(), source, digest: digest() };
    let credential = "cc".repeat(16);
    assert_eq!(hex(&LEASES.key_bytes(&blob)), format!("6664656661756c7400{origin}{credential}01<sha256>"));
}

#[test]
fn rows() {
    let mut golden = Golden::new("rows");

    let location =
        BlobLocation { key: ObjectKey { digest: digest(), token: FencingToken(3) }, size: 4, stored_at: Timestamp(5) };
    golden.add(&location);
    let access = ContentAccess {
        size: 1,
        media_type: MediaType::octet_stream(),
        kind: ContentKind::Manifest,
        created_at: Timestamp(2),
        create_revision: Revision(4),
        upstream_epoch: Epoch(3),
    };
    golden.add(&access);

    let tag = TagEntry {
        digest: digest(),
        checked_at: Timestamp(1),
        created_at: Timestamp(2),
        updated_at: Timestamp(3),
        upstream_etag: Some("e".into()),
        answer: TagAnswer::Gone { since: Timestamp(4) },
        upstream_epoch: Epoch(5),
        history: [SeenDigest {
            digest: digest(),
            first_seen_at: Timestamp(6),
            last_seen_at: Timestamp(7),
            left_at: Some(Timestamp(8)),
            returned_at: Some(Timestamp(9)),
        }]
        .into_iter()
        .collect(),
    };
    golden.add(&tag);

    let absence = Absence { upstream: UpstreamId(1), asked_at: Timestamp(3), times: 4 };
    let previous = Some(EntryRef { upstream: UpstreamId(3), ..tag_entry() });
    golden.add(&Route { served: tag_entry(), previous, not_here: vec![absence], routing: Revision(6) });

    golden.add(&decision());
    golden.add(&Hold {
        name: FullName::from_stored("a.io/b"),
        group: Some(GroupId(2)),
        only_in: Some(GroupId(3)),
        recalls: vec![digest()],
        since: Timestamp(4),
        ended_at: Some(Timestamp(5)),
        former_pins: Vec::new(),
    });
    golden.add(&PullerCount { rows: 1, dropped_at: Some(Timestamp(2)) });
    golden.add(&LostGateway {
        gateway: "g".to_owned(),
        at: Timestamp(1),
        is_accounted_for: true,
        region: "r".parse().unwrap(),
        is_from_before_restore: true,
    });
    golden.add(&DigestRecord {
        confirmed_at: Some(Timestamp(3)),
        last_used_at: Some(Timestamp(4)),
        platform_used_at: Some(Timestamp(5)),
        passed: vec!["signed".parse().unwrap()],
        indexes: vec![digest()],
        ..DigestRecord::new(Some(UpstreamId(1)), "a".parse().unwrap(), Timestamp(2))
    });
    golden.add(&FactsCount { rows: 1, limit: 2 });

    let rules = group_rules(&["deny ** in a"]);
    golden.add(&Group {
        webhooks: Vec::new(),
        id: GroupId(1),
        path: "b".to_owned(),
        rules,
        teams: Teams::default().with(&[team()]),
        created_at: Timestamp(2),
    });
    golden.add(&pin().parse::<Rule>().unwrap());
}

#[test]
fn rows_of_the_index() {
    let mut golden = Golden::new("rows_of_the_index");
    golden.add(&Indexed { kind: ContentKind::Manifest, descriptors: 3, other_group: Some(GroupId(2)) });
    golden.add(&EntryCount {
        epoch: Epoch(5),
        entries: 6,
        descriptors: 7,
        other_groups: [(GroupId(2), 16)].into(),
        tags: 3,
        other_groups_tags: [(GroupId(2), 1)].into(),
    });
}

#[test]
fn sources() {
    let mut golden = Golden::new("sources");
    let key = SourceKey { registry: RegistryId(1), repository: "a/b".parse().unwrap() };
    let host = |host: &str, upstream| SourceHost { host: host.into(), upstream: UpstreamId(upstream) };
    let source = RepositorySource {
        current: host("inner.example", 2),
        former: vec![host("quay.io", 3)],
        passed: vec![UpstreamId(4)],
        is_private: true,
        used_on: Day(5),
    };
    golden.add(&source);
    golden.add(&SourceCount { sources: 6 });
    golden.add(&SourceDerivation { after: Some(key.clone()), is_complete: true });

    for command in [
        Command::ForgetSources { registry: key.registry, repositories: vec![key.repository.clone()] },
        Command::RecordSource { key, source, replaces: Some("quay.io".into()), limit: 7 },
        Command::DeriveSources,
    ] {
        golden.add(&Proposal { at: Timestamp(8), command });
    }
}

#[test]
fn marks() {
    let mut golden = Golden::new("marks");
    let region: RegionId = "r".parse().unwrap();
    let marks = Marks {
        gateway: "g".to_owned(),
        region: region.clone(),
        run: 1,
        sequence: 2,
        started_at: Timestamp(3),
        ended_at: Some(Timestamp(4)),
        counted: Timestamp(5),
        uploaded: Timestamp(6),
        is_settled: true,
        position: Some(LogPosition { file: 7, offset: 8 }),
        partly_counted: Some(Timestamp(9)),
        uncounted: vec![Period { from: Timestamp(10), to: Timestamp(11) }],
        reported_at: Timestamp(12),
    };
    golden.add(&marks);
    golden.add(&MarksHistory {
        gaps: marks.dropped().collect(),
        regions: vec![FormerRegion { region, until: Timestamp(1) }],
        restored_at: Timestamp(2),
        forgotten_until: Timestamp(3),
    });

    let report = RecordMarks { marks, adopts: vec![1], rows: vec![StatisticsRow::default()] };
    golden.add(&Proposal { at: Timestamp(2), command: Command::RecordMarks(report) });
}

#[test]
fn rows_of_objects() {
    let mut golden = Golden::new("rows_of_objects");

    let object = StoredObject {
        size: 1,
        kind: ContentKind::Manifest,
        last_used: Timestamp(2),
        protected_position: None,
        group: GroupId(1),
        is_unread: false,
    };
    golden.add(&object);
    let with_group = StoredObject { group: GroupId(3), is_unread: true, ..object };
    golden.add(&with_group);

    let usage = GroupUsage { bytes: 1, unread_bytes: 2 };
    golden.add(&usage);
    let retired = RetiredObject { size: 1, retired_at: Timestamp(2) };
    golden.add(&retired);
    let usage =
        StoreUsage { live_objects: 1, live_bytes: 2, retired_objects: 3, retired_bytes: 4, evicted_until: None };
    golden.add(&usage);
}

#[test]
fn keys_of_objects() {
    let digest = digest();
    let region = RegionId::default_region();
    let object = ObjectKey { digest, token: FencingToken(3) };
    let repository: RepositoryName = "a".parse().unwrap();
    let region_text = "64656661756c7400";

    let reference = REFERENCES.key_bytes((&digest, UpstreamId(2), &repository));
    assert_eq!(hex(&reference), "01<sha256>00000000000000026100");

    let group = "0000000000000007";
    assert_eq!(hex(&STORE_USAGE.key_bytes(&region)), region_text);
    for (is_unread, queue, kind, rank) in [
        (true, "00", ContentKind::Blob, "01"),
        (false, "01", ContentKind::Blob, "01"),
        (false, "01", ContentKind::Manifest, "00"),
    ] {
        let protected_position = Some(EvictionPosition(4));
        let stored =
            StoredObject { size: 1, kind, last_used: Timestamp(1), protected_position, group: GroupId(7), is_unread };
        let eviction = EVICTION_ORDER.key_bytes(eviction_key(&region, &digest, &stored));
        assert_eq!(hex(&eviction), format!("{region_text}{group}{queue}0000000000000004{rank}01<sha256>"));
    }

    assert_eq!(hex(&GROUP_USAGE.key_bytes((&region, GroupId(7)))), format!("{region_text}{group}"));
    let retired = RETIRED_OBJECTS.key_bytes((&region, Revision(5), &object));
    assert_eq!(hex(&retired), format!("{region_text}000000000000000501<sha256>0000000000000003"));
}

#[test]
fn a_proposal() {
    let mut golden = Golden::new("proposal");
    let entry = tag_entry();
    let proposal = Proposal {
        at: Timestamp(7),
        command: Command::Acquire(AcquireRequest {
            session: SessionId(1),
            key: LeaseKey::Manifest(entry.clone()),
            entry,
            upstream_epoch: Epoch(2),
            region: RegionId::default_region(),
            unreadable: None,
        }),
    };
    golden.add(&proposal);
}

#[test]
fn a_completion() {
    let mut golden = Golden::new("completion");
    let entry = tag_entry();
    let fetched = FetchedContent {
        object: ObjectKey { digest: digest(), token: FencingToken(3) },
        region: RegionId::default_region(),
        size: 4,
        media_type: "a/b".parse().unwrap(),
        kind: ContentKind::Manifest,
        children: Vec::new(),
        unreadable: None,
        copied: false,
        group: GroupId(1),
        is_prefetched: false,
    };

    let completion = |copied| Proposal {
        at: Timestamp(7),
        command: Command::Complete(Completion {
            key: LeaseKey::Manifest(entry.clone()),
            token: FencingToken(1),
            began: Revision(2),
            entry: entry.clone(),
            fetched: Some(FetchedContent { copied, ..fetched.clone() }),
            tag: None,
        }),
    };

    golden.add(&completion(false));
    golden.add(&completion(true));
}

#[test]
fn the_length_of_a_hash_determines_its_algorithm() {
    let digest = Digest::of(Algorithm::Sha512, b"");
    let location = BlobLocation { key: ObjectKey { digest, token: FencingToken(1) }, size: 0, stored_at: Timestamp(0) };
    assert_eq!(BlobLocation::decode(&location.encode()), Ok(location));
}

fn sealed() -> SealedSecret {
    SealedSecret { key_id: [1; 8], nonce: [2; 12], ciphertext: vec![3; 2] }
}

fn rule() -> Rule {
    Rule {
        tag: Some("b".parse().unwrap()),
        instead: Some("c".parse().unwrap()),
        reason: Some("d".parse().unwrap()),
        ..Rule::new(Effect::Allow, "a/*".parse().unwrap())
    }
}

fn group_rules(texts: &[&str]) -> GroupRules {
    GroupRules::new(texts.iter().map(|text| text.parse().unwrap()).collect()).unwrap()
}

fn team() -> Team {
    Team { name: "a".to_owned(), members: vec!["b/*".parse().unwrap()] }
}

fn decision() -> DigestDecision {
    let (name, reason) = (Some(FullName::from_stored("a.io/b")), "r".parse().ok());
    let released = DigestDecision::new(DecisionKind::Released, digest());
    DigestDecision {
        group: Some(GroupId(2)),
        name,
        cause: Some(digest()),
        only_in: Some(GroupId(4)),
        starts_holds: true,
        is_incomplete: true,
        author: "a".to_owned(),
        reason,
        at: Timestamp(3),
        ..released
    }
}

fn pin() -> String {
    format!("pin a.b/c:d to {} until 1970-01-03", digest())
}

fn provider() -> ProviderSettings {
    ProviderSettings {
        name: "a".parse().unwrap(),
        kind: ProviderKind::Kubernetes,
        issuer: "https://b".parse().unwrap(),
        audience: "c".parse().unwrap(),
        jwks: Jwks::Url("https://d".parse().unwrap()),
    }
}

fn sign_in_rule() -> SignInRuleSettings {
    let claim = Claim { name: "a".parse().unwrap(), value: "b*".parse().unwrap() };
    let provider = IdentityProviderId(1);
    SignInRuleSettings {
        provider,
        claims: Claims::new(vec![claim]).unwrap(),
        group: GroupId(2),
        role: Role::Maintainer,
    }
}

fn project_rules() -> ProjectRules {
    let rule = ProjectRule { project: "a/**".parse().unwrap(), group: GroupId(2), role: Role::Maintainer };
    ProjectRules::new(vec![rule]).unwrap()
}

fn cleanup() -> CleanupSettings {
    CleanupSettings {
        enabled: true,
        keep: KeepDays::new(30).unwrap(),
        cadence: Cadence::new(7).unwrap(),
        notify_on_success: true,
        notify_on_failure: true,
    }
}

#[test]
fn rows_of_access_usage_and_cleanups() {
    let mut golden = Golden::new("rows_of_access_usage_and_cleanups");
    let created_at = Timestamp(4);
    let updated_at = Timestamp(5);

    let key =
        SigningKey { id: SigningKeyId(1), sealed: sealed(), public: [9; 32], created_at, retired_at: Some(updated_at) };
    golden.add(&key);
    golden.add(&LastUse { at: created_at });

    let run = CleanupRun {
        at: Timestamp(1),
        unused_since: Timestamp(4),
        deleted_objects: 2,
        deleted_bytes: 3,
        finished_in: vec!["eu".parse().unwrap()],
    };
    let policy = CleanupPolicy {
        group: GroupId(1),
        settings: cleanup(),
        next_run_at: Some(Timestamp(2)),
        last_run: Some(run),
        created_at,
        updated_at,
    };
    golden.add(&EntryUse { at: Timestamp(1), groups: [].into() });
    golden.add(&EntryUse { at: Timestamp(1), groups: [GroupId(2)].into() });
    golden.add(&Children(vec![digest()]));
    golden.add(&policy);

    let provider = IdentityProvider { id: IdentityProviderId(1), settings: provider(), created_at, updated_at };
    golden.add(&provider);
    let rule =
        SignInRule { id: SignInRuleId(1), settings: sign_in_rule(), admission: Revision(6), created_at, updated_at };
    golden.add(&rule);
    let gitlab = GitLabInstance {
        url: "https://b".parse().unwrap(),
        rules: project_rules(),
        admission: Revision(6),
        updated_at,
    };
    golden.add(&gitlab);
}

#[test]
fn upstream_settings() {
    let mut golden = Golden::new("upstream_settings");
    let mut settings = UpstreamSettings::new("u", "https://a.b".parse().unwrap());
    settings.rules = Rules::new(vec![rule()]).unwrap();
    golden.add(&settings);
}

#[test]
fn commands_of_the_management_api() {
    let mut golden = Golden::new("commands_of_the_management_api");
    let settings = || UpstreamSettings::new("u", "https://a.b".parse().unwrap());
    let group = GroupRef::Id(GroupId(5));
    let create = |group| CreateRegistry {
        group,
        create_group: true,
        name: "n".parse().unwrap(),
        description: Some("d".parse().unwrap()),
        at_most: 7,
        auto_upstreams: false,
    };
    let update = |description| UpdateRegistry {
        prefix: Some("ci".parse().ok()),
        official_images: Some(true),
        auto_upstreams: None,
        restored_host: None,
        id: RegistryId(1),
        name: Some("n".parse().unwrap()),
        description,
        anonymous_pull: Some(false),
        warm_up: None,
    };

    let token = CreateToken {
        check: None,
        all_groups: false,
        name: "n".parse().unwrap(),
        hash: TokenHash([8; 32]),
        group: GroupId(1),
        role: Role::Admin,
        expires_at: Some(Timestamp(9)),
    };
    let change = UpdateCleanupPolicy {
        group: GroupId(1),
        enabled: Some(false),
        keep: Some(KeepDays::new(1).unwrap()),
        cadence: Some(Cadence::new(90).unwrap()),
        notify_on_success: Some(false),
        notify_on_failure: Some(true),
    };
    let token_use = TokenUse { token: TokenId(1), used_at: Timestamp(2) };
    let sealed_key = sealed();
    let provider_settings = provider();
    let upstream_settings = settings();

    for command in [
        Command::CreateRegistry(create(group)),
        Command::CreateRegistry(create("a/b".parse().unwrap())),
        Command::UpdateRegistry(update(Some(None))),
        Command::UpdateRegistry(update(Some(Some("d".parse().unwrap())))),
        Command::CreateGroup("a/b".parse().unwrap()),
        Command::DeleteGroup(GroupId(2)),
        Command::ChangeRules {
            group: GroupId(2),
            rules: group_rules(&["cooldown ** 3d strict in a from 1970-01-02 until 1970-01-03 for b"]),
            unpinned: group_rules(&[&pin()]),
            if_rules: group_rules(&["deny **"]),
        },
        Command::ChangeTeams { group: GroupId(2), teams: vec![team()] },
        Command::ChangeDecisions {
            group: Some(GroupId(2)),
            add: vec![decision()],
            remove: vec![digest()],
            hold: vec![HoldRequest {
                name: FullName::from_stored("a.io/b"),
                only_in: Some(GroupId(3)),
                recall: digest(),
            }],
            removes_only_local: false,
        },
        Command::AcceptRepository { group: GroupId(2), name: FullName::from_stored("a.io/b"), all_groups: true },
        Command::ConfirmDigest { group: GroupId(2), entry: tag_entry(), digest: digest() },
        Command::SetRejection { upstream: UpstreamId(1), repository: Some(tag_entry().repository), is_rejected: true },
        Command::LimitFacts { group: GroupId(2), limit: 3, after: Some(vec![4]) },
        Command::ExpireSessions(vec![SessionId(1)]),
        Command::RemoveGateways(vec!["g".to_owned()]),
        Command::ReleasePrefix("old".parse().unwrap()),
        Command::DeleteRegistry(RegistryId(1)),
        Command::PurgeRegistry(RegistryId(1)),
        Command::CreateUpstream { registry: RegistryId(1), settings: upstream_settings, at_most: 7 },
        Command::UpdateUpstream { id: UpstreamId(1), settings: settings(), if_updated_at: Some(Timestamp(2)) },
        Command::DeleteUpstream(UpstreamId(1)),
        Command::Link { registry: RegistryId(1), upstream: UpstreamId(2), at_most: 7, across_groups: false },
        Command::Link { registry: RegistryId(1), upstream: UpstreamId(2), at_most: 7, across_groups: true },
        Command::MoveLink { id: LinkId(1), position: 2 },
        Command::Unlink(LinkId(1)),
        Command::DropInvalidated,
        Command::Sweep(Timestamp(5)),
        Command::SetAdminToken(TokenHash([7; 32])),
        Command::EvictObjects(EvictObjects {
            region: RegionId::default_region(),
            live_bytes: 1,
            protected: vec!["group default a/*:1".parse().unwrap()],
            forget_protected: false,
            divided_bytes: 2,
        }),
        Command::RetireObjects {
            region: RegionId::default_region(),
            objects: vec![SizedObject { object: object(), size: 2 }],
        },
        Command::ForgetRetired { region: RegionId::default_region(), objects: vec![(Revision(4), object())] },
        Command::CreateCleanupPolicy { group: GroupId(1), settings: cleanup() },
        Command::UpdateCleanupPolicy(change),
        Command::DeleteCleanupPolicy(GroupId(1)),
        Command::EvictUnused {
            region: RegionId::default_region(),
            group: GroupId(1),
            protected: vec!["a".parse().unwrap()],
            confirmed: Timestamp(4),
        },
        Command::DropUnused {
            drops_tags: true,
            spares_protected: false,
            group: GroupId(1),
            upstream: UpstreamId(2),
            unused_since: Timestamp(3),
            after: Some(vec![4]),
        },
        Command::CreateToken(token),
        Command::SignOut { owner: "7".to_owned(), ends_at: Timestamp(2) },
        Command::RevokeToken(TokenId(1)),
        Command::RecordStories(vec![Story::sample("a", Timestamp(1))]),
        Command::RecordTokenUses(vec![token_use]),
        Command::AddSigningKey { sealed: sealed_key, public: [9; 32], newest: Some(SigningKeyId(1)) },
        Command::RetireSigningKey(SigningKeyId(1)),
        Command::ResealSigningKey { id: SigningKeyId(1), sealed: sealed() },
        Command::PutIdentityProvider { id: Some(IdentityProviderId(1)), settings: provider_settings, at_most: 7 },
        Command::DeleteIdentityProvider(IdentityProviderId(1)),
        Command::PutSignInRule { id: None, settings: sign_in_rule(), at_most: 7 },
        Command::DeleteSignInRule(SignInRuleId(1)),
        Command::PutGitLab { url: "https://b".parse().unwrap(), rules: project_rules() },
        Command::DeleteGitLab,
        Command::ResealCredentials {
            upstream: UpstreamId(1),
            password: sealed(),
            id: CredentialId([4; 16]),
            if_updated_at: Timestamp(5),
        },
    ] {
        golden.add(&Proposal { at: Timestamp(0), command });
    }
}

#[test]
fn background_work() {
    let mut golden = Golden::new("background_work");
    let platforms = vec![PulledPlatform {
        name: "linux/arm/v7".to_owned(),
        pulled_at: Some(Timestamp(2)),
        attestation_pulled_at: Some(Timestamp(3)),
    }];
    golden.add(&PlatformPulls { platforms: platforms.clone() });

    for command in [
        Command::RecordPlatforms { group: GroupId(2), name: FullName::from_stored("a.io/b"), platforms },
        Command::DemoteImages {
            region: RegionId::default_region(),
            upstream: UpstreamId(2),
            repository: tag_entry().repository,
            digests: vec![digest()],
        },
        Command::Within {
            quota: ConfigurationQuota { per_group: 2, total: 3 },
            open_shared_upstreams: false,
            if_unchanged_since: None,
            remembers_removals: false,
            keeps_cooldowns: true,
            searched_max: None,
            command: Box::new(Command::PurgeEntry(tag_entry())),
        },
    ] {
        golden.add(&Proposal { at: Timestamp(0), command });
    }
}

#[test]
fn transactions() {
    let mut golden = Golden::new("transactions");
    let commands = vec![Command::DeleteUpstream(UpstreamId(1)), Command::DeleteGitLab];
    let command = Command::Within {
        quota: ConfigurationQuota { per_group: 2, total: 3 },
        open_shared_upstreams: false,
        if_unchanged_since: None,
        remembers_removals: false,
        keeps_cooldowns: false,
        searched_max: Some(20),
        command: Box::new(Command::Transaction(commands)),
    };
    golden.add(&Proposal { at: Timestamp(0), command });
    golden.add(&Ok::<_, Refusal>(Outcome::Committed(vec![Outcome::Done, Outcome::GroupCreated(GroupId(2))])));
}

#[test]
fn the_limits_are_separate_fields_of_the_proposal() {
    let mut golden = Golden::new("limits_are_separate_fields_of_the_proposal");
    let quota = ConfigurationQuota { per_group: 2, total: 3 };
    for open_shared_upstreams in [false, true] {
        let command = Box::new(Command::DeleteUpstream(UpstreamId(1)));
        let command = Command::Within {
            quota,
            open_shared_upstreams,
            if_unchanged_since: None,
            remembers_removals: false,
            keeps_cooldowns: false,
            searched_max: None,
            command,
        };
        golden.add(&Proposal { at: Timestamp(0), command });
    }
}
