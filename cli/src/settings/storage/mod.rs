//! Validates the options for the storage of blobs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use roadstead_base::config::Redirects;
use roadstead_cli_common::text_forms::DurationText;
use roadstead_proto::configuration::registry::RegionId;
use roadstead_storage::config::{Azure, Backend, Cloud, Config, Gcs, S3, S3Credentials, Service};
use roadstead_storage::local_files::ca_file::CaFile;

use super::secret_reference::{SecretReference, Variable};
use super::storage_options::{
    AzureOptions, GcsOptions, RedirectMode, RedirectOptions, RegionBucket, S3Options, StorageOptions, is_default,
};

/// The shortest allowed validity of a signed bucket URL to which clients are redirected. It allows for clock skew, and
/// for a client that waits for a free connection before it follows the redirect.
const REDIRECT_EXPIRY_MIN: Duration = Duration::from_secs(10);
/// The longest allowed validity of a signed bucket URL. S3 would allow seven days, but a leaked URL should expire
/// sooner.
const REDIRECT_EXPIRY_MAX: Duration = Duration::from_hours(24);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StorageSettings {
    /// The bucket for blobs. `None` if blobs are stored in a directory.
    pub(crate) bucket: Option<Cloud>,
    /// Which clients are redirected to signed URLs of the bucket. `None` if redirects are off.
    pub(crate) redirects: Option<Redirects>,
    /// The buckets of the cluster's other regions. A missing blob is copied from one of them, if possible, instead of
    /// being downloaded from its upstream.
    pub(crate) regions: BTreeMap<RegionId, Cloud>,
}

/// Validates the options and reads the secrets.
pub(crate) fn resolve(options: &StorageOptions, variable: Variable<'_>) -> Result<StorageSettings> {
    let StorageOptions { s3, gcs, azure, redirect, regions } = options;
    let is_redirected = redirect.mode == RedirectMode::Auto;
    let public_endpoint = if is_redirected { redirect.endpoint.clone() } else { None };
    let bucket = bucket(s3, gcs, azure, variable)?.map(|bucket| Cloud { public_endpoint, ..bucket });
    if let Some(bucket) = &bucket {
        validate(bucket)?;
    }

    let redirects = if is_redirected { Some(redirects(redirect, bucket.is_some())?) } else { None };
    let regions = regions.iter().map(|(name, table)| region(name, table, variable)).collect::<Result<_, _>>()?;
    Ok(StorageSettings { bucket, redirects, regions })
}

fn region(name: &str, table: &RegionBucket, variable: Variable<'_>) -> Result<(RegionId, Cloud)> {
    let region: RegionId =
        name.parse().map_err(|error| anyhow!("`{name}` in [storage.regions] is not a valid region name: {error}"))?;
    let table_name = format!("[storage.regions.{region}]");

    let Some(bucket) = bucket(&table.s3, &table.gcs, &table.azure, variable).context(table_name.clone())? else {
        bail!("{table_name} has no bucket; add [storage.regions.{region}.s3], .gcs or .azure");
    };
    validate(&bucket).context(table_name)?;
    Ok((region, bucket))
}

fn validate(bucket: &Cloud) -> Result<()> {
    let backend = Backend::Cloud(Box::new(bucket.clone()));
    Ok(Config { backend, ..Config::local("unused") }.validate()?)
}

/// The configured bucket, if there is one. More than one is an error.
fn bucket(s3: &S3Options, gcs: &GcsOptions, azure: &AzureOptions, variable: Variable<'_>) -> Result<Option<Cloud>> {
    let several = |first, second| {
        anyhow!(
            "[storage.{first}] and [storage.{second}] are both set; blobs can be stored in only one bucket, so \
             remove one of them"
        )
    };

    match (!is_default(s3), !is_default(gcs), !is_default(azure)) {
        (true, true, _) => Err(several("s3", "gcs")),
        (true, _, true) => Err(several("s3", "azure")),
        (_, true, true) => Err(several("gcs", "azure")),
        (true, ..) => s3_bucket(s3.clone(), variable).map(Some),
        (_, true, _) => gcs_bucket(gcs.clone()).map(Some),
        (.., true) => azure_container(azure.clone(), variable).map(Some),
        (false, false, false) => Ok(None),
    }
}

