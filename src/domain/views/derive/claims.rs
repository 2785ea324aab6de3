//! Adds, changes and removes the reference topics of one source, and decides which view has a path.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;

use super::{Derivation, PUBLISHED_PER_WORK, is_kept, is_queued, note};
use crate::effect::Effect;
use crate::id::TopicId;
use crate::limits::VIEW_EXPANDED_MAX;
use crate::security::permission::PathPermission;
use crate::topic::headers::Headers;
use crate::topic::info::TopicInfo;
use crate::topic::path::TopicPath;
use crate::topic::record::{DigestedValue, Topic};
use crate::topic::specification::TopicType;
use crate::views::map::{Mapped, Missing};
use crate::views::table::{Claim, Claimed, Occasion, Outputs, PassedValue, View};
use crate::views::timing::Reading;

impl Derivation<'_, '_> {
    /// Changes the reference topics of a source to those of its reading, or as the reason says why there are none.
    /// Returns the last one that has stayed and follows the value.
    pub(super) fn replace(
        &mut self,
        number: u64,
        source: &TopicPath,
        former: Option<Outputs>,
        reading: Result<&Reading, &Missing>,
        occasion: Occasion,
    ) -> Option<TopicId> {
        let put = self.views.get(number)?.definition.put;
        let former_depth = former.as_ref().map(|former| former.depth);
        let depth = reading.ok().map(|reading| reading.depth).or(former_depth)?;
        let mapped: &[Mapped] = match reading {
            Ok(reading) => &reading.topics,
            Err(_) => &[],
        };
        let mut kept: Vec<TopicPath> = Vec::with_capacity(mapped.len());
        let mut stayed: BTreeSet<&TopicPath> = BTreeSet::new();
        if let Some(former) = &former {
            let is_of_value = reading.err().is_none_or(Missing::is_of_value);
            let preserves = is_of_value && self.preserves(number, source, former);
            let found: BTreeSet<&TopicPath> = mapped.iter().map(|mapped| &mapped.path).collect();
            let claim = Claim { depth: former.depth, view: number, source: source.clone() };
            for path in former.paths.iter() {
                let stays = found.contains(path) || preserves && self.can_preserve(path, &claim);
                if former.depth == depth && stays {
                    stayed.insert(path);
                    kept.push(path.clone());
                } else {
                    self.release(path, &claim);
                }
            }
        }
        let claim = Claim { depth, view: number, source: source.clone() };
        let mut refreshed = None;
        for (reading, mapped) in
            reading.into_iter().flat_map(|it| it.topics.iter().map(move |one| (it, one)))
        {
            if stayed.contains(&mapped.path) {
                refreshed = self.refresh(&claim, reading, mapped, occasion);
            } else if kept.len() >= VIEW_EXPANDED_MAX {
                // The others of this source are left out.
                break;
            } else if self.has_room_for_claim(number, mapped) {
                kept.push(mapped.path.clone());
                self.claim(&claim, reading, mapped);
            } else {
                self.views.set_full(number);
            }
        }
        let is_same = former.as_ref().is_some_and(|former| {
            (former.depth, former.put) == (depth, put) && *former.paths == *kept
        });
        if !is_same {
            let (window, shown) = former.map_or((None, None), |one| (one.window, one.shown));
            let outputs = Outputs { depth, put, paths: kept.into(), window, shown };
            let outputs = Some(outputs).filter(|outputs| !outputs.paths.is_empty());
            self.views.set_outputs(number, source, outputs);
        }
        refreshed
    }

    /// Whether a view may want one more path. It does not if the state has no room for the topic, which it would count
    /// among its own without having it.
    fn has_room_for_claim(&self, number: u64, mapped: &Mapped) -> bool {
        let fits = |bytes| self.views.state_has_room(self.topics.bytes(), || None, bytes);
        // With a topic at the path, the claim takes its place or waits behind it.
        let is_taken = || self.topics.at(&mapped.path).is_some();
        self.views.has_room(number)
            && (fits(mapped.value.as_ref().map_or(0, Bytes::len)) || fits(0) && is_taken())
    }

