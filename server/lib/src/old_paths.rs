//! The modules of release 0.1 that have moved, and the methods of release 0.2 that have been renamed.

#[doc(hidden)]
pub use crate::env::{points, queue};

#[doc(hidden)]
pub mod version {
    pub use crate::release::{self, Release};
}

impl crate::metrics::PeerMetrics {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `register_metrics`")]
    pub fn show_in(&self, metrics: &crate::metrics::Metrics) {
        self.register_metrics(metrics);
    }
}

#[cfg(not(madsim))]
mod real {
    use crate::config::tls::KeyFiles;
    use crate::env::real::files::{ConnectionClass, ConnectionPermit, FdBudget};
    use crate::metrics::limits::LimitMetrics;
    use crate::transport::tls::Tls;

    impl FdBudget {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `permit`")]
        pub async fn seat(&self, class: ConnectionClass) -> ConnectionPermit {
            self.permit(class).await
        }

        #[doc(hidden)]
        #[deprecated(note = "renamed to `free_permit`")]
        pub fn free_seat(&self, class: ConnectionClass) -> Option<ConnectionPermit> {
            self.free_permit(class)
        }

        #[doc(hidden)]
        #[deprecated(note = "use `client_usage`")]
        pub fn show(&self, metrics: &LimitMetrics) {
            metrics.set_client_usage(&self.client_usage());
        }
    }

    impl Tls {
        #[doc(hidden)]
        #[deprecated(note = "renamed to `client_only`")]
        pub fn for_calls(own: Option<&KeyFiles>, ca_file: Option<String>, skip_verify: bool) -> Result<Tls, String> {
            Tls::client_only(own, ca_file, skip_verify)
        }
    }
}
