//! Defines `Call`, the context that every API handler receives: the caller, the requested page, and shared helper methods.

mod company;
mod edit;
mod examination;
mod group_isolation;
mod pinned_images;
mod purges;

use std::net::IpAddr;
use std::ops::Deref;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use http::Uri;
use roadstead_access::authentication::AuthenticatedPrincipal;
use roadstead_api::hazard::AcceptedHazards;
use roadstead_api::{ChangeLine, GroupName, RuleChanges, Time};
use roadstead_base::limits::concurrency::Slot;
use roadstead_metadata::snapshot::Snapshot;
use roadstead_proto::cache::entry::EntryRef;
use roadstead_proto::configuration::registry::{Group, GroupId};
use roadstead_proto::configuration::token::Role;
use roadstead_proto::configuration::{Configuration, ConfigurationQuota};
use roadstead_proto::epoch::Revision;
use roadstead_proto::limits;
use roadstead_proto::metadata::MetaError;
use roadstead_proto::metadata::command::Command;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::metadata::query::{CachedEntryQuery, Consistency};
use roadstead_proto::metadata::refusal::Refusal;
use roadstead_proto::time::Timestamp;
use roadstead_records::audit::record::ChangeRecord;
use serde::Serialize;
use tracing::{info, warn};

pub(crate) use self::edit::CHANGE_TRIES_MAX;
use self::examination::Examined;
pub(crate) use self::examination::{may_be_hazardous, may_displace};
pub(crate) use self::purges::Purged;
use crate::audited_changes::{AuditedChange, created_id, described, recalled_repository};
use crate::audited_values::{self, Settings, cut, may_change_access, only_blocks};
use crate::error::{ApiError, ErrorFormat};
use crate::hazards::Displacement;
use crate::pagination::{ListExtent, PageParams};
use crate::reply::Reply;
use crate::services::{
    AccessServices, CommonServices, DiagnosisServices, MaintenanceServices, ReportServices, Services, SettingsServices,
};
use crate::sources::forgetting;
use crate::steps::{Staged, StepContext};

/// The key under which admins take turns. No group has this ID.
const ADMINS: GroupId = GroupId(0);

pub(crate) const NO_ROOM_FOR_RECORDS: &str = "too many changes were made today, and the audit log has no room for more: ask an admin, or try again after midnight UTC";

/// A call of the management API with verified credentials and parsed parameters.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) common: Arc<CommonServices>,
    pub(crate) caller: AuthenticatedPrincipal,
    /// The caller's address.
    pub(crate) client: IpAddr,
    /// The requested page of a list.
    pub(crate) page: PageParams,
    /// The names of the parameters in the query and body, for the audit log. The values are not kept, because they may
    /// be secret.
    pub(crate) fields: Vec<String>,
    /// The URL at which clients reach this gateway.
    pub(crate) base: String,
    pub(crate) uri: Uri,
    /// The role that the endpoint requires.
    pub(crate) role: Role,
    /// Whether the endpoint keeps working for as long as the nodes have no quorum.
    pub(crate) outlives_quorum: bool,
    pub(crate) request: http::HeaderValue,
    pub(crate) error_format: ErrorFormat,
    /// The group of the objects that the call is about, for the audit log.
    pub(crate) about: OnceLock<GroupId>,
    /// The kinds of hazards that the call's changes may have.
    pub(crate) accepted: AcceptedHazards,
    /// Whether private names keep their sources when a change displaces them. Otherwise that is a hazard, and accepting
    /// it forgets these sources.
    pub(crate) keeps_sources: bool,
    /// Set if the call is a [step](crate::steps). It then sees the result of the earlier steps, and changes nothing.
    pub(crate) step: Option<StepContext>,
}

/// An API call, together with the services `S` that its handler needs (for example those for reports).
#[derive(Clone)]
pub(crate) struct CallWith<S> {
    call: Call,
    pub(crate) services: S,
}

impl<S> Deref for CallWith<S> {
    type Target = Call;

    fn deref(&self) -> &Call {
        &self.call
    }
}

