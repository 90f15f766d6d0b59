//! The part of librdkafka's C API that the loads use, made safe. All `unsafe` of this program is here.

use std::ffi::{CStr, CString, c_char, c_void};
use std::time::{Duration, Instant};

use rdkafka_sys as rd;
use rdkafka_sys::rd_kafka_resp_err_t as Code;

use super::{Acks, Event, Settings, Start};
use crate::figures::Latencies;
use crate::{Result, Target};

/// A producer for one topic.
#[derive(Debug)]
pub(crate) struct Producer {
    handle: *mut rd::rd_kafka_t,
    topic: *mut rd::rd_kafka_topic_t,
    /// Shared with the delivery callback, which only runs inside `poll` and `flush`. Records carry the
    /// microseconds since its latencies began.
    acks: *mut Acks,
}

// SAFETY: librdkafka's handles may be used from any thread, and `acks` has one owner.
unsafe impl Send for Producer {}

impl super::Producer for Producer {
    fn new(target: &Target, defaults: &Settings<'_>) -> Result<Self> {
        let acks = Box::into_raw(Box::new(Acks::new()));
        let config = config(target, defaults)?;
        // SAFETY: `acks` lives until the handle is destroyed.
        unsafe {
            rd::rd_kafka_conf_set_opaque(config, acks.cast());
            rd::rd_kafka_conf_set_dr_msg_cb(config, Some(delivered));
        }
        let handle = open(rd::rd_kafka_type_t::RD_KAFKA_PRODUCER, config)?;
        let topic = topic(handle, &target.topic)?;
        Ok(Self { handle, topic, acks })
    }

    fn begin(&mut self, warm: Duration) -> Instant {
        let latencies = Latencies::new(warm);
        let began = latencies.began;
        // SAFETY: the callback writes only inside `poll` and `flush`, which borrow self mutably too.
        unsafe { (*self.acks).latencies = latencies };
        began
    }

    fn partitions(&self, timeout: Duration) -> Result<i32> {
        partitions(self.handle, self.topic, timeout)
    }

    fn produce(
        &mut self,
        partition: Option<i32>,
        payload: &[u8],
        stamp: Option<Instant>,
    ) -> Result<bool> {
        let began = self.acks().latencies.began;
        // Zero means no stamp.
        let micros = stamp.map_or(0, |at| at.duration_since(began).as_micros().max(1));
        let opaque = usize::try_from(micros)? as *mut c_void;
        // SAFETY: the payload is copied (MSG_F_COPY), and never written to.
        let rejected = unsafe {
            rd::rd_kafka_produce(
                self.topic,
                partition.unwrap_or(-1),
                rd::RD_KAFKA_MSG_F_COPY,
                payload.as_ptr().cast_mut().cast(),
                payload.len(),
                std::ptr::null(),
                0,
                opaque,
            )
        } != 0;
        if !rejected {
            return Ok(true);
        }
        // SAFETY: reads the calling thread's last error.
        match unsafe { rd::rd_kafka_last_error() } {
            Code::RD_KAFKA_RESP_ERR__QUEUE_FULL => Ok(false),
            code => Err(text(code).into()),
        }
    }

    fn poll(&mut self, timeout: Duration) {
        // SAFETY: the handle is valid; callbacks run now and on this thread.
        unsafe { rd::rd_kafka_poll(self.handle, millis(timeout)) };
    }

    fn flush(&mut self, timeout: Duration) -> Result<()> {
        // SAFETY: as for `poll`.
        match unsafe { rd::rd_kafka_flush(self.handle, millis(timeout)) } {
            Code::RD_KAFKA_RESP_ERR_NO_ERROR => Ok(()),
            code => Err(format!("not all was acknowledged: {}", text(code)).into()),
        }
    }

    fn acks(&self) -> &Acks {
        // SAFETY: the callback writes only inside `poll` and `flush`, which borrow self mutably.
        unsafe { &*self.acks }
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // SAFETY: nothing uses them afterwards. What is still queued is given up.
        unsafe {
            rd::rd_kafka_topic_destroy(self.topic);
            rd::rd_kafka_destroy(self.handle);
            drop(Box::from_raw(self.acks));
        }
    }
}

