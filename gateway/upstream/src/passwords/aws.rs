//! Passwords of Amazon ECR: `GetAuthorizationToken`, after `AssumeRole` if there is a role. `object_store` signs the requests, and finds
//! the identity of the machine: in the environment, a web identity, a container's endpoint, or the instance's metadata.

use std::error::Error;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::CONTENT_TYPE;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::ecr_region;

use super::cloud_api::{CloudApi, Login, Renewed, form, text, variable, with_body};

const USUAL_LIFETIME: Duration = Duration::from_secs(12 * 3600);

pub(super) async fn login(api: &CloudApi, host: &str, keys: Option<Login>, role: Option<&str>) -> Renewed {
    let region = ecr_region(host).unwrap_or_default();
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    // Not AWS_ENDPOINT_URL, which often names the object store of another maker.
    let endpoint = |name, service| variable(name).unwrap_or_else(|| format!("https://{service}.{region}.{domain}/"));
    let mut credential = match keys {
        Some(Login { username, password }) => {
            AwsCredential { key_id: username, secret_key: password.expose().to_owned(), token: None }
        }
        None => of_machine(api, region).await.map_err(|error| {
            // The outer errors have the URL of the request, with the token of a web identity.
            let causes = std::iter::successors(Some(&error as &dyn Error), |error| (*error).source());
            format!("the machine has no identity at AWS: {}", causes.last().unwrap_or(&error))
        })?,
    };
    if let Some(role) = role {
        let fields =
            [("Action", "AssumeRole"), ("Version", "2011-06-15"), ("RoleArn", role), ("RoleSessionName", "roadstead")];
        let request = form(&endpoint("AWS_ENDPOINT_URL_STS", "sts"), &fields)?;
        let response = api.send(signed(request, &credential, "sts", region)?).await?;
        credential = assumed(&String::from_utf8_lossy(&response)).ok_or("the response of STS has no credentials")?;
    }
    let head = http::Request::post(endpoint("AWS_ENDPOINT_URL_ECR", "api.ecr"))
        .header(CONTENT_TYPE, "application/x-amz-json-1.1")
        .header("x-amz-target", "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken");
    let response = api.json(signed(with_body(head, "{}".to_owned())?, &credential, "ecr", region)?).await?;
    let issued = &response["authorizationData"][0];
    let pair = STANDARD.decode(text(issued, "authorizationToken")?).unwrap_or_default();
    let (username, password) =
        str::from_utf8(&pair).unwrap_or_default().split_once(':').ok_or("the token of ECR is invalid")?;
    let login = Login { username: username.to_owned(), password: Secret::new(password) };
    Ok((login, api.lifetime(issued["expiresAt"].as_f64(), USUAL_LIFETIME)))
}

async fn of_machine(api: &CloudApi, region: &str) -> object_store::Result<AwsCredential> {
    // The library hands out its providers only as part of a bucket.
    let builder = AmazonS3Builder::from_env().with_bucket_name("unused").with_region(region);
    let found = builder.with_http_connector(api.clone()).build()?.credentials().get_credential().await?;
    Ok(AwsCredential { key_id: found.key_id.clone(), secret_key: found.secret_key.clone(), token: found.token.clone() })
}

/// The three values are in Base64, so that XML escapes nothing in them.
fn assumed(xml: &str) -> Option<AwsCredential> {
    let element = |name| Some(xml.split_once(name)?.1.split_once('<')?.0.trim().to_owned());
    let token = Some(element("<SessionToken>")?);
    Some(AwsCredential { key_id: element("<AccessKeyId>")?, secret_key: element("<SecretAccessKey>")?, token })
}

fn signed(
    mut request: HttpRequest,
    credential: &AwsCredential,
    service: &str,
    region: &str,
) -> Result<HttpRequest, String> {
    // The library panics in both cases.
    if request.uri().scheme().is_none() {
        return Err(format!("the endpoint of {service} in the environment is no URL"));
    }
    if !credential
        .token
        .iter()
        .chain([&credential.key_id])
        .flat_map(|text| text.bytes())
        .all(|byte| byte.is_ascii_graphic())
    {
        return Err("the access key ID is invalid".to_owned());
    }
    AwsAuthorizer::new(credential, service, region)
        .try_authorize(&mut request, None)
        .map_err(|error| error.to_string())?;
    Ok(request)
}
