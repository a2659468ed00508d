//! The agents' wall clock. It jumps only by whole multiples of [`JUMP`], so a reading still shows the time of the run.

use std::pin::Pin;
use std::time::Duration;

use evenkeel::env::Clock;

use super::env::Environment;

const JUMP: Duration = Duration::from_secs(1_000 * 24 * 3_600);

/// Draws a jump forwards or backwards, and perhaps one that corrects it.
pub fn draw_jumps(env: &Environment) -> Vec<(Duration, u32)> {
    let period = (env.faults_until - env.time.now()).as_millis() as u64;
    let mut times = [(); 2].map(|()| env.time.now() + Duration::from_millis(env.below(period + 1)));
    times.sort();
    [(Duration::ZERO, 1), (times[0], 2 * env.below(2) as u32), (times[1], 1)][..2 + env.below(2) as usize].into()
}

/// The time of the run at which the clock showed `millis`.
pub fn true_time(millis: u64) -> Duration {
    let jump = JUMP.as_millis() as u64;
    Duration::from_millis(((millis + jump / 2) % jump).saturating_sub(jump / 2))
}

impl Clock for Environment {
    fn monotonic(&self) -> Duration {
        self.time.now()
    }

    fn wall(&self) -> Duration {
        let now = self.time.now();
        now + JUMP * self.jumps.iter().rfind(|jump| jump.0 <= now).map_or(0, |jump| jump.1)
    }

    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.time.sleep(duration))
    }
}
