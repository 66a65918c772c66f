//! Decides which audit records a search is about.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use roadstead_access::authentication::identity_providers::external_identity::job_account;
use roadstead_api::{PullLine, PullersSubject, Record, RecordBody, RecordKind};
use roadstead_proto::configuration::team::Teams;
use roadstead_proto::image::filter::ImageFilter;
use roadstead_storage::object::SegmentKind;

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
        Some(match self.kind? {
            RecordKind::Pull => SegmentKind::Pulls,
            RecordKind::Change | RecordKind::SignIn => SegmentKind::Changes,
        })
    }

    /// False if the text of a line shows that its record cannot match. This is much quicker than parsing the line.
    pub(super) fn may_match(&self, line: &[u8]) -> bool {
        let (Some(digests), Ok(text)) = (&self.served, std::str::from_utf8(line)) else { return true };
        let served = text.split_once(r#""digest":""#).and_then(|(_, rest)| rest.split('"').next());
        served.is_none_or(|digest| digests.contains(digest))
    }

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
            && self.image.as_ref().is_none_or(|image| matches_image(image, record))
            && self.error.as_ref().is_none_or(|text| has_error(record, self.kind, text))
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

fn matches_image(image: &ImageFilter, record: &Record) -> bool {
    let RecordBody::Pull(pull) = &record.body else { return false };
    // The image is `*` in a record that sums up pulls of several images. Such a record matches every image filter.
    if pull.image == SEVERAL {
        return true;
    }

    let separator = if pull.reference.contains(':') { '@' } else { ':' };
    let suffix = format!("{separator}{}", pull.reference);
    let matches_with_suffix = |suffix: &str| match &pull.name {
        Some(name) => image.matches_full_name(name, suffix),
        None => image.matches(&pull.image, suffix),
    };
    if matches_with_suffix(&suffix) {
        return true;
    }

    let filters_by_digest = image.as_str().contains("sha256:") || image.as_str().contains("sha512:");
    if filters_by_digest
        && let Some(digest) = &pull.digest
        && matches_with_suffix(&format!("@{digest}"))
    {
        return true;
    }

    // A shortened digest is compared as the filter writes it, with or without the tag in front.
    if let Some(digest) = named_digest(image, pull)
        && (matches_with_suffix(&format!("@{digest}")) || matches_with_suffix(&format!("{suffix}@{digest}")))
    {
        return true;
    }

    // If a rule replaced the image, the filter also matches the image that the client asked for.
    let requested = pull.requested.as_deref().and_then(split_off_reference);
    requested.is_some_and(|(name, suffix)| image.matches_full_name(name, suffix))
}

/// The end of a filter, if it is the digest of the request or its first digits, with or without the algorithm.
fn named_digest<'a>(image: &'a ImageFilter, pull: &PullLine) -> Option<&'a str> {
    let named = image.as_str().rsplit('@').next()?;
    let digits = named.strip_prefix("sha256:").or(named.strip_prefix("sha512:")).unwrap_or(named);
    let (_, hash) = pull.digest.as_ref().unwrap_or(&pull.reference).split_once(':')?;

    let is_named = hash.get(..digits.len()).is_some_and(|start| start.eq_ignore_ascii_case(digits));
    (digits.len() >= PullersSubject::SHORT_DIGITS && is_named).then_some(named)
}

/// Splits `host/path:tag` or `host/path@digest` before the `:` or `@`. The colon of a port is skipped.
fn split_off_reference(image: &str) -> Option<(&str, &str)> {
    let path_start = image.find('/')?;
    let path_length = image[path_start..].find([':', '@'])?;
    image.split_at_checked(path_start + path_length)
}
