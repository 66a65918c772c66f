//! Limits on external input, resources and waiting times, each with its reason.

use std::time::Duration;

/// Longest repository name. The spec asks clients to stay below 255 including the host name.
pub const REPOSITORY_NAME_MAX: usize = 255;
/// Longest tag (distribution spec: 128).
pub const TAG_MAX: usize = 128;
/// Longest name of a registry or upstream, as in GitLab's virtual registry API.
pub const NAME_MAX: usize = 255;
/// Longest description, as in GitLab's virtual registry API.
pub const DESCRIPTION_MAX: usize = 1024;
/// Longest path of a group (a tenant). It equals GitLab's limit, because users copy their group paths from GitLab.
pub const GROUP_PATH_MAX: usize = 255;
/// Longest upstream URL, as in GitLab's virtual registry API.
pub const UPSTREAM_URL_MAX: usize = 255;
/// Longest user name or password of an upstream, in bytes. Passwords of ECR and keys of Google have 2 to 4 KiB.
pub const CREDENTIAL_MAX: usize = 16 * 1024;
/// Longest PEM text with the certificate authorities of an upstream: some ten certificates.
pub const UPSTREAM_CA_MAX: usize = 32 * 1024;
/// The default limit on the upstreams of one virtual registry.
pub const UPSTREAMS_PER_REGISTRY: usize = 20;
/// The default limit on the virtual registries of one group.
pub const REGISTRIES_PER_GROUP: usize = 1000;

/// Default size limit in bytes for the configuration of one group (a tenant). It is enough for ten thousand upstreams
/// with a few rules each, or for fifteen with every field at its maximum.
pub const CONFIGURATION_PER_GROUP: u64 = 4 << 20;
/// Largest configuration of all groups together, in bytes. Gateways read it in one message after each change, which
/// takes one to two seconds at 100 Mbit/s. It is only a quarter of [`RPC_MESSAGE_MAX`], to leave room for changes that
/// are not checked against this limit, such as new signing keys.
pub const CONFIGURATION_MAX: u64 = RPC_MESSAGE_MAX as u64 / 4;

/// Longest wildcard pattern for a JWT claim or a CI project. Project paths and Git references are limited to the same
/// length.
pub const PATTERN_MAX: usize = 255;
/// Most allow and deny rules for images that one upstream may have. Each is evaluated on every pull.
pub const RULES_MAX: usize = 50;
/// Most image rules (such as allow, deny or pin) that one virtual registry may have. Each is evaluated on every pull.
pub const REGISTRY_RULES_MAX: usize = 128;
/// Longest delay of a cooldown rule, which holds new digests of a tag back. The history of each tag must reach back
/// this far.
pub const COOLDOWN_MAX: Duration = Duration::from_hours(30 * 24);
/// Longest text in an image rule: the reason that users see, or the image to use instead. It is enough for a host, a
/// repository and a tag, or for a line on a terminal.
pub const RULE_NOTE_MAX: usize = 512;
/// Longest URL of an identity provider, its keys or a GitLab instance.
pub const WEB_URL_MAX: usize = 255;
/// Most identity providers by default: a company has a few CI systems and a few dozen clusters.
pub const IDENTITY_PROVIDERS_MAX: usize = 100;
/// A rule maps CI tokens to a role by their JWT claims, and may check at most this many claims. A GitLab token has
/// about forty claims.
pub const CLAIMS_PER_RULE_MAX: usize = 20;
/// Most cache entries (tags, manifests and blobs) that one group may have. That is about 200,000 images.
pub const ENTRIES_PER_GROUP: u64 = 2_000_000;
/// How many descriptors (references in a manifest to its layers or other manifests) count as one cache entry in a
/// group's quota. Each descriptor takes only one small row.
pub const DESCRIPTORS_PER_ENTRY: u64 = 16;
/// Most concurrent requests of one client at one gateway. The limit is high, because many machines may share an account
/// or an IP address.
pub const REQUESTS_PER_CLIENT: usize = 10_000;
/// Most rows that one raft command examines when a large removal is split into several commands. Each then takes only a
/// few milliseconds on every raft member, and other commands can run in between.
pub const REMOVAL_STEP: usize = 1000;
/// Minimum time between two updates of an image's last-use time. The interval is shorter if the store keeps unused
/// images only briefly. One update writes about twenty small rows, and cleanup policies only need a precision of days.
pub const LAST_USED_INTERVAL: Duration = Duration::from_hours(1);
/// A gateway's usage report updates the last-use time in at most this many rows. That takes some tens of milliseconds
/// on every raft member. The remaining rows are written with the next report.
pub const LAST_USED_ROWS_PER_REPORT: usize = 20_000;
/// How long a JWT signing key is kept after it has stopped signing new tokens. Tokens that it signed live for an hour
/// at most.
pub const SIGNING_KEY_KEPT: Duration = Duration::from_hours(24);
/// Most index rows that one query for cache entries examines. This bounds the time of a search without results, and is
/// further than anyone pages by hand. GitLab stops at 50,000.
pub const ENTRIES_SCAN_MAX: usize = 100_000;

