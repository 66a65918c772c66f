//! Limits on external input, resources and waiting times, each with its reason.

use std::time::Duration;

/// Longest repository name. The spec asks clients to stay below 255 including the host name.
pub const REPOSITORY_NAME_MAX: usize = 255;
/// Longest tag (distribution spec: 128).
pub const TAG_MAX: usize = 128;
/// Longest registry or upstream name (management contract).
pub const NAME_MAX: usize = 255;
/// Longest description (management contract).
pub const DESCRIPTION_MAX: usize = 1024;
/// Longest path of a group: the limit of GitLab, whose paths users copy.
pub const GROUP_PATH_MAX: usize = 255;
/// Longest upstream URL (management contract).
pub const UPSTREAM_URL_MAX: usize = 255;
/// Longest user name or password of an upstream, in bytes. Passwords of ECR and keys of Google have 2 to 4 KiB.
pub const CREDENTIAL_MAX: usize = 16 * 1024;
/// Longest PEM text with the certificate authorities of an upstream: some ten certificates.
pub const UPSTREAM_CA_MAX: usize = 32 * 1024;
/// Most upstreams of one registry by default (management contract).
pub const UPSTREAMS_PER_REGISTRY: usize = 20;
/// Most registries of one group by default (management contract).
pub const REGISTRIES_PER_GROUP: usize = 1000;

/// Largest configuration of one group by default, in bytes: ten thousand upstreams with a few rules each, or fifteen with every
/// field at its maximum.
pub const CONFIGURATION_PER_GROUP: u64 = 4 << 20;
/// Largest configuration of all groups, in bytes. Gateways read it in one message ([`RPC_MESSAGE_MAX`]) after each change: one to
/// two seconds at 100 Mbit/s. The rest of the message is for changes without a size check, such as signing keys.
pub const CONFIGURATION_MAX: u64 = RPC_MESSAGE_MAX as u64 / 4;

/// Longest pattern of claims and projects. Project paths and Git references are limited to the same length.
pub const PATTERN_MAX: usize = 255;
/// Most rules of an upstream (management contract). Each is evaluated on every pull.
pub const RULES_MAX: usize = 50;
/// Most rules of a registry. Each is evaluated on every pull.
pub const REGISTRY_RULES_MAX: usize = 128;
/// Longest cooldown. The history of a tag reaches back that far.
pub const COOLDOWN_MAX: Duration = Duration::from_secs(30 * 24 * 3600);
/// Longest reason or replacement of a rule: enough for a host, a repository and a tag, or a line on a terminal.
pub const RULE_NOTE_MAX: usize = 512;
/// Longest URL of an identity provider, its keys or a GitLab instance.
pub const WEB_URL_MAX: usize = 255;
/// Most identity providers by default: a company has a few CI systems and a few dozen clusters.
pub const IDENTITY_PROVIDERS_MAX: usize = 100;
/// Most claims of a claim rule. A GitLab token has some forty.
pub const CLAIMS_PER_RULE_MAX: usize = 20;
/// Most cache entries of a group: some 200,000 images.
pub const ENTRIES_PER_GROUP: u64 = 2_000_000;
/// Descriptors that count as one entry in the quota of a group. Each takes one small row.
pub const DESCRIPTORS_PER_ENTRY: u64 = 16;
/// Most concurrent requests of a client at one gateway. A whole fleet may share an account or an address.
pub const REQUESTS_PER_CLIENT: usize = 10_000;
/// Most entries that one step of a cleanup examines: some milliseconds on every member, after which other commands are applied.
pub const CLEANUP_STEP: usize = 1000;
/// How long a cleanup may make no progress before another gateway takes it over: longer than an election and some retries.
pub const CLEANUP_SILENCE_MAX: Duration = Duration::from_secs(2 * 60);
/// How often the use of a pulled image's content is recorded, unless unused images are evicted soon. A record costs some twenty
/// small rows per image, and cleanups count in days.
pub const LAST_USED_INTERVAL: Duration = Duration::from_secs(3600);
/// Most such rows that one report of access counts writes: some tens of milliseconds on every member. The rest is written with
/// the next report.
pub const LAST_USED_ROWS_PER_REPORT: usize = 20_000;
/// Longest failure message that is stored, in characters. The log has the full text.
pub const FAILURE_MESSAGE_MAX: usize = 255;
/// How long a retired signing key is kept. Tokens signed with it live for an hour at most.
pub const SIGNING_KEY_KEPT: Duration = Duration::from_secs(24 * 3600);
/// Most entries of a page of a list (management contract).
pub const ENTRIES_PER_PAGE_MAX: usize = 100;
/// Most index rows that one query for entries examines. A search without a result in 100,000 rows has taken long enough, and
/// manual paging does not go further. GitLab stops at 50,000.
pub const ENTRIES_SCAN_MAX: usize = 100_000;

