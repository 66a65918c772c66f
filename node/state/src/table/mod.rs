//! Lists all tables of the metadata. Each line below gives a table's stable id, its name, the parts of its key, the
//! protobuf type of its value, and the operations that write it. "Completion" means recording a finished download.
//! "Stories" are the records of failed or slow requests.
//!
//! | id | table | key | value (`record.proto`) | written by |
//! |---|---|---|---|---|
//! | 1 | counters | empty | `Counters` | every command |
//! | 2 | groups | id | `Group` | configuration |
//! | 3 | registries | id | `Registry` | configuration |
//! | 4 | upstreams | id | `Upstream` | configuration |
//! | 5 | links | id | `Link` | configuration |
//! | 6 | tokens | id | `Token` | configuration |
//! | 7 | signing keys | id | `SigningKey` | configuration |
//! | 8 | token uses | id of the token | `LastUse` | uses of tokens |
//! | 9 | cleanup policies | id of the group | `CleanupPolicy` | configuration, cleanups |
//! | 10 | locations | digest, region | `BlobLocation` | completion |
//! | 11 | content access | upstream, repository, digest | `ContentAccess` | completion, content access by HEAD |
//! | 12 | tags | upstream, repository, tag | `TagEntry` | completion |
//! | 13 | routes | registry, repository, tag | `Route` | completion |
//! | 14 | descriptors | upstream, repository, digest | `Descriptor` | completion of a manifest |
//! | 15 | usage | upstream, repository, reference | `Usage` | access counts |
//! | 16 | purges | upstream, repository, reference | `Purge` | purge of an entry |
//! | 17 | digest origins | registry, digest | `LastUse` | completion |
//! | 18 | indexed | upstream, epoch, creation time (descending), repository, reference | `Indexed` | records, purges of entries |
//! | 19 | entry counts | upstream | `EntryCount` | records, purges of entries |
//! | 20 | sessions | id | `Session` | sessions |
//! | 21 | leases | lease key | `Lease` | leases |
//! | 22 | identity providers | id | `IdentityProvider` | configuration |
//! | 23 | claim rules | id | `ClaimRule` | configuration |
//! | 24 | gitlab | empty | `GitLabInstance` | configuration |
//! | 25 | children | upstream, repository, digest of a manifest | `Children` | completion of a manifest |
//! | 26 | entry uses | upstream, repository, reference | `EntryUse` | records, access counts |
//! | 28 | references | digest, upstream, repository | empty | the same as content access |
//! | 29 | objects | digest, region | `StoredObject` | the same as locations, access counts |
//! | 30 | retired objects | region, revision, digest, token | `RetiredObject` | completion, removal of entries, eviction |
//! | 31 | store usage | region | `StoreUsage` | the same as objects and retired objects |
//! | 32 | eviction order | region, group, unread or read, last use, manifest or blob, digest | empty | the same as objects |
//! | 33 | group usage | region, group | `GroupUsage` | the same as objects |
//! | 34 | admin tokens | hash of each token that is or was the admin token | empty | configuration |
//! | 35 | sweep | empty | `SweepProgress` | steps of the daily sweep |
//! | 36 | sign-outs | token or person, end of the session | empty | sign-outs; the sweep |
//! | 37 | stories | group, cause, whether the client has a token, whether it failed, time, gateway, request id | `Story` | stories |
//! | 38 | story space | group, cause, whether the client has a token, whether it failed | `StorySpace` | stories |
//! | 39 | statistics by day | day, series, group, registry, upstream or 0, repository, account, tag, rule; or day, 255, series and perhaps a group | `Counts`; or `RowCount` (`statistics.proto`) | statistics |
//! | 40 | statistics by half hour | as in table 39 | `HalfHourCounts`; or `RowCount` | statistics |
//! | 41 | missing signatures | upstream, repository, signature tag | `TagEntry` | completion |
//! | 42 | prefixes | the prefix | `PrefixClaim` | configuration |
//! | 43 | pins | group, full name, tag | `Rule` | configuration |
//! | 44 | parents | upstream, repository, digest of a manifest, reference of a tag or index that leads to it | empty | completion |
//! | 45 | verdicts | digest, group or 0, full name; for a platform also its index and the group that it is limited to, or 0 | `Verdict` | configuration, completion of a manifest |
//! | 46 | pullers | group, repository, digest, upstream, account, tag; or 0 and a group or 0 | `Counts`; or `PullerCount` | statistics |
//! | 47 | lost gateways | gateway | `LostGateway` | sessions |
//! | 48 | checks | group, digest, full name, check | `CheckRun` (`check.proto`) | checks |
//! | 49 | check queue | group, check, lane, if the run is ready also client, priority and full name, due time, key in table 48 | the priority, as one byte | checks |
//! | 50 | findings | as in table 48 | `Findings` | checks |
//! | 51 | outboxes | group, webhook | `Outbox` (`notice.proto`) | notices |
//! | 52 | digest facts | group, full name, digest; or group | `DigestRecord` (`facts.proto`); or `FactsCount` | completion, statistics, checks |
//! | 53 | check list | group, rank, time of queueing (descending), key in table 48 | empty | checks |
//! | 54 | check states | group, check | `CheckState` | checks, changes of rules |
//! | 55 | announced events | group, webhook, its creation time, hash of the event | `LastUse`: when the row expires | notices |
//! | 56 | statistics by week | as in table 39, with the first day of the week | `WeekCounts`; or `RowCount` | statistics |
//!
//! Key parts: ids are 8 bytes, big-endian. Texts end with a zero byte, which none of them can contain. A digest is one byte for
//! the algorithm (1 SHA-256, 2 SHA-512) and the raw hash. A reference is `t` and a text, or `d` and a digest. So the rows of one
//! upstream, and of one of its repositories, are adjacent.
//!
//! The modules below build and parse the keys. Each table needs a rule that removes its rows: `docs/developers/retention.md` lists them.

mod access;
mod cache_keys;
mod check_keys;
mod configuration_keys;
mod encoding;
mod keys;
mod parts;
pub(crate) mod schema;
mod statistics_keys;
mod story_keys;

pub use access::Row;
pub use cache_keys::*;
pub use check_keys::*;
pub use configuration_keys::*;
pub use encoding::{AsKey, Empty, Key, PrefixOf, Value, ValueError};
pub use keys::*;
pub use parts::Unterminated;
pub use schema::*;
pub use statistics_keys::*;
pub use story_keys::*;
