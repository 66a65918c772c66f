//! Removes cache entries (tags, manifests and blobs) from the metadata, with the rows that belong to them.

use roadstead_proto::cache::entry::{EntryRef, TagKey};
use roadstead_proto::configuration::registry::Link;
use roadstead_proto::epoch::Epoch;
use roadstead_proto::image::digest::Digest;
use roadstead_proto::image::name::{Reference, Tag};
use roadstead_proto::metadata::outcome::{Changed, Outcome};
use roadstead_proto::metadata::row::{Children, Purge};

use super::entries::digest_entry;
use super::entry_index::{self, IndexPosition};
use super::retention::KeepingRules;
use super::{images, sources};
use crate::cache::references;
use crate::table::{
    BLOB_PARENTS, CHILDREN, CONTENT_ACCESS, DESCRIPTORS, ENTRY_USES, PARENTS, PURGES, ROUTES, TAGS, USAGE, parent_key,
};
use crate::{ApplyError, Context};

/// Removes a cache entry and the rows that belong only to it. Returns the number of entries that were examined, which
/// callers add up to limit the work of one raft command.
pub(crate) fn remove(context: &mut Context<'_>, entry: &EntryRef, links: &[Link]) -> Result<usize, ApplyError> {
    let mut examined = 1;
    let position = match &entry.reference {
        Reference::Tag(tag) => {
            let key = (entry.upstream, &entry.repository, tag);
            let before = TAGS.get(context.rows, key)?;
            TAGS.delete(context.rows, key)?;
            for seen in before.iter().flat_map(|before| before.history.iter()) {
                PARENTS.delete(context.rows, parent_key(&seen.digest, entry))?;
            }
            remove_routes(context, entry, tag, links)?;
            before.as_ref().map(IndexPosition::from)
        }
        Reference::Digest(digest) => {
            let key = (entry.upstream, &entry.repository, digest);
            let before = CONTENT_ACCESS.get(context.rows, key)?;
            CONTENT_ACCESS.delete(context.rows, key)?;
            DESCRIPTORS.delete(context.rows, key)?;
            examined += remove_children(context, entry, digest)?;
            references::remove(context, entry.upstream, &entry.repository, digest)?;
            before.as_ref().map(IndexPosition::from)
        }
    };

    if let Some(position) = position {
        entry_index::remove(context, entry, position)?;
    }

    USAGE.delete(context.rows, entry)?;
    ENTRY_USES.delete(context.rows, entry)?;
    Ok(examined)
}

/// Removes a manifest's list of referenced digests. If a referenced digest was never cached, its descriptor and its
/// record of use are removed too. Returns the length of the list.
fn remove_children(context: &mut Context<'_>, manifest: &EntryRef, digest: &Digest) -> Result<usize, ApplyError> {
    let key = (manifest.upstream, &manifest.repository, digest);
    let Some(Children(children)) = CHILDREN.get(context.rows, key)? else { return Ok(0) };
    for child in &children {
        PARENTS.delete(context.rows, parent_key(child, manifest))?;
        BLOB_PARENTS.delete(context.rows, (manifest.upstream, &manifest.repository, child, digest))?;
        let key = (manifest.upstream, &manifest.repository, child);
        if !CONTENT_ACCESS.contains(context.rows, key)? {
            DESCRIPTORS.delete(context.rows, key)?;
            ENTRY_USES.delete(context.rows, digest_entry(manifest, *child))?;
        }
    }

    CHILDREN.delete(context.rows, key)?;
    Ok(children.len())
}

/// Removes a cache entry. For a tag or manifest, also removes the content that no other image of the repository
/// references.
pub(crate) fn purge(context: &mut Context<'_>, entry: &EntryRef) -> Result<Outcome, ApplyError> {
    if let Some(digest) = steered_digest(context, entry)? {
        return purge(context, &digest_entry(entry, digest));
    }

    let links = context.all()?;
    for digest in images::content_only_of(context.rows, entry)?.digests {
        remove(context, &digest_entry(entry, digest), &links)?;
    }
    remove(context, entry, &links)?;

    let record = Purge { epoch: Epoch::from(context.revision), at: context.counters.now };
    PURGES.put(context.rows, entry, &record)?;
    context.changed(Changed::Purged(entry.clone()));
    Ok(Outcome::Done)
}

/// Returns the current digest of a tag if a rule needs the tag's earlier digests. Such a rule pins the tag to a digest,
/// or sets a minimum age for new images. Deleting the tag from the cache then removes only that manifest, and keeps the
/// history. Without the history, an image that is still too new would look like the tag's first image, and be served at
/// once.
fn steered_digest(context: &Context<'_>, entry: &EntryRef) -> Result<Option<Digest>, ApplyError> {
    let EntryRef { upstream, repository, reference: Reference::Tag(tag) } = entry else { return Ok(None) };
    let Some(row) = TAGS.get(context.rows, (*upstream, repository, tag))? else { return Ok(None) };

    for rules in KeepingRules::load(context)?.of(*upstream, repository) {
        // The upstream may already have a new image that no pull has seen.
        if context.keeps_cooldowns && rules.delays(tag) {
            return Ok(Some(row.digest));
        }

        let mut kept = rules.kept_digests(context.rows, tag, &row.history)?;
        kept.extend(rules.pinned_digests());
        if row.history.len() > 1 && row.history.iter().any(|seen| kept.contains(&seen.digest)) {
            return Ok(Some(row.digest));
        }
    }
    Ok(None)
}

/// Forgets that this tag is served by the entry's upstream, in all virtual registries that use the upstream. Upstreams
/// with a lower priority may then deliver the tag.
fn remove_routes(context: &mut Context<'_>, entry: &EntryRef, tag: &Tag, links: &[Link]) -> Result<(), ApplyError> {
    for link in links.iter().filter(|link| link.upstream == entry.upstream) {
        let key = TagKey { registry: link.registry, repository: entry.repository.clone(), tag: tag.clone() };
        if let Some(route) = ROUTES.get(context.rows, &key)?
            && route.served == *entry
            && !sources::needs(context.rows, &key, &route)?
        {
            ROUTES.delete(context.rows, &key)?;
        }
    }
    Ok(())
}
