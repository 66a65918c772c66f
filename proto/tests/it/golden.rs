//! The persisted bytes. A change here changes the persisted format: it needs a migration, not a new expectation.

use roadstead_proto::domain::cleanup::{Cadence, CleanupPolicy, CleanupRun, CleanupSettings, KeepDays};
use roadstead_proto::domain::command::{
    Command, CreateRegistry, CreateToken, EndCleanup, Proposal, UpdateCleanupPolicy, UpdateRegistry,
};
use roadstead_proto::domain::configuration::ConfigurationQuota;
use roadstead_proto::domain::daily::{AccountName, DailyUse, Day, PullSubject, UseCounts};
use roadstead_proto::domain::digest::{Algorithm, Digest, encode_hex};
use roadstead_proto::domain::entry::{
    Absence, BlobLocation, ContentAccess, ContentKind, EntryRef, ObjectKey, Route, TagEntry, TagKey,
};
use roadstead_proto::domain::epoch::{Epoch, FencingToken, Revision};
use roadstead_proto::domain::identity::{
    Claim, ClaimRule, ClaimRuleSettings, Claims, GitLabInstance, IdentityProvider, Jwks, ProjectRule, ProjectRules,
    ProviderKind, ProviderSettings,
};
use roadstead_proto::domain::image::Reference;
use roadstead_proto::domain::lease::{AcquireRequest, Completion, Delivered, LeaseKey, SessionId};
use roadstead_proto::domain::media::MediaType;
use roadstead_proto::domain::object::{
    EvictObjects, EvictionPosition, GroupUsage, RetiredObject, SizedObject, StoreUsage, StoredObject,
};
use roadstead_proto::domain::principal::{Role, SigningKey, TokenHash, TokenUse};
use roadstead_proto::domain::registry::{
    ClaimRuleId, GroupId, GroupRef, IdentityProviderId, LinkId, RegionId, RegistryId, SigningKeyId, TokenId, UpstreamId,
};
use roadstead_proto::domain::row::{
    Children, Cleanup, DayRows, EntryCount, Indexed, Indexing, LastNeeded, LastUse, ObjectIndexing,
};
use roadstead_proto::domain::rule::{Effect, Rule, Rules};
use roadstead_proto::domain::secret::SealedSecret;
use roadstead_proto::domain::story::Story;
use roadstead_proto::domain::time::Timestamp;
use roadstead_proto::domain::traffic::{
    HalfHour, HalfHourCounts, TrafficCounts, TrafficReport, TrafficSeries, TrafficSource,
};
use roadstead_proto::domain::upstream::{CredentialId, UpstreamSettings};
use roadstead_proto::state::entry_id::entry_id;
use roadstead_proto::state::table::{self, Table};
use roadstead_proto::wire::Record;

const EMPTY: &str = "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855";

fn digest() -> Digest {
    Digest::sha256(b"")
}

fn hex(bytes: &[u8]) -> String {
    encode_hex(bytes).replace(EMPTY, "<sha256>")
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
    let numbers: Vec<_> = Table::ALL.iter().map(|table| (table.id(), table.name())).collect();
    assert_eq!(
        numbers,
        [
            (1, "counters"),
            (2, "groups"),
            (3, "registries"),
            (4, "upstreams"),
            (5, "links"),
            (6, "tokens"),
            (7, "signing keys"),
            (8, "token uses"),
            (9, "cleanup policies"),
            (10, "locations"),
            (11, "content access"),
            (12, "tags"),
            (13, "routes"),
            (14, "descriptors"),
            (15, "usage"),
            (16, "purges"),
            (17, "deliveries"),
            (18, "indexed"),
            (19, "entry counts"),
            (20, "sessions"),
            (21, "leases"),
            (22, "identity providers"),
            (23, "claim rules"),
            (24, "gitlab"),
            (25, "indexing"),
            (26, "daily uses"),
            (27, "day rows"),
            (28, "children"),
            (29, "needs"),
            (30, "cleanups"),
            (31, "references"),
            (32, "objects"),
            (33, "eviction order"),
            (34, "retired objects"),
            (35, "store usage"),
            (36, "object indexing"),
            (55, "group eviction order"),
            (56, "group usage"),
            (57, "admin tokens"),
            (58, "sweep"),
            (59, "sign-outs"),
            (67, "time repair"),
            (70, "stories"),
            (71, "story space"),
            (72, "daily traffic"),
            (73, "recent traffic"),
            (80, "missing signatures"),
        ]
    );
    for table in Table::ALL {
        assert_eq!(Table::from_id(table.id()), Some(table));
    }
}

