//! One download for several gateways: the others follow the one that leads it, and take over if it fails.

use std::time::Duration;

use futures::future::join_all;
use reqwest::Method;
use roadstead_proto::limits;
use roadstead_synthetic::content::digest_of;
use roadstead_synthetic::image::{Blob, Image};
use roadstead_synthetic::registry::{Effect, Fault, Kind};

use crate::support::gateway::{GatewayFixture, OtherGateway, blob, eventually, manifest, pause_time, read};
use crate::support::lease_connection::LeaseConnection;

const SIZE: u64 = 3_000_000;

fn hang(after: u64) -> Fault {
    Fault::new(Effect::Hang { after }).on(Kind::BlobGet)
}

/// An upstream with one layer, whose first download hangs after a million bytes.
async fn start_stalled_download() -> (GatewayFixture, Image) {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(1).layers(&[SIZE]).build();
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([hang(1_000_000).times(1)]);
    (gateway, image)
}

fn layer(image: &Image) -> &Blob {
    &image.layers()[0]
}

/// Starts a pull through another gateway and returns after the headers.
async fn begin_at(gateway: &GatewayFixture, peer: &OtherGateway, path: &str) -> reqwest::Response {
    gateway.send(Method::GET, &peer.url(path), &[]).await.unwrap()
}

/// Reads this many bytes of a body.
async fn read_some(response: &mut reqwest::Response, bytes: usize) -> Vec<u8> {
    let mut received = Vec::new();
    while received.len() < bytes {
        received.extend_from_slice(&response.chunk().await.unwrap().expect("more of it"));
    }
    received
}

async fn read_rest(mut response: reqwest::Response, mut received: Vec<u8>) -> Vec<u8> {
    while let Some(piece) = response.chunk().await.unwrap() {
        received.extend_from_slice(&piece);
    }
    received
}

#[tokio::test]
async fn three_gateways_share_one_download() {
    let (gateway, image) = start_stalled_download().await;
    let second = gateway.peer_named("second").await;
    let third = gateway.peer_named("third").await;
    let path = blob("a", layer(&image).digest());

    let mut bodies = Vec::new();
    for _ in 0..8 {
        bodies.push(gateway.begin(&path).await);
        bodies.push(begin_at(&gateway, &second, &path).await);
        bodies.push(begin_at(&gateway, &third, &path).await);
    }
    // All gateways stream bytes before the download has ended.
    let mut first = begin_at(&gateway, &third, &path).await;
    let begun = read_some(&mut first, 500_000).await;

    gateway.upstream().release();
    for body in bodies {
        assert_eq!(digest_of(&read(body).await.unwrap()), layer(&image).digest());
    }
    assert_eq!(digest_of(&read_rest(first, begun).await), layer(&image).digest());

    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(layer(&image).digest()), counters.bytes_of(layer(&image).digest())), (1, SIZE));
}

#[tokio::test]
async fn a_follower_serves_ranges_from_its_own_spool() {
    let (gateway, image) = start_stalled_download().await;
    let second = gateway.second_gateway().await;
    let path = blob("a", layer(&image).digest());
    let leading = gateway.begin(&path).await;
    let mut parts = Vec::new();
    for from in [0, 999_000, 1_500_000, 2_999_990] {
        let range = [("range", format!("bytes={from}-{}", from + 9))];
        let range: Vec<_> = range.iter().map(|(name, value)| (*name, value.as_str())).collect();
        parts.push((from, gateway.send(Method::GET, &second.url(&path), &range).await.unwrap()));
    }
    gateway.upstream().release();
    for (from, part) in parts {
        assert_eq!(part.status(), 206);
        assert_eq!(read(part).await.unwrap(), layer(&image).content().read(from, 10), "from {from}");
    }
    assert_eq!(digest_of(&read(leading).await.unwrap()), layer(&image).digest());
    assert_eq!(gateway.upstream().counters().blob_gets(layer(&image).digest()), 1);
}

#[tokio::test]
async fn a_follower_resumes_the_download_at_its_offset() {
    let (gateway, image) = start_stalled_download().await;
    let second = gateway.second_gateway().await;
    let digest = layer(&image).digest();
    let path = blob("a", digest);
    let leading = begin_at(&gateway, &second, &path).await;
    let mut following = gateway.begin(&path).await;
    let begun = read_some(&mut following, 900_000).await;
    second.kill_and_end_session(&gateway).await;
    drop(leading);
    assert_eq!(digest_of(&read_rest(following, begun).await), digest);
    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(digest), counters.ranged()), (2, 1), "asked for the rest, and only for that");
    assert!(counters.bytes_of(digest) <= SIZE + 200_000, "{}", counters.bytes_of(digest));
    // The rest that it downloaded is stored for all gateways.
    gateway.settle(digest).await;
    assert_eq!(gateway.get(&path).await.digest(), digest);
    assert_eq!(gateway.upstream().counters().blob_gets(digest), 2);
}

