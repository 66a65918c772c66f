//! Defines `Call`, the context that every API handler receives: the caller, the parameters, and shared helper methods.

use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use http::Uri;
use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_api::{self as api, GroupName, PrincipalLine, RuleChanges, Time};
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{Group, GroupId, Registry, RegistryId, UpstreamId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::upstream::Upstream;
use roadstead_proto::configuration::{Configuration, ConfigurationQuota};
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::Consistency;
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::record::ChangeRecord;
use serde::Serialize;
use serde_json::Value;
use tracing::info;

use crate::audited_changes::{AuditedChange, described};
use crate::audited_values::{self, cut, may_change_access};
use crate::error::ApiError;
use crate::pagination::{ListExtent, PageParams};
use crate::reply::Reply;
use crate::services::{
    AccessServices, Common, DiagnosisServices, MaintenanceServices, ReportServices, Services, SettingsServices,
    newest_available,
};

const NO_ROOM_FOR_RECORDS: &str = "the group has made too many changes today, and the audit log has no room for more: ask an admin, or try again after midnight UTC";

/// A call of the management API with verified credentials and parsed parameters.
#[derive(Clone)]
pub(super) struct Call {
    pub(super) common: Arc<Common>,
    pub(super) caller: AuthenticatedPrincipal,
    /// The ID in the path; null if the path has none.
    pub(super) id: Value,
    /// The requested page of a list.
    pub(super) page: PageParams,
    /// The names of the parameters in the query and body, for the audit log. The values are not kept, because they may
    /// be secret.
    pub(super) fields: Vec<String>,
    /// The URL at which clients reach this gateway.
    pub(super) base: String,
    pub(super) uri: Uri,
    /// The role that the endpoint requires.
    pub(super) role: Role,
    pub(super) request: http::HeaderValue,
    /// The group of the objects that the call is about, for the audit log.
    pub(super) about: OnceLock<GroupId>,
}

/// An API call, together with the services `S` that its handler needs (for example those for reports).
pub(super) struct CallWith<S> {
    call: Call,
    pub(super) services: Arc<S>,
}

impl<S> Deref for CallWith<S> {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.call
    }
}

impl<S> Clone for CallWith<S> {
    fn clone(&self) -> Self {
        Self { call: self.call.clone(), services: Arc::clone(&self.services) }
    }
}

/// The first argument of a handler. Its type selects the services that the handler gets.
pub(super) trait FromCall: 'static {
    fn from_call(call: Call, services: &Services) -> Self;
}

impl FromCall for Call {
    fn from_call(call: Call, _: &Services) -> Self {
        call
    }
}

macro_rules! calls {
    ($($name:ident = $services:ty, $field:ident;)*) => {$(
        pub(super) type $name = CallWith<$services>;

        impl FromCall for $name {
            fn from_call(call: Call, services: &Services) -> Self {
                Self { call, services: Arc::clone(&services.$field) }
            }
        }
    )*};
}

calls! {
    SettingsCall = SettingsServices, settings;
    AccessCall = AccessServices, access;
    ReportCall = ReportServices, reports;
    DiagnosisCall = DiagnosisServices, diagnosis;
    MaintenanceCall = MaintenanceServices, maintenance;
}

#[derive(Default)]
pub(super) struct ChangeOptions {
    /// The rules that the change adds and removes, for the audit log.
    pub(super) rules: Option<RuleChanges>,
    /// Confirms that this change may give anonymous clients access to an upstream that belongs to another group. The
    /// flag is ignored unless the caller is an admin.
    pub(super) open_shared_upstreams: bool,
}

impl Call {
    /// Completes when long-running work for this call must stop: the gateway is shutting down, or the caller has lost
    /// its role or group.
    pub(super) fn until_end(&self) -> impl Future<Output = ()> + Send + use<> {
        let common = Arc::clone(&self.common);
        let caller = self.caller.clone();
        async move {
            let has_lost_rights = |snapshot: &Snapshot| {
                let current = caller.renewed(snapshot);
                current.is_none_or(|current| current.role < caller.role || current.group != caller.group)
            };
            tokio::select! {
                () = common.draining.cancelled() => {}
                () = common.snapshots.wait_until(has_lost_rights) => {}
            }
        }
    }

    pub(super) async fn configuration(&self) -> Result<Configuration, ApiError> {
        Ok(self.common.configuration().await?)
    }

    /// Applies a configuration change and records it in the audit log. Returns its outcome and the new configuration.
    pub(super) async fn change(&self, command: Command) -> Result<(Outcome, Configuration), ApiError> {
        self.change_with(command, ChangeOptions::default()).await
    }

