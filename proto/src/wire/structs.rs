//! Protobuf conversions for structs that have the same name and the same fields as their protobuf message.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::cache::entry::Absence;
use crate::cache::entry::{CachedEntry, ContentAccess, Descriptor, EntryRef, Route, Touch, Usage};
use crate::cache::lease::Holder;
use crate::cache::object::{
    EvictObjects, ObjectsPage, ObjectsQuery, RetiredObject, StorageQuery, StorageView, StoreUsage, StoredObject,
};
use crate::cache::source::{
    NamedSource, RepositorySource, SourceCount, SourceDerivation, SourceHost, SourceKey, SourcesPage, SourcesQuery,
};
use crate::configuration::cleanup_policy::{CleanupPolicy, CleanupRun};
use crate::configuration::decision::DigestDecision;
use crate::configuration::gitlab_project_rules::ProjectRule;
use crate::configuration::hold::{FormerPin, Hold, HoldRequest};
use crate::configuration::identity_provider::{
    Claim, GitLabInstance, IdentityProvider, SignInRule, SignInRuleSettings,
};
use crate::configuration::registry::{Group, Link, PrefixClaim, Registry, WarmUp, WarmUpRun};
use crate::configuration::rule::Rule;
use crate::configuration::secret::SealedSecret;
use crate::configuration::team::Team;
use crate::configuration::token::{PreviousSecret, SigningKey, Token, TokenRotation, TokenUse};
use crate::configuration::upstream::{Credentials, Rotation, Upstream};
use crate::configuration::webhook::Webhook;
use crate::configuration::{Configuration, ConfigurationQuota};
use crate::image::tag_history::SeenDigest;
use crate::metadata::command::{CreateRegistry, CreateToken, UpdateRegistry};
use crate::metadata::fleet::{Fleet, Report};
use crate::metadata::outcome::Change;
use crate::metadata::query::{
    ContentQuery, ContentView, EntryPage, EntryQuery, ImagesView, TagView, TokenView, UpstreamContent,
};
use crate::metadata::row::{Counters, EntryCount, EntryUse, Indexed, LastUse, Lease, Purge, Session, SweepProgress};
use crate::pb::meta::v1 as pb;
use crate::records::allowances::{Allowances, GroupAllowances};
use crate::records::checks::{
    Acceptance, CheckClaim, CheckListQuery, CheckQueue, CheckQueueQuery, CheckRun, CheckState, ChecksPage, ChecksQuery,
    DueRuns, Finding, Findings, FindingsSummary, RepositoryTurn, RequiredPeriod, ScannedPlatform, SharedWorkers, Turns,
    VoidResults,
};
use crate::records::facts::{
    DigestFacts, DigestRecord, FactsKey, FactsPage, FactsQuery, ImageInUse, InUsePage, InUseQuery, PassesChanged,
    TagInUse, Takeover,
};
use crate::records::notices::{
    AddNotices, ClientsPage, ClientsQuery, DeliveryStep, ImageClient, NoticeKey, NoticeKeys, Outbox, OutboxMessage,
    Outboxes, OutboxesQuery,
};
use crate::records::platforms::{PlatformPulls, PlatformsQuery, PulledPlatform};
use crate::records::story::Story;
use crate::records::story::search::StoryQuery;
use crate::time::WrongClock;

/// Implements [`Record`] for generated protobuf types. These types have nothing to validate, so the code uses them
/// directly, without a domain type.
macro_rules! used_directly {
    ($($message:ident),*) => {$(
        impl Record for pb::$message {
            type Message = Self;

            fn to_message(&self) -> Self {
                Clone::clone(self)
            }

            fn from_message(message: Self) -> Result<Self, DecodeError> {
                Ok(message)
            }
        }
    )*};
}

used_directly! {
    Allowance, CoverageClass, Evicted, FactsCount, GroupUsage, HalfHourCounts, RecordMigration, ResultsVoided, RowCount,
    ScanNumber, ScanOffsets, ScanTotals, StorySpace
}

/// Encodes a duration as seconds, for fields that are marked `in seconds` below. By default, durations are encoded as
/// milliseconds.
mod seconds {
    use std::time::Duration;

    use super::DecodeError;

    pub(super) fn to_wire(duration: &Option<Duration>) -> Option<u64> {
        duration.as_ref().map(Duration::as_secs)
    }

    pub(super) fn from_wire(seconds: Option<u64>, _: &str, _: &str) -> Result<Option<Duration>, DecodeError> {
        Ok(seconds.map(Duration::from_secs))
    }
}

