//! Flood detection: distinguishes a flood of cheap frames from a busy peer.
//!
//! A legitimate peer sends pings, window updates and resets in proportion to its requests, however many those are.
//! Useful work therefore earns credit for such frames, and only frames without credit count against the limit of a
//! period.

use std::time::Duration;

use crate::{Error, Limits};

/// The number of frames of each kind that one unit of work earns credit for.
const EARNED_BY_WORK: u64 = 4;
/// The maximum accumulated credit. It covers the late frames of a million streams that ended at the same time.
const SAVED_MAX: u64 = 4 << 20;
/// Data counts as one more unit of work per this many bytes, because a peer may return the window in small updates.
const WORK_BYTES: usize = 256;
/// Rapid resets are counted over this many periods. Their limit is high, so floods that share a busy server would not
/// reach it within a single period.
const RESET_PERIODS: u32 = 12;

#[derive(Clone, Copy)]
pub(crate) enum Flood {
    RapidResets,
    StreamErrors,
    Pings,
    Settings,
    EmptyFrames,
    InflatedHeaders,
}

#[derive(Default)]
struct Account {
    /// The part of the total earned credit that has been used or has expired.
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
    /// Records that headers, or `data_bytes` of data, were sent or received.
    pub fn note_traffic(&mut self, data_bytes: usize) {
        self.traffic += 1 + (data_bytes / WORK_BYTES) as u64;
    }

    /// Records that this endpoint ended a stream normally.
    pub fn note_answer(&mut self) {
        self.answers += 1;
    }

    pub fn count(&mut self, flood: Flood, amount: u64, limits: &Limits, now: Duration) -> Result<(), Error> {
        let (work, limit, error) = match flood {
            Flood::RapidResets => (self.answers, limits.hasty_resets, Error::ResetFlood),
            Flood::StreamErrors => (self.answers, limits.stream_errors, Error::StreamErrorFlood),
            Flood::Pings => (self.traffic, limits.pings, Error::PingFlood),
            Flood::Settings => (0, limits.settings, Error::SettingsFlood),
            Flood::EmptyFrames => (self.traffic, limits.empty_frames, Error::EmptyFrameFlood),
            Flood::InflatedHeaders => (0, limits.inflated_header_bytes, Error::HeaderFlood),
        };
        let account = &mut self.accounts[flood as usize];
        let earned = work * EARNED_BY_WORK;
        if account.spent + amount <= earned {
            account.spent = account.spent.max(earned.saturating_sub(SAVED_MAX)) + amount;
            return Ok(());
        }
        if account.period_end <= now {
            let periods = if matches!(flood, Flood::RapidResets) { RESET_PERIODS } else { 1 };
            (account.unearned, account.period_end) =
                (0, now.saturating_add(limits.flood_period.saturating_mul(periods)));
        }
        account.unearned += amount;
        if account.unearned <= limit.into() { Ok(()) } else { Err(error) }
    }
}
