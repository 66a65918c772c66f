//! `roadstead usage`.

use super::console::Console;
use crate::test_env::TAG;

#[tokio::test(flavor = "multi_thread")]
async fn each_question_is_answered_in_a_sentence() {
    let console = Console::new().await;
    for _ in 0..3 {
        console.env.pull(&console.roadstead, TAG).await;
    }
    let image = &console.env.image;
    let size = image.manifest().bytes().len() as u64 + image.blobs().map(|blob| blob.size()).sum::<u64>();
    console.until(|| console.json(&["usage", "savings"])["total"]["served_bytes"] == 3 * size).await;

    for (arguments, start) in [
        (&["savings", "--by", "registry", "--price-per-gb", "0.09"][..], "The cache saved "),
        (&["pull-limit", "--upstream", "1"], "anonymous caused 1 of 1 manifest download from upstream "),
        (&["savings", "--to", "2020-01-01"], "Nothing was served or downloaded between "),
    ] {
        let text = console.does(&[&["usage"][..], arguments].concat());
        assert!(text.starts_with(start), "{arguments:?}: {text}");
    }

    assert!(console.does(&["usage", "savings", "--price-per-gb", "0.09"]).contains("MONEY"));
    let without_price = console.does(&["usage", "savings"]);
    assert!(!without_price.contains('$') && !without_price.contains("MONEY"), "{without_price}");

    assert!(console.fails(64, &["usage", "savings", "--from", "yesterday"]).contains("expected a date"));
}
