//! The event stream that updates the live page.
//!
//! All streams wake at the same instant, once a second. The first stream of an [`Audience`] reads the API with its own session and
//! renders the update. The others send the same bytes.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::{Arc, Weak};
use std::time::Duration;

use askama::Template as _;
use axum::body::Body;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::header::CONTENT_TYPE;
use parking_lot::Mutex;
use roadstead_api::{Caller, Role, v1};
use roadstead_gateway::Backend;
use tokio::time::{Instant, sleep_until};

use super::view::View;
use crate::format::LocalClock;
use crate::visit::Visit;

const STREAMS_MAX: usize = 1000;
/// The most streams and time zones for one role in one group, and for one token or person. Each leaves room for the others. A zone
/// costs a rendering, and visitors choose their zone.
const OF_A_ROLE_MAX: (usize, usize) = (150, 6);
const OF_A_CALLER_MAX: (usize, usize) = (100, 3);
/// The browser then connects again, and its session cookie is checked again.
const STREAM_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// A revoked token gets updates for at most this many seconds.
const TOKEN_CHECK_SECONDS: u64 = 5;
/// Proxies close connections that are silent for 30 or 60 seconds.
const KEEP_ALIVE_SECONDS: u64 = 20;

const KEEP_ALIVE: &[u8] = b":\n\n";
const TOO_MANY: &str = "event: full\nretry: 30000\ndata:\n\n";

/// Visitors who see the same page.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Audience {
    role: &'static str,
    /// `None` for admins.
    group: Option<u64>,
    seconds_east: i32,
}

impl Audience {
    fn of(caller: &Caller, clock: &LocalClock) -> Self {
        let group = (caller.role != Role::Admin).then_some(caller.group_id);
        Self { role: caller.role.name(), group, seconds_east: clock.seconds_east() }
    }
}

/// The latest update of an audience.
#[derive(Default)]
struct Update {
    /// The second in which it was rendered.
    second: u64,
    /// Counts the changes of `event`.
    version: u64,
    event: Bytes,
}

type SharedUpdate = tokio::sync::Mutex<Update>;

/// An open stream, as the limits count it.
struct Subscription {
    audience: Audience,
    caller: String,
    update: Arc<SharedUpdate>,
}

pub struct Updates {
    backend: Backend,
    /// Seconds are counted from here.
    began: Instant,
    subscriptions: Mutex<Vec<Weak<Subscription>>>,
}

impl Updates {
    pub fn new(backend: &Backend) -> Self {
        Self { backend: backend.clone(), began: Instant::now(), subscriptions: Mutex::default() }
    }

    pub fn stream(self: &Arc<Self>, visit: Visit) -> Response {
        // The second header keeps nginx from buffering the events.
        let headers = [(CONTENT_TYPE.as_str(), "text/event-stream"), ("x-accel-buffering", "no")];
        let audience = Audience::of(&visit.caller, &visit.clock);
        let Some(subscription) = self.join(audience, &visit.caller.identity()) else {
            return (headers, TOO_MANY).into_response();
        };
        let viewer = Viewer {
            updates: Arc::clone(self),
            visit,
            subscription,
            sent_version: 0,
            checked_in: self.second(),
            ends_at: Instant::now() + STREAM_LIFETIME,
        };
        let events = stream::unfold(viewer, |mut viewer| async move {
            let event = viewer.next_event().await?;
            Some((Ok::<_, Infallible>(event), viewer))
        });
        let events = events.take_until(self.backend.draining.clone().cancelled_owned());
        (headers, Body::from_stream(events)).into_response()
    }

    /// `None` if too many streams are open.
    fn join(&self, audience: Audience, caller: &str) -> Option<Arc<Subscription>> {
        let mut subscriptions = self.subscriptions.lock();
        subscriptions.retain(|subscription| subscription.strong_count() > 0);
        let mut of_role: Vec<_> = subscriptions.iter().filter_map(Weak::upgrade).collect();
        of_role.retain(|other| other.audience.group == audience.group && other.audience.role == audience.role);
        let of_caller: Vec<_> = of_role.iter().filter(|other| other.caller == caller).cloned().collect();
        let is_full = |open: &[Arc<Subscription>], (streams, zones): (usize, usize)| {
            let others: HashSet<_> =
                open.iter().map(|other| other.audience).filter(|other| *other != audience).collect();
            open.len() >= streams || others.len() >= zones
        };
        if subscriptions.len() >= STREAMS_MAX
            || is_full(&of_role, OF_A_ROLE_MAX)
            || is_full(&of_caller, OF_A_CALLER_MAX)
        {
            return None;
        }
        let update = of_role.iter().find(|other| other.audience == audience).map(|other| Arc::clone(&other.update));
        let subscription =
            Arc::new(Subscription { audience, caller: caller.to_owned(), update: update.unwrap_or_default() });
        subscriptions.push(Arc::downgrade(&subscription));
        Some(subscription)
    }

    fn second(&self) -> u64 {
        self.began.elapsed().as_secs()
    }
}

/// One open stream.
struct Viewer {
    updates: Arc<Updates>,
    visit: Visit,
    subscription: Arc<Subscription>,
    sent_version: u64,
    /// The second in which the token was last checked.
    checked_in: u64,
    ends_at: Instant,
}

impl Viewer {
    /// Waits for a change. `None` ends the stream.
    async fn next_event(&mut self) -> Option<Bytes> {
        for _ in 0..KEEP_ALIVE_SECONDS {
            let second = self.updates.second() + 1;
            let at = self.updates.began + Duration::from_secs(second);
            if at >= self.ends_at {
                return None;
            }
            sleep_until(at).await;
            if second >= self.checked_in + TOKEN_CHECK_SECONDS {
                self.check_token().await?;
                self.checked_in = second;
            }
            let mut update = self.subscription.update.lock().await;
            if update.second < second {
                let event = self.render().await?;
                let version = update.version + u64::from(event != update.event);
                *update = Update { second, version, event };
            }
            if update.version != self.sent_version {
                self.sent_version = update.version;
                return Some(update.event.clone());
            }
        }
        Some(Bytes::from_static(KEEP_ALIVE))
    }

    /// `None` if the session has ended, or its token belongs to another audience now.
    async fn check_token(&self) -> Option<()> {
        let caller = self.visit.api.call(v1::WHOAMI).await.ok()?;
        let is_signed_out =
            self.updates.backend.sessions.is_signed_out(&caller, self.visit.session_ends_at).await.ok()?;
        (!is_signed_out
            && caller.token_id == self.visit.caller.token_id
            && Audience::of(&caller, &self.visit.clock) == self.subscription.audience)
            .then_some(())
    }

    async fn render(&self) -> Option<Bytes> {
        let mut clock = self.visit.clock;
        clock.now = self.updates.backend.clock.now();
        let view = View::read(&self.visit.api, clock).await.ok()?;
        // A token that has gained rights must not pass what it reads to its former audience.
        self.check_token().await?;
        Some(event(&view.render().ok()?))
    }
}

/// An event without a name, which htmx swaps into the page. It also undoes the long delay of [`TOO_MANY`].
fn event(html: &str) -> Bytes {
    format!("retry: 500\ndata: {}\n\n", html.replace('\r', "").replace('\n', "\ndata: ")).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_breaks_in_a_name_do_not_begin_another_event() {
        assert_eq!(event("a\r\revent: b\n\nc"), "retry: 500\ndata: aevent: b\ndata: \ndata: c\n\n");
    }
}
