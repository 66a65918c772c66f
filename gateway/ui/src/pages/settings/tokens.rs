//! The pages that list, create, rotate and revoke tokens. A token's secret is shown only once, in the response to the
//! form that creates or rotates it.

use askama::Template;
use axum::extract::Path;
use http::header::SET_COOKIE;
use roadstead_api::{GroupName, GroupQuery, NewToken, Role, RotateToken, RotatedToken, Time, Token, TokenSpec, v1};
use roadstead_proto::configuration::secret::Secret;
use roadstead_proto::configuration::token::ADMIN_TOKEN_NAME;
use roadstead_proto::day::Day;
use roadstead_proto::limits;
use roadstead_proto::time::Timestamp;

use super::frame::{Frame, Headline, TOKENS};
use super::grant::{Groups, ROLES, group_and_role};
use crate::api::List;
use crate::components::{Badge, Command, Form, Pager, Question, Sign};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, counted, timestamp};
use crate::pages::policy::scope::{CHECKS, Scope};
use crate::pages::policy::worker_command;
use crate::sign_in::session_cookie;
use crate::visit::Visit;

/// The form that creates a worker token. The query parameter `check` preselects its check.
pub const WORKER: &str = "/ui/settings/tokens/worker";

const COPY_NOW: &str = "Copy the token now, because it will not be shown again.";
/// How long the previous secret may stay valid after a rotation, in seconds.
const OVERLAPS: &[(&str, &str)] = &[
    ("0", "Immediately (if it has leaked)"),
    ("3600", "In 1 hour"),
    ("86400", "In 1 day"),
    ("604800", "In 7 days"),
    ("2592000", "In 30 days"),
];

#[derive(Template)]
#[template(path = "settings/tokens.html")]
struct TokensPage<'a> {
    visit: &'a Visit,
    headline: Headline,
    tokens: Vec<Token>,
    /// Whether the list was short enough to be sorted and searched as a whole.
    is_sorted: bool,
    rows: Pager,
    groups: Groups,
    /// Whether at least one registry allows anonymous pulls.
    has_open_registry: bool,
    form: &'a Form,
}

impl TokensPage<'_> {
    fn expiry(&self, token: &Token) -> String {
        token.expires_at.as_ref().map_or_else(|| "Never".to_owned(), |end| self.visit.clock.text(end))
    }

    fn status(&self, token: &Token) -> Option<Badge> {
        let now = self.visit.clock.now;
        if token.expires_at.as_ref().is_some_and(|end| timestamp(end) <= now) {
            return Some(Badge::new(Sign::No, "Expired"));
        }
        expires_soon(token, now).then(|| Badge::new(Sign::Warn, "Expires soon"))
    }

    /// When the secret from before the last rotation stops working. `None` if no earlier secret works.
    fn overlap_end(&self, token: &Token) -> Option<String> {
        let clock = &self.visit.clock;
        token.previous_expires_at.as_ref().filter(|end| clock.now < timestamp(end)).map(|end| clock.text(end))
    }

    fn access(&self, token: &Token) -> String {
        access(token, &self.groups)
    }

    fn is_own(&self, token: &Token) -> bool {
        self.visit.caller.token_id == Some(token.id)
    }

    /// The admin token has a form of its own.
    fn can_rotate(&self, token: &Token) -> bool {
        token.name != ADMIN_TOKEN_NAME
    }
}

#[derive(Template)]
#[template(path = "settings/own_token.html")]
struct OwnTokenPage<'a> {
    visit: &'a Visit,
}

#[derive(Template)]
#[template(path = "settings/worker_token.html")]
struct WorkerPage<'a> {
    scope: &'a Scope,
    path: &'static str,
    action: String,
    back: String,
    form: &'a Form,
}

#[derive(Template)]
#[template(path = "settings/rotate_token.html")]
struct RotatePage<'a> {
    /// When the secret that the form replaces was issued.
    issued_at: &'a Time,
    headline: Headline,
    form: &'a Form,
}

#[derive(Template)]
#[template(path = "settings/token_value.html")]
struct TokenValuePage {
    headline: Headline,
    value: Command,
    login: Command,
}

#[derive(Template)]
#[template(path = "settings/worker_value.html")]
struct WorkerValuePage {
    headline: Headline,
    value: Command,
    run: Command,
    checks: String,
}

