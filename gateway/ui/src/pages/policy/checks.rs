//! The tab that shows the required checks of a group: their queues, workers and results.

use askama::Template;
use roadstead_api::{CheckFilter, CheckQueue, CheckResult, CheckState, GroupQuery, Token, VoidChecks, v1};
use roadstead_proto::configuration::registry::GroupId;
use roadstead_proto::configuration::rule::CheckName;
use roadstead_proto::text::shell_word;

use super::scope::{CHECKS, Scope, WITHHELD};
use crate::components::{Badge, Command, Form, ImageName, Pager, Question, Sign};
use crate::error::{PageError, Result};
use crate::fields::Fields;
use crate::format::{self, counted};
use crate::pages::images::check_sign;
use crate::visit::Visit;

pub const VOID: &str = "/ui/policy/checks/void";
const TOKENS: &str = "/ui/settings/tokens";

#[derive(Template)]
#[template(path = "policy/checks.html")]
struct ChecksTab<'a> {
    visit: &'a Visit,
    scope: &'a Scope,
    queues: Vec<QueueRow>,
    /// The worker tokens on this page. Empty unless the visitor is an admin.
    workers: Vec<Token>,
    worker_pager: Pager,
    results: Vec<ResultRow>,
    result_pager: Pager,
    require_check: String,
    failed_tags: String,
    void: String,
    /// The form that voids the results of a revoked token.
    form: Form,
}

struct QueueRow {
    queue: CheckQueue,
    /// Whether no worker has ever been seen, so that the instructions for starting one are shown unfolded.
    needs_worker: bool,
    token_page: String,
    create_token: Command,
    run_worker: Command,
}

struct ResultRow {
    result: CheckResult,
    image: ImageName,
    badge: Badge,
    detail: String,
}

pub async fn show(visit: Visit) -> Result {
    render(&visit, &Scope::of(&visit).await?, Form::default()).await
}

async fn render(visit: &Visit, scope: &Scope, form: Form) -> Result {
    let queues = visit.api.call(v1::LIST_CHECK_QUEUES.id(scope.id())).await?;

    let number = visit.query.parsed::<usize>("results").unwrap_or(1).max(1);
    let request = v1::LIST_CHECKS.id(scope.id()).fields(&CheckFilter::default()).page(number, Pager::ROWS);
    let results = visit.api.page(request).await?;
    let result_pager = Pager::uncounted(CHECKS, &visit.query, "results", number, results.next().is_some());

    let mut workers = Vec::new();
    if visit.is_admin() {
        workers = visit.list(v1::LIST_TOKENS.fields(&GroupQuery { group_id: Some(scope.id()) })).await?;
        workers.retain(|token| token.check.is_some());
    }
    let worker_pager = Pager::first(10, CHECKS, &visit.query, "workers", workers.len());

    let tab = ChecksTab {
        visit,
        scope,
        queues: queues.into_iter().map(|queue| QueueRow::new(visit, scope, queue)).collect(),
        workers: worker_pager.of(&workers).to_vec(),
        worker_pager,
        results: results.entries.into_iter().map(ResultRow::new).collect(),
        result_pager,
        require_check: scope.require_check(visit),
        failed_tags: scope.link_with(WITHHELD, Fields::of("state", "failed_check")),
        void: scope.link(VOID),
        form,
    };
    scope.tab(visit, CHECKS, &tab)
}

/// An example of the command that starts a worker for `check`, with its token in the file `worker.token`.
pub fn worker_command(visit: &Visit, check: &str) -> Command {
    Command::new(format!(
        "roadstead check run {} --url {} --token-file worker.token -- cosign verify --key vendor.pub {{image}}",
        shell_word(check),
        shell_word(&visit.base_url)
    ))
}

