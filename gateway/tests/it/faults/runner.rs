//! A case as data, and the code that runs it.

use std::time::Duration;

use reqwest::{Method, StatusCode};
use roadstead_base::config::Timeouts;
use roadstead_storage::testing::faulty::FaultyStore;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{self, Fault, Kind};

use crate::support::gateway::{GatewayFixture, StoreKind, blob, eventually, manifest, pause_time, read};

/// The pulled object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pull {
    /// The image's manifest by tag.
    Tag,
    /// The image's manifest by digest.
    Digest,
    /// The layer, without pulling a manifest first.
    Layer,
    /// The layer after the manifest, which states its size.
    LayerOfManifest,
}

/// The answer to the client.
pub(crate) enum ClientResult {
    /// 200 and the complete body.
    Complete,
    /// This status with this code of the distribution specification.
    Error(u16, &'static str),
    /// 200, and then the connection is cut.
    Interrupted,
    /// Like `Interrupted`, or 502 if the digest of a small body is checked before the headers are sent.
    InterruptedOrBadGateway,
}

/// Whether the object is stored and recorded afterwards.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stored {
    Yes,
    No,
}

/// The timeouts of the gateway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TimeoutKind {
    /// As in production, except for shorter delays between attempts.
    Default,
    /// Short ones, for silent upstreams.
    Short,
}

/// A fault with its expected effects.
pub(crate) struct Case {
    /// Description of the fault.
    pub(crate) fault: &'static str,
    pub(crate) upstream: registry::Config,
    pub(crate) faults: Vec<Fault>,
    pub(crate) store_kind: StoreKind,
    pub(crate) room: bool,
    /// The credentials that the gateway is configured with.
    pub(crate) credentials: Option<(&'static str, &'static str)>,
    pub(crate) timeout: TimeoutKind,
    pub(crate) pull: Pull,
    pub(crate) layer: u64,
    pub(crate) client: ClientResult,
    pub(crate) stored: Stored,
    /// The expected requests by kind; all other kinds must not occur.
    pub(crate) requests: Vec<(Kind, u64)>,
    /// The most bytes of the layer that the upstream may send, as a percentage of its size.
    pub(crate) bytes_percent: Option<u64>,
}

/// The defaults of a case: the pull of a layer without faults.
pub(crate) fn case(fault: &'static str) -> Case {
    Case {
        fault,
        upstream: registry::Config::default(),
        faults: Vec::new(),
        store_kind: StoreKind::Directory,
        room: true,
        credentials: None,
        timeout: TimeoutKind::Default,
        pull: Pull::Layer,
        layer: LAYER_BYTES,
        client: ClientResult::Complete,
        stored: Stored::Yes,
        requests: vec![(Kind::BlobGet, 1)],
        bytes_percent: None,
    }
}

const LAYER_BYTES: u64 = 9_000_000;
const SHORT_TIMEOUT: Duration = Duration::from_millis(2500);

impl Case {
    pub(crate) fn with_faults(mut self, faults: impl IntoIterator<Item = Fault>) -> Self {
        self.faults = faults.into_iter().collect();
        self
    }

    pub(crate) fn with_registry(mut self, upstream: registry::Config) -> Self {
        self.upstream = upstream;
        self
    }

    pub(crate) fn with_store(mut self, store_kind: StoreKind) -> Self {
        self.store_kind = store_kind;
        self
    }

    pub(crate) fn with_full_disk(mut self) -> Self {
        self.room = false;
        self
    }

    pub(crate) fn signed_in(mut self, user: &'static str, password: &'static str) -> Self {
        self.credentials = Some((user, password));
        self
    }

    pub(crate) fn short_timeouts(mut self) -> Self {
        self.timeout = TimeoutKind::Short;
        self
    }

    pub(crate) fn pull(mut self, pull: Pull) -> Self {
        self.pull = pull;
        self
    }

    pub(crate) fn layer(mut self, bytes: u64) -> Self {
        self.layer = bytes;
        self
    }

    pub(crate) fn expect(mut self, client: ClientResult) -> Self {
        self.client = client;
        if !matches!(self.client, ClientResult::Complete) {
            self.stored = Stored::No;
        }
        self
    }

