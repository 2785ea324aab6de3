//! After the stop of a node that said it was safe to stop, the other nodes acknowledge writes.

use crate::history::{History, Trial, TrialEnd};
use crate::oracles::Violation;
use crate::runs::{Exercised, count};

const NAME: &str = "a safe stop keeps the quorum";
pub(super) const KEPT_WITH_FAULTS: &str = "safe stop during a fault";

pub(super) fn check(history: &History, exercised: &mut Exercised) -> Result<(), Violation> {
    for Trial { at, has_faults, situation: before, end } in &history.health.trials {
        let what = match end {
            TrialEnd::Unsteady | TrialEnd::Disturbed => "trial without a verdict",
            TrialEnd::NoneIsSafe => "trial with no safe stop",
            TrialEnd::Written if *has_faults => KEPT_WITH_FAULTS,
            TrialEnd::Written => "safe stop without a fault",
            TrialEnd::Outage { stopped, lasted, situation } => {
                let text = format!(
                    "{stopped} was safe to stop at {at}, but no write was acknowledged for {lasted:?} after its stop\n\
                     before:{before}\nafter:{situation}"
                );
                return Err(Violation::new(NAME, text));
            }
        };
        count(exercised, what, true);
    }
    Ok(())
}
