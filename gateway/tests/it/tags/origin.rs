//! With the default settings, a pull gets the origin's answer, and the stored image if the origin has none.

use std::time::Duration;

use roadstead_synthetic::image::Image;
use roadstead_synthetic::registry::{Auth, Config, Credentials, Fault, Kind};

use crate::support::api::ApiFixture;
use crate::support::gateway::{GatewayFixture, eventually, follow_origin, manifest};

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_hours(1);

fn image(seed: u64) -> Image {
    Image::builder(seed).layers(&[10]).build()
}

async fn pulled(gateway: &GatewayFixture, image: &Image) {
    gateway.upstream().push("a", "x", image);
    gateway.clock.advance(2 * SECOND);
    assert_eq!(gateway.get(&manifest("a", "x")).await.digest(), image.digest());
    gateway.tag_recorded("a", "x").await;
}

async fn status_after(gateway: &GatewayFixture, pause: Duration) -> u16 {
    gateway.clock.advance(pause);
    gateway.get(&manifest("a", "x")).await.status.as_u16()
}

fn outage() -> Fault {
    Fault::status(503, "UNAVAILABLE")
}

fn rejection() -> [Fault; 2] {
    [Fault::status(401, "UNAUTHORIZED"), Fault::header("www-authenticate", "Basic realm=\"registry\"")]
}

#[tokio::test]
async fn a_tag_follows_pushes_and_deletions() {
    let gateway = GatewayFixture::with_defaults(Config::default()).await;
    assert_eq!(status_after(&gateway, SECOND).await, 404);
    pulled(&gateway, &image(1)).await;
    pulled(&gateway, &image(2)).await;

    gateway.upstream().remove("a", "x");
    assert_eq!(status_after(&gateway, 2 * SECOND).await, 404);

    pulled(&gateway, &image(3)).await;
}

#[tokio::test]
async fn a_deletion_is_confirmed_by_one_get_and_then_by_head_requests() {
    for status in [404, 410] {
        let gateway = GatewayFixture::with_defaults(Config::default()).await;
        pulled(&gateway, &image(1)).await;
        gateway.upstream().set_faults([Fault::status(status, "MANIFEST_UNKNOWN").on_manifests()]);
        assert_eq!(status_after(&gateway, 2 * SECOND).await, 404, "{status}");
        gateway.tag_recorded("a", "x").await;

        for _ in 0..10 {
            assert_eq!(status_after(&gateway, 2 * SECOND).await, 404, "{status}");
        }
        assert_eq!(gateway.upstream().counters().of(Kind::ManifestGet), 2, "the first pull, and the confirmation");
    }
}

#[tokio::test]
async fn a_minute_of_404_or_401_does_not_cost_the_image_in_the_outage_that_follows() {
    let not_found = vec![Fault::status(404, "MANIFEST_UNKNOWN").on_manifests()];
    for (faults, status) in [(not_found, 404), (rejection().to_vec(), 200)] {
        let mut gateway = GatewayFixture::with_defaults(Config::default()).await;
        pulled(&gateway, &image(1)).await;
        gateway.upstream().set_faults(faults);
        for _ in 0..6 {
            assert_eq!(status_after(&gateway, 10 * SECOND).await, status);
        }

        gateway.upstream().set_faults([outage()]);
        for pause in [10 * SECOND, HOUR, 72 * HOUR] {
            assert_eq!(status_after(&gateway, pause).await, 200, "{pause:?} after {status}");
            gateway.restart().await;
        }
    }
}

#[tokio::test]
async fn the_page_of_a_firewall_is_not_taken_for_a_repeated_404() {
    let gateway = GatewayFixture::with_defaults(Config::default()).await;
    pulled(&gateway, &image(1)).await;
    gateway.upstream().set_faults([Fault::status(404, "MANIFEST_UNKNOWN").on_manifests()]);
    assert_eq!(status_after(&gateway, 2 * SECOND).await, 404);
    gateway.all_recorded().await;

    gateway.upstream().set_faults([Fault::bare_status(404, "<html>not now")]);

    assert_eq!(status_after(&gateway, 2 * SECOND).await, 200);
}

#[tokio::test]
async fn a_tag_that_is_still_missing_after_a_day_does_not_return_in_an_outage() {
    let gateway = GatewayFixture::with_defaults(Config::default()).await;
    pulled(&gateway, &image(1)).await;
    gateway.upstream().remove("a", "x");
    for pause in [2 * SECOND, 25 * HOUR] {
        assert_eq!(status_after(&gateway, pause).await, 404);
        gateway.tag_recorded("a", "x").await;
    }

    gateway.upstream().set_faults([outage()]);
    assert_eq!(status_after(&gateway, HOUR).await, 502);
}