    pub(super) async fn change_with(
        &self,
        command: Command,
        options: ChangeOptions,
    ) -> Result<(Outcome, Configuration), ApiError> {
        let mut turn = None;
        if let Some(group) = self.limited_group() {
            turn = Some(self.common.change_turns.take(&group).await);
            if may_change_access(&command) && !self.common.audit.has_room_for_change(group, options.rules.is_some()) {
                let attempt = described(&command, None, &self.common.snapshots.current());
                self.record(attempt, NO_ROOM_FOR_RECORDS.to_owned()).await;
                return Err(ApiError::field("base", NO_ROOM_FOR_RECORDS));
            }
        }
        // The change runs in its own task, so that it is recorded even if the client disconnects.
        let call = self.clone();
        let task = tokio::spawn(async move {
            let _turn = turn;
            call.apply_and_record(command, options).await
        });
        task.await.map_err(ApiError::internal)?
    }

    /// Returns the group whose limits apply to this caller's configuration changes: the caller's own group. `None` for
    /// admins, who have no such limits.
    fn limited_group(&self) -> Option<GroupId> {
        (self.caller.role != Role::Admin).then_some(self.caller.group)
    }

    async fn apply_and_record(
        &self,
        command: Command,
        ChangeOptions { rules, open_shared_upstreams }: ChangeOptions,
    ) -> Result<(Outcome, Configuration), ApiError> {
        let principal = self.caller.name();
        let snapshot = self.common.snapshots.current();
        // Reads the configuration before the change, for the audit record. A read without the raft leader is recent
        // enough: it cannot return an older state than the one that the handler has just read.
        let before = match command {
            Command::PurgeEntry(_) => None,
            _ => self.common.meta.configuration(Consistency::Local).await.ok(),
        };
        let checked = Command::Within {
            quota: self.room(),
            open_shared_upstreams: open_shared_upstreams && self.caller.role == Role::Admin,
            command: Box::new(command.clone()),
        };
        let applied = self.common.meta.propose(checked).await;
        let may_be_applied = !matches!(applied, Err(MetaError::Refused(_)));
        if may_be_applied {
            self.common.changes.fetch_add(1, Ordering::Relaxed);
        }
        let outcome = applied.as_ref().map_or_else(MetaError::without_addresses, |_| "ok".to_owned());
        let changes_access = may_be_applied && may_change_access(&command);
        let mut change =
            AuditedChange { rules, changes_access, ..described(&command, applied.as_ref().ok(), &snapshot) };
        info!(request = ?self.request, principal.kind = principal.kind.label(), principal.name, path = self.uri.path(), ok = applied.is_ok(), "change");
        let result = match applied {
            Ok(outcome) => self.common.after_a_change().await.map(|after| (outcome, after)),
            Err(error) => Err(error),
        };
        if let Some(before) = &before {
            audited_values::complete(&mut change, &command, before, result.as_ref().ok().map(|(_, after)| after));
        }
        self.record(change, outcome).await;
        result.map_err(|error| with_names(error, &snapshot))
    }

    /// Deletes a cache entry. Returns whether it existed.
    pub(super) async fn purge_entry(&self, entry: EntryRef) -> Result<bool, ApiError> {
        if newest_available(|read| self.common.meta.entry(&entry, read)).await?.is_none() {
            return Ok(false);
        }
        self.change(Command::PurgeEntry(entry)).await?;
        Ok(true)
    }

    /// Fails if the object's `updated_at` differs from the time that the client expects (its parameter
    /// `if_updated_at`). The audit log then records `command` as refused.
    pub(super) async fn refuse_if_changed(
        &self,
        command: &Command,
        expected: Option<&Time>,
        updated_at: Option<Timestamp>,
    ) -> Result<(), ApiError> {
        let checked = check_unchanged(expected, updated_at);
        if matches!(checked, Err(ApiError::Changed)) {
            let attempt = described(command, None, &self.common.snapshots.current());
            self.record(attempt, Refusal::Changed.to_string()).await;
        }
        checked
    }

    /// Records in the audit log what the caller did or tried to do.
    pub(super) async fn record(&self, what: AuditedChange, outcome: String) {
        let AuditedChange { action, object, related, group, values, mut rules, changes_access } = what;
        for text in rules.iter_mut().flat_map(|rules| rules.added.iter_mut().chain(&mut rules.removed)) {
            *text = cut(text);
        }
        let was_compared = values.is_some();
        let mut changes = values.unwrap_or_default();
        changes.retain(|change| change.field != "rules" || rules.is_none());
        let fields = if was_compared {
            changes
                .iter()
                .map(|change| change.field.clone())
                .chain(rules.as_ref().map(|_| "rules".to_owned()))
                .collect()
        } else {
            self.fields.iter().filter(|name| *name != "if_updated_at").cloned().collect()
        };
        let record = ChangeRecord {
            at: self.common.clock.now(),
            request: self.request.clone(),
            principal: PrincipalLine::from(self.caller.name()),
            group: group.or_else(|| self.about.get().copied()),
            action: action.to_owned(),
            object,
            related,
            fields,
            changes,
            rules,
            outcome: cut(&outcome),
        };
        if changes_access {
            self.common.audit.access_change(record, self.limited_group()).await;
        } else {
            self.common.audit.change(record).await;
        }
    }

