//! Sessions and leases. A session is a gateway's registration in the cluster. A lease is its exclusive right to
//! download one blob or manifest.
//!
//! Invariants: a lease belongs to an existing session. A key has at most one lease. Each lease has a fencing token: the
//! raft log index at which the lease was granted. So tokens strictly increase. A command with an older token changes
//! nothing.

use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::cache::lease::{AcquireRequest, Acquired, Holder, LeaseKey, SessionId};
use roadstead_proto::epoch::FencingToken;
use roadstead_proto::metadata::fleet::Registration;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::{Lease, Session};
use roadstead_proto::records::statistics::LostGateway;

use crate::table::{LEASES, LOST_GATEWAYS, SESSIONS, Unterminated};
use crate::{ApplyError, Context, read};

pub(super) fn open_session(context: &mut Context<'_>, registration: &Registration) -> Result<Outcome, ApplyError> {
    let Registration { gateway, region, address, version } = registration;
    let id = SessionId(context.revision.0);

    let previous: Vec<SessionId> = read::sessions(context.rows)?
        .into_iter()
        .filter(|(_, session)| session.gateway == gateway.0)
        .map(|(id, _)| id)
        .collect();
    expire_sessions(context, &previous)?;

    account_for_gateways(context, std::slice::from_ref(&gateway.0))?;

    let session = Session {
        gateway: gateway.0.clone(),
        region: region.clone(),
        address: address.clone(),
        version: version.clone(),
        opened_at: context.counters.now,
    };
    SESSIONS.put(context.rows, id, &session)?;
    Ok(Outcome::SessionOpened(id))
}

pub(super) fn expire_sessions(context: &mut Context<'_>, ids: &[SessionId]) -> Result<Outcome, ApplyError> {
    for id in ids {
        if let Some(Session { gateway, region, .. }) = SESSIONS.get(context.rows, id)? {
            let at = context.counters.now;
            let lost = LostGateway { gateway, region, at, is_accounted_for: false, is_from_before_restore: false };
            LOST_GATEWAYS.put(context.rows, Unterminated(&lost.gateway), &lost)?;
        }
    }
    end_sessions(context, ids)
}

/// Notes that lost gateways are back, or gone for good.
pub(super) fn account_for_gateways(context: &mut Context<'_>, gateways: &[String]) -> Result<Outcome, ApplyError> {
    for gateway in gateways {
        if let Some(lost) = LOST_GATEWAYS.get(context.rows, Unterminated(gateway))? {
            let lost = LostGateway { is_accounted_for: true, ..lost };
            LOST_GATEWAYS.put(context.rows, Unterminated(gateway), &lost)?;
        }
    }
    Ok(Outcome::Done)
}

pub(super) fn end_sessions(context: &mut Context<'_>, ids: &[SessionId]) -> Result<Outcome, ApplyError> {
    if ids.is_empty() {
        return Ok(Outcome::Done);
    }

    // A full scan is cheap, because there is only one lease for each running download.
    for row in LEASES.scan(context.rows, (), None, usize::MAX)? {
        let lease = row.value()?;
        if ids.contains(&lease.session) {
            LEASES.delete(context.rows, &row)?;
        }
    }

    for id in ids {
        SESSIONS.delete(context.rows, id)?;
    }
    Ok(Outcome::Done)
}

pub(super) fn acquire(context: &mut Context<'_>, request: &AcquireRequest) -> Result<Outcome, ApplyError> {
    let EntryRef { upstream: id, repository, reference } = &request.entry;
    let upstream = context.upstream(*id)?;
    if upstream.epoch != request.upstream_epoch {
        return Err(Refusal::EpochChanged.into());
    }
    if !SESSIONS.contains(context.rows, request.session)? {
        return Err(Refusal::NoSession.into());
    }

    if let Some(digest) = reference.digest()
        && let Some(access) = read::content_access(context.rows, &upstream, repository, digest)?
        && let Some(location) = read::location(context.rows, digest, &request.region)?
        && request.unreadable != Some(location.key.token)
    {
        return Ok(Outcome::Acquired(Acquired::Stored { location, access }));
    }

    let key = &request.key;
    if let Some(lease) = LEASES.get(context.rows, key)?
        && lease.session != request.session
    {
        let holder = SESSIONS.get(context.rows, lease.session)?;
        let address = holder.map(|session| session.address).unwrap_or_default();
        return Ok(Outcome::Acquired(Acquired::Held(Holder { session: lease.session, token: lease.token, address })));
    }

    // The lease is free, or this gateway already holds it. The latter means that the gateway lost the earlier response
    // and is retrying, so the lease is granted again with a new token.
    let token = FencingToken(context.revision.0);
    let lease = Lease { session: request.session, token };
    LEASES.put(context.rows, key, &lease)?;
    Ok(Outcome::Acquired(Acquired::Granted(token)))
}

pub(super) fn release(context: &mut Context<'_>, key: &LeaseKey, token: FencingToken) -> Result<Outcome, ApplyError> {
    end_lease(context, key, token)?;
    Ok(Outcome::Done)
}

/// Ends a download lease, if `token` is the token that was issued to its current holder. Returns whether it is.
pub(super) fn end_lease(context: &mut Context<'_>, key: &LeaseKey, token: FencingToken) -> Result<bool, ApplyError> {
    let is_held = read::lease(context.rows, key)?.is_some_and(|lease| lease.token == token);
    if is_held {
        LEASES.delete(context.rows, key)?;
    }
    Ok(is_held)
}
