//! What a run may contain if members run the previous release.

use crate::cluster::Build;
use crate::{Action, Release, Resolved};

impl Resolved {
    /// Whether a member may run the previous release.
    pub fn needs_previous_build(&self) -> bool {
        let build = |action: &Action| if let Action::Restart(restart) = action { restart.build } else { None };
        self.steps
            .iter()
            .filter_map(|step| build(&step.action))
            .chain(self.cluster.build)
            .any(|it| it != Build::Current)
    }

    /// Returns the error for a run that combines the previous release with a feature that cannot be checked on it.
    pub fn build_conflict(&self) -> Option<String> {
        // The checks of these features read the server's internal state, or require what only the current source does.
        let verbs = ["archive", "backup", "restore", "recover", "corrupt", "move", "misbehave", "roll", "downgrade"];
        let verb = self.steps.iter().map(|step| step.action.verb()).find(|verb| verbs.contains(verb));
        let gateway = self.clients.iter().find_map(|group| group.knobs.gateway).map(|_| "gateway");
        let release = (self.cluster.release != Release::V3_7).then_some("release");
        let feature = verb.or(gateway).or(release).filter(|_| self.needs_previous_build())?;
        Some(format!("`{feature}` cannot be checked on the previous release: remove it, or remove `build`"))
    }
}
