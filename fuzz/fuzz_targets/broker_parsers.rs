//! Arbitrary bytes for the parsers of the example broker: properties, JAAS entries, mapping rules,
//! subjects of certificates, and SASL messages. Accepted input survives a round trip.
#![no_main]

#[path = "../../crates/broker/src/tests/security/parsers/checks.rs"]
mod checks;
#[path = "../../crates/broker/src/net/sasl/jaas.rs"]
mod jaas;
#[path = "../../crates/broker/src/net/tls/mapper.rs"]
mod mapper;
#[path = "../../crates/broker/src/net/sasl/messages.rs"]
mod messages;
#[path = "../../crates/broker/src/config/properties.rs"]
mod properties;
#[path = "../../crates/broker/src/net/tls/subject.rs"]
mod subject;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| checks::check(bytes));
