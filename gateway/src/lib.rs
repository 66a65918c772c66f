//! The data plane: answers pulls from memory, the object store, a running download, or an upstream.
//!
//! # The steps of a pull
//!
//! | step | module | in → out: what it decides |
//! |---|---|---|
//! | 1 | [`server`] | socket → request with an id: header limits, idle connections, shutdown |
//! | 2 | `pull::route` | method and path → `PullRequest`: valid paths and parameters |
//! | 3 | `auth` | headers → `Principal`: which tokens, JWTs and CI jobs are accepted |
//! | 4 | `policy` | principal, registry and image → `Permit`: who may pull what. Everything below takes a permit |
//! | 5 | `resolve` | tag → manifest: fresh or stale, the order of upstreams, deleted tags |
//! |   | `listing` | repository → tags, manifest → referrers: which upstreams are asked, how long a list is cached |
//! | 6 | `fetch` | digest → bytes: from the store, a running download, another gateway or region, or a new download |
//! | 7 | [`upstream`] | request → "here", "not here" or fault: sign-in, redirects, circuit breakers, rate limits, networks |
//! | 8 | `pull` | the response, its headers, or an OCI error with its text |
//!
//! A fresh, warm pull stays within this process: no request goes to the metadata, the object store or an upstream.
//!
//! # All other modules
//!
//! | module | what it decides or holds |
//! |---|---|
//! | `app` | wires everything; which background tasks run; the order of the shutdown (drain); memory for all downloads |
//! | [`config`] | the settings of a gateway; default timeouts and limits; for whom anonymous pulls are on |
//! | [`manage`] | the management API: its endpoints, who may call them, their errors |
//! | [`api`] | the JSON of the management API |
//! | `token_endpoint` | `/jwt/auth`: who gets a token for which images, and the text of each refusal |
//! | `health` | `/livez`, `/readyz`, `/metrics`: when a gateway is ready, also while a dependency is down |
//! | `audit` | the audit log: which pulls and changes are recorded, and when records are dropped |
//! | `story` | which requests get a story, its cause, and how it reaches the metadata |
//! | `steps` | the sentences for the steps of a pull, in stories and explanations |
//! | `adoption` | reports on past pulls: which images have a hardened counterpart, teams, what a rule would have refused |
//! | `refused_sign_ins` | clients with wrong passwords: when that is logged and audited |
//! | `known_repositories` | finds a repository after a start with which the password of an upstream can be checked |
//! | `credential_alerts` | the audit record for an upstream that refuses its stored credentials |
//! | [`expiry`] | days until certificates and tokens expire: their metrics, and when the log warns |
//! | `expiry_watch` | which tokens and authorities of upstreams are watched |
//! | `cleanup` | when cleanups run, their pauses, and what happens to a group over its quota of cache entries |
//! | `sweep` | when obsolete rows are removed from the metadata, and by which gateway |
//! | `warm_up` | downloads images before a client pulls them; fetches damaged content again |
//! | `shared_content` | content that images of several upstreams name: each of them gets its own access |
//! | `warm_up_schedule` | when the images that a registry keeps warm are downloaded, and by which gateway |
//! | [`space`] | keeps the object store within its limit: when images are evicted, deletes what nothing needs, finds damage |
//! | `stored_objects` | which stored objects this gateway reads, and how much space is left; when clients that read slowly lose their source |
//! | `usage` | download counts and last use of cache entries and tokens: when they are sent to the metadata |
//! | `traffic` | bytes, pulls and upstream requests by half hour: when they are sent to the metadata, and how many wait |
//! | `lease` | the gateway's session and leases: acquired, kept alive, retried, lost, released |
//! | `log_limit` | how often a message is logged whose cause can occur with every request |
//! | `clock` | which time a gateway uses, and how far other machines confirm it |
//! | `clock_check` | reports wrong clocks; when recorded times that lie in the future are repaired |
//! | `cluster_failures` | the upstreams that fail at any gateway, as commands show them |
//! | `fleet` | what gateways report to each other: load, rate limits; who asks a paused upstream first |
//! | `startup_tasks` | what one gateway does once for a new cluster: the first signing key, the index of cache entries |
//! | [`meta`] | calls to the metadata nodes, and the configuration in memory |
//! | `metadata_cache` | tags and content access in memory: how many, remembered failures, what a purge drops |
//! | `namespace` | `?ns=` of containerd and Docker: which upstream serves a name such as `docker.io`, if several match |
//! | `address` | `/v2/virtual_registries/container/<id>/…`: the registry and repository in a path or token scope |
//! | `client_address` | the IP address of a client behind trusted proxies (`X-Forwarded-For`); IPv6 clients count by /64 |
//! | `manifest` | parses manifests: media type, layers and other children, and what counts as a manifest |
//! | `content_headers` | `ETag`, `Docker-Content-Digest` and the other headers that depend on the content only |
//! | `cache_status` | the `Cache-Status` header: its text for hit, stale, miss, …, and its label in metrics |
//! | `body` | reads the body of an API or token request: how long it may take |
//! | `buffers` | memory for upstream responses and requests that are read whole: in total, by group and by client |
//! | `concurrency` | shares a limit on concurrent work fairly: how much one group, upstream or client gets |
//! | `loop_detection` | which requests came back to this cluster, and how often they may |
//! | `single_flight` | of several equal requests at the same time, one does the work for all |
//! | `cache` | the in-memory cache with a size limit that the other modules use |
//! | `remembered` | answers that are remembered for a while, such as "not here": reading one does not renew it |
//! | [`secret_parts`] | finds secrets within a password, also in base64 |
//! | `hashing` | the hash function of in-memory caches, with a random seed |
//! | [`seal`] | encrypts upstream passwords and signing keys; the key file, and key rotation |
//! | `jose` | algorithms for signatures of JWTs; generates signing keys |
//! | `iso8601` | times in the management API: how they are written and parsed |
//! | `metrics` | every metric: name, help text, labels and buckets |
//! | [`telemetry`] | the format and default level of logs (`RUST_LOG`); the export of metrics |
//! | [`trace_export`] | the export of traces over OTLP: the `OTEL_*` variables, sampling |
//! | [`load`] | the numbers of running downloads and client requests |
//!
//! # Decided in other crates
//!
//! | question | module |
//! |---|---|
//! | limits and defaults that several crates share: sizes, timeouts, validity of tags, lifetime of a JWT | `proto::domain::limits` |
//! | which rule for images wins; owned names | `proto::domain::rule` |
//! | the lifetime of a session, and the interval of its keep-alive | `proto::domain::lease` |
//! | which cache entries a cleanup removes | `proto::state::cleanup` |
//! | the defaults of settings on the command line and in the configuration file | `cli/src/settings` |
//! | how blobs are stored, and the free space that stays on a disk | the crate `storage` |
//!
//! # Levels
//!
//! A module uses only itself and modules of lower levels:
//!
//! ```text
//! app ─► pull │ token_endpoint │ manage │ health ─► server ─► listing │ space │ story │ adoption ─► warm_up ─► resolve ─► fetch ─► policy │ sweep ─► lease
//!     ─► fleet │ cluster_failures │ cleanup │ credential_alerts │ expiry_watch │ refused_sign_ins ─► usage │ audit │ stored_objects ─► auth
//!     ─► metadata_cache ─► upstream │ startup_tasks ─► meta │ remembered │ traffic
//!     ─► config, metrics, telemetry, seal, jose, manifest, namespace, address, content_headers, cache_status,
//!        single_flight, concurrency, cache, hashing, buffers, body, client_address, loop_detection,
//!        secret_parts, iso8601, trace_export ─► load, expiry, steps
//! ```