#[tokio::test]
async fn a_deletion_is_final_after_an_hour_only_if_the_origin_has_served_other_tags() {
    for (has_served_others, status_in_outage) in [(false, 200), (true, 502)] {
        let gateway = GatewayFixture::with_defaults(Config::default()).await;
        pulled(&gateway, &image(1)).await;
        gateway.upstream().remove("a", "x");
        assert_eq!(status_after(&gateway, 2 * SECOND).await, 404);
        gateway.all_recorded().await;

        gateway.clock.advance(HOUR);
        if has_served_others {
            gateway.upstream().push("b", "y", &image(2));
            assert_eq!(gateway.get(&manifest("b", "y")).await.status, 200);
        }
        let refused = gateway.get(&manifest("a", "x")).await;
        assert_eq!(refused.status, 404);
        gateway.all_recorded().await;

        gateway.upstream().set_faults([outage()]);
        assert_eq!(status_after(&gateway, 10 * SECOND).await, status_in_outage, "{has_served_others}");
    }
}

#[tokio::test]
async fn a_tag_that_the_account_may_no_longer_read_fails_but_is_kept_for_an_outage() {
    let gateway = with_account().await;
    gateway.upstream().set_faults([Fault::status(403, "DENIED").on_manifests()]);
    assert_eq!(status_after(&gateway, 2 * SECOND).await, 404);
    gateway.all_recorded().await;

    gateway.upstream().set_faults([outage()]);

    assert_eq!(status_after(&gateway, 10 * SECOND).await, 200);
}

#[tokio::test]
async fn a_deleted_tag_under_a_cooldown_keeps_its_image_for_a_day() {
    let api = ApiFixture::over(GatewayFixture::with_defaults(Config::default()).await).await;
    let gateway = &api.gateway;
    pulled(gateway, &image(1)).await;
    api.add_rule("cooldown ** 3d").await;

    gateway.upstream().remove("a", "x");
    assert_eq!(status_after(gateway, HOUR).await, 200);
    assert_eq!(status_after(gateway, 23 * HOUR).await, 200);
    assert_eq!(status_after(gateway, 2 * HOUR).await, 404);
}

/// A gateway whose upstream needs a password, with the tag `a:x` in its cache.
async fn with_account() -> GatewayFixture {
    let config = Config { auth: Auth::Basic(Credentials::new("robot", "secret")), ..Config::default() };
    let gateway = GatewayFixture::with(vec![config], |settings| {
        follow_origin(settings);
        settings[0].credentials = Some(GatewayFixture::credentials("robot", "secret"));
    })
    .await;
    pulled(&gateway, &image(1)).await;
    gateway
}

#[tokio::test]
async fn stored_tags_are_served_for_a_day_from_the_first_rejection_also_across_restarts() {
    let anonymous = GatewayFixture::with_defaults(Config::default()).await;
    pulled(&anonymous, &image(1)).await;

    for (mut gateway, cause) in [(with_account().await, "rejecting its password"), (anonymous, "denying access")] {
        gateway.upstream().set_faults(rejection());
        for pause in [100 * HOUR, 23 * HOUR] {
            assert_eq!(status_after(&gateway, pause).await, 200, "{cause}");
            gateway.restart().await;
        }

        gateway.clock.advance(2 * HOUR);
        let refused = gateway.get(&manifest("a", "x")).await;
        assert_eq!(refused.status, 502);
        assert!(refused.message().contains(cause), "{}", refused.message());
        assert_eq!(gateway.get(&manifest("a", image(1).digest())).await.status, 200);
    }
}

#[tokio::test]
async fn a_success_ends_a_rejection() {
    let mut gateway = with_account().await;
    gateway.upstream().set_faults(rejection());
    assert_eq!(status_after(&gateway, HOUR).await, 200);

    gateway.upstream().set_faults([]);
    gateway.clock.advance(20 * HOUR);
    let is_confirmed = async || gateway.get(&manifest("a", "x")).await.header("cache-status").ends_with("revalidated");
    eventually("the password is accepted", is_confirmed).await;
    gateway.restart().await;

    gateway.upstream().set_faults(rejection());
    for pause in [100 * HOUR, 23 * HOUR] {
        assert_eq!(status_after(&gateway, pause).await, 200);
    }
}
