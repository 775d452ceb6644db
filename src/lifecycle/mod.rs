//! A broker's registration, heartbeats and controlled shutdown (KIP-631, KIP-858). Kafka:
//! `BrokerLifecycleManager`.
//!
//! ```text
//! Starting -> Recovery -> Running -> PendingControlledShutdown -> ShuttingDown
//! ```
//!
//! | state entered | the host (the broker that embeds this crate) |
//! | --- | --- |
//! | `Starting` | replays the metadata log, and passes each update to [`handle_update`](BrokerLifecycle::handle_update) without acting on it |
//! | `Recovery` | opens its logs, applies the whole image ([`from_empty`](crate::metadata::ImageUpdate::from_empty)), sends its [`directory_assignments`], and calls [`ready`](BrokerLifecycle::ready) |
//! | `Running` | serves requests |
//! | `PendingControlledShutdown` | keeps serving and applying updates while the controller moves the leadership of its partitions |
//! | `ShuttingDown` | stops, flushes its logs, and writes the [`CleanShutdown`] file |
//!
//! Send the requests to the active controller (`Replica::leader_node`) on a dedicated connection.
//! If a request takes longer than one heartbeat interval in total, report `REQUEST_TIMED_OUT`.
//!
//! ```
//! use kafka_coordination::lifecycle::{
//!     AdvertisedListener, BrokerLifecycle, BrokerState, HeartbeatResponse, LifecycleConfig,
//!     LifecycleEffect, Registration,
//! };
//! use kafka_coordination::metadata::SecurityProtocol::Plaintext;
//! use kafka_coordination::{LogDirectoryId, Monotonic, SeededRandom};
//!
//! let (mut random, now) = (SeededRandom::new(1), Monotonic::from_millis(0));
//! let mut registration = Registration::new(7, "q1Sh-9_ISia_zwGINzRvyQ", &mut random);
//! registration.listeners.push(AdvertisedListener::new("PLAINTEXT", "b7", 9092, Plaintext));
//! registration.directories.push(LogDirectoryId::random(&mut random));
//! let mut lifecycle = BrokerLifecycle::start(LifecycleConfig::new(registration), now)?;
//!
//! // A controller that responds at once.
//! while let Some(effect) = lifecycle.poll_effect() {
//!     match effect {
//!         LifecycleEffect::Register { request } => {
//!             lifecycle.handle_registration_response(request, Ok(40), now);
//!         }
//!         LifecycleEffect::Heartbeat { request, heartbeat } => {
//!             let response = HeartbeatResponse::new(true, heartbeat.want_fence, false);
//!             lifecycle.handle_heartbeat_response(request, Ok(response), now);
//!         }
//!         LifecycleEffect::Entered(BrokerState::Recovery) => lifecycle.ready(now),
//!         LifecycleEffect::Entered(_) => {}
//!         LifecycleEffect::Failed(_) | LifecycleEffect::Halt { .. } => panic!("{effect:?}"),
//!     }
//! }
//! assert_eq!((lifecycle.state(), lifecycle.epoch()), (BrokerState::Running, Some(40)));
//! # Ok::<(), kafka_coordination::lifecycle::LifecycleConfigError>(())
//! ```

mod config;
mod directories;
mod effect;
mod files;
mod state_machine;

pub use config::{
    AdvertisedListener, LifecycleConfig, LifecycleConfigError, Registration, kafka_features,
};
pub use directories::{DirectoryAssignment, directory_assignments};
pub use effect::{BrokerState, Heartbeat, HeartbeatResponse, LifecycleEffect, LifecycleStats};
pub use files::{CleanShutdown, MetaProperties, MetaPropertiesError};
pub use state_machine::BrokerLifecycle;
