//! Stores stories within a fixed space, and searches them.
//!
//! The stories of one group, cause and outcome are a *series*. If space is short, the series that takes most loses its oldest story.
//! So a client that asks for absent tags without end pushes out only other such stories of its own group. Clients
//! without a token have series and a space of their own.

use std::collections::BTreeMap;

use memchr::memmem::Finder;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::story::search::{CAUSES_COUNTED_FOR, FoundStories, StoryQuery};
use roadstead_proto::records::story::{STORIES_BYTES_MAX, Story, StorySpace};
use roadstead_proto::time::{CLOCK_TOLERANCE, Timestamp};
use roadstead_proto::wire::Record;

use crate::rows::{Rows, RowsError, load, store};
use crate::table::{Table, id_key};
use crate::{ApplyError, Context};

/// Rows that a search holds in memory.
const SEARCHED_AT_ONCE: usize = 1000;

/// The key of `Table::StorySpace`, and the prefix of the keys of its stories.
fn series_key(story: &Story) -> Vec<u8> {
    let group = id_key(story.group.map_or(0, |group| group.0));
    [&group, story.cause.name().as_bytes(), &[0, story.has_token().into(), story.has_failed.into()]].concat()
}

fn has_token(series: &[u8]) -> bool {
    matches!(series, [.., 1, _])
}

fn story_key(story: &Story) -> Vec<u8> {
    [&series_key(story)[..], &id_key(story.at.0), story.gateway.as_bytes(), &[0], story.request_id.as_bytes()].concat()
}

fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

pub(crate) fn record(context: &mut Context<'_>, stories: &[Story]) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let mut spaces = BTreeMap::new();
    for (series, space) in context.rows.scan(Table::StorySpace, &[], None, usize::MAX)? {
        spaces.insert(series, StorySpace::decode(&space).map_err(RowsError::new)?.bytes);
    }
    for story in stories {
        // A story from a clock that is ahead would stay the newest of every search.
        let at = if story.at.since(now) > CLOCK_TOLERANCE { now } else { story.at };
        let story = Story { at, ..story.clone() };
        let key = story_key(&story);
        if context.rows.get(Table::Stories, &key)?.is_none() {
            let value = story.encode();
            context.rows.put(Table::Stories, &key, &value)?;
            let series = series_key(&story);
            let bytes = spaces.entry(series.clone()).or_default();
            *bytes += size(&key, &value);
            store(context.rows, Table::StorySpace, &series, &StorySpace { bytes: *bytes })?;
        }
    }
    let (with_token, others): (BTreeMap<_, _>, _) = spaces.into_iter().partition(|(series, _)| has_token(series));
    make_room(context, with_token)?;
    make_room(context, others)?;
    Ok(Outcome::Done)
}

fn make_room(context: &mut Context<'_>, mut spaces: BTreeMap<Vec<u8>, u64>) -> Result<(), RowsError> {
    while spaces.values().sum::<u64>() > STORIES_BYTES_MAX
        && let Some((series, bytes)) = spaces.iter_mut().max_by_key(|(_, bytes)| **bytes)
    {
        let oldest = context.rows.scan(Table::Stories, series, None, 1)?.pop();
        let (key, value) = oldest.ok_or_else(|| RowsError::invalid_key(Table::StorySpace))?;
        *bytes = remove(context, series, &key, &value)?;
    }
    Ok(())
}

/// Removes a story if `is_obsolete` says so. Returns whether it did.
pub(crate) fn remove_if(
    context: &mut Context<'_>,
    key: &[u8],
    value: &[u8],
    is_obsolete: impl FnOnce(&Story) -> bool,
) -> Result<bool, RowsError> {
    let story = Story::decode(value).map_err(RowsError::new)?;
    if !is_obsolete(&story) {
        return Ok(false);
    }
    remove(context, &series_key(&story), key, value).map(|_| true)
}

/// Returns the space that the rest of the series takes.
fn remove(context: &mut Context<'_>, series: &[u8], key: &[u8], value: &[u8]) -> Result<u64, RowsError> {
    context.rows.delete(Table::Stories, key)?;
    let space: StorySpace = load(context.rows, Table::StorySpace, series)?.unwrap_or_default();
    let bytes = space.bytes.saturating_sub(size(key, value));
    match bytes {
        0 => context.rows.delete(Table::StorySpace, series)?,
        _ => store(context.rows, Table::StorySpace, series, &StorySpace { bytes })?,
    }
    Ok(bytes)
}

pub(crate) fn search(rows: &dyn Rows, query: &StoryQuery) -> Result<FoundStories, RowsError> {
    let prefix = query.group.map(|group| id_key(group.0).to_vec()).unwrap_or_default();
    let words = query.terms.words().iter().map(|word| Finder::new(word).into_owned()).collect();
    let mut search = StorySearch { query, words, found: FoundStories::default() };
    for (series, _) in rows.scan(Table::StorySpace, &prefix, None, usize::MAX)? {
        let has_failed = series.last() == Some(&u8::from(true));
        if has_failed || query.last_failures_since.is_none() {
            search.read_series(rows, &series)?;
        }
    }
    Ok(search.found)
}

struct StorySearch<'a> {
    query: &'a StoryQuery,
    /// Those of the terms. An encoded story contains its texts unchanged.
    words: Vec<Finder<'static>>,
    found: FoundStories,
}

impl StorySearch<'_> {
    fn read_series(&mut self, rows: &dyn Rows, series: &[u8]) -> Result<(), RowsError> {
        let mut after = self.query.last_failures_since.map(|since| [series, &id_key(since.0)].concat());
        loop {
            let mut chunk = rows.scan(Table::Stories, series, after.as_deref(), SEARCHED_AT_ONCE)?;
            let mut stories = Vec::new();
            for (key, value) in &chunk {
                let at = key[series.len()..].first_chunk().ok_or_else(|| RowsError::invalid_key(Table::Stories))?;
                if self.may_need(series, Timestamp(u64::from_be_bytes(*at)), value) {
                    stories.push(Story::decode(value).map_err(RowsError::new)?);
                }
            }
            self.found.search(self.query, stories);
            if chunk.len() < SEARCHED_AT_ONCE {
                return Ok(());
            }
            after = chunk.pop().map(|(key, _)| key);
        }
    }

    /// Whether a story may change the result. Decoding all of them would take most of the time of a search.
    fn may_need(&self, series: &[u8], at: Timestamp, encoded: &[u8]) -> bool {
        if self.query.now.since(at) < CAUSES_COUNTED_FOR {
            return true;
        }
        if self.query.terms.is_specific() {
            return self.words.iter().any(|word| word.find(encoded).is_some());
        }
        !self.found.is_full_before(self.query, has_token(series), at)
    }
}
