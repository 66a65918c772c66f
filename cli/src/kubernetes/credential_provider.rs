//! The credential provider of the kubelet
//! (<https://kubernetes.io/docs/reference/config-api/kubelet-credentialprovider.v1/>).
//!
//! The kubelet sends an image and a token of the pod's service account. The response returns that token as the registry
//! password. The server later verifies it like the OIDC ID token of a CI job. This command calls no server.

use std::io::Read;

use anyhow::{Context as _, Result, bail};
use roadstead_proto::text_file;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Request {
    image: String,
    #[serde(default)]
    service_account_token: String,
}

pub(super) fn respond(input: impl Read) -> Result<Value> {
    let request = text_file::secret(input).context("cannot read standard input")?;
    let Request { image, service_account_token } = serde_json::from_str(request.expose()).context(
        "standard input does not contain a CredentialProviderRequest; this command is meant to be run by the \
         kubelet",
    )?;
    if service_account_token.is_empty() {
        bail!("the kubelet sent no token; set `tokenAttributes` for this provider, which needs Kubernetes 1.34");
    }

    // The kubelet sends full names, such as docker.io/library/alpine.
    let registry = image.split('/').next().unwrap_or_default();
    Ok(json!({
        "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
        "kind": "CredentialProviderResponse",
        "cacheKeyType": "Registry",
        // Tells the kubelet not to cache these credentials. It already caches the service account token, and renews it
        // in time.
        "cacheDuration": "0s",
        "auth": {registry: {"username": "kubelet", "password": service_account_token}},
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_is_the_password_for_the_registry_of_the_image() {
        let request = r#"{"image": "images.example:8443/all/library/alpine", "serviceAccountToken": "token"}"#;
        let auth = json!({"images.example:8443": {"username": "kubelet", "password": "token"}});
        assert_eq!(respond(request.as_bytes()).unwrap()["auth"], auth);
        let error = respond(r#"{"image": "docker.io/library/alpine"}"#.as_bytes()).unwrap_err().to_string();
        assert!(error.starts_with("the kubelet sent no token"), "{error}");
    }
}
