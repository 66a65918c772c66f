//! The request of a signed-in visitor as page handlers receive it, with helpers for calling the API and building
//! responses.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use askama::DynTemplate;
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::response::{IntoResponse as _, Redirect, Response};
use futures::StreamExt as _;
use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, SET_COOKIE};
use http::request::Parts;
use roadstead_api::client::ResponseError;
use roadstead_api::hazard::{PreviewFields, PreviewStep};
use roadstead_api::{
    Caller, FullRegistry, FullUpstream, Group, GroupName, INCOMPLETE_HEADER, LinkFields, Request, Role,
    SharedLinkFields, csv, v1,
};
use roadstead_proto::time::Timestamp;
use serde::de::DeserializeOwned;

use crate::api::{Api, LIST_MAX};
use crate::browser::{Browser, NOTICE};
use crate::components::{Question, accepted_hazards};
use crate::error::{PageError, Result};
use crate::layout;

/// Maximum length of the message that the next page shows. It is stored in a cookie, and browsers drop cookies above 4
/// KiB.
const NOTICE_CHARACTERS_MAX: usize = 300;

/// A request from a signed-in visitor, with an API client that uses the visitor's credentials. Dereferences to its
/// [`Browser`].
#[derive(Clone)]
pub struct Visit {
    pub api: Api,
    pub caller: Caller,
    pub browser: Arc<Browser>,
    pub session_ends_at: Timestamp,
}

impl Deref for Visit {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.browser
    }
}

impl<S: Sync> FromRequestParts<S> for Visit {
    type Rejection = PageError;

    async fn from_request_parts(head: &mut Parts, _: &S) -> Result<Self> {
        head.extensions.remove().ok_or_else(|| PageError::new(StatusCode::UNAUTHORIZED, ""))
    }
}

impl Visit {
    pub fn is_admin(&self) -> bool {
        self.caller.role == Role::Admin
    }

    /// Whether pages should mention groups, because the installation has several. The visitor may see only its own.
    pub fn has_groups(&self) -> bool {
        !self.caller.is_only_group
    }

    /// Whether there are groups whose objects and pulls the visitor cannot see.
    pub fn is_confined(&self) -> bool {
        self.has_groups() && !self.is_admin()
    }

    /// Whether the visitor may change the objects of its own group. This only decides what a page offers; the API
    /// enforces the role.
    pub fn is_maintainer(&self) -> bool {
        self.caller.role >= Role::Maintainer
    }

    /// Whether the visitor may read the audit log, and who pulled what.
    pub fn is_auditor(&self) -> bool {
        self.caller.role >= Role::Auditor
    }

    /// Whether the visitor may change the objects of `group`. This only decides what a page offers; the API enforces
    /// the role.
    pub fn may_change(&self, group: u64) -> bool {
        self.is_admin() || (self.is_maintainer() && self.caller.group_id == group)
    }

    /// Whether `group` is the company, and there are other groups that its policy binds.
    pub fn binds_others(&self, group: u64) -> bool {
        self.has_groups() && GroupName::Id(group).is_company()
    }

    /// Whether the visitor may change what applies to all registries of `group`, such as its pins. If that binds other
    /// groups too, only an admin may.
    pub fn may_change_all(&self, group: u64) -> bool {
        self.is_admin() || (self.may_change(group) && !self.binds_others(group))
    }

    /// Whether `upstream` belongs to another group than the visitor's. The visitor may then not see its cached images.
    /// Always false for an admin.
    pub fn is_foreign(&self, upstream: &FullUpstream) -> bool {
        !self.is_admin() && upstream.common.group_id != self.caller.group_id
    }

    /// Reads a paginated list from the API, up to 2,000 entries.
    pub async fn list<T: DeserializeOwned>(&self, request: Request<Vec<T>>) -> Result<Vec<T>> {
        Ok(self.api.list(request, LIST_MAX).await?.entries)
    }

    pub async fn groups(&self) -> Result<Vec<Group>> {
        self.list(v1::LIST_GROUPS).await
    }

    /// The ID of the group that the query's `group` names by ID or path, or else of the visitor's own group.
    pub async fn chosen_group(&self) -> Result<u64> {
        match self.query.optional("group").as_deref().map(GroupName::from) {
            None => Ok(self.caller.group_id),
            Some(GroupName::Id(id)) => Ok(id),
            Some(GroupName::Path(path)) => {
                let found = self.groups().await?.into_iter().find(|group| group.path == path);
                found.map(|group| group.id).ok_or_else(PageError::not_found)
            }
        }
    }

    pub async fn registries(&self) -> Result<Vec<FullRegistry>> {
        self.list(v1::LIST_REGISTRIES.unfiltered()).await
    }

    pub async fn upstreams(&self) -> Result<Vec<FullUpstream>> {
        self.list(v1::LIST_UPSTREAMS.unfiltered()).await
    }

    pub async fn registry(&self, id: u64) -> Result<FullRegistry> {
        self.api.call(v1::SHOW_REGISTRY.id(id)).await
    }

    /// Reads a registry, and fails with 403 unless the visitor may change it.
    pub async fn changeable_registry(&self, id: u64) -> Result<FullRegistry> {
        let registry = self.registry(id).await?;
        self.check_may_change(registry.common.group_id)?;
        Ok(registry)
    }

