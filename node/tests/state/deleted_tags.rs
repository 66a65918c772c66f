//! A tag that is deleted on request keeps its history if a cooldown needs it.

use roadstead_proto::cache::entry::ContentKind;
use roadstead_proto::configuration::ConfigurationQuota;
use roadstead_proto::configuration::rule::GroupRules;
use roadstead_proto::metadata::command::Command;
use roadstead_state::read;

use crate::state_fixture::{StateFixture, tag};

#[test]
fn a_tag_with_one_image_keeps_its_history_only_under_a_cooldown() {
    for (rule, keeps_cooldowns, is_kept) in [
        ("cooldown ** 3d", true, true),
        ("cooldown ** 3d", false, false),
        ("cooldown ** 0s", true, false),
        ("cooldown **:latest 3d", true, false),
    ] {
        let mut state = StateFixture::new();
        let registry = state.registry("default", "all");
        let entry = tag(state.upstream(registry, "hub"), "app", "1");
        let rules = GroupRules::new(vec![rule.parse().unwrap()]).unwrap();
        let (unpinned, if_rules) = Default::default();
        state.propose(Command::ChangeRules { group: state.group(&entry), rules, unpinned, if_rules }).unwrap();
        state.pull(&entry, b"manifest", ContentKind::Manifest);

        let deletion = Command::Within {
            quota: ConfigurationQuota { per_group: u64::MAX, total: u64::MAX },
            open_shared_upstreams: false,
            if_unchanged_since: None,
            remembers_removals: true,
            keeps_cooldowns,
            searched_max: None,
            command: Box::new(Command::PurgeEntry(entry.clone())),
        };
        state.propose(deletion).unwrap();

        let row = read::tag_entry(&state.rows, entry.upstream, &entry.repository, &"1".parse().unwrap()).unwrap();
        assert_eq!((row.is_some(), state.live().len()), (is_kept, 0), "{rule}");
    }
}
