//! Validated values: no async, no I/O, no clock.
//!
//! Values are checked when they are created, so that no other code handles unchecked strings such as a `&str` digest.
//!
//! | file | what it holds |
//! |---|---|
//! | `cleanup` | cleanup policies: permitted values, defaults (off, unused for 30 days, every 7 days), when a run is due |
//! | `clues` | what the text that a client printed says about a pull, and which stories fit it |
//! | `command` | every change of the metadata with its parameters: a new kind of change begins here |
//! | `configuration` | the configuration as one value, as gateways load it |
//! | `counterpart` | exceptions that name the hardened counterpart of an image: their text form, and which one applies |
//! | `daily` | usage statistics: what is counted, days, account names, which images a filter matches |
//! | `traffic` | traffic over time: what is counted by half hour, and the query that sums it |
//! | `digest` | SHA-256 and SHA-512 digests: parsing, hashing, comparing a body with its digest |
//! | `entry` | cache entries: when a tag is fresh, stale or expired; how soon an upstream is asked again that lacked a tag |
//! | `epoch` | revisions, epochs (which results a purge makes void), fencing tokens |
//! | `fleet` | what gateways report with a keep-alive, and how rate limits reported by several gateways are merged |
//! | `identity` | sign-in of CI jobs: identity providers, claim rules, GitLab project rules and which of those wins |
//! | `image` | valid repository names, tags and references, with the error texts for invalid ones |
//! | `image_reference` | images as people name them: hosts, pasted pull commands, when one word means `library/…` |
//! | `label` | how logs, metrics and commands name an object, and when its group is added |
//! | `lease` | lifetime of a session (3 s), interval of keep-alives (1 s), what a lease covers, its request and result |
//! | `limits` | shared maximum sizes and counts, timeouts and defaults: tag validity, stale period, blob size, free space |
//! | `media` | media types: which of them are manifests, and the `Accept` header for manifests |
//! | `namespace` | names of registries such as `docker.io`, and the other names of Docker Hub |
//! | `object` | stored objects: the space that they take, live and retired ones, patterns of protected images |
//! | `outcome` | the result of each command, and the changes that gateways are notified of |
//! | `pattern` | the wildcards `*` and `**`: what a pattern matches, and which of two patterns is more specific |
//! | `preview` | what a cleanup would remove: the query and its result |
//! | `principal` | tokens: prefix `rst_`, hash, expiry, and the roles with their permissions; keys that sign JWTs |
//! | `query` | every read of the metadata with its response, and how up to date a read must be |
//! | `refusal` | why a change is refused: error texts ("has already been taken"), error codes, the field at fault |
//! | `registry` | groups, virtual registries, links, regions and all ids; valid group paths and region names |
//! | `row` | stored values that clients do not see: sessions, leases, purges, progress of cleanups and of the index |
//! | `rule` | allow and deny rules of an upstream: which one wins, and what applies if none matches; owned images |
//! | `secret` | secrets that are never printed, and the encrypted form that is stored |
//! | `story` | what happened to a failed or slow request: steps, causes, how long it is kept, searches |
//! | `text` | display names and descriptions: length, blank names, characters that disguise text; quoting for printed commands |
//! | `time` | timestamps and their arithmetic |
//! | `upstream` | upstream URLs, credentials and all settings with their defaults, such as the behaviour on 404 or a fault |
//!
//! `limits` also has numbers of the gateway: time limits and `Retry-After` of upstreams, the faults that open a circuit breaker, the
//! lifetime of JWTs, how long the audit log is kept, concurrent downloads from one upstream. A limit that only one file uses is in
//! that file.
//!
//! When a change is refused or a lease granted is decided in [`crate::state`]. Decisions during a pull are in `roadstead_gateway`: who
//! may pull in `policy`, which claim rule wins in `auth::jobs::claims`, how long a cached tag is served in `resolve`, when an upstream
//! is left alone in `upstream::circuit_breaker`.

pub mod cleanup;
pub mod clues;
pub mod command;
pub mod configuration;
pub mod counterpart;
pub mod daily;
pub mod digest;
pub mod entry;
pub mod epoch;
pub mod fleet;
pub mod identity;
pub mod image;
pub mod image_reference;
pub mod label;
pub mod lease;
pub mod limits;
pub mod media;
pub mod namespace;
pub mod object;
pub mod outcome;
pub mod pattern;
pub mod preview;
pub mod principal;
pub mod query;
pub mod refusal;
pub mod registry;
pub mod row;
pub mod rule;
pub mod secret;
pub mod story;
pub mod text;
pub mod time;
pub mod traffic;
pub mod upstream;
