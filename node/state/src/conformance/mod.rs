//! Conformance suites: every guarantee of [`MetaStore`] and [`Leases`] as a check that any implementation must pass.
//!
//! [`run_all`] runs them. `make` returns a fresh, empty store for each check, and a value that must live as long as the store. The
//! name of each check is printed before it runs, and a failure panics.

mod access;
mod configuration;
mod content;
mod entries;
mod epochs;
mod fleet;
mod helpers;
mod leases;
mod registries;
mod statistics;
mod stories;
mod watching;

use std::future::Future;
use std::ops::Deref;

pub use helpers::largest_upstream;
use roadstead_proto::metadata::{Leases, MetaStore};

/// Runs every check, each on its own store.
pub async fn run_all<S, P, K, F>(make: impl Fn() -> F)
where
    S: MetaStore + Leases,
    P: Deref<Target = S>,
    F: Future<Output = (P, K)>,
{
    macro_rules! run {
        ($($module:ident: $($check:ident),* $(,)?;)*) => {
            $($(
                eprintln!("meta suite: {}", stringify!($check));
                let (store, _guard) = make().await;
                $module::$check(&*store).await;
            )*)*
        };
    }
    run!(
        configuration:
            bootstrap_happens_once,
            a_write_is_read_back,
            a_refused_write_changes_nothing,
            a_full_configuration_is_read;
        registries:
            a_registry_is_created_and_changed,
            link_positions_have_no_gaps,
            deleting_a_registry_deletes_the_upstreams_that_only_it_uses,
            a_change_based_on_an_outdated_read_is_refused;
        access:
            tokens_are_created_used_and_revoked,
            every_change_of_the_configuration_is_announced,
            a_group_has_one_cleanup_policy_which_waits_until_it_is_due;
        leases:
            one_holder_per_key,
            tokens_strictly_increase,
            an_ended_session_releases_its_leases,
            a_new_session_of_a_gateway_ends_the_old_one,
            an_older_token_records_nothing,
            a_wait_ends_when_the_lease_ends,
            a_wait_for_a_held_lease_times_out,
            concurrent_grants_have_distinct_tokens;
        content:
            a_completion_records_tag_route_and_content,
            the_second_writer_of_a_digest_gets_the_object_of_the_first,
            a_damaged_object_is_replaced,
            a_copy_records_only_a_location,
            a_copy_requires_content_access,
            content_access_covers_one_repository,
            content_access_by_head_requires_a_download_from_the_same_registry,
            content_is_shared_by_upstreams_that_could_download_it,
            a_tag_that_was_deleted_upstream_is_marked,
            a_route_counts_negative_answers_and_is_removed_by_a_purge,
            usage_adds_up,
            locations_in_other_regions_are_returned;
        entries:
            entries_are_listed,
            a_new_cluster_lists_its_entries_at_once;
        stories:
            a_story_is_stored_once_and_found_by_its_terms;
        statistics:
            statistics_are_summed_by_period_and_label;
        epochs:
            a_purge_discards_results_of_running_work,
            a_change_of_url_invalidates_all_entries,
            a_change_of_ttl_keeps_all_entries;
        watching:
            watchers_receive_every_change_in_order,
            progress_never_overtakes_a_change;
        fleet:
            a_keep_alive_returns_the_fleet,
            the_status_of_sources_is_merged;
    );
}