/// Most rows of the statistics by image for one day, some 150 bytes each. A row is an image, a tag and an account. One group gets at
/// most half of them; a fleet of a hundred projects with a hundred images each stays below that. Further pulls are added to one row
/// per registry.
pub const IMAGE_ROWS_MAX: u64 = 20_000;
/// Most rows of each other series for one day: pairs of a registry and an upstream, their accounts, their rules, or refused images.
/// One group gets at most half of them. Further counts lose their upstream, account or rule.
pub const SERIES_ROWS_MAX: u64 = 5000;
/// How many days statistics are kept by day, so that yearly use is visible.
pub const STATISTICS_KEPT_DAYS: u32 = 400;
/// How many days statistics are kept by half hour, so that the previous month is complete.
pub const HALF_HOURS_KEPT_DAYS: u32 = 40;
/// After this many rows, a query of the statistics by image reads no further day: ten days of a single group at its limit, or a year
/// of most fleets.
pub const IMAGE_SCAN_MAX: usize = 100_000;
/// The same for the other series, in rows and half hours: all 40 days of 500 busy pairs of a registry and an upstream.
pub const SERIES_SCAN_MAX: usize = 1_000_000;
/// Most sums in the answer of a node. Reports read one page for a week, because each page repeats the scan. A sum has less than 1 KB,
/// so a page fits into [`RPC_MESSAGE_MAX`].
pub const STATISTICS_SUMS_MAX: u64 = 40_000;
/// Most rows of statistics in an answer of the API: some 3 MB of JSON. A spreadsheet export takes a few pages.
pub const STATISTICS_PER_PAGE_MAX: u64 = 10_000;

/// Largest audit log file: written and read with one request each, some 20,000 records.
pub const AUDIT_SEGMENT_BYTES: u64 = 8 * 1024 * 1024;
/// How long records are collected in one file: the most that a failed disk loses.
pub const AUDIT_SEGMENT_AGE: Duration = Duration::from_secs(60);
/// Most records of an audit query over all pages. For older records, query an earlier time range.
pub const AUDIT_RECORDS_MAX: usize = 10_000;

/// Largest manifest, cached or passed through. The spec asks registries to accept at least 4 MiB, and common registries refuse
/// larger ones. Bounds the memory that a hostile upstream can occupy.
pub const MANIFEST_MAX_BYTES: u64 = 4 * 1024 * 1024;
/// Largest blob: 5 TiB, the largest object of Google Cloud Storage and of most S3 services.
pub const BLOB_MAX_BYTES: u64 = 5 << 40;
/// Largest blob whose size neither the upstream nor a manifest states: 512 GiB. Bounds an endless body.
pub const UNSIZED_BLOB_MAX_BYTES: u64 = 512 << 30;

