//! The handlers that list, create, show, rotate and revoke tokens, issue short-lived login tokens, and rotate the admin token.

use std::future::ready;
use std::time::Duration;

use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_access::authentication::jwt::{self, JwtGrant};
use roadstead_api::spec::name;
use roadstead_api::{
    GroupQuery, LoginToken, NewToken, ProposedSecret, Revocation, RotateToken, RotatedToken, Token, TokenSpec, iso8601,
    v1,
};
use roadstead_proto::configuration::Configuration;
use roadstead_proto::configuration::registry::{GroupId, TokenId};
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::{Role, TOKEN_PREFIX, TokenHash};
use roadstead_proto::image::digest::encode_hex;
use roadstead_proto::limits;
use roadstead_proto::metadata::command::{Command, CreateToken};
use roadstead_proto::metadata::query::TokensQuery;
use roadstead_proto::time::{DAY, Timestamp};

use crate::call::{Call, ChangeOptions, ReportCall, find_group};
use crate::confirmation::unconfirmed_gateways;
use crate::error::ApiError;
use crate::reply::Reply;
use crate::router::Route;

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(v1::LIST_TOKENS, list),
        Route::new(v1::CREATE_TOKEN, create),
        Route::new(v1::CHECK_SECRET, check_secret),
        Route::new(v1::SHOW_TOKEN, show),
        Route::new(v1::ROTATE_TOKEN, rotate),
        Route::new(v1::REVOKE_TOKEN, revoke),
        Route::new(v1::CREATE_LOGIN_TOKEN, create_for_login),
        Route::new(v1::ROTATE_ADMIN_TOKEN, rotate_admin),
    ]
}

async fn list(call: Call, query: GroupQuery) -> Result<Reply<Vec<Token>>, ApiError> {
    let group = call.listed_group(&*call.configuration().await?, query.group_id.as_ref())?;
    let tokens = call.common.newest_available(&TokensQuery(group)).await?;
    call.page_of(&tokens, |view| Token::new(&view.token, view.last_used_at))
}

async fn show(call: Call, id: u64) -> Result<Token, ApiError> {
    let tokens = call.common.newest_available(&TokensQuery(None)).await?;
    let view = tokens.iter().find(|view| view.token.id == TokenId(id)).ok_or(ApiError::NotFound)?;
    Ok(Token::new(&view.token, view.last_used_at))
}

/// When a new token expires; `None` if never.
fn expiry(fields: &TokenSpec, now: Timestamp) -> Result<Option<Timestamp>, ApiError> {
    let never_expires = fields.never_expires.unwrap_or(false);
    match (&fields.expires_at, fields.expires_in_seconds) {
        (None, None) if never_expires => Ok(None),
        _ if never_expires => Err(ApiError::field("never_expires", "cannot be combined with an expiry time")),
        (None, None) => Ok(Some(now.after(DAY * limits::TOKEN_DAYS_DEFAULT))),
        (Some(_), Some(_)) => {
            Err(ApiError::Malformed("expires_at, expires_in_seconds are mutually exclusive".to_owned()))
        }
        (Some(text), None) => {
            let at = iso8601::parse(text).ok_or_else(|| ApiError::invalid("expires_at"))?;
            if at <= now { Err(ApiError::field("expires_at", "must be in the future")) } else { Ok(Some(at)) }
        }
        (None, Some(seconds)) => expiry_after(seconds, now).map(Some),
    }
}

fn expiry_after(seconds: i64, now: Timestamp) -> Result<Timestamp, ApiError> {
    let seconds = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0);
    let seconds = seconds.ok_or_else(|| ApiError::field("expires_in_seconds", "must be 1 or more"))?;
    Ok(now.after(Duration::from_secs(seconds)))
}

fn generate_secret() -> Result<Secret, ApiError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(ApiError::internal)?;
    Ok(Secret::new(format!("{TOKEN_PREFIX}{}", encode_hex(&bytes))))
}

