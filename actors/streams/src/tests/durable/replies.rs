//! Replies that an actor gives in a later command.

use self::Visit::*;
use super::*;
use crate::ReplyHandle;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Desk(Vec<ReplyHandle>);

#[derive(Serialize, Deserialize)]
enum Visit {
    Wait,
    /// Replies to the handle at an index, with that many letters.
    Answer(usize, usize),
    /// Passes the command's handle to a timer, or to another actor.
    Pass(Option<String>),
    Passed(ReplyHandle),
    Decline,
}

impl DurableActor for Desk {
    type Key = String;
    type Command = Vec<Visit>;
    type Reply = String;

    fn handle(
        &mut self,
        visits: Vec<Visit>,
        effects: &mut Effects<'_, Self>,
    ) -> Result<String, BoxError> {
        for visit in visits {
            match visit {
                Wait => self.0.push(effects.reply_later()),
                Answer(index, letters) => effects.reply(&self.0[index], "r".repeat(letters)),
                Pass(to) => match (to, vec![Passed(effects.reply_later())]) {
                    (Some(to), command) => effects.send(to, command),
                    (None, command) => effects.set_timer("t", DAY, command),
                },
                Passed(handle) => effects.reply(&handle, "passed".into()),
                Decline => return Err("no".into()),
            }
        }
        Ok(self.0.len().to_string())
    }
}

fn desks() -> (Durable<Desk>, Driver) {
    let desks = Durable::new("n").partitions(1);
    (desks.clone(), Driver::new(desks.topology().unwrap()))
}

/// Sends a command from a caller, and returns the replies to all callers.
fn visit(driver: &mut Driver, caller: usize, id: Option<&[u8]>, visits: &[Visit]) -> Vec<String> {
    let mut record = RawRecord::new(Some(b"a"), Some(&serde_json::to_vec(visits).unwrap()), 0);
    record.headers.push(RecordHeader::new("reply-to", format!("0:{caller}")));
    record.headers.extend(id.map(|id| RecordHeader::new("request-id", id.to_vec())));
    driver.send_raw("n-commands", record).unwrap();
    read(driver, &text("n-replies"))
}

fn reply(caller: usize, text: &str) -> String {
    format!(r#"0:{caller}={{"ok":"{text}"}}"#)
}

#[test]
fn the_last_hundred_callers_of_an_id_and_all_later_ones_get_the_first_reply() {
    let (driver, id) = (&mut desks().1, Some(&b"\xff\0"[..]));
    for caller in 0..=100 {
        assert_eq!(visit(driver, caller, id, &[Wait]), NOTHING);
    }
    driver.crash().unwrap();
    let expected = (1..=100).map(|caller| reply(caller, "r")).chain([reply(200, "1")]);
    assert_eq!(visit(driver, 200, None, &[Answer(0, 1), Answer(0, 2)]), Vec::from_iter(expected));
    assert_eq!(visit(driver, 201, None, &[Answer(0, 3)]), [reply(201, "1")]);
    assert_eq!(visit(driver, 0, id, &[Wait]), [reply(0, "r")]);
}

#[test]
fn a_command_that_fails_neither_waits_nor_replies() {
    let driver = &mut desks().1;
    assert_eq!(visit(driver, 0, Some(b"0"), &[Wait, Decline]), [r#"0:0={"rejected":"no"}"#]);
    visit(driver, 1, Some(b"1"), &[Wait]);
    visit(driver, 2, Some(b"2"), &[Wait]);
    for (ending, reason) in [(Decline, "rejected"), (Answer(1, 1 << 20), "the reply is too large")]
    {
        let [only] = visit(driver, 3, None, &[Answer(0, 1), ending]).try_into().unwrap();
        assert!(only.contains(reason), "{only}");
    }
    assert_eq!(visit(driver, 3, None, &[Answer(0, 2)]), [reply(1, "rr"), reply(3, "2")]);
}

#[test]
fn a_handle_works_in_its_own_command_and_in_a_timer_but_not_in_another_actor() {
    for ids in [[None; 3], [b"0", b"1", b"2"].map(|id| Some(&id[..]))] {
        let driver = &mut desks().1;
        assert_eq!(visit(driver, 0, ids[0], &[Wait, Answer(0, 1)]), [reply(0, "r")]);
        assert_eq!(visit(driver, 1, ids[1], &[Pass(None)]), NOTHING);
        assert_eq!(visit(driver, 2, ids[2], &[Pass(Some("b".into()))]), NOTHING);
        driver.advance_wall_clock(DAY).unwrap();
        assert_eq!(read(driver, &text("n-replies")), [reply(1, "passed")]);
        assert_eq!(visit(driver, 3, None, &[Passed(ReplyHandle::default())]), [reply(3, "1")]);
        assert_eq!(driver.counters().dead_letters, 1);
    }
}

#[test]
fn an_id_is_retained_from_its_reply_and_an_old_handle_does_not_reply_to_its_next_use() {
    let (desks, mut driver) = desks();
    let wait = |driver: &mut Driver, days: u32| {
        driver.advance_wall_clock(days * DAY).unwrap();
        driver.ask_with_id(&desks, "i", "a", vec![Wait]).ok()
    };
    let answer = |driver: &mut Driver| driver.ask(&desks, "a", vec![Answer(0, 1)]).unwrap();
    assert_eq!([0, 365].map(|days| wait(&mut driver, days)), [None, None]);
    assert_eq!(answer(&mut driver), "1");
    assert_eq!([0, 1].map(|days| wait(&mut driver, days)), [Some("r".into()), None]);
    assert_eq!(answer(&mut driver), "2");
    assert_eq!([0, 366].map(|days| wait(&mut driver, days)), [None, None]);
    assert_eq!(answer(&mut driver), "3");
}

#[test]
fn handles_and_pending_requests_of_format_14_keep_their_layout() {
    let mut partition = releases::Partition::default();
    let wait = |headers| releases::command("a", serde_json::json!(["Wait"]), headers);
    partition.run::<Desk>([
        wait(&[("reply-to", "0:t"), ("request-id", "i")]),
        wait(&[("reply-to", "0:u")]),
        wait(&[]),
    ]);
    assert_eq!(
        partition.rows,
        [
            r"a=........\x93\x92\xce\xc2TI\x02\x81\xa2id\x92\xa1i.\x92\xce\xc2TI\x02\x81\xa6caller\xa30:u\x92.\xa4none"
        ]
    );
    let row =
        crate::engine::Stores::get(&partition.stores, 2, b"\x80\0\0\0\x01ai").unwrap().unwrap();
    assert_eq!(row.slice(8..), r#"{"pending":{"since":0,"callers":["0:t"]}}"#);
}
