//! Cleanups and their previews: domain ↔ protobuf.

use std::time::Duration;

use super::codec::{DecodeError, Record};
use super::fields::{digest, millis, region, required};
use crate::cache::cleanup_preview::PreviewQuery;
use crate::configuration::cleanup_policy::{Cadence, CleanupSettings, KeepDays};
use crate::configuration::registry::{GroupId, UpstreamId};
use crate::epoch::FencingToken;
use crate::metadata::command::UpdateCleanupPolicy;
use crate::metadata::row::{Children, Cleanup, EntryUse};
use crate::pb::meta::v1 as pb;
use crate::time::Timestamp;

fn keep(days: u32, message: &'static str) -> Result<KeepDays, DecodeError> {
    KeepDays::new(days.into()).map_err(|_| DecodeError::field(message, "keep_days"))
}

fn cadence(days: u32, message: &'static str) -> Result<Cadence, DecodeError> {
    Cadence::new(days.into()).map_err(|_| DecodeError::field(message, "cadence_days"))
}

impl Record for CleanupSettings {
    type Message = pb::CleanupSettings;

    fn to_message(&self) -> pb::CleanupSettings {
        pb::CleanupSettings {
            enabled: self.enabled,
            keep_days: self.keep.days().into(),
            cadence_days: self.cadence.days().into(),
            notify_on_success: self.notify_on_success,
            notify_on_failure: self.notify_on_failure,
        }
    }

    fn from_message(m: pb::CleanupSettings) -> Result<Self, DecodeError> {
        const NAME: &str = "CleanupSettings";
        Ok(Self {
            enabled: m.enabled,
            keep: keep(m.keep_days, NAME)?,
            cadence: cadence(m.cadence_days, NAME)?,
            notify_on_success: m.notify_on_success,
            notify_on_failure: m.notify_on_failure,
        })
    }
}

impl Record for UpdateCleanupPolicy {
    type Message = pb::UpdateCleanupPolicy;

    fn to_message(&self) -> pb::UpdateCleanupPolicy {
        pb::UpdateCleanupPolicy {
            group: self.group.0,
            enabled: self.enabled,
            keep_days: self.keep.map(|keep| keep.days().into()),
            cadence_days: self.cadence.map(|cadence| cadence.days().into()),
            notify_on_success: self.notify_on_success,
            notify_on_failure: self.notify_on_failure,
        }
    }

    fn from_message(m: pb::UpdateCleanupPolicy) -> Result<Self, DecodeError> {
        const NAME: &str = "UpdateCleanupPolicy";
        Ok(Self {
            group: GroupId(m.group),
            enabled: m.enabled,
            keep: m.keep_days.map(|days| keep(days, NAME)).transpose()?,
            cadence: m.cadence_days.map(|days| cadence(days, NAME)).transpose()?,
            notify_on_success: m.notify_on_success,
            notify_on_failure: m.notify_on_failure,
        })
    }
}

impl Record for Cleanup {
    type Message = pb::Cleanup;

    fn to_message(&self) -> pb::Cleanup {
        pb::Cleanup {
            run: self.run.0,
            last_step_at: self.progress_at.0,
            upstream: self.upstream.0,
            after: self.after.clone(),
            deleted_entries: self.deleted_entries,
            deleted_bytes: self.deleted_bytes,
            keep_seconds: self.keep.map(|keep| keep.as_secs()),
        }
    }

    fn from_message(m: pb::Cleanup) -> Result<Self, DecodeError> {
        Ok(Self {
            run: FencingToken(m.run),
            progress_at: Timestamp(m.last_step_at),
            upstream: UpstreamId(m.upstream),
            after: m.after,
            deleted_entries: m.deleted_entries,
            deleted_bytes: m.deleted_bytes,
            keep: m.keep_seconds.map(Duration::from_secs),
        })
    }
}

impl Record for Children {
    type Message = pb::Children;

    fn to_message(&self) -> pb::Children {
        pb::Children { digests: self.0.iter().map(|digest| digest.hash().to_vec()).collect() }
    }

    fn from_message(m: pb::Children) -> Result<Self, DecodeError> {
        Ok(Self(m.digests.iter().map(|hash| digest(hash, "Children")).collect::<Result<_, _>>()?))
    }
}

impl Record for EntryUse {
    type Message = pb::EntryUse;

    fn to_message(&self) -> pb::EntryUse {
        pb::EntryUse { at: self.at.0, groups: self.groups.iter().map(|group| group.0).collect() }
    }

    fn from_message(m: pb::EntryUse) -> Result<Self, DecodeError> {
        Ok(Self { at: Timestamp(m.at), groups: m.groups.into_iter().map(GroupId).collect() })
    }
}

impl Record for PreviewQuery {
    type Message = pb::PreviewQuery;

    fn to_message(&self) -> pb::PreviewQuery {
        let region = self.region.as_str().to_owned();
        let cleanup = pb::CleanupPreview { group: self.group.0, keep_ms: millis(self.keep), region };
        pb::PreviewQuery { at: self.at.0, cleanup: Some(cleanup) }
    }

    fn from_message(m: pb::PreviewQuery) -> Result<Self, DecodeError> {
        let cleanup = required(m.cleanup, "PreviewQuery", "cleanup")?;
        let region = region(&cleanup.region, "CleanupPreview")?;
        let keep = Duration::from_millis(cleanup.keep_ms);
        Ok(Self { group: GroupId(cleanup.group), keep, region, at: Timestamp(m.at) })
    }
}