    pub(crate) fn not_stored(mut self) -> Self {
        self.stored = Stored::No;
        self
    }

    pub(crate) fn stored(mut self) -> Self {
        self.stored = Stored::Yes;
        self
    }

    pub(crate) fn requests(mut self, requests: impl IntoIterator<Item = (Kind, u64)>) -> Self {
        self.requests = requests.into_iter().collect();
        self
    }

    pub(crate) fn sending_at_most(mut self, percent: u64) -> Self {
        self.bytes_percent = Some(percent);
        self
    }

    pub(crate) async fn play(mut self) {
        if self.timeout == TimeoutKind::Short {
            pause_time();
        }
        let image = Image::builder(1).layers(&[self.layer]).build();
        self.play_once(&image, None).await;
        if matches!(self.pull, Pull::Layer | Pull::LayerOfManifest) && self.layer == LAYER_BYTES {
            println!("again, with several connections");
            if self.timeout != TimeoutKind::Short {
                pause_time();
            }
            self.upstream.bandwidth.per_connection = Some(LAYER_BYTES / 4);
            if matches!(self.store_kind, StoreKind::Directory) && self.room {
                self.store_kind = StoreKind::BucketAndDisk(FaultyStore::in_memory());
            } else if matches!(self.store_kind, StoreKind::BucketAndDisk(_)) {
                // Its fault has been removed.
                return;
            }
            self.play_once(&image, Some(LAYER_BYTES / 32)).await;
        }
    }

    async fn play_once(&self, image: &Image, smallest_range: Option<u64>) {
        let layer = image.layers()[0].digest().to_owned();
        let mut gateway = GatewayFixture::with(vec![self.upstream.clone()], |settings| {
            settings[0].credentials =
                self.credentials.map(|(user, password)| GatewayFixture::credentials(user, password));
        })
        .await;
        gateway.upstream().push("a/b", "x", image);
        gateway.limits.smallest_range = smallest_range;
        gateway = self.shape(gateway).await;
        if self.pull == Pull::LayerOfManifest {
            assert_eq!(gateway.get(&manifest("a/b", "x")).await.digest(), image.digest());
            gateway.settle(image.digest()).await;
        }
        gateway.upstream().reset_counters();
        gateway.upstream().set_faults(self.faults.clone());

        let (path, digest) = match self.pull {
            Pull::Tag => (manifest("a/b", "x"), image.digest().to_owned()),
            Pull::Digest => (manifest("a/b", image.digest()), image.digest().to_owned()),
            Pull::Layer | Pull::LayerOfManifest => (blob("a/b", &layer), layer.clone()),
        };
        self.check_client(&gateway, &path, &digest).await;

        wait_until_idle(&gateway).await;
        if smallest_range.is_none() {
            self.check_upstream(&gateway, &layer);
        }
        assert_eq!(gateway.is_recorded(&digest).await, self.stored == Stored::Yes, "{}: stored", self.fault);

        // The fault has ended. If the object was stored, it is served without the upstream; otherwise the same gateway
        // downloads it again.
        gateway.upstream().set_faults([]);
        gateway.upstream().set_auth(registry::Auth::None);
        gateway.clock.advance(Duration::from_secs(3600));
        if self.stored == Stored::Yes {
            gateway.upstream().stop().await;
        }
        let again = gateway.get(&path).await;
        assert_eq!((again.status, again.digest()), (StatusCode::OK, digest.clone()), "{}: the next pull", self.fault);
        wait_until_idle(&gateway).await;
        if smallest_range.is_some() && self.faults.is_empty() {
            assert!(gateway.upstream().counters().ranged() > 1, "{}: the download was not split", self.fault);
        }

        // After a drain no temporary file is left, and a new start serves the stored content.
        gateway.stop().await;
        let temporary: Vec<String> = gateway.files().into_iter().filter(|file| file.contains('#')).collect();
        assert!(temporary.is_empty(), "{}: temporary files are left: {temporary:?}", self.fault);
        gateway.start_again_without_faults().await;
        let again = gateway.get(&path).await;
        assert_eq!((again.status, again.digest()), (StatusCode::OK, digest), "{}: after a restart", self.fault);
        gateway.stop().await;
    }

