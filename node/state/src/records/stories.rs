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

use crate::rows::{InvalidKey, Rows, RowsError, load, pages, store};
use crate::table::{TableId, id_key};
use crate::{ApplyError, Context};

/// How many records of failed or slow requests (stories) a search reads into memory at a time.
const SEARCHED_AT_ONCE: usize = 1000;

/// The key prefix that groups similar records of failed or slow requests (stories). It consists of the tenant's id, the
/// cause, whether the client had a token, and whether the request failed. `TableId::StorySpace` stores the total size of
/// these records under the same key.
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
    for (series, space) in context.rows.scan(TableId::StorySpace, &[], None, usize::MAX)? {
        spaces.insert(series, StorySpace::decode(&space)?.bytes);
    }

    for story in stories {
        // A time in the future comes from a wrong clock, so the current time is stored instead. Searches list the
        // newest requests first, and this request would otherwise stay at the top.
        let at = if story.at.since(now) > CLOCK_TOLERANCE { now } else { story.at };
        let story = Story { at, ..story.clone() };
        let key = story_key(&story);
        if !context.rows.contains(TableId::Stories, &key)? {
            let value = story.encode();
            context.rows.put(TableId::Stories, &key, &value)?;
            let series = series_key(&story);
            let bytes = spaces.entry(series.clone()).or_default();
            *bytes += size(&key, &value);
            store(context.rows, TableId::StorySpace, &series, &StorySpace { bytes: *bytes })?;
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
        let oldest = context.rows.scan(TableId::Stories, series, None, 1)?.pop();
        let (key, value) = oldest.ok_or(InvalidKey(TableId::StorySpace))?;
        *bytes = remove(context, series, &key, &value)?;
    }
    Ok(())
}

/// Removes the record of a failed or slow request (a story) if `is_obsolete` returns `true` for it. Returns whether it
/// was removed.
pub(crate) fn remove_if(
    context: &mut Context<'_>,
    key: &[u8],
    value: &[u8],
    is_obsolete: impl FnOnce(&Story) -> bool,
) -> Result<bool, RowsError> {
    let story = Story::decode(value)?;
    if !is_obsolete(&story) {
        return Ok(false);
    }

    remove(context, &series_key(&story), key, value)?;
    Ok(true)
}

/// Removes the record of a failed or slow request (a story). Returns the total size of the remaining records with the
/// key prefix `series`.
fn remove(context: &mut Context<'_>, series: &[u8], key: &[u8], value: &[u8]) -> Result<u64, RowsError> {
    context.rows.delete(TableId::Stories, key)?;
    let space: StorySpace = load(context.rows, TableId::StorySpace, series)?.unwrap_or_default();
    let bytes = space.bytes.saturating_sub(size(key, value));
    match bytes {
        0 => context.rows.delete(TableId::StorySpace, series)?,
        _ => store(context.rows, TableId::StorySpace, series, &StorySpace { bytes })?,
    }
    Ok(bytes)
}

pub(crate) fn search(rows: &dyn Rows, query: &StoryQuery) -> Result<FoundStories, RowsError> {
    let prefix = query.group.map(|group| id_key(group.0).to_vec()).unwrap_or_default();
    let words = query.terms.words().iter().map(|word| Finder::new(word).into_owned()).collect();
    let mut search = StorySearch { query, words, found: FoundStories::default() };

    for (series, _) in rows.scan(TableId::StorySpace, &prefix, None, usize::MAX)? {
        let has_failed = series.last() == Some(&u8::from(true));
        if has_failed || query.last_failures_since.is_none() {
            search.read_series(rows, &series)?;
        }
    }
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
    fn read_series(&mut self, rows: &dyn Rows, series: &[u8]) -> Result<(), RowsError> {
        let after = self.query.last_failures_since.map(|since| [series, &id_key(since.0)].concat());
        for page in pages(rows, TableId::Stories, series, after, SEARCHED_AT_ONCE) {
            let mut stories = Vec::new();
            for (key, value) in &page? {
                let at = key[series.len()..].first_chunk().ok_or(InvalidKey(TableId::Stories))?;
                if self.may_need(series, Timestamp(u64::from_be_bytes(*at)), value) {
                    stories.push(Story::decode(value)?);
                }
            }
            self.found.search(self.query, stories);
        }
        Ok(())
    }

    /// Whether an encoded record of a request (a story) may affect the search result, and so has to be decoded.
    /// Decoding all records would take most of the time of a search.
    fn may_need(&self, series: &[u8], at: Timestamp, encoded: &[u8]) -> bool {
        if self.query.now.since(at) < limits::RECENT_FAILURE_AGE {
            return true;
        }
        if self.query.terms.is_specific() {
            return self.words.iter().any(|word| word.find(encoded).is_some());
        }
        !self.found.is_full_before(self.query, has_token(series), at)
    }
}
