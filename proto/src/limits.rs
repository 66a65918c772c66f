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
/// The default limit on the upstreams that one virtual registry searches in order for a name without a host. Those that
/// are found by their host or by the names that they own do not count.
pub const UPSTREAMS_PER_REGISTRY: usize = 20;
/// The default limit on the virtual registries of one group.
pub const REGISTRIES_PER_GROUP: usize = 1000;

/// Default size limit in bytes for the configuration of one group (a tenant). It is enough for ten thousand upstreams
/// with a few rules each, or for fifteen with every field at its maximum.
pub const CONFIGURATION_PER_GROUP: u64 = 4 << 20;
/// Size limit in bytes for the configuration of all groups (tenants) together. After each change, gateways load the
/// whole configuration in one message, which takes one to two seconds at this size and 100 Mbit/s.
///
/// The limit is only a quarter of [`RPC_MESSAGE_MAX`], because some additions, such as new signing keys, may exceed it.
pub const CONFIGURATION_MAX: u64 = RPC_MESSAGE_MAX as u64 / 4;

/// Longest wildcard pattern for a JWT claim or a CI project. Project paths and Git references are limited to the same
/// length.
pub const PATTERN_MAX: usize = 255;
/// Most allow and deny rules for images that one upstream may have. Each is evaluated on every pull.
pub const RULES_MAX: usize = 50;
/// Most rules that one group may have, without its pins.
pub const GROUP_RULES_MAX: usize = 2000;
/// Most patterns in all teams of a group.
pub const TEAM_PATTERNS_MAX: usize = 1000;
/// Most webhooks of one group: one or two for each team of a large company.
pub const WEBHOOKS_MAX: usize = 100;
/// Most repositories that may replace one repository. A request by digest searches all of them.
pub const REPLACEMENTS_MAX: usize = 7;
/// Longest delay that a cooldown rule may have. When a tag moves to a new digest, such a rule keeps serving the old
/// digest for that delay. So the earlier digests of each tag must be remembered for this long.
pub const COOLDOWN_MAX: Duration = Duration::from_hours(30 * 24);
/// Length limit for two texts of a rule that restricts pulls: the reason shown to users, and the suggested replacement
/// image. It is enough for a full image reference, or for one line of explanation.
pub const RULE_NOTE_MAX: usize = 512;
/// Longest URL of an identity provider, its keys or a GitLab instance.
pub const WEB_URL_MAX: usize = 255;
/// Most identity providers by default: a company has a few CI systems and a few dozen clusters.
pub const IDENTITY_PROVIDERS_MAX: usize = 100;
/// A rule maps CI tokens to a role by their JWT claims, and may check at most this many claims. A GitLab token has
/// about forty claims.
pub const CLAIMS_PER_RULE_MAX: usize = 20;
/// Most cache entries (manifests and blobs) that one group may have. That is about 200,000 images.
pub const ENTRIES_PER_GROUP: u64 = 2_000_000;
/// A group may have this many tags for each cache entry of its quota. Tags outlive their images, so a tag for each
/// commit adds up: the default is enough for 5,000 new tags a day for ten years.
pub const TAGS_PER_ENTRY: u64 = 10;
/// How many descriptors (references in a manifest to its layers or other manifests) count as one cache entry in a
/// group's quota. Each descriptor takes only one small row.
pub const DESCRIPTORS_PER_ENTRY: u64 = 16;
/// Most concurrent requests of one client at one gateway. The limit is high, because many machines may share an account
/// or an IP address.
pub const REQUESTS_PER_CLIENT: usize = 10_000;
/// Most rows that one raft command examines when a large removal is split into several commands. Each then takes only a
/// few milliseconds on every raft member, and other commands can run in between.
pub const REMOVAL_STEP: usize = 1000;
/// An image's last-use time is updated at most once in this interval, because each update writes about twenty rows, and
/// cleanup policies only count days. A shorter interval is used if the store evicts unused images quickly.
pub const LAST_USED_INTERVAL: Duration = Duration::from_hours(1);
/// Most metadata rows whose last-use time is updated when a gateway reports its recent pulls. Updating that many takes
/// tens of milliseconds on every raft member. The remaining rows are updated with the next report.
pub const LAST_USED_ROWS_PER_REPORT: usize = 20_000;
/// Most images that one command moves to the front of the eviction order.
pub const DEMOTED_IMAGES_MAX: usize = 10;
/// How long a JWT signing key is kept after it has stopped signing new tokens. Tokens that it signed live for an hour
/// at most.
pub const SIGNING_KEY_KEPT: Duration = Duration::from_hours(24);
/// Most rows that one listing or search of cache entries examines. This bounds the time of a search that finds nothing.
/// That is more than a person pages through; GitLab's own limit is 50,000.
pub const ENTRIES_SCAN_MAX: usize = 100_000;