/// The first argument of a handler. Its type selects the services that the handler gets.
pub(crate) trait FromCall: 'static {
    fn from_call(call: Call, services: &Arc<Services>) -> Self;
}

impl FromCall for Call {
    fn from_call(call: Call, _: &Arc<Services>) -> Self {
        call
    }
}

/// A call whose handler combines several families of endpoints.
pub(crate) type AllServicesCall = CallWith<Arc<Services>>;

impl FromCall for AllServicesCall {
    fn from_call(call: Call, services: &Arc<Services>) -> Self {
        Self { call, services: Arc::clone(services) }
    }
}

macro_rules! calls {
    ($($name:ident = $services:ty, $field:ident;)*) => {$(
        pub(crate) type $name = CallWith<Arc<$services>>;

        impl FromCall for $name {
            fn from_call(call: Call, services: &Arc<Services>) -> Self {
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

#[derive(Debug, Clone, Default)]
pub(crate) struct ChangeOptions {
    /// The rules that the change adds and removes, for the audit log.
    pub(crate) rules: Option<RuleChanges>,
    /// Confirms that this change may give anonymous clients access to an upstream that belongs to another group. The
    /// flag is ignored unless the caller is an admin.
    pub(crate) open_shared_upstreams: bool,
}

/// A change that has been applied.
struct Applied {
    outcome: Outcome,
    configuration: Configuration,
    /// The private names that it has displaced with the caller's consent.
    displaced: Vec<Displacement>,
}

impl Call {
    /// Completes when long-running work for this call must stop: the gateway is shutting down, or the caller has lost
    /// its role or group.
    pub(crate) fn until_end(&self) -> impl Future<Output = ()> + Send + use<> {
        let common = Arc::clone(&self.common);
        let caller = self.caller.clone();
        async move {
            tokio::select! {
                () = common.draining.cancelled() => {}
                () = common.snapshots.wait_until(|snapshot| has_lost_rights(&caller, snapshot)) => {}
            }
        }
    }

    /// Fails if the caller has lost its role or group since the call began.
    pub(crate) fn check_rights_unchanged(&self) -> Result<(), ApiError> {
        if has_lost_rights(&self.caller, &self.snapshot()) { Err(ApiError::Unauthorized) } else { Ok(()) }
    }

    /// Whether the call is a step of a transaction, which checks some things only for its result.
    pub(crate) fn is_in_transaction(&self) -> bool {
        self.step.as_ref().is_some_and(|step| step.is_in_transaction)
    }

    pub(crate) fn is_admin(&self) -> bool {
        self.caller.role == Role::Admin
    }

    pub(crate) fn now(&self) -> Timestamp {
        self.common.clock.now()
    }

    /// The configuration that this gateway uses for pulls. It may lag behind [`Self::configuration`].
    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.common.snapshots.current()
    }

    pub(crate) async fn configuration(&self) -> Result<Arc<Configuration>, ApiError> {
        if let Some(step) = &self.step {
            return Ok(Arc::clone(&step.configuration));
        }
        // Asking the nodes would only wait for those that are gone, and the others may be behind this gateway.
        if self.outlives_quorum && self.common.snapshots.contact().is_without_quorum() {
            return Ok(self.common.snapshots.configuration());
        }
        Ok(Arc::new(self.common.configuration().await?))
    }

    /// The configuration for a page of a report. Reading the newest one for every page would make a long report cost more
    /// as the configuration grows, so the pages after the first get the one that this gateway uses for pulls.
    pub(crate) async fn configuration_for_page(&self) -> Result<Arc<Configuration>, ApiError> {
        if self.page.page > 1 {
            return Ok(self.common.snapshots.configuration());
        }
        self.configuration().await
    }

    /// Applies a configuration change and records it in the audit log. Returns its outcome and the new configuration.
    pub(crate) async fn change(&self, command: Command) -> Result<(Outcome, Configuration), ApiError> {
        self.change_with(command, ChangeOptions::default()).await
    }

    /// Applies a change, such as a deletion, whose response has no body.
    pub(crate) async fn execute(&self, command: Command) -> Result<(), ApiError> {
        self.change(command).await?;
        Ok(())
    }

    /// Applies a change that creates or replaces an object. Returns the object's ID and the new configuration.
    pub(crate) async fn save(&self, command: Command) -> Result<(u64, Configuration), ApiError> {
        let (outcome, configuration) = self.change(command).await?;
        let id = created_id(&outcome).ok_or_else(|| ApiError::unexpected(&outcome))?;
        Ok((id, configuration))
    }

    pub(crate) async fn change_with(
        &self,
        command: Command,
        options: ChangeOptions,
    ) -> Result<(Outcome, Configuration), ApiError> {
        if self.may_bind_other_groups(&command) {
            return self.change_as_checked(command, options).await;
        }

        // Concurrent examinations would make each other start again.
        let needs_turn = !self.is_admin() || self.must_examine(&command);
        let turn = if needs_turn { self.take_turn().await } else { None };
        self.change_in_turn(turn, command, options, None).await
    }

    /// Waits for the other changes of the caller's group, or of admins, at this gateway. A step does not wait.
    pub(crate) async fn take_turn(&self) -> Option<Slot> {
        if self.step.is_some() {
            return None;
        }
        Some(self.common.change_turns.take(&self.limited_group().unwrap_or(ADMINS)).await)
    }

    /// If `based_on` is set, fails with [`ApiError::Changed`] if the configuration has changed since that revision.
    async fn change_in_turn(
        &self,
        turn: Option<Slot>,
        command: Command,
        options: ChangeOptions,
        based_on: Option<Revision>,
    ) -> Result<(Outcome, Configuration), ApiError> {
        self.protect_other_groups(&command).await?;
        if let Some(purged) = Purged::by(&command) {
            self.examine_purge(purged).await?;
            // A purge changes nothing in the configuration of a preview.
            if let Some(step) = &self.step {
                return Ok((Outcome::Done, Configuration::clone(&step.configuration)));
            }
        }
        if self.step.is_some() {
            let staged =
                Staged { command, options, about: self.about.get().copied(), keeps_sources: self.keeps_sources };
            return Err(ApiError::Staged(Box::new(staged)));
        }
        if !self.can_confirm() && may_be_hazardous(&command) {
            self.protect_pins_from(&command).await?;
        }

        if let Some(group) = self.limited_group()
            && may_change_access(&command)
            && !self.common.audit.has_room_for_change(group, options.rules.is_some())
            && !only_blocks(&command, &self.snapshot())
        {
            self.record(described(&command, None, &self.snapshot()), NO_ROOM_FOR_RECORDS.to_owned()).await;
            return Err(ApiError::field("base", NO_ROOM_FOR_RECORDS));
        }

        // The change runs in its own task, so that it is recorded even if the client disconnects.
        let call = self.clone();
        let task = tokio::spawn(async move {
            let _turn = turn;
            let Applied { outcome, configuration, displaced } =
                call.apply_and_record(command, options, based_on).await?;
            call.forget_sources(displaced).await;
            Ok((outcome, configuration))
        });
        task.await.map_err(ApiError::internal)?
    }

    /// Lets displaced private names follow the new lookup order. A failure does not fail the call, because its change has
    /// been made. The names then keep their sources, which is safe.
    async fn forget_sources(&self, displaced: Vec<Displacement>) {
        for Displacement { registry, repositories, .. } in displaced {
            for command in forgetting(registry, &repositories) {
                if self.apply_and_record(command, ChangeOptions::default(), None).await.is_err() {
                    warn!(request = ?self.request, %registry, "the sources of displaced private names could not be \
                         forgotten: run `roadstead image forget-source` for them");
                    return;
                }
            }
        }
    }

    /// Returns the group whose limits apply to this caller's configuration changes: the caller's own group. `None` for
    /// admins, who have no such limits.
    pub(crate) fn limited_group(&self) -> Option<GroupId> {
        (!self.is_admin()).then_some(self.caller.group)
    }

    async fn apply_and_record(
        &self,
        command: Command,
        ChangeOptions { rules, open_shared_upstreams }: ChangeOptions,
        based_on: Option<Revision>,
    ) -> Result<Applied, ApiError> {
        let principal = self.caller.name();
        let snapshot = self.snapshot();
        let _under_way = self.common.audit.begin_change();

        let (before, applied, displaced) = if self.must_examine(&command) {
            let Examined { before, applied, displaced } =
                self.examine_and_propose(&command, open_shared_upstreams, based_on).await?;
            (Some(before), applied, displaced)
        } else {
            // Reads the configuration before the change, for the audit record. A read without the raft leader is recent
            // enough: it cannot return an older state than the one that the handler has just read.
            let before = match command {
                Command::PurgeEntry(_)
                | Command::ForgetSources { .. }
                | Command::ChangeDecisions { .. }
                | Command::AcceptRepository { .. }
                | Command::VoidResults(_) => None,
                _ => self.common.meta.configuration(Consistency::Local).await.ok(),
            };
            (
                before,
                self.common.meta.propose(self.limited(&command, open_shared_upstreams, based_on)).await,
                Vec::new(),
            )
        };

        // The edit is built again, and only its last attempt belongs in the audit log.
        if based_on.is_some() && applied == Err(MetaError::Refused(Refusal::Changed)) {
            return Err(ApiError::Changed);
        }

        let may_be_applied = !matches!(applied, Err(MetaError::Refused(_)));
        if may_be_applied {
            self.common.changes.fetch_add(1, Ordering::Relaxed);
        }

        let outcome = match &applied {
            Ok(_) => "ok".to_owned(),
            Err(error) => error.without_addresses(),
        };
        let changes_access = may_be_applied && may_change_access(&command);
        let mut change =
            AuditedChange { rules, changes_access, ..described(&command, applied.as_ref().ok(), &snapshot) };
        info!(request = ?self.request, principal.kind = principal.kind.label(), principal.name, path = self.uri.path(), ok = applied.is_ok(), "change");

        let result = match applied {
            Ok(outcome) => self.common.after_a_change().await.map(|after| (outcome, after)),
            Err(error) => Err(error),
        };
        if let Some(before) = &before {
            let after = result.as_ref().ok().map(|(_, after)| Settings::of(after));
            audited_values::complete(&mut change, &command, &Settings::of(before), after.as_ref());
        }
        if let Ok((_, after)) = &result {
            change.related.extend(recalled_repository(&command, after));
        }

        self.record(change, outcome).await;
        let (outcome, configuration) = result.map_err(|error| with_names(error, &snapshot))?;
        Ok(Applied { outcome, configuration, displaced })
    }

    /// The limits on the size of the configuration for this caller.
    pub(crate) fn quota(&self) -> ConfigurationQuota {
        let total = limits::CONFIGURATION_MAX;
        let per_group = if self.is_admin() { total } else { self.common.limits.configuration_per_group };
        ConfigurationQuota { per_group, total }
    }

    /// Wraps a command with the limits of this caller.
    pub(crate) fn limited(
        &self,
        command: &Command,
        open_shared_upstreams: bool,
        if_unchanged_since: Option<Revision>,
    ) -> Command {
        Command::Within {
            quota: self.quota(),
            open_shared_upstreams: open_shared_upstreams && self.is_admin(),
            if_unchanged_since,
            remembers_removals: true,
            keeps_cooldowns: true,
            searched_max: Some(self.common.limits.upstreams_per_registry),
            command: Box::new(command.clone()),
        }
    }

    /// Deletes a cache entry. Returns whether it existed.
    pub(crate) async fn purge_entry(&self, entry: EntryRef) -> Result<bool, ApiError> {
        if self.common.newest_available(&CachedEntryQuery(entry.clone())).await?.is_none() {
            return Ok(false);
        }
        self.change(Command::PurgeEntry(entry)).await?;
        Ok(true)
    }

    /// Fails if the object's `updated_at` differs from the time that the client expects (its parameter
    /// `if_updated_at`). The audit log then records `command` as refused.
    pub(crate) async fn refuse_if_changed(
        &self,
        command: &Command,
        expected: Option<&Time>,
        updated_at: Option<Timestamp>,
    ) -> Result<(), ApiError> {
        let checked = check_unchanged(expected, updated_at);
        if matches!(checked, Err(ApiError::Changed)) {
            self.record(described(command, None, &self.snapshot()), Refusal::Changed.to_string()).await;
        }
        checked
    }

    /// Records in the audit log what the caller did or tried to do.
    pub(crate) async fn record(&self, what: AuditedChange, outcome: String) {
        self.record_with_details(what, outcome, None).await;
    }

    /// Like [`Self::record`]. Admins see `admin_outcome` in place of `outcome`.
    pub(crate) async fn record_with_details(
        &self,
        what: AuditedChange,
        outcome: String,
        admin_outcome: Option<String>,
    ) {
        if self.step.is_some() {
            return;
        }

        let changes_access = what.changes_access;
        let record = self.change_record(what, &outcome, admin_outcome.as_deref());

        // A group without room can still block images. Repeats of that are merged, so that they cannot fill the log.
        let has_room = self.limited_group().is_none_or(|group| self.common.audit.has_room_for_change(group, false));
        if changes_access && has_room {
            self.common.audit.access_change(record, self.limited_group()).await;
        } else {
            self.common.audit.change(record).await;
        }
    }

    pub(crate) fn change_record(
        &self,
        what: AuditedChange,
        outcome: &str,
        admin_outcome: Option<&str>,
    ) -> ChangeRecord {
        let AuditedChange { action, object, related, group, values, mut rules, changes_access: _ } = what;
        for text in rules.iter_mut().flat_map(|rules| rules.added.iter_mut().chain(&mut rules.removed)) {
            *text = cut(text);
        }

        let was_compared = values.is_some();
        let mut changes = values.unwrap_or_default();
        let list_field = if object.kind == "upstream" { "filters" } else { "rules" };
        changes.retain(|change| change.field != list_field || rules.is_none());
        let fields = if was_compared {
            let mut fields: Vec<String> = changes.iter().map(|change| change.field.clone()).collect();
            if rules.is_some() {
                fields.push(list_field.to_owned());
            }
            fields
        } else {
            self.fields.iter().filter(|name| *name != "if_updated_at").cloned().collect()
        };

        let outcome = cut(outcome);
        let admin_outcome = admin_outcome.map(cut);
        ChangeRecord {
            at: self.now(),
            request: self.request.clone(),
            principal: self.caller.name().into(),
            group: group.or_else(|| self.about.get().copied()),
            change: ChangeLine {
                action: action.to_owned(),
                object,
                related,
                fields,
                changes,
                rules,
                outcome,
                admin_outcome,
                client: None,
            },
        }
    }

    /// Answers with the requested page of a list in memory.
    pub(crate) fn page_of<T, B: Serialize>(
        &self,
        all: impl IntoIterator<Item = T>,
        render: impl Fn(T) -> B,
    ) -> Result<Reply<Vec<B>>, ApiError> {
        let (entries, extent) = self.page.cut(all, render);
        self.paged(&entries, extent)
    }

    /// Answers with one page of a list.
    pub(crate) fn paged<R: Serialize>(&self, body: &R, extent: ListExtent) -> Result<Reply<R>, ApiError> {
        Ok(Reply::json(body)?.with(self.page.headers(extent, &self.base, &self.uri)))
    }
}

fn has_lost_rights(caller: &AuthenticatedPrincipal, snapshot: &Snapshot) -> bool {
    let current = caller.renewed(snapshot);
    current.is_none_or(|current| !current.role.includes(caller.role) || current.group != caller.group)
}

/// Checks the parameter `if_updated_at`. `updated_at` is `None` if the object no longer exists.
pub(crate) fn check_unchanged(expected: Option<&Time>, updated_at: Option<Timestamp>) -> Result<(), ApiError> {
    let Some(expected) = expected else { return Ok(()) };
    let expected = Time::parse(expected.as_str()).ok_or_else(|| ApiError::invalid("if_updated_at"))?;
    if updated_at == Some(expected) { Ok(()) } else { Err(ApiError::Changed) }
}

pub(crate) fn find_group<'a>(configuration: &'a Configuration, name: &GroupName) -> Result<&'a Group, ApiError> {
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
        return ApiError::refusal(*refusal, reason);
    }
    error.into()
}
