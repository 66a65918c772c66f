//! The trait that converts stored and transmitted values to and from protobuf.

/// Stored or received bytes do not match the schema.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// Not a protobuf message of this type.
    #[error("not a protobuf message: {0}")]
    Protobuf(String),
    /// A field holds a value outside its domain.
    #[error("{message}.{field} is missing or invalid")]
    Field {
        /// Name of the protobuf message.
        message: &'static str,
        /// The name of the field that could not be decoded.
        field: &'static str,
    },
}

impl DecodeError {
    pub(super) fn field(message: &'static str, field: &'static str) -> Self {
        Self::Field { message, field }
    }
}

/// A domain type that is stored or sent as exactly one protobuf message type.
pub trait Record: Sized {
    /// The generated message.
    type Message: prost::Message + Default;

    /// Converts to the generated message.
    fn to_message(&self) -> Self::Message;

    /// Converts from the generated message, and validates it.
    fn from_message(message: Self::Message) -> Result<Self, DecodeError>;

    /// Encodes to bytes.
    fn encode(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(&self.to_message())
    }

    /// Decodes from bytes, and validates the value.
    fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let message = <Self::Message as prost::Message>::decode(bytes)
            .map_err(|error| DecodeError::Protobuf(error.to_string()))?;
        Self::from_message(message)
    }
}