#[tokio::test]
async fn of_two_followers_one_takes_over_and_the_other_follows_it() {
    let (gateway, image) = start_stalled_download().await;
    let second = gateway.peer_named("second").await;
    let third = gateway.peer_named("third").await;
    let digest = layer(&image).digest();
    let path = blob("a", digest);
    let leading = begin_at(&gateway, &second, &path).await;
    let mut one = gateway.begin(&path).await;
    let mut other = begin_at(&gateway, &third, &path).await;
    let of_one = read_some(&mut one, 900_000).await;
    let of_other = read_some(&mut other, 900_000).await;
    second.kill_and_end_session(&gateway).await;
    drop(leading);
    assert_eq!(digest_of(&read_rest(one, of_one).await), digest);
    assert_eq!(digest_of(&read_rest(other, of_other).await), digest);
    let counters = gateway.upstream().counters();
    assert_eq!(counters.blob_gets(digest), 2);
    assert!(counters.bytes_of(digest) <= SIZE + 200_000, "{}", counters.bytes_of(digest));
}

#[tokio::test]
async fn a_leader_with_a_new_session_resumes_the_download_at_its_offset() {
    // In memory, and in a file of the store.
    for size in [SIZE, 6_000_000] {
        let gateway = GatewayFixture::start().await;
        let image = Image::builder(size).layers(&[size]).build();
        let digest = layer(&image).digest();
        gateway.upstream().push("a", "x", &image);
        gateway.upstream().set_faults([hang(1_000_000).times(1)]);
        let line = LeaseConnection::of(&gateway);
        let second = gateway.peer_over(&line, "second").await;

        let mut leading = begin_at(&gateway, &second, &blob("a", digest)).await;
        let begun = read_some(&mut leading, 900_000).await;
        gateway.meta.lose("second").await.unwrap();

        // The first download hangs until the end of the test.
        assert_eq!(digest_of(&read_rest(leading, begun).await), digest, "{size}");
        gateway.settle(digest).await;

        let counters = gateway.upstream().counters();
        assert_eq!(
            (counters.blob_gets(digest), counters.ranged()),
            (2, 1),
            "{size}: asked for the rest, and only for that"
        );
        assert!(counters.bytes_of(digest) <= size + 200_000, "{size}: {}", counters.bytes_of(digest));
        assert!(second.counted("roadstead_downloads_total", "outcome=\"lease_lost\"").await, "{size}");
        let granted = line.granted();
        assert_eq!(
            (granted.len(), line.completed()),
            (2, granted[1..].to_vec()),
            "{size}: the old token completes nothing"
        );
    }
}

#[tokio::test]
async fn a_leader_that_lost_its_session_follows_the_new_leader() {
    let gateway = GatewayFixture::start().await;
    let image = Image::builder(6).layers(&[SIZE]).build();
    let digest = layer(&image).digest();
    let path = blob("a", digest);
    gateway.upstream().push("a", "x", &image);
    gateway.upstream().set_faults([hang(100_000).times(1)]);
    let line = LeaseConnection::of(&gateway);
    let second = gateway.peer_over(&line, "second").await;
    let third = gateway.peer_named("third").await;

    let mut leading = begin_at(&gateway, &second, &path).await;
    let begun = read_some(&mut leading, 50_000).await;

    // It has not learnt that its session ended when the third gateway is granted the lease.
    line.is_silent(true);
    gateway.meta.lose("second").await.unwrap();
    gateway.upstream().set_faults([hang(2_000_000).times(1)]);
    let mut new = begin_at(&gateway, &third, &path).await;
    let of_new = read_some(&mut new, 1_900_000).await;

    line.is_silent(false);
    let mut of_old = begun;
    // More than its own upstream request has delivered.
    of_old.extend(read_some(&mut leading, 1_500_000).await);

    gateway.upstream().release();
    assert_eq!(digest_of(&read_rest(leading, of_old).await), digest);
    assert_eq!(digest_of(&read_rest(new, of_new).await), digest);

    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(digest), counters.ranged()), (2, 0), "one lost the lease, one was granted it");
    assert!(counters.bytes_of(digest) <= SIZE + 200_000, "{}", counters.bytes_of(digest));
    gateway.settle(digest).await;
    assert!(second.counted("roadstead_downloads_total", "outcome=\"lease_lost\"").await);
    assert_eq!((line.granted().len(), line.completed()), (1, vec![]), "the old token completes nothing");
}

