//! Follows the plan for a name when a digest, a layer or a list of tags is requested: asks one upstream after the other.
//!
//! Which upstreams are on the plan is decided in `roadstead_access::authorization`. Tags have [their own
//! loop](crate::resolve), because stored answers count for them.

use std::sync::Arc;

use roadstead_access::authorization::{Permit, Standing};
use roadstead_metadata::snapshot::UpstreamView;
use roadstead_proto::configuration::upstream::OnError;
use roadstead_proto::image::name::RepositoryName;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::{limits, trace};
use roadstead_upstream::UpstreamClient;
use roadstead_upstream::error::{UpstreamAnswer, UpstreamMiss};
use roadstead_upstream::health::account::Circuit;
use tokio::time::sleep;
use tracing::warn;

use crate::fetch::error::FetchError;

/// What the upstreams are asked for.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'a> {
    /// Each upstream may have other images under the name.
    TagList,
    /// All upstreams that have this digest have the same bytes.
    Digest {
        circuit: Circuit,
        /// The upstreams that are known to have it, or to have a manifest that refers to it.
        suppliers: &'a [Arc<UpstreamView>],
    },
}

/// Asks `upstreams`, which are those of `permit`, until one has the content. `ask` also gets the upstream's position, from 0.
///
/// If an upstream does not have the content, the next one is asked. If an upstream fails, the next one is asked only if
/// it is sure to have the same content: because a digest names the content, or because the operator says so
/// (`on_error = "next"`). If an upstream refuses the request, the search ends, because a later upstream might serve the
/// forbidden content. A public registry never learns of a digest that may belong to a private image.
///
/// Where a failure would let the search go on, a failing upstream gets only a second. Its request keeps running, and is
/// waited for if no later upstream has the content.
pub(crate) async fn ask_in_order<'a, T, F>(
    client: &UpstreamClient,
    permit: &Permit,
    wanted: Wanted<'a>,
    upstreams: &'a [Arc<UpstreamView>],
    mut ask: impl FnMut(usize, &'a Arc<UpstreamView>) -> F,
) -> Result<T, FetchError>
where
    F: Future<Output = Result<UpstreamAnswer<T>, FetchError>>,
{
    let (is_digest, circuit, suppliers) = match wanted {
        Wanted::TagList => (false, Circuit::Manifests, &[][..]),
        Wanted::Digest { circuit, suppliers } => (true, circuit, suppliers),
    };

    let mut skipped = None;
    let mut passed = Vec::new();
    let mut may_have_it: Vec<_> = suppliers.iter().collect();
    for (position, view) in upstreams.iter().enumerate() {
        let is_supplier = suppliers.iter().any(|supplier| supplier.upstream.id == view.upstream.id);
        let standing = if is_supplier { Standing::InOrder } else { permit.standing(view.upstream.id) };
        let would_leak = !is_supplier && may_have_it.iter().any(|other| is_kept_from(other, permit.repository(), view));
        if would_leak || (standing == Standing::Former && !is_digest) {
            continue;
        }

        let is_challenger = standing == Standing::Challenger;
        let may_be_passed = is_digest || view.upstream.settings.on_error == OnError::Next;
        let has_next = position + 1 < upstreams.len();
        let mut answer = Box::pin(ask(position, view));
        let answered = tokio::select! {
            biased;
            answer = &mut answer => Some(answer),
            () = client.until_failing(view, circuit, permit.repository()), if is_challenger || (may_be_passed && has_next) => None,
            () = sleep(limits::UPSTREAM_STALE_DEADLINE * 2), if is_challenger => None,
        };

        match answered {
            Some(Ok(UpstreamAnswer::Here(found))) => return Ok(found),
            Some(Ok(UpstreamAnswer::NotHere(miss))) => trace::step(|| miss.step(&view.upstream.settings.name)),
            _ if is_challenger => {}
            None => {
                passed.push(answer);
                may_have_it.push(view);
            }
            Some(Err(error)) if error.is_fault() && may_be_passed => {
                skipped.get_or_insert(error);
                may_have_it.push(view);
            }
            // This upstream no longer has the content. If an earlier upstream failed, that failure is reported instead,
            // because the earlier upstream may still have it.
            Some(Err(error @ FetchError::Withdrawn { .. })) => {
                skipped.get_or_insert(error);
                break;
            }
            Some(Err(error)) => return Err(error),
        }
    }

    for answer in passed {
        match answer.await {
            Ok(UpstreamAnswer::Here(found)) => return Ok(found),
            Ok(UpstreamAnswer::NotHere(_)) => {}
            Err(error) => skipped = Some(error),
        }
    }
    Err(skipped.unwrap_or(FetchError::NotFound))
}

/// Whether `other` must not learn the digests that `view` has in a repository, because that is private and `other` is a
/// different, public registry. An operator who has set `on_error = "next"` has declared that both have the same images.
pub(crate) fn is_kept_from(view: &UpstreamView, repository: &RepositoryName, other: &UpstreamView) -> bool {
    let settings = &view.upstream.settings;
    other.is_public
        && other.host != view.host
        && settings.on_error == OnError::Stop
        && settings.keeps_private(repository)
}

/// Decides whether the next upstream may be asked after the upstream at `position` has answered "not found".
///
/// Returns an error if the upstream at `position` has served this name in the past, or if that cannot be checked. The
/// error ends the search, so that a later upstream cannot serve a different image under a name that clients already
/// use.
pub(crate) async fn unless_fetched_before<T>(
    upstreams: &[Arc<UpstreamView>],
    position: usize,
    miss: UpstreamMiss,
    was_fetched: impl Future<Output = Result<bool, MetaError>>,
) -> Result<UpstreamAnswer<T>, FetchError> {
    let [view, _, ..] = &upstreams[position..] else { return Ok(UpstreamAnswer::NotHere(miss)) };

    let upstream = view.upstream.settings.name.clone();
    match was_fetched.await {
        Ok(false) => Ok(UpstreamAnswer::NotHere(miss)),
        Ok(true) => Err(FetchError::Withdrawn { upstream }),
        Err(error) => {
            warn!(%error, upstream, "cannot check whether an upstream has served a name before; later upstreams are \
                                     not tried");
            Err(FetchError::Unconfirmed { upstream })
        }
    }
}
