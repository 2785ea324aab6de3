//! Which view has which path.

use imbl::OrdSet;

use super::items::outputs_item;
use super::{Claim, Claimed, Contest, Outputs, View, ViewTable};
use crate::topic::path::TopicPath;

impl ViewTable {
    /// Whether there is room for one more reference topic of a view.
    pub(in crate::views) fn has_room(&self, number: u64) -> bool {
        let of_view = self.views.get(&number).map_or(0, View::references);
        self.references < self.limits.references && of_view < self.limits.references_of_view
    }

    /// Records what a view makes of a source; none: nothing.
    pub(crate) fn set_outputs(
        &mut self,
        number: u64,
        source: &TopicPath,
        outputs: Option<Outputs>,
    ) {
        let Some(view) = self.views.get_mut(&number) else { return };
        if let Some(outputs) = &outputs {
            self.sum.add(outputs_item(number, source, outputs));
        }
        let more = outputs.as_ref().map_or(0, |outputs| outputs.paths.len());
        let former = match outputs {
            Some(outputs) => view.sources.insert(source.clone(), outputs),
            None => view.sources.remove(source),
        };
        if let Some(former) = &former {
            self.sum.remove(outputs_item(number, source, former));
        }
        let fewer = former.map_or(0, |former| former.paths.len());
        view.references = view.references + more - fewer;
        self.references = self.references + more - fewer;
    }

    /// The one that has a path, if no topic is there that clients write.
    pub(crate) fn holder(&self, path: &TopicPath) -> Option<&Claim> {
        self.claims.get(path).map(|contest| &contest.first)
    }

    /// All that want a path, the one that has it first.
    pub(crate) fn claims(&self, path: &TopicPath) -> impl Iterator<Item = &Claim> {
        let contest = self.claims.get(path).into_iter();
        contest.flat_map(|Contest { first, others }| std::iter::once(first).chain(others))
    }

    /// A view wants a path.
    pub(crate) fn claim(&mut self, path: &TopicPath, claim: Claim) -> Claimed {
        let alone = Contest { first: claim.clone(), others: OrdSet::new() };
        // One search, if nobody else wants it.
        let Some(Contest { first, mut others }) = self.claims.insert(path.clone(), alone) else {
            return Claimed::Alone;
        };
        let claimed = if claim < first { Claimed::First } else { Claimed::Behind };
        let (first, next) = if claim < first { (claim, first) } else { (first, claim) };
        if next != first {
            others.insert(next);
        }
        self.claims.insert(path.clone(), Contest { first, others });
        claimed
    }

    /// It no longer wants it. True: it had it.
    pub(in crate::views) fn release(&mut self, path: &TopicPath, claim: &Claim) -> bool {
        let Some(contest) = self.claims.get_mut(path) else { return false };
        if contest.first != *claim {
            contest.others.remove(claim);
            return false;
        }
        match contest.others.remove_min() {
            Some(next) => contest.first = next,
            None => drop(self.claims.remove(path)),
        }
        true
    }
}