/// Longest request target that is parsed: a registry path has at most 255 + 128 characters and a few words, with `ns` and paging.
pub const REQUEST_TARGET_MAX: usize = 4096;
/// How long a client connection may be idle before it is closed. An incomplete request counts as idle. Load balancers keep
/// connections for up to a minute, and must be the side that closes them.
pub const CONNECTION_IDLE: Duration = Duration::from_secs(61);
/// How often the gateway checks for idle connections.
pub const CONNECTION_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Size of the chunks in which blobs are verified and kept in memory. A 2 GB layer has 500 of them.
pub const CHUNK_BYTES: u64 = 4 * 1024 * 1024;
/// Memory a single download's spool may hold before it goes to disk. Small layers are never written to disk.
pub const SPOOL_MEMORY_PER_DOWNLOAD: u64 = 4 * 1024 * 1024;
/// Running downloads, including prefetches, at which no further prefetch starts: what ten nodes pull at once. Above that, the
/// bandwidth is reserved for pulls.
pub const PREFETCH_BUSY: usize = 32;
/// Most running downloads of one client from one source, so that a stalled source leaves capacity to the others.
pub const DOWNLOADS_OF_A_SOURCE_MAX: usize = 96;

/// Default free-space floor of the data disk: below it, nothing more is stored. The metadata is on the same disk and stops at the
/// first failed write; its log and a new snapshot beside the old one take some dozens of MiB.
pub const MIN_FREE_SPACE_DEFAULT: u64 = 512 * 1024 * 1024;

/// Default size of the memory tier for blobs.
pub const BLOB_MEMORY_DEFAULT: u64 = 256 * 1024 * 1024;

/// Timeout for TCP and TLS connects to an upstream: longer than one lost SYN (3 s), shorter than client timeouts.
pub const UPSTREAM_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time from request to response headers of an upstream, if nothing is cached.
pub const UPSTREAM_HEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// The same if a stale copy is available: a pull must not wait for an unreachable upstream.
pub const UPSTREAM_STALE_DEADLINE: Duration = Duration::from_secs(2);
/// Most concurrent connection tests. Each holds a connection, and may hang until its timeout.
pub const CONNECTION_TESTS_MAX: usize = 32;
/// Most concurrent connection tests of one group, so that hanging tests do not block other groups.
pub const CONNECTION_TESTS_OF_A_GROUP_MAX: usize = 4;
/// Most authentication challenges kept, one per repository of an upstream. Also the size of caches of failures by name, a few
/// hundred bytes each.
pub const TOKENS_IN_MEMORY: u64 = 10_000;
/// Memory for upstream tokens, one per (realm, service, scope, identity), and the same again for issued tokens: 10,000 of 3 KiB.
/// Limited by bytes, because the upstream decides how long a token is, up to 256 KiB.
pub const TOKENS_MEMORY: u64 = 32 * 1024 * 1024;
/// Pause before a broken download is first resumed; doubles each time.
pub const RESUME_BACKOFF: Duration = Duration::from_millis(100);
/// Longest such pause.
pub const RESUME_BACKOFF_MAX: Duration = Duration::from_secs(5);

/// Default validity of a tag (management contract: 24 h).
pub const TAG_VALIDITY_DEFAULT: Duration = Duration::from_secs(24 * 3600);

/// With fewer days left, a certificate or a token is reported as expiring soon.
pub const EXPIRY_WARNING_DAYS: i64 = 30;
/// How long "not here" is cached: a burst of jobs causes one request, and a newly pushed image is found soon.
pub const NOT_HERE_TTL: Duration = Duration::from_secs(10);
/// How long lists and signature tags are fresh. A job that asks in a loop causes one request a minute, and a pushed tag or signature
/// shows up within a minute.
pub const LIST_VALIDITY: Duration = Duration::from_secs(60);
/// How long a failed revalidation is cached, so that an unreachable upstream causes one short wait and not one per pull.
pub const FAULT_TTL: Duration = Duration::from_secs(5);
/// Most negative answers that are cached (the two above), some 400 bytes each. Limited by count: in a flood of requests for
/// random names, new ones evict older ones.
pub const NEGATIVE_ANSWERS_MAX: u64 = 10_000;
/// Longest accepted `Retry-After` of an upstream: Docker Hub counts pulls in windows of six hours. Without a limit, one wrong
/// answer would disable an upstream forever.
pub const RETRY_AFTER_MAX: Duration = Duration::from_secs(24 * 3600);
/// `Retry-After` on 503 and 504 if the upstream sent none.
pub const RETRY_AFTER_DEFAULT: Duration = Duration::from_secs(5);