#[tokio::test]
async fn one_gateway_resumes_when_the_leader_lost_its_session() {
    let (gateway, image) = start_stalled_download().await;
    let second = gateway.peer_named("second").await;
    let third = gateway.peer_named("third").await;
    let digest = layer(&image).digest();
    let path = blob("a", digest);

    let mut leading = begin_at(&gateway, &second, &path).await;
    let of_leading = read_some(&mut leading, 900_000).await;
    let mut following = Vec::new();
    for mut body in [gateway.begin(&path).await, begin_at(&gateway, &third, &path).await] {
        let begun = read_some(&mut body, 900_000).await;
        following.push((body, begun));
    }

    gateway.meta.lose("second").await.unwrap();
    assert_eq!(digest_of(&read_rest(leading, of_leading).await), digest);
    for (body, begun) in following {
        assert_eq!(digest_of(&read_rest(body, begun).await), digest);
    }

    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(digest), counters.ranged()), (2, 1), "asked for the rest, and only for that");
    assert!(counters.bytes_of(digest) <= SIZE + 200_000, "{}", counters.bytes_of(digest));
    assert!(second.counted("roadstead_downloads_total", "outcome=\"lease_lost\"").await);
    gateway.settle(digest).await;
}

#[tokio::test]
async fn followed_downloads_do_not_use_download_slots() {
    let gateway = GatewayFixture::start().await;
    let slots = limits::DOWNLOADS_OF_A_SOURCE_MAX;
    let second = gateway.second_gateway().await;
    let sizes: Vec<u64> = (1_000..).take(slots + 1).collect();
    let image = Image::builder(7).layers(&sizes).build();
    gateway.upstream().push("a", "x", &image);
    let (own, others) = image.layers().split_last().unwrap();
    let paths: Vec<_> = others.iter().map(|layer| blob("a", layer.digest())).collect();

    // Both gateways have reached their limit: one with downloads, the other with downloads that it follows.
    gateway.upstream().set_faults([hang(500)]);
    let mut bodies = join_all(paths.iter().map(|path| begin_at(&gateway, &second, path))).await;
    bodies.extend(join_all(paths.iter().map(|path| gateway.begin(path))).await);

    gateway.upstream().set_faults([]);
    assert_eq!(gateway.get(&blob("a", own.digest())).await.digest(), own.digest());

    gateway.upstream().release();
    for (layer, body) in others.iter().chain(others).zip(bodies) {
        assert_eq!(digest_of(&read(body).await.unwrap()), layer.digest());
    }
    assert_eq!(gateway.upstream().counters().of(Kind::BlobGet), sizes.len() as u64);
}

#[tokio::test]
async fn a_draining_leader_hands_over_without_interrupting_its_clients() {
    let (gateway, image) = start_stalled_download().await;
    let mut second = gateway.second_gateway().await;
    let digest = layer(&image).digest();
    let path = blob("a", digest);
    let mut leading = begin_at(&gateway, &second, &path).await;
    let of_leading = read_some(&mut leading, 900_000).await;
    let mut following = gateway.begin(&path).await;
    let of_following = read_some(&mut following, 900_000).await;
    // The first download still hangs, so the rest can only come from the second gateway.
    second.begin_stop();
    assert_eq!(digest_of(&read_rest(following, of_following).await), digest);
    assert_eq!(digest_of(&read_rest(leading, of_leading).await), digest);
    second.ended().await;
    let counters = gateway.upstream().counters();
    assert_eq!((counters.blob_gets(digest), counters.ranged()), (2, 1));
    gateway.settle(digest).await;
    assert_eq!(gateway.get(&path).await.digest(), digest);
}

#[tokio::test]
async fn a_failed_download_fails_for_all_followers() {
    let gateway = GatewayFixture::start().await;
    let second = gateway.second_gateway().await;
    let image = Image::builder(3).layers(&[SIZE]).build();
    gateway.upstream().push("a", "x", &image);
    let digest = layer(&image).digest();
    gateway.upstream().set_faults([
        Fault::new(Effect::Hold).on(Kind::BlobGet).times(1),
        Fault::bare_status(503, "busy").on(Kind::BlobGet),
    ]);

    let path = blob("a", digest);
    let url = second.url(&path);
    let fails = async {
        gateway.upstream().wait_for(|counters| counters.of(Kind::BlobGet) == 1).await;
        eventually("one gateway follows the other", async || {
            let began = "began\"} 1";
            gateway.counted("roadstead_downloads_followed_total", began).await
                || second.counted("roadstead_downloads_followed_total", began).await
        })
        .await;
        gateway.upstream().release();
    };
    let (one, other, ()) = tokio::join!(gateway.get(&path), gateway.get_url(&url), fails);

    assert_eq!((one.status.as_u16(), other.status.as_u16()), (502, 502), "{one:?} {other:?}");
    assert_eq!(gateway.upstream().counters().blob_gets(digest), 3, "one download, with two repeats");
}

