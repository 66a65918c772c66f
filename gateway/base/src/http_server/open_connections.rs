//! The open connections of a listener. Idle connections are closed after [`limits::CONNECTION_IDLE`]. If the process
//! runs out of file descriptors, the listener does not wait for that timeout. It then also closes connections whose
//! clients do not read, or that never had an authorized request. The number of connections without an authorized
//! request is [always limited](unidentified_connections).

use std::sync::Arc;
use std::time::Duration;

use roadstead_proto::limits;
use roadstead_rpc::unidentified_connections;
use tokio::time::Instant;

use super::connection::{ClientConnection, CloseMode};
use crate::headers::client_address::ClientNetwork;

/// When file descriptors run out, the listener closes 1/`CLOSED_PART` of the connections that make no progress.
const CLOSED_PART: usize = 4;
/// How long a running request may make no progress, for example while it waits for an upstream. After that, its
/// connection may be closed if file descriptors run out.
const STALLED_AFTER: Duration = Duration::from_secs(30);
/// A client that reads nothing of its response for this long counts as disconnected.
const STALLED_MAX: Duration = Duration::from_mins(15);

/// The open connections of a listener, with the progress by which idle and stalled ones are detected.
#[derive(Default)]
pub(super) struct OpenConnections {
    /// The connections, from the oldest to the newest.
    all: Vec<OpenConnection>,
    /// An upper bound on the number of connections that have never had an authorized request. It is the result of the
    /// last exact count, plus one for each connection accepted since.
    unidentified: usize,
}

struct OpenConnection {
    connection: Arc<ClientConnection>,
    client: ClientNetwork,
    accepted: Instant,
    /// The value of `ClientConnection::progress` at the last check.
    progress: u32,
    quiet_since: Instant,
}

impl OpenConnection {
    /// Checks whether the connection has made progress since the last check. Returns when progress was last seen.
    fn check_progress(&mut self, now: Instant) -> Instant {
        let progress = self.connection.progress();
        if progress != self.progress {
            self.progress = progress;
            self.quiet_since = now;
        }
        self.quiet_since
    }

    /// The time from which the connection may be closed to free its file descriptor.
    fn closable_from(&self) -> Instant {
        if !self.connection.authorized().is_set() {
            // A connection that has never had an authorized request counts as idle from the moment it was accepted.
            // Otherwise a client without credentials could make it look busy for ever, by not reading responses or by
            // resetting requests.
            self.accepted
        } else if self.connection.is_idle() {
            self.quiet_since
        } else {
            self.quiet_since + STALLED_AFTER
        }
    }
}

impl OpenConnections {
    pub(super) fn add(&mut self, connection: Arc<ClientConnection>, client: ClientNetwork, now: Instant) {
        if self.unidentified >= unidentified_connections::most() {
            self.close_unidentified(unidentified_connections::most());
        }
        self.unidentified += 1;
        self.all.push(OpenConnection { connection, client, accepted: now, progress: 0, quiet_since: now });
    }

