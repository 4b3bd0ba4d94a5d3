//! A proxy in front of a node's services that tampers with messages. It finds fields through the
//! protobuf descriptors, so new fields are covered automatically. This is the only user of
//! prost-reflect.

use crate::mutate::{Draw, NUMBERS, damaged};
use axum::body::Body;
use bytes::{Buf, Bytes};
use farshore_core::id::hash_parts;
use http_body_util::{BodyExt, Full};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};
use std::convert::Infallible;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};
use tonic::service::Routes;
use tower::ServiceExt;

/// The number of input bytes that encode a [`Mutation`].
pub const MUTATION_BYTES: usize = 5;

/// The direction of a message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    Request,
    Reply,
}

/// A change to one field of a message.
#[derive(Clone, Copy, Debug)]
pub struct Mutation {
    route: &'static str,
    direction: Direction,
    /// The number of calls that pass unchanged first.
    after: u8,
    /// The number of calls to change.
    times: u8,
    /// Selects the field.
    field: [u8; 2],
    /// Selects the new value.
    value: u16,
}

impl Mutation {
    /// Decodes a mutation for `route` (`Service/Call`). If `direction` is `None`, the bytes select
    /// it.
    pub fn new(
        route: &'static str,
        direction: Option<Direction>,
        [when, a, b, c, d]: [u8; MUTATION_BYTES],
    ) -> Self {
        Mutation {
            route,
            direction: direction.unwrap_or(if when & 0x80 == 0 {
                Direction::Request
            } else {
                Direction::Reply
            }),
            // Most calls are made once.
            after: (when & 0x0f).saturating_sub(11),
            times: if when & 0x10 == 0 { 1 } else { 6 },
            field: [a, b],
            value: u16::from_le_bytes([c, d]),
        }
    }

    fn descriptor(&self) -> MessageDescriptor {
        static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
            DescriptorPool::decode(farshore_proto::DESCRIPTORS).expect("the built-in descriptors are valid")
        });
        let (service, call) = self.route.split_once('/').expect("a route has two parts");
        let service = POOL.services().find(|known| known.name() == service).expect("a service");
        let call = service.methods().find(|known| known.name() == call).expect("a call");
        if self.direction == Direction::Request { call.input() } else { call.output() }
    }

    /// Applies the mutation to a gRPC body.
    async fn apply(self, body: Body) -> Body {
        let whole = body.collect().await.unwrap_or_default();
        let trailers = whole.trailers().cloned().map(Ok);
        let mut frames = whole.to_bytes();
        let mut messages = Vec::new();
        while frames.try_get_u8().is_ok() {
            let len = frames.get_u32() as usize;
            let message = DynamicMessage::decode(self.descriptor(), frames.split_to(len));
            messages.push(Value::Message(message.expect("the original message is valid")));
        }
        let mut stream = Value::List(messages);
        self.change(&mut stream);
        let mut frames = Vec::new();
        for message in stream.as_list().into_iter().flatten().filter_map(Value::as_message) {
            frames.push(0);
            frames.extend((message.encoded_len() as u32).to_be_bytes());
            frames.extend(message.encode_to_vec());
        }
        Body::new(Full::new(Bytes::from(frames)).with_trailers(async { trailers }))
    }

    fn change(&self, mut value: &mut Value) {
        let mut all = Vec::new();
        paths(value, Vec::new(), &mut all);
        // Select by minimum hash, so that most inputs keep their meaning when a message gains a
        // field.
        let path = all.into_iter().min_by_key(|path| hash_parts(&[&self.field, path]));
        for step in path.unwrap_or_default() {
            value = match value {
                Value::List(items) => &mut items[usize::from(step)],
                Value::Message(message) => message.get_field_by_number_mut(step.into()).expect("a field"),
                _ => unreachable!("paths lead through lists and messages"),
            };
        }
        mutate_value(value, self.value);
    }
}

/// Collects the paths to a value and to everything in it, as field numbers and list indexes.
fn paths(value: &Value, here: Vec<u8>, all: &mut Vec<Vec<u8>>) {
    let mut enter = |step: u8, inner: &Value| paths(inner, [&here[..], &[step]].concat(), all);
    match value {
        Value::List(items) => (0..3).zip(items).for_each(|(at, item)| enter(at, item)),
        Value::Message(message) => {
            for field in message.descriptor().fields() {
                enter(field.number() as u8, &message.get_field(&field));
            }
        }
        _ => {}
    }
    all.push(here);
}

/// Strings that are meaningful to some field.
const WORDS: [&str; 12] = [
    "",
    "0",
    "aéééééééééé",
    "down",
    "lost",
    "draining",
    "retired",
    "remove",
    "keep",
    "a/0",
    "a/9",
    "node0:1",
];

