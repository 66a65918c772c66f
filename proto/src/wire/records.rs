//! The messages that need no conversion code of their own.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::cache::cleanup_preview::{Preview, PreviewedImage};
use crate::cache::entry::{ContentAccess, Descriptor, TagEntry, Touch, Usage};
use crate::cache::object::{
    EvictObjects, ObjectsPage, ObjectsQuery, RetiredObject, StorageQuery, StorageView, StoreUsage, StoredObject,
};
use crate::cache::tag_history::{DigestTag, DigestTags, DigestTagsQuery, SeenDigest};
use crate::configuration::Configuration;
use crate::configuration::cleanup_policy::{CleanupPolicy, CleanupRun};
use crate::configuration::identity_provider::{ClaimRule, IdentityProvider};
use crate::configuration::prefix::PrefixClaim;
use crate::configuration::registry::{Group, Link, Registry};
use crate::configuration::rule::Rule;
use crate::configuration::token::{SigningKey, Token, TokenUse};
use crate::metadata::command::{CreateToken, EndCleanup};
use crate::metadata::outcome::CleanupProgress;
use crate::metadata::query::{ContentQuery, EntryPage, EntryQuery, TagView, TokenView, UpstreamContent};
use crate::metadata::row::{Counters, Indexed, LastUse, Lease, Purge, Session, SweepProgress};
use crate::pb::meta::v1 as pb;
use crate::records::story::Story;
use crate::records::story::search::StoryQuery;

/// Implements [`Record`] for generated types that the code uses directly, because there is nothing to validate.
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

used_directly!(Counts, Evicted, GroupUsage, HalfHourCounts, RowCount, StatisticsRow, StorySpace, WarmUp);

/// Implements [`Record`] for domain types that have the name and the fields of their message, but stricter types for them, such as
/// ids, times and validated names. [`WireField`] converts each field. A field that is missing in a row does not compile.
macro_rules! field_by_field {
    ($($name:ident { $($field:ident),* })*) => {$(
        impl Record for $name {
            type Message = pb::$name;

            fn to_message(&self) -> pb::$name {
                pb::$name { $($field: WireField::to_wire(&self.$field)),* }
            }

            fn from_message(m: pb::$name) -> Result<Self, DecodeError> {
                Ok(Self { $($field: WireField::from_wire(m.$field, stringify!($name), stringify!($field))?),* })
            }
        }
    )*};
}

field_by_field! {
    // The configuration.
    Configuration {
        revision, groups, registries, upstreams, links, tokens, signing_keys, cleanup_policies, identity_providers,
        claim_rules, gitlab, prefixes
    }
    Group { id, path, created_at }
    Registry {
        id, group, name, description, anonymous_pull, routing, created_at, updated_at, warm_up, prefix, chosen_prefix,
        official_images, rules
    }
    Rule { effect, image, tag, instead, reason, teams, from, until, digest, delay, strict }
    PrefixClaim { prefix, group_path, registry, since }
    Link { id, registry, upstream, position }
    Token { id, name, hash, group, role, created_at, expires_at }
    CreateToken { name, hash, group, role, expires_at }
    TokenView { token, last_used_at }
    TokenUse { token, used_at }
    LastUse { at }
    SigningKey { id, sealed, public, created_at, retired_at }
    IdentityProvider { id, settings, created_at, updated_at }
    ClaimRule { id, settings, created_at, updated_at, admission }

    // Cache entries.
    ContentAccess { size, media_type, kind, sha1, created_at, create_revision, upstream_epoch }
    TagEntry { digest, checked_at, created_at, updated_at, upstream_etag, gone_since, upstream_epoch, history }
    SeenDigest { digest, first_seen_at }
    DigestTagsQuery { upstreams, repository, digest }
    DigestTags { tags }
    DigestTag { tag, digest, first_seen_at, is_first }
    Descriptor { digest, size, media_type, kind }
    Usage { downloads, downloaded_at }
    Touch { entry, group, downloads, downloaded_at }
    Purge { epoch, at }
    Indexed { kind, descriptors, other_group }
    TagView { route, entry }
    ContentQuery { upstreams, repository, digest, region }
    UpstreamContent { upstream, access, descriptor, may_share }
    EntryQuery { upstream, search, page, per_page, reserved, repository }
    EntryPage { entries, has_next, total, is_cut }

    // Stored objects.
    StoredObject { size, kind, last_used, protected_position, group, is_unread }
    RetiredObject { size, retired_at }
    StoreUsage { live_objects, live_bytes, retired_objects, retired_bytes, evicted_until }
    EvictObjects { region, live_bytes, protected, selected, forget_protected, divided_bytes }
    StorageQuery { region, after }
    StorageView { usage, retired }
    ObjectsQuery { region, after, with_last_use }
    ObjectsPage { objects, next }

    // Cleanups.
    CleanupPolicy { group, settings, next_run_at, running_since, last_run, created_at, updated_at }
    CleanupRun { at, deleted_entries, deleted_bytes, failure }
    EndCleanup { group, deleted_entries, deleted_bytes, failure, run }
    CleanupProgress { run, deleted_entries, deleted_bytes, is_complete }
    Preview { entries, objects, bytes, images, is_complete }
    PreviewedImage { upstream, repository, bytes }
    SweepProgress { day, table, after, confirmed_day }

    // Coordination.
    Counters {
        now, last_group, last_registry, last_upstream, last_link, last_token, configuration, last_signing_key,
        last_identity_provider, last_claim_rule, last_swept_purge
    }
    Session { gateway, region, address, opened_at, version }
    Lease { session, token }

    // Stories.
    Story {
        at, request_id, gateway, group, registry, repository, reference, operation, principal, account, client, status,
        has_failed, cause, summary, steps, trace_id
    }
    StoryQuery { group, account, client, cause, terms, now, limit, last_failures_since }
}