#[test]
fn traffic() {
    let series = TrafficSeries::Accounts;
    let registry = RegistryId(2);
    let upstream = Some(UpstreamId(3));
    let key = table::TrafficKey { day: Day(20_784), series, group: GroupId(1), registry, upstream, subject: "ci" };
    assert_eq!(hex(&key.encode()), "0000000000005130020000000000000001000000000000000200000000000000036369");
    assert_eq!(table::TrafficKey::parse(&key.encode()), Some(key));
    assert_eq!(hex(&table::traffic_rows_key(key.day, series, Some(key.group))), "000000000000513000020000000000000001");
    let counts = TrafficCounts {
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
    };
    assert_encoding(&counts, "080110021803200428053006380740084809500a580b600c");
    let few = TrafficCounts { pulls: 7, served_bytes: 9, ..TrafficCounts::default() };
    assert_encoding(&HalfHourCounts(vec![(1, few), (47, counts)]), "0a13011107092fff1f0102030405060708090a0b0c");
    let source = TrafficSource { half_hour: HalfHour(5), series, registry, upstream, subject: "ci".to_owned() };
    let command = Command::RecordTraffic(vec![TrafficReport { source, counts: few }]);
    assert_encoding(&Proposal { at: Timestamp(0), command }, "ca0c140a1208051001180220032a026369320408072809");
}

#[test]
fn keys() {
    let entry = tag_entry();
    let repository = &entry.repository;
    let tag = "1.0".parse().unwrap();
    let name = "6c6962726172792f7800"; // "library/x", 0
    let two = "0000000000000002";
    assert_eq!(hex(&table::location_key(&digest(), &RegionId::default_region())), "01<sha256>64656661756c7400");
    assert_eq!(hex(&table::content_key(UpstreamId(2), repository, &digest())), format!("{two}{name}01<sha256>"));
    assert_eq!(hex(&table::tag_key(UpstreamId(2), repository, &tag)), format!("{two}{name}312e3000"));
    let key = TagKey { registry: RegistryId(2), repository: repository.clone(), tag };
    assert_eq!(hex(&table::route_key(&key)), format!("{two}{name}312e3000"));
    assert_eq!(hex(&table::entry_key(&entry)), format!("{two}{name}74312e3000"));
    let newest_first = format!("{two}0000000000000005fffffffffffffffc{name}74312e3000");
    assert_eq!(hex(&table::indexed_key(Epoch(5), Timestamp(3), &entry)), newest_first);
    assert_eq!(hex(&table::indexed_prefix(UpstreamId(2), Epoch(5))), newest_first[..32]);
    assert_eq!(entry_id(&entry), "AAAAAAAAAAJsaWJyYXJ5L3gAdDEuMAA");
    assert_eq!(hex(&table::lease_key(&LeaseKey::Manifest(entry))), format!("6d{two}{name}74312e3000"));
    let mut source = UpstreamSettings::new("u", "https://a.b".parse().unwrap()).source();
    source.credential = CredentialId([0xcc; 16]);
    let origin = "68747470733a2f2f612e623a34343300"; // "https://a.b:443", 0
    assert_eq!(hex(&table::delivery_key(&source.base, &digest())), format!("{origin}01<sha256>"));
    let subject = PullSubject {
        upstream: UpstreamId(2),
        repository: "library/x".parse().unwrap(),
        tag: Some("1.0".parse().unwrap()),
        principal: AccountName::of("ci"),
    };
    let day = format!("0000000000005130{two}");
    assert_eq!(
        hex(&table::daily_key(Day(20_784), RegistryId(2), Some(&subject))),
        format!("{day}{two}{name}312e3000636900")
    );
    let by_digest = PullSubject { tag: None, ..subject };
    assert_eq!(
        hex(&table::daily_key(Day(20_784), RegistryId(2), Some(&by_digest))),
        format!("{day}{two}{name}00636900")
    );
    assert_eq!(hex(&table::daily_key(Day(20_784), RegistryId(2), None)), format!("{day}0000000000000000000000"));
    assert_eq!(hex(&table::daily_prefix(Day(20_784), None)), day[..16]);
    let fill = LeaseKey::Fill { region: RegionId::default_region(), source, digest: digest() };
    let credential = "cc".repeat(16);
    assert_eq!(hex(&table::lease_key(&fill)), format!("6664656661756c7400{origin}{credential}01<sha256>"));
}