    /// Reads an upstream. It may belong to another group, if a registry of the visitor's group uses it.
    pub async fn upstream(&self, id: u64) -> Result<FullUpstream> {
        self.api.call(v1::SHOW_UPSTREAM.id(id)).await
    }

    /// Appends an existing upstream to a registry. This may expose another group's upstream to anonymous clients; an
    /// admin confirms that with the form field `open_shared_upstreams`.
    pub async fn link_upstream(&self, registry_id: u64, upstream_id: u64) -> Result<()> {
        let common = LinkFields { registry_id, upstream_id };
        let fields = SharedLinkFields { common, open_shared_upstreams: self.form.parsed("open_shared_upstreams") };
        self.api.call(v1::CREATE_LINK.fields(&fields)).await.map(drop)
    }

    /// Fails with 403 unless the visitor may change the objects of `group`.
    pub fn check_may_change(&self, group: u64) -> Result<()> {
        if self.may_change(group) { Ok(()) } else { Err(PageError::new(StatusCode::FORBIDDEN, "")) }
    }

    /// Fails with 403 unless the visitor is an admin. Handlers call this first, so that no other visitor is asked to
    /// confirm an action that the API would refuse.
    pub fn check_admin(&self) -> Result<()> {
        if self.is_admin() { Ok(()) } else { Err(PageError::new(StatusCode::FORBIDDEN, "")) }
    }

    /// Renders `content` inside the common page frame, with the menu for this visitor.
    pub fn page(&self, title: &str, content: &dyn DynTemplate) -> Result {
        layout::render(self, Some(&self.caller), title, content)
    }

    /// Redirects to `next` after a form has changed something. A cookie carries `notice` to that page, which shows it
    /// once.
    pub fn done(&self, next: &str, notice: impl AsRef<str>) -> Result {
        let notice: String = notice.as_ref().chars().take(NOTICE_CHARACTERS_MAX).collect();
        let cookie = self.set_cookie(NOTICE, &notice, Duration::from_secs(30));
        Ok(([(SET_COOKIE, cookie)], Redirect::to(next)).into_response())
    }

    /// Sends an API request for CSV, and returns its response to the browser as the file `<name>.csv`.
    ///
    /// An incomplete report is named `<name>-incomplete.csv`, because a warning inside the file would break parsers.
    pub async fn download<T>(&self, request: Request<T>, name: &'static str) -> Result {
        let mut answer = self.api.send(request.read_as()).await?;
        answer.headers_mut().remove(CONTENT_LENGTH);
        let mark = futures::stream::iter([Ok(csv::BYTE_ORDER_MARK.into())]);
        let answer = answer.map(|body| Body::from_stream(mark.chain(body.into_data_stream())));

        let suffix = if answer.headers().contains_key(INCOMPLETE_HEADER) { "-incomplete" } else { "" };
        Ok(([(CONTENT_DISPOSITION, format!("attachment; filename=\"{name}{suffix}.csv\""))], answer).into_response())
    }

    /// Returns the confirmation page for `question`, or `None` if the submitted form is already confirmed. The
    /// confirmation page submits the same form again, with the answer added.
    pub fn ask(&self, question: Question) -> Result<Option<Response>> {
        if question.is_answered(&self.form) {
            return Ok(None);
        }
        self.page(&question.title, &question.page(&self.form, &[], &self.clock)).map(Some)
    }

    /// Returns the confirmation page for `question`. Once the visitor has confirmed, sends `request` instead, and
    /// redirects to `next` with `notice`. The page includes the hazards of the request, so that one question is enough.
    pub async fn ask_and_call<T: DeserializeOwned>(
        &self,
        question: Question,
        request: Request<T>,
        next: &str,
        notice: &str,
    ) -> Result {
        if question.is_answered(&self.form) {
            self.api.call(request).await?;
            return self.done(next, notice);
        }
        self.ask_about(question, request).await
    }

    /// Returns the confirmation page for `question`, with the hazards of `request`.
    pub async fn ask_about<T>(&self, question: Question, request: Request<T>) -> Result {
        if !request.operation.can_be_previewed() {
            return self.page(&question.title, &question.page(&self.form, &[], &self.clock));
        }
        self.ask_about_all(question, vec![request.into()]).await
    }

    /// Returns the confirmation page for `question`, with the hazards of several requests.
    pub async fn ask_about_all(&self, question: Question, steps: Vec<PreviewStep>) -> Result {
        let hazards = self.api.call(v1::PREVIEW_CHANGES.fields(&PreviewFields { steps })).await?.hazards;
        self.page(&question.title, &question.page(&self.form, &hazards, &self.clock))
    }

    /// Fails if the API would refuse one of these requests, so that a refused form has sent none of them.
    pub async fn check_all(&self, steps: Vec<PreviewStep>) -> Result<()> {
        let preview = self.api.call(v1::PREVIEW_CHANGES.fields(&PreviewFields { steps })).await?;
        match preview.into_error(&accepted_hazards(&self.form)) {
            Some(error) => Err(ResponseError::Api(Box::new(error)).into()),
            None => Ok(()),
        }
    }
}