field_by_field! {
    // Types of the configuration: groups, registries, upstreams, tokens and rules.
    Configuration {
        revision, groups, registries, upstreams, links, tokens, signing_keys, cleanup_policies, identity_providers,
        sign_in_rules, gitlab, prefixes, decisions, last_recall, last_revocation, former_secrets, holds
    }
    ConfigurationQuota { per_group, total }
    Group { id, path, created_at, rules, teams, webhooks }
    Webhook { name, host, sealed, teams, reports_moves, own_url, created_at }
    Team { name, members }
    DigestDecision { kind, digest, group, name, cause, author, reason, at, only_in, is_incomplete, starts_holds }
    Hold { name, group, only_in, recalls, since, ended_at, former_pins }
    FormerPin { group, tag, digest }
    HoldRequest { name, only_in, recall }
    Registry {
        id, group, name, description, anonymous_pull, routing, created_at, updated_at, warm_up, prefix, chosen_prefix,
        official_images, auto_upstreams, removed_hosts
    }
    WarmUp { images, platforms, every_hours, pulled_days, last_run }
    WarmUpRun { ended_at, failed, images, errors }
    CreateRegistry { group, create_group, name, description, at_most, auto_upstreams }
    UpdateRegistry { id, name, description, anonymous_pull, prefix, official_images, warm_up, auto_upstreams, restored_host }
    Rule { effect, image, tag, instead, reason, teams, registry, from, until, digest, delay in seconds, strict, check }
    PrefixClaim { prefix, group_path, registry, since }
    Link { id, registry, upstream, position }
    Upstream { id, group, settings, epoch, created_at, updated_at }
    Credentials { username, password, id, former_ids, rotation }
    Rotation { at, revision }
    SealedSecret { key_id, nonce, ciphertext }
    Token { id, name, hash, group, role, created_at, expires_at, check, all_groups, rotation }
    TokenRotation { generation, at, previous }
    PreviousSecret { hash, generation, expires_at }
    CreateToken { name, hash, group, role, expires_at, check, all_groups }
    TokenView { token, last_used_at }
    TokenUse { token, used_at }
    LastUse { at }
    SigningKey { id, sealed, public, created_at, retired_at }
    IdentityProvider { id, settings, created_at, updated_at }
    SignInRule { id, settings, created_at, updated_at, admission }
    SignInRuleSettings { provider, claims, group, role }
    Claim { name, value }
    GitLabInstance { url, rules, admission, updated_at }
    ProjectRule { project, group, role }

    // Types that describe cached tags, manifests and blobs, and the queries for them.
    EntryRef { upstream, repository, reference }
    CachedEntry { entry, kind, digest, checked_at, created_at, updated_at, upstream_etag, content, usage }
    EntryUse { at, groups }
    EntryCount { epoch, entries, descriptors, other_groups, tags, other_groups_tags }
    Route { served, not_here, routing, previous }
    Absence { upstream, asked_at, times }
    ContentAccess { size, media_type, kind, created_at, create_revision, upstream_epoch }
    SourceKey { registry, repository }
    RepositorySource { current, former, passed, is_private, used_on }
    SourceHost { host, upstream }
    SourceCount { sources }
    SourceDerivation { after, is_complete }
    SourcesQuery { registry, after }
    SourcesPage { sources, next }
    NamedSource { repository, source }
    SeenDigest { digest, first_seen_at, last_seen_at, left_at, returned_at }
    ImagesView { tags, platforms, lost_gateways, uncached, indexes, blobs, has_more_tags }
    TagView { entry, history }
    Descriptor { digest, size, media_type, kind }
    Usage { downloads, downloaded_at }
    PulledPlatform { name, pulled_at, attestation_pulled_at }
    PlatformPulls { platforms }
    PlatformsQuery { group, name }
    Touch { entry, group, downloads, downloaded_at }
    Purge { epoch, at }
    Indexed { kind, descriptors, other_group }
    ContentQuery { upstreams, repository, digest, region }
    ContentView { revision, location, upstreams, elsewhere }
    UpstreamContent { upstream, access, descriptor, reusable_from }
    EntryQuery { upstream, search, page, per_page, reserved, repository, after }
    EntryPage { entries, has_next, total, is_cut, end }

    // The runs of checks, their queues and their findings.
    CheckRun {
        group, check, name, digest, registry, upstream, repository, tag, priority, clients, queued_at, wanted_at,
        refused_at, due_at, is_ready, claimed_by, checked_at, failures, output, passed_by, scan, blocking, acceptance,
        platforms, is_per_platform
    }
    ScannedPlatform { name, digest, is_required, has_failed }
    Acceptance { tags, workers }
    Finding { id, severity }
    Findings { findings, is_truncated }
    FindingsSummary { worst, total }
    CheckState { worker_seen_at, periods, awaited, background, shared, has_revoked_worker }
    SharedWorkers { seen_at, awaited_turn, other_turn, streak }
    Turns { client, repositories, streak }
    RepositoryTurn { client, name }
    RequiredPeriod { image, tag, from, until, groups }
    CheckClaim { group, check, name, digest, worker, has_pulled_platform, all_groups }
    VoidResults { group, check, worker, after, all_groups }
    ChecksQuery { group, digests }
    CheckListQuery { group, worker, skip, limit }
    ChecksPage { runs }
    CheckQueueQuery { group, check, now, limit, all_groups }
    CheckQueue { due, worker_seen_at }
    DueRuns { count, since }

    // Facts about digests.
    DigestRecord {
        first_seen_at, confirmed_at, first_used_at, last_used_at, platform_used_at, passed, indexes, tags, upstream, repository
    }
    FactsKey { group, name, digest }
    DigestFacts { digest, first_seen_at, confirmed_at, passed, tags, indexes, platforms, served_tags }
    FactsQuery { group, name, upstreams, repository, digests, with_lineage, with_platforms }
    FactsPage { revision, facts }
    PassesChanged { key, passed, revision }
    InUseQuery { group, name, now, with_platforms, after }
    ImageInUse { upstream, repository, facts, last_used_at, tag_entries }
    TagInUse { tag, entry, takeovers }
    Takeover { registry, successor, history }
    InUsePage { images, next }

    // Types that track the objects in the blob store, and their eviction.
    StoredObject { size, kind, last_used, protected_position, group, is_unread }
    RetiredObject { size, retired_at }
    StoreUsage { live_objects, live_bytes, retired_objects, retired_bytes, evicted_until }
    EvictObjects { region, live_bytes, protected, forget_protected, divided_bytes }
    StorageQuery { region, after }
    StorageView { usage, retired }
    ObjectsQuery { region, after, with_last_use, repository }
    ObjectsPage { objects, next }

    // Types for the scheduled removal of unused content and obsolete rows.
    CleanupPolicy { group, settings, next_run_at, last_run, created_at, updated_at }
    CleanupRun { at, unused_since, deleted_objects, deleted_bytes, finished_in }
    SweepProgress { day, table, after, confirmed_day }

    // Counters, connected gateways, download leases and change notifications.
    Counters {
        now, last_group, last_registry, last_upstream, last_link, last_token, configuration, last_signing_key,
        last_identity_provider, last_sign_in_rule, last_swept_purge, restored_at, last_recall, last_revocation,
        company_binds_groups
    }
    Session { gateway, region, address, opened_at, version }
    Lease { session, token }
    Holder { session, token, address }
    Change { revision, kind }
    Fleet { gateways, circuits, wrong_clocks, outdated_secrets }
    WrongClock { owner, compared_with, ahead_ms }
    Report {
        draining, downloads, requests, circuits, released, read_objects, certificate_expires_at, disk_bytes,
        disk_limit_bytes, deleted_content, time, configuration, unsent_since, outdated_secrets
    }

    // Notices for webhooks.
    Outbox { webhook, messages, last_number, attempts, retry_at, error, delivered_at, dropped, created_at }
    OutboxMessage { number, notices, is_urgent, created_at, send_at, attempts }
    NoticeKey { webhook, event, is_urgent }
    NoticeKeys { group, keys }
    AddNotices { group, notices }
    DeliveryStep { group, webhook, message, notices, attempts, state, error }
    OutboxesQuery { group, webhook }
    Outboxes { outboxes }
    ClientsQuery { group, repository, from, after }
    ClientsPage { clients, dropped_at, next }
    ImageClient { upstream, digest, tag, account }

    // The use of limits.
    Allowances { configuration, groups }
    GroupAllowances { group, configuration, records, other_statistics, digests }

    // Records of failed and slow requests.
    Story {
        at, request_id, gateway, group, registry, repository, reference, operation, who, account, client, status,
        has_failed, cause, summary, steps, trace_id, name, is_failed_pull
    }
    StoryQuery { group, account, client, cause, terms, now, limit, last_failures_since }
}
