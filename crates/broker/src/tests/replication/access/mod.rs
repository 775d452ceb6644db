//! ACLs and quotas on a broker in a cluster. The test writes its metadata, and its clients are
//! `User:ANONYMOUS`. `tests/cluster` has other principals.

#[path = "../../../../../../tests/wire/dispatch/denials/debug_json.rs"]
mod debug_json;
mod denials;
mod forwarded_configs;
mod quotas;
mod requests;

use super::cluster::{orders_topic, topic_records};
use super::record;
use crate::args::Args;
use crate::broker::Broker;
use crate::internal::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
use crate::metadata::MetadataSource;
use crate::self_test::client::{Client, TestTopic};
use crate::self_test::fetcher::Fetcher;
use crate::tests::crash::Directory;
use crate::tests::fake_controller::{AdminRequest, FakeController};
use crate::tests::groups::streams;
use clap::Parser;
use kafka_coordination::access::{AuthorizerConfig, Operation, ResourceType};
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::metadata::record::{
    AccessControlEntryRecord, EndpointEntry, FeatureLevelRecord, MetadataRecord,
    RegisterBrokerRecord, RemoveAccessControlEntryRecord, Secret, UserScramCredentialRecord,
};
use kafka_coordination::producer::ProducerIdBlock;
use kafka_coordination::wire::cluster::Principal;
use kafka_coordination::wire::decode_request;
use kafka_coordination::{ErrorCode, TopicId};
use kafka_protocol::messages::describe_user_scram_credentials_request::UserName;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    ApiVersionsRequest, ConsumerGroupHeartbeatRequest, CreateTopicsRequest,
    DescribeUserScramCredentialsRequest, FindCoordinatorRequest, MetadataRequest, RequestKind,
};
use kafka_protocol::protocol::StrBytes;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_secs(60);
/// The code of the ACL operation `ALL`.
const ALL: i8 = 2;

/// Broker 0, with an authorizer, and its controller.
struct Secured {
    broker: Arc<Broker>,
    address: SocketAddr,
    controller: FakeController,
    loader: MetadataLoader,
    _directory: Directory,
}

impl Secured {
    /// Starts a broker that accepts connections, and has no metadata yet.
    async fn without_metadata(name: &str) -> Self {
        let (controller, directory) = (FakeController::start(&[1]), Directory::new(name).unwrap());
        let line = format!(
            "b --controllers 127.0.0.1:{} --cluster-id c --id 0 \
             --config group.consumer.assignment.interval.ms=0 --data-dir",
            controller.node.port
        );
        let mut args = Args::parse_from(line.split_whitespace().chain(directory.path().to_str()));
        args.cluster.authorizer = Some(AuthorizerConfig::default());
        let broker = Arc::new(Broker::new(args).unwrap());
        let MetadataSource::Quorum(quorum) = broker.metadata_source.clone() else { panic!() };
        quorum.controller.quorum.send_modify(|state| state.leader = Some(controller.node.clone()));
        let producer_ids = ProducerIdBlock::new(0, ProducerIdBlock::LENGTH).ok();
        quorum.producer_ids.handle_allocation_response(producer_ids);
        tokio::spawn(async move { quorum.create_missing_topics().await });
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(Arc::clone(&broker).run(listener));
        Self { broker, address, controller, loader: MetadataLoader::new(), _directory: directory }
    }

    /// Starts a broker in a cluster without topics and ACLs.
    async fn start(name: &str) -> Self {
        let mut secured = Self::without_metadata(name).await;
        secured.open(secured.address.port());
        secured
    }

    /// Applies the first image, in which the broker is registered with this port.
    fn open(&mut self, port: u16) {
        let (name, host) = ("PLAINTEXT".into(), "127.0.0.1".into());
        let listeners = [EndpointEntry { name, host, port, ..EndpointEntry::default() }];
        let end_points = (&listeners).into();
        let features = ["group.version", "share.version", "streams.version"]
            .map(|name| FeatureLevelRecord { name: name.into(), feature_level: 1 }.into());
        let broker = RegisterBrokerRecord { end_points, ..Default::default() }.into();
        assert!(self.loader.load_records(0, features.into_iter().chain([broker])).is_empty());
        self.broker.replicas.update(|replication, _| replication.set_broker_epoch(0));
        self.broker.publisher.open(&self.loader.publish().unwrap()).unwrap();
    }