/// The daily limit on rows in the per-image statistics. A row takes some 150 bytes. There is one row for each
/// combination of image, tag and account. One group gets at most half of the rows, which is enough for a hundred
/// projects with a hundred images each. Further pulls are summed in one row per registry.
pub const IMAGE_ROWS_MAX: u64 = 20_000;
/// The daily limit on rows for each kind of statistic, except the per-image one. The kinds are the totals by registry
/// and upstream, the counts by account, the counts by rule, and the refused images. One group gets at most half of the
/// rows. Further counts are recorded without their upstream, account or rule.
pub const SERIES_ROWS_MAX: u64 = 5000;
/// How many days statistics are kept by day, so that yearly use is visible.
pub const STATISTICS_KEPT_DAYS: u32 = 400;
/// How many days statistics are kept by half hour, so that the previous month is complete.
pub const HALF_HOURS_KEPT_DAYS: u32 = 40;
/// A query of the statistics by image reads whole days, and stops after the day in which it reaches this many rows.
/// That is ten days of a group at its row limit, or a year for most installations.
pub const IMAGE_SCAN_MAX: usize = 100_000;
/// A query of the half-hourly statistics reads whole days, and stops after the day in which it reaches this many rows
/// and half-hour values. That covers all 40 stored days for 500 busy combinations of registry and upstream.
pub const SERIES_SCAN_MAX: usize = 1_000_000;
/// Most result rows in a node's response to a statistics query. The limit is high enough for a report to read a week in
/// one page, because each further page repeats the scan. A row has less than 1 KB, so a page fits into
/// [`RPC_MESSAGE_MAX`].
pub const STATISTICS_SUMS_MAX: u64 = 40_000;
/// Most rows of statistics in an answer of the API: some 3 MB of JSON. A spreadsheet export takes a few pages.
pub const STATISTICS_PER_PAGE_MAX: u64 = 10_000;

/// Largest audit log file: written and read with one request each, some 20,000 records.
pub const AUDIT_SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
/// How long audit records are collected in one local file before the next file is begun. This bounds how many records
/// are lost if the disk fails.
pub const AUDIT_SEGMENT_AGE: Duration = Duration::from_mins(1);
/// Most records of an audit query over all pages. For older records, query an earlier time range.
pub const AUDIT_RECORDS_MAX: usize = 10_000;
/// How long a request may scan the audit log or the records of stored objects before it returns a partial result: half
/// the usual timeout of proxies, and enough for a few million objects.
pub const SCAN_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests of one client for one image belong to the same pull if they follow the first one within this time.
pub const SAME_PULL: Duration = Duration::from_mins(1);
/// How far back failed pulls are searched, when they are listed or a pull is diagnosed.
pub const FAILURES_SHOWN_FOR: Duration = Duration::from_hours(24);
/// Up to this age, a failed request counts as recent. Diagnoses count recent failures by cause. A client may also fall
/// back from Roadstead to another registry, and print only that registry's error. A diagnosis then suggests a recent
/// failure as the real cause.
pub const RECENT_FAILURE_AGE: Duration = Duration::from_hours(1);