/// Most rows that each of these statistics may add per day: totals, downloads by account, refusals by rule, and refused
/// images. One group (tenant) may use half of the rows. Beyond the limit, requests are still counted, but not broken
/// down by upstream, account or rule. The limit is enough for 2,000 projects that each cause downloads from four
/// upstreams.
pub const SERIES_ROWS_MAX: u64 = 20_000;
/// The records that one group may have: those of who pulled which digest, and the rows of the per-image statistics. They
/// have about 100 bytes each. A fleet with 2,000 projects and 5,000 new images a day levels off at some 18 million.
///
/// From here on, only the pulls of authenticated clients get new records, up to [`RECORDS_PER_GROUP_MAX`].
pub const RECORDS_PER_GROUP: u64 = 30_000_000;
/// The number of records from which a group gets no new ones at all. The margin is enough for all pulls of that fleet,
/// so that neither statistics nor anonymous clients can displace them.
pub const RECORDS_PER_GROUP_MAX: u64 = RECORDS_PER_GROUP + RECORDS_PER_GROUP / 2;
/// How long an account's last pull of a digest is remembered. A pod pulls its image once and may run for months.
pub const PULLERS_KEPT: Duration = Duration::from_hours(90 * 24);
/// Most descriptors of one manifest that the metadata records. Images have at most 127 layers, and the largest indexes
/// and artifacts have a few hundred entries.
pub const DESCRIPTORS_PER_MANIFEST: usize = 1000;
/// Most digests in one recall, or in one question about who pulled them.
pub const DIGESTS_MAX: usize = 1000;
/// Most entries on one page of an answer about who pulled images: some 3 MB of JSON.
pub const PULLERS_PER_PAGE_MAX: usize = 10_000;
/// How many days the daily statistics are kept. More than a year, so that an image that is pulled once a year still
/// appears.
pub const STATISTICS_KEPT_DAYS: u32 = 400;
/// For how many days before today the statistics tell which account has pulled which image. That covers the default
/// period of every report. Older days have only the sums by image and by account, which take a fraction of the space.
pub const IMAGE_DETAILS_KEPT_DAYS: u32 = 30;
/// How many days the half-hourly statistics are kept. That is enough to report on the whole previous month at the start
/// of a new one.
pub const HALF_HOURS_KEPT_DAYS: u32 = 40;
/// Limits the rows that a query of the per-image statistics reads, unless it asks for slices, as reports do. After
/// reaching the limit, the query finishes the current day or week and stops.
pub const IMAGE_SCAN_MAX: usize = 100_000;
/// The number of stored rows in one slice of the per-image statistics. A node sums that many in some tens of
/// milliseconds, far below the timeout of a metadata call.
pub const IMAGE_SLICE_ROWS: usize = 20_000;
/// Limits the work of one query of the half-hourly statistics. Each row and each half-hour value in it counts as one.
/// After reaching the limit, the query finishes the current day and stops. The limit covers all 40 stored days for 500
/// busy pairs of registry and upstream.
pub const SERIES_SCAN_MAX: usize = 1_000_000;
/// Most rows in one page of statistics from a metadata node. A slice may exceed [`IMAGE_SLICE_ROWS`] by the tags of one
/// repository, which the limit leaves room for. A row has less than 1 KB, so a page fits into [`RPC_MESSAGE_MAX`].
pub const STATISTICS_SUMS_MAX: u64 = 50_000;
/// Most rows of statistics in an answer of the API: some 3 MB of JSON. A spreadsheet export takes a few pages.
pub const STATISTICS_PER_PAGE_MAX: u64 = 10_000;

