use std::fmt;

use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token as domain;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::group::GroupName;
use crate::Time;
use crate::schema::LINE;
use crate::spec::{self, FieldError, Spec, invalid};

names! {
    /// The permission level of a token or a CI job.
    #[derive(PartialOrd, Ord)]
    Role from domain::Role {
        /// May pull, list and read.
        Reader = "reader",
        /// May also read the audit log of its group, and who pulled what.
        Auditor = "auditor",
        /// Like `auditor`, for the audit log and the pulls of every group.
        GlobalAuditor = "global_auditor",
        /// May do what `auditor` may, and change the objects of its group.
        Maintainer = "maintainer",
        /// May do everything in every group.
        Admin = "admin",
    }
}

impl Role {
    /// Whether the role reads the audit log of every group.
    pub fn audits_all_groups(self) -> bool {
        domain::Role::from(self).audits_all_groups()
    }
}

/// A token, without its secret value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// The ID of the token.
    pub id: u64,
    /// The name of the token.
    pub name: String,
    /// The group that the token is limited to. An admin token has access to all groups.
    pub group_id: u64,
    /// The role of the token, which decides what it may do.
    pub role: Role,
    /// For a worker token, the only check that it may run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// Whether the worker runs its check for all groups. Absent if it does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_groups: bool,
    /// When the token was created.
    pub created_at: Time,
    /// When the token was last rotated. Absent if it still has its first secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotated_at: Option<Time>,
    /// When the token expires; null if never.
    pub expires_at: Option<Time>,
    /// When the token was last used, to within a few seconds; null if never.
    pub last_used_at: Option<Time>,
    /// When the secrets from before the last rotation expire or have expired. Absent if there are none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_expires_at: Option<Time>,
}

impl Token {
    /// The warning before the token is revoked, if it is the last one among `all` that has the admin role and works.
    pub fn lockout_warning(&self, all: &[Self], now: Timestamp) -> Option<&'static str> {
        let is_admin = |token: &Self| {
            let end = token.expires_at.as_ref().and_then(|end| Time::parse(end.as_str()));
            token.role == Role::Admin && end.is_none_or(|end| now < end)
        };
        let is_last = is_admin(self) && !all.iter().any(|other| other.id != self.id && is_admin(other));
        is_last.then_some(
            "This is the only admin token. Without it, only a sign-in rule can give anyone the admin role. To recover, \
             delete the `admin-token` file and restart `roadstead serve`, or restart a gateway with a new admin token.",
        )
    }
}

/// Rotates a token's secret.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct RotateToken {
    /// How many seconds the previous secrets stay valid, unless they expire sooner. 0 invalidates them immediately.
    /// Default: 7 days.
    #[schemars(range(max = limits::TOKEN_OVERLAP_MAX.as_secs()))]
    pub overlap_seconds: Option<u64>,
    /// Seconds until the new secret expires. Default: the lifetime of the current secret.
    pub expires_in_seconds: Option<i64>,
    /// Whether the new secret stays valid until it is revoked. Cannot be combined with an expiry time.
    pub never_expires: Option<bool>,
    /// Guards against a repeated or concurrent rotation: it is refused unless the current secret was issued at this time,
    /// which is the token's `rotated_at`, or else its `created_at`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub if_issued_at: Option<Time>,
}

/// A secret that a caller wants to give to a new token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct ProposedSecret {
    /// The secret value: `rst_` followed by 32 to 128 random letters and digits.
    #[serde(with = "crate::secret_field")]
    #[schemars(with = "String")]
    pub token: Option<Secret>,
}

/// A token with its new secret.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct NewToken {
    #[serde(flatten)]
    pub common: Token,
    /// The secret value. No other response contains it.
    pub token: String,
}

/// A token that was just rotated.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct RotatedToken {
    #[serde(flatten)]
    pub new: NewToken,
    /// The gateways that have not confirmed the rotation. They may still accept the previous secret, and not the new one.
    pub unconfirmed_gateways: Vec<String>,
}

/// The result of revoking a token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct Revocation {
    /// The gateways that have not confirmed the revocation, and may still accept the token.
    pub unconfirmed_gateways: Vec<String>,
}

/// A short-lived token that only allows pulls. The server does not store it.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct LoginToken {
    /// The password for `docker login` and credential helpers, with any user name.
    pub token: String,
    /// When the login token expires: after an hour, or earlier if the token that requested it expires first.
    pub expires_at: Time,
}

