//! Creates, rotates and revokes access tokens.
//!
//! The hash of every past admin token is remembered. At its start, each gateway tries to set the admin token from its
//! own settings, and only this record can tell a new token from an outdated one.
//!
//! A token's last use has a table of its own. If it were part of the configuration, every sign-in would make each
//! gateway reload the configuration.

use std::cmp::Reverse;
use std::time::Duration;

use roadstead_proto::configuration::registry::{Group, GroupId, TokenId};
use roadstead_proto::configuration::token::{
    ADMIN_TOKEN_NAME, FORMER_SECRET_KEPT, PreviousSecret, Role, Token, TokenHash, TokenRotation, TokenUse,
};
use roadstead_proto::metadata::command::{CreateToken, PutToken};
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::metadata::row::LastUse;
use roadstead_proto::time::Timestamp;

use super::size_limit;
use crate::records::checks;
use crate::table::{ADMIN_TOKENS, Empty, FORMER_SECRETS, REVOKED_SECRETS, TOKEN_USES, TOKENS};
use crate::{ApplyError, Context};

/// The most former secrets that are kept, about 100 bytes each. Gateways load them with the configuration, and a script
/// may create and revoke a token for every CI job.
const FORMER_SECRETS_MAX: usize = 1000;

pub(crate) fn create(context: &mut Context<'_>, create: &CreateToken) -> Result<Outcome, ApplyError> {
    context.group(create.group)?;
    let tokens: Vec<Token> = context.all()?;
    if tokens.iter().any(|token| token.group == create.group && token.name == create.name.as_str()) {
        return Err(Refusal::NameTaken.into());
    }

    ensure_unused(context, &tokens, &create.hash)?;

    context.counters.last_token += 1;
    let token = Token {
        id: TokenId(context.counters.last_token),
        name: create.name.as_str().to_owned(),
        hash: create.hash,
        group: create.group,
        role: create.role,
        created_at: context.counters.now,
        expires_at: create.expires_at,
        check: create.check.clone(),
        all_groups: create.all_groups,
        rotation: None,
    };
    size_limit::check(context, None, None, &token)?;
    context.store_change(&token)?;
    Ok(Outcome::TokenCreated(token.id))
}

/// Tokens are looked up by their hash, so a hash must be unique. A revoked or replaced secret is refused too, because it
/// may have leaked.
fn ensure_unused(context: &Context<'_>, tokens: &[Token], hash: &TokenHash) -> Result<(), ApplyError> {
    // Version 0.1 has recorded its revocations only among the former secrets.
    let was_revoked = REVOKED_SECRETS.contains(context.rows, hash)?
        || (context.remembers_removals && FORMER_SECRETS.contains(context.rows, hash)?);
    let was_admin_token = ADMIN_TOKENS.contains(context.rows, hash)?;
    if was_revoked || was_admin_token || tokens.iter().any(|token| token.has_secret(hash)) {
        return Err(Refusal::TokenTaken.into());
    }
    Ok(())
}

/// Gives a token a new secret.
///
/// All earlier secrets that are still valid get the overlap, not only the latest. Otherwise, repeating a rotation whose
/// response was lost would invalidate the secret that the clients still use.
pub(crate) fn rotate(
    context: &mut Context<'_>,
    id: TokenId,
    hash: TokenHash,
    expires_at: Option<Timestamp>,
    overlap: Duration,
) -> Result<Outcome, ApplyError> {
    let tokens: Vec<Token> = context.all()?;
    let before = tokens.iter().find(|token| token.id == id).ok_or(Refusal::NoToken(id))?;
    ensure_unused(context, &tokens, &hash)?;

    let now = context.counters.now;
    let end_of_overlap = now.after(overlap);
    let mut previous = before.previous_secrets().to_vec();
    previous.push(PreviousSecret {
        hash: before.hash,
        generation: before.generation(),
        expires_at: before.expires_at.unwrap_or(end_of_overlap),
    });
    for secret in &mut previous {
        secret.expires_at = secret.expires_at.min(end_of_overlap);
    }
    previous.retain(|secret| secret.expires_at > now);

    let rotation = TokenRotation { generation: before.generation() + 1, at: now, previous };
    let token = Token { hash, expires_at, rotation: Some(rotation), ..before.clone() };
    size_limit::check(context, None, Some(before), &token)?;
    context.store_change(&token)?;
    refuse_from_now_on(context, before)?;
    remember_secrets(context, before.with_each_secret().filter(|secret| !token.has_secret(&secret.hash)))?;
    Ok(Outcome::Done)
}

