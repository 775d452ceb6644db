//! Checks that the `serde` format of exported state is stable.

use core::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Checks that a state serializes to `json` and deserializes from it. Every release must read
/// what earlier releases wrote, so never change the string.
pub(crate) fn assert_serde_format<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    state: &T,
    json: &str,
) {
    let stored: serde_json::Value = serde_json::from_str(json).unwrap();
    assert_eq!(serde_json::to_value(state).unwrap(), stored);
    assert_eq!(serde_json::from_str::<T>(json).unwrap(), *state);
    let newer_version = json.replacen("V1", "V2", 1);
    assert!(newer_version == json || serde_json::from_str::<T>(&newer_version).is_err());
}
