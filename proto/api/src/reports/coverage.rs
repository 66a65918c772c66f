//! What an answer about the past covers. The API, the commands and the pages describe it in the same words.

use roadstead_proto::records::coverage;
use roadstead_proto::records::marks::{self, GapCause, ONGOING, RecordSet};
use roadstead_proto::text::{counted, list};
use roadstead_proto::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::usage::TIME_MAX;
use crate::Time;

/// The most gaps that are described one by one, and the most gateways that a sentence names.
const NAMED_MAX: usize = 5;

names! {
    /// A set of records about the past.
    RecordSource {
        /// The usage statistics, and who pulled what.
        Counts = "counts",
        /// The audit log.
        AuditLog = "audit_log",
    }
}

/// Selects the records and the period to check.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct CoverageQuery {
    /// Which records to check. Default: `counts`.
    pub records: Option<RecordSource>,
    /// Start: a date or a time. Default: 30 days before `to`.
    #[schemars(length(max = TIME_MAX))]
    pub from: Option<String>,
    /// End: a date (inclusive) or a time. Default: now.
    #[schemars(length(max = TIME_MAX))]
    pub to: Option<String>,
}

/// How far an answer reaches, and what it lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Coverage {
    /// The region whose audit log was searched; null if the answer covers all regions.
    pub region: Option<String>,
    /// The other regions that may have records of the period. Each has its own audit log.
    pub other_regions: Vec<String>,
    /// How far the answer reaches. Before this time, it lacks only what `gaps` lists.
    pub until: Time,
    /// The working gateways whose later records have not arrived yet. That takes about a minute.
    pub pending_gateways: Vec<String>,
    /// The times before `until` for which records may be missing, the latest first.
    pub gaps: Vec<RecordGap>,
}

/// A time for which records may be missing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RecordGap {
    /// The gateway whose records are affected; null if any may be.
    pub gateway: Option<String>,
    /// The region whose records are affected; null if any may be.
    pub region: Option<String>,
    /// The start; null if it is not known.
    pub from: Option<Time>,
    /// The end; null while the gap is still growing.
    pub to: Option<Time>,
    /// Why the records are missing, as a clause that can follow "because".
    pub reason: String,
}

impl From<&marks::Gap> for RecordGap {
    fn from(gap: &marks::Gap) -> Self {
        let reason = match (gap.cause, gap.records) {
            (GapCause::Several, _) => "several gateways failed in this time",
            (GapCause::Late, RecordSet::Counts) => "it has not been able to report them",
            (GapCause::Late, RecordSet::AuditLog) => "it has not been able to upload them, or to report that it has",
            (GapCause::NoContact, _) => "it has lost contact with the cluster",
            (GapCause::Stopped, _) => "it stopped before it had delivered them",
            (GapCause::Crash, _) => "it did not shut down cleanly",
            (GapCause::Dropped, _) => "it had no room for them",
            (GapCause::Restore, RecordSet::Counts) => "a backup was restored, so they are only in the audit log",
            (GapCause::Restore, RecordSet::AuditLog) => {
                "a backup was restored, which does not say whether all gateways uploaded them"
            }
            (GapCause::Limit, _) => "the record limit was reached",
            (GapCause::NoMarks, _) => "the metadata is unavailable, so nobody knows which gateways have delivered them",
        };

        Self {
            gateway: gap.gateway.clone(),
            region: gap.region.as_ref().map(ToString::to_string),
            from: (gap.from > Timestamp(0)).then(|| gap.from.into()),
            to: (gap.to < ONGOING).then(|| gap.to.into()),
            reason: reason.to_owned(),
        }
    }
}

impl From<&coverage::Coverage> for Coverage {
    fn from(coverage: &coverage::Coverage) -> Self {
        Self {
            region: coverage.region.as_ref().map(ToString::to_string),
            other_regions: coverage.other_regions.iter().map(ToString::to_string).collect(),
            until: coverage.until.into(),
            pending_gateways: coverage.pending.iter().cloned().collect(),
            gaps: coverage.gaps.iter().map(Into::into).collect(),
        }
    }
}

impl RecordGap {
    pub fn sentence(&self) -> String {
        let source = match (&self.gateway, &self.region) {
            (Some(gateway), Some(region)) => format!(" of gateway {gateway} in region {region}"),
            _ => String::new(),
        };
        let period = match (&self.from, &self.to) {
            (Some(from), Some(to)) => format!(" from {from} to {to}"),
            (Some(from), None) => format!(" since {from}"),
            (None, Some(to)) => format!(" from before {to}"),
            (None, None) => String::new(),
        };
        format!("Records{source}{period} may be missing, because {}.", self.reason)
    }
}

impl Coverage {
    /// A sentence for each of the latest gaps, and one for all others.
    pub fn gap_sentences(&self) -> Vec<String> {
        let mut sentences: Vec<_> = self.gaps.iter().take(NAMED_MAX).map(RecordGap::sentence).collect();
        if self.gaps.len() > NAMED_MAX {
            let others = counted((self.gaps.len() - NAMED_MAX) as u64, "earlier gap");
            sentences.push(format!("The period has {others}, which /api/v1/coverage lists."));
        }
        sentences
    }

    /// Says which region the answer covers and how far it reaches. `None` if it covers the whole period everywhere.
    pub fn reach(&self) -> Option<String> {
        if self.other_regions.is_empty() && self.pending_gateways.is_empty() {
            return None;
        }

        let region = self.region.as_ref().map_or("all regions".to_owned(), |region| format!("region {region}"));
        let mut text = format!("This covers {region} until {}.", self.until);

        let gateways = match &self.pending_gateways[..] {
            [] => None,
            few if few.len() <= NAMED_MAX => Some(list(few)),
            many => Some(counted(many.len() as u64, "gateway")),
        };
        if let Some(gateways) = gateways {
            let step = if self.region.is_some() { "uploaded" } else { "reported" };
            text += &format!(" Later records of {gateways} are not yet {step}, which takes about a minute.");
        }
        if !self.other_regions.is_empty() {
            text += &format!(" Ask a gateway in each other region too: {}.", self.other_regions.join(", "));
        }
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sentences_name_gateways_regions_and_times() {
        let late = marks::Gap {
            gateway: Some("gw-b".to_owned()),
            region: "eu".parse().ok(),
            ..marks::Gap::everywhere(RecordSet::AuditLog, GapCause::NoContact, Timestamp(1000), ONGOING)
        };
        let coverage = Coverage {
            region: Some("eu".to_owned()),
            other_regions: vec!["us".to_owned()],
            until: Timestamp(9000).into(),
            pending_gateways: vec!["gw-c".to_owned()],
            gaps: vec![(&late).into(); NAMED_MAX + 2],
        };

        assert_eq!(
            coverage.reach().unwrap(),
            "This covers region eu until 1970-01-01T00:00:09.000Z. Later records of gw-c are not yet uploaded, which \
             takes about a minute. Ask a gateway in each other region too: us."
        );
        assert_eq!(
            coverage.gap_sentences()[NAMED_MAX - 1..],
            [
                "Records of gateway gw-b in region eu since 1970-01-01T00:00:01.000Z may be missing, because it has lost \
                 contact with the cluster.",
                "The period has 2 earlier gaps, which /api/v1/coverage lists."
            ]
        );
    }
}
