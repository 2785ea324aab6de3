//! Update constraints: conditions on a topic at the moment of an update.
//!
//! Clients send them as lists of nodes, and the log stores the bytes of `encoding`. The table uses the
//! notation of the tests, which is no part of the product.
//!
//! | constraint | holds when |
//! |---|---|
//! | `unconstrained` | always |
//! | `value is json {"a":1}` | the topic has this type and exactly these bytes, or from level 9 on this value in a type that it fits |
//! | `value > 5` | it has a value that compares so, leniently |
//! | `noValue` | the topic exists and has no value, or null |
//! | `noTopic` | there is no topic at the path |
//! | `jsonValue(with "/a" = 5, without "/b")` | it is a JSON topic with a value, and every condition holds |
//! | `locked "a/b" 78.3` | the lock `a/b` is held as it was given to its holder by command 78.3 |
//! | `version is 78.3` | the topic's value was published last by command 78.3 |
//! | `A and B or (C and D)` | as in logic; `and` binds closer |
//!
//! Lenient comparisons, by the kind of what is supplied:
//!
//! | supplied | operators | holds against |
//! |---|---|---|
//! | string | `= !=` | the text form: a string itself, a number as it is written, `true`, `false`, `null` |
//! | number | all | a number, or a string that is a JSON number; compared exactly, not as doubles |
//! | boolean | `=` | a JSON boolean |
//! | null | `= !=` | the JSON null |
//!
//! Values that cannot be compared (an object with a number, bytes with anything) are not equal:
//! `!=` holds, the others do not. A topic without a value satisfies no comparison, not even `!=`.

mod definition;
mod encoding;
mod evaluate;
mod form;
#[cfg(any(test, feature = "fuzzing"))]
mod notation;

#[cfg(any(test, feature = "fuzzing"))]
pub use self::definition::fuzz_constraint;
pub use self::definition::{Constraint, ConstraintError, TopicView};
pub use self::form::{JsonCondition, Scalar};
pub use quorate_model::constraint::Operator;