/// Replaces a value with another of the same type.
fn mutate_value(value: &mut Value, seed: u16) {
    let mut draw = Draw(seed.into());
    let mut number = |was: u64| match NUMBERS.get(usize::from(seed) % (NUMBERS.len() + 6)) {
        _ if seed < 0x4000 => u64::MAX,
        Some(edge) => *edge,
        None => {
            [was.wrapping_add(1), was.wrapping_sub(1), was / 2, was << 1, 1 << draw.below(64)][draw.below(5)]
        }
    };
    match value {
        Value::Bool(was) => *was = !*was,
        Value::U64(was) => *was = number(*was),
        Value::I64(was) => *was = number(*was as u64) as i64,
        Value::U32(was) => *was = number((*was).into()) as u32,
        Value::I32(was) | Value::EnumNumber(was) => *was = number(*was as u64) as i32,
        Value::F64(was) => *was = f64::from_bits(number(was.to_bits())),
        Value::String(was) => {
            *was = match draw.below(8) {
                0 => "é".repeat(40_000),
                1..4 => String::from_utf8_lossy(&damaged(&[was.clone().into()], &mut draw)).into(),
                _ => WORDS[draw.below(WORDS.len())].into(),
            }
        }
        Value::Bytes(was) => {
            *was = match draw.below(8) {
                0 => Bytes::new(),
                1 => vec![0; was.len()].into(),
                2 => vec![0xff; was.len()].into(),
                _ => damaged(&[was.to_vec()], &mut draw).into(),
            }
        }
        Value::List(items) => match draw.below(5) {
            0 => items.clear(),
            1 => drop(items.pop()),
            2 => items.reverse(),
            3 => items.extend(items.clone()),
            _ => *items = items.iter().take(1).cycle().take(items.len()).cloned().collect(),
        },
        // Change all 64-bit fields at once. Most are unchecked counters, and each attempt costs a
        // whole action.
        Value::Message(message) if seed < 0x8000 => {
            for field in message.descriptor().fields().filter(|field| field.kind() == Kind::Uint64) {
                mutate_value(message.get_field_mut(&field), seed);
            }
        }
        Value::Message(message) => {
            let fields: Vec<_> = message.fields().map(|(field, _)| field).collect();
            match fields.get(draw.below(fields.len() + 1)) {
                Some(field) => message.clear_field(field),
                None => message.clear(),
            }
        }
        Value::F32(_) | Value::Map(_) => panic!("no mutation is defined for {value:?}"),
    }
}

/// Applies one mutation at a time, on the node that receives the call. Clones share the state.
#[derive(Clone, Default)]
pub struct Proxy(Arc<Mutex<Option<Mutation>>>);

impl Proxy {
    /// Sets the next mutation.
    pub fn plan(&self, mutation: Mutation) {
        *self.planned() = Some(mutation);
    }

    /// Whether the last mutation was applied to all its calls.
    #[cfg(test)]
    pub fn is_done(&self) -> bool {
        self.planned().is_some_and(|mutation| mutation.times == 0)
    }

    /// Puts the proxy in front of these services.
    pub fn before(&self, routes: Routes) -> Routes {
        let proxy = self.clone();
        let routes = routes.prepare();
        let pass = tower::service_fn(move |call| proxy.clone().pass(routes.clone(), call));
        axum::Router::new().fallback_service(pass).into()
    }

    async fn pass(
        self,
        routes: Routes,
        call: http::Request<Body>,
    ) -> Result<http::Response<Body>, Infallible> {
        let mutation = self.due(call.uri().path());
        let mutated = async |direction, body| match mutation {
            Some(mutation) if mutation.direction == direction => mutation.apply(body).await,
            _ => body,
        };
        let (head, body) = call.into_parts();
        let call = http::Request::from_parts(head, mutated(Direction::Request, body).await);
        let (head, body) = routes.oneshot(call).await?.into_parts();
        Ok(http::Response::from_parts(head, mutated(Direction::Reply, Body::new(body)).await))
    }

    fn due(&self, path: &str) -> Option<Mutation> {
        let mut planned = self.planned();
        let mutation =
            planned.as_mut().filter(|mutation| path.ends_with(mutation.route) && mutation.times > 0)?;
        if mutation.after > 0 {
            mutation.after -= 1;
            return None;
        }
        mutation.times -= 1;
        Some(*mutation)
    }

    fn planned(&self) -> MutexGuard<'_, Option<Mutation>> {
        self.0.lock().expect("lock poisoned")
    }
}
