//! Obtains refresh tokens of Azure Container Registry in exchange for a Microsoft Entra ID token, which belongs to a
//! pod's workload identity or to the machine's managed identity. No request needs a signature. The credential providers
//! of `object_store` cannot be used, because they request tokens only for Azure Storage.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use roadstead_base::config::variable;
use roadstead_proto::configuration::secret::Secret;
use serde_json::Value;

use super::cloud_api::{CloudApi, Login, RenewalResult, form_request, string_field, with_body};

/// The resource that the Entra ID token is requested for. Such a token is valid only at container registries.
const RESOURCE: &str = "https://containerregistry.azure.net";
/// This special user name tells Azure Container Registry that the password is a refresh token.
const USERNAME: &str = "00000000-0000-0000-0000-000000000000";
const USUAL_LIFETIME: Duration = Duration::from_hours(3);

pub(super) async fn login(api: &CloudApi, host: &str, client_id: Option<&str>) -> RenewalResult {
    let client_id = client_id.map(str::to_owned).or_else(|| variable("AZURE_CLIENT_ID"));
    let identity = request_machine_token(api, client_id)
        .await
        .map_err(|error| format!("this machine has no Azure identity: {error}"))?;

    let fields =
        [("grant_type", "access_token"), ("service", host), ("access_token", string_field(&identity, "access_token")?)];
    let request = form_request(&format!("https://{host}/oauth2/exchange"), &fields)?;
    let response = api.json(request).await?;
    let token = string_field(&response, "refresh_token")?;

    let payload = token.split('.').nth(1).unwrap_or_default();
    let claims = URL_SAFE_NO_PAD.decode(payload).unwrap_or_default();
    let end = serde_json::from_slice::<Value>(&claims).unwrap_or_default()["exp"].as_f64();

    let login = Login { username: USERNAME.to_owned(), password: Secret::new(token) };
    Ok((login, api.lifetime(end, USUAL_LIFETIME)))
}

async fn request_machine_token(api: &CloudApi, client_id: Option<String>) -> Result<Value, String> {
    match (variable("AZURE_FEDERATED_TOKEN_FILE"), variable("AZURE_TENANT_ID")) {
        (Some(file), Some(tenant)) => request_workload_identity_token(api, client_id, &file, &tenant).await,
        _ => request_managed_identity_token(api, client_id).await,
    }
}

async fn request_managed_identity_token(api: &CloudApi, client_id: Option<String>) -> Result<Value, String> {
    // Container Apps, App Service and Functions have their own identity endpoint instead of the metadata service of
    // virtual machines.
    let (url, header_name, header_value) = match (variable("IDENTITY_ENDPOINT"), variable("IDENTITY_HEADER")) {
        (Some(endpoint), Some(secret)) => (format!("{endpoint}?api-version=2019-08-01"), "x-identity-header", secret),
        _ => {
            let base = base_url("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://169.254.169.254");
            (format!("{base}/metadata/identity/oauth2/token?api-version=2018-02-01"), "metadata", "true".to_owned())
        }
    };

    let client = client_id.map(|id| format!("&client_id={id}")).unwrap_or_default();
    let head = http::Request::get(format!("{url}&resource={RESOURCE}{client}")).header(header_name, header_value);
    api.json(with_body(head, String::new())?).await
}

async fn request_workload_identity_token(
    api: &CloudApi,
    client_id: Option<String>,
    file: &str,
    tenant: &str,
) -> Result<Value, String> {
    // The file is read each time, because the kubelet rotates the token in it.
    let assertion = super::read_secret(file.into()).await.map_err(|error| format!("{file} cannot be read: {error}"))?;
    let fields = [
        ("grant_type", "client_credentials"),
        ("client_id", &client_id.unwrap_or_default()),
        ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
        ("client_assertion", assertion.expose()),
        ("scope", &format!("{RESOURCE}/.default")),
    ];

    let authority = base_url("AZURE_AUTHORITY_HOST", "https://login.microsoftonline.com");
    let request = form_request(&format!("{authority}/{tenant}/oauth2/v2.0/token"), &fields)?;
    api.json(request).await
}

/// The URL in the environment variable `name`, or else `default`, without a trailing slash.
fn base_url(name: &'static str, default: &str) -> String {
    variable(name).as_deref().unwrap_or(default).trim_end_matches('/').to_owned()
}
