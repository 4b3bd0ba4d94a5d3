//! Stands before the services of a node and changes a message. Fields are found by the descriptors of the `.proto` files, so
//! that a new one is lied about without a line here. The home of prost-reflect.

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

/// Bytes of an input that make a [`Lie`].
pub const LIE_BYTES: usize = 5;

/// Which half of a call.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    Request,
    Reply,
}

/// A change of one field.
#[derive(Clone, Copy, Debug)]
pub struct Lie {
    route: &'static str,
    way: Way,
    /// Calls that pass untouched before it.
    after: u8,
    /// Calls in which it is told.
    times: u8,
    /// Draws the field.
    field: [u8; 2],
    /// Draws its value.
    value: u16,
}

impl Lie {
    /// About this call, as `Service/Call`. Without a way the bytes choose one.
    pub fn new(route: &'static str, way: Option<Way>, [when, a, b, c, d]: [u8; LIE_BYTES]) -> Self {
        Lie {
            route,
            way: way.unwrap_or(if when & 0x80 == 0 { Way::Request } else { Way::Reply }),
            // Most calls are made once.
            after: (when & 0x0f).saturating_sub(11),
            times: if when & 0x10 == 0 { 1 } else { 6 },
            field: [a, b],
            value: u16::from_le_bytes([c, d]),
        }
    }

    fn descriptor(&self) -> MessageDescriptor {
        static POOL: LazyLock<DescriptorPool> =
            LazyLock::new(|| DescriptorPool::decode(farshore_proto::DESCRIPTORS).expect("our own"));
        let (service, call) = self.route.split_once('/').expect("a route has two parts");
        let service = POOL.services().find(|known| known.name() == service).expect("a service");
        let call = service.methods().find(|known| known.name() == call).expect("a call");
        if self.way == Way::Request { call.input() } else { call.output() }
    }

    /// The same gRPC body with this lie in it.
    async fn tell(self, body: Body) -> Body {
        let whole = body.collect().await.unwrap_or_default();
        let trailers = whole.trailers().cloned().map(Ok);
        let (mut frames, mut messages) = (whole.to_bytes(), Vec::new());
        while frames.try_get_u8().is_ok() {
            let len = frames.get_u32() as usize;
            let message = DynamicMessage::decode(self.descriptor(), frames.split_to(len));
            messages.push(Value::Message(message.expect("its sender is honest")));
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
        // By the least hash, so that most inputs mean the same after a message has got another field.
        let path = all.into_iter().min_by_key(|path| hash_parts(&[&self.field, path]));
        for step in path.unwrap_or_default() {
            value = match value {
                Value::List(items) => &mut items[usize::from(step)],
                Value::Message(message) => message.get_field_by_number_mut(step.into()).expect("a field"),
                _ => unreachable!("paths lead through lists and messages"),
            };
        }
        falsify(value, self.value);
    }
}

/// The ways to a value and to all that is in it, by numbers of fields and places in lists.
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

/// Texts that mean something somewhere.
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

/// Another value of the same type.
fn falsify(value: &mut Value, seed: u16) {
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
        // All its long numbers at once: most are counts that nobody checks, and each costs a whole act.
        Value::Message(message) if seed < 0x8000 => {
            for field in message.descriptor().fields().filter(|field| field.kind() == Kind::Uint64) {
                falsify(message.get_field_mut(&field), seed);
            }
        }
        Value::Message(message) => {
            let fields: Vec<_> = message.fields().map(|(field, _)| field).collect();
            match fields.get(draw.below(fields.len() + 1)) {
                Some(field) => message.clear_field(field),
                None => message.clear(),
            }
        }
        Value::F32(_) | Value::Map(_) => panic!("no lies are known for {value:?}"),
    }
}

/// Tells one lie at a time, at whichever node the call arrives. Clones are the same liar.
#[derive(Clone, Default)]
pub struct Liar(Arc<Mutex<Option<Lie>>>);

impl Liar {
    /// This is told next.
    pub fn plan(&self, lie: Lie) {
        *self.planned() = Some(lie);
    }

    /// Whether the last lie has met all its calls.
    #[cfg(test)]
    pub fn has_told(&self) -> bool {
        self.planned().is_some_and(|lie| lie.times == 0)
    }

    /// These services, with the liar before them.
    pub fn before(&self, routes: Routes) -> Routes {
        let (liar, routes) = (self.clone(), routes.prepare());
        let pass = tower::service_fn(move |call| liar.clone().pass(routes.clone(), call));
        axum::Router::new().fallback_service(pass).into()
    }

    async fn pass(
        self,
        routes: Routes,
        call: http::Request<Body>,
    ) -> Result<http::Response<Body>, Infallible> {
        let lie = self.due(call.uri().path());
        let told = async |way, body| match lie {
            Some(lie) if lie.way == way => lie.tell(body).await,
            _ => body,
        };
        let (head, body) = call.into_parts();
        let call = http::Request::from_parts(head, told(Way::Request, body).await);
        let (head, body) = routes.oneshot(call).await?.into_parts();
        Ok(http::Response::from_parts(head, told(Way::Reply, Body::new(body)).await))
    }

    fn due(&self, path: &str) -> Option<Lie> {
        let mut planned = self.planned();
        let lie = planned.as_mut().filter(|lie| path.ends_with(lie.route) && lie.times > 0)?;
        if lie.after > 0 {
            lie.after -= 1;
            return None;
        }
        lie.times -= 1;
        Some(*lie)
    }

    fn planned(&self) -> MutexGuard<'_, Option<Lie>> {
        self.0.lock().expect("no holder of this lock panics")
    }
}