/// The initial values of a form for a new token.
fn defaults(visit: &Visit) -> Fields {
    Fields::of("expires_at", Day(Day::of(visit.clock.now).0 + limits::TOKEN_DAYS_DEFAULT))
}

pub async fn show(visit: Visit) -> Result {
    if !visit.is_admin() {
        return TOKENS.frame(&visit).await.page(&OwnTokenPage { visit: &visit });
    }
    if visit.query.has("check") {
        return show_worker_form(visit).await;
    }

    list(&visit, &Form::new(defaults(&visit).with("group_id", visit.query.text("group")))).await
}

async fn list(visit: &Visit, form: &Form) -> Result {
    let query = GroupQuery { group_id: visit.query.optional("group").as_deref().map(GroupName::from) };
    let mut all = List::read(&visit.api, v1::LIST_TOKENS.fields(&query)).await?;
    let now = visit.clock.now;
    all.entries.sort_by_cached_key(|token| (!expires_soon(token, now), token.name.clone()));
    let (headline, is_sorted) = (headline(&all.entries, now), all.is_complete());

    let groups = Groups::read(visit).await?;
    if let Some(text) = visit.query.optional("q") {
        all.entries.retain(|token| is_match(token, &access(token, &groups), &text));
        all.total = all.entries.len();
    }

    let rows = Pager::page(TOKENS.path, &visit.query, "tokens", all.total);
    let tokens = all.rows(&visit.api, rows.range()).await?;
    let has_open_registry = visit.registries().await?.iter().any(|registry| !registry.needs_token);
    let page = TokensPage { visit, headline, tokens, is_sorted, rows, groups, has_open_registry, form };
    TOKENS.frame(visit).await.form_page(form, &page)
}

/// What a token may do, such as "reader in shop".
fn access(token: &Token, groups: &Groups) -> String {
    let role = token.check.as_ref().map_or_else(|| token.role.to_string(), |check| format!("worker for “{check}”"));
    if token.all_groups {
        return format!("{role} in all groups");
    }
    if groups.are_several() { format!("{role} in {}", groups.path(&token.group_id)) } else { role }
}

/// Whether each word of `search` occurs in the token's name or in the description of its access, ignoring case.
fn is_match(token: &Token, access: &str, search: &str) -> bool {
    let row = format!("{} {access}", token.name).to_lowercase();
    search.to_lowercase().split_whitespace().all(|word| row.contains(word))
}

fn expires_soon(token: &Token, now: Timestamp) -> bool {
    token
        .expires_at
        .as_ref()
        .map(timestamp)
        .is_some_and(|end| now < end && now.days_until(end) < limits::EXPIRY_WARNING_DAYS)
}

fn headline(tokens: &[Token], now: Timestamp) -> Headline {
    let headline = Headline::new("Tokens", "A token is a password for docker login, the API and this web interface.");
    match tokens.iter().filter(|token| expires_soon(token, now)).count() as u64 {
        0 => headline,
        count => headline.with_badge(Sign::Warn, format!("{} expiring soon", counted(count, "token"))),
    }
}

fn value_page(visit: &Visit, frame: Frame<'_>, headline: Headline, value: &str) -> Result {
    let login =
        Command::new(format!("echo {value} | docker login {} --username ci --password-stdin", visit.quoted_host()));
    frame.page(&TokenValuePage { headline, value: Command::new(value), login })
}

/// Shows a new secret and its expiry, with the command that uses it: `docker login`, or the one that starts a worker.
fn secret_page(visit: &Visit, frame: Frame<'_>, new: &NewToken, status: &str, detail: &str) -> Result {
    let token = &new.common;
    let expiry = match &token.expires_at {
        Some(end) => format!("It expires on {}.", visit.clock.format(timestamp(end), "%-d %B %Y at %H:%M")),
        None => "It never expires.".to_owned(),
    };
    let headline = Headline::new(format!("Token “{}”", token.name), format!("{COPY_NOW} {expiry} {detail}").trim_end());
    let headline = headline.with_badge(Sign::Well, status);
    let Some(check) = &token.check else { return value_page(visit, frame, headline, &new.token) };

    frame.page(&WorkerValuePage {
        headline,
        value: Command::new(&new.token),
        run: worker_command(visit, check),
        checks: Fields::of("group", token.group_id).link(CHECKS),
    })
}

