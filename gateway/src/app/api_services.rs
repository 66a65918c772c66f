//! Gives each part of the management API the services that it uses.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use roadstead_access::authentication::challenge::PublicUrl;
use roadstead_api_server::adoption::tag_lists::TagLists;
use roadstead_api_server::bookmarks::{BOOKMARKS_MAX, Bookmarks};
use roadstead_api_server::limit_readings::LimitReadings;
use roadstead_api_server::node_certificates::NodeCertificates;
use roadstead_api_server::report_cache::ReportCache;
use roadstead_api_server::services as api;
use roadstead_base::limits::concurrency::ConcurrencyLimits;
use roadstead_proto::limits;

use super::fetch_services::FetchServices;
use super::services::Services;

/// Limit on concurrent reports about the stored objects. Each report reads all object records, which takes processor
/// time from pulls.
const STORAGE_COUNTS_MAX: usize = 4;
const STORAGE_COUNTS_OF_A_GROUP_MAX: usize = 2;
/// How long the list of cached images is reused if it is cheap to compute. One web page requests that list several
/// times.
const SMALL_LISTING_KEPT: Duration = Duration::from_secs(1);
/// Limit on concurrent searches in the diagnostic records of failed or slow pulls. One search may read all such
/// records.
const STORY_SEARCHES_MAX: usize = 4;
/// Concurrent computations of tag statuses. Each reads all the images that one group has in use.
const TAG_STATUS_REPORTS_MAX: usize = 2;
/// Concurrent reports on usage. Each holds some weeks of statistics in memory.
const USAGE_REPORTS_MAX: usize = 4;
const USAGE_REPORTS_OF_A_GROUP_MAX: usize = 2;
/// Maximum number of images that the API downloads at the same time ahead of their first pull. Each image needs several
/// downloads.
const WARM_UPS_MAX: usize = 64;
const WARM_UPS_OF_A_GROUP_MAX: usize = 8;

pub(super) fn api_services(services: &Services) -> api::Services {
    let config = &services.config;
    let FetchServices { session, snapshots, clock, client, objects, .. } = services.fetch.clone();
    let usage_reports = ConcurrencyLimits::new(USAGE_REPORTS_MAX, USAGE_REPORTS_OF_A_GROUP_MAX);
    let storage_counts = ConcurrencyLimits::new(STORAGE_COUNTS_MAX, STORAGE_COUNTS_OF_A_GROUP_MAX);

    api::Services {
        common: Arc::new(api::CommonServices {
            meta: Arc::clone(&services.meta),
            snapshots,
            audit: Arc::clone(&services.audit),
            statistics: Arc::clone(&services.statistics),
            completeness: Arc::clone(&services.completeness),
            client: Arc::clone(&client),
            keyring: Arc::clone(&services.keyring),
            clock: Arc::clone(&clock),
            limits: config.limits,
            region: config.region.clone(),
            anonymous_pull: config.anonymous_pull,
            changes: AtomicU64::new(0),
            change_turns: ConcurrencyLimits::new(usize::MAX, 1),
            draining: services.health.draining().clone(),
        }),
        router: api::RouterServices {
            authenticator: Arc::clone(&services.authenticator),
            usage: Arc::clone(&services.usage),
            refused_sign_ins: Arc::clone(&services.refused_sign_ins),
            public_url: PublicUrl::new(config.public_url.clone()),
            buffers: Arc::clone(client.buffers()),
        },
        settings: Arc::new(api::SettingsServices {
            client: Arc::clone(&client),
            resolver: Arc::clone(&services.resolver),
            keyring: Arc::clone(&services.keyring),
            own_secrets: config.own_secrets.clone(),
            connection_tests: ConcurrencyLimits::new(
                limits::CONNECTION_TESTS_MAX,
                limits::CONNECTION_TESTS_OF_A_GROUP_MAX,
            ),
            failures: Arc::clone(&services.failures),
            mirror_registry: config.mirror_registry,
            webhooks: Arc::clone(&services.webhooks),
            entry_bookmarks: Bookmarks::new(BOOKMARKS_MAX, Arc::clone(&clock)),
        }),
        access: Arc::new(api::AccessServices {
            keyring: Arc::clone(&services.keyring),
            expiries: services.expiries.clone(),
            outdated_secrets: Arc::clone(&services.outdated_secrets),
        }),
        reports: Arc::new(api::ReportServices {
            session: Arc::clone(&services.fetch.session),
            nodes: services.nodes.clone(),
            statistics: Arc::clone(&services.statistics),
            audit_reader: Arc::clone(&services.audit_reader),
            stories: Arc::clone(&services.stories),
            objects: Arc::clone(&objects),
            client: Arc::clone(&client),
            resolver: Arc::clone(&services.resolver),
            hardened_tags: TagLists::new(Arc::clone(&client), Arc::clone(&clock)),
            image_listings: ReportCache::new(storage_counts.clone(), SMALL_LISTING_KEPT),
            adoption_reports: ReportCache::new(usage_reports.clone(), Duration::ZERO),
            tag_statuses: ReportCache::new(ConcurrencyLimits::new(TAG_STATUS_REPORTS_MAX, 1), SMALL_LISTING_KEPT),
            storage_counts,
            usage_reports,
        }),
        diagnosis: Arc::new(api::DiagnosisServices {
            stories: Arc::clone(&services.stories),
            pull_health: Arc::clone(&services.pull_health),
            story_searches: ConcurrencyLimits::new(STORY_SEARCHES_MAX, 1),
            audit_reader: Arc::clone(&services.audit_reader),
            objects: Arc::clone(&objects),
            resolver: Arc::clone(&services.resolver),
            admission: Arc::clone(&services.warm_up.admission),
            client: Arc::clone(&client),
            failures: Arc::clone(&services.failures),
            backups: Arc::clone(&services.backups),
            session,
            nodes: services.nodes.clone(),
            node_certificates: NodeCertificates::default(),
            limit_readings: LimitReadings::default(),
        }),
        maintenance: Arc::new(api::MaintenanceServices {
            scrubber: Arc::clone(&services.scrubber),
            backups: Arc::clone(&services.backups),
            warm_up: Arc::clone(&services.warm_up),
            warm_up_turns: ConcurrencyLimits::new(WARM_UPS_MAX, WARM_UPS_OF_A_GROUP_MAX),
        }),
    }
}
