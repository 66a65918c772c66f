//! Obtains passwords for Amazon ECR by calling `GetAuthorizationToken`, after `AssumeRole` if a role is configured. The
//! crate `object_store` signs the requests. It also finds the machine's AWS credentials: in the environment, a web
//! identity token, the container's credential endpoint, or the instance metadata.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::CONTENT_TYPE;
use object_store::aws::{AmazonS3ConfigKey, AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use roadstead_base::config::variable;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::upstream::ecr_region;
use roadstead_storage::error::error_chain;

use super::cloud_api::{CloudApi, Login, RenewalResult, form_request, string_field, with_body};

const USUAL_LIFETIME: Duration = Duration::from_hours(12);

/// The URLs of the ECR and STS APIs for an ECR registry (AWS General Reference, "Service endpoints").
#[derive(Debug, PartialEq, Eq)]
struct Endpoints {
    ecr: String,
    sts: String,
}

impl Endpoints {
    /// Chooses the API endpoints for the registry at `host`. They are dual-stack or FIPS endpoints if `host` is one, or
    /// if the environment variables of the AWS SDKs ask for that.
    fn of(host: &str, region: &str, variable: impl Fn(&str) -> Option<String>) -> Self {
        let is_set = |name| variable(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        let is_dual_stack = host.contains(".dkr-ecr") || is_set("AWS_USE_DUALSTACK_ENDPOINT");
        let is_fips = host.contains("ecr-fips.") || is_set("AWS_USE_FIPS_ENDPOINT");

        let domain = match (is_dual_stack, region.split('-').next()) {
            (false, Some("cn")) => "amazonaws.com.cn",
            (false, Some("eusc")) => "amazonaws.eu",
            (false, _) => "amazonaws.com",
            (true, Some("cn")) => "api.amazonwebservices.com.cn",
            (true, Some("eusc")) => "api.amazonwebservices.eu",
            (true, _) => "api.aws",
        };
        let (ecr, sts) = match (is_fips, is_dual_stack) {
            (false, false) => ("api.ecr", "sts"),
            (false, true) => ("ecr", "sts"),
            // GovCloud needs no `sts-fips` endpoint, because its ordinary STS endpoint is already FIPS-validated.
            (true, false) if region.starts_with("us-gov-") => ("ecr-fips", "sts"),
            (true, _) => ("ecr-fips", "sts-fips"),
        };

        // `AWS_ENDPOINT_URL` is ignored, because it often points to an S3-compatible store that is not AWS.
        let url = |name, service| variable(name).unwrap_or_else(|| format!("https://{service}.{region}.{domain}/"));
        Self { ecr: url("AWS_ENDPOINT_URL_ECR", ecr), sts: url("AWS_ENDPOINT_URL_STS", sts) }
    }
}

pub(super) async fn login(api: &CloudApi, host: &str, keys: Option<Login>, role: Option<&str>) -> RenewalResult {
    let region = ecr_region(host).unwrap_or_default();
    let endpoints = Endpoints::of(host, region, variable);

    let mut credential = match keys {
        Some(Login { username, password }) => {
            AwsCredential { key_id: username, secret_key: password.expose().to_owned(), token: None }
        }
        None => machine_credential(api, region, &endpoints.sts).await.map_err(|error| {
            // Only the innermost error is shown. The outer ones contain the URL of the request, which includes the web
            // identity token.
            format!("this machine has no AWS identity: {}", error_chain(&error).last().unwrap_or(&error))
        })?,
    };

    if let Some(role) = role {
        credential = assume_role(api, &endpoints.sts, region, &credential, role).await?;
    }

    request_ecr_login(api, endpoints.ecr, region, &credential).await
}

/// Exchanges `credential` for temporary credentials of `role`.
async fn assume_role(
    api: &CloudApi,
    sts: &str,
    region: &str,
    credential: &AwsCredential,
    role: &str,
) -> Result<AwsCredential, String> {
    let fields =
        [("Action", "AssumeRole"), ("Version", "2011-06-15"), ("RoleArn", role), ("RoleSessionName", "roadstead")];
    let request = form_request(sts, &fields)?;
    let response = api.send(signed(request, credential, "sts", region)?).await?;

    let xml = String::from_utf8_lossy(&response);
    assumed(&xml).ok_or_else(|| "the STS response contains no credentials".to_owned())
}

/// Calls `GetAuthorizationToken`, whose token encodes the user name and password for the registry.
async fn request_ecr_login(api: &CloudApi, ecr: String, region: &str, credential: &AwsCredential) -> RenewalResult {
    let head = http::Request::post(ecr)
        .header(CONTENT_TYPE, "application/x-amz-json-1.1")
        .header("x-amz-target", "AmazonEC2ContainerRegistry_V20150921.GetAuthorizationToken");
    let request = with_body(head, "{}".to_owned())?;
    let response = api.json(signed(request, credential, "ecr", region)?).await?;

    let issued = &response["authorizationData"][0];
    let pair = STANDARD.decode(string_field(issued, "authorizationToken")?).unwrap_or_default();
    let (username, password) =
        str::from_utf8(&pair).unwrap_or_default().split_once(':').ok_or("the ECR token is invalid")?;
    let login = Login { username: username.to_owned(), password: Secret::new(password) };
    Ok((login, api.lifetime(issued["expiresAt"].as_f64(), USUAL_LIFETIME)))
}

async fn machine_credential(api: &CloudApi, region: &str, sts: &str) -> object_store::Result<AwsCredential> {
    // `object_store` exposes its credential providers only through a bucket client, so one is built for a dummy bucket.
    let builder = roadstead_storage::cloud::aws_from_environment().with_bucket_name("unused").with_region(region);
    let builder = builder.with_config(AmazonS3ConfigKey::StsEndpoint, sts);
    let found = builder.with_http_connector(api.clone()).build()?.credentials().get_credential().await?;
    Ok(AwsCredential { key_id: found.key_id.clone(), secret_key: found.secret_key.clone(), token: found.token.clone() })
}

/// Extracts the credentials from an `AssumeRole` response. No XML parser is needed, because the three values contain
/// only Base64 characters, which XML does not escape.
fn assumed(xml: &str) -> Option<AwsCredential> {
    let element = |start_tag: &str| {
        let (_, rest) = xml.split_once(start_tag)?;
        let (content, _) = rest.split_once('<')?;
        Some(content.trim().to_owned())
    };

    let token = Some(element("<SessionToken>")?);
    Some(AwsCredential { key_id: element("<AccessKeyId>")?, secret_key: element("<SecretAccessKey>")?, token })
}

fn signed(
    mut request: HttpRequest,
    credential: &AwsCredential,
    service: &str,
    region: &str,
) -> Result<HttpRequest, String> {
    // The signer of `object_store` panics on a URL without a scheme and on keys that are invalid in a header, so both
    // are checked first.
    if request.uri().scheme().is_none() {
        return Err(format!("the {service} endpoint in the environment is not a valid URL"));
    }
    let mut header_bytes = credential.token.iter().chain([&credential.key_id]).flat_map(|text| text.bytes());
    if !header_bytes.all(|byte| byte.is_ascii_graphic()) {
        return Err("the access key ID is invalid".to_owned());
    }

    AwsAuthorizer::new(credential, service, region)
        .try_authorize(&mut request, None)
        .map_err(|error| error.to_string())?;
    Ok(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoints_belong_to_the_address_of_the_registry_and_to_the_variables() {
        for (registry, set, ecr, sts) in [
            ("dkr.ecr.eu-west-3.amazonaws.com", "", "api.ecr.R.amazonaws.com", "sts.R.amazonaws.com"),
            ("dkr-ecr.eu-west-3.on.aws", "", "ecr.R.api.aws", "sts.R.api.aws"),
            ("dkr.ecr.eu-west-3.amazonaws.com", "AWS_USE_DUALSTACK_ENDPOINT", "ecr.R.api.aws", "sts.R.api.aws"),
            ("dkr.ecr-fips.us-east-1.amazonaws.com", "", "ecr-fips.R.amazonaws.com", "sts-fips.R.amazonaws.com"),
            ("dkr.ecr-fips.us-gov-west-1.amazonaws.com", "", "ecr-fips.R.amazonaws.com", "sts.R.amazonaws.com"),
            ("dkr-ecr.us-east-1.on.aws", "AWS_USE_FIPS_ENDPOINT", "ecr-fips.R.api.aws", "sts-fips.R.api.aws"),
            ("dkr.ecr.eusc-de-east-1.amazonaws.eu", "", "api.ecr.R.amazonaws.eu", "sts.R.amazonaws.eu"),
            ("dkr.ecr.cn-north-1.amazonaws.com.cn", "", "api.ecr.R.amazonaws.com.cn", "sts.R.amazonaws.com.cn"),
        ] {
            let host = format!("123456789012.{registry}");
            let region = ecr_region(&host).unwrap();
            let [ecr, sts] = [ecr, sts].map(|service| format!("https://{}/", service.replace('R', region)));
            let variable = |name: &str| (name == set).then(|| "true".to_owned());
            assert_eq!(Endpoints::of(&host, region, variable), Endpoints { ecr, sts }, "{registry} {set}");
        }
    }
}
