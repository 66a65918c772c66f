//! Where the password of an upstream comes from: from the metadata, from a file, or from a cloud.

use sha2::{Digest as _, Sha256};

use super::account_identity::CredentialId;
use super::url::UpstreamUrl;
use crate::image::namespace::Namespace;
pub use crate::pb::meta::v1::AuthMethod;

/// How the gateway obtains the password for an upstream registry.
///
/// With a cloud method, such as AWS, the gateway requests a short-lived password from the cloud's API. It authenticates
/// there with the upstream's stored credentials, or with the identity of its machine or pod if none are stored.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Auth {
    pub method: AuthMethod,
    /// For a cloud method, the role, service account or managed identity that the gateway acts as. For a password file,
    /// the user name that belongs to the password. May be empty.
    pub account: String,
    /// For [`AuthMethod::File`]: the path of the password file on each gateway.
    pub file: String,
}

impl Auth {
    /// Returns a fingerprint of the account with which the gateway signs in to the upstream. It is derived from these
    /// settings and from `stored`, the fingerprint of the stored credentials. So it does not change when a short-lived
    /// password is renewed.
    pub fn identity(&self, stored: CredentialId) -> CredentialId {
        let Self { method, account, file } = self;
        if *method == AuthMethod::Password {
            return stored;
        }

        let hash = Sha256::new().chain_update(stored.0).chain_update(format!("{}\n{account}\n{file}", *method as i32));
        CredentialId(*hash.finalize().first_chunk().expect("a hash has 32 bytes"))
    }
}

impl AuthMethod {
    pub fn is_cloud(self) -> bool {
        !matches!(self, Self::Password | Self::File)
    }

    /// Returns the cloud provider if `url` is one of its managed registries, such as Amazon ECR. Passwords from a cloud
    /// provider are only sent to that provider's registries.
    pub fn of_cloud_at(url: &UpstreamUrl) -> Option<Self> {
        let url = url.api("");
        if url.scheme() != "https" || url.port().is_some() {
            return None;
        }

        let host = url.host_str()?;
        match host.split('.').collect::<Vec<_>>()[..] {
            ["gcr", "io"] | [_, "gcr", "io"] => Some(Self::Google),
            [location, "pkg", "dev"] if location.ends_with("-docker") => Some(Self::Google),
            [_, "azurecr", "io"] | [_, _, "geo", "azurecr", "io"] => Some(Self::Azure),
            _ => ecr_region(host).map(|_| Self::Aws),
        }
    }
}

/// Whether `host` belongs to a well-known public registry or to the registry of a cloud. Such a host cannot be the
/// address of this Roadstead installation.
pub fn is_public_or_cloud(host: &Namespace) -> bool {
    host.is_public() || format!("https://{host}").parse().is_ok_and(|url| AuthMethod::of_cloud_at(&url).is_some())
}

/// The AWS region, if `host` is a private Amazon ECR registry. The check is strict, because customers control other
/// hosts in these domains: `123456789012.dkr.ecr.s3-eu-west-1.amazonaws.com` is an S3 bucket.
pub fn ecr_region(host: &str) -> Option<&str> {
    let ([account, "dkr", "ecr" | "ecr-fips", region, "amazonaws", "com"]
    | [account, "dkr", "ecr", region, "amazonaws", "eu"]
    | [account, "dkr", "ecr", region, "amazonaws", "com", "cn"]
    | [account, "dkr-ecr", region, "on", "amazonwebservices", "com", "cn"]
    | [account, "dkr-ecr" | "dkr-ecr-fips", region, "on", "aws"]) = host.split('.').collect::<Vec<_>>()[..]
    else {
        return None;
    };

    // The regions of the European Sovereign Cloud have a prefix, as in `eusc-de-east-1`.
    let name = if host.ends_with(".eu") { region.strip_prefix("eusc-")? } else { region };
    let (area, number) = name.rsplit_once('-')?;
    let is_area = area.find('-') == Some(2) && area.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    let is_region = is_area && number.parse::<u8>().is_ok();
    let is_account = account.len() == 12 && account.parse::<u64>().is_ok();
    (is_region && is_account).then_some(region)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_registry_hosts_of_a_cloud_count_as_that_cloud() {
        for (url, cloud) in [
            ("https://123456789012.dkr.ecr.eu-west-1.amazonaws.com/v2/team", Some(AuthMethod::Aws)),
            ("https://123456789012.dkr-ecr.us-gov-west-1.on.aws", Some(AuthMethod::Aws)),
            ("https://europe-west3-docker.pkg.dev", Some(AuthMethod::Google)),
            ("https://shop.azurecr.io", Some(AuthMethod::Azure)),
            ("https://shop.westeurope.geo.azurecr.io", Some(AuthMethod::Azure)),
            ("https://123456789012.dkr.ecr.eusc-de-east-1.amazonaws.eu", Some(AuthMethod::Aws)),
            ("https://123456789012.dkr.ecr.s3-eusc-de-east-1.amazonaws.eu", None),
            ("http://shop.azurecr.io", None),
            ("https://shop.azurecr.io.example", None),
            ("https://123456789012.dkr.ecr.s3.amazonaws.com", None),
            ("https://123456789012.dkr.ecr.s3-eu-west-1.amazonaws.com", None),
            ("https://evilgcr.io", None),
        ] {
            assert_eq!(AuthMethod::of_cloud_at(&url.parse().unwrap()), cloud, "{url}");
        }
    }
}
