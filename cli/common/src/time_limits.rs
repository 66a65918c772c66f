//! How long commands wait for a server.

use std::time::Duration;

/// Timeout for connecting to a server, and for quick calls. It must exceed three seconds, because a raft node may wait
/// that long for the other nodes before it answers.
pub const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for calls that may be slow. An upstream connection test waits for the upstream. A change of the raft cluster
/// may wait for an election, and then take up to 30 seconds.
pub const CALL_TIMEOUT: Duration = Duration::from_mins(1);
/// The interval at which a command polls a server while it waits for something.
pub const POLL_EVERY: Duration = Duration::from_millis(500);