#[tokio::test]
async fn content_access_is_verified_before_following_for_another_repository() {
    let (gateway, image) = start_stalled_download().await;
    let second = gateway.second_gateway().await;
    let digest = layer(&image).digest();
    gateway.upstream().push("b", "x", &image);
    let leading = gateway.begin(&blob("a", digest)).await;

    // Requested first, because the second gateway could otherwise serve it from a download that it already follows.
    let refused = gateway.get_url(&second.url(&blob("c", digest))).await;
    assert_eq!(refused.status, 404, "{refused:?}");

    let proven = begin_at(&gateway, &second, &blob("b", digest)).await;
    gateway.upstream().release();
    assert_eq!(digest_of(&read(proven).await.unwrap()), digest);
    assert_eq!(digest_of(&read(leading).await.unwrap()), digest);

    let counters = gateway.upstream().counters();
    assert_eq!(counters.bytes_of(digest), layer(&image).size(), "the bytes came once");
    // The content access of both repositories is recorded: both are served without the upstream.
    for repository in ["a", "b"] {
        let path = blob(repository, digest);
        eventually("the content access is recorded", async || {
            gateway.get(&path).await.header("cache-status").contains("hit")
        })
        .await;
    }
}

#[tokio::test]
async fn corrupt_bodies_are_interrupted_at_all_gateways() {
    let gateway = GatewayFixture::start().await;
    let second = gateway.second_gateway().await;
    let image = Image::builder(4).layers(&[SIZE]).build();
    gateway.upstream().push("a", "x", &image);
    let digest = layer(&image).digest();
    gateway.upstream().set_faults([
        Fault::latency(Duration::from_millis(300)).on(Kind::BlobGet),
        Fault::new(Effect::Corrupt { at: 1_500_000 }).on(Kind::BlobGet),
    ]);
    let path = blob("a", digest);
    let (one, other) = tokio::join!(gateway.begin(&path), begin_at(&gateway, &second, &path));
    assert!(read(one).await.is_err());
    assert!(read(other).await.is_err());
}

#[tokio::test]
async fn an_unreachable_leader_is_bypassed_after_a_delay() {
    pause_time();
    let (gateway, image) = start_stalled_download().await;
    let cut_off = gateway.unreachable_gateway("second").await;
    let digest = layer(&image).digest();
    let path = blob("a", digest);
    let leading = begin_at(&gateway, &cut_off, &path).await;
    // The second download does not hang. It starts only after the gateway has waited for the first leader.
    assert_eq!(gateway.get(&path).await.digest(), digest);
    assert_eq!(gateway.upstream().counters().blob_gets(digest), 2);
    assert!(!gateway.is_recorded(digest).await, "only the leading gateway records the blob");
    gateway.upstream().release();
    assert_eq!(digest_of(&read(leading).await.unwrap()), digest);
    gateway.settle(digest).await;
}

#[tokio::test]
async fn a_tag_is_fetched_and_revalidated_once_for_all_gateways() {
    let gateway = GatewayFixture::start().await;
    let second = gateway.peer_named("second").await;
    let third = gateway.peer_named("third").await;
    let image = Image::builder(5).build();
    gateway.upstream().push("a", "x", &image);
    // Long enough that all requests arrive before the first answer.
    gateway.upstream().set_faults([Fault::latency(Duration::from_millis(500)).on_manifests()]);
    let path = manifest("a", "x");
    let urls = [gateway.url(&path), second.url(&path), third.url(&path)];
    let pull = async || {
        let pulls = urls.iter().map(|url| gateway.get_url(url));
        for answer in futures::future::join_all(pulls).await {
            assert_eq!(answer.digest(), image.digest());
        }
    };

    pull().await;
    gateway.tag_recorded("a", "x").await;
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (1, 0));

    gateway.clock.advance(Duration::from_secs(25 * 3600));
    pull().await;
    // The second GET tells the upstream, once a day, that the tag is in use.
    gateway.upstream().wait_for(|counters| counters.of(Kind::ManifestGet) > 1).await;
    let counters = gateway.upstream().counters();
    assert_eq!((counters.of(Kind::ManifestGet), counters.of(Kind::ManifestHead)), (2, 1));
}
