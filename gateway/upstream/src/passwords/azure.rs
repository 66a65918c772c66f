//! Refresh tokens of Azure Container Registry, in exchange for a token of Microsoft Entra ID: that of a pod's workload identity, or of
//! the machine's managed identity. Nothing is signed. The providers of `object_store` ask only for tokens of the storage service.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use roadstead_proto::configuration::secret::Secret;
use serde_json::Value;

use super::cloud_api::{CloudApi, Login, Renewed, form, text, variable, with_body};

/// A token for this is valid at registries only.
const RESOURCE: &str = "https://containerregistry.azure.net";
/// Tells the registry that the password is a refresh token.
const USERNAME: &str = "00000000-0000-0000-0000-000000000000";
const USUAL_LIFETIME: Duration = Duration::from_secs(3 * 3600);

pub(super) async fn login(api: &CloudApi, host: &str, client_id: Option<&str>) -> Renewed {
    let client_id = client_id.map(str::to_owned).or_else(|| variable("AZURE_CLIENT_ID"));
    let identity =
        of_machine(api, client_id).await.map_err(|error| format!("the machine has no identity at Azure: {error}"))?;
    let fields =
        [("grant_type", "access_token"), ("service", host), ("access_token", text(&identity, "access_token")?)];
    let response = api.json(form(&format!("https://{host}/oauth2/exchange"), &fields)?).await?;
    let token = text(&response, "refresh_token")?;
    let claims = URL_SAFE_NO_PAD.decode(token.split('.').nth(1).unwrap_or_default()).unwrap_or_default();
    let end = serde_json::from_slice::<Value>(&claims).unwrap_or_default()["exp"].as_f64();
    Ok((Login { username: USERNAME.to_owned(), password: Secret::new(token) }, api.lifetime(end, USUAL_LIFETIME)))
}

async fn of_machine(api: &CloudApi, client_id: Option<String>) -> Result<Value, String> {
    let base = |name, default: &str| variable(name).as_deref().unwrap_or(default).trim_end_matches('/').to_owned();
    let Some((file, tenant)) = variable("AZURE_FEDERATED_TOKEN_FILE").zip(variable("AZURE_TENANT_ID")) else {
        // Container Apps, App Service and Functions have a service of their own in place of that of a virtual machine.
        let (url, header) = match variable("IDENTITY_ENDPOINT").zip(variable("IDENTITY_HEADER")) {
            Some((endpoint, secret)) => (format!("{endpoint}?api-version=2019-08-01"), ("x-identity-header", secret)),
            None => {
                let base = base("AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://169.254.169.254");
                (
                    format!("{base}/metadata/identity/oauth2/token?api-version=2018-02-01"),
                    ("metadata", "true".to_owned()),
                )
            }
        };
        let client = client_id.map(|id| format!("&client_id={id}")).unwrap_or_default();
        let head = http::Request::get(format!("{url}&resource={RESOURCE}{client}")).header(header.0, header.1);
        return api.json(with_body(head, String::new())?).await;
    };
    // The kubelet replaces the file.
    let assertion =
        tokio::fs::read_to_string(&file).await.map_err(|error| format!("{file} cannot be read: {error}"))?;
    let fields = [
        ("grant_type", "client_credentials"),
        ("client_id", &client_id.unwrap_or_default()),
        ("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
        ("client_assertion", assertion.trim()),
        ("scope", &format!("{RESOURCE}/.default")),
    ];
    let authority = base("AZURE_AUTHORITY_HOST", "https://login.microsoftonline.com");
    api.json(form(&format!("{authority}/{tenant}/oauth2/v2.0/token"), &fields)?).await
}
