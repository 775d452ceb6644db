//! Checks the format in which the feature `serde` serializes states.

use core::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Checks that a state serializes to `string` and deserializes from it. Every release must read
/// what earlier releases wrote, so never change the string.
pub(crate) fn assert_serde_format<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    state: &T,
    string: &str,
) {
    let stored: serde_json::Value = serde_json::from_str(string).unwrap();
    assert_eq!(serde_json::to_value(state).unwrap(), stored);
    assert_eq!(serde_json::from_str::<T>(string).unwrap(), *state);
    let later = string.replacen("V1", "V2", 1);
    assert!(later == string || serde_json::from_str::<T>(&later).is_err());
}
