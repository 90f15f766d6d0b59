//! Processors: their context, stores and punctuations.

use super::*;
use crate::{BoxError, Context, Every, Processor, Record, RecordHeader, Schedule, Store};

type Step = fn(Store<String, i64>, &mut Context<'_, String, String>) -> Result<(), BoxError>;

/// Runs a function for each record, and forwards the time of each punctuation. It cancels after three.
struct Scripted {
    store: Store<String, i64>,
    every: Option<Every>,
    step: Step,
    fired: u32,
}

impl Processor<String, String> for Scripted {
    type Key = String;
    type Value = String;

    fn start(&mut self, context: &mut Context<'_, String, String>) -> Result<(), BoxError> {
        self.every.map(|every| context.schedule(every));
        Ok(())
    }

    fn process(
        &mut self,
        _: Record<String, String>,
        context: &mut Context<'_, String, String>,
    ) -> Result<(), BoxError> {
        (self.step)(self.store, context)
    }

    fn punctuate(
        &mut self,
        schedule: Schedule,
        time: i64,
        context: &mut Context<'_, String, String>,
    ) -> Result<(), BoxError> {
        self.fired += 1;
        if self.fired == 3 {
            context.cancel(schedule);
        }
        Ok(context.forward(Record::new("fired".to_owned(), time.to_string(), time))?)
    }
}

fn scripted(every: Option<Every>, step: Step) -> Driver {
    driver(|plan| {
        let store = plan.store("store");
        for topic in ["a", "b"] {
            let every = every.filter(|_| topic == "a");
            let create = move || Scripted { store, every, step, fired: 0 };
            plan.stream(&text(topic)).process_values(&[store.any()], create).to(&text("out"));
        }
    })
}

#[test]
fn a_punctuation_honours_its_start_fires_once_for_missed_intervals_and_can_be_cancelled() {
    let mut driver = scripted(Some(Every::stream_time(ms(10)).starting_at(25)), |_, _| Ok(()));
    [24, 25, 34, 70, 74, 75, 99].iter().for_each(|time| send(&mut driver, "a", "k", "", *time));
    assert_eq!(read(&mut driver, &text("out")), ["fired=25", "fired=70", "fired=75"]);

    let mut driver = scripted(Some(Every::wall_clock(ms(10)).starting_at(5)), |_, _| Ok(()));
    [4, 1, 9, 1].iter().for_each(|step| driver.advance_wall_clock(ms(*step)).unwrap());
    assert_eq!(read(&mut driver, &text("out")), ["fired=5", "fired=15"]);
}

#[test]
fn processors_share_a_store_across_crashes_and_see_their_record() {
    let mut driver = cached(scripted(None, |store, context| {
        let count = context.get(store, &"all".to_owned())?.unwrap_or(0) + 1;
        context.put(store, &"all".to_owned(), count)?;
        let at = context.position().ok_or("no position")?;
        context.headers_mut().push(RecordHeader::new("seen", "yes"));
        Ok(context.forward(Record::new(
            format!("{}:{}", at.topic, at.offset),
            count.to_string(),
            0,
        ))?)
    }));
    for topic in ["a", "b", "a"] {
        send(&mut driver, topic, "k", "", 0);
        driver.crash().unwrap();
    }
    let outputs = driver.read_raw("out").unwrap();
    let seen: Vec<_> =
        outputs.iter().map(|record| (record.key.clone().unwrap(), record.header("seen"))).collect();
    assert_eq!(seen, ["a:0", "b:0", "a:1"].map(|key| (key.into(), Some("yes"))));
    assert_eq!(driver.rows("store").unwrap(), [("all".to_owned(), 3_i64)]);
}

#[test]
fn a_requested_commit_seals_the_bundle_after_the_record() {
    let mut driver = scripted(None, |_, context| {
        context.commit();
        match context.position().map(|at| at.offset) {
            Some(0) => Ok(context.forward(Record::new("k".to_owned(), "first".to_owned(), 0))?),
            _ => Err("the second record fails".into()),
        }
    });
    driver.pause();
    [0, 1].iter().for_each(|time| send(&mut driver, "a", "k", "", *time));
    assert!(driver.resume().is_err());
    assert_eq!(read(&mut driver, &text("out")), ["k=first"]);
}

#[test]
fn an_undeclared_store_stops_the_task_even_if_the_processor_ignores_the_error() {
    let mut driver = driver(|plan| {
        let store = plan.store("store");
        let step: Step = |store, context| {
            _ = context.get(store, &String::new());
            Ok(())
        };
        let create = move || Scripted { store, every: None, step, fired: 0 };
        _ = plan.stream(&text("a")).process(&[], create);
        _ = plan.stream(&text("b")).process(&[store.any()], create);
    });
    let error = driver.send(&text("a"), String::new(), String::new()).unwrap_err().to_string();
    assert!(error.contains("uses store store, which was not passed to `process`"), "{error}");
}
