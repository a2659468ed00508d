//! Target selection: resolves a group's selector to the member that a client sends its next request to.

use evenkeel_check::MemberId;
use evenkeel_raft::ready::Role;
use evenkeel_scenario::Selector;

use super::client::Client;
use crate::cluster::MemberObserver;

impl Client {
    /// Chooses the member for a request. Returns `MemberId::ANY` for a balanced client, whose library chooses.
    pub fn member(&self) -> MemberId {
        if self.group.knobs.balanced { MemberId::ANY } else { self.one_of(&self.group.knobs.on) }
    }

    /// Chooses one of the members that `selector` matches.
    pub(super) fn one_of(&self, selector: &Selector) -> MemberId {
        match selector {
            Selector::Any | Selector::All => self.any_voter(),
            Selector::Node(number) => MemberId(*number),
            Selector::Leader => self.leader().unwrap_or_else(|| self.any_voter()),
            _ => match self.meant(selector)[..] {
                // A single-member cluster has no followers, and a name may never be bound.
                [] => self.any_voter(),
                [one] => MemberId(one),
                ref several => MemberId(several[self.below("member", several.len() as u64) as usize]),
            },
        }
    }

    /// Returns whether the client can keep using `member`, or must resolve its selector again.
    pub(super) fn is_meant(&self, member: MemberId) -> bool {
        match &self.group.knobs.on {
            Selector::Any | Selector::All | Selector::Node(_) => true,
            Selector::Leader => false, // The leader may have changed.
            selector => self.meant(selector).contains(&member.0),
        }
    }

    /// Waits until all names in `selector` and in the group's location are bound. Stops waiting once all faults have
    /// ended, because no step binds a name after that. An unbound name then matches any voter.
    pub(super) async fn wait_until_bound(&self, selector: &Selector) {
        let is_bound = || self.group.knobs.location.iter().chain([selector]).all(|selector| self.is_bound(selector));
        self.wait_until(is_bound).await;
    }

    fn is_bound(&self, selector: &Selector) -> bool {
        match selector {
            Selector::Bound(bound) => self.shared.bound.get(&bound.name, &[], None).is_some(),
            Selector::Several(parts) => parts.iter().all(|part| self.is_bound(part)),
            _ => true,
        }
    }

    /// Returns the numbers of the members that `selector` matches. Learners reject client requests, so they are
    /// included only if no voter matches.
    pub(super) fn meant(&self, selector: &Selector) -> Vec<u64> {
        let voters = self.shared.names.voters();
        let leader = self.leader().map(|leader| leader.0);
        let followers = || voters.iter().copied().filter(|number| Some(*number) != leader).collect::<Vec<u64>>();
        let meant = match selector {
            Selector::Node(number) => return vec![*number],
            Selector::Leader => leader.into_iter().collect(),
            Selector::Follower => followers().into_iter().take(1).collect(),
            Selector::Followers | Selector::RandomFollower => followers(),
            Selector::Any | Selector::All | Selector::Others | Selector::SelfNode => voters.clone(),
            Selector::Random(count) => self.own_choice(selector, &voters, *count as usize),
            Selector::Minority => self.own_choice(selector, &voters, voters.len().saturating_sub(1) / 2),
            Selector::Bound(bound) => self.shared.bound.get(&bound.name, &voters, leader).unwrap_or_default(),
            Selector::Several(parts) => parts.iter().flat_map(|part| self.meant(part)).collect(),
        };
        let of_voters: Vec<u64> = meant.iter().copied().filter(|number| voters.contains(number)).collect();
        if of_voters.is_empty() { meant } else { of_voters }
    }

    /// Returns `count` members out of `from`. The choice is made once per client and selector.
    fn own_choice(&self, selector: &Selector, from: &[u64], count: usize) -> Vec<u64> {
        let mut own = self.choices.lock().expect("one thread");
        let chosen = own.entry(selector.to_string()).or_insert_with(|| {
            let mut left = from.to_vec();
            let mut chosen = Vec::new();
            while chosen.len() < count && !left.is_empty() {
                chosen.push(left.remove(self.below("members", left.len() as u64) as usize));
            }
            chosen
        });
        chosen.clone()
    }

    /// Chooses a random voter. Learners reject client requests.
    fn any_voter(&self) -> MemberId {
        let voters = self.shared.names.voters();
        MemberId(voters[self.below("member", voters.len() as u64) as usize])
    }

    fn leader(&self) -> Option<MemberId> {
        let leads = |observer: &&std::sync::Arc<MemberObserver>| observer.standing().role == Role::Leader;
        let leaders = self.shared.observers.iter().zip(1..).filter(|(observer, _)| leads(observer));
        leaders.max_by_key(|(observer, _)| observer.standing().term).map(|(_, number)| MemberId(number))
    }
}
