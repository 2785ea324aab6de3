//! The prices of regular expressions at feature level 7, whose release folded the case of a set by visiting each character.

use crate::selector::compiling::{AGE_SET_WORK, Prices, age_sets, occurrences, set_names};
use crate::work::Work;

const LEVEL_7: Prices = Prices::Raised(surcharge);
/// The price of a set of characters by their age.
const LEVEL_7_AGE_SET_WORK: usize = 1_500_000;
/// The price of folding the case of a named set.
const NAMED_FOLD_WORK: usize = 500_000;
/// The price of folding the case of a set that may have nearly all characters.
const WIDE_FOLD_WORK: usize = 12_000_000;

/// The prices for a command that begins with this work.
pub(crate) fn prices_for(work: Work) -> Prices {
    if work.refuses() { LEVEL_7 } else { Prices::Current }
}

/// The work that level 7 charges for a text beyond its current price.
fn surcharge(text: &str) -> usize {
    let of_ages = age_sets(text) * (LEVEL_7_AGE_SET_WORK - AGE_SET_WORK);
    if !ignores_case(text) {
        return of_ages;
    }
    let wide = wide_folds(&without_narrow_sets(text))
        + set_names(text).filter(|name| name.ends_with("any")).count();
    let of_named = occurrences(text, r"\p") * NAMED_FOLD_WORK;
    wide.saturating_mul(WIDE_FOLD_WORK).saturating_add(of_named).saturating_add(of_ages)
}

/// Whether a group may have the flag `i`.
fn ignores_case(text: &str) -> bool {
    let mut groups = text.split("(?").skip(1);
    groups.any(|group| group.trim_start_matches(['s', 'm', '-']).starts_with('i'))
}

/// The text with a letter in place of each escape that cannot make a set wide: a character such as `\x7e`, or a general
/// category such as `\p{L}`, unless it is one of `C`, which have the unassigned characters.
fn without_narrow_sets(text: &str) -> String {
    let is_narrow = |escape: &str| match escape.as_bytes() {
        [b'x', high, low, ..] => high.is_ascii_hexdigit() && low.is_ascii_hexdigit(),
        [b'p', b'{', category, b'}', ..]
        | [b'p', b'{', category, _, b'}', ..]
        | [b'p', category, ..] => b"LMNPSZ".contains(category),
        _ => false,
    };
    let mut pieces = text.split('\\');
    let first = pieces.next().unwrap_or("").to_owned();
    pieces.fold(first, |text, escape| text + if is_narrow(escape) { "a" } else { "\\" } + escape)
}

/// How often a set in brackets that may have nearly all characters is folded: at each closing bracket, and on both sides
/// of `&&`. A set is negated after it has been folded, so `[^/]` is cheap, but `[[^/]x]` and `[\W_]` are not.
fn wide_folds(text: &str) -> usize {
    // A bracket between `\Q` and `\E` closes nothing.
    let is_quoting = text.contains(r"\Q");
    let (mut depth, mut is_wide, mut operations, mut folds) = (0_usize, false, 0, 0);
    let mut before = [0_u8; 3];
    for byte in text.bytes() {
        match (before, byte) {
            (_, b'[') => depth += 1,
            _ if depth == 0 => {}
            // It may be a member of the set. Whatever is in doubt keeps the set open.
            ([.., b'\\' | b'['] | [_, b'\\', b'c'] | [_, b'[', b'^'], b']') => operations += 1,
            (_, b']') => {
                operations += 1;
                depth -= usize::from(!is_quoting);
            }
            ([.., b'&'], b'&') => operations += 2,
            ([.., b'['], b'^') => is_wide |= depth > 1,
            ([.., b'\\'], b'D' | b'H' | b'S' | b'V' | b'W' | b'p' | b'P' | b'x' | b'u' | b'Q')
            // The range ends beyond the alphabets.
            | ([.., b'-' | b'\\'], 0xe3..) => is_wide = true,
            _ => {}
        }
        if depth == 0 {
            folds += if std::mem::take(&mut is_wide) { operations } else { 0 };
            operations = 0;
        }
        before = [before[1], before[2], byte];
    }
    folds + if is_wide { operations } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selector::compiling::{conditions_work, selector_work};

    #[test]
    fn selectors_without_regular_expressions_cost_nothing() {
        for text in [">a.b/c+d", "a[b", "?a/.*/b//", r"?a\.b/c.*d", "#>a.b////>c.d////?e/.*"] {
            assert_eq!(selector_work(text, LEVEL_7), 0, "{text}");
        }
        assert_eq!(conditions_work("Team in ['(?i)[\\W_]', 'b+']", LEVEL_7), 0);
    }

    #[test]
    fn letters_and_ascii_ranges_are_cheap_to_fold() {
        for set in [r"[\x20-\x7e]", r"[\p{L}_]", r"[\p{Lu}\pN]"] {
            assert!(
                selector_work(&format!("?(?i)a/{set}+/{set}+"), LEVEL_7) < WIDE_FOLD_WORK,
                "{set}"
            );
        }
        for set in [r"[\x20-\x{10ffff}]", r"[\p{L}\P{L}]", r"[\p{Cn}\p{L}]"] {
            assert!(selector_work(&format!("?(?i)a/{set}+"), LEVEL_7) > WIDE_FOLD_WORK, "{set}");
        }
    }

    #[test]
    fn only_sets_that_may_be_wide_count_as_folded() {
        for (text, folds) in [
            (r"[^/]+\S[a-z][а-я]", 0),
            (r"[^\W_]+[a-z]", 1),
            (r"[[[^a]b]c]", 3),
            (r"[a&&\W]", 3),
            ("[ -\u{10ffff}]", 1),
            (r"[]\W]", 2),
            (r"[\]\W]", 2),
            (r"[\\]\\W]", 2),
            (r"[\Q]\E\W]", 2),
        ] {
            assert_eq!(wide_folds(text), folds, "{text}");
        }
    }
}