unsafe extern "C" fn delivered(
    _: *mut rd::rd_kafka_t,
    message: *const rd::rd_kafka_message_t,
    opaque: *mut c_void,
) {
    // SAFETY: `opaque` is the producer's `acks`, which nothing else accesses during a callback.
    let (message, acks) = unsafe { (&*message, &mut *opaque.cast::<Acks>()) };
    if message.err != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
        acks.failed += 1;
        acks.error = Some(text(message.err));
        return;
    }
    acks.acknowledged += 1;
    let stamp = message._private as u64;
    if stamp != 0 {
        let due = acks.latencies.began + Duration::from_micros(stamp);
        acks.latencies.record(due);
    }
}

/// A reader of all partitions of one topic.
#[derive(Debug)]
pub(crate) struct Consumer {
    handle: *mut rd::rd_kafka_t,
    topic: *mut rd::rd_kafka_topic_t,
    queue: *mut rd::rd_kafka_queue_t,
    messages: Vec<*mut rd::rd_kafka_message_t>,
    partitions: i32,
}

// SAFETY: librdkafka's handles may be used from any thread.
unsafe impl Send for Consumer {}

/// The limit for the messages of one `poll`.
const POLL_LIMIT: usize = 10_000;

impl super::Consumer for Consumer {
    fn new(target: &Target, defaults: &Settings<'_>, start: Start) -> Result<Self> {
        let handle = open(rd::rd_kafka_type_t::RD_KAFKA_CONSUMER, config(target, defaults)?)?;
        let topic = topic(handle, &target.topic)?;
        let partitions = partitions(handle, topic, Duration::from_secs(10))?;
        // SAFETY: the handle is valid.
        let queue = unsafe { rd::rd_kafka_queue_new(handle) };
        let offset = match start {
            Start::Beginning => rd::RD_KAFKA_OFFSET_BEGINNING,
            Start::End => rd::RD_KAFKA_OFFSET_END,
        };
        for partition in 0..partitions {
            // SAFETY: topic and queue are valid and live as long as the handle.
            let rejected = unsafe {
                rd::rd_kafka_consume_start_queue(topic, partition, i64::from(offset), queue)
            };
            if rejected != 0 {
                return Err(format!("partition {partition} cannot be read").into());
            }
        }
        Ok(Self {
            handle,
            topic,
            queue,
            messages: vec![std::ptr::null_mut(); POLL_LIMIT],
            partitions,
        })
    }

    fn partitions(&self) -> i32 {
        self.partitions
    }

