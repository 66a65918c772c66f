//! What a page gets of a request with a session, and how it answers.

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use askama::DynTemplate;
use axum::extract::FromRequestParts;
use axum::response::{IntoResponse as _, Redirect, Response};
use http::StatusCode;
use http::header::{CONTENT_DISPOSITION, SET_COOKIE};
use http::request::Parts;
use roadstead_api::{Caller, FullRegistry, FullUpstream, Group, Request, Role, v1};
use roadstead_proto::time::Timestamp;
use serde::de::DeserializeOwned;

use crate::api::{Api, LIST_MAX};
use crate::browser::{Browser, NOTICE};
use crate::components::Question;
use crate::error::{PageError, Result};
use crate::layout;

/// Browsers drop a cookie above 4 KiB.
const NOTICE_CHARACTERS_MAX: usize = 300;

/// A request with a session. Dereferences to its [`Browser`].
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

    /// Whether the visitor may change the objects of its own group. Only decides which buttons a page has.
    pub fn is_maintainer(&self) -> bool {
        self.caller.role != Role::Reader
    }

    /// The same for the objects of a given group.
    pub fn may_change(&self, group: u64) -> bool {
        self.is_admin() || (self.is_maintainer() && self.caller.group_id == group)
    }

    /// Whether an upstream belongs to another group, so that the visitor does not see its cache.
    pub fn is_foreign(&self, upstream: &FullUpstream) -> bool {
        !self.is_admin() && upstream.common.group_id != self.caller.group_id
    }

    /// The first 2,000 entries of a list.
    pub async fn list<T: DeserializeOwned>(&self, request: Request<Vec<T>>) -> Result<Vec<T>> {
        Ok(self.api.list(request, LIST_MAX).await?.entries)
    }

    pub async fn groups(&self) -> Result<Vec<Group>> {
        self.list(v1::LIST_GROUPS).await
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

    /// Also finds an upstream that another group shares.
    pub async fn upstream(&self, id: u64) -> Result<FullUpstream> {
        self.api.call(v1::SHOW_UPSTREAM.id(id)).await
    }

    /// Refuses the form of an object that the visitor cannot change.
    pub fn check_may_change(&self, group: u64) -> Result<()> {
        if self.may_change(group) { Ok(()) } else { Err(PageError::new(StatusCode::FORBIDDEN, "")) }
    }

    /// Answers with a page in the layout.
    pub fn page(&self, title: &str, content: &dyn DynTemplate) -> Result {
        layout::render(self, Some(&self.caller), title, content)
    }

    /// Answers a form that has changed something. The next page shows the notice once.
    pub fn done(&self, next: &str, notice: impl AsRef<str>) -> Result {
        let notice: String = notice.as_ref().chars().take(NOTICE_CHARACTERS_MAX).collect();
        let cookie = self.set_cookie(NOTICE, &notice, Duration::from_secs(30));
        Ok(([(SET_COOKIE, cookie)], Redirect::to(next)).into_response())
    }

    /// Passes an answer of the API on as a file, such as CSV.
    pub async fn download<T>(&self, request: Request<T>, file_name: &'static str) -> Result {
        let answer = self.api.send(request.read_as()).await?;
        Ok(([(CONTENT_DISPOSITION, format!("attachment; filename=\"{file_name}\""))], answer).into_response())
    }

    /// The page that asks the question, or `None` if the form already has the answer. That page sends the same form again.
    pub fn ask(&self, question: Question) -> Result<Option<Response>> {
        if question.is_answered(&self.form) {
            return Ok(None);
        }
        self.page(&question.title, &question.page(&self.form)).map(Some)
    }
}
