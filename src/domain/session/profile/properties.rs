//! The properties of a session, packed into one allocation.
//!
//! A map would take an allocation for each key and each value, and a filter over more sessions than the processor's cache
//! holds would wait for the memory at each comparison.
//!
//! ```text
//! property = key · value length · value         in the order of their keys
//! key      = place in FIXED | (length + number of FIXED) · text
//! ```
//!
//! A number takes one ASCII character for each six bits, lowest first. This form is never stored or hashed.

use std::collections::BTreeMap;
use std::fmt;

use super::FIXED;

/// Marks a digit after which a number continues.
const MORE: usize = 64;

/// Fixed (`$…`) and user properties, ordered by key.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Properties(Box<str>);

impl Properties {
    /// The value of a property.
    #[must_use]
    pub fn get(&self, wanted: &str) -> Option<&str> {
        self.iter().find(|(key, _)| *key == wanted).map(|(_, value)| value)
    }

    #[must_use]
    pub fn contains_key(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// The keys with their values.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        let mut rest = &*self.0;
        std::iter::from_fn(move || {
            let code = take_number(&mut rest)?;
            let key = match FIXED.get(code) {
                Some(fixed) => fixed,
                None => take_text(&mut rest, code - FIXED.len())?,
            };
            let length = take_number(&mut rest)?;
            Some((key, take_text(&mut rest, length)?))
        })
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.iter().map(|(key, _)| key)
    }

    /// A copy that can be changed.
    #[must_use]
    pub fn to_map(&self) -> BTreeMap<String, String> {
        self.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }

    /// Of equal keys, the last one counts.
    pub(crate) fn of(mut pairs: Vec<(&str, &str)>) -> Self {
        if !pairs.is_sorted_by(|one, next| one.0 < next.0) {
            pairs = BTreeMap::from_iter(pairs).into_iter().collect();
        }
        let bytes = pairs.iter().map(|(key, value)| 4 + key.len() + value.len()).sum();
        let mut packed = String::with_capacity(bytes);
        for (key, value) in pairs {
            match FIXED.iter().position(|fixed| *fixed == key) {
                Some(place) => put_number(&mut packed, place),
                None => {
                    put_number(&mut packed, FIXED.len() + key.len());
                    packed.push_str(key);
                }
            }
            put_number(&mut packed, value.len());
            packed.push_str(value);
        }
        // An allocator may keep the whole block when it is asked to shrink it, so the text is copied.
        Self(packed.as_str().into())
    }
}

impl From<BTreeMap<String, String>> for Properties {
    fn from(map: BTreeMap<String, String>) -> Self {
        Self::of(map.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect())
    }
}

impl fmt::Debug for Properties {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.iter()).finish()
    }
}

fn put_number(packed: &mut String, mut number: usize) {
    while number >= MORE {
        packed.push(char::from((MORE + number % MORE) as u8));
        number /= MORE;
    }
    packed.push(char::from(number as u8));
}

#[inline]
fn take_number(rest: &mut &str) -> Option<usize> {
    let (mut number, mut unit) = (0, 1);
    loop {
        let digit = usize::from(*rest.as_bytes().first()?);
        *rest = rest.get(1..)?;
        number += digit % MORE * unit;
        if digit < MORE {
            return Some(number);
        }
        unit *= MORE;
    }
}

#[inline]
fn take_text<'a>(rest: &mut &'a str, length: usize) -> Option<&'a str> {
    let (text, after) = rest.split_at_checked(length)?;
    *rest = after;
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_and_long_properties_are_found() {
        for length in [0, 1, 42, 43, 63, 64, 4_095, 4_096, 300_000] {
            let long = "x".repeat(length);
            let pairs = [("z", "ü"), ("$Client", &long), ("länge", ""), (&long, "b"), ("z", "ö")];
            let (packed, map) = (Properties::of(pairs.into()), BTreeMap::from(pairs));
            assert!(packed.iter().eq(map.clone()), "{length}");
            for key in ["", "$Client", "$ClientId", "b", "länge", "z", "zz", &long] {
                assert_eq!(packed.get(key), map.get(key).copied());
            }
            assert_eq!(Properties::from(packed.to_map()), packed);
        }
    }
}
