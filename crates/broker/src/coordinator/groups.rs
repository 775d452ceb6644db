//! A group coordinator: applying metadata updates, and executing outputs other than responses.

use super::configs::bytes_per_coordinator;
use super::descriptions::Descriptions;
use super::end_offsets::{self, Bound};
use super::persister::Persister;
use super::plugin::{Plugin, StallPoint};
use super::runtime::{Coordinator, CoordinatorContext};
use crate::access::Requester;
use crate::config::{group, overrides_in};
use crate::peers::BrokerPool;
use crate::random::SystemRandom;
use crate::storage::Priority;
use crate::tasks::{Spawner, block};
use crate::topics::MetadataCache;
use kafka_coordination::broker::GroupShard;
use kafka_coordination::group::{GroupConfig, GroupEnv, GroupOutput, GroupStats};
use kafka_coordination::metadata::{
    ClusterImage, ConfigResourceType, CoordinatorType, ImageChanges,
};
use kafka_coordination::topology::TopologyConfig;
use kafka_coordination::wire::pattern::Resolver;
use kafka_coordination::{Clock, RequestId, SystemClock};
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::yield_now;
use tracing::error;

/// The configs and the topology description plugin that all group coordinators share.
#[derive(Debug)]
pub(super) struct Shared {
    pub(super) config: GroupConfig,
    pub(super) topology: TopologyConfig,
    /// The limits of all group coordinators together, on their memory and on their live records.
    pub(super) bytes_max: usize,
    pub(super) log_bytes_max: usize,
    /// The plugin of a single node. In a cluster each coordinator has its own.
    pub(super) plugin: Option<Plugin>,
    pub(super) stall: Option<StallPoint>,
    /// What the outputs of share groups need.
    pub(super) persister: Arc<Persister>,
    pub(super) brokers: Arc<BrokerPool>,
    pub(super) cache: Arc<MetadataCache>,
    pub(super) spawner: Spawner,
}

/// The group coordinator of one partition of `__consumer_offsets`.
#[derive(Debug)]
pub(super) struct GroupShardState {
    shard: GroupShard,
    /// It has a lock of its own, so that requests do not wait while it matches.
    resolver: Arc<Mutex<Resolver>>,
    /// The topology description plugin, in a cluster.
    pub(super) descriptions: Option<Descriptions>,
    /// The latest metadata image that the shard has received.
    image: ClusterImage,
    random: SystemRandom,
    clock: SystemClock,
}

impl GroupShardState {
    /// Applies a change of the topics. The shard must receive every change, in order.
    pub(super) fn set_image(&mut self, image: &ClusterImage, changes: &ImageChanges) {
        self.image = image.clone();
        self.with_env(|shard, env| shard.image_changed(changes, env));
    }

    /// Applies the configs of each `GROUP` resource in `resources`. Members get a new heartbeat
    /// interval and session timeout with their next heartbeat.
    ///
    /// As in Kafka, these configs are cluster metadata: a group need not exist to have configs, and
    /// they outlive its deletion.
    pub(super) fn configure<'a>(
        &mut self,
        image: &ClusterImage,
        resources: impl Iterator<Item = (ConfigResourceType, &'a str)>,
    ) {
        for (kind, group_id) in resources.filter(|it| it.0 == ConfigResourceType::GROUP) {
            let overrides = overrides_in(image, kind, group_id);
            let consumer = group::consumer_settings(&overrides);
            self.shard.configure(group_id, consumer, group::streams_settings(&overrides));
        }
    }

    /// Like [`with_env`](Coordinator::with_env), and also passes the plugin of a cluster.
    fn with_descriptions<T>(
        &mut self,
        call: impl FnOnce(&mut GroupShard, Option<&mut Descriptions>, &mut GroupEnv<'_>) -> T,
    ) -> T {
        let Self { shard, descriptions, image, random, clock, .. } = self;
        let (now, time) = (clock.monotonic(), clock.timestamp());
        call(shard, descriptions.as_mut(), &mut GroupEnv { now, time, image, random })
    }

    pub(super) fn stats(&self) -> GroupStats {
        self.shard.stats()
    }
}

impl Coordinator for GroupShardState {
    type Shard = GroupShard;
    type Shared = Shared;
    const TYPE: CoordinatorType = CoordinatorType::Group;

