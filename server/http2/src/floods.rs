//! Tells a flood from a busy peer.
//!
//! Honest peers send pings, window updates and resets in proportion to their calls, however many those are. So work
//! earns such frames, and only what was not earned counts against the limit of a period.

use std::time::Duration;

use crate::{Error, Limits};

/// Frames of each kind that one piece of work earns.
const EARNED_BY_WORK: u64 = 4;
/// What can be saved up: enough for the late frames of a million streams that ended together.
const SAVED_MAX: u64 = 4 << 20;
/// Data count once more for each so many bytes, since a peer may grant them back in pieces.
const WORK_BYTES: usize = 256;
/// Hasty resets are counted over so many periods. Their limit is high: floods that share a busy server would stay below it.
const RESET_PERIODS: u32 = 12;

#[derive(Clone, Copy)]
pub(crate) enum Flood {
    HastyResets,
    StreamErrors,
    Pings,
    Settings,
    EmptyFrames,
    InflatedHeaders,
}

#[derive(Default)]
struct Account {
    /// How much of all that was ever earned is used or has lapsed.
    spent: u64,
    unearned: u64,
    period_end: Duration,
}

#[derive(Default)]
pub(crate) struct Floods {
    accounts: [Account; Flood::InflatedHeaders as usize + 1],
    traffic: u64,
    answers: u64,
}

impl Floods {
    /// Headers, or so many bytes of data, went one way or the other.
    pub fn note_traffic(&mut self, data_bytes: usize) {
        self.traffic += 1 + (data_bytes / WORK_BYTES) as u64;
    }

    /// We have ended a stream in good order.
    pub fn note_answer(&mut self) {
        self.answers += 1;
    }

    pub fn count(&mut self, flood: Flood, amount: u64, limits: &Limits, now: Duration) -> Result<(), Error> {
        let (work, limit, error) = match flood {
            Flood::HastyResets => (self.answers, limits.hasty_resets, Error::ResetFlood),
            Flood::StreamErrors => (self.answers, limits.stream_errors, Error::StreamErrorFlood),
            Flood::Pings => (self.traffic, limits.pings, Error::PingFlood),
            Flood::Settings => (0, limits.settings, Error::SettingsFlood),
            Flood::EmptyFrames => (self.traffic, limits.empty_frames, Error::EmptyFrameFlood),
            Flood::InflatedHeaders => (0, limits.inflated_header_bytes, Error::HeaderFlood),
        };
        let (account, earned) = (&mut self.accounts[flood as usize], work * EARNED_BY_WORK);
        if account.spent + amount <= earned {
            account.spent = account.spent.max(earned.saturating_sub(SAVED_MAX)) + amount;
            return Ok(());
        }
        if account.period_end <= now {
            let periods = if matches!(flood, Flood::HastyResets) { RESET_PERIODS } else { 1 };
            (account.unearned, account.period_end) =
                (0, now.saturating_add(limits.flood_period.saturating_mul(periods)));
        }
        account.unearned += amount;
        if account.unearned <= limit.into() { Ok(()) } else { Err(error) }
    }
}
