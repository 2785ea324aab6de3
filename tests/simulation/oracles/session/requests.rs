//! A request to another client ends once, by its deadline, with the answer to this very request or a named error. It is
//! received at most once, and by nobody if its error says so. Without faults requests are answered.

use std::collections::BTreeMap;

use quorate::client::ErrorCode;

use crate::history::{
    Ended, Ending, History, Received, Recipient, Request, RequestEnd, Time, echo_of,
};
use crate::oracles::Violation;

const NAME: &str = "requests end once";
/// A request may end this much after its deadline.
const SLACK_US: u64 = 50_000;

pub(crate) fn check(history: &History) -> Result<(), Violation> {
    let mut received: BTreeMap<i64, Vec<Received>> = BTreeMap::new();
    for one in &history.received {
        received.entry(one.number).or_default().push(*one);
    }
    for request in &history.requests {
        let received = received.remove(&request.number).unwrap_or_default();
        judge(request, &received, history.ending.as_ref()).map_err(|text| {
            Violation::new(NAME, format!("{request:?}, received by {received:?}: {text}"))
        })?;
    }
    if let Some((_, received)) = received.first_key_value() {
        return Err(Violation::new(NAME, format!("nobody has sent {received:?}")));
    }
    are_answered(history)
}

fn judge(request: &Request, received: &[Received], ending: Option<&Ending>) -> Result<(), String> {
    let expected = match request.to {
        Recipient::Handler(_) | Recipient::Session(_) => 1,
        Recipient::All(sessions) => sessions,
    };
    let latest = Time(request.due.0 + SLACK_US);
    let is_over = ending.is_some_and(|ending| ending.at > latest);
    if request.ends.len() > expected || is_over && request.ends.len() < expected {
        return Err(format!("it should have ended {expected} times"));
    }
    if let Some(late) = request.ends.iter().find(|end| end.at > latest) {
        return Err(format!("{late:?} is too late"));
    }
    if let Some(wrong) = received.iter().find(|one| one.sender != request.session) {
        return Err(format!("{wrong:?} names another sender"));
    }
    let is_another = |one: &Received| request.to != Recipient::Session(one.handler);
    if matches!(request.to, Recipient::Session(_)) && received.iter().any(is_another) {
        return Err("another session has received it".to_owned());
    }
    for end in &request.ends {
        let by = |one: &&Received| end.of.is_none_or(|session| session == one.handler);
        let received: Vec<&Received> = received.iter().filter(by).collect();
        if received.len() > 1 {
            return Err("it was received more than once".to_owned());
        }
        agrees(end, received.first().copied()).map_err(|text| format!("{end:?}: {text}"))?;
    }
    Ok(())
}

/// Whether a request can have ended like this, given who has received it.
fn agrees(end: &RequestEnd, received: Option<&Received>) -> Result<(), &'static str> {
    match (&end.how, received) {
        (Ended::Answered(_), None) => Err("nobody has received it"),
        (Ended::Answered(text), Some(received)) if *text != echo_of(*received) => {
            Err("this is the answer to another request")
        }
        (Ended::Refused(code), _) if !is_named(*code) => Err("this error is no reason"),
        (Ended::Refused(code), Some(_)) if !may_be_received(*code) => {
            Err("the error says that nobody has received it")
        }
        (Ended::Other(_), _) => Err("this is no answer and no named error"),
        _ => Ok(()),
    }
}

/// What can happen to a request: what the page on requests lists, and that the sender's node cannot serve it.
fn is_named(code: u16) -> bool {
    let code = ErrorCode::from(code);
    code.is_of_request() || code.is_transient() || code == ErrorCode::NoSuchSession
}

/// Whether a handler may have received a request that has ended with this error.
fn may_be_received(code: u16) -> bool {
    let after_sending = [
        ErrorCode::RequestLost,
        ErrorCode::RequestTimeout,
        ErrorCode::RequestRejected,
        ErrorCode::IncompatibleType,
    ];
    after_sending.contains(&ErrorCode::from(code))
}

/// The client that starts after the last fault has received an answer, if it has asked.
fn are_answered(history: &History) -> Result<(), Violation> {
    let probe = history.ending.as_ref().and_then(|ending| ending.probe).map(|(client, _)| client);
    let own = || history.requests.iter().filter(|request| Some(request.client) == probe);
    let is_answer = |end: &RequestEnd| matches!(end.how, Ended::Answered(_));
    if own().next().is_none() || own().flat_map(|request| &request.ends).any(is_answer) {
        return Ok(());
    }
    let last = own().next_back();
    Err(Violation::new(NAME, format!("no request was answered in the calm; the last: {last:?}")))
}

#[cfg(test)]
mod tests {
    use quorate::domain::id::SessionId;

    use super::*;
    use crate::dice::Dice;
    use crate::history::ClientId;
    use crate::model::Model;

    const SECOND_US: u64 = 1_000_000;

    fn received(number: i64, handler: u64) -> Received {
        Received { number, sender: SessionId(1), handler: SessionId(handler) }
    }

