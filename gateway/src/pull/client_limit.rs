//! Limits how many unfinished requests a client may have, and decides what counts as one client: an account or an address.

use std::net::IpAddr;

use http::HeaderMap;
use roadstead_access::authentication::Principal;
use roadstead_base::headers::client_address::ClientNetwork;
use roadstead_base::http_server::Authentication;
use roadstead_base::limits::concurrency::{ClientKey, ConcurrencyLimits, RequestSlots};

use super::error::{PullError, render};
use axum::response::Response;
use futures::future::maybe_done;
use roadstead_base::http_server::{IncomingRequest, RequestHandler};
use std::pin::pin;

/// A request with large headers counts as several requests towards its client's limit: one more for every
/// `HEADER_PART_BYTES` bytes. The headers stay in memory while the request waits.
const HEADER_PART_BYTES: usize = 4 * 1024;
/// The limit on the unfinished requests of all clients together, as a multiple of the limit for one client. The limit
/// for one client shrinks as the total is approached, so that new clients still find room.
const BUSY_CLIENTS: usize = 10;

/// Limits the unfinished requests of each client, except for those that are answered from memory at once.
pub(crate) struct UnfinishedRequests {
    signed_in: ConcurrencyLimits<ClientKey>,
    /// The limits for anonymous clients. They are separate from `signed_in`, so that an attacker with many IP addresses
    /// cannot lock out signed-in clients.
    others: ConcurrencyLimits<ClientKey>,
}

impl UnfinishedRequests {
    /// Runs `handler` under the limit on unfinished requests per IP address. This is used for the token endpoint, the
    /// management API and the web interface. Requests with valid credentials can use a second limit, so anonymous
    /// requests from the same address cannot lock them out.
    pub(crate) async fn limit(&self, request: IncomingRequest, handler: &dyn RequestHandler) -> Response {
        let (id, authorized) = (request.id.clone(), request.authorized.clone());
        let client = address_key(request.client);
        let admit = |authentication| self.admit(&client, authentication, &request.head.headers);
        let (slots, must_sign_in) = match admit(Authentication::Anonymous) {
            Ok(slots) => (Ok(slots), false),
            Err(_) => (admit(Authentication::SignedIn), true),
        };
        let Ok(slots) = slots else { return render(&PullError::TooManyRequests, &id) };

        let mut answer = pin!(maybe_done(handler.answer(request)));
        // `answer` is polled once so that it checks the credentials and stores the result in `authorized`. One poll is
        // enough, because tokens and browser sessions are verified without waiting.
        let _ = futures::poll!(&mut answer);
        if must_sign_in && !authorized.is_signed_in() {
            return render(&PullError::TooManyRequests, &id);
        }

        answer.as_mut().await;
        let mut response = answer.take_output().expect("the future has completed");
        response.extensions_mut().insert(slots);
        response
    }

    pub(crate) fn new(per_client: usize) -> Self {
        let limits = || ConcurrencyLimits::new(per_client.saturating_mul(BUSY_CLIENTS), per_client);
        Self { signed_in: limits(), others: limits() }
    }

    pub(super) fn admit(
        &self,
        client: &ClientKey,
        authentication: Authentication,
        headers: &HeaderMap,
    ) -> Result<RequestSlots, PullError> {
        let limits = if authentication == Authentication::SignedIn { &self.signed_in } else { &self.others };
        let bytes: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
        let slots = (0..=bytes / HEADER_PART_BYTES).map(|_| limits.try_take(client));
        slots.collect::<Option<_>>().ok_or(PullError::TooManyRequests)
    }
}

pub(super) fn client_key(principal: &Principal, address: IpAddr) -> ClientKey {
    match principal {
        Principal::Authenticated(principal) => {
            let name = principal.name();
            ClientKey::Account(principal.group, name.kind.label(), name.account.into())
        }
        Principal::Anonymous => address_key(address),
    }
}

pub(super) fn address_key(address: IpAddr) -> ClientKey {
    ClientKey::Address(ClientNetwork::from(address).into())
}
