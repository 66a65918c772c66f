//! Constructors and shortcuts for commands, rows and watches, which only tests and benchmarks use.

use std::net::IpAddr;

use crate::cache::lease::GatewayId;
use crate::configuration::ConfigurationQuota;
use crate::configuration::registry::{GroupId, RegionId, RegistryId};
use crate::image::name::Reference;
use crate::metadata::command::Command;
use crate::metadata::fleet::Registration;
use crate::metadata::outcome::Change;
use crate::metadata::{MetaError, Watch, WatchEvent};
use crate::records::story::{Cause, Step, StepKind, Story};
use crate::time::Timestamp;

impl Story {
    /// A failed pull of `library/alpine:3` from registry 1 of group 1.
    pub fn sample(request_id: &str, at: Timestamp) -> Self {
        let failure =
            Step::failure(Cause::UpstreamUnavailable, "Upstream `hub` gives no answer.").with_upstream(Some("hub"));
        Self {
            at,
            request_id: request_id.to_owned(),
            gateway: "gateway".to_owned(),
            group: Some(GroupId(1)),
            registry: Some(RegistryId(1)),
            repository: "library/alpine".parse().ok(),
            name: None,
            reference: "3".parse().ok().map(Reference::Tag),
            operation: "manifest".to_owned(),
            who: "token:ci".to_owned(),
            account: "token:ci".to_owned(),
            client: IpAddr::from([10, 0, 0, 1]),
            status: 502,
            has_failed: true,
            is_failed_pull: true,
            cause: Cause::UpstreamUnavailable,
            summary: failure.text.clone(),
            steps: vec![
                Step::new(StepKind::UpstreamRequest, "Upstream `hub` is asked."),
                failure.with_detail("connection refused"),
            ],
            trace_id: Some(7),
        }
    }
}

impl Command {
    /// Wraps the command so that it is refused if the configuration would exceed `quota`, or if clients without a token
    /// could then pull from an upstream of another group.
    #[must_use]
    pub fn within(self, quota: ConfigurationQuota) -> Self {
        Self::Within {
            quota,
            open_shared_upstreams: false,
            if_unchanged_since: None,
            remembers_removals: true,
            keeps_cooldowns: true,
            searched_max: None,
            command: Box::new(self),
        }
    }
}

impl Registration {
    /// The registration of a gateway that has no address at which other gateways can reach it.
    pub fn alone(gateway: GatewayId, region: RegionId) -> Self {
        Self { gateway, region, address: String::new(), version: String::new() }
    }
}

impl Watch {
    /// The next change, skipping progress events.
    ///
    /// # Errors
    /// `MetaError::Compacted` if this watcher has missed changes, and `MetaError::Unavailable` if the node has stopped.
    pub async fn next_change(&mut self) -> Result<Change, MetaError> {
        loop {
            if let WatchEvent::Changed(change) = self.next().await? {
                return Ok(change);
            }
        }
    }
}
