//! `rule` and `tag`, and the rules of a registry in files.

use roadstead_synthetic::image::Image;

use super::console::Console;
use crate::world::TAG;

const IMAGE: &str = "library/demo:1";

/// The tag has pointed to the image of the world, and points to the returned digest now.
async fn with_moved_tag() -> (Console, String) {
    let console = Console::new().await;
    console.world.pull(&console.roadstead, TAG).await;
    let newer = Image::builder(77).layers(&[100]).build();
    console.world.upstream.push("library/demo", TAG, &newer);
    console.does(&["image", "warm", IMAGE]);
    console.until(|| console.json(&["tag", "history", IMAGE])["history"][1].is_object()).await;
    (console, newer.digest().to_owned())
}

async fn served(console: &Console) -> String {
    let response = console.world.get(&console.roadstead, &format!("manifests/{TAG}")).await;
    response.headers()["docker-content-digest"].to_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_command_rolls_a_tag_back_and_the_next_apply_leaves_that_alone() {
    let (console, newer) = with_moved_tag().await;
    let older = console.world.image.digest();
    let pinned = console.does(&["tag", "pin", IMAGE, "--reason", "it crashes"]);
    assert!(pinned.lines().any(|line| line.starts_with(older) && line.ends_with("  served")), "{pinned}");
    console.does(&["tag", "pin", IMAGE, "--reason", "a repeated command goes back no further"]);
    assert_eq!(served(&console).await, older);

    let file = "[[registry]]\nname = 'default'\nupstreams = ['local']\nrules = [{ effect = 'warn', image = 'a', teams = ['shop'], from = '2030-01-01T00:00:00Z' }]";
    let file = console.world.write("rules.toml", file);
    assert!(console.does(&["apply", "--file", &file]).contains("rule + warn a from 2030-01-01 for shop"));
    assert!(!console.does(&["apply", "--file", &file]).contains("rule"));
    assert_eq!(served(&console).await, older);
    assert!(console.does(&["apply", "--file", &file, "--prune", "--dry-run"]).contains("rule - pin library/demo:1"));
    let exported = console.world.write("exported.toml", &console.does(&["export"]));
    assert!(!console.does(&["apply", "--file", &exported, "--prune"]).contains("rule"));

    console.does(&["tag", "unpin", IMAGE]);
    assert_eq!(served(&console).await, newer);
    assert!(console.fails(1, &["tag", "unpin", IMAGE]).contains("is not pinned"));
    assert!(console.fails(1, &["tag", "pin", IMAGE, "zz", "--reason", "x"]).contains("roadstead tag history"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cooldown_is_added_explained_released_and_removed() {
    let (console, newer) = with_moved_tag().await;
    assert!(
        console
            .does(&["rule", "add", "cooldown ** 72h", "--reason", "poisoned releases"])
            .contains("The rule was added to registry `default`.")
    );
    let again = console.does(&["rule", "add", "cooldown ** 3d", "--reason", "poisoned releases"]);
    assert!(again.contains("in place of `cooldown ** 3d`"), "{again}");
    assert!(console.does(&["rule", "list"]).contains("1       cooldown ** 3d  poisoned releases"));
    assert_eq!(served(&console).await, console.world.image.digest());
    assert!(console.does(&["image", "explain", IMAGE]).contains(&format!("The newer image {newer} is held until")));

    console.does(&["tag", "release", IMAGE]);
    assert_eq!(served(&console).await, newer);
    assert_eq!(console.does(&["rule", "remove", "1"]), "Removed: cooldown ** 3d\n");
    assert!(console.fails(1, &["rule", "remove", "cooldown ** 3d"]).contains("does not have"));
    assert!(console.fails(64, &["rule", "add", "replace a b"]).contains("replace IMAGE[:TAG] with IMAGE[:TAG]"));
    assert!(console.does(&["rule", "try", "warn demo"]).contains("`demo` does not match `library/demo`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_back_selects_no_held_image() {
    let (console, _) = with_moved_tag().await;
    console.does(&["rule", "add", "cooldown ** 3d"]);
    console.does(&["tag", "release", IMAGE]);
    assert!(console.fails(1, &["tag", "pin", IMAGE, "--reason", "it crashes"]).contains("a cooldown holds it"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_up_downloads_the_held_image_too() {
    let (console, _) = with_moved_tag().await;
    console.does(&["rule", "add", "cooldown ** 3d"]);
    let held = Image::builder(78).layers(&[100]).build();
    console.world.upstream.push("library/demo", TAG, &held);
    console.does(&["image", "warm", IMAGE]);
    console.world.upstream.clear();
    let layer = console.world.get(&console.roadstead, &format!("blobs/{}", held.layers()[0].digest())).await;
    assert_eq!(layer.status(), 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_a_replaced_name_deletes_the_tag_of_the_replacement() {
    let (console, _) = with_moved_tag().await;
    console.does(&["rule", "add", &format!("replace old/app:7 with {IMAGE}")]);
    console.does(&["image", "delete", "old/app:7"]);
    console.until(|| console.json(&["tag", "history", IMAGE])["history"][0].is_null()).await;
}