#[test]
fn rows() {
    let location =
        BlobLocation { key: ObjectKey { digest: digest(), token: FencingToken(3) }, size: 4, stored_at: Timestamp(5) };
    assert_eq!(hex(&location.encode()), "0a20<sha256>100318042005");
    let access = ContentAccess {
        size: 1,
        media_type: MediaType::octet_stream(),
        kind: ContentKind::Manifest,
        sha1: Some([9; 20]),
        created_at: Timestamp(2),
        upstream_epoch: Epoch(3),
    };
    let media = "12186170706c69636174696f6e2f6f637465742d73747265616d";
    assert_eq!(hex(&access.encode()), format!("0801{media}18012214{}28023003", "09".repeat(20)));
    let tag = TagEntry {
        digest: digest(),
        checked_at: Timestamp(1),
        created_at: Timestamp(2),
        updated_at: Timestamp(3),
        upstream_etag: Some("e".into()),
        gone_since: Some(Timestamp(4)),
        upstream_epoch: Epoch(5),
    };
    assert_eq!(hex(&tag.encode()), "0a20<sha256>1001180220032a016530043805");
    let absence = Absence { upstream: UpstreamId(1), asked_at: Timestamp(3), times: 4 };
    let route = Route { upstream: UpstreamId(2), not_here: vec![absence], routing: Revision(6) };
    assert_eq!(hex(&route.encode()), "08021201011806220408031004");
    // The format before `asked_at` and `times` were added.
    let before = Route::decode(&[0x08, 2, 0x12, 1, 1, 0x18, 6]);
    assert_eq!(
        before,
        Ok(Route { not_here: vec![Absence { asked_at: Timestamp(0), times: 0, ..absence }], ..route.clone() })
    );
    assert_eq!(BlobLocation::decode(&location.encode()), Ok(location));
    assert_eq!(ContentAccess::decode(&access.encode()), Ok(access));
    assert_eq!(TagEntry::decode(&tag.encode()), Ok(tag));
    assert_eq!(Route::decode(&route.encode()), Ok(route));
}

#[test]
fn rows_of_the_index() {
    for (row, bytes) in [(ContentKind::Blob, ""), (ContentKind::Manifest, "0801")] {
        assert_eq!(hex(&Indexed { kind: row, descriptors: 0, guest: None }.encode()), bytes);
        assert_eq!(
            Indexed::decode(&Indexed { kind: row, descriptors: 0, guest: None }.encode()),
            Ok(Indexed { kind: row, descriptors: 0, guest: None })
        );
    }
    assert_eq!(
        hex(&EntryCount { epoch: Epoch(5), entries: 6, descriptors: 0, guests: [].into() }.encode()),
        "08051006"
    );
    assert_eq!(
        hex(&EntryCount { epoch: Epoch(5), entries: 6, descriptors: 7, guests: [].into() }.encode()),
        "08051006d00a07"
    );
    let guests = [(GroupId(2), 16)].into();
    assert_encoding(&EntryCount { epoch: Epoch(5), entries: 6, descriptors: 0, guests }, "08051006a20b0408021010");
    let after = Some(vec![0xab]);
    for (row, bytes) in [
        (Indexing::Tags { after: None }, ""),
        (Indexing::Tags { after: after.clone() }, "1201ab"),
        (Indexing::ContentAccess { after: None }, "0801"),
        (Indexing::ContentAccess { after }, "08011201ab"),
        (Indexing::Complete, "0802"),
    ] {
        assert_eq!(hex(&row.encode()), bytes);
        assert_eq!(Indexing::decode(&row.encode()), Ok(row));
    }
}

