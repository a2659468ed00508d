//! The program resumes its watch at a revision that has been compacted, and then waits for events forever.
//!
//! Modeled on <https://github.com/Revolution1/etcd3-py/issues/61>.

use evenkeel_test::Sim;

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    with_writer().program("cache", 1, move |me| async move {
        let mut members = Members::of(&me);
        let mut cache = Cache::new(&me).await;
        loop {
            while cache.list(&mut members.next().await).await.is_err() {}
            while cache.follow(&mut members.next().await).await != End::Compacted {}
            if !is_fixed {
                std::future::pending::<()>().await;
            }
        }
    })
}
