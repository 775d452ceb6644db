//! States as the feature `serde` stores them.

use core::fmt::Debug;

use serde::Serialize;
use serde::de::DeserializeOwned;

/// Checks that a state is stored as this string, and read back from it. What a release wrote, all
/// later ones read: the string stays as it is.
pub(crate) fn stays_readable<T: Serialize + DeserializeOwned + PartialEq + Debug>(
    state: &T,
    text: &str,
) {
    let stored: serde_json::Value = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_value(state).unwrap(), stored);
    assert_eq!(serde_json::from_str::<T>(text).unwrap(), *state);
    let later = text.replacen("V1", "V2", 1);
    assert!(later == text || serde_json::from_str::<T>(&later).is_err());
}
