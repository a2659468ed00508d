//! The paths under which releases 0.1 and 0.2 exported what a caller of [`crate::serve`] uses.

#[doc(hidden)]
pub use crate::env::block_in_place as apart;

#[cfg(not(madsim))]
#[doc(hidden)]
pub use crate::env::real::clock;

#[cfg(not(madsim))]
#[doc(hidden)]
pub mod files {
    pub use crate::env::real::files::{ConnectionClass as Guests, ConnectionPermit as Seat, FdBudget as Files, *};
}

#[cfg(not(madsim))]
#[doc(hidden)]
pub mod patient_disk {
    pub use crate::env::real::emfile_retry_disk::EmfileRetryDisk as PatientDisk;
}

#[doc(hidden)]
pub mod pulse {
    pub use crate::env::task_probe::{ProbeSample as Sign, TaskProbe as Pulse};
}

#[doc(hidden)]
pub mod metrics {
    pub use crate::metrics::{SnapshotTransfer as SnapshotUnderWay, *};
}

#[doc(hidden)]
pub mod points {
    pub use crate::member::failpoints::{POINTS, Point};
}

#[doc(hidden)]
pub mod space {
    pub use crate::metrics::facts::FreeSpace as Room;
}
