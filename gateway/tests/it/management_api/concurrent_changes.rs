//! Concurrent changes of the same upstream.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use http::Method;
use roadstead_base::telemetry::Telemetry;
use roadstead_proto::epoch::Revision;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{Consistency, Query, QueryResponse};
use roadstead_proto::metadata::{MetaError, MetaStore, Watch};
use roadstead_state::memory::InMemoryMeta;

use super::{ManagementWorld, v4};
use crate::support::world::OtherGateway;

/// Metadata in which another change wins this many times.
struct Crowded {
    inner: Arc<InMemoryMeta>,
    others: AtomicUsize,
}

#[async_trait]
impl MetaStore for Crowded {
    async fn read(&self, query: Query, consistency: Consistency) -> Result<QueryResponse, MetaError> {
        self.inner.read(query, consistency).await
    }

    async fn propose(&self, command: Command) -> Result<Outcome, MetaError> {
        let inner = match &command {
            Command::Within { command, .. } => command.as_ref(),
            command => command,
        };
        if let Command::UpdateUpstream { id, settings, if_updated_at: Some(_) } = inner {
            let comes_first = |left: usize| left.checked_sub(1);
            if self.others.fetch_update(Ordering::SeqCst, Ordering::SeqCst, comes_first).is_ok() {
                let id = *id;
                let settings = settings.clone();
                self.inner.propose(Command::UpdateUpstream { id, settings, if_updated_at: None }).await?;
            }
        }
        self.inner.propose(command).await
    }

    async fn watch(&self, after: Revision) -> Result<Watch, MetaError> {
        self.inner.watch(after).await
    }
}

#[tokio::test]
async fn a_change_is_retried_after_conflicts() {
    let office = ManagementWorld::open().await;
    let (config, mut components) = office.world.parts("crowded", Telemetry::new().unwrap());
    let crowded = Arc::new(Crowded { inner: Arc::clone(&office.world.meta), others: AtomicUsize::new(30) });
    components.meta = Arc::clone(&crowded) as Arc<_>;
    let gateway = OtherGateway::start("crowded", config, components).await;
    let url = format!("{}{}", gateway.base(), v4("upstreams/1"));
    let headers = [("private-token", "rst_maintainer"), ("content-type", "application/json")];
    let body = r#"{"description":"mine"}"#.to_owned();
    let changed = office.world.send_body(Method::PATCH, &url, &headers, body).await.unwrap();
    assert_eq!((changed.status().as_u16(), crowded.others.load(Ordering::SeqCst)), (200, 0));
}