/// Largest manifest, cached or passed through. The spec asks registries to accept at least 4 MiB, and common registries
/// refuse larger ones. Bounds the memory that a hostile upstream can occupy.
pub const MANIFEST_MAX_BYTES: u64 = 4 * 1024 * 1024;
/// Largest blob: 5 TiB, the largest object of Google Cloud Storage and of most S3 services.
pub const BLOB_MAX_BYTES: u64 = 5 << 40;
/// Largest blob of unknown size: 512 GiB. The size is unknown if neither the upstream nor a manifest states it. This
/// stops the download of a response that never ends.
pub const UNSIZED_BLOB_MAX_BYTES: u64 = 512 << 30;

/// Longest request target (path and query) that is parsed. It leaves ample room for a repository name of 255
/// characters, a tag of 128, and the parameters for `ns` and paging.
pub const REQUEST_TARGET_MAX: usize = 4096;
/// How long a client connection may be idle before it is closed. An incomplete request counts as idle. Load balancers
/// keep connections for up to a minute, and must be the side that closes them.
pub const CONNECTION_IDLE: Duration = Duration::from_secs(61);
/// How often the gateway checks for idle connections.
pub const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Pause after a connection could not be accepted. The usual cause is a lack of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long the body of an API request or a form may take to arrive.
pub const REQUEST_BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// A client that leaves bytes unread for this long counts as slow. The gateway then reads less ahead for it, so that it
/// does not hold memory that other clients need.
pub const SLOW_READER_AFTER: Duration = Duration::from_secs(2);

/// Size of the chunks in which blobs are verified and kept in memory. A 2 GB layer has 500 of them.
pub const CHUNK_BYTES: u64 = 4 * 1024 * 1024;
/// Memory in which one running download may buffer its bytes before it switches to a temporary file. So small layers
/// need no such file.
pub const SPOOL_MEMORY_PER_DOWNLOAD: u64 = 4 * 1024 * 1024;
/// No prefetch starts while this many downloads are running, prefetches included. That is about what ten machines pull
/// at once. Above it, the bandwidth is reserved for pulls.
pub const PREFETCH_BUSY: usize = 32;
/// Most downloads that one client may have running from one upstream registry, so that a stalled upstream leaves
/// capacity for the others.
pub const DOWNLOADS_OF_A_SOURCE_MAX: usize = 96;

/// The default for the space that must stay free on the data disk. With less, no more content is stored. The metadata
/// is on the same disk and stops at its first failed write. Its log and a new snapshot beside the old one take some
/// dozens of MiB.
pub const MIN_FREE_SPACE_DEFAULT: u64 = 512 * 1024 * 1024;

/// Default size of the memory tier for blobs.
pub const BLOB_MEMORY_DEFAULT: u64 = 256 * 1024 * 1024;

/// Timeout for TCP and TLS connects to an upstream or a bucket: longer than one lost SYN (3 s), shorter than client
/// timeouts.
pub const HTTP_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a gateway waits for the response headers of an upstream if it has no cached copy to serve.
pub const UPSTREAM_HEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a pull waits for an upstream if a stale cached copy can be served instead. It is short, so that an
/// unreachable upstream hardly delays pulls.
pub const UPSTREAM_STALE_DEADLINE: Duration = Duration::from_secs(2);
/// Most concurrent connection tests. Each holds a connection, and may hang until its timeout.
pub const CONNECTION_TESTS_MAX: usize = 32;
/// Most concurrent connection tests of one group, so that hanging tests do not block other groups.
pub const CONNECTION_TESTS_OF_A_GROUP_MAX: usize = 4;
/// Most `WWW-Authenticate` challenges that a gateway caches, one per repository of an upstream. Other in-memory caches
/// with entries of a few hundred bytes use this limit too.
pub const TOKENS_IN_MEMORY: u64 = 10_000;
/// Memory for cached bearer tokens of upstreams, one per (realm, service, scope, identity): enough for 10,000 tokens of
/// 3 KiB. The tokens that Roadstead issues get the same amount. The limit is in bytes, because the upstream decides how
/// long a token is, up to 256 KiB.
pub const TOKENS_MEMORY: u64 = 32 * 1024 * 1024;
/// Pause before a broken download is first resumed; doubles each time.
pub const RESUME_BACKOFF: Duration = Duration::from_millis(100);
/// Longest pause before a broken download is resumed.
pub const RESUME_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The default time for which a cached tag is fresh, as in GitLab's virtual registry.
pub const TAG_VALIDITY_DEFAULT: Duration = Duration::from_hours(24);