/// Replaces the admin token. A former admin token cannot be set again: the hash of every admin token is recorded
/// permanently, and checked here.
pub(crate) fn set_admin(context: &mut Context<'_>, hash: TokenHash) -> Result<Outcome, ApplyError> {
    // The admin token belongs to the first group (tenant). That group has the lowest id, and is never deleted.
    let groups: Vec<Group> = context.all()?;
    let group = groups.first().ok_or(Refusal::NoGroup(GroupId(1)))?.id;

    let tokens: Vec<Token> = context.all()?;
    let current = tokens.iter().find(|token| token.group == group && token.name == ADMIN_TOKEN_NAME);
    if current.is_some_and(|current| current.hash == hash) {
        return Ok(Outcome::Done);
    }

    if ADMIN_TOKENS.contains(context.rows, hash)? {
        return Err(Refusal::FormerAdminToken.into());
    }
    ensure_unused(context, &tokens, &hash)?;

    if let Some(current) = current {
        // Issued JWTs refer to a token by its id. The new token gets another id, so that the JWTs of the old one become
        // invalid.
        revoke(context, current.id)?;
    }
    ADMIN_TOKENS.put(context.rows, hash, &Empty)?;
    put(context, &PutToken { name: ADMIN_TOKEN_NAME.to_owned(), hash, group, role: Role::Admin, expires_at: None })?;
    Ok(Outcome::TokenCreated(TokenId(context.counters.last_token)))
}

pub(crate) fn revoke(context: &mut Context<'_>, id: TokenId) -> Result<Outcome, ApplyError> {
    let token = TOKENS.get(context.rows, id)?.ok_or(Refusal::NoToken(id))?;

    TOKENS.delete(context.rows, id)?;
    TOKEN_USES.delete(context.rows, id)?;
    refuse_from_now_on(context, &token)?;
    checks::shared::token_revoked(context, &token)?;
    remember_secrets(context, token.with_each_secret())?;
    context.configuration_changed();
    Ok(Outcome::Done)
}

/// Keeps the secrets of a revoked or rotated token from being given to a token again.
fn refuse_from_now_on(context: &mut Context<'_>, token: &Token) -> Result<(), ApplyError> {
    if !context.remembers_removals {
        return Ok(());
    }

    let revocation = LastUse { at: context.counters.now };
    for secret in token.with_each_secret() {
        REVOKED_SECRETS.put(context.rows, secret.hash, &revocation)?;
    }

    // Those that version 0.1 has revoked would otherwise be forgotten with the former secrets.
    for former in FORMER_SECRETS.values(context.rows, ())? {
        if !REVOKED_SECRETS.contains(context.rows, former.hash)? {
            REVOKED_SECRETS.put(context.rows, former.hash, &revocation)?;
        }
    }
    Ok(())
}

/// Adds secrets that have just been removed from a token to the former secrets, and deletes the obsolete ones.
fn remember_secrets(context: &mut Context<'_>, removed: impl Iterator<Item = Token>) -> Result<(), ApplyError> {
    let now = context.counters.now;
    let ended_at = |secret: &Token| secret.expires_at.map_or(now, |expiry| expiry.min(now));
    for secret in removed {
        let former = Token { expires_at: Some(ended_at(&secret)), ..secret };
        FORMER_SECRETS.put(context.rows, former.hash, &former)?;
    }

    // The longest-lived tokens are kept, so that tokens for single jobs do not displace that of a fleet.
    let mut all = FORMER_SECRETS.values(context.rows, ())?;
    all.sort_by_key(|secret| Reverse(ended_at(secret).since(secret.created_at)));

    let mut kept = 0;
    for secret in all {
        if kept < FORMER_SECRETS_MAX && now.since(ended_at(&secret)) < FORMER_SECRET_KEPT {
            kept += 1;
        } else {
            FORMER_SECRETS.delete(context.rows, secret.hash)?;
        }
    }
    Ok(())
}

pub(crate) fn record_uses(context: &mut Context<'_>, uses: &[TokenUse]) -> Result<Outcome, ApplyError> {
    for TokenUse { token, used_at } in uses {
        if !TOKENS.contains(context.rows, token)? {
            continue;
        }

        let last_use = TOKEN_USES.get(context.rows, token)?;
        // The stored time of the token's last use is ignored if it lies in the future, which means that a clock was
        // wrong. Otherwise it would block all updates until that time.
        let recorded = last_use.map(|last_use| last_use.at).filter(|at| context.counters.now.age_of(*at).is_some());
        if recorded < Some(*used_at) {
            TOKEN_USES.put(context.rows, token, &LastUse { at: *used_at })?;
        }
    }
    Ok(Outcome::Done)
}

/// Creates a token, or replaces the token with the same name in the same group. Names are unique only within a group.
pub(crate) fn put(context: &mut Context<'_>, put: &PutToken) -> Result<Outcome, ApplyError> {
    context.group(put.group)?;
    let tokens: Vec<Token> = context.all()?;
    let existing = tokens.into_iter().find(|token| (token.group, &token.name) == (put.group, &put.name));
    let (id, created_at) = match existing {
        Some(token) if token.hash == put.hash && token.role == put.role && token.expires_at == put.expires_at => {
            return Ok(Outcome::Done);
        }
        Some(token) => (token.id, token.created_at),
        None => {
            context.counters.last_token += 1;
            (TokenId(context.counters.last_token), context.counters.now)
        }
    };

    let token = Token {
        id,
        name: put.name.clone(),
        hash: put.hash,
        group: put.group,
        role: put.role,
        created_at,
        expires_at: put.expires_at,
        check: None,
        all_groups: false,
        rotation: None,
    };
    context.store_change(&token)?;
    Ok(Outcome::Done)
}