    fn new(
        shared: &Shared,
        clock: SystemClock,
        image: &ClusterImage,
        (partition, partitions): (u32, u32),
        epoch: i32,
    ) -> Self {
        let mut random = SystemRandom::new();
        let config = shared.config.clone().with_hash_seed(random.next_u64());
        let config = config.with_bytes_max(bytes_per_coordinator(shared.bytes_max, partitions));
        let config =
            config.with_log_bytes_max(bytes_per_coordinator(shared.log_bytes_max, partitions));
        let topology = shared.topology.clone().with_hash_seed(random.next_u64());
        let descriptions =
            || Descriptions::new(image, partition.cast_signed(), epoch, shared.stall);
        let mut state = Self {
            descriptions: shared.plugin.is_none().then(descriptions),
            shard: GroupShard::with_topology(config, topology, epoch),
            resolver: Arc::default(),
            image: image.clone(),
            random,
            clock,
        };
        state.configure(image, image.config_resources());
        // With the first image, the shard decides whether to re-resolve regular expressions.
        state.set_image(image, &ImageChanges::default());
        state
    }

    fn shard(&mut self) -> &mut GroupShard {
        &mut self.shard
    }

    fn with_env<T>(&mut self, call: impl FnOnce(&mut GroupShard, &mut GroupEnv<'_>) -> T) -> T {
        self.with_descriptions(|shard, _, env| call(shard, env))
    }

    fn call_plugin(&mut self, shared: &Shared) -> bool {
        self.with_descriptions(|shard, descriptions, env| match &shared.plugin {
            Some(plugin) => {
                shard.poll_plugin_call().map(|it| plugin.call(it, shard, env)).is_some()
            }
            None => descriptions.is_some_and(|it| it.exchange(shard, env)),
        })
    }

    fn execute(
        context: &Arc<CoordinatorContext<Self>>,
        outputs: Vec<GroupOutput>,
    ) -> Vec<GroupOutput> {
        execute_for(context, None, outputs)
    }
}

/// Executes outputs, and returns those that follow from them. `client` is a request, with its client.
///
/// A regex matches only the topics that the client of its heartbeat may describe. If that client is
/// unknown, the resolution fails, and a later heartbeat starts another.
pub(super) fn execute_for(
    context: &Arc<CoordinatorContext<GroupShardState>>,
    client: Option<(RequestId, Requester<'_>)>,
    outputs: Vec<GroupOutput>,
) -> Vec<GroupOutput> {
    let mut new_outputs = Vec::new();
    for output in outputs {
        let GroupOutput::ResolveRegexes { request, group_id, regexes } = output else {
            execute_later(Arc::clone(context), output);
            continue;
        };
        let Some((_, requester)) = client.filter(|(id, _)| *id == request) else {
            new_outputs.extend(context.poll_after(Priority::Normal, |state| {
                state.with_env(|it, env| it.resolved(&group_id, None, env));
            }));
            continue;
        };
        let inputs = context.with(|state| (Arc::clone(&state.resolver), state.image.clone()));
        let Some((resolver, image)) = inputs else { break };
        let (allows, time) = (requester.to_owned_hook(), context.clock.timestamp());
        let context = Arc::clone(context);
        context.shared.spawner.clone().spawn(async move {
            let mut locked = resolver.lock().await;
            let has_task = !locked.is_idle();
            locked.start(group_id, regexes, image, allows, time);
            drop(locked);
            if !has_task {
                run_resolver(&context, &resolver).await;
            }
        });
    }
    new_outputs
}

/// Gives the groups their turns, until none is left or the coordinator has resigned.
async fn run_resolver(
    context: &Arc<CoordinatorContext<GroupShardState>>,
    resolver: &Mutex<Resolver>,
) {
    while context.with(|_| ()).is_some() {
        let mut resolver = resolver.lock().await;
        block(|| resolver.advance());
        context.update(Priority::Normal, |state| {
            state.with_env(|shard, env| resolver.report(shard, env));
        });
        if resolver.is_idle() {
            return;
        }
        drop(resolver);
        yield_now().await;
    }
}

/// Starts an output of a share group, whose result another task reports.
fn execute_later(context: Arc<CoordinatorContext<GroupShardState>>, output: GroupOutput) {
    let shared = Arc::clone(&context.shared);
    match output {
        // The records that follow complete a change that has begun, so they may use the reserve.
        GroupOutput::ShareState(call) => shared.persister.call(call, move |result| {
            // The persister serves all coordinators, and must not wait for this one's log.
            context.shared.spawner.clone().spawn(async move {
                context.update(Priority::Cleanup, |state| {
                    state.with_env(|shard, env| shard.share_state_completed(result, env));
                });
            });
        }),
        GroupOutput::FindEndOffsets { request, partitions } => shared.spawner.spawn(async move {
            let Shared { cache, brokers, .. } = &*context.shared;
            let offsets =
                end_offsets::find(cache, brokers, Bound::HighWatermark, &partitions).await;
            context.update(Priority::Normal, |it| it.shard.end_offsets_found(request, offsets));
        }),
        _ => error!(?output, "the group coordinator's output is not executed"),
    }
}