    /// Whether a view preserves what it has made of a source: only with the same specification, and of the same topic.
    fn preserves(&self, number: u64, source: &TopicPath, former: &Outputs) -> bool {
        let Some(view) = self.views.get(number) else { return false };
        let derivation = self.topics.at(source).map(|topic| topic.info().derivation);
        view.definition.specification.options.preserves
            && !view.is_leaving()
            && view.definition.put == former.put
            && derivation.is_some_and(|views| views.saturating_add(1) == former.depth)
    }

    /// Whether a view has a reference topic at a path, and may still have it.
    fn can_preserve(&self, path: &TopicPath, claim: &Claim) -> bool {
        let may = |view: &View| view.rights.may(PathPermission::ModifyTopic, path.as_str());
        self.views.get(claim.view).is_some_and(may)
            && self.views.holder(path) == Some(claim)
            && self.topics.at(path).is_some_and(|topic| topic.info().is_reference())
    }

    /// A view wants one more path. A topic that clients write stays there.
    fn claim(&mut self, claim: &Claim, reading: &Reading, mapped: &Mapped) {
        match self.views.claim(&mapped.path, claim.clone()) {
            Claimed::Alone => {}
            // The reference topic of another one may be there.
            Claimed::First => self.withdraw(&mapped.path),
            Claimed::Behind => return,
        }
        self.create(claim.view, reading, mapped);
    }

    /// A view no longer wants a path: the next one gets it.
    fn release(&mut self, path: &TopicPath, claim: &Claim) {
        if self.views.release(path, claim) {
            self.withdraw(path);
            self.fill(path);
        }
    }

    /// Removes the reference topic at a path.
    fn withdraw(&mut self, path: &TopicPath) {
        let topic = self.topics.at(path).filter(|topic| topic.info().is_reference());
        let Some(id) = topic.map(|topic| topic.info().id) else { return };
        if let Some(info) = self.topics.remove(id) {
            self.spend(1);
            self.views.selectors.forget(id);
            note(&mut self.open, self.views, &info, Occasion::NEW);
            self.effects.push(Effect::TopicRemoved(info));
        }
    }

    /// Applies the first view that wants a free path to its source again: once for all paths that it gets.
    pub(super) fn fill(&mut self, path: &TopicPath) {
        if self.topics.at(path).is_some() {
            return;
        }
        let Some(Claim { depth, source, .. }) = self.views.holder(path).cloned() else { return };
        self.spend(1);
        let occasion = self.open.entry((depth.saturating_sub(1), source)).or_default();
        *occasion = occasion.and(Occasion::NEW);
    }

    /// Whether there is room for the value of a reference topic. If not, there is none at the path: its former value would
    /// be wrong.
    pub(super) fn has_room_for(
        &mut self,
        number: u64,
        path: &TopicPath,
        value: Option<&Bytes>,
    ) -> bool {
        let bytes = value.map_or(0, Bytes::len);
        let before = || self.topics.at(path).map(|topic| topic.value().map_or(0, Bytes::len));
        let fits_state = self.views.state_has_room(self.topics.bytes(), before, bytes);
        if fits_state && self.topics.reference_bytes() + bytes <= self.views.limits.reference_bytes
        {
            // Beside the former value, too.
            return true;
        }
        let there = self.topics.at(path);
        if there.is_some_and(|topic| !topic.info().is_reference()) {
            // Nothing takes the place of a topic that clients write.
            return true;
        }
        let former = there.and_then(Topic::value).map_or(0, Bytes::len);
        let others = self.topics.reference_bytes().saturating_sub(former);
        let has_room =
            fits_state && (bytes <= former || others + bytes <= self.views.limits.reference_bytes);
        if !has_room {
            self.withdraw(path);
            self.views.set_full(number);
        }
        has_room
    }