#[test]
fn rows_of_objects() {
    let object = StoredObject {
        size: 1,
        kind: ContentKind::Manifest,
        last_used: Timestamp(2),
        protected_position: None,
        group: None,
        is_unread: false,
    };
    assert_eq!(hex(&object.encode()), "080110011802");
    assert_eq!(StoredObject::decode(&object.encode()), Ok(object));
    let with_group = StoredObject { group: Some(GroupId(3)), is_unread: true, ..object };
    assert_eq!(hex(&with_group.encode()), "080110011802b00903b80901");
    let usage = GroupUsage { bytes: 1, unread_bytes: 2 };
    assert_eq!(hex(&usage.encode()), "08011002");
    let retired = RetiredObject { size: 1, retired_at: Timestamp(2) };
    assert_eq!(hex(&retired.encode()), "08011002");
    assert_eq!(RetiredObject::decode(&retired.encode()), Ok(retired));
    let usage =
        StoreUsage { live_objects: 1, live_bytes: 2, retired_objects: 3, retired_bytes: 4, evicted_until: None };
    assert_eq!(hex(&usage.encode()), "0801100218032004");
    assert_eq!(StoreUsage::decode(&usage.encode()), Ok(usage));
    let after = Some(vec![0xab]);
    for (row, bytes) in [
        (ObjectIndexing::References { after: after.clone() }, "1201ab"),
        (ObjectIndexing::Locations { after }, "08011201ab"),
        (ObjectIndexing::Complete, "0802"),
    ] {
        assert_eq!(hex(&row.encode()), bytes);
        assert_eq!(ObjectIndexing::decode(&row.encode()), Ok(row));
    }
}

#[test]
fn keys_of_objects() {
    let digest = digest();
    let region = RegionId::default_region();
    let object = ObjectKey { digest, token: FencingToken(3) };
    let repository = "a".parse().unwrap();
    let region_text = "64656661756c7400";
    let reference = table::reference_key(&digest, UpstreamId(2), &repository);
    assert_eq!(hex(&reference), "01<sha256>00000000000000026100");
    let group = "0000000000000007";
    for (queue, prefix) in [
        (table::region_key(&region), region_text.to_owned()),
        (table::group_queue(&region, GroupId(7), true), format!("{region_text}{group}00")),
        (table::group_queue(&region, GroupId(7), false), format!("{region_text}{group}01")),
    ] {
        let eviction = table::eviction_key(&queue, EvictionPosition(4), ContentKind::Blob, &digest);
        assert_eq!(hex(&eviction), format!("{prefix}00000000000000040101<sha256>"));
    }
    assert_eq!(hex(&table::group_usage_key(&region, GroupId(7))), format!("{region_text}{group}"));
    let retired = table::retired_key(&region, Revision(5), &object);
    assert_eq!(hex(&retired), format!("{region_text}000000000000000501<sha256>0000000000000003"));
}

#[test]
fn a_proposal() {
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
    let entry = "080212096c6962726172792f781a050a03312e30";
    assert_eq!(hex(&proposal.encode()), format!("08074a3b080112161214{entry}1a14{entry}20022a0764656661756c74"));
    assert_eq!(Proposal::decode(&proposal.encode()), Ok(proposal));
}

#[test]
fn a_completion() {
    let entry = tag_entry();
    let delivered = Delivered {
        object: ObjectKey { digest: digest(), token: FencingToken(3) },
        region: RegionId::default_region(),
        size: 4,
        media_type: "a/b".parse().unwrap(),
        kind: ContentKind::Manifest,
        sha1: None,
        children: Vec::new(),
        unreadable: None,
        copied: false,
        lists_children: false,
        group: None,
        is_prefetched: false,
        counts_children: false,
        counts_entry: false,
    };
    let completion = |copied| Proposal {
        at: Timestamp(7),
        command: Command::Complete(Completion {
            key: LeaseKey::Manifest(entry.clone()),
            token: FencingToken(1),
            began: Revision(2),
            entry: entry.clone(),
            delivered: Some(Delivered { copied, lists_children: copied, ..delivered.clone() }),
            tag: None,
        }),
    };
    // Older records have neither field: the content came from the upstream, and its children were not recorded.
    let body = "0a20<sha256>10031a0764656661756c7420042a03612f623001";
    let without = hex(&completion(false).encode());
    let with = hex(&completion(true).encode());
    assert!(without.ends_with(body), "{without}");
    assert!(with.ends_with(&format!("{body}50015801")), "{with}");
    assert_eq!(Proposal::decode(&completion(true).encode()), Ok(completion(true)));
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
        effect: Effect::Allow,
        image: "a/*".parse().unwrap(),
        tag: Some("b".parse().unwrap()),
        instead: Some("c".parse().unwrap()),
        reason: Some("d".parse().unwrap()),
    }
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

