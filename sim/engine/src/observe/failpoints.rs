//! Failpoints: the steps that wait for one, and the members that are paused at one until a step has acted.
//!
//! A member that reaches a failpoint and triggers a step is paused for [`HOLD`], which is long enough for the step to
//! cut a link or the power. It then continues if it is still alive. A `stall` step delays members on repeated visits,
//! as an overloaded machine would. All other visits take no simulated time and are only counted.
#![cfg_attr(not(madsim), allow(dead_code, reason = "a release build of the server has no failpoints"))]

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::pin::Pin;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use evenkeel_scenario::expr::ExprNode;
use evenkeel_scenario::registry::POINT;
use evenkeel_scenario::step::Trigger;
use evenkeel_scenario::verb::covers;
use evenkeel_scenario::{Event, EventFilter, Expr, Resolved, Selector, Value, Window};
use tokio::sync::oneshot;

use super::run_log::RunLog;

/// How long a member is paused at a failpoint that triggers a step.
pub const HOLD: Duration = Duration::from_millis(1);

/// The future that a task awaits while it is paused at a failpoint.
pub type Pause = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The failpoint state of one run.
#[derive(Default)]
pub struct Failpoints(Mutex<Inner>);

#[derive(Default)]
struct Inner {
    waiting: Vec<Waiting>,
    /// The failpoints that expressions mention. Each visit to one of them is recorded as an event.
    mentioned: BTreeSet<String>,
    /// The visit counts. Names are compared by address, which is faster than by content: about a dozen failpoints get
    /// hundreds of visits per second.
    visits: Vec<(&'static str, u64)>,
    stalls: Vec<(StallId, String, Wait)>,
    last_stall: u64,
}

/// Identifies an active stall.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StallId(u64);

/// Returns how long the given member must wait on this visit, if at all.
type Wait = Box<dyn Fn(u64) -> Option<Duration> + Send + Sync>;

/// Evaluates a selector now.
type Members = Box<dyn Fn(&Selector) -> Vec<u64> + Send + Sync>;

struct Waiting {
    filter: EventFilter,
    window: Window,
    members: Members,
    left: u64,
    arrived: oneshot::Sender<Arrived>,
}

/// A member that is paused at a failpoint. Dropping this value lets it continue.
pub struct Arrived {
    /// The member.
    pub node: u64,
    _hold: oneshot::Sender<()>,
}

impl Failpoints {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Collects the failpoints that the scenario's steps and expectations mention.
    pub fn learn(&self, resolved: &Resolved) {
        let mut filters: Vec<EventFilter> = Vec::new();
        let in_expr = |expr: &Expr, filters: &mut Vec<EventFilter>| {
            expr.walk(&mut |part| match &part.node {
                ExprNode::Event(filter) | ExprNode::Count(filter) => filters.push(filter.clone()),
                ExprNode::TimeTo { to, from } => {
                    filters.extend([Some(to), from.as_ref()].into_iter().flatten().cloned())
                }
                _ => {}
            });
        };
        for step in &resolved.steps {
            match &step.trigger {
                Trigger::At(_) => {}
                Trigger::After(filter, _) => filters.push(filter.clone()),
                Trigger::When { condition, .. } => in_expr(condition, &mut filters),
            }
        }
        for expect in &resolved.expects {
            expect.expressions().into_iter().for_each(|expr| in_expr(expr, &mut filters));
            filters.extend(expect.starts_after().cloned());
        }
        let tests = filters.iter().filter(|filter| filter.name == POINT).flat_map(|filter| &filter.tests);
        let names =
            tests.filter_map(|test| if let Value::Text(name) = &test.value { Some(name.clone()) } else { None });
        self.lock().mentioned.extend(names);
    }

    /// If `trigger` consists of a single failpoint, returns a receiver that resolves when a member reaches it for the
    /// n-th time.
    pub fn arm(&self, trigger: &Trigger, members: Members) -> Option<oneshot::Receiver<Arrived>> {
        let Trigger::When { condition, nth, .. } = trigger else { return None };
        let (filter, window) = match &condition.node {
            ExprNode::Event(filter) => (filter, Window::ALL),
            ExprNode::Within(inner, window) => match &inner.node {
                ExprNode::Event(filter) => (filter, *window),
                _ => return None,
            },
            _ => return None,
        };
        if filter.name != POINT {
            return None;
        }
        let (arrived, tell) = oneshot::channel();
        self.lock().waiting.push(Waiting { filter: filter.clone(), window, members, left: *nth, arrived });
        Some(tell)
    }

    /// Starts delaying members at the failpoint `point`, or at all failpoints of that component. `wait` determines the
    /// delay.
    pub fn stall(&self, point: &str, wait: Wait) -> StallId {
        let mut inner = self.lock();
        inner.last_stall += 1;
        let id = StallId(inner.last_stall);
        inner.stalls.push((id, point.to_owned(), wait));
        id
    }

    /// Ends one stall.
    pub fn end(&self, stall: StallId) {
        self.lock().stalls.retain(|(id, ..)| *id != stall);
    }

    /// Ends all stalls.
    pub fn release(&self) {
        self.lock().stalls.clear();
    }

    /// Handles a member's visit to a failpoint. Returns the pause that the task must await, if any.
    pub fn visit(&self, run_log: &RunLog, node: u64, name: &'static str) -> Option<Pause> {
        run_log.coverage().point(name);
        let (mentioned, stalled) = {
            let mut inner = self.lock();
            match inner.visits.iter_mut().find(|(known, _)| std::ptr::eq(*known, name)) {
                Some((_, count)) => *count += 1,
                None => inner.visits.push((name, 1)),
            }
            if inner.stalls.is_empty() && inner.mentioned.is_empty() {
                return None;
            }
            let here = inner.stalls.iter().filter(|(_, stalled, _)| covers(stalled, name));
            (inner.mentioned.contains(name), here.filter_map(|(.., wait)| wait(node)).max())
        };
        let stall = stalled.map(|stalled| run_log.time().sleep(stalled));
        if !mentioned {
            return stall.map(|stall| Box::pin(stall) as Pause);
        }
        let event = Event {
            name: POINT.to_owned(),
            at: run_log.nanos(),
            until: Some(run_log.nanos()),
            node: Some(node),
            step: None,
            fields: [("point".to_owned(), Value::Text(name.to_owned()))].into(),
        };
        run_log.note(event.clone());
        // Evaluate selectors without holding the lock, because they inspect the members.
        let waiting = std::mem::take(&mut self.lock().waiting);
        let mut holds = Vec::new();
        let mut still = Vec::new();
        for mut wait in waiting {
            let meant = wait.window.contains(event.at) && wait.filter.matches(&event, &wait.members);
            wait.left -= u64::from(meant);
            if wait.left > 0 {
                still.push(wait);
                continue;
            }
            let (hold, held) = oneshot::channel();
            if wait.arrived.send(Arrived { node, _hold: hold }).is_ok() {
                holds.push(held);
            }
        }
        self.lock().waiting = still;
        if holds.is_empty() {
            return stall.map(|stall| Box::pin(stall) as Pause);
        }
        Some(Box::pin(async move {
            if let Some(stall) = stall {
                stall.await;
            }
            for held in holds {
                let _ = held.await;
            }
        }))
    }

    /// Returns the number of visits to each failpoint, summed over all members.
    pub fn visits(&self) -> BTreeMap<&'static str, u64> {
        let mut visits = BTreeMap::new();
        for (name, count) in &self.lock().visits {
            *visits.entry(*name).or_default() += count;
        }
        visits
    }
}