    /// Adds a reference topic, if there is no topic at its path.
    fn create(&mut self, number: u64, reading: &Reading, mapped: &Mapped) {
        if !self.has_room_for(number, &mapped.path, mapped.value.as_ref()) {
            return;
        }
        let Some(view) = self.views.get(number) else { return };
        let specification = view.definition.specification.reference(&reading.source);
        let (path, value) = (mapped.path.clone(), mapped.value.clone());
        let Reading { depth, headers, .. } = reading;
        let index = self.context.index;
        let added = self.topics.add_reference(path, specification, index, *depth, value, headers);
        let Some(info) = added else { return };
        self.spend(1);
        note(&mut self.open, self.views, &info, Occasion::NEW);
        self.effects.push(Effect::TopicAdded(Arc::clone(&info)));
        if mapped.value.is_some() {
            self.announce(info, mapped.value.clone(), reading.headers.clone(), None, false);
        }
    }

    /// Sets the value of a path that the view wanted before, if it has it. Returns the topic if it was there and follows
    /// the value.
    fn refresh(
        &mut self,
        claim: &Claim,
        reading: &Reading,
        mapped: &Mapped,
        occasion: Occasion,
    ) -> Option<TopicId> {
        if self.views.holder(&mapped.path) != Some(claim) {
            return None;
        }
        let Some(topic) = self.topics.at(&mapped.path) else {
            self.create(claim.view, reading, mapped);
            return None;
        };
        let info = Arc::clone(topic.info());
        if !info.is_reference() {
            return None;
        }
        let view = self.views.get(claim.view)?;
        let definition = &view.definition;
        let reference = || definition.specification.reference(&reading.source);
        let is_other = occasion.is_new && reference() != *info.specification;
        // A source that keeps no value has passed this one on.
        let source = reading.source.dont_retain_value().then(|| self.topics.at(&claim.source));
        let since = source.flatten().map(|source| match source.topic_type() {
            // The view may have read another part of it before it was put again.
            TopicType::Json => source.info().added.max(definition.put),
            _ => source.info().added,
        });
        let is_passed = since.is_some_and(|since| topic.version() >= since)
            || self.awaits_stored_value(claim.view, &claim.source);
        if !is_other && is_passed {
            return None;
        }
        // Nothing but another topic has no value again.
        let is_emptied =
            mapped.value.is_none() && topic.value().is_some() && !topic.topic_type().allows_null();
        if is_emptied || is_other {
            self.withdraw(&mapped.path);
            self.create(claim.view, reading, mapped);
            return None;
        }
        // What is not kept would be published twice.
        let is_published = occasion.has_value || !info.specification.dont_retain_value();
        if is_published && self.has_room_for(claim.view, &mapped.path, mapped.value.as_ref()) {
            self.set(&info, mapped.value.clone(), &reading.headers);
        }
        Some(info.id)
    }

    /// Publishes the value of a reference topic if it is another one.
    pub(super) fn set(&mut self, info: &Arc<TopicInfo>, value: Option<Bytes>, headers: &Headers) {
        let Some(topic) = self.topics.get(info.id) else { return };
        if value.is_none() && (topic.value().is_none() || !topic.topic_type().allows_null()) {
            return;
        }
        let headers = if value.is_some() { headers.clone() } else { Headers::none() };
        let digested = DigestedValue::of(value.as_ref());
        if topic.has_value(&digested) && *topic.headers() == headers {
            return;
        }
        let kept = value.clone().filter(|_| !info.specification.dont_retain_value());
        self.topics.publish(info.id, kept, &digested, &headers, self.context.index, false);
        self.announce(Arc::clone(info), value, headers, None, false);
    }

    /// Passes a value on that a reference topic has published: if it was made of a passed one, in the turn of that.
    pub(super) fn announce(
        &mut self,
        topic: Arc<TopicInfo>,
        value: Option<Bytes>,
        headers: Headers,
        turn: Option<u64>,
        transient: bool,
    ) {
        self.spend(1 + value.as_ref().map_or(0, Bytes::len) / PUBLISHED_PER_WORK);
        if is_kept(&topic, transient) {
            note(&mut self.open, self.views, &topic, Occasion::VALUE);
        }
        let (index, context) = (self.context.index, self.context);
        if is_queued(self.views, &topic, transient, context) {
            let passed = || PassedValue::new(index, value.clone(), headers.clone(), transient);
            self.views.pass_on(&topic, turn, context, passed);
        }
        self.effects.push(Effect::Value { topic, value, headers, transient, dealt: None });
    }
}