fn validate_chosen_secret(token: &Secret) -> Result<Secret, ApiError> {
    TokenSpec::check_value(token.expose()).map_err(|reason| ApiError::field("token", reason))?;
    Ok(token.clone())
}

async fn check_secret(call: Call, ProposedSecret { token }: ProposedSecret) -> Result<(), ApiError> {
    let secret = validate_chosen_secret(&token.ok_or_else(|| ApiError::missing("token"))?)?;
    ensure_unused(&call, TokenHash::of(secret.expose())).await
}

/// Fails if no new token can have this secret. A dry run lets the state machine decide that.
async fn ensure_unused(call: &Call, hash: TokenHash) -> Result<(), ApiError> {
    let free_name = name(generate_secret()?.expose())?;
    let group = call.caller.group;
    let create = CreateToken {
        name: free_name,
        hash,
        group,
        role: Role::Reader,
        expires_at: None,
        check: None,
        all_groups: false,
    };
    call.dry_run(&Command::CreateToken(create)).await
}

async fn create(call: Call, fields: TokenSpec) -> Result<NewToken, ApiError> {
    let configuration = call.configuration().await?;
    let now = call.now();
    let secret = match &fields.token {
        Some(token) => validate_chosen_secret(token)?,
        None => generate_secret()?,
    };
    let create = CreateToken {
        group: find_group(&configuration, &fields.group_id)?.id,
        name: name(&fields.name)?,
        hash: TokenHash::of(secret.expose()),
        role: fields.role.into(),
        expires_at: expiry(&fields, now)?,
        check: fields.parsed_check()?,
        all_groups: fields.all_groups.unwrap_or(false),
    };
    validate_worker(&create)?;

    let mut tokens = configuration.tokens.iter();
    let same_name = tokens.find(|token| token.group == create.group && token.name == create.name.as_str());
    // An expired token with the same name is revoked, so that the name can be used again.
    if let Some(expired) = same_name
        && expired.expires_at.is_some_and(|at| at <= now)
    {
        ensure_unused(&call, create.hash).await?;
        match call.change(Command::RevokeToken(expired.id)).await {
            Ok(_) | Err(ApiError::NotFound) => {}
            Err(error) => return Err(error),
        }
    }

    let (id, configuration) = call.save(Command::CreateToken(create)).await?;
    with_secret(&configuration, TokenId(id), &secret)
}

/// Only the company has workers for all groups, and no other worker may pass for one.
fn validate_worker(create: &CreateToken) -> Result<(), ApiError> {
    if create.all_groups && create.group != GroupId::COMPANY {
        return Err(ApiError::field("all_groups", "is only for a token of the group `default`"));
    }
    if create.check.is_some() && create.name.as_str().starts_with(CheckName::COMPANY_PREFIX) {
        return Err(ApiError::field("name", "cannot begin with `default/`, which marks the workers for all groups"));
    }
    Ok(())
}

async fn rotate(call: ReportCall, id: u64, fields: RotateToken) -> Result<RotatedToken, ApiError> {
    let id = TokenId(id);
    let secret = generate_secret()?;
    let hash = TokenHash::of(secret.expose());

    let configuration = call.edit(|configuration| ready(rotation(&call, &configuration, id, hash, &fields))).await?;
    rotated(&call, &configuration, id, &secret).await
}

