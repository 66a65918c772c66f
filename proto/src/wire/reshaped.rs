//! The conversions of the structs whose names or nesting differ from those of their protobuf message.

use super::codec::{DecodeError, Record};
use super::field_types::WireField;
use crate::cache::entry::{BlobLocation, ObjectKey, TagKey};
use crate::cache::lease::{AccessByHead, Completion, FetchedContent};
use crate::cache::object::{Retired, SizedObject};
use crate::configuration::cleanup_policy::CleanupSettings;
use crate::configuration::identity_provider::ProviderSettings;
use crate::configuration::upstream::SourceId;
use crate::metadata::command::UpdateCleanupPolicy;
use crate::metadata::fleet::{FleetMember, OutdatedSecretUse, RateReading, Registration, SourceFailure, SourceStatus};
use crate::metadata::query::EntryCounts;
use crate::metadata::row::Children;
use crate::pb::meta::v1 as pb;
use crate::records::checks::CheckReport;
use crate::records::notices::NewNotice;
use crate::records::story::{Explanation, Step};

reshaped! {
    // Types of the configuration.
    [ProviderSettings { name, kind, issuer, audience, jwks: jwks_url }] =
        ProviderSettings { name, kind, issuer, audience, jwks_url },
    [CleanupSettings { enabled, keep: keep_days, cadence: cadence_days, notify_on_success, notify_on_failure }] =
        CleanupSettings { enabled, keep_days, cadence_days, notify_on_success, notify_on_failure },
    [UpdateCleanupPolicy {
        group, enabled, keep: keep_days, cadence: cadence_days, notify_on_success, notify_on_failure
    }] = UpdateCleanupPolicy { group, enabled, keep_days, cadence_days, notify_on_success, notify_on_failure },

    // Types that describe cached tags, manifests and blobs, and their downloads.
    [TagKey { registry, repository, tag }] = TagQuery { registry, repository, tag },
    [Children(digests)] = Children { digests },
    [EntryCounts(upstreams)] = EntryCounts { upstreams },
    [Completion { key, token, began, entry, fetched, tag }] = Complete { key, token, began, entry, fetched, tag },
    [FetchedContent {
        object: ObjectKey { digest, token: object_token },
        region, size, media_type, kind, children, unreadable, copied, group,
        is_prefetched: prefetched
    }] = FetchedContent {
        digest, object_token, region, size, media_type, kind, children, unreadable, copied, group, prefetched
    },
    [AccessByHead { entry, upstream_epoch, began, region, media_type, kind, group }] =
        RecordAccess { entry, upstream_epoch, began, region, media_type, kind, group },

    // The results of checks.
    [CheckReport { claim, has_passed, output, findings, interval: again_ms, platforms }] =
        CheckReport { claim, has_passed, output, findings, again_ms, platforms },

    // Types that track the objects in the blob store.
    [BlobLocation { key: ObjectKey { digest, token }, size, stored_at }] =
        BlobLocation { digest, token, size, stored_at },
    [SizedObject { object: ObjectKey { digest, token }, size }] = Object { digest, token, size },
    [Retired { revision, object: ObjectKey { digest, token }, size, retired_at, is_live }] =
        Retired { revision, digest, token, size, retired_at, is_live },

    // Connected gateways, and the status that they report for upstream registries.
    [FleetMember {
        session, opened_at, report,
        registration: Registration { gateway, region, address, version },
        last_report_ago: last_report_ago_ms
    }] = FleetMember { session, opened_at, report, gateway, region, address, version, last_report_ago_ms },
    [SourceStatus {
        group, counted, rate, token_pause: token_pause_ms, failure,
        source: SourceId { base, credential },
        signed_in: signed_in_ms,
        recovered: recovered_ms
    }] = SourceStatus { group, counted, rate, token_pause_ms, failure, base, credential, signed_in_ms, recovered_ms },
    [SourceFailure { gateway, age: age_ms, cause, detail, refuses_credentials, renewal_failed, delays_revalidations }] =
        SourceFailure { gateway, age_ms, cause, detail, refuses_credentials, renewal_failed, delays_revalidations },
    [RateReading { limit, remaining, window: window_ms, age: age_ms }] =
        RateReading { limit, remaining, window_ms, age_ms },
    [OutdatedSecretUse { token, name, group, generation, was_refused, age: age_ms }] =
        OutdatedSecretUse { token, name, group, generation, was_refused, age_ms },

    // Notices for webhooks.
    [NewNotice { key, json, remembered: remembered_ms }] = NewNotice { key, json, remembered_ms },

    // Records of failed and slow requests.
    [Step { after: after_ms, text, detail, cause, kind, upstream, explanation }]
        = Step { after_ms, text, detail, cause, kind, upstream, explanation },
    [Explanation { group, text }] = Explanation { group, text },
}
