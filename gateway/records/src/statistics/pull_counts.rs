//! Decides what a request adds to the statistics, from what it does to its [pull](crate::pulls).
//!
//! A served pull has up to two parts that can be counted. In a *lookup*, the client asks what a name refers to. In a
//! *download*, it gets the manifest of the image. The two parts may reach different gateways. A gateway therefore reports
//! both, and the metadata turns them into pulls with [`Counts::distinct_pulls`].
//!
//! A pull is counted as soon as its manifest is served, because nothing says when it is over. If it fails later, what it
//! has added is withdrawn.

use roadstead_base::headers::cache_status::CacheStatus;
use roadstead_proto::configuration::registry::UpstreamId;
use roadstead_proto::image::name::Tag;
use roadstead_proto::records::statistics::Counts;
use roadstead_proto::time::Timestamp;

use crate::audit::record::{Part, PullRecord};
use crate::pulls::clients::Clients;
use crate::pulls::open_pulls::{State, Step};
use crate::pulls::request::{Content, Outcome, Request, client_key};

/// What a request adds to the statistics.
#[derive(Debug, Default)]
pub(crate) struct Effect {
    /// `pulls` is 1 if this gateway has not served any request of the same pull before.
    pub(crate) counts: Counts,
    /// The tag that the client has resolved before this request by digest.
    pub(super) earlier_tag: Option<Tag>,
    pub(crate) changes: Vec<Change>,
}

/// A change to the outcome of a pull.
#[derive(Debug)]
pub(crate) enum Change {
    /// It has failed at this time, for another reason than a rule.
    Failed(Timestamp),
    /// A retry has overcome the failure of this time.
    Recovered(Timestamp),
    /// It no longer counts as served, or it does so again.
    Withdrawn(ServedPull),
    Restored(ServedPull),
    /// The alerts have its failure, so they must not also count it as served at this time. No retry undoes that.
    Reported(Timestamp),
}

/// What a pull has added to the statistics.
#[derive(Debug, Clone)]
pub(crate) struct ServedPull {
    pub(super) at: Timestamp,
    pub(super) upstream: Option<UpstreamId>,
    pub(super) tag: Option<Tag>,
    is_hit: bool,
    has_lookup: bool,
    has_download: bool,
}

impl ServedPull {
    pub(crate) fn counts(&self) -> Counts {
        Counts {
            hits: self.is_hit.into(),
            lookups: self.has_lookup.into(),
            client_downloads: self.has_download.into(),
            ..Counts::default()
        }
    }
}

#[derive(Clone, Default)]
struct CountedPull {
    served: Option<ServedPull>,
    /// Set while the statistics count it as failed.
    failed_at: Option<Timestamp>,
    has_ever_failed: bool,
}

/// Counts the requests of one gateway, in the order in which they have ended.
#[derive(Default)]
pub(crate) struct PullCounter(Clients<CountedPull>);

impl PullCounter {
    /// Also notes in the record whether it is a retry, and tells its problem which part it plays.
    pub(crate) fn count(&mut self, record: &mut PullRecord) -> Effect {
        let mut effect = Effect::default();
        if record.outcome.status < 400 {
            effect.counts.served_bytes = record.bytes.saturating_add(record.outcome.redirected_bytes);
        }
        if record.is_partial {
            return effect;
        }

        let pull = &record.pull;
        let principal = pull.principal.name();
        let who = (principal.kind, principal.token, principal.name, pull.client);
        let client = client_key(who, pull.registry.0, pull.repository.as_str());
        let request = Request::of_record(record);

        let mut part = Part::Further;
        let mut is_retry = false;
        self.0.add(client, &request, |pull, step| {
            part = pull.follow(record, &request, step, &mut effect);
            is_retry = step.is_retry;
        });

        record.retries = is_retry.into();
        if let Some(problem) = &record.problem {
            problem.set_part(part);
        }
        effect
    }
}

impl CountedPull {
    fn follow(&mut self, record: &PullRecord, request: &Request, step: Step, effect: &mut Effect) -> Part {
        let had_failed = step.before == Some(State::Failed);
        if step.after == State::Failed && !had_failed {
            return self.fail(record, effect);
        }
        if step.after != State::Failed && had_failed {
            effect.changes.extend(self.failed_at.take().map(Change::Recovered));
            effect.changes.extend(self.served.clone().map(Change::Restored));
        }

        if step.after == State::Served && request.outcome == Outcome::Served && request.content != Content::Blob {
            self.serve(record, request, effect);
        } else if step.after == State::Direct && step.before.is_none() {
            // It adds nothing to the traffic, but counts for who has pulled.
            effect.counts.lookups = request.is_lookup().into();
        }
        if step.is_aftermath { Part::Aftermath } else { Part::Further }
    }

    fn serve(&mut self, record: &PullRecord, request: &Request, effect: &mut Effect) {
        let served = self.served.get_or_insert_with(|| {
            let served = ServedPull {
                at: record.at,
                upstream: record.outcome.upstream,
                tag: record.pull.reference.tag().cloned(),
                is_hit: CacheStatus::is_hit(record.outcome.cache),
                has_lookup: request.is_lookup(),
                has_download: false,
            };
            effect.counts = Counts { pulls: 1, served_bytes: effect.counts.served_bytes, ..served.counts() };
            if self.has_ever_failed {
                effect.changes.push(Change::Reported(record.at));
            }
            served
        });

        if request.is_download() {
            served.has_download = true;
            effect.counts.client_downloads = 1;
        }
        if !request.is_by_tag && (request.is_download() || request.is_head) {
            effect.earlier_tag.clone_from(&served.tag);
        }
    }

    fn fail(&mut self, record: &PullRecord, effect: &mut Effect) -> Part {
        if record.outcome.refusal.is_some() {
            effect.counts.refused_pulls = 1;
        } else {
            self.failed_at = Some(record.at);
            effect.changes.push(Change::Failed(record.at));
        }
        effect.changes.extend(self.served.clone().map(Change::Withdrawn));

        if std::mem::replace(&mut self.has_ever_failed, true) {
            return Part::Further;
        }
        effect.changes.extend(self.served.as_ref().map(|served| Change::Reported(served.at)));
        Part::First
    }
}