    /// Adds correct requests of every kind to a correct history: from client 1 to sessions 2 to 4.
    fn with_requests(seed: u64) -> History {
        let (mut history, mut dice) = (Model::history(seed), Dice::new(seed));
        for number in 1..=60 {
            let handler = dice.within(2, 4);
            let to = match number % 3 {
                0 => Recipient::Handler("q".to_owned()),
                1 => Recipient::Session(SessionId(handler)),
                _ => Recipient::All(3),
            };
            let due = Time(dice.within(1, 10) * SECOND_US);
            let asked = if to == Recipient::All(3) { 2..=4 } else { handler..=handler };
            let ends = asked.map(|handler| {
                let received = received(number, handler);
                let how = match dice.below(5) {
                    // Nobody handles the path, or takes requests there.
                    0 => Ended::Refused(if number % 3 == 0 { 602 } else { 606 }),
                    drawn => {
                        history.received.push(received);
                        match drawn {
                            1 => Ended::Refused([603, 604, 605][dice.below(3) as usize]),
                            _ => Ended::Answered(echo_of(received)),
                        }
                    }
                };
                let of = (to == Recipient::All(3)).then_some(SessionId(handler));
                RequestEnd { at: Time(due.0 - dice.below(SECOND_US)), of, how }
            });
            let ends = ends.collect();
            let (client, session) = (ClientId(1), SessionId(1));
            history.requests.push(Request { number, client, session, to, due, ends });
        }
        let ending = history.ending.as_mut().unwrap();
        ending.at = Time(ending.at.0.max(20 * SECOND_US));
        history
    }

    /// The first request that has this kind of recipient and has ended like this.
    fn find(
        history: &mut History,
        to: impl Fn(&Recipient) -> bool,
        how: impl Fn(&Ended) -> bool,
    ) -> &mut Request {
        let wanted = |one: &&mut Request| to(&one.to) && one.ends.iter().any(|end| how(&end.how));
        history.requests.iter_mut().find(wanted).expect("there are all kinds")
    }

    fn is_answer(how: &Ended) -> bool {
        matches!(how, Ended::Answered(_))
    }

    #[test]
    fn what_can_go_wrong_with_a_request() {
        type Spoil = fn(&mut History);
        let cases: [(&str, Spoil); 13] = [
            ("should have ended 1 times", |history| {
                find(history, |to| *to != Recipient::All(3), is_answer).ends.clear();
            }),
            ("should have ended 1 times", |history| {
                let request = find(history, |to| *to != Recipient::All(3), is_answer);
                request.ends.push(request.ends[0].clone());
            }),
            ("should have ended 3 times", |history| {
                find(history, |to| *to == Recipient::All(3), is_answer).ends.pop();
            }),
            ("too late", |history| {
                let request = find(history, |_| true, is_answer);
                request.ends[0].at = Time(request.due.0 + SLACK_US + 1);
            }),
            ("the answer to another request", |history| {
                let request = find(history, |to| *to != Recipient::All(3), is_answer);
                request.ends[0].how = Ended::Answered(echo_of(received(request.number + 3, 2)));
            }),
            ("the answer to another request", |history| {
                let request = find(history, |to| *to != Recipient::All(3), is_answer);
                let other = Received { sender: SessionId(7), ..received(request.number, 2) };
                request.ends[0].how = Ended::Answered(echo_of(other));
            }),
            ("more than once", |history| {
                let number = find(history, |_| true, is_answer).number;
                let one = history.received.iter().find(|one| one.number == number).copied();
                history.received.extend(one);
            }),
            ("more than once", |history| {
                let to_handler = |to: &Recipient| matches!(to, Recipient::Handler(_));
                let number = find(history, to_handler, is_answer).number;
                history.received.push(received(number, 9));
            }),
            ("nobody has received it", |history| {
                let number = find(history, |_| true, is_answer).number;
                history.received.retain(|one| one.number != number);
            }),
            ("says that nobody has received it", |history| {
                let request = find(history, |to| *to != Recipient::All(3), is_answer);
                request.ends[0].how = Ended::Refused(602);
            }),
            ("no reason", |history| {
                find(history, |_| true, is_answer).ends[0].how = Ended::Refused(301);
            }),
            ("another session", |history| {
                let to_session = |to: &Recipient| matches!(to, Recipient::Session(_));
                find(history, to_session, is_answer).to = Recipient::Session(SessionId(9));
            }),
            ("nobody has sent", |history| history.received.push(received(999, 2))),
        ];
        for seed in 0..10 {
            let history = with_requests(seed);
            check(&history).unwrap();
            for (words, spoil) in cases {
                let mut history = history.clone();
                spoil(&mut history);
                let text = check(&history).unwrap_err().text;
                assert!(text.contains(words), "{words}: {text}");
            }
        }
    }

    #[test]
    fn a_calm_in_which_nobody_answers() {
        let mut history = with_requests(1);
        history.ending.as_mut().unwrap().probe = Some((ClientId(1), 1));
        check(&history).unwrap();
        for end in history.requests.iter_mut().flat_map(|request| &mut request.ends) {
            end.how = Ended::Refused(604);
        }
        let text = check(&history).unwrap_err().text;
        assert!(text.contains("in the calm"), "{text}");
    }
}