/// Creates a token.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TokenSpec {
    /// The name of the token: unique in the group.
    #[schemars(length(max = limits::NAME_MAX), extend("pattern" = LINE))]
    pub name: String,
    /// The group that the token has access to.
    pub group_id: GroupName,
    /// The role of the token, which decides what it may do.
    pub role: Role,
    /// Creates a worker token, which can only run this check. The role must be reader.
    #[schemars(length(max = 40))]
    pub check: Option<String>,
    /// Lets a worker token of the group `default` run its check for all groups, and pull their images to do so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub all_groups: Option<bool>,
    /// When the token expires: a date, or an RFC 3339 time. Default: 90 days after it is created.
    #[schemars(extend("format" = "date-time"))]
    pub expires_at: Option<String>,
    /// Seconds until the token expires.
    pub expires_in_seconds: Option<i64>,
    /// Whether the token stays valid until it is revoked. Cannot be combined with an expiry time.
    pub never_expires: Option<bool>,
    /// The secret value: `rst_` followed by 32 to 128 random letters and digits. Default: generated by the server.
    #[serde(default, with = "crate::secret_field", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>", extend("pattern" = "^rst_[A-Za-z0-9]{32,128}$"))]
    pub token: Option<Secret>,
}

/// The token, CI job or person that sent the API request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Who")]
pub struct Caller {
    /// `token`, `job`, or `person` for an OpenID Connect sign-in.
    pub kind: String,
    /// The name of the token, or of the job.
    pub name: String,
    /// What identifies a person: `sub` and issuer, as in `42 at https://gitlab.example.com`. Absent for other kinds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    /// The ID of the token; null for a job.
    pub token_id: Option<u64>,
    /// The caller's group; an admin has access to all.
    pub group_id: u64,
    /// Whether the installation has no other group. The commands and the web interface then do not mention groups.
    pub is_only_group: bool,
    /// The caller's role.
    pub role: Role,
    /// When the token expires; null if never, and for a job.
    pub expires_at: Option<Time>,
    /// Whether the token has been rotated, and the caller has presented a previous secret.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_previous_secret: bool,
    /// Whether the server has the setting `public_url`. Otherwise it derives its address from each request.
    pub has_public_url: bool,
}

impl Caller {
    /// A unique identifier of the caller: the token's ID, or the person's subject. The name is not unique, because
    /// names can be chosen freely and reused.
    pub fn identity(&self) -> String {
        match self.token_id {
            Some(id) => id.to_string(),
            None => self.subject.clone().unwrap_or_default(),
        }
    }
}

impl TokenSpec {
    pub fn parsed_check(&self) -> Result<Option<CheckName>, FieldError> {
        if self.check.is_some() && self.role != Role::Reader {
            return Err(invalid("role")("must be reader for a worker token"));
        }
        if self.check.is_none() && self.all_groups == Some(true) {
            return Err(invalid("all_groups")("is only for a worker token, which needs a check"));
        }
        self.check.as_deref().map(CheckName::own).transpose().map_err(invalid("check"))
    }

    /// Checks a token value that the caller has chosen. Tokens are stored as plain hashes, so a short one could be
    /// guessed.
    ///
    /// # Errors
    /// If the value has the wrong prefix, length or characters. The message does not contain the value.
    pub fn check_value(token: &str) -> Result<(), String> {
        let random = token.strip_prefix(domain::TOKEN_PREFIX).unwrap_or_default();
        if !(32..=128).contains(&random.len()) || !random.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
            return Err(format!("must be `{}` followed by 32 to 128 random letters and digits", domain::TOKEN_PREFIX));
        }
        Ok(())
    }
}

impl Spec for TokenSpec {
    fn example() -> Value {
        json!({ "name": "example", "group_id": 1, "role": Role::Reader })
    }

    fn stored(&self) -> Result<Value, FieldError> {
        if let Some(token) = &self.token {
            Self::check_value(token.expose()).map_err(invalid("token"))?;
        }
        self.parsed_check()?;

        let reason = "must be a date such as 2030-01-31, or a time such as 2030-01-31T12:00:00Z";
        let parse = |text| Time::parse(text).map(Time::from).ok_or_else(|| invalid("expires_at")(reason));
        let expires_at = self.expires_at.as_deref().map(parse).transpose()?;
        Ok(json!({ "name": spec::name(&self.name)?.as_str(), "expires_at": expires_at }))
    }
}

impl Token {
    /// The role, or the check of a worker.
    pub fn permissions(&self) -> String {
        match &self.check {
            Some(check) if self.all_groups => format!("check {check} for all groups"),
            Some(check) => format!("check {check}"),
            None => self.role.to_string(),
        }
    }

    pub fn new(token: &domain::Token, last_used_at: Option<Timestamp>) -> Self {
        Self {
            id: token.id.0,
            name: token.name.clone(),
            group_id: token.group.0,
            role: token.role.into(),
            check: token.check.as_ref().map(ToString::to_string),
            all_groups: token.all_groups,
            created_at: token.created_at.into(),
            rotated_at: token.rotation.as_ref().map(|rotation| rotation.at.into()),
            expires_at: token.expires_at.map(Time::from),
            last_used_at: last_used_at.map(Time::from),
            previous_expires_at: token.previous_secrets().iter().map(|secret| secret.expires_at).max().map(Time::from),
        }
    }
}

impl fmt::Debug for LoginToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LoginToken").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

impl fmt::Debug for NewToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NewToken").field("common", &self.common).finish_non_exhaustive()
    }
}
