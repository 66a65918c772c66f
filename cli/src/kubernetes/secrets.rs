//! Creates the Kubernetes Secrets of a Helm release if they are missing. Existing Secrets are never changed.
//!
//! The chart does not template these Secrets: a rollback would restore former values, and each rendering without access
//! to the cluster would generate new values. The Secrets have no labels, so that no tool mistakes them for leftovers of
//! the release and prunes them.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use roadstead_cli_common::exit::progress;
use roadstead_proto::configuration::secret::Secret;
use roadstead_rpc::identity::CertificateError;
use roadstead_rpc::{Identity, IdentityPem, ProcessRole};
use serde_json::{Value, json};

use super::api_server::{ApiServer, ApiServerError, Resource};
use super::flags::Setup;
use crate::tls::authority::{Authority, AuthorityError, Subject, Validity};

/// The validity of the generated certificates: ten years, because nothing renews them.
const VALID: std::time::Duration = std::time::Duration::from_hours(3650 * 24);
const TLS: &str = "kubernetes.io/tls";

#[derive(Debug, thiserror::Error)]
pub(super) enum SecretError {
    #[error(transparent)]
    ApiServer(#[from] ApiServerError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error("the certificate of the nodes cannot be used")]
    Certificate(#[from] CertificateError),
    #[error("the operating system provides no random numbers")]
    Random(#[from] std::io::Error),
    #[error("the Secret {0} does not exist")]
    Missing(String),
    #[error("the Secret {secret} has no key {key}")]
    Key { secret: String, key: &'static str },
    #[error(
        "the Secret {missing} is missing, and {existing} is from another authority than that in {authority}; delete {existing} too, \
         and restart all pods"
    )]
    OtherAuthority { missing: String, existing: String, authority: String },
}

pub(super) async fn create_missing(api: &ApiServer, flags: &Setup) -> Result<(), SecretError> {
    if let Some(name) = &flags.keys
        && api.get(Resource::Secret, name).await?.is_none()
    {
        let random = || crate::random::hex(32);
        let keys = json!({"secret-key": random()?, "admin-token": random()?, "metrics-token": random()?});
        create(api, name, "Opaque", &keys).await?;
    }
    let Some(authority_name) = &flags.authority else { return Ok(()) };
    let node = &flags.node_certificate;
    let gateway = &flags.gateway_certificate;
    // The nodes' certificate also gets the role `admin`, so that `roadstead cluster` works in their pods. This grants
    // nothing new, because nodes may administer the cluster anyway.
    let certificates =
        [(node, vec![ProcessRole::Node, ProcessRole::Admin], gateway), (gateway, vec![ProcessRole::Gateway], node)];
    for (name, roles, other) in certificates {
        if api.get(Resource::Secret, name).await?.is_some() {
            continue;
        }
        let authority = authority(api, authority_name).await?;
        let ca = text(&authority, "tls.crt")?;
        if let Some(secret) = api.get(Resource::Secret, other).await?
            && text(&secret, "ca.crt")? != ca
        {
            let authority = authority_name.clone();
            return Err(SecretError::OtherAuthority { missing: name.clone(), existing: other.clone(), authority });
        }
        let subject = Subject { roles, name: name.clone(), validity: Validity::from_now(VALID) };
        let issued = Authority::from_key(&Secret::new(text(&authority, "tls.key")?))?.issue(&subject)?;
        create(api, name, TLS, &json!({"ca.crt": ca, "tls.crt": issued.certificate, "tls.key": issued.key.expose()}))
            .await?;
    }
    Ok(())
}

/// Reads a certificate through the Kubernetes API. The pod cannot mount the Secret, because the pod itself creates it.
pub(super) async fn identity(api: &ApiServer, name: &str) -> Result<Identity, SecretError> {
    let secret = api.get(Resource::Secret, name).await?.ok_or_else(|| SecretError::Missing(name.to_owned()))?;
    Ok(Identity::new(&IdentityPem {
        authority: text(&secret, "ca.crt")?,
        certificate: text(&secret, "tls.crt")?,
        key: Secret::new(text(&secret, "tls.key")?),
    })?)
}

/// Returns the Secret with the certificate authority, and creates it if it is missing. It is stored before any
/// certificate is issued, so that nodes and gateways get the same authority even if a Job is interrupted or two Jobs
/// run at once.
async fn authority(api: &ApiServer, name: &str) -> Result<Value, SecretError> {
    if let Some(secret) = api.get(Resource::Secret, name).await? {
        return Ok(secret);
    }
    let authority = Authority::new()?;
    let certificate = authority.certificate(Validity::from_now(VALID))?;
    create(api, name, TLS, &json!({"tls.crt": certificate, "tls.key": authority.key().expose()})).await
}

async fn create(api: &ApiServer, name: &str, kind: &str, files: &Value) -> Result<Value, SecretError> {
    let secret = json!({"metadata": {"name": name}, "type": kind, "stringData": files});
    let secret = api.create(Resource::Secret, secret).await?;
    progress(format_args!("created the Secret {name}"));
    Ok(secret)
}

fn text(secret: &Value, key: &'static str) -> Result<String, SecretError> {
    let bytes = secret["data"][key].as_str().and_then(|encoded| BASE64_STANDARD.decode(encoded).ok());
    let name = secret["metadata"]["name"].as_str().unwrap_or_default();
    bytes
        .and_then(|bytes| String::from_utf8(bytes).ok())
        .ok_or_else(|| SecretError::Key { secret: name.to_owned(), key })
}
