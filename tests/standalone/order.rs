//! The order of a connection's requests and responses.

use crate::client::{PRODUCE, batch, produce, produced};
use crate::host::{Host, config};

#[test]
fn a_produce_is_answered_and_visible_only_once_it_is_stored() {
    let mut host = Host::new(config());
    host.auto_create("orders");
    host.hold_writes();
    let client = host.connect();
    let pending = host.send(client, PRODUCE, produce("orders", 0, batch(&["a"])).with_acks(1));
    host.advance(1_000);
    assert!(!host.has_response(client));
    assert!(host.fetch("orders", 0, 0).unwrap().is_empty());
    host.release();
    assert_eq!(produced(&host.response(pending)), Ok(0));
    host.reload();
    assert_eq!(host.produce("orders", 0, batch(&["b"])), Ok(1));
    assert_eq!(host.fetch("orders", 0, 0).unwrap(), ["a", "b"]);
}