    fn commit<'a>(&mut self, records: impl IntoIterator<Item = MetadataRecord<'a>>) {
        assert!(self.loader.load_records(0, records).is_empty());
        self.broker.publisher.apply(&self.loader.publish().unwrap());
    }

    fn create(&mut self, name: &str, id: u128) -> TestTopic {
        let topic = TestTopic { name: name.to_owned().into(), ..orders_topic(id) };
        self.commit(topic_records(&topic, &[0], &[]));
        topic
    }

    fn create_internal_topics(&mut self) {
        self.create(OFFSETS_TOPIC, 1_001);
        self.create(TRANSACTION_STATE_TOPIC, 1_002);
    }

    /// Adds the ACLs 1 to 4, which allow everything.
    fn allow_everything(&mut self) {
        use ResourceType as Type;
        let types = [Type::TOPIC, Type::GROUP, Type::CLUSTER, Type::TRANSACTIONAL_ID];
        self.commit((1..).zip(types).map(|(id, kind)| allow(id, ALL, kind, "*").into()));
    }

    fn remove_acls(&mut self, ids: impl IntoIterator<Item = u128>) {
        let remove = |id| RemoveAccessControlEntryRecord { id: Uuid::from_u128(id) }.into();
        self.commit(ids.into_iter().map(remove));
    }

    async fn client(&self) -> Client {
        Client::connect(self.address).await.unwrap()
    }

    /// Waits for the next `CreateTopics` at the controller. Returns its topics, and whether it has
    /// come in an `Envelope` from the test's client.
    async fn next_creation(&self) -> (Vec<String>, bool) {
        let names = |request: CreateTopicsRequest| {
            request.topics.iter().map(|topic| topic.name.to_string()).collect()
        };
        match self.controller.admin_request().await {
            AdminRequest::CreateTopics(request) => (names(request), false),
            AdminRequest::Envelope(envelope) => {
                assert_eq!(envelope.request_principal, Some(Principal::ANONYMOUS.encode()));
                assert_eq!(*envelope.client_host_address, [127, 0, 0, 1]);
                let (header, request) = decode_request(envelope.request_data).unwrap();
                assert!(header.client_id.is_some());
                let RequestKind::CreateTopics(request) = request else { panic!("{request:?}") };
                (names(request), true)
            }
        }
    }
}

/// An ACL that allows the test's client an operation on one resource, or with `*` on all of a type.
fn allow(id: u128, operation: i8, kind: ResourceType, name: &str) -> AccessControlEntryRecord<'_> {
    AccessControlEntryRecord {
        id: Uuid::from_u128(id),
        resource_type: kind.0,
        resource_name: name.into(),
        pattern_type: 3,
        principal: "User:ANONYMOUS".into(),
        host: "127.0.0.1".into(),
        operation,
        permission_type: 3,
    }
}

fn credential(user: &str, mechanism: i8, iterations: i32) -> MetadataRecord<'_> {
    let (name, key) = (user.into(), Secret(&b"made up"[..]));
    UserScramCredentialRecord {
        name,
        mechanism,
        salt: key,
        stored_key: key,
        server_key: key,
        iterations,
    }
    .into()
}

fn str_bytes<T: From<StrBytes>>(text: &'static str) -> T {
    StrBytes::from_static_str(text).into()
}

#[tokio::test]
async fn no_request_is_served_before_the_acls_are_loaded() {
    let mut secured = Secured::without_metadata("unloaded").await;
    let request = ApiVersionsRequest::default();
    assert!(secured.client().await.call(0, &request).await.is_err());
    secured.open(secured.address.port());
    assert_eq!(secured.client().await.call(0, &request).await.unwrap().error_code, 0);
}

#[tokio::test]
async fn a_removed_acl_takes_effect_within_an_idle_fetch_session() {
    let mut secured = Secured::start("session").await;
    let topic = secured.create("orders", 7);
    let read = allow(1, Operation::Read as i8, ResourceType::TOPIC, "orders");
    secured
        .commit([read.into(), allow(2, Operation::Write as i8, ResourceType::TOPIC, "*").into()]);
    let mut fetcher = Fetcher::connect(secured.address, 13).await.unwrap();
    let session_id = fetcher.fetch(&[(&topic, 0, 0)]).await.unwrap().session_id;
    assert_ne!(session_id, 0);
    assert_eq!(fetcher.fetch(&[]).await.unwrap().errors(), []);

    secured.remove_acls([1]);
    let denied = [(0, ErrorCode::TopicAuthorizationFailed.code())];
    let response = fetcher.fetch(&[]).await.unwrap();
    assert_eq!((response.errors(), response.session_id), (denied.into(), 0));
    assert_eq!(secured.client().await.produce(&topic, 0, record()).await.unwrap(), (0, 0));
    let response = fetcher.fetch(&[(&topic, 0, 0)]).await.unwrap();
    assert_eq!((response.errors(), response.session_id), (denied.into(), 0));

    secured.commit([read.into()]);
    let response = fetcher.fetch(&[(&topic, 0, 0)]).await.unwrap();
    assert_eq!((response.session_id != 0, response.partitions_with_records()), (true, vec![0]));
}