fn claim_rule() -> ClaimRuleSettings {
    let claim = Claim { name: "a".parse().unwrap(), value: "b*".parse().unwrap() };
    let provider = IdentityProviderId(1);
    ClaimRuleSettings { provider, claims: Claims::new(vec![claim]).unwrap(), group: GroupId(2), role: Role::Maintainer }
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

#[track_caller]
fn assert_encoding<R: Record + PartialEq + std::fmt::Debug>(row: &R, bytes: &str) {
    assert_eq!(hex(&row.encode()), bytes);
    assert_eq!(R::decode(&row.encode()).as_ref(), Ok(row));
}

#[test]
fn rows_of_access_usage_and_cleanups() {
    let created_at = Timestamp(4);
    let updated_at = Timestamp(5);
    let key =
        SigningKey { id: SigningKeyId(1), sealed: sealed(), public: [9; 32], created_at, retired_at: Some(updated_at) };
    assert_encoding(
        &key,
        "0801121c0a080101010101010101120c0202020202020202020202021a0203031a20090909090909090909090909090909090909090909090909090909090909090920042805",
    );
    assert_encoding(&LastUse { at: created_at }, "0804");
    assert_encoding(&UseCounts { pulls: 3, hits: 4, bytes: 5, last_pulled_at: Timestamp(6) }, "0803100418052006");
    assert_encoding(&DayRows { rows: 1 }, "0801");
    let run = CleanupRun { at: Timestamp(1), deleted_entries: 2, deleted_bytes: 3, failure: Some("f".to_owned()) };
    let policy = CleanupPolicy {
        group: GroupId(1),
        settings: cleanup(),
        next_run_at: Some(Timestamp(2)),
        running_since: Some(Timestamp(3)),
        last_run: Some(run),
        created_at,
        updated_at,
    };
    let run = FencingToken(1);
    let upstream = UpstreamId(3);
    let after = Some(vec![9]);
    let cleanup =
        Cleanup { run, progress_at: Timestamp(2), upstream, after, deleted_entries: 4, deleted_bytes: 5, keep: None };
    assert_encoding(&cleanup, "08011002180322010928043005");
    assert_encoding(&LastNeeded { at: Timestamp(1), groups: [].into() }, "0801");
    assert_encoding(&LastNeeded { at: Timestamp(1), groups: [GroupId(2)].into() }, "0801a20b0102");
    assert_encoding(&Children(vec![digest()]), "0a20<sha256>");
    assert_encoding(&policy, "0801120a0801101e180720012801180220032a0908011002180322016630043805");
    let provider = IdentityProvider { id: IdentityProviderId(1), settings: provider(), created_at, updated_at };
    assert_encoding(&provider, "0801121e0a016110031a0968747470733a2f2f622201632a0968747470733a2f2f6418042005");
    let rule = ClaimRule { id: ClaimRuleId(1), settings: claim_rule(), admission: Revision(6), created_at, updated_at };
    assert_encoding(&rule, "0801120f080112070a01611202622a18022001180420052806");
    let gitlab = GitLabInstance {
        url: "https://b".parse().unwrap(),
        rules: project_rules(),
        admission: Revision(6),
        updated_at,
    };
    assert_encoding(&gitlab, "0a0968747470733a2f2f62120a0a04612f2a2a1002180118052006");
}

/// Settings that were written before rules existed have none.
#[test]
fn rules_are_the_last_field_of_upstream_settings() {
    let mut settings = UpstreamSettings::new("u", "https://a.b".parse().unwrap());
    let without = hex(&settings.encode());
    settings.rules = Rules::new(vec![rule()]).unwrap();
    assert_encoding(&settings, &format!("{without}4a1008011203612f2a1a01622201632a0164"));
}

#[test]
fn commands_of_the_management_api() {
    let settings = || UpstreamSettings::new("u", "https://a.b".parse().unwrap());
    let group = GroupRef::Id(GroupId(5));
    let create = |group| CreateRegistry {
        group,
        create_group: true,
        name: "n".parse().unwrap(),
        description: Some("d".parse().unwrap()),
        at_most: 7,
    };
    let update = |description| UpdateRegistry {
        id: RegistryId(1),
        name: Some("n".parse().unwrap()),
        description,
        anonymous_pull: Some(false),
        warm_up: None,
    };
    let token = CreateToken {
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
    let end = |run| {
        let group = GroupId(1);
        let run = FencingToken(run);
        let failure = Some("f".to_owned());
        Command::EndCleanup(EndCleanup { group, run, deleted_entries: 2, deleted_bytes: 3, failure })
    };
    let token_use = TokenUse { token: TokenId(1), used_at: Timestamp(2) };
    let subject = PullSubject {
        upstream: UpstreamId(2),
        repository: "a/b".parse().unwrap(),
        tag: Some("1".parse().unwrap()),
        principal: AccountName::of("ci"),
    };
    let counts = UseCounts { pulls: 3, hits: 4, bytes: 5, last_pulled_at: Timestamp(6) };
    let daily = DailyUse { day: Day(20_784), registry: RegistryId(1), of: subject, counts };
    let sealed_key = sealed();
    let provider_settings = provider();
    let upstream_settings = settings();
    for (command, bytes) in [
        (Command::CreateRegistry(create(group)), "720c0805180122016e2a01643007"),
        (Command::CreateRegistry(create("a/b".parse().unwrap())), "720f1203612f62180122016e2a01643007"),
        (Command::UpdateRegistry(update(Some(None))), "7a09080112016e1a002000"),
        (Command::UpdateRegistry(update(Some(Some("d".parse().unwrap())))), "7a0c080112016e1a030a01642000"),
        (Command::CreateGroup("a/b".parse().unwrap()), "b203050a03612f62"),
        (Command::DeleteGroup(GroupId(2)), "ba03020802"),
        (Command::DeleteRegistry(RegistryId(1)), "8201020801"),
        (Command::PurgeRegistry(RegistryId(1)), "8a01020801"),
        (
            Command::CreateUpstream { registry: RegistryId(1), settings: upstream_settings, at_most: 7 },
            "9201210801121b0a0b68747470733a2f2f612e621201752880b89929308088b2a0021807",
        ),
        (
            Command::UpdateUpstream { id: UpstreamId(1), settings: settings(), if_updated_at: Some(Timestamp(2)) },
            "1a210801121b0a0b68747470733a2f2f612e621201752880b89929308088b2a0021802",
        ),
        (Command::DeleteUpstream(UpstreamId(1)), "9a01020801"),
        (
            Command::Link { registry: RegistryId(1), upstream: UpstreamId(2), at_most: 7, across_groups: false },
            "a20106080110021807",
        ),
        (
            Command::Link { registry: RegistryId(1), upstream: UpstreamId(2), at_most: 7, across_groups: true },
            "920306080110021807",
        ),
        (Command::MoveLink { id: LinkId(1), position: 2 }, "aa010408011002"),
        (Command::Unlink(LinkId(1)), "b201020801"),
        (Command::IndexEntries, "ba0100"),
        (Command::IndexObjects, "ea0200"),
        (Command::DropVoid, "8a0300"),
        (Command::Sweep(Timestamp(5)), "aa03020805"),
        (Command::RepairTimes(Timestamp(5)), "f203020805"),
        (
            Command::SetAdminToken(TokenHash([7; 32])),
            "a203220a200707070707070707070707070707070707070707070707070707070707070707",
        ),
        (
            Command::EvictObjects(EvictObjects {
                region: RegionId::default_region(),
                live_bytes: 1,
                protected: vec!["group default a/*:1".parse().unwrap()],
                selected: Vec::new(),
                forget_protected: false,
                divided_bytes: None,
            }),
            "f202200a0764656661756c7410011a1367726f75702064656661756c7420612f2a3a31",
        ),
        (
            Command::RetireObjects {
                region: RegionId::default_region(),
                objects: vec![SizedObject { object: object(), size: 2 }],
                damaged: true,
            },
            "fa02330a0764656661756c7412260a20<sha256>100318021801",
        ),
        (
            Command::ForgetRetired { region: RegionId::default_region(), objects: vec![(Revision(4), object())] },
            "8203310a0764656661756c74122608041220<sha256>1803",
        ),
        (Command::CreateCleanupPolicy { group: GroupId(1), settings: cleanup() }, "c2010e0801120a0801101e180720012801"),
        (Command::UpdateCleanupPolicy(change), "ca010c080110001801205a28003001"),
        (Command::DeleteCleanupPolicy(GroupId(1)), "d201020801"),
        (Command::BeginCleanup { group: GroupId(1), keep: None }, "da01020801"),
        (end(0), "e20109080110021803220166"),
        (end(4), "e2010b0801100218032201662804"),
        (Command::DropUnused { group: GroupId(1), run: FencingToken(4), confirmed: None }, "da020408011004"),
        (
            Command::CreateToken(token),
            "ea012b0a016e12200808080808080808080808080808080808080808080808080808080808080808180120022809",
        ),
        (Command::SignOut { owner: "7".to_owned(), ends_at: Timestamp(2) }, "920d050a01371002"),
        (Command::RevokeToken(TokenId(1)), "f201020801"),
        (
            Command::RecordStories(vec![Story::sample("a", Timestamp(1))]),
            "c20c8a020a870208011201611a076761746577617920012801320e6c6962726172792f616c70696e653a013342086d616e69666573744a08746f6b656e3a63695208746f6b656e3a63695a0831302e302e302e3160f60368017214757073747265616d5f756e617661696c61626c657a1f557073747265616d206068756260206769766573206e6f20616e737765722e82011a1218557073747265616d2060687562602069732061736b65642e82014b121f557073747265616d206068756260206769766573206e6f20616e737765722e1a12636f6e6e656374696f6e20726566757365642214757073747265616d5f756e617661696c61626c658a011000000000000000000000000000000007",
        ),
        (Command::RecordTokenUses(vec![token_use]), "fa01060a0408011002"),
        (
            Command::RecordDailyUsage(vec![daily]),
            "ca02200a1e08b0a201100118022203612f622a0131320263693a080803100418052006",
        ),
        (
            Command::AddSigningKey { sealed: sealed_key, public: [9; 32], newest: Some(SigningKeyId(1)) },
            "8202420a1c0a080101010101010101120c0202020202020202020202021a020303122009090909090909090909090909090909090909090909090909090909090909091801",
        ),
        (Command::RetireSigningKey(SigningKeyId(1)), "8a02020801"),
        (
            Command::ResealSigningKey { id: SigningKeyId(1), sealed: sealed() },
            "9202200801121c0a080101010101010101120c0202020202020202020202021a020303",
        ),
        (
            Command::PutIdentityProvider { id: Some(IdentityProviderId(1)), settings: provider_settings, at_most: 7 },
            "9a02240801121e0a016110031a0968747470733a2f2f622201632a0968747470733a2f2f641807",
        ),
        (Command::DeleteIdentityProvider(IdentityProviderId(1)), "a202020801"),
        (
            Command::PutClaimRule { id: None, settings: claim_rule(), at_most: 7 },
            "aa0213120f080112070a01611202622a180220011807",
        ),
        (Command::DeleteClaimRule(ClaimRuleId(1)), "b202020801"),
        (
            Command::PutGitLab { url: "https://b".parse().unwrap(), rules: project_rules() },
            "ba02170a0968747470733a2f2f62120a0a04612f2a2a10021801",
        ),
        (Command::DeleteGitLab, "c20200"),
        (
            Command::ResealCredentials {
                upstream: UpstreamId(1),
                password: sealed(),
                id: CredentialId([4; 16]),
                if_updated_at: Timestamp(5),
            },
            "d202340801121c0a080101010101010101120c0202020202020202020202021a0203031a10040404040404040404040404040404042005",
        ),
    ] {
        assert_encoding(&Proposal { at: Timestamp(0), command }, bytes);
    }
}

/// Commands that were written before the limits existed have none.
#[test]
fn the_limits_are_separate_fields_of_the_proposal() {
    let quota = ConfigurationQuota { per_group: 2, total: 3 };
    for (open_shared_upstreams, bytes) in [(None, ""), (Some(false), "a00600"), (Some(true), "a00601")] {
        let command = Box::new(Command::DeleteUpstream(UpstreamId(1)));
        let command = Command::Within { quota, open_shared_upstreams, command };
        assert_encoding(&Proposal { at: Timestamp(0), command }, &format!("9a01020801e2020408021003{bytes}"));
    }
}
