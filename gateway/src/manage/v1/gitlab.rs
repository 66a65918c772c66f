//! The GitLab instance whose job tokens are accepted: I3.

use roadstead_proto::domain::command::Command;
use roadstead_proto::domain::configuration::Configuration;
use roadstead_proto::domain::identity::{self, ProjectRules};
use roadstead_proto::domain::principal::Role;

use crate::api::{self, GitLab, GitLabChange, ProjectRule};
use crate::audit::record::RuleChanges;
use crate::manage::endpoint::Endpoint;
use crate::manage::error::ApiError;
use crate::manage::reply::Reply;
use crate::manage::request::{Call, find_group};
use crate::manage::serve::Route;

const PATH: &str = "/api/v1/gitlab";

pub(super) fn routes() -> Vec<Route> {
    vec![
        Route::new(
            Endpoint::get("I3-show", PATH, "Show the GitLab instance whose job tokens are accepted")
                .role(Role::Admin)
                .may_miss()
                .answers::<GitLab>(),
            show,
        ),
        Route::with(
            Endpoint::put("I3-replace", PATH, "Accept the job tokens of a GitLab instance")
                .role(Role::Admin)
                .may_miss()
                .answers::<GitLab>(),
            replace,
        ),
        Route::new(Endpoint::delete("I3-delete", PATH, "Stop accepting job tokens").role(Role::Admin), delete),
    ]
}

fn rules(rules: &[ProjectRule], configuration: &Configuration) -> Result<ProjectRules, ApiError> {
    let parse = |(number, rule): (usize, &ProjectRule)| {
        let refused = |error| ApiError::field("rules", format_args!("rule {number}: project {error}"));
        Ok(identity::ProjectRule {
            project: rule.project.parse().map_err(refused)?,
            group: find_group(configuration, &rule.group_id)?.id,
            role: rule.role.into(),
        })
    };
    let parsed = (1..).zip(rules).map(parse).collect::<Result<_, ApiError>>()?;
    ProjectRules::new(parsed).map_err(|error| ApiError::field("rules", error))
}

fn shown(configuration: &Configuration) -> Result<Reply, ApiError> {
    Reply::json(&GitLab::from(configuration.gitlab.as_ref().ok_or(ApiError::NotFound)?))
}

async fn show(call: Call) -> Result<Reply, ApiError> {
    call.authorise_admin()?;
    shown(&call.configuration().await?)
}

async fn replace(call: Call, GitLabChange { settings, if_updated_at }: GitLabChange) -> Result<Reply, ApiError> {
    call.authorise_admin()?;
    let _exclusive = call.manage.gitlab_change.lock().await;
    let configuration = call.configuration().await?;
    let stored = configuration.gitlab.as_ref();
    let url = settings.url.parse().map_err(|error| ApiError::field("url", error))?;
    let rules = rules(&settings.rules, &configuration)?;
    let before = stored.map(|instance| instance.rules.as_slice()).unwrap_or_default();
    let changes = RuleChanges::between(before, rules.as_slice(), |rule| {
        format!("{} as {} in group {}", rule.project, api::Role::from(rule.role), rule.group.0)
    });
    let command = Command::PutGitLab { url, rules };
    call.refuse_if_changed(&command, if_updated_at.as_ref(), stored.map(|instance| instance.updated_at)).await?;
    let (_, configuration) = call.change_rules(command, changes).await?;
    shown(&configuration)
}

async fn delete(call: Call) -> Result<Reply, ApiError> {
    call.authorise_admin()?;
    call.change(Command::DeleteGitLab).await?;
    Ok(Reply::empty())
}
