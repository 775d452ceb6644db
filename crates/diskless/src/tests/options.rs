//! The options for transactions and addresses.

use crate::{Args, config};
use clap::Parser;
use kafka_coordination::transaction::TransactionConfig;

fn transactions(options: &str) -> Result<TransactionConfig, clap::Error> {
    let args = Args::try_parse_from(["diskless"].into_iter().chain(options.split_whitespace()))?;
    Ok(config(&args, args.listen, 1).broker.transactions)
}

#[test]
fn by_default_only_the_number_of_transactional_ids_differs_from_the_crate() {
    assert_eq!(transactions("").unwrap(), TransactionConfig::default().with_ids_max(usize::MAX));
}

#[test]
fn each_option_sets_its_config() {
    let options = "--transaction-memory-mib 2048 --transactional-id-expiration-ms 86400000 \
                   --transaction-max-timeout-ms 3600000";
    let expected = transactions("").unwrap().with_bytes_max(2 << 30);
    let expected = expected.with_expiration_ms(86_400_000).with_timeout_max_ms(3_600_000);
    assert_eq!(transactions(options).unwrap(), expected);
}

#[test]
fn values_out_of_range_are_refused() {
    for option in [
        "--transaction-memory-mib=0",
        "--transaction-memory-mib=2049",
        "--transactional-id-expiration-ms=0",
        "--transaction-max-timeout-ms=0",
        "--transaction-max-timeout-ms=2147483648",
    ] {
        let kind = transactions(option).unwrap_err().kind();
        assert_eq!(kind, clap::error::ErrorKind::ValueValidation, "{option}");
    }
}

#[test]
fn an_address_with_a_scheme_or_with_a_named_zone_is_explained() {
    for (option, explanation) in [
        ("--advertised=PLAINTEXT://host:9092", "without a scheme"),
        ("--listen=[fe80::1%eth0]:9092", "the number of its interface"),
    ] {
        let error = transactions(option).unwrap_err().to_string();
        assert!(error.contains(explanation), "{error}");
    }
    for address in ["[::1]:9092", "::1:9092", "host:9092", "0.0.0.0:9092"] {
        transactions(&format!("--advertised={address}")).unwrap();
    }
}
