//! The paths under which release 0.2 exported items that have moved.

#[doc(hidden)]
pub mod care {
    pub use crate::config::capacity::Capacity;
    pub use crate::config::checks::Checks;
}

#[doc(hidden)]
pub mod url {
    /// The predecessor of [`evenkeel_proto::url::Url`], which has different fields.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub struct Url<'a> {
        pub is_tls: bool,
        pub is_unix: bool,
        pub place: &'a str,
    }

    impl<'a> Url<'a> {
        pub fn of(url: &'a str) -> Url<'a> {
            let evenkeel_proto::url::Url { is_tls, is_unix, address, .. } = evenkeel_proto::url::Url::of(url);
            Url { is_tls, is_unix, place: address }
        }

        pub fn host(self) -> &'a str {
            let Url { is_tls, is_unix, place } = self;
            evenkeel_proto::url::Url { has_scheme: true, is_tls, is_unix, address: place }.host()
        }
    }
}
