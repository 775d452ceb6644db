//! Arbitrary bytes for the parsers of the example broker: properties, JAAS entries, mapping rules,
//! subjects of certificates, and SASL messages. Accepted input survives a round trip.
#![no_main]

#[path = "../../examples/broker/tests/security/parsers/checks.rs"]
mod checks;
#[path = "../../examples/broker/net/sasl/jaas.rs"]
mod jaas;
#[path = "../../examples/broker/net/tls/mapper.rs"]
mod mapper;
#[path = "../../examples/broker/net/sasl/messages.rs"]
mod messages;
#[path = "../../examples/broker/config/properties.rs"]
mod properties;
#[path = "../../examples/broker/net/tls/subject.rs"]
mod subject;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| checks::check(bytes));