#[tokio::test]
async fn topics_are_created_for_the_client_and_internal_topics_for_the_broker() {
    let mut secured = Secured::start("creation").await;
    secured.allow_everything();
    let mut client = secured.client().await;
    let topic = MetadataRequestTopic::default().with_name(Some(str_bytes("new")));
    client.call(12, &MetadataRequest::default().with_topics(Some(vec![topic]))).await.unwrap();
    assert_eq!(secured.next_creation().await, (vec!["new".into()], true));

    client.call(3, &FindCoordinatorRequest::default().with_key(str_bytes("g"))).await.unwrap();
    assert_eq!(secured.next_creation().await, (vec![OFFSETS_TOPIC.into()], false));

    secured.create_internal_topics();
    secured.create("streams-lines", 7);
    streams::call(&mut client, streams::heartbeat("words", 0, 1)).await.unwrap();
    assert_eq!(secured.next_creation().await, (vec!["words-changelog".into()], true));
}

#[tokio::test]
async fn a_regex_matches_only_the_topics_that_the_client_may_describe() {
    let mut secured = Secured::start("regex").await;
    secured.create_internal_topics();
    let visible = secured.create("orders-visible", 7);
    secured.create("orders-hidden", 8);
    secured.commit([
        allow(1, Operation::Read as i8, ResourceType::GROUP, "g").into(),
        allow(2, Operation::Describe as i8, ResourceType::TOPIC, "orders-visible").into(),
    ]);
    let mut client = secured.client().await;
    let mut request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(str_bytes("g"))
        .with_member_id(str_bytes("m"))
        .with_rebalance_timeout_ms(60_000)
        .with_subscribed_topic_regex(Some(str_bytes("orders-.*")))
        .with_topic_partitions(Some(Vec::new()));
    let assigned = async {
        loop {
            let response = client.call(1, &request).await.unwrap();
            assert_eq!(response.error_code, 0);
            request.member_epoch = response.member_epoch;
            let topics = response.assignment.into_iter().flat_map(|it| it.topic_partitions);
            let ids: Vec<_> = topics.map(|topic| TopicId::from(topic.topic_id)).collect();
            if !ids.is_empty() {
                return ids;
            }
            sleep(Duration::from_millis(5)).await;
        }
    };
    assert_eq!(timeout(TIMEOUT, assigned).await.unwrap(), [visible.id]);
}

#[tokio::test]
async fn scram_credentials_are_described_without_their_keys() {
    let mut secured = Secured::start("scram").await;
    secured.allow_everything();
    secured.commit([
        credential("a", 1, 4_096),
        credential("a", 2, 8_192),
        credential("b", 2, 4_096),
    ]);
    let mut client = secured.client().await;
    let mut describe = async |users: Option<&[&'static str]>| {
        let user = |name: &&'static str| UserName::default().with_name(str_bytes(name));
        let users = users.map(|users| users.iter().map(user).collect());
        let request = DescribeUserScramCredentialsRequest::default().with_users(users);
        let results = client.call(0, &request).await.unwrap().results.into_iter().map(|result| {
            let infos = result.credential_infos.iter().map(|it| (it.mechanism, it.iterations));
            format!("{} {} {:?}", &*result.user, result.error_code, infos.collect::<Vec<_>>())
        });
        results.collect::<Vec<_>>()
    };
    let all = ["a 0 [(1, 4096), (2, 8192)]", "b 0 [(2, 4096)]"];
    assert_eq!(describe(None).await, all);
    assert_eq!(describe(Some(&[])).await, all);
    assert_eq!(describe(Some(&["a", "b", "c", "a"])).await, ["a 92 []", all[1], "c 91 []"]);
}
