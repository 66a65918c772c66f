//! What the commands say after a crash.

use super::console::Console;
use crate::test_env::TAG;

#[tokio::test(flavor = "multi_thread")]
async fn after_a_crash_the_pulls_are_counted_again_and_the_gap_fails_all_but_a_recall() {
    let Console { env, roadstead } = Console::new().await;
    env.pull(&roadstead, TAG).await;
    // A search would also send the counts, so the file is watched instead.
    let is_logged = || {
        let files = std::fs::read_dir(env.data("audit")).unwrap();
        files
            .flat_map(|file| std::fs::read_to_string(file.unwrap().path()))
            .any(|text| text.contains(env.image.digest()))
    };
    roadstead_testkit::eventually("the pull is in the audit log", async || is_logged()).await;
    roadstead.kill();
    let console = Console { roadstead: env.start(), env };
    let digest = console.env.image.digest();

    let is_counted = async || console.types(&["image", "who", digest]).out.contains("Pulled by 1 team");
    roadstead_testkit::eventually("the pull is counted again", is_counted).await;
    for command in [&["image", "who", digest][..], &["image", "pulled"], &["audit"], &["audit", "--export", "csv"]] {
        let said = console.types(command);
        assert_eq!(said.code, Some(1), "{said:?}");
        assert!(said.err.contains("the result is incomplete"), "{said:?}");
        assert!((said.out.clone() + &said.err).contains("may be missing, because"), "{said:?}");
    }

    let who = console.types(&["image", "who", digest]);
    assert!(who.out.matches("may be missing, because").count() == 1 && !who.out.contains("were lost"), "{who:?}");
    assert!(who.err.contains("--from TIME"), "{who:?}");

    let recalled = console.does(&["image", "recall", digest, "--reason", "test", "--yes"]);
    assert!(recalled.contains("may be incomplete") && recalled.contains("Pulled by 1 team"), "{recalled}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_leaves_no_gap() {
    let console = Console::new().await;
    console.env.pull(&console.roadstead, TAG).await;
    let console = console.restarted();

    for command in [&["image", "pulled"][..], &["audit"], &["audit", "--export", "csv"]] {
        let said = console.types(command);
        assert_eq!((said.code, said.err.as_str()), (Some(0), ""), "{said:?}");
        assert!(!said.out.is_empty());
    }
}
