//! Examines a purge for hazards before it is proposed.

use roadstead_api::hazard::HazardKind;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{RegistryId, UpstreamId};
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::command::Command;

use super::Call;
use super::pinned_images::refuse_losses;
use crate::error::{ApiError, ErrorFormat};

/// What a purge deletes.
#[derive(Clone, Copy)]
pub(crate) enum Purged<'a> {
    Registry(RegistryId),
    Upstream(UpstreamId),
    Repository(UpstreamId, &'a RepositoryName),
    Entry(&'a EntryRef),
}

impl<'a> Purged<'a> {
    pub(super) fn by(command: &'a Command) -> Option<Self> {
        match command {
            Command::PurgeRegistry(id) => Some(Self::Registry(*id)),
            Command::PurgeUpstream(id) => Some(Self::Upstream(*id)),
            Command::PurgeEntry(entry) => Some(Self::Entry(entry)),
            _ => None,
        }
    }
}

impl Call {
    /// Refuses a purge that has a hazard, unless the call accepts it. A step of a preview accepts none, so that all are reported.
    pub(crate) async fn examine_purge(&self, purged: Purged<'_>) -> Result<(), ApiError> {
        if self.can_confirm() && self.step.is_none() && self.accepted.contains(HazardKind::PinnedImageLost) {
            return Ok(());
        }

        let configuration = self.configuration().await?;
        let mut hazards = self.lost_pins(&configuration, &configuration.groups, purged).await?;
        if self.step.is_none() {
            if !self.can_confirm() {
                return refuse_losses(&hazards);
            }
            hazards.retain(|hazard| !self.accepted.accepts(hazard));
        }
        if hazards.is_empty() { Ok(()) } else { Err(ApiError::Hazards(hazards)) }
    }

    /// GitLab's API has no confirmations, so its clients accept every hazard without having seen it.
    pub(super) fn can_confirm(&self) -> bool {
        self.error_format != ErrorFormat::GitLab
    }
}
