//! The puller against the synthetic upstream: its requests and its failures.

use std::time::Duration;

use roadstead_loadtest::driver::scenario::Load;
use roadstead_loadtest::driver::units::Span;
use roadstead_loadtest::driver::{Job, Work};
use roadstead_loadtest::puller::{Access, ClientKind, Options, PullError, Session, SharedTally, Tally};
use roadstead_synthetic::image::{Form, Image};
use roadstead_synthetic::index::Index;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Effect, Fault, Kind, TokenAuth};
use tokio_util::sync::CancellationToken;

use crate::registry_fixture::{REPOSITORY, RegistryFixture};

struct Puller(Options);

impl Puller {
    fn new() -> Self {
        Self::with(ClientKind::Containerd, None)
    }

    fn with(client: ClientKind, login: Option<(&str, &str)>) -> Self {
        let access = Access::new(None, login, "linux/arm64".parse().unwrap()).unwrap().into();
        Self(Options {
            access,
            tally: SharedTally::default(),
            client,
            verify: true,
            bandwidth: None,
            latency: Duration::ZERO,
        })
    }

    async fn pull(&self, registry: &RegistryFixture, tag: &str) -> Result<(), PullError> {
        let name = format!("{}/{REPOSITORY}:{tag}", registry.upstream.url()).parse().unwrap();
        Session::new(self.0.clone(), 0).pull(&[name]).await.map(drop)
    }
}

#[tokio::test]
async fn a_job_counts_the_pulls_that_get_a_replaced_image() {
    let registry = RegistryFixture::start().await;
    let options = Puller::new().0;
    let name = format!("{}/{REPOSITORY}:1", registry.upstream.url()).parse().unwrap();
    let digest = Session::new(options.clone(), 0).pull(&[name]).await.unwrap().unwrap();

    for (replaced_at, outdated) in [(Duration::ZERO, 3), (Duration::from_hours(1), 0)] {
        let load = Load { pulls: Some(3), ..Load::default() };
        let job = Job {
            prefixes: vec![format!("{}/", registry.upstream.url())],
            work: vec![Work { load, images: vec![REPOSITORY.to_owned()] }],
            replaced: [(digest.clone(), Span(replaced_at))].into(),
            tags: vec![(Span::default(), ":1".to_owned())],
            drivers: 1,
            ..Job::default()
        };
        let mut running = job.start(&options.access, &CancellationToken::new()).unwrap();

        let mut total = Tally::default();
        loop {
            let sample = running.sample().await;
            total.add(&sample.tallies[0]);
            if sample.is_last {
                break;
            }
        }
        assert_eq!((total.latencies.count(), total.outdated), (3, outdated));
    }
}

#[tokio::test]
async fn every_object_of_an_image_is_requested_once() {
    let registry = RegistryFixture::start().await;
    let puller = Puller::new();
    puller.pull(&registry, "1").await.unwrap();
    let counters = registry.upstream.counters();
    assert_eq!((counters.of(Kind::ManifestHead), counters.of(Kind::ManifestGet)), (1, 1));
    assert_eq!(counters.of_key(Kind::ManifestGet, &format!("{REPOSITORY}@{}", registry.image.digest())), 1);
    assert!(registry.image.blobs().all(|blob| counters.blob_gets(blob.digest()) == 1));
    assert_eq!(puller.0.tally.lock().bytes, counters.bytes());
}

#[tokio::test]
async fn one_platform_of_an_index_is_pulled() {
    let registry = RegistryFixture::start().await;
    let puller = Puller::new();
    let index = Index::of_platforms(3, &[("linux", "amd64"), ("linux", "arm64")], &[10]);
    registry.upstream.push(REPOSITORY, "multi", &index);
    puller.pull(&registry, "multi").await.unwrap();
    let gets = |image: &Image| registry.upstream.counters().blob_gets(image.id());
    assert_eq!((gets(&index.images()[0]), gets(&index.images()[1])), (0, 1));
}

#[tokio::test]
async fn an_index_without_the_platform_is_a_failure() {
    let registry = RegistryFixture::start().await;
    let puller = Puller::new();
    registry.upstream.push(REPOSITORY, "other", &Index::of_platforms(3, &[("plan9", "mips")], &[10]));
    assert!(matches!(puller.pull(&registry, "other").await, Err(PullError::Manifest(_))));
}

#[tokio::test]
async fn interrupted_downloads_are_resumed_by_range() {
    let registry = RegistryFixture::start().await;
    let puller = Puller::new();
    let fault = || Fault::new(Effect::Reset { after: 40_000 }).on(Kind::BlobGet).of(registry.layer().digest()).times(1);
    registry.upstream.set_faults([fault()]);
    puller.pull(&registry, "1").await.unwrap();
    assert_eq!(registry.upstream.counters().ranged(), 1);
    assert_eq!(puller.0.tally.lock().retries, 1);
    // An upstream that ignores the range sends the earlier bytes again.
    registry.upstream.set_faults([fault(), Fault::new(Effect::IgnoreRange).on(Kind::BlobGet)]);
    puller.pull(&registry, "1").await.unwrap();
    assert_eq!(puller.0.tally.lock().retries, 2);
}

#[tokio::test]
async fn a_download_is_given_up_after_five_attempts() {
    let registry = RegistryFixture::start().await;
    let puller = Puller::new();
    registry.upstream.set_faults([Fault::new(Effect::Disconnect).on(Kind::BlobGet)]);
    assert!(matches!(puller.pull(&registry, "1").await, Err(PullError::NoAnswer { .. })));
    assert!(puller.0.tally.lock().retries >= 4);
}

#[tokio::test]
async fn wrong_bytes_are_a_failure_unless_verification_is_off() {
    let registry = RegistryFixture::start().await;
    registry.upstream.set_faults([Fault::new(Effect::Corrupt { at: 3 }).of(registry.layer().digest())]);
    let checked = Puller::new().pull(&registry, "1").await;
    assert!(matches!(&checked, Err(PullError::WrongDigest { expected, .. }) if expected == registry.layer().digest()));
    Puller(Options { verify: false, ..Puller::new().0 }).pull(&registry, "1").await.unwrap();
}

#[tokio::test]
async fn a_challenge_is_answered_with_the_password_or_with_a_token() {
    let credentials = Credentials::new("ci", "secret");
    let token = TokenAuth { anonymous: false, credentials: Some(credentials.clone()), ..TokenAuth::default() };
    for auth in [Auth::Basic(credentials), Auth::Token(token)] {
        let registry = RegistryFixture::with(Config { auth, ..Config::default() }).await;
        for client in [ClientKind::Docker, ClientKind::Containerd] {
            let refused = Puller::with(client, Some(("ci", "wrong"))).pull(&registry, "1").await;
            assert!(matches!(refused, Err(PullError::Refused { status, .. }) if status == 401), "{refused:?}");
            Puller::with(client, Some(("ci", "secret"))).pull(&registry, "1").await.unwrap();
        }
    }
}

#[tokio::test]
async fn images_with_docker_media_types_are_pulled() {
    let registry = RegistryFixture::start().await;
    let puller = Puller::new();
    registry.upstream.push(REPOSITORY, "docker", &Image::builder(9).form(Form::Docker).build());
    registry.upstream.set_faults([Fault::new(Effect::StrictAccept)]);
    puller.pull(&registry, "docker").await.unwrap();
}
