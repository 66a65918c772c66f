//! A change is only confirmed by a list of gateways that is newer than the change.

use roadstead_proto::cache::lease::GatewayId;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_proto::metadata::Leases as _;
use roadstead_proto::metadata::fleet::Registration;
use serde_json::{Value, json};

use crate::support::api::{ApiFixture, Reply};
use crate::support::gateway::{client, eventually};
use crate::support::lease_connection::LeaseConnection;

/// Revokes a token through the gateway at `base`, and returns the gateways that have not confirmed it.
async fn revoke_at(base: &str) -> Value {
    let request = client().delete(format!("{base}/api/v1/tokens/3")).header("private-token", "rst_admin");
    let revoked = Reply::of(request.send().await.unwrap()).await;
    assert_eq!(revoked.status, 200, "{revoked:?}");
    revoked.body["unconfirmed_gateways"].clone()
}

#[tokio::test]
async fn a_revocation_names_a_gateway_that_has_connected_since_the_last_keep_alive() {
    let api = ApiFixture::open().await;
    let gateways = async || api.admin().get("/api/v1/cluster").await.body["gateways"].as_array().unwrap().len();
    eventually("the gateway knows that it is alone", async || gateways().await == 1).await;

    let newcomer = Registration::alone(GatewayId("newcomer".into()), RegionId::default_region());
    api.gateway.meta.open_session(&newcomer).await.unwrap();

    assert_eq!(revoke_at(&api.gateway.base()).await, json!(["newcomer"]));
}

#[tokio::test]
async fn a_revocation_is_unconfirmed_if_keep_alives_get_no_response() {
    let api = ApiFixture::open().await;
    let connection = LeaseConnection::of(&api.gateway);
    connection.is_silent(true);
    let second = api.gateway.peer_over(&connection, "second").await;

    assert_eq!(revoke_at(second.base()).await, json!(["any that have just connected or lost contact"]));
}
