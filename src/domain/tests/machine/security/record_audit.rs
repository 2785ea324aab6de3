//! The command `RecordAudit`.

use quorate_domain::command::{Command, ControlSessions, RecordAudit, SessionControl};
use quorate_domain::id::SessionId;
use quorate_domain::limits;
use quorate_domain::outcome::{Outcome, Rejection};
use quorate_domain::security::audit::{AuditAct, AuditNote};

use crate::machine::fixture::{Fixture, ONE};
use crate::machine::sample::Sample as _;

#[test]
fn what_nodes_report_and_what_sessions_do_is_recorded() {
    let mut fixture = Fixture::new();
    let before = fixture.machine.configuration().audit().newest();
    assert_eq!(fixture.cluster(Command::RecordAudit(RecordAudit::sample())).0, Outcome::Done);
    let control = SessionControl::Close;
    let close = ControlSessions { sessions: [SessionId(99)].into(), control };
    fixture.send(ONE, Command::ControlSessions(close));
    let records = fixture.machine.configuration().audit().after(before, 10);
    let seen: Vec<_> = records
        .iter()
        .map(|record| (record.note.act, record.note.principal.as_str(), record.note.count))
        .collect();
    assert_eq!(seen, [(AuditAct::Refusal, "ann", 7), (AuditAct::Sessions, "principal 1", 1)]);
    let note = AuditNote { count: 1, ..RecordAudit::sample().notes[0].clone() };
    let many = RecordAudit { notes: vec![note; limits::AUDIT_NOTES_MAX + 1] };
    let refused = fixture.cluster(Command::RecordAudit(many)).0;
    assert_eq!(refused, Outcome::Rejected(Rejection::TooMany));
}