fn redirects(redirect: &RedirectOptions, has_bucket: bool) -> Result<Redirects> {
    if !has_bucket {
        bail!("[storage.redirect] needs a bucket; configure one, or set mode = \"never\"");
    }
    if redirect.networks.is_empty() {
        bail!(
            "[storage.redirect] needs `networks`: list the networks whose clients can reach the bucket, such as \
             [\"10.0.0.0/8\"], or [\"0.0.0.0/0\", \"::/0\"] for all clients"
        );
    }
    if !(REDIRECT_EXPIRY_MIN..=REDIRECT_EXPIRY_MAX).contains(&redirect.expiry.0) {
        bail!(
            "the expiry in [storage.redirect] is {}; it must be between {} and {}",
            redirect.expiry,
            DurationText(REDIRECT_EXPIRY_MIN),
            DurationText(REDIRECT_EXPIRY_MAX)
        );
    }

    Ok(Redirects {
        min_size: redirect.min_size.0,
        networks: redirect.networks.iter().map(|network| network.0).collect(),
        expiry: redirect.expiry.0,
    })
}

fn s3_bucket(s3: S3Options, variable: Variable<'_>) -> Result<Cloud> {
    let secret = SecretReference {
        table: "[storage.s3]",
        key: "secret_access_key",
        is_in_configuration: s3.secret_access_key.is_some(),
        file: s3.secret_access_key_file.as_deref(),
        env: s3.secret_access_key_env.as_deref(),
    };
    let credentials = match (s3.access_key_id, secret.read(variable)?) {
        (None, None) => None,
        (Some(_), None) => bail!(
            "[storage.s3] has an `access_key_id` but no secret; add `secret_access_key_file` or `secret_access_key_env`"
        ),
        (None, Some(_)) => bail!("[storage.s3] has a secret access key but no `access_key_id`; add it"),
        (Some(access_key_id), Some(secret_access_key)) => Some(S3Credentials { access_key_id, secret_access_key }),
    };

    let service = Service::S3(S3 {
        bucket: s3.bucket.unwrap_or_default(),
        region: s3.region,
        path_style: s3.path_style,
        credentials,
    });
    cloud(service, s3.prefix, s3.endpoint, s3.allow_http, s3.ca)
}

fn gcs_bucket(gcs: GcsOptions) -> Result<Cloud> {
    let service = Service::Gcs(Gcs { bucket: gcs.bucket.unwrap_or_default(), credentials_file: gcs.credentials_file });
    cloud(service, gcs.prefix, gcs.endpoint, gcs.allow_http, gcs.ca)
}

fn azure_container(azure: AzureOptions, variable: Variable<'_>) -> Result<Cloud> {
    let account_key = SecretReference {
        table: "[storage.azure]",
        key: "account_key",
        is_in_configuration: azure.account_key.is_some(),
        file: azure.account_key_file.as_deref(),
        env: azure.account_key_env.as_deref(),
    };
    let service = Service::Azure(Azure {
        account: azure.account.unwrap_or_default(),
        container: azure.container.unwrap_or_default(),
        account_key: account_key.read(variable)?,
    });
    cloud(service, azure.prefix, azure.endpoint, azure.allow_http, azure.ca)
}

fn cloud(
    service: Service,
    prefix: Option<String>,
    endpoint: Option<String>,
    allow_http: Option<bool>,
    ca: Option<PathBuf>,
) -> Result<Cloud> {
    let certificates = ca
        .map(|path| {
            CaFile::read(path.clone())
                .with_context(|| format!("cannot read the certificates of `ca` in [storage] from {}", path.display()))
        })
        .transpose()?;

    Ok(Cloud {
        service,
        prefix: prefix.unwrap_or_default(),
        endpoint,
        public_endpoint: None,
        allow_http: allow_http.unwrap_or(false),
        certificates,
    })
}

#[cfg(test)]
#[path = "storage_tests.rs"]
mod tests;
