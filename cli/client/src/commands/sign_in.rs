//! `roadstead sign-in`: lists, adds and removes the rules that admit the tokens of CI systems and identity providers.
//!
//! The API keeps identity providers, their sign-in rules, and the project rules for GitLab's job tokens apart. This
//! command shows them as one list, and creates a provider with its first rule.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use roadstead_api::{
    GITHUB_ISSUER, GitLab, GitLabChange, GitLabSpec, GroupName, IdentityProviderKind, IdentityProviderSpec,
    ProjectRule, Role, SignInRuleSpec, v1,
};
use roadstead_cli_common::api::Api;
use roadstead_cli_common::arguments::named;
use roadstead_cli_common::text_forms::aligned;
use roadstead_proto::metadata::query::DRY_RUN_IDS;
use serde_json::{Value, json};

use crate::consent::Acceptance;
use crate::error::{InputError, Result};
use crate::names::{GROUP, Names};
use crate::output::{CommandOutput, cell, joined, optional};

const ADD_ABOUT: &str = "\
Let jobs, pods or people sign in if their token has certain claims

  roadstead sign-in create gitlab-job 'project=shop/**' --issuer https://gitlab.example.com
  roadstead sign-in create github 'repository=octo-org/*'
  roadstead sign-in create kubernetes kubernetes.io.namespace=builds --issuer URL --audience roadstead
  roadstead sign-in create oidc groups=platform --issuer URL --audience CLIENT_ID --role maintainer

Clients then use their own token as the password.";

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the rules for signing in without a Roadstead token
    List,
    /// Show a sign-in rule
    Show {
        /// The rule, as shown in the first column of `sign-in list`
        rule: String,
    },
    /// Let jobs, pods or people sign in if their token has certain claims
    #[command(long_about = ADD_ABOUT)]
    Create(Box<Flags>),
    /// Delete a sign-in rule, and end the sessions that rely on it
    Delete {
        /// The rule, as shown in the first column of `sign-in list`
        rule: String,
        #[command(flatten)]
        acceptance: Acceptance,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Kind {
    /// A GitLab CI job token
    GitlabJob,
    /// A GitLab CI ID token
    Gitlab,
    /// A GitHub Actions OIDC token
    Github,
    /// A Kubernetes service account token
    Kubernetes,
    /// An ID token from any other provider
    Oidc,
}

#[derive(Debug, clap::Args)]
pub struct Flags {
    /// The kind of token
    #[arg(value_enum)]
    kind: Kind,
    /// The claims that the token must have; * matches within a path segment, and ** matches anything
    #[arg(value_name = "CLAIM=PATTERN", required = true, value_parser = claim)]
    claims: Vec<(String, String)>,
    /// The URL of the identity provider or GitLab instance [default for github: the issuer of github.com]
    #[arg(long, value_name = "URL")]
    issuer: Option<String>,
    /// The audience of the ID token [default: Roadstead's URL]
    #[arg(long)]
    audience: Option<String>,
    /// The name to show on the sign-in page, if the provider is new [default: the issuer]
    #[arg(long)]
    name: Option<String>,
    /// The URL of the provider's signing keys, if the provider is new [default: discovered from the issuer]
    #[arg(long, value_name = "URL")]
    jwks_url: Option<String>,
    /// The group to grant access to, by ID or path
    #[arg(long, default_value = "default")]
    group: GroupName,
    /// The role to grant
    #[arg(long, value_parser = named(Role::ALL, Role::name), default_value = "reader")]
    role: Role,
    #[command(flatten)]
    acceptance: Acceptance,
}

fn claim(text: &str) -> Result<(String, String), &'static str> {
    let (name, pattern) =
        text.split_once('=').ok_or("expected a claim name and a pattern, such as repository=octo-org/*")?;
    Ok((name.to_owned(), pattern.to_owned()))
}

pub async fn run(api: &Api, command: Command) -> Result {
    match command {
        Command::List => {}
        Command::Show { rule } => return show(api, &rule).await,
        Command::Create(flags) => add(api, *flags).await?,
        Command::Delete { rule, acceptance } => remove(api, &rule, &acceptance).await?,
    }
    list(api).await
}

async fn gitlab(api: &Api) -> Result<Option<GitLab>> {
    match api.call("list the rules for job tokens", v1::SHOW_GITLAB).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found?.into_value())),
    }
}

