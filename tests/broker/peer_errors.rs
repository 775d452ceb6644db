//! The transaction coordinator responds to a partition's leader with each error code.

use crate::replica::{NOW, Replica, batch, validated};
use kafka_coordination::ErrorCode;
use kafka_coordination::broker::AdmissionOutcome;
use kafka_coordination::producer::Attempt;
use kafka_coordination::transaction::{ProducerKey, TransactionResponse};

#[test]
fn after_any_error_of_the_verification_a_batch_is_refused_until_it_is_verified() {
    let bytes = batch(ProducerKey::new(7, 0), 0, true, 9);
    let batch = validated(&bytes, 12);
    for error in ErrorCode::all() {
        let log = &mut Replica::new("orders").log;
        let admission = log.admission(&batch, NOW).unwrap().unwrap();
        let refusal = log.finish_admission(admission, AdmissionOutcome::failed(error)).unwrap_err();
        assert_ne!(refusal.code(), ErrorCode::None, "{error}");
        assert!(
            log.append(&batch, Attempt::WITHOUT_CONNECTION, None, NOW, |_| Ok(())).is_err(),
            "{error}"
        );

        let admission = log.admission(&batch, NOW).unwrap().unwrap();
        let verified = TransactionResponse::AddPartitions(Ok(())).into();
        let admitted = log.finish_admission(admission, verified).unwrap();
        let appended = log
            .append(&batch, Attempt::WITHOUT_CONNECTION, Some(admitted), NOW, |_| Ok(()))
            .unwrap();
        assert_eq!(appended.offsets, 0..1, "{error}");
    }
}