/// With fewer days left, a certificate or a token is reported as expiring soon.
pub const EXPIRY_WARNING_DAYS: i64 = 30;
/// How long a negative answer is cached: an upstream does not have an image, no tag points to a manifest, or GitLab
/// does not know a job token. A burst of jobs then causes one request, and a newly pushed image is still found soon.
pub const NOT_HERE_TTL: Duration = Duration::from_secs(10);
/// How long cached lists of tags or referrers, and tags of signatures, count as fresh. A job that polls them causes one
/// upstream request a minute, and a pushed tag or signature shows up within a minute.
pub const LIST_VALIDITY: Duration = Duration::from_mins(1);
/// Time limit of a list of tags or referrers, all pages together: less than the minute after which proxies give up.
pub const LIST_TIMEOUT: Duration = Duration::from_secs(45);
/// How long a failed revalidation is cached, so that an unreachable upstream causes one short wait and not one per
/// pull.
pub const FAULT_TTL: Duration = Duration::from_secs(5);
/// Most cached negative answers (missing images and failed revalidations), at some 400 bytes each. In a flood of
/// requests for random names, new answers evict older ones.
pub const NEGATIVE_ANSWERS_MAX: u64 = 10_000;
/// The window of Docker Hub's pull limit. It is assumed if the rate limit headers of an upstream state none.
pub const RATE_WINDOW_DEFAULT: Duration = Duration::from_hours(6);
/// Longest accepted `Retry-After` or rate limit window of an upstream. Without a limit, one wrong answer would disable
/// an upstream, or stretch the validity of its tags, forever.
pub const RATE_WINDOW_MAX: Duration = Duration::from_hours(24);
/// `Retry-After` on 503 and 504 if the upstream sent none. Also the first pause of an upstream's circuit breaker, which
/// doubles each time.
pub const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(5);

/// A gateway tracks rate limits and circuit breakers for each combination of upstream registry and credentials. It
/// keeps at most this many combinations. No configuration has that many upstreams.
pub const SOURCES_IN_MEMORY: u64 = 10_000;
/// Consecutive faults that open an upstream's circuit breaker. One pull retries three to five times by itself, so with
/// a lower number a single client could open it.
pub const BREAKER_FAULTS: u32 = 5;
/// Longest `Retry-After` that a circuit breaker obeys. One probe an hour is no load for the upstream, and detects early
/// that a rate limit was raised.
pub const BREAKER_RETRY_AFTER_MAX: Duration = Duration::from_hours(1);