const HEADINGS: [&str; 6] = ["RULE", "TOKEN", "ISSUER", "CLAIMS", GROUP, "ROLE"];
const TOKEN_COLUMN: usize = 1;

/// The sign-in rules of both kinds.
struct Listing {
    headings: Vec<&'static str>,
    /// The cells of each rule, and the rule as JSON.
    rules: Vec<(Vec<String>, Value)>,
    /// The API's responses.
    json: Value,
}

async fn list(api: &Api) -> Result {
    let Listing { mut headings, mut rules, json } = load(api).await?;
    let fields = Vec::from_iter(headings.iter().map(|name| name.to_lowercase()));
    let rows = rules.iter().map(|(cells, _)| Value::from_iter(fields.iter().cloned().zip(cells.clone()))).collect();

    let text = if rules.is_empty() {
        "Only Roadstead tokens are accepted. To add a sign-in rule, see `roadstead sign-in create --help`.\n".to_owned()
    } else {
        // A table has no room for the kind of token and its audience, so only `show` has them.
        headings.remove(TOKEN_COLUMN);
        for (cells, _) in &mut rules {
            cells.remove(TOKEN_COLUMN);
        }
        aligned(&headings, rules.into_iter().map(|(cells, _)| cells))
    };
    Ok(CommandOutput::new(text, json).with_rows(rows).with_fields(fields))
}

async fn show(api: &Api, rule: &str) -> Result {
    let rule = cell(rule);
    let Listing { headings, rules, .. } = load(api).await?;
    let found = rules.into_iter().find(|(cells, _)| cells[0] == rule);
    let (cells, json) = found.with_context(|| format!("there is no rule `{rule}`; see `roadstead sign-in list`"))?;

    let lines = headings.iter().zip(cells).map(|(heading, value)| format!("{heading:<6}  {value}\n"));
    Ok(CommandOutput::new(lines.collect::<String>(), json))
}

async fn load(api: &Api) -> Result<Listing> {
    let providers = api.call("list the identity providers", v1::LIST_IDENTITY_PROVIDERS).await?;
    let rules = api.call("list the sign-in rules", v1::LIST_SIGN_IN_RULES).await?;
    let gitlab = gitlab(api).await?;
    let names = Names::of_groups(api).await?;

    let group = |group: &GroupName| group.to_string().parse().map_or_else(|_| cell(group), |id| names.group(id));
    let mut lines = Vec::new();
    for stored in rules.iter() {
        let rule = &stored.settings;
        let provider = providers.iter().find(|provider| provider.id == rule.provider_id);
        let token = provider.map(|provider| format!("ID token for {}", provider.settings.audience)).unwrap_or_default();
        let issuer = optional(provider.map(|provider| &provider.settings.issuer));
        let claims = joined(rule.claims.iter().map(|(name, pattern)| format!("{name}={pattern}")));
        lines.push((
            vec![cell(stored.id), cell(token), issuer, claims, group(&rule.group_id), cell(rule.role)],
            json!(stored),
        ));
    }
    for GitLabSpec { url, rules } in gitlab.iter().map(|instance| &instance.settings) {
        lines.extend(rules.iter().map(|rule| {
            let ProjectRule { project, group_id, role } = rule;
            let claims = cell(format!("project={project}"));
            (vec![cell(project), "job token".to_owned(), cell(url), claims, group(group_id), cell(role)], json!(rule))
        }));
    }

    let mut headings = HEADINGS.to_vec();
    if let Some(hidden) = headings.iter().position(|heading| !names.shows_column(heading)) {
        headings.remove(hidden);
        for (cells, _) in &mut lines {
            cells.remove(hidden);
        }
    }

    let (providers, rules) = (providers.into_json(), rules.into_json());
    let json = json!({ "identity_providers": providers, "sign_in_rules": rules, "gitlab": gitlab });
    Ok(Listing { headings, rules: lines, json })
}