/// Largest audit log file: written and read with one request each, some 20,000 records.
pub const AUDIT_SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
/// How long audit records are collected in one local file before the next file is begun. This bounds how many records
/// are lost if the disk fails.
pub const AUDIT_SEGMENT_AGE: Duration = Duration::from_mins(1);
/// How long a request may scan the audit log or the records of stored objects before it returns a partial result: half
/// the usual timeout of proxies, and enough for a few million objects.
pub const SCAN_TIMEOUT: Duration = Duration::from_secs(10);
/// Requests of one client for one image belong to the same pull if they follow the first one within this time.
pub const SAME_PULL: Duration = Duration::from_mins(1);
/// How far back failed pulls are searched, when they are listed or a pull is diagnosed.
pub const FAILURES_SHOWN_FOR: Duration = Duration::from_hours(24);
/// A failed request counts as recent up to this age. When a user asks why a pull failed, the answer counts the recent
/// failures by cause. It may also suggest one of them as the real cause, if the user's error message comes from a
/// fallback registry.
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
/// A prefetch (the download of a layer before any client requests it) starts only while fewer downloads than this are
/// running. That leaves the bandwidth of a busy gateway to pulls. Ten pulling machines cause about this many downloads.
pub const PREFETCH_BUSY: usize = 32;
/// Most concurrent downloads for one client from one upstream registry. If that upstream stalls, the client can still
/// download from other upstreams.
pub const DOWNLOADS_OF_A_SOURCE_MAX: usize = 96;

/// By default, no more content is cached when less than this is free on the data disk. The reserve protects the
/// metadata store, which shares the disk and stops if a write fails. The store needs some dozens of MiB for its raft
/// log and for writing a new snapshot.
pub const MIN_FREE_SPACE_DEFAULT: u64 = 512 * 1024 * 1024;

/// Default size in bytes of the in-memory cache for blobs.
pub const BLOB_MEMORY_DEFAULT: u64 = 256 * 1024 * 1024;

/// Timeout for TCP and TLS connects to an upstream or a bucket: longer than one lost SYN (3 s), shorter than client
/// timeouts.
pub const HTTP_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for a whole request with a small response: a range that is far ahead of a running download, a password from
/// a cloud provider, or the time of the bucket.
pub const SMALL_REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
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
/// Size limit in bytes of the cache for upstreams' bearer tokens: enough for 10,000 tokens of 3 KiB. The cache for the
/// tokens that Roadstead issues has the same limit. Bytes are counted and not tokens, because an upstream's token may
/// have up to 256 KiB.
pub const TOKENS_MEMORY: u64 = 32 * 1024 * 1024;
/// Pause before a broken download is first resumed; doubles each time.
pub const RESUME_BACKOFF: Duration = Duration::from_millis(100);
/// Longest pause before a broken download is resumed.
pub const RESUME_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// The TTL of a new upstream. Pipelines pull tags right after they have pushed them.
pub const TAG_TTL_DEFAULT: Duration = Duration::from_secs(1);
/// The TTL of an upstream that is created through the GitLab-compatible API, as in GitLab's virtual registry.
pub const GITLAB_TAG_TTL: Duration = Duration::from_hours(24);
/// How long an upstream's "not found" for a stored tag, or its rejection of the account, may be a passing fault.
pub const TAG_GRACE: Duration = Duration::from_hours(24);

/// With fewer days left, a certificate or a token is reported as expiring soon.
pub const EXPIRY_WARNING_DAYS: i64 = 30;

/// A certificate or token with fewer days left than this is an error, which makes `roadstead doctor` fail.
pub const EXPIRY_ERROR_DAYS: i64 = 14;
/// How long a negative answer is cached: an upstream does not have an image, no tag points to a manifest, or GitLab
/// does not know a job token. A burst of jobs then causes one request, and a newly pushed image is still found soon.
pub const NOT_HERE_TTL: Duration = Duration::from_secs(10);
/// How long a cached tag list, referrers list or signature tag (`sha256-<hex>.sig`) is fresh at most. A job that polls one of
/// them causes one upstream request a minute, and sees a newly pushed tag or signature within a minute.
pub const LIST_TTL: Duration = Duration::from_mins(1);
/// Time limit of a list of tags or referrers, all pages together: less than the minute after which proxies give up.
pub const LIST_TIMEOUT: Duration = Duration::from_secs(45);
/// The pause after a failed request to an identity provider or to the metadata, or after a failed prefetch.
pub const FAULT_TTL: Duration = Duration::from_secs(5);
/// Most cached negative answers (missing images and failed revalidations), at some 400 bytes each. In a flood of
/// requests for random names, new answers evict older ones.
pub const NEGATIVE_ANSWERS_MAX: u64 = 10_000;
/// The window of Docker Hub's pull limit. It is assumed if the rate limit headers of an upstream state none.
pub const RATE_WINDOW_DEFAULT: Duration = Duration::from_hours(1);
/// Upper limit for the `Retry-After` and the rate limit window that an upstream reports. Without it, one absurd value
/// could pause requests to the upstream forever.
pub const RATE_WINDOW_MAX: Duration = Duration::from_hours(24);
/// The `Retry-After` that Roadstead sends with a 503 or 504 if the upstream supplied none.
pub const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(5);

