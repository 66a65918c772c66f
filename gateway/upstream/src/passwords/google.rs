//! Obtains access tokens for Google Artifact Registry. If a service account key is stored, the crate `object_store`
//! signs a token with it. Otherwise the token of the machine or pod is fetched from Google's metadata server. To act as
//! another service account, that token is then exchanged by `generateAccessToken`.

use std::time::Duration;

use http::Request;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use object_store::gcp::GoogleCloudStorageBuilder;
use roadstead_base::config::variable;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::value_text;

use super::cloud_api::{CloudApi, Login, RenewalResult, string_field, with_body};

const USUAL_LIFETIME: Duration = Duration::from_hours(1);

pub(super) async fn login(api: &CloudApi, key: Option<Login>, service_account: Option<&str>) -> RenewalResult {
    let (mut token, mut lifetime) = match key {
        Some(key) => {
            // The error of `object_store` is discarded, because it may quote the key.
            let token =
                sign_token(api, &key.password).await.map_err(|_| "the password is not a service account key")?;
            (token, USUAL_LIFETIME)
        }
        None => {
            request_machine_token(api).await.map_err(|error| format!("this machine has no Google identity: {error}"))?
        }
    };

    if let Some(account) = service_account {
        (token, lifetime) = impersonate(api, &token, account).await?;
    }

    Ok((Login { username: "oauth2accesstoken".to_owned(), password: Secret::new(token) }, lifetime))
}

/// Exchanges `token` for an access token of the service account `account`. Returns that token and its lifetime.
async fn impersonate(api: &CloudApi, token: &str, account: &str) -> Result<(String, Duration), String> {
    let url =
        format!("https://iamcredentials.googleapis.com/v1/projects/-/serviceAccounts/{account}:generateAccessToken");
    let head =
        Request::post(url).header(AUTHORIZATION, format!("Bearer {token}")).header(CONTENT_TYPE, "application/json");
    let body = r#"{"scope":["https://www.googleapis.com/auth/cloud-platform"]}"#;
    let response = api.json(with_body(head, body.to_owned())?).await?;

    let end = value_text::time(string_field(&response, "expireTime")?);
    let lifetime = api.lifetime(end.map(|end| end.0 as f64 / 1000.0), USUAL_LIFETIME);
    Ok((string_field(&response, "accessToken")?.to_owned(), lifetime))
}

/// Creates a self-signed JWT from a service account key. No request is sent to the URLs in the key.
async fn sign_token(api: &CloudApi, key: &Secret) -> object_store::Result<String> {
    let builder = GoogleCloudStorageBuilder::new().with_bucket_name("unused").with_service_account_key(key.expose());
    let store = builder.with_http_connector(api.clone()).build()?;
    let credential = store.credentials().get_credential().await?;
    Ok(credential.bearer.clone())
}

/// Fetches the machine's access token and its remaining lifetime. The metadata server returns the same token until
/// shortly before it expires.
async fn request_machine_token(api: &CloudApi) -> Result<(String, Duration), String> {
    let host = variable("GCE_METADATA_HOST").unwrap_or_else(|| "metadata.google.internal".to_owned());
    let head = Request::get(format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/token"));
    let response = api.json(with_body(head.header("metadata-flavor", "Google"), String::new())?).await?;
    let lifetime = response["expires_in"].as_u64().map_or(USUAL_LIFETIME, Duration::from_secs);
    Ok((string_field(&response, "access_token")?.to_owned(), lifetime))
}