    async fn shape(&self, gateway: GatewayFixture) -> GatewayFixture {
        let timeouts = Timeouts {
            resume_pause: Duration::from_millis(1),
            resume_pause_max: Duration::from_millis(2),
            ..Timeouts::default()
        };
        let gateway = match self.timeout {
            TimeoutKind::Default => gateway.with_timeouts(timeouts, Duration::from_secs(20)).await,
            TimeoutKind::Short => {
                let little = Timeouts {
                    answer: SHORT_TIMEOUT,
                    preparation: SHORT_TIMEOUT,
                    headers: SHORT_TIMEOUT / 2,
                    standstill: SHORT_TIMEOUT,
                    ..timeouts
                };
                gateway.with_timeouts(little, SHORT_TIMEOUT).await
            }
        };
        let gateway = gateway.with_store(self.store_kind.clone()).await;
        if self.room { gateway } else { gateway.with_full_disk().await }
    }

    async fn check_client(&self, gateway: &GatewayFixture, path: &str, digest: &str) {
        let response = gateway.send(Method::GET, &gateway.url(path), &[]).await.unwrap();
        let status = response.status();

        match self.client {
            ClientResult::Complete => {
                assert_eq!(status, StatusCode::OK, "{}", self.fault);
                let body = read(response).await.unwrap_or_else(|error| panic!("{}: {error}", self.fault));
                assert_eq!(digest_of(&body), *digest, "{}", self.fault);
            }
            ClientResult::InterruptedOrBadGateway if status == StatusCode::BAD_GATEWAY => {}
            ClientResult::Interrupted | ClientResult::InterruptedOrBadGateway => {
                assert_eq!(status, StatusCode::OK, "{}", self.fault);
                let body = read(response).await;
                assert!(body.is_err(), "{}: {} bytes ended cleanly", self.fault, body.map_or(0, |body| body.len()));
            }
            ClientResult::Error(expected, code) => {
                let body = response.bytes().await.unwrap();
                assert_eq!(status.as_u16(), expected, "{}: {body:?}", self.fault);
                let error: serde_json::Value = serde_json::from_slice(&body).expect("an error of the distribution API");
                assert_eq!(error["errors"][0]["code"], code, "{}", self.fault);
                let text = String::from_utf8_lossy(&body);
                assert!(
                    !text.contains("127.0.0.1"),
                    "{}: the error contains the address of the upstream: {text}",
                    self.fault
                );
            }
        }
    }

    fn check_upstream(&self, gateway: &GatewayFixture, layer: &str) {
        let counters = gateway.upstream().counters();
        let requests: Vec<(Kind, u64)> =
            KINDS.iter().map(|kind| (*kind, counters.of(*kind))).filter(|requests| requests.1 > 0).collect();
        let mut expected = self.requests.clone();
        expected.sort_unstable();
        let mut sorted = requests.clone();
        sorted.sort_unstable();
        assert_eq!(sorted, expected, "{}: upstream requests", self.fault);
        assert_eq!(counters.cdn_authorizations(), 0, "{}: credentials were sent to another host", self.fault);
        if let Some(percent) = self.bytes_percent {
            let sent = counters.bytes_of(layer);
            assert!(sent * 100 <= self.layer * percent, "{}: {sent} bytes were sent", self.fault);
        }
    }
}

/// Waits until no download runs and all results are recorded.
async fn wait_until_idle(gateway: &GatewayFixture) {
    eventually("all downloads have ended", async || {
        let metrics = gateway.metrics().await;
        ["roadstead_downloads_running", "roadstead_unrecorded"].iter().all(|gauge| {
            let value = metrics.lines().find(|line| line.starts_with(gauge));
            value.is_none_or(|line| line.ends_with(" 0"))
        })
    })
    .await;
}

const KINDS: [Kind; 11] = [
    Kind::Ping,
    Kind::Token,
    Kind::ManifestGet,
    Kind::ManifestHead,
    Kind::BlobGet,
    Kind::BlobHead,
    Kind::Tags,
    Kind::Referrers,
    Kind::CdnGet,
    Kind::CdnHead,
    Kind::Other,
];
