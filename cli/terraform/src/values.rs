//! Converts between Terraform's values, which are MessagePack, and JSON.

use std::collections::BTreeMap;

use rmpv::Value as Packed;
use serde_json::Value;

use crate::failure::Failure;
use crate::messages::DynamicValue;

/// Attributes by name, or an object of the API.
pub(super) type Object = serde_json::Map<String, Value>;

/// The attributes of a block.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Values {
    pub(super) known: Object,
    /// Attributes with a part that is unknown until apply, as Terraform sent them.
    pub(super) unknown: BTreeMap<String, Packed>,
}

impl Values {
    /// `None` for null: the resource does not exist.
    pub(super) fn decode(value: Option<&DynamicValue>) -> Result<Option<Self>, Failure> {
        let Some(value) = value else { return Ok(None) };
        let attributes = match rmpv::decode::read_value(&mut value.msgpack.as_slice()) {
            Ok(Packed::Nil) => return Ok(None),
            Ok(Packed::Map(attributes)) => attributes,
            _ => return Err(Failure::new("Terraform sent a value that is not an object")),
        };
        let mut values = Self::default();
        for (name, packed) in attributes {
            let name = name.as_str().unwrap_or_default().to_owned();
            match unpack(&packed) {
                Some(value) => drop(values.known.insert(name, value)),
                None => drop(values.unknown.insert(name, packed)),
            }
        }
        Ok(Some(values))
    }

    pub(super) fn encode(self) -> DynamicValue {
        let known = self.known.into_iter().map(|(name, value)| (name, pack(value)));
        encode(&Packed::Map(known.chain(self.unknown).map(|(name, value)| (name.into(), value)).collect()))
    }

    /// Whether the attribute is not null.
    pub(super) fn has(&self, name: &str) -> bool {
        self.unknown.contains_key(name) || !field(&self.known, name).is_null()
    }

    pub(super) fn insert_unknown(&mut self, name: &str) {
        self.unknown.insert(name.to_owned(), Packed::Ext(0, vec![0]));
    }
}

/// Encodes a state. `None` means that the resource does not exist.
pub(super) fn encode_state(state: Option<Object>) -> DynamicValue {
    encode(&pack(state.into()))
}

/// The value of an attribute; null if it is absent.
pub(super) fn field<'a>(object: &'a Object, name: &str) -> &'a Value {
    object.get(name).unwrap_or(&Value::Null)
}

/// The ID in an attribute; 0, which no object has, if there is none.
pub(super) fn id(object: &Object, name: &str) -> u64 {
    field(object, name).as_u64().unwrap_or_default()
}

fn encode(packed: &Packed) -> DynamicValue {
    let mut msgpack = Vec::new();
    rmpv::encode::write_value(&mut msgpack, packed).expect("a vector accepts every write");
    DynamicValue { msgpack }
}

/// `None` if a part of the value is unknown.
fn unpack(packed: &Packed) -> Option<Value> {
    Some(match packed {
        Packed::Nil => Value::Null,
        Packed::Boolean(value) => (*value).into(),
        Packed::Integer(number) => number.as_u64().map_or_else(|| number.as_i64().into(), Value::from),
        Packed::F32(_) | Packed::F64(_) => packed.as_f64().into(),
        Packed::String(text) => text.as_str().into(),
        Packed::Array(items) => items.iter().map(unpack).collect::<Option<_>>()?,
        Packed::Map(fields) => {
            let unpack_field = |(name, value): &(Packed, Packed)| Some((name.as_str()?.to_owned(), unpack(value)?));
            Value::Object(fields.iter().map(unpack_field).collect::<Option<_>>()?)
        }
        Packed::Ext(..) | Packed::Binary(_) => return None,
    })
}

fn pack(value: Value) -> Packed {
    match value {
        Value::Null => Packed::Nil,
        Value::Bool(value) => value.into(),
        // Terraform reads numbers from text too.
        Value::Number(number) => number.as_u64().map_or_else(|| number.to_string().into(), Packed::from),
        Value::String(text) => text.into(),
        Value::Array(items) => Packed::Array(items.into_iter().map(pack).collect()),
        Value::Object(fields) => {
            Packed::Map(fields.into_iter().map(|(name, value)| (name.into(), pack(value))).collect())
        }
    }
}
