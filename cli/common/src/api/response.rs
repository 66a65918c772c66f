//! A response of the management API, kept both as a typed value and as the original JSON.

use std::ops::Deref;

use roadstead_api::client::ResponseError;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::transport::HttpError;

/// A response of the management API, decoded as `T`. The original JSON is kept too.
pub struct Received<T> {
    value: T,
    /// The JSON that the server sent, for `--output json`.
    json: Value,
}

impl<T: DeserializeOwned> Received<T> {
    pub(super) fn decode(json: Value) -> Result<Self, HttpError> {
        let unexpected =
            |error| ResponseError::Unexpected(format!("with unexpected JSON, perhaps from a newer version ({error})"));
        Ok(Self { value: T::deserialize(&json).map_err(unexpected)?, json })
    }
}

impl<T> Received<T> {
    pub fn into_value(self) -> T {
        self.value
    }

    pub fn into_json(self) -> Value {
        self.json
    }
}

impl<T> Received<Vec<T>> {
    /// Narrows a list response to the item at `index`, together with that item's JSON.
    pub fn take(mut self, index: usize) -> Received<T> {
        Received { value: self.value.swap_remove(index), json: self.json[index].take() }
    }
}

impl<T> Deref for Received<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}