    /// Closes connections that never had an authorized request, until only three quarters of the limit `most` remain.
    /// Closing many at once avoids a scan of all connections for each new one during a flood.
    fn close_unidentified(&mut self, most: usize) {
        let mut found = Vec::new();
        for OpenConnection { connection, client, .. } in &self.all {
            let is_open = Arc::strong_count(connection) > 1 && !connection.is_closing();
            if is_open && !connection.authorized().is_set() {
                found.push((*client, Arc::clone(connection)));
            }
        }

        let surplus = unidentified_connections::remove_surplus(&mut found, most - most / 4, |(client, _)| *client);
        for (_, connection) in &surplus {
            connection.close(CloseMode::AtOnce);
        }
        self.unidentified = found.len();
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// Removes the connections that have ended. This list holds the only remaining reference to those.
    fn remove_ended(&mut self) {
        self.all.retain(|open| Arc::strong_count(&open.connection) > 1);
    }

    /// Makes each connection with a running request close after its response. A request ends as soon as its last bytes
    /// are buffered, so only the end of the connection shows that a slow client has been sent all of them.
    pub(super) fn close_busy(&mut self) {
        self.remove_ended();

        for open in self.all.iter().filter(|open| !open.connection.is_idle()) {
            open.connection.close(CloseMode::Gracefully);
        }
    }

    /// Whether any connection has been asked to close, and has not been removed yet.
    pub(super) fn has_closing(&self) -> bool {
        self.all.iter().any(|open| open.connection.is_closing())
    }

    /// Closes connections that have been idle for too long. A client that ignores the graceful close is cut off at the
    /// next check.
    pub(super) fn close_idle(&mut self, now: Instant) {
        self.remove_ended();

        for open in &mut self.all {
            let quiet = now.duration_since(open.check_progress(now));
            let is_idle = open.connection.is_idle();
            if quiet >= STALLED_MAX {
                open.connection.close(CloseMode::AtOnce);
            } else if is_idle && quiet >= limits::CONNECTION_IDLE {
                let closes_gracefully = open.progress > 0 && !open.connection.is_closing();
                let mode = if closes_gracefully { CloseMode::Gracefully } else { CloseMode::AtOnce };
                open.connection.close(mode);
            }
        }
    }

    /// Frees file descriptors by closing some connections that are idle, are stalled, or never had an authorized
    /// request. Those that have been in that state longest are closed first. Returns how many were closed.
    pub(super) fn make_room(&mut self, now: Instant) -> usize {
        let mut quiet = Vec::new();
        for open in &mut self.all {
            open.check_progress(now);
            let since = open.closable_from();
            if since <= now {
                quiet.push((since, Arc::clone(&open.connection)));
            }
        }

        quiet.sort_by_key(|(since, _)| *since);
        quiet.truncate(quiet.len().div_ceil(CLOSED_PART));
        for (_, connection) in &quiet {
            connection.close(CloseMode::AtOnce);
        }
        quiet.len()
    }

    pub(super) fn close(&self, mode: CloseMode) {
        for open in &self.all {
            open.connection.close(mode);
        }
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use axum::body::Body;
    use http::Response;

    use super::*;
    use crate::http_server::connection::RunningRequest;
    use crate::http_server::{AnswerBudgets, Authentication, IncomingRequest, RequestHandler};
    use crate::metrics::Running;

    struct EmptyResponse;

    #[async_trait]
    impl RequestHandler for EmptyResponse {
        async fn answer(&self, _: IncomingRequest) -> Response<Body> {
            Response::default()
        }
    }

    fn new_connection() -> Arc<ClientConnection> {
        ClientConnection::new(Arc::new(EmptyResponse), Running::default(), AnswerBudgets::default())
    }

    fn client(last: u8) -> ClientNetwork {
        std::net::IpAddr::from([192, 0, 2, last]).into()
    }

    #[test]
    fn silent_connections_leave_room_for_other_clients_and_for_those_that_are_known() {
        let began = Instant::now();
        let mut connections = OpenConnections::default();
        let mut open = |last| {
            let connection = new_connection();
            connections.add(Arc::clone(&connection), client(last), began);
            connection
        };
        let known = open(1);
        let other = open(2);
        known.authorized().set(Authentication::SignedIn);
        let silent: Vec<_> = (0..2 * unidentified_connections::most()).map(|_| open(1)).collect();
        let kept = silent.iter().filter(|connection| !connection.is_closing()).count();
        assert!(kept <= unidentified_connections::most(), "{kept}");
        assert!(!known.is_closing() && !other.is_closing());
        assert!(!silent[silent.len() - kept].is_closing(), "the newest ones remain");
    }

    #[test]
    fn connections_that_were_idle_for_longest_are_closed_first() {
        let began = Instant::now();
        let all = [(); 8].map(|()| new_connection());
        let mut connections = OpenConnections::default();
        // The last connection has been idle for longest.
        for (age, connection) in (0..).zip(&all) {
            connections.add(Arc::clone(connection), client(1), began - Duration::from_secs(age));
        }
        assert_eq!(connections.make_room(began), 2);
        assert_eq!(
            all.map(|connection| connection.is_closing()),
            [false, false, false, false, false, false, true, true]
        );
    }

    #[test]
    fn a_client_without_credentials_cannot_keep_a_connection_busy() {
        let began = Instant::now();
        let connection = new_connection();
        let _unread = RunningRequest::new(Arc::clone(&connection));
        let mut connections = OpenConnections::default();
        connections.add(Arc::clone(&connection), client(1), began);
        drop(RunningRequest::new(Arc::clone(&connection)));
        assert_eq!(connections.make_room(began), 1, "a request that was reset does not keep the connection open");
    }

    #[test]
    fn a_connection_whose_client_reads_nothing_is_closed_after_a_while() {
        let began = Instant::now();
        let connection = new_connection();
        connection.authorized().set(Authentication::SignedIn);
        let _request = RunningRequest::new(Arc::clone(&connection));
        let mut connections = OpenConnections::default();
        connections.add(Arc::clone(&connection), client(1), began);
        assert_eq!(connections.make_room(began), 0, "its request may wait for an upstream");
        let _another = RunningRequest::new(Arc::clone(&connection));
        assert_eq!(connections.make_room(began + STALLED_AFTER), 1);
        assert!(connection.is_closing());
    }
}
