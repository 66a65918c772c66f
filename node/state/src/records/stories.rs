//! Stores and searches stories. A story is the step-by-step record of a request that failed, was slow or met a fault.
//!
//! The total size of the stories is limited. Stories with the same group (tenant), cause and outcome form a *series*.
//! When the limit is exceeded, the oldest story of the largest series is removed. So a client that keeps requesting
//! missing tags displaces only similar stories of its own group. Stories of clients without a token have their own
//! series and their own size limit.

use std::collections::BTreeMap;

use memchr::memmem::Finder;
use roadstead_proto::limits;
use roadstead_proto::metadata::outcome::Outcome;
use roadstead_proto::records::story::search::{FoundStories, StoryQuery};
use roadstead_proto::records::story::{STORIES_BYTES_MAX, Story, StorySpace};
use roadstead_proto::time::{CLOCK_TOLERANCE, Timestamp};
use roadstead_proto::wire::Record;

use crate::rows::{InvalidKey, Rows, RowsError};
use crate::table::{Key as _, Row, STORIES, STORY_SPACE, StoryKey, StorySeries, story_key};
use crate::{ApplyError, Context};

/// How many records of failed or slow requests (stories) a search reads into memory at a time.
const SEARCHED_AT_ONCE: usize = 1000;

/// The space that a row takes, in bytes.
fn size(key: &[u8], value: &[u8]) -> u64 {
    (key.len() + value.len()) as u64
}

pub(crate) fn record(context: &mut Context<'_>, stories: &[Story]) -> Result<Outcome, ApplyError> {
    let now = context.counters.now;
    let mut spaces = BTreeMap::new();
    for row in STORY_SPACE.scan(context.rows, (), None, usize::MAX)? {
        spaces.insert(row.key()?, row.value()?.bytes);
    }

    for story in stories {
        // A time in the future comes from a wrong clock, so the current time is stored instead. Searches list the
        // newest requests first, and this request would otherwise stay at the top.
        let at = if story.at.since(now) > CLOCK_TOLERANCE { now } else { story.at };
        let story = Story { at, ..story.clone() };
        let key = story_key(&story);
        if !STORIES.contains(context.rows, &key)? {
            STORIES.put(context.rows, &key, &story)?;
            let series = StorySeries::of(&story);
            let bytes = spaces.entry(series.clone()).or_default();
            *bytes += size(&STORIES.key_bytes(&key), &story.encode());
            STORY_SPACE.put(context.rows, &series, &StorySpace { bytes: *bytes })?;
        }
    }

    let (with_token, others): (BTreeMap<_, _>, _) = spaces.into_iter().partition(|(series, _)| series.has_token);
    make_room(context, with_token)?;
    make_room(context, others)?;
    Ok(Outcome::Done)
}

fn make_room(context: &mut Context<'_>, mut spaces: BTreeMap<StorySeries, u64>) -> Result<(), RowsError> {
    while spaces.values().sum::<u64>() > STORIES_BYTES_MAX
        && let Some((series, bytes)) = spaces.iter_mut().max_by_key(|(_, bytes)| **bytes)
    {
        let oldest = STORIES.first(context.rows, (series,), None)?;
        let oldest = oldest.ok_or(InvalidKey(STORY_SPACE.id()))?;
        *bytes = remove(context, series, &oldest)?;
    }
    Ok(())
}

/// Removes the record of a failed or slow request (a story) if `is_obsolete` returns `true` for it. Returns whether it
/// was removed.
pub(crate) fn remove_if(
    context: &mut Context<'_>,
    row: &Row<StoryKey, Story>,
    is_obsolete: impl FnOnce(&Story) -> bool,
) -> Result<bool, RowsError> {
    let story = row.value()?;
    if !is_obsolete(&story) {
        return Ok(false);
    }

    remove(context, &StorySeries::of(&story), row)?;
    Ok(true)
}

/// Removes the record of a failed or slow request (a story). Returns the total size of the remaining records of
/// its `series`.
fn remove(context: &mut Context<'_>, series: &StorySeries, row: &Row<StoryKey, Story>) -> Result<u64, RowsError> {
    STORIES.delete(context.rows, row)?;
    let space = STORY_SPACE.get(context.rows, series)?.unwrap_or_default();
    let bytes = space.bytes.saturating_sub(size(row.key_bytes(), row.value_bytes()));
    match bytes {
        0 => STORY_SPACE.delete(context.rows, series)?,
        _ => STORY_SPACE.put(context.rows, series, &StorySpace { bytes })?,
    }
    Ok(bytes)
}

pub(crate) fn search(rows: &dyn Rows, query: &StoryQuery) -> Result<FoundStories, RowsError> {
    let words = query.terms.words().iter().map(|word| Finder::new(word).into_owned()).collect();
    let mut search = StorySearch { query, words, found: FoundStories::default() };

    let spaces = match query.group {
        Some(_) => STORY_SPACE.scan(rows, (query.group,), None, usize::MAX)?,
        None => STORY_SPACE.scan(rows, (), None, usize::MAX)?,
    };
    for row in spaces {
        let series = row.key()?;
        if series.has_failed || query.last_failures_since.is_none() {
            search.read_series(rows, &series)?;
        }
    }

    search.found.finish(query);
    Ok(search.found)
}

struct StorySearch<'a> {
    query: &'a StoryQuery,
    /// Substring searchers for the words of the query. They can run on records that are still encoded, because the
    /// encoding leaves texts unchanged.
    words: Vec<Finder<'static>>,
    found: FoundStories,
}

impl StorySearch<'_> {
    fn read_series(&mut self, rows: &dyn Rows, series: &StorySeries) -> Result<(), RowsError> {
        let after = self.query.last_failures_since.map(|since| STORIES.start_of((series, since)));
        let time_offset = STORIES.start_of((series,)).len();

        for page in STORIES.pages(rows, (series,), after, SEARCHED_AT_ONCE) {
            let mut stories = Vec::new();
            for row in page? {
                // Only the time is decoded, because the rest of the key would be allocated.
                let at = Timestamp::read(&mut &row.key_bytes()[time_offset..]).ok_or(InvalidKey(STORIES.id()))?;
                if self.may_need(series, at, row.value_bytes()) {
                    stories.push(row.value()?);
                }
            }
            self.found.search(self.query, stories);
        }
        Ok(())
    }

    /// Whether an encoded record of a request (a story) may affect the search result, and so has to be decoded.
    /// Decoding all records would take most of the time of a search.
    fn may_need(&self, series: &StorySeries, at: Timestamp, encoded: &[u8]) -> bool {
        if self.query.now.since(at) < limits::RECENT_FAILURE_AGE {
            return true;
        }
        if self.query.is_list() {
            return self.query.cause.is_none_or(|cause| cause.name() == series.cause);
        }
        if self.query.terms.is_specific() {
            return self.words.iter().any(|word| word.find(encoded).is_some());
        }
        !self.found.is_full_before(self.query, series.has_token, at)
    }
}
