//! The settings of an upstream whose password comes from a file or a cloud, and the checks of who may set them.

use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::{self as domain, UpstreamSettings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::spec::{FieldError, invalid};

const TEXT_MAX: usize = 2048;

names! {
    /// Where the password of an upstream comes from.
    #[derive(Default)]
    AuthMethod from domain::AuthMethod {
        /// The password, if any, is stored with the upstream's settings.
        #[default]
        Password = "password",
        /// The password is read from a file on each gateway.
        File = "file",
        /// A short-lived password is obtained from Amazon ECR.
        Aws = "aws",
        /// A short-lived password for Artifact Registry is obtained from Google Cloud.
        Google = "google",
        /// A short-lived password is obtained from Azure Container Registry.
        Azure = "azure",
    }
}

/// How an upstream gets a password that changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuthFields {
    /// Where the upstream's password comes from: stored with the upstream (`password`), read from a `file`, or obtained
    /// from `aws`, `google` or `azure`. For a cloud provider, the user name and password are its access keys. Without
    /// them, the machine's identity is used, which requires the admin role. Default for a new upstream: `file` if
    /// `auth_file` is set; the cloud's method for a private ECR address, or for a cloud's address with `auth_as` or the
    /// name `gar` or `acr`; otherwise `password`. The machine's identity is a default only for an admin.
    pub auth: Option<AuthMethod>,
    /// The role to assume (`aws`), the service account to impersonate (`google`), the client ID of a managed identity
    /// (`azure`), or the user name (`file`). An empty string removes it.
    #[schemars(length(max = TEXT_MAX))]
    pub auth_as: Option<String>,
    /// For `file`: the absolute path of the password file on each gateway, below its `auth_file_dir`; only admins can
    /// set it. An empty string removes it.
    #[schemars(length(max = TEXT_MAX))]
    pub auth_file: Option<String>,
}

impl AuthFields {
    /// Validates each given field, and writes it to `auth`.
    pub(super) fn apply(&self, auth: &mut domain::Auth) -> Result<(), FieldError> {
        if let Some(method) = self.auth.map(Into::into).filter(|method| *method != auth.method) {
            *auth = domain::Auth { method, ..domain::Auth::default() };
        }

        for (field, given, stored) in
            [("auth_as", &self.auth_as, &mut auth.account), ("auth_file", &self.auth_file, &mut auth.file)]
        {
            let Some(text) = given else { continue };
            if text.len() > TEXT_MAX || text.contains(char::is_control) {
                return Err(invalid(field)(format!("must be one line of at most {TEXT_MAX} characters")));
            }
            stored.clone_from(text);
        }

        Ok(())
    }
}

/// Checks that the authentication settings in `after` are consistent, and that a caller with the role `by` may make the
/// change from `before`.
pub fn check_auth(before: Option<&UpstreamSettings>, after: &UpstreamSettings, by: Role) -> Result<(), FieldError> {
    use domain::AuthMethod::{Aws, Azure, File, Google, Password};
    let UpstreamSettings {
        auth: auth @ domain::Auth { method, account, file }, url, token_host, ca, credentials, ..
    } = after;

    let is_kept = before.is_some_and(|before| {
        before.uses_machine()
            && (&before.auth, &before.url, &before.token_host, &before.ca) == (auth, url, token_host, ca)
    });
    let is_elsewhere = domain::AuthMethod::of_cloud_at(url) != Some(*method);
    let is_plain = account.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.@".contains(&byte));

    let (field, reason) = match method {
        _ if after.uses_machine() && !is_kept && by != Role::Admin => (
            "auth",
            "uses a file or the gateway's machine identity, so only an admin can set it or change where it is sent",
        ),
        File if !file.starts_with('/') => ("auth_file", "must be an absolute path"),
        File if account.is_empty() || account.contains(':') => ("auth_as", "must be the user name, without a colon"),
        File if credentials.is_some() => {
            ("username", "must be empty when a file is used; set the user name in `auth_as`")
        }
        File => return Ok(()),
        _ if !file.is_empty() => ("auth_file", "is only used if `auth` is `file`"),
        Password if !account.is_empty() => ("auth_as", "is only used if `auth` is `file` or a cloud"),
        Password => return Ok(()),
        Aws if is_elsewhere => {
            ("url", "must be like https://123456789012.dkr.ecr.eu-west-1.amazonaws.com to use AWS credentials")
        }
        Google if is_elsewhere => ("url", "must be like https://europe-west3-docker.pkg.dev to use Google credentials"),
        Azure if is_elsewhere => ("url", "must be like https://example.azurecr.io to use Azure credentials"),
        _ if token_host.is_some() => {
            ("token_host", "must be empty, because cloud credentials are sent only to the provider's registry")
        }
        _ if account.is_empty() => return Ok(()),
        Aws if !account.starts_with("arn:") => ("auth_as", "must be like arn:aws:iam::123456789012:role/pull"),
        Google if !is_plain || !account.contains('@') => ("auth_as", "must be the email address of a service account"),
        Azure if !is_plain || credentials.is_some() => {
            ("auth_as", "must be the client ID of a managed identity, which has no password")
        }
        _ => return Ok(()),
    };

    Err(invalid(field)(reason))
}