/// How long a gateway's stream of metadata changes may be silent before it counts as broken. That is six of the node's
/// heartbeats.
pub const WATCH_SILENCE_MAX: Duration = Duration::from_secs(3);
/// TCP connect timeout for nodes and gateways: longer than the longest round trip that raft tolerates.
pub const RPC_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a connection to a node or a gateway is pinged. Without pings, a connection can hang even after a network
/// partition has healed.
pub const RPC_PING_EVERY: Duration = Duration::from_secs(2);
/// How long a ping may take before the connection counts as broken.
pub const RPC_PING_TIMEOUT: Duration = Duration::from_secs(3);
/// How long calls in progress may take to finish when a server stops, or when its certificate is no longer valid.
pub const RPC_DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Time limit for a call between two nodes that needs no quorum. It also applies to an append with entries: openraft's
/// own limit is that of a heartbeat, which is shorter than an fsync on a busy disk, so the same entries would be sent
/// again and again.
pub const NODE_CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the next chunk of a backup that a node sends.
pub const BACKUP_SILENCE_MAX: Duration = Duration::from_mins(1);
/// Largest message between nodes and gateways, in bytes: a configuration of thousands of registries, or a batch of the
/// raft log (1 MiB of entries, and at least one entry, with up to all children of a manifest).
pub const RPC_MESSAGE_MAX: usize = 64 << 20;
/// Flow-control window of one stream between gateways: 1 Gbit/s at 30 ms.
pub const RPC_STREAM_WINDOW: u32 = 4 << 20;
/// HTTP/2 flow-control window of a whole gRPC connection, in bytes.
pub const RPC_CONNECTION_WINDOW: u32 = 16 << 20;
/// How long a call to the metadata leader may take, retries included: longer than one election, so that most calls made
/// during one succeed.
pub const META_LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// Time limit, retries included, for a metadata call that any raft member can answer. It is short, because a pull waits
/// for the call.
pub const META_LOCAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a metadata read waits for the nearest raft member before it is also sent to the other members. That is far
/// longer than a read takes (under a millisecond), and too short for a pulling client to notice.
pub const META_HEDGE_AFTER: Duration = Duration::from_millis(50);
/// Most concurrent hedged calls to the metadata. A hedged call is sent to all raft members at once. If all members are
/// slow, more such calls would only add load.
pub const META_HEDGES_MAX: usize = 8;
/// First pause before the metadata nodes are asked again after none could answer. Doubles each time.
pub const META_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Longest pause before the metadata nodes are asked again.
pub const META_RETRY_PAUSE_MAX: Duration = Duration::from_millis(400);
/// Lifetime of issued JWTs. Docker requests a new one by itself. This also bounds the delay of a revocation: while a
/// gateway is disconnected from the metadata, it still accepts the JWTs of a revoked token.
pub const JWT_LIFETIME: Duration = Duration::from_mins(5);
/// Lifetime of login tokens: JWTs that clients present as a password. Docker keeps a password until its pull ends.
pub const LOGIN_TOKEN_LIFETIME: Duration = Duration::from_hours(1);
/// Largest tolerated difference from a clock outside the cluster: that of the issuer of a JWT, or the reference clock
/// that confirms the local time.
pub const CLOCK_LEEWAY: Duration = Duration::from_mins(1);
/// Allowance for a machine whose clock is wrong. New certificates are backdated by this time, and a backup that is
/// dated further in the future is ignored.
pub const WRONG_CLOCK_MARGIN: Duration = Duration::from_hours(1);
/// Total time limit for the requests that verify a CI job's token at its CI system. `docker login` waits for the
/// result, and gives up after 15 s.
pub const IDENTITY_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response that is accepted from a CI system, when its signing keys or the details of a job are requested.
/// Real responses have 2 to 10 KiB.
pub const IDENTITY_ANSWER_MAX_BYTES: usize = 256 * 1024;
/// Longest password or token that is processed. ID tokens of CI systems have 1,000 to 3,000 characters.
pub const PASSWORD_MAX: usize = 16 * 1024;
/// Largest request body for the management API and the token endpoint. Fifty rules with their reasons and patterns take
/// 80 KiB.
pub const API_BODY_MAX: usize = 256 * 1024;
/// Most entries on one page of a list in the management API, as in GitLab's API.
pub const PER_PAGE_MAX: usize = 100;

/// Interval of background checks that cost almost nothing: they read a clock, a file, or a few rows of the nearest
/// node.
pub const FAST_CHECK_EVERY: Duration = Duration::from_secs(1);
/// Interval of background checks that list or verify something: quotas, unused images, backups, and the certificates of
/// open connections.
pub const CHECK_EVERY: Duration = Duration::from_mins(1);
/// Interval of costly background checks. They compare the clock with the bucket's, check which cluster owns the bucket,
/// measure the audit log, and re-examine the images that are exempt from eviction in a full store.
pub const SLOW_CHECK_EVERY: Duration = Duration::from_mins(10);
/// Pause before a failed background write is tried again.
pub const WORK_RETRY_PAUSE: Duration = Duration::from_secs(5);
/// Upper limit of the back-off for failed background work. The pause grows with each failure.
pub const WORK_RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// After a background fetch from an upstream has failed, requests do not trigger it again for this long. This applies
/// to prefetches, shared layers and tag lists.
pub const REFETCH_PAUSE: Duration = Duration::from_mins(1);
/// How long to wait before using a bucket again after it has stalled, refused a write, or failed a check.
pub const BUCKET_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Time between two warnings of the same kind, if their cause can occur with every request.
pub const WARNING_EVERY: Duration = Duration::from_mins(10);
/// Time between two warnings about a fault that lasts until an operator acts.
pub const OUTAGE_WARNING_EVERY: Duration = Duration::from_mins(1);
/// At shutdown, how long the listeners for health probes and for other gateways wait for their open requests to finish.
pub const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping process waits for the export of its last spans, and for the upload of its last audit records.
/// Audit records that remain stay on the disk until the next start.
pub const LAST_EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