fn rotation(
    call: &Call,
    configuration: &Configuration,
    id: TokenId,
    hash: TokenHash,
    fields: &RotateToken,
) -> Result<(Command, ChangeOptions), ApiError> {
    let token = configuration.tokens.iter().find(|token| token.id == id).ok_or(ApiError::NotFound)?;
    if configuration.admin_token() == Some(token) {
        let reason = "the admin token is rotated without an overlap; use `roadstead token rotate admin`";
        return Err(ApiError::field("base", reason));
    }

    if fields.if_issued_at.as_ref().is_some_and(|at| iso8601::parse(at.as_str()) != Some(token.issued_at())) {
        return Err(ApiError::outdated("the token has been rotated in the meantime, so it was not rotated again"));
    }

    let overlap = fields.overlap_seconds.map_or(limits::TOKEN_OVERLAP_DEFAULT, Duration::from_secs);
    if overlap > limits::TOKEN_OVERLAP_MAX {
        return Err(ApiError::field("overlap_seconds", "must be at most 365 days"));
    }

    let now = call.now();
    let expires_at = match (fields.never_expires.unwrap_or(false), fields.expires_in_seconds) {
        (true, Some(_)) => return Err(ApiError::field("never_expires", "cannot be combined with an expiry time")),
        (true, None) => None,
        (false, Some(seconds)) => Some(expiry_after(seconds, now)?),
        (false, None) => token.expires_at.map(|at| now.after(at.since(token.issued_at()))),
    };

    Ok((Command::RotateToken { id, hash, expires_at, overlap }, ChangeOptions::default()))
}

async fn rotate_admin(call: ReportCall) -> Result<RotatedToken, ApiError> {
    let secret = generate_secret()?;
    let (id, configuration) = call.save(Command::SetAdminToken(TokenHash::of(secret.expose()))).await?;
    rotated(&call, &configuration, TokenId(id), &secret).await
}

/// Waits for the gateways, and answers with the new secret of a token.
async fn rotated(
    call: &ReportCall,
    configuration: &Configuration,
    id: TokenId,
    secret: &Secret,
) -> Result<RotatedToken, ApiError> {
    let new = with_secret(configuration, id, secret)?;
    let unconfirmed_gateways = unconfirmed_gateways(call, configuration.revision).await;
    Ok(RotatedToken { new, unconfirmed_gateways })
}

fn with_secret(configuration: &Configuration, id: TokenId, secret: &Secret) -> Result<NewToken, ApiError> {
    // Another admin may already have revoked the token.
    let token = configuration.tokens.iter().find(|token| token.id == id).ok_or(ApiError::NotFound)?;
    Ok(NewToken { common: Token::new(token, None), token: secret.expose().to_owned() })
}

async fn revoke(call: ReportCall, id: u64) -> Result<Revocation, ApiError> {
    let (_, configuration) = call.change(Command::RevokeToken(TokenId(id))).await?;
    Ok(Revocation { unconfirmed_gateways: unconfirmed_gateways(&call, configuration.revision).await })
}

async fn create_for_login(call: Call) -> Result<LoginToken, ApiError> {
    login_token(&call, &call.caller).await
}

/// A password for the pulls of `caller`, which is the caller of `call`, possibly with a task.
pub(crate) async fn login_token(call: &Call, caller: &AuthenticatedPrincipal) -> Result<LoginToken, ApiError> {
    let now = call.now();
    call.common.snapshots.wait_for_signing_key().await;

    // A JWT should not outlive the CI job that it is issued to, but a GitLab job token does not say when the job ends.
    // Such a caller therefore gets the short `JWT_LIFETIME` instead of `LOGIN_TOKEN_LIFETIME`.
    let is_endless_job = caller.token().is_none() && caller.ends_at().is_none();
    let longest = if is_endless_job { limits::JWT_LIFETIME } else { limits::LOGIN_TOKEN_LIFETIME };
    let lifetime = jwt::lifetime(longest, caller.ends_at(), now);

    let grant = JwtGrant {
        subject: caller.subject(),
        admission: caller.admission(),
        name: caller.name().name.to_owned(),
        scopes: None,
        task: caller.task().cloned(),
    };
    let token = jwt::issue(&call.snapshot().signing, &grant, lifetime, now).map_err(ApiError::internal)?;
    Ok(LoginToken { token: token.expose().to_owned(), expires_at: now.after(lifetime).into() })
}