/// A gateway tracks rate limits and failures for each combination of upstream registry and credentials. It
/// keeps at most this many combinations. No configuration has that many upstreams.
pub const SOURCES_IN_MEMORY: u64 = 10_000;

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
/// Time limit for a direct call from one raft member to another.
///
/// It also replaces openraft's time limit for appending log entries. That limit is the heartbeat interval, which is
/// shorter than an fsync on a busy disk. With it, the append would time out and be repeated endlessly.
pub const NODE_CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the next chunk of a backup that a node sends.
pub const BACKUP_SILENCE_MAX: Duration = Duration::from_mins(1);
/// Size limit in bytes for a message between metadata nodes and gateways. It must fit a configuration with thousands of
/// registries. It must also fit a batch of raft log entries: normally 1 MiB, but more if one entry lists all layers of
/// a huge manifest.
pub const RPC_MESSAGE_MAX: usize = 64 << 20;
/// HTTP/2 flow-control window of one gRPC stream, in bytes. It allows 1 Gbit/s at a round-trip time of 30 ms.
pub const RPC_STREAM_WINDOW: u32 = 4 << 20;
/// HTTP/2 flow-control window of a whole gRPC connection, in bytes.
pub const RPC_CONNECTION_WINDOW: u32 = 16 << 20;
/// Time limit, retries included, for a call to the raft leader. It is longer than a leader election takes, so that most
/// calls survive a change of leader.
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
/// Lifetime of the JWTs that Roadstead issues in exchange for an access token. Docker renews them by itself.
///
/// A gateway without a connection to the metadata nodes does not learn that an access token was revoked. It then
/// accepts that token's JWTs for at most this long.
pub const JWT_LIFETIME: Duration = Duration::from_mins(5);
/// Days until a new token expires, unless its creator chooses otherwise. A forgotten token should not stay valid.
pub const TOKEN_DAYS_DEFAULT: u32 = 90;
/// For how long a token's earlier secrets stay valid after a rotation, by default and at most.
pub const TOKEN_OVERLAP_DEFAULT: Duration = Duration::from_hours(7 * 24);
pub const TOKEN_OVERLAP_MAX: Duration = Duration::from_hours(365 * 24);
/// Lifetime of login tokens: JWTs that clients present as a password. Docker keeps a password until its pull ends.
pub const LOGIN_TOKEN_LIFETIME: Duration = Duration::from_hours(1);
/// How far an external clock may differ from the local one. This applies to the times in a JWT, and to checking the
/// local time against the clock of a bucket or an upstream.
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
/// The request for a transaction may be this many times as large as the configuration that its caller may store. JSON
/// spells out the name of each setting.
pub const TRANSACTION_BODY_FACTOR: usize = 6;
/// Largest request body for a transaction, which is that of an admin.
pub const TRANSACTION_BODY_MAX: usize = TRANSACTION_BODY_FACTOR * (RPC_MESSAGE_MAX / 4);
/// Largest raft log entry of a transaction. It can replace a full configuration, and still fits into a batch of entries.
pub const TRANSACTION_ENTRY_MAX: usize = RPC_MESSAGE_MAX / 2;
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
/// After a background fetch from an upstream has failed, it is not tried again for this long. Such fetches download
/// layers in advance, cache a layer for a second upstream, or list tags.
pub const REFETCH_PAUSE: Duration = Duration::from_mins(1);
/// How long to wait before using a bucket again after it has stalled, refused a write, or failed a check.
pub const BUCKET_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// Time between two warnings of the same kind, if their cause can occur with every request.
pub const WARNING_EVERY: Duration = Duration::from_mins(10);
/// How long each of the last steps of a shutdown waits for open requests, such as health probes or the export of spans.
/// It is short, because a single server refuses connections meanwhile.
pub const LAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a stopping gateway of a cluster waits for the upload of its last audit records. Records that remain stay on
/// the disk until the next start.
pub const LAST_EXPORT_TIMEOUT: Duration = Duration::from_secs(5);
