//! The proxy's metrics, with etcd's names where etcd has them.

use prometheus::core::Collector;
use prometheus::{IntCounter, IntGauge, Registry, TextEncoder};

pub(super) struct ProxyMetrics {
    registry: Registry,
    pub watchers: IntGauge,
    pub feeds: IntGauge,
    coalesced_watchers: IntGauge,
    pub coalesced_events: IntCounter,
    pub cache_misses: IntCounter,
}

fn add<C: Collector + Clone + 'static>(registry: &Registry, metric: prometheus::Result<C>) -> C {
    let metric = metric.expect("the name is valid");
    registry.register(Box::new(metric.clone())).expect("the name is unique");
    metric
}

impl ProxyMetrics {
    pub fn new() -> ProxyMetrics {
        let registry = Registry::new();
        let gauge = |name, help| add(&registry, IntGauge::new(name, help));
        let counter = |name, help| add(&registry, IntCounter::new(name, help));
        gauge("etcd_grpc_proxy_cache_keys_total", "Cached responses. Always 0, because the proxy has no cache.");
        counter("etcd_grpc_proxy_cache_hits_total", "Range requests served from the cache. Always 0.");
        #[cfg(all(target_os = "linux", not(madsim)))]
        registry.register(Box::new(prometheus::process_collector::ProcessCollector::for_self())).expect("it is unique");
        ProxyMetrics {
            watchers: gauge("evenkeel_grpc_proxy_watchers", "Watchers of the proxy's clients."),
            feeds: gauge("evenkeel_grpc_proxy_member_watches", "Watches that the proxy has open on members."),
            coalesced_watchers: gauge(
                "etcd_grpc_proxy_watchers_coalescing_total",
                "Watchers that share the member's watch of another watcher.",
            ),
            coalesced_events: counter(
                "etcd_grpc_proxy_events_coalescing_total",
                "Events that members did not have to send, because watchers share a watch.",
            ),
            cache_misses: counter("etcd_grpc_proxy_cache_misses_total", "Range requests forwarded to a member."),
            registry,
        }
    }

    pub fn render(&self) -> String {
        self.coalesced_watchers.set((self.watchers.get() - self.feeds.get()).max(0));
        TextEncoder::new().encode_to_string(&self.registry.gather()).expect("the metrics are valid")
    }
}