pub async fn create(visit: Visit) -> Result {
    let (group_id, role) = group_and_role(&visit)?;
    match create_token(&visit, group_id, role, None).await {
        Ok(response) => Ok(response),
        Err(error) => list(&visit, &Form::refused(&visit.form, error)?).await,
    }
}

async fn create_token(visit: &Visit, group_id: GroupName, role: Role, check: Option<String>) -> Result {
    let form = &visit.form;
    let never_expires = form.has("never_expires");
    let name = form.optional("name").or_else(|| check.as_ref().map(|check| format!("{check}-worker")));
    let fields = TokenSpec {
        all_groups: (check.is_some() && form.has("all_groups")).then_some(true),
        check,
        name: name.unwrap_or_default(),
        group_id,
        role,
        expires_at: if never_expires { None } else { form.optional("expires_at") },
        expires_in_seconds: None,
        never_expires: Some(never_expires),
        token: None,
    };
    let new = visit.api.call(v1::CREATE_TOKEN.fields(&fields)).await?;

    let frame = TOKENS.frame(visit).await;
    secret_page(visit, frame, &new, "Created", "")
}

pub async fn show_worker_form(visit: Visit) -> Result {
    visit.check_admin()?;
    let scope = Scope::of(&visit).await?;
    let mut fields = defaults(&visit).with("check", visit.query.text("check"));
    if visit.query.has("all_groups") {
        fields = fields.with("all_groups", true);
    }
    worker_form(&visit, &scope, &Form::new(fields)).await
}

async fn worker_form(visit: &Visit, scope: &Scope, form: &Form) -> Result {
    let page = WorkerPage { scope, path: WORKER, action: scope.link(WORKER), back: TOKENS.path.to_owned(), form };
    TOKENS.frame(visit).await.form_page(form, &page)
}

pub async fn create_worker(visit: Visit) -> Result {
    visit.check_admin()?;
    let scope = Scope::of(&visit).await?;

    // Without a check, the API would create an ordinary token that can pull everything.
    let created = match visit.form.optional("check") {
        Some(check) => create_token(&visit, scope.id(), Role::Reader, Some(check)).await,
        None => Err(PageError::field("check", "is required")),
    };
    match created {
        Ok(response) => Ok(response),
        Err(error) => worker_form(&visit, &scope, &Form::refused(&visit.form, error)?).await,
    }
}

pub async fn create_login(visit: Visit) -> Result {
    let login = visit.api.call(v1::CREATE_LOGIN_TOKEN).await?;
    let end = visit.clock.format(timestamp(&login.expires_at), "%H:%M");
    let detail = format!("This token can pull the same images as you until {end}. It cannot make changes.");
    let frame = TOKENS.frame(&visit).await;
    value_page(&visit, frame, Headline::new("Login token", detail).with_badge(Sign::Well, "Created"), &login.token)
}

pub async fn revoke(visit: Visit, Path(id): Path<u64>) -> Result {
    let token = visit.api.call(v1::SHOW_TOKEN.id(id)).await?;

    let own = if visit.caller.token_id == Some(id) {
        "You are signed in with this token, so you will need another one to sign in again. "
    } else {
        ""
    };
    let last_use = match &token.last_used_at {
        Some(at) => format!("This token was last used on {}.", visit.clock.format(timestamp(at), "%-d %B %Y at %H:%M")),
        None => "This token has never been used.".to_owned(),
    };
    let all = if token.role == Role::Admin { visit.list(v1::LIST_TOKENS.unfiltered()).await? } else { Vec::new() };
    let lockout = token.lockout_warning(&all, visit.clock.now).map(|text| format!("{text} ")).unwrap_or_default();
    let question = Question::new(
        format!("Revoke “{}”?", token.name),
        format!("{lockout}{own}Pulls and API requests that use it will fail. You cannot undo this."),
        TOKENS.path,
    )
    .with_figures(own.is_empty().then_some(last_use))
    .must_type(&token.name);

    let request = v1::REVOKE_TOKEN.id(id);
    if !question.is_answered(&visit.form) {
        return visit.ask_about(question, request).await;
    }

    let unconfirmed = format::unconfirmed(&visit.api.call(request).await?.unconfirmed_gateways);
    visit.done(TOKENS.path, format!("Revoked token “{}”.{unconfirmed}", token.name))
}

