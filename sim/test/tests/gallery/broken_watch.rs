//! A watch whose stream has broken is not opened again.
//!
//! Modeled on <https://github.com/ai-dynamo/dynamo/issues/1592>.

use evenkeel_test::Sim;

use crate::support::*;

pub fn sim(is_fixed: bool) -> Sim {
    with_writer().program("cache", 1, move |me| async move {
        let mut members = Members::of(&me);
        let mut cache = Cache::new(&me).await;
        loop {
            let mut client = members.next().await;
            if cache.list(&mut client).await.is_ok() && cache.follow(&mut client).await == End::Broken && !is_fixed {
                break;
            }
        }
        // The program continues to serve from its cache.
        std::future::pending::<()>().await;
    })
}
