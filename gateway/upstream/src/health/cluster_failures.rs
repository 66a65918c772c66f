//! The upstreams that fail at any gateway of the cluster. The commands `doctor`, `upstream list` and `image explain`
//! show them.
//!
//! Gateways send their failures to the metadata store with each heartbeat. While that store is unreachable, a gateway
//! knows only its own and the last that it received.

use std::sync::Arc;

use arc_swap::ArcSwap;
use roadstead_proto::clock::Clock;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::metadata::fleet::{Fleet, Report, SourceFailure, SourceStatus};
use roadstead_proto::time::Monotonic;

use crate::UpstreamClient;

/// Combines the upstream failures seen by this gateway with those reported by the other gateways.
pub struct ClusterFailures {
    gateway: String,
    client: Arc<UpstreamClient>,
    clock: Arc<dyn Clock>,
    /// The upstream failures that other gateways have reported, and the time of that report. The age of each failure is
    /// relative to that time.
    sources: ArcSwap<(Vec<SourceStatus>, Monotonic)>,
}

/// The upstream accounts whose last request or sign-in has failed at some gateway, as known at one moment.
#[derive(Debug)]
pub struct FailingSources(Vec<SourceStatus>);

impl FailingSources {
    /// The most relevant failure of an upstream. `includes` selects the groups whose failed requests are considered.
    ///
    /// Refused credentials count only if the upstream's own group got the refusal. Upstreams with the same URL and
    /// credentials share their failures, so a group could otherwise verify a guess of another group's password by
    /// watching for that group's failure.
    pub fn of(&self, upstream: &Upstream, includes: impl Fn(GroupId) -> bool) -> Option<SourceFailure> {
        self.most_relevant(upstream, includes).filter(|failure| !failure.delays_revalidations)
    }

    /// Why the tags of an upstream that is not failing are served unconfirmed, if they are.
    pub fn delay_of(&self, upstream: &Upstream, includes: impl Fn(GroupId) -> bool) -> Option<SourceFailure> {
        self.most_relevant(upstream, includes).filter(|failure| failure.delays_revalidations)
    }

    fn most_relevant(&self, upstream: &Upstream, includes: impl Fn(GroupId) -> bool) -> Option<SourceFailure> {
        let source = upstream.source();
        let of_source = self.0.iter().filter(|status| status.source == source);
        let failures = of_source.filter_map(|status| {
            let failure = status.failure.as_ref()?;
            let is_visible =
                if failure.refuses_credentials { status.group == upstream.group } else { includes(status.group) };
            is_visible.then(|| failure.clone())
        });
        SourceFailure::most_relevant(failures)
    }
}

impl ClusterFailures {
    pub fn new(gateway: String, client: Arc<UpstreamClient>, clock: Arc<dyn Clock>) -> Self {
        Self { gateway, client, clock, sources: ArcSwap::default() }
    }

    /// Adds the upstream failures that this gateway has seen to its heartbeat report.
    pub fn add_to(&self, report: &mut Report) {
        report.circuits.extend(self.client.failing_sources(&self.gateway));
    }

    /// Stores the upstream failures that other gateways have seen. `fleet` is the response to the heartbeat that this
    /// gateway sent at `reported_at`.
    pub fn apply(&self, fleet: &Fleet, reported_at: Monotonic) {
        let is_of_other =
            |status: &&SourceStatus| status.failure.as_ref().is_some_and(|failure| failure.gateway != self.gateway);
        let of_others = fleet.circuits.iter().filter(is_of_other).cloned().collect();
        self.sources.store(Arc::new((of_others, reported_at)));
    }

    /// The upstream accounts whose last request or sign-in failed at a gateway.
    pub fn sources(&self) -> FailingSources {
        let reported = self.sources.load_full();
        let (of_others, reported_at) = &*reported;
        let ago = self.clock.monotonic().since(*reported_at);

        // Another gateway's report of a failure is left out if this gateway has since used the upstream successfully.
        // The other gateway keeps reporting the failure until it learns of that success.
        let successes = self.client.source_statuses();
        let mut failing = Vec::new();
        for status in of_others {
            let Some(mut failure) = status.failure.clone() else { continue };
            failure.age += ago;

            let is_over = successes.iter().any(|own| has_succeeded_since(own, status, &failure));
            if !is_over {
                failing.push(SourceStatus { failure: Some(failure), ..status.clone() });
            }
        }

        failing.extend(self.client.failing_sources(&self.gateway));
        FailingSources(failing)
    }
}

/// Whether this gateway's status `own` shows a success that is newer than the `failure` in another gateway's status.
fn has_succeeded_since(own: &SourceStatus, other: &SourceStatus, failure: &SourceFailure) -> bool {
    if own.source != other.source {
        return false;
    }

    let success_age = if failure.refuses_credentials {
        own.signed_in
    } else if own.group == other.group {
        own.recovered
    } else {
        None
    };
    success_age.is_some_and(|age| age < failure.age)
}