async fn add(api: &Api, flags: Flags) -> Result<()> {
    let Flags { kind, claims, issuer, audience, name, jwks_url, group: group_id, role, acceptance } = flags;
    let issuer = match issuer {
        Some(issuer) => issuer,
        None if kind == Kind::Github => GITHUB_ISSUER.to_owned(),
        None => bail!(InputError::Invalid("specify the provider's URL with --issuer".to_owned())),
    };

    let number = claims.len();
    let claims = BTreeMap::from_iter(claims);
    ensure!(
        claims.len() == number,
        InputError::Invalid("the same claim is given twice; create a separate rule for each value".to_owned())
    );

    let is_job_token = kind == Kind::GitlabJob;
    let kind = match kind {
        Kind::Gitlab | Kind::GitlabJob => IdentityProviderKind::GitLab,
        Kind::Github => IdentityProviderKind::GitHub,
        Kind::Kubernetes => IdentityProviderKind::Kubernetes,
        Kind::Oidc => IdentityProviderKind::Generic,
    };

    if is_job_token {
        let project = match claims.get("project") {
            Some(project) if number == 1 => project.clone(),
            _ => {
                bail!(InputError::Invalid("a job token has only the claim `project`, as in project=shop/**".to_owned()))
            }
        };
        return add_project(api, issuer, ProjectRule { project, group_id, role }, &acceptance).await;
    }

    let audience = audience.unwrap_or_else(|| api.url().to_owned());
    let providers = api.call("list the identity providers", v1::LIST_IDENTITY_PROVIDERS).await?;
    let stored =
        providers.iter().find(|provider| provider.settings.issuer == issuer && provider.settings.audience == audience);
    let create_rule = |provider_id| {
        let fields = SignInRuleSpec { provider_id, claims: claims.clone(), group_id: group_id.clone(), role };
        v1::CREATE_SIGN_IN_RULE.fields(&fields)
    };
    if let Some(stored) = stored {
        return acceptance.call(api, "add the rule", create_rule(stored.id)).await.map(drop);
    }

    let is_known = providers.iter().any(|provider| provider.settings.issuer == issuer);
    let name = name.unwrap_or_else(|| if is_known { format!("{issuer} for {audience}") } else { issuer.clone() });
    let create_provider =
        v1::CREATE_IDENTITY_PROVIDER.fields(&IdentityProviderSpec { name, kind, issuer, audience, jwks_url });

    // The user is asked before the provider is created, so that a refusal leaves nothing behind.
    let steps = vec![create_provider.clone().into(), create_rule(DRY_RUN_IDS + 1).into()];
    let accepted = acceptance.check_all(api, "add the rule", steps).await?;

    let provider_id = api.call("add the identity provider", create_provider).await?.id;
    let created = api.accepting(accepted).call("add the rule", create_rule(provider_id)).await;
    if created.is_err() {
        drop(api.call("delete the new identity provider", v1::DELETE_IDENTITY_PROVIDER.id(provider_id)).await);
    }
    Ok(created.map(drop)?)
}

async fn add_project(api: &Api, url: String, rule: ProjectRule, acceptance: &Acceptance) -> Result<()> {
    let mut rules = Vec::new();
    let mut if_updated_at = None;
    if let Some(GitLab { settings, updated_at }) = gitlab(api).await? {
        ensure!(
            settings.rules.is_empty() || settings.url.trim_end_matches('/') == url.trim_end_matches('/'),
            "job tokens can be accepted from only one GitLab instance, which is {}; use ID tokens for other instances",
            cell(settings.url)
        );
        (rules, if_updated_at) = (settings.rules, Some(updated_at));
    }

    rules.retain(|other| other.project != rule.project);
    rules.push(rule);
    let change = GitLabChange::guarded(GitLabSpec { url, rules }, if_updated_at);
    acceptance.call(api, "add the rule", v1::REPLACE_GITLAB.fields(&change)).await?;
    Ok(())
}

async fn remove(api: &Api, rule: &str, acceptance: &Acceptance) -> Result<()> {
    if let Ok(id) = rule.parse() {
        acceptance.call(api, format!("remove rule {id}"), v1::DELETE_SIGN_IN_RULE.id(id)).await?;
        return Ok(());
    }

    let stored =
        gitlab(api).await?.filter(|instance| instance.settings.rules.iter().any(|other| other.project == rule));
    let GitLab { mut settings, updated_at } =
        stored.with_context(|| format!("there is no rule `{}`; see `roadstead sign-in list`", cell(rule)))?;

    settings.rules.retain(|other| other.project != rule);
    let change = GitLabChange::guarded(settings, Some(updated_at));
    acceptance.call(api, "remove the rule", v1::REPLACE_GITLAB.fields(&change)).await?;
    Ok(())
}
