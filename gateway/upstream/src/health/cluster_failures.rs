//! The upstreams that fail at any gateway of the cluster. `doctor`, `upstream list` and `cache explain` all read them here.
//!
//! Gateways send their failures with each keep-alive. Without the metadata, a gateway knows only its own and the last that it received.

use std::sync::Arc;

use arc_swap::ArcSwap;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::fleet::{Fleet, Report, SourceFailure, SourceStatus};
use roadstead_proto::time::Monotonic;

use crate::UpstreamClient;

/// See the module documentation.
pub struct ClusterFailures {
    gateway: String,
    client: Arc<UpstreamClient>,
    clock: Arc<dyn Clock>,
    /// The failing sources of other gateways, and the time from which their ages count.
    sources: ArcSwap<(Vec<SourceStatus>, Monotonic)>,
}

/// The failing sources at one time.
#[derive(Debug)]
pub struct FailingSources(Vec<SourceStatus>);

impl FailingSources {
    /// The failure of an upstream for the groups that `includes` accepts. The requests of other groups stay unknown. So do the
    /// refused credentials of their upstreams: a group could otherwise guess them by storing each guess.
    pub fn of(&self, upstream: &Upstream, includes: impl Fn(GroupId) -> bool) -> Option<SourceFailure> {
        let source = upstream.source();
        let of_source = self.0.iter().filter(|status| status.source == source);
        SourceFailure::most_relevant(of_source.filter_map(|status| {
            status.failure.clone().filter(|failure| {
                if failure.refuses_credentials { status.group == upstream.group } else { includes(status.group) }
            })
        }))
    }
}

impl ClusterFailures {
    pub fn new(gateway: String, client: Arc<UpstreamClient>, clock: Arc<dyn Clock>) -> Self {
        Self { gateway, client, clock, sources: ArcSwap::default() }
    }

    /// Adds the failures of this gateway to its report.
    pub fn add_to(&self, report: &mut Report) {
        report.circuits.extend(self.client.failing_sources(&self.gateway));
    }

    /// Takes the failures from the response to the report of `reported_at`.
    pub fn apply(&self, fleet: &Fleet, reported_at: Monotonic) {
        let is_of_other =
            |status: &&SourceStatus| status.failure.as_ref().is_some_and(|failure| failure.gateway != self.gateway);
        self.sources.store(Arc::new((fleet.circuits.iter().filter(is_of_other).cloned().collect(), reported_at)));
    }

    /// The sources whose last request or sign-in failed at a gateway.
    pub fn sources(&self) -> FailingSources {
        let reported = self.sources.load_full();
        let (of_others, reported_at) = &*reported;
        let ago = self.clock.monotonic().since(*reported_at);
        // The other gateways withdraw a failure only when they have heard of a later success here.
        let successes = self.client.source_statuses();
        let current = of_others.iter().filter_map(|status| {
            let mut failure = status.failure.clone()?;
            failure.age += ago;
            let success = |own: &SourceStatus| {
                if failure.refuses_credentials {
                    own.signed_in
                } else {
                    own.recovered.filter(|_| own.group == status.group)
                }
            };
            let is_over = successes
                .iter()
                .filter(|own| own.source == status.source)
                .filter_map(success)
                .any(|age| age < failure.age);
            (!is_over).then(|| SourceStatus { failure: Some(failure), ..status.clone() })
        });
        FailingSources(current.chain(self.client.failing_sources(&self.gateway)).collect())
    }
}
