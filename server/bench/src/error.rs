//! The benchmark's error type. Errors are only printed, so it has no variants.

pub type Error = Box<dyn std::error::Error + Send + Sync>;