mod address;
mod adoption;
pub mod api;
mod app;
mod audit;
mod auth;
mod body;
mod buffers;
mod cache;
mod cache_status;
mod cleanup;
mod client_address;
mod clock;
mod clock_check;
mod cluster_failures;
mod concurrency;
pub mod config;
mod content_headers;
mod credential_alerts;
pub mod expiry;
mod expiry_watch;
mod fetch;
mod fleet;
mod hashing;
mod health;
mod iso8601;
mod jose;
mod known_repositories;
mod lease;
mod listing;
pub mod load;
mod log_limit;
mod loop_detection;
pub mod manage;
mod manifest;
pub mod meta;
mod metadata_cache;
mod metrics;
mod namespace;
mod policy;
mod pull;
mod refused_sign_ins;
pub mod remembered;
mod resolve;
pub mod seal;
pub mod secret_parts;
pub mod server;
mod shared_content;
mod single_flight;
pub mod space;
mod startup_tasks;
mod steps;
mod stored_objects;
mod story;
mod sweep;
pub mod telemetry;
mod token_endpoint;
pub mod trace_export;
mod traffic;
pub mod upstream;
mod usage;
mod warm_up;
mod warm_up_schedule;

pub use app::{Backend, Components, Gateway, ProviderSignIn, StartError, WebSessions};
pub use auth::challenge::PublicUrl;
pub use auth::jobs::code_flow::{Attempt, SignInError};
pub use auth::jwt::SESSION_LIFETIME;