    fn poll(&mut self, timeout: Duration, mut each: impl FnMut(Event<'_>)) {
        // SAFETY: the length that is passed is the buffer's.
        let count = unsafe {
            rd::rd_kafka_consume_batch_queue(
                self.queue,
                millis(timeout),
                self.messages.as_mut_ptr(),
                self.messages.len(),
            )
        };
        for message in &self.messages[..usize::try_from(count).unwrap_or(0)] {
            // SAFETY: librdkafka filled in `count` messages, which we own until we destroy them.
            unsafe { hand_over(*message, &mut each) };
        }
    }

    fn next(&mut self, timeout: Duration, mut each: impl FnMut(Event<'_>)) {
        // SAFETY: the queue is valid, and the message ours until destroyed.
        unsafe {
            let message = rd::rd_kafka_consume_queue(self.queue, millis(timeout));
            if !message.is_null() {
                hand_over(message, &mut each);
            }
        }
    }
}

/// # Safety
/// The message must be valid, and must not be used afterwards.
unsafe fn hand_over(message: *mut rd::rd_kafka_message_t, each: &mut impl FnMut(Event<'_>)) {
    // SAFETY: as above; librdkafka gives the length of the payload.
    unsafe {
        let fields = &*message;
        each(match fields.err {
            Code::RD_KAFKA_RESP_ERR_NO_ERROR if fields.payload.is_null() => Event::Record(&[]),
            Code::RD_KAFKA_RESP_ERR_NO_ERROR => {
                let payload = std::slice::from_raw_parts(fields.payload.cast(), fields.len);
                Event::Record(payload)
            }
            Code::RD_KAFKA_RESP_ERR__PARTITION_EOF => Event::EndOfPartition,
            code => Event::Error(text(code)),
        });
        rd::rd_kafka_message_destroy(message);
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        // SAFETY: nothing uses them afterwards.
        unsafe {
            for partition in 0..self.partitions {
                rd::rd_kafka_consume_stop(self.topic, partition);
            }
            rd::rd_kafka_queue_destroy(self.queue);
            rd::rd_kafka_topic_destroy(self.topic);
            rd::rd_kafka_destroy(self.handle);
        }
    }
}

/// The target's settings; later ones win.
fn config(target: &Target, defaults: &Settings<'_>) -> Result<*mut rd::rd_kafka_conf_t> {
    // SAFETY: creates a configuration, whose ownership passes to `open`.
    let config = unsafe { rd::rd_kafka_conf_new() };
    let own = target.settings.iter();
    let own = own.map(|(key, value)| (key.as_str(), value.as_str()));
    let bootstrap = ("bootstrap.servers", target.bootstrap.as_str());
    // At the default level, each client logs its telemetry id.
    let always = [bootstrap, ("log_level", "5")];
    for (key, value) in always.iter().chain(defaults).copied().chain(own) {
        let (name, text) = (CString::new(key)?, CString::new(value)?);
        let mut error = Error::new();
        // SAFETY: the strings are NUL-terminated, and the error buffer has the given length.
        let result = unsafe {
            let (at, room) = error.room();
            rd::rd_kafka_conf_set(config, name.as_ptr(), text.as_ptr(), at, room)
        };
        if result != rd::rd_kafka_conf_res_t::RD_KAFKA_CONF_OK {
            return Err(format!("{key}={value}: {}", error.text()).into());
        }
    }
    Ok(config)
}

fn open(
    role: rd::rd_kafka_type_t,
    config: *mut rd::rd_kafka_conf_t,
) -> Result<*mut rd::rd_kafka_t> {
    let mut error = Error::new();
    // SAFETY: the configuration is valid, and librdkafka's own from here on.
    let handle = unsafe {
        let (at, room) = error.room();
        rd::rd_kafka_new(role, config, at, room)
    };
    match handle.is_null() {
        false => Ok(handle),
        true => Err(error.text().into()),
    }
}

fn topic(handle: *mut rd::rd_kafka_t, name: &str) -> Result<*mut rd::rd_kafka_topic_t> {
    let name = CString::new(name)?;
    // SAFETY: the handle is valid, and the name is copied.
    let topic = unsafe { rd::rd_kafka_topic_new(handle, name.as_ptr(), std::ptr::null_mut()) };
    match topic.is_null() {
        false => Ok(topic),
        true => Err("librdkafka refuses the topic's name".into()),
    }
}

fn partitions(
    handle: *mut rd::rd_kafka_t,
    topic: *mut rd::rd_kafka_topic_t,
    timeout: Duration,
) -> Result<i32> {
    let mut metadata = std::ptr::null();
    // SAFETY: the handle and the topic are valid. The metadata is destroyed below.
    let code =
        unsafe { rd::rd_kafka_metadata(handle, 0, topic, &raw mut metadata, millis(timeout)) };
    if code != Code::RD_KAFKA_RESP_ERR_NO_ERROR {
        return Err(text(code).into());
    }
    // SAFETY: after a successful call the metadata is valid, and has `topic_cnt` topics.
    let found = unsafe {
        let answer: &rd::rd_kafka_metadata = &*metadata;
        let found = (answer.topic_cnt == 1).then(|| {
            let topic = &*answer.topics;
            (topic.err, topic.partition_cnt)
        });
        rd::rd_kafka_metadata_destroy(metadata);
        found
    };
    match found {
        Some((Code::RD_KAFKA_RESP_ERR_NO_ERROR, count)) if count > 0 => Ok(count),
        Some((code, _)) => Err(text(code).into()),
        None => Err("the broker does not speak of the topic".into()),
    }
}

fn text(code: Code) -> String {
    // SAFETY: the result is a static string.
    let text = unsafe { CStr::from_ptr(rd::rd_kafka_err2str(code)) };
    text.to_string_lossy().into_owned()
}

fn millis(timeout: Duration) -> i32 {
    i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX)
}

/// A buffer for librdkafka's error messages.
struct Error {
    bytes: [c_char; 512],
}

impl Error {
    fn new() -> Self {
        Self { bytes: [0; 512] }
    }

    fn room(&mut self) -> (*mut c_char, usize) {
        (self.bytes.as_mut_ptr(), self.bytes.len())
    }

    fn text(&self) -> String {
        let bytes = self.bytes.iter().take_while(|byte| **byte != 0);
        let bytes: Vec<u8> = bytes.map(|byte| byte.cast_unsigned()).collect();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}