/// Most sources (origin and identity) whose rate budget and circuit breakers are kept: more than any configuration has upstreams.
pub const SOURCES_IN_MEMORY: u64 = 10_000;
/// Consecutive faults that open an upstream's circuit breaker. One pull retries three to five times by itself, so with a lower
/// number a single client could open it.
pub const BREAKER_FAULTS: u32 = 5;
/// Longest `Retry-After` that a circuit breaker obeys: one request an hour is no load, and shows when a limit was raised.
pub const BREAKER_RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// How long a watch may receive nothing before it counts as broken: six heartbeats.
pub const WATCH_SILENCE_MAX: Duration = Duration::from_secs(3);
/// TCP connect timeout for nodes and gateways: longer than the longest round trip that raft tolerates.
pub const RPC_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How often a connection to a node or a gateway is pinged. Without pings it hangs after a partition that has healed.
pub const RPC_PING_EVERY: Duration = Duration::from_secs(2);
/// How long a ping may take before the connection counts as broken.
pub const RPC_PING_TIMEOUT: Duration = Duration::from_secs(3);
/// Largest message between nodes and gateways, in bytes: a configuration of thousands of registries, or a batch of the raft log
/// (1 MiB of entries, and at least one entry, with up to all children of a manifest).
pub const RPC_MESSAGE_MAX: usize = 64 << 20;
/// Flow-control window of one stream between gateways: 1 Gbit/s at 30 ms.
pub const RPC_STREAM_WINDOW: u32 = 4 << 20;
/// Flow-control window of a whole connection.
pub const RPC_CONNECTION_WINDOW: u32 = 16 << 20;
/// How long a call to the metadata leader may take, retries included: longer than one election, so that most calls made during
/// one succeed.
pub const META_LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a call that any member can answer may take, retries included. A pull waits for it.
pub const META_LOCAL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the nearest member may take to answer before the other members are asked too: far longer than a read takes (less than
/// a millisecond), and too short for the client of a pull to notice.
pub const META_HEDGE_AFTER: Duration = Duration::from_millis(50);
/// Most calls that may be sent to all members at the same time. If all members are slow, more calls would make them slower.
pub const META_HEDGES_MAX: usize = 8;
/// First pause before the metadata nodes are asked again after none could answer. Doubles each time.
pub const META_RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The longest such pause.
pub const META_RETRY_PAUSE_MAX: Duration = Duration::from_millis(400);
/// Lifetime of issued JWTs. Docker requests a new one by itself. Also limits how long a gateway that is disconnected from the
/// metadata accepts a JWT whose token was revoked.
pub const JWT_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// Lifetime of login tokens: JWTs that clients present as a password. Docker keeps a password until its pull ends.
pub const LOGIN_TOKEN_LIFETIME: Duration = Duration::from_secs(3600);
/// Largest clock difference that is tolerated between the issuer of a JWT and the machine that verifies it.
pub const JWT_LEEWAY: Duration = Duration::from_secs(60);
/// Timeout for all requests to a CI system about one job together. A `docker login` waits for them, and gives up after 15 s.
pub const IDENTITY_TIMEOUT: Duration = Duration::from_secs(10);
/// Largest response of a CI system about its keys or a job. Real ones have 2 to 10 KiB.
pub const IDENTITY_ANSWER_MAX_BYTES: usize = 256 * 1024;
/// Longest password or token that is processed. ID tokens of CI systems have 1,000 to 3,000 characters.
pub const PASSWORD_MAX: usize = 16 * 1024;
/// Largest request body for the management API and the token endpoint. Fifty rules with their reasons and patterns take 80 KiB.
pub const API_BODY_MAX: usize = 256 * 1024;
/// Entries of a page of a list, at most (management contract).
pub const PER_PAGE_MAX: u64 = 100;
