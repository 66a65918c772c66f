//! The operator's message that is shown at the top of every page (`--ui-banner`).

use pulldown_cmark::{Event, Parser, Tag, TagEnd, html};

/// Renders Markdown as one line of HTML. Only emphasis, code, and links to a path or a web address are kept. Raw HTML
/// is escaped, and any other markup is reduced to its text.
pub fn render(markdown: &str) -> String {
    let mut events = Vec::new();
    let mut is_link = false;
    for event in Parser::new(markdown) {
        match event {
            Event::Start(Tag::Link { ref dest_url, .. }) => {
                is_link = ["/", "https://", "http://"].iter().any(|start| dest_url.starts_with(start));
                events.extend(is_link.then_some(event));
            }
            Event::End(TagEnd::Link) => events.extend(is_link.then_some(event)),
            Event::Text(_)
            | Event::Code(_)
            | Event::Start(Tag::Emphasis | Tag::Strong)
            | Event::End(TagEnd::Emphasis | TagEnd::Strong) => events.push(event),
            Event::Html(text) | Event::InlineHtml(text) => events.push(Event::Text(text)),
            _ => events.push(Event::Text(" ".into())),
        }
    }

    let mut html = String::new();
    html::push_html(&mut html, events.into_iter());
    html.trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emphasis_and_links_are_kept() {
        assert_eq!(
            render("**Staging.** See [the plan](https://wiki.example/plan)\nor [help](/ui/help)."),
            "<strong>Staging.</strong> See <a href=\"https://wiki.example/plan\">the plan</a> \
             or <a href=\"/ui/help\">help</a>."
        );
    }

    #[test]
    fn html_scripts_and_pictures_become_text() {
        assert_eq!(render("a <b>b</b>"), "a &lt;b&gt;b&lt;/b&gt;");
        assert_eq!(render("<script>a</script>"), "&lt;script&gt;a&lt;/script&gt;");
        assert_eq!(render("[a](javascript:b)"), "a");
        assert_eq!(render("# ![a](https://other.example/a.png)"), "a");
    }
}