    /// How large the configuration may be after a change by this caller.
    fn room(&self) -> ConfigurationQuota {
        let total = limits::CONFIGURATION_MAX;
        let per_group = match self.caller.role {
            Role::Admin => total,
            Role::Reader | Role::Maintainer => self.common.limits.configuration_per_group,
        };
        ConfigurationQuota { per_group, total }
    }

    /// Checks that the caller can see the group (else 404) and has the role that the endpoint requires (else 403).
    pub(super) fn authorise(&self, group: GroupId) -> Result<(), ApiError> {
        // Remembers the group for the audit record. Only the first group that a call checks is kept, because that is
        // the group of the changed object.
        let _ = self.about.set(group);
        if !self.caller.can_see(group) {
            Err(ApiError::NotFound)
        } else if !self.caller.has_role(self.role, group) {
            Err(ApiError::Forbidden)
        } else {
            Ok(())
        }
    }

    /// The numeric ID in the path.
    pub(super) fn id(&self) -> u64 {
        self.id.as_u64().unwrap_or_default()
    }

    pub(super) fn group_name(&self) -> Result<GroupName, ApiError> {
        serde_json::from_value(self.id.clone()).map_err(|_| ApiError::invalid("id"))
    }

    /// The group in the path, if the caller is authorised for it.
    pub(super) fn group(&self, configuration: &Configuration) -> Result<Group, ApiError> {
        let group = find_group(configuration, &self.group_name()?)?;
        self.authorise(group.id)?;
        Ok(group.clone())
    }

    /// The registry with this number, if the caller is authorised for it.
    pub(super) fn registry(&self, configuration: &Configuration, id: u64) -> Result<Registry, ApiError> {
        let registry = configuration.registry(RegistryId(id)).ok_or(ApiError::NotFound)?;
        self.authorise(registry.group)?;
        Ok(registry.clone())
    }

    /// The upstream with this number, if the caller is authorised for it.
    pub(super) fn upstream(&self, configuration: &Configuration, id: u64) -> Result<Upstream, ApiError> {
        let upstream = configuration.upstream(UpstreamId(id)).ok_or(ApiError::NotFound)?;
        self.authorise(upstream.group)?;
        Ok(upstream.clone())
    }

    /// The registry in the path, if the caller is authorised for it.
    pub(super) async fn registry_in_path(&self) -> Result<Registry, ApiError> {
        self.registry(&self.configuration().await?, self.id())
    }

    /// The upstream in the path, if the caller is authorised for it.
    pub(super) async fn upstream_in_path(&self) -> Result<Upstream, ApiError> {
        self.upstream(&self.configuration().await?, self.id())
    }

    /// Converts an upstream to its API form. The caller's group must own or use the upstream. The user name is removed
    /// if the caller cannot see the owning group.
    pub(super) fn shown_upstream(&self, upstream: &Upstream) -> api::Upstream {
        let shown = api::Upstream::from(upstream);
        if self.caller.can_see(upstream.group) { shown } else { api::Upstream { username: None, ..shown } }
    }

    /// Answers with the requested page of a list in memory.
    pub(super) fn page_of<T, B: Serialize>(
        &self,
        all: impl IntoIterator<Item = T>,
        render: impl Fn(T) -> B,
    ) -> Result<Reply, ApiError> {
        let (entries, extent) = self.page.cut(all, render);
        self.paged(&entries, extent)
    }

    /// Answers with one page of a list.
    pub(super) fn paged(&self, body: &impl Serialize, extent: ListExtent) -> Result<Reply, ApiError> {
        Ok(Reply::json(body)?.with(self.page.headers(extent, &self.base, &self.uri)))
    }
}

/// Checks the parameter `if_updated_at`. `updated_at` is `None` if the object no longer exists.
pub(super) fn check_unchanged(expected: Option<&Time>, updated_at: Option<Timestamp>) -> Result<(), ApiError> {
    match expected {
        Some(expected) if Time::parse(expected.as_str()).is_none() => Err(ApiError::invalid("if_updated_at")),
        Some(expected) if Time::parse(expected.as_str()) != updated_at => Err(ApiError::Changed),
        _ => Ok(()),
    }
}

pub(super) fn find_group<'a>(configuration: &'a Configuration, name: &GroupName) -> Result<&'a Group, ApiError> {
    configuration.groups.iter().find(|group| name.is(group)).ok_or(ApiError::NotFound)
}

/// Converts a metadata error to an API error. If the message mentions another group's upstream by ID, the ID is
/// replaced with the upstream's name. The caller may know that name, because it is an admin or its registry already
/// uses the upstream.
fn with_names(error: MetaError, snapshot: &Snapshot) -> ApiError {
    if let MetaError::Refused(refusal @ Refusal::OpensSharedUpstream(id)) = &error
        && let Some(view) = snapshot.upstream(*id)
    {
        let reason =
            refusal.to_string().replace(&format!("upstream {id}"), &format!("upstream `{}`", view.label.with_group()));
        return ApiError::field(refusal.field().unwrap_or("base"), reason);
    }
    error.into()
}
