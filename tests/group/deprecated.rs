//! The deprecated calls of groups give what the calls that replace them give.

use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
    TopicExpression,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp};

#[test]
#[allow(deprecated, reason = "the test of these calls")]
fn the_deprecated_calls_agree_with_their_replacements() {
    use kafka_coordination::group::{GroupAnswer, GroupEffect};

    let env = &mut GroupEnv {
        now: Monotonic::from_millis(0),
        time: Timestamp::from_millis(0),
        image: &ClusterImage::new(),
        random: &mut SeededRandom::new(1),
    };
    let mut old = GroupCoordinator::new(GroupConfig::default());
    old.loaded(env);
    let join = ConsumerHeartbeat {
        group_id: "g",
        member_id: "m",
        member_epoch: 0,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: 60_000,
        topics: None,
        assignor: None,
        expression: Some(TopicExpression { text: "a.*", compiles: true }),
        owned: Some(&[]),
        client_id: "c",
        client_host: "h",
        version: 1,
    };
    old.consumer_heartbeat(RequestId(1), &join, env);
    let waiting = old.inspect().waiting_answers();
    let mut new = old.clone();

    let (mut answers, mut counts) = (Vec::new(), [0; 2]);
    let mut end_offset = 0;
    loop {
        match (old.poll_effect(), new.poll()) {
            (Some(GroupEffect::Append(write)), Some(GroupOutput::Append(expected))) => {
                assert_eq!(write, expected);
                for groups in [&mut old, &mut new] {
                    groups.appended(write.id(), Ok(end_offset), env);
                    groups.committed(i64::MAX, env);
                }
                end_offset += write.records().count() as i64;
                counts[0] += 1;
            }
            (Some(GroupEffect::Resolve { request, group, expressions }), Some(expected)) => {
                let (group_id, regexes) = (group, expressions);
                assert_eq!(GroupOutput::ResolveRegexes { request, group_id, regexes }, expected);
                counts[1] += 1;
            }
            (Some(GroupEffect::Answer { request, answer }), Some(expected)) => {
                answers.push((request, answer.clone()));
                let GroupAnswer::ConsumerHeartbeat(result @ Ok(_)) = answer else { panic!() };
                let response = GroupResponse::ConsumerGroupHeartbeat(result);
                assert_eq!(GroupOutput::Respond { request, response }, expected);
            }
            (None, None) => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!((counts, answers.len(), answers), ([1, 1], 1, waiting));
}