pub async fn show_rotation(visit: Visit, Path(id): Path<u64>) -> Result {
    let token = visit.api.call(v1::SHOW_TOKEN.id(id)).await?;
    let lifetime = if token.expires_at.is_some() { " Its lifetime starts again." } else { "" };
    let headline = Headline::new(
        format!("Token “{}”", token.name),
        format!(
            "Rotating gives the token a new secret, and keeps its name, role and team.{lifetime} Both secrets can work \
             for a while, so that you have time to update your clients."
        ),
    );
    let form = Form::new(Fields::of("overlap_seconds", limits::TOKEN_OVERLAP_DEFAULT.as_secs()));
    let issued_at = token.rotated_at.as_ref().unwrap_or(&token.created_at);
    TOKENS.frame(&visit).await.page(&RotatePage { issued_at, headline, form: &form })
}

pub async fn rotate(visit: Visit, Path(id): Path<u64>) -> Result {
    // The rotation may invalidate the visitor's own secret, so the API is not called after it.
    let frame = TOKENS.frame(&visit).await;
    let fields = RotateToken {
        overlap_seconds: visit.form.parsed("overlap_seconds"),
        if_issued_at: visit.form.time("issued_at"),
        ..RotateToken::default()
    };
    let RotatedToken { new, unconfirmed_gateways } = visit.api.call(v1::ROTATE_TOKEN.id(id).fields(&fields)).await?;

    let overlap_end = new.common.previous_expires_at.as_ref().map(timestamp);
    let detail = match overlap_end.filter(|end| fields.overlap_seconds != Some(0) && visit.clock.now < *end) {
        Some(end) => format!("The previous secret works until {}.", visit.clock.format(end, "%-d %B %Y at %H:%M")),
        None => "The previous secret no longer works.".to_owned(),
    };
    let detail = detail + &format::unconfirmed(&unconfirmed_gateways);
    let mut page = secret_page(&visit, frame, &new, "Rotated", &detail)?;

    if visit.caller.token_id == Some(id) {
        page.headers_mut().append(SET_COOKIE, session_cookie(&visit, Some(id), &Secret::new(new.token))?);
    }
    Ok(page)
}

pub async fn replace_admin(visit: Visit) -> Result {
    visit.check_admin()?;
    let question = Question::new(
        "Replace the admin token?",
        "The current admin token stops working immediately, so you must update every script and client that uses it. \
         The new token is shown once, and you stay signed in.",
        TOKENS.path,
    )
    .must_type(ADMIN_TOKEN_NAME);
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    // The visitor may be signed in with the token that is replaced, so the API is not called after that.
    let frame = TOKENS.frame(&visit).await;
    let RotatedToken { new, unconfirmed_gateways } = visit.api.call(v1::ROTATE_ADMIN_TOKEN).await?;
    let detail = "Roadstead does not update the file or secret that holds the previous token, so save it there too.";
    let detail = format!("{detail}{}", format::unconfirmed(&unconfirmed_gateways));
    let mut page = secret_page(&visit, frame, &new, "Replaced", &detail)?;

    let caller = &visit.caller;
    if caller.token_id.is_some() && caller.name == new.common.name && caller.group_id == new.common.group_id {
        page.headers_mut().append(SET_COOKIE, session_cookie(&visit, Some(new.common.id), &Secret::new(new.token))?);
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use roadstead_proto::time::DAY;

    use super::*;

    #[test]
    fn the_badge_counts_the_tokens_that_expire_soon() {
        let day = |number: u32| Timestamp(0).after(DAY * number);
        let token = |end: &Option<u32>| Token {
            check: None,
            all_groups: false,
            id: 1,
            name: "ci".to_owned(),
            group_id: 1,
            role: Role::Reader,
            created_at: Time::default(),
            expires_at: end.map(|end| day(end).into()),
            last_used_at: None,
            previous_expires_at: None,
            rotated_at: None,
        };

        for (ends, expected) in [
            (&[Some(100)][..], None),
            (&[None, Some(130)], None),
            (&[None, Some(129)], Some("1 token expiring soon")),
            (&[Some(101), Some(114)], Some("2 tokens expiring soon")),
        ] {
            assert_eq!(headline(&ends.iter().map(token).collect::<Vec<_>>(), day(100)).status(), expected);
        }
    }

    #[test]
    fn the_rotation_form_offers_the_default_overlap() {
        assert!(
            OVERLAPS.iter().any(|(seconds, _)| seconds.parse::<u64>() == Ok(limits::TOKEN_OVERLAP_DEFAULT.as_secs()))
        );
    }
}
