//! Clients that write configuration continuously, and record a history of the results.
//!
//! Keys are the names of tokens, values are their hashes. A read returns the whole configuration, hence every key at
//! once.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use roadstead_metadata::GrpcMeta;
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::token::{Role, TokenHash};
use roadstead_proto::metadata::command::{Command, PutToken};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::{MetaError, MetaStore as _};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::cluster::history::{Action, History, Recorder};

/// The number of keys. It is above 200, so that two kills rarely affect the same keys.
pub(crate) const KEYS: u32 = 211;
/// A key outside the history, to test whether writes are accepted.
pub(crate) const PROBE: u32 = KEYS;
/// The delay between two reads.
const BETWEEN_READS: Duration = Duration::from_millis(150);
/// The delay after a failed write, so that writers do not spin while there is no leader.
const AFTER_FAILURE: Duration = Duration::from_millis(20);

pub(crate) struct Writers {
    shared: Arc<Shared>,
    stop: CancellationToken,
    clients: JoinSet<()>,
}

struct Shared {
    recorder: Recorder<u32, u64>,
    values: AtomicU64,
    acknowledged: AtomicU64,
}

fn name(key: u32) -> String {
    format!("trial-{key:03}")
}

fn hash(value: u64) -> TokenHash {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&value.to_le_bytes());
    TokenHash(bytes)
}

fn value(hash: &TokenHash) -> u64 {
    u64::from_le_bytes(hash.0[..8].try_into().expect("eight bytes"))
}

/// A write that changes a single key.
pub(crate) fn put(key: u32, to: u64) -> Command {
    let name = name(key);
    let hash = hash(to);
    Command::PutToken(PutToken { name, hash, group: GroupId(1), role: Role::Reader, expires_at: None })
}

impl Shared {
    async fn write(&self, meta: &GrpcMeta, client: u32, key: u32) {
        let value = self.values.fetch_add(1, Ordering::Relaxed) + 1;
        let operation = self.recorder.begin(client);
        match meta.propose(put(key, value)).await {
            Ok(Outcome::Done) => {
                self.recorder.returned(operation, key, Action::Write(Some(value)));
                self.acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            // The answer guarantees that nothing was written.
            Err(MetaError::NotLeader { .. }) => tokio::time::sleep(AFTER_FAILURE).await,
            Err(MetaError::Unavailable(_)) => {
                self.recorder.outcome_unknown(operation, key, Some(value));
                tokio::time::sleep(AFTER_FAILURE).await;
            }
            other => panic!("unexpected result of a write: {other:?}"),
        }
    }

    async fn read(&self, meta: &GrpcMeta, client: u32) -> Result<(), MetaError> {
        let operation = self.recorder.begin(client);
        let values = values(&meta.configuration(Consistency::Linearizable).await?);
        for key in 0..KEYS {
            self.recorder.returned(operation, key, Action::Read(values.get(&key).copied()));
        }
        Ok(())
    }
}

/// The value of each key.
fn values(configuration: &Configuration) -> HashMap<u32, u64> {
    let key_of = |name: &str| name.strip_prefix("trial-")?.parse().ok();
    configuration.tokens.iter().filter_map(|token| Some((key_of(&token.name)?, value(&token.hash)))).collect()
}

impl Writers {
    /// Starts this many writers, each with its own connections, and two readers.
    pub(crate) fn start(writers: u32, seed: u64, meta: impl Fn() -> GrpcMeta) -> Self {
        let (recorder, values, acknowledged) = Default::default();
        let shared = Arc::new(Shared { recorder, values, acknowledged });
        let stop = CancellationToken::new();
        let mut clients = JoinSet::new();
        for client in 0..writers {
            let shared = Arc::clone(&shared);
            let meta = meta();
            let stop = stop.clone();
            let mut draw = StdRng::seed_from_u64(seed + u64::from(client));
            clients.spawn(async move {
                while !stop.is_cancelled() {
                    shared.write(&meta, client, draw.random_range(0..KEYS)).await;
                }
            });
        }
        for client in [1_000, 1_001] {
            let shared = Arc::clone(&shared);
            let meta = meta();
            let stop = stop.clone();
            clients.spawn(async move {
                while stop.run_until_cancelled(tokio::time::sleep(BETWEEN_READS)).await.is_some() {
                    // A failed read is not part of the history.
                    let _ = shared.read(&meta, client).await;
                }
            });
        }
        Self { shared, stop, clients }
    }

    /// The number of acknowledged writes.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.shared.acknowledged.load(Ordering::Relaxed)
    }

    /// Stops all clients, reads all keys once more, and returns the history.
    pub(crate) async fn history(mut self, meta: &GrpcMeta) -> History<u32, u64> {
        self.stop.cancel();
        while let Some(finish) = self.clients.join_next().await {
            finish.expect("a client panicked");
        }
        self.shared.read(meta, 2_000).await.expect("the nodes answer without faults");
        self.shared.recorder.snapshot()
    }
}
