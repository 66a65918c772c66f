//! Decides which audit records a search is about.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use roadstead_access::authentication::identity_providers::external_identity::job_account;
use roadstead_api::{AuditEvent, EventKind, Record, RecordBody, RecordKind};
use roadstead_proto::configuration::team::Teams;
use roadstead_proto::image::filter::ImageFilter;
use roadstead_storage::object::SegmentKind;

use super::image_match;
use super::record::SEVERAL;

/// Conditions on a record. `None` matches everything.
#[derive(Debug, Clone, Default)]
pub struct AuditFilter {
    pub kind: Option<RecordKind>,
    pub group: Option<u64>,
    pub registry: Option<u64>,
    pub upstream: Option<u64>,
    /// Filter by image. Only records of pulls can match.
    pub image: Option<ImageFilter>,
    /// Filter by principal. The text matches a part of the principal's name, or a person's whole subject identifier.
    /// `team:NAME` matches the members of a team. Case does not count in names.
    pub principal: Option<String>,
    /// Filter by the address of the client.
    pub client: Option<IpAddr>,
    /// The teams of each group, by its ID.
    pub teams: BTreeMap<u64, Teams>,
    /// Matches only pulls whose error contains this text. If `kind` is another one, it matches refused changes or
    /// sign-ins whose outcome contains the text.
    pub error: Option<String>,
    /// Matches only the records of this token.
    pub token: Option<u64>,
    /// Matches only successful pulls of these digests, and merged records that may include one.
    pub served: Option<BTreeSet<String>>,
}

impl AuditFilter {
    /// The kind of file that holds all matching records, if there is only one.
    pub(super) fn segment_kind(&self) -> Option<SegmentKind> {
        let is_for_image = self.image.is_some() || self.served.is_some();
        Some(match self.kind.or(is_for_image.then_some(RecordKind::Pull))? {
            RecordKind::Pull => SegmentKind::Pulls,
            RecordKind::Change | RecordKind::SignIn => SegmentKind::Changes,
        })
    }

    pub(super) fn matches_event(&self, event: &AuditEvent) -> bool {
        // The request that has failed, such as that for a layer, need not be the one that names the image.
        let has_error = |text: &String| {
            event.kind != EventKind::Pull && event.records.iter().any(|record| has_error(record, self.kind, text))
        };
        self.error.as_ref().is_none_or(has_error) && event.records.iter().any(|record| self.matches(record))
    }

    /// Whether a record meets all conditions other than `error`.
    pub fn matches(&self, record: &Record) -> bool {
        let (registry, upstream) = match &record.body {
            RecordBody::Pull(pull) => (Some(pull.registry_id), pull.upstream_id),
            RecordBody::Change(change) => {
                let id_of =
                    |kind: &str| change.related.iter().chain([&change.object]).find(|object| object.kind == kind)?.id;
                (id_of("registry"), id_of("upstream"))
            }
        };

        let matches = |expected: Option<u64>, actual: Option<u64>| expected.is_none() || expected == actual;
        self.kind.is_none_or(|expected| expected == record.kind())
            && matches(self.group, record.group_id)
            && matches(self.registry, registry)
            && matches(self.upstream, upstream)
            && self
                .image
                .as_ref()
                .is_none_or(|image| record.pull().is_some_and(|pull| image_match::matches(image, pull)))
            && self.client.is_none_or(|client| record.client().and_then(|text| text.parse().ok()) == Some(client))
            && matches(self.token, record.principal.id)
            && self.served.as_ref().is_none_or(|digests| may_have_served(record, digests))
            && self.principal.as_ref().is_none_or(|text| self.matches_principal(text, record))
    }

    fn matches_principal(&self, text: &str, record: &Record) -> bool {
        let name = record.principal.short();
        let Some(wanted) = text.strip_prefix("team:") else {
            return record.principal.subject.as_deref() == Some(text)
                || name.to_lowercase().contains(&text.to_lowercase());
        };

        let account = if record.principal.kind == "job" { job_account(&name) } else { &name };
        let none = Teams::default();
        let teams = record.group_id.and_then(|group| self.teams.get(&group)).unwrap_or(&none);
        teams.all_of(account).iter().any(|team| team.to_lowercase() == wanted.to_lowercase())
    }
}

fn has_error(record: &Record, wanted: Option<RecordKind>, text: &str) -> bool {
    match &record.body {
        RecordBody::Pull(pull) => pull.error.as_ref().is_some_and(|error| error.contains(text)),
        RecordBody::Change(change) => wanted.is_some() && change.outcome != "ok" && change.outcome.contains(text),
    }
}

fn may_have_served(record: &Record, digests: &BTreeSet<String>) -> bool {
    let RecordBody::Pull(pull) = &record.body else { return false };
    pull.reference == SEVERAL
        || (pull.status < 400 && pull.digest.as_ref().is_some_and(|digest| digests.contains(digest)))
}