impl QueueRow {
    fn new(visit: &Visit, scope: &Scope, queue: CheckQueue) -> Self {
        // The company's checks need a worker of the company, for all groups.
        let inherited = queue.check.strip_prefix(CheckName::COMPANY_PREFIX);
        let name = inherited.unwrap_or(&queue.check);
        let fields = Fields::of("check", name);
        let (group, token_page) = if inherited.is_some() || scope.binds_others {
            (" --all-groups".to_owned(), fields.with("all_groups", "on").with("group", GroupId::COMPANY).link(TOKENS))
        } else if visit.has_groups() {
            (format!(" --group {}", shell_word(&scope.group.path)), scope.link_with(TOKENS, fields))
        } else {
            (String::new(), scope.link_with(TOKENS, fields))
        };
        let check = shell_word(name);
        let create_token = format!("roadstead token create {check}-worker --check {check}{group} --out worker.token");

        Self {
            needs_worker: queue.worker_active_at.is_none(),
            token_page,
            create_token: Command::new(create_token),
            run_worker: worker_command(visit, name),
            queue,
        }
    }
}

impl ResultRow {
    fn new(result: CheckResult) -> Self {
        let label = match result.state {
            CheckState::Waiting => "Queued",
            CheckState::Running => "Running",
            CheckState::Failed if result.has_passed => "Failed, still served",
            CheckState::Failed => "Failed",
            CheckState::Accepted => "No new findings",
            CheckState::Passed => "Passed",
        };
        let badge = Badge::new(check_sign(result.state, result.has_passed), label);

        let mut details = Vec::new();
        if let Some(findings) = result.blocked_by() {
            // A tolerated digest is served under its own tags, so its findings matter only for other tags.
            let label = if result.state == CheckState::Accepted { "Blocked under other tags by" } else { "Blocked by" };
            details.push(format!("{label} {findings}"));
        } else if result.state == CheckState::Failed && !result.output.is_empty() {
            details.push(result.output.clone());
        }
        details.extend(result.findings.map(|count| counted(u64::from(count), "finding")));
        if !result.passed_by.is_empty() {
            details.push(format!("Passed by {}", format::list(&result.passed_by)));
        }

        let image = ImageName::new(format!("{}@{}", result.name, result.digest));
        Self { result, image, badge, detail: details.join(" · ") }
    }
}

/// Voids the results of a worker token, after a confirmation.
pub async fn void(visit: Visit) -> Result {
    visit.check_admin()?;
    let scope = Scope::of(&visit).await?;
    match void_results(&visit, &scope).await {
        Ok(response) => Ok(response),
        Err(error) => render(&visit, &scope, Form::refused(&visit.form, error)?).await,
    }
}

async fn void_results(visit: &Visit, scope: &Scope) -> Result {
    let worker = visit.form.optional("worker").ok_or_else(|| PageError::field("worker", "can't be blank"))?;
    let tokens = visit.list(v1::LIST_TOKENS.fields(&GroupQuery { group_id: Some(scope.id()) })).await?;
    let exists = tokens.iter().any(|token| token.check.is_some() && token.name == worker);
    let doubt = if exists {
        ""
    } else {
        "There is no worker token with this name. Check it, unless you have revoked the token. "
    };

    let question = Question::new(
        format!("Void the results of “{worker}”?"),
        format!(
            "{doubt}Every digest that this worker passed is checked again, and is not served until it passes. Tags \
             serve an earlier image, or fail if they have none. If the token is compromised, revoke it first."
        ),
        scope.link(CHECKS),
    );
    if let Some(page) = visit.ask(question)? {
        return Ok(page);
    }

    let request = VoidChecks { worker: Some(worker), check: None };
    let voided = visit.api.call(v1::VOID_CHECKS.id(scope.id()).fields(&request)).await?;
    if voided.requeued == 0 && voided.passes == 0 {
        return Err(PageError::field("worker", "no token with this name has passed an image, so nothing was voided"));
    }

    let requeued = counted(voided.requeued, "check");
    visit.done(&scope.link(CHECKS), format!("Queued {requeued} again. Passes voided: {}.", voided.passes))
}
