//! The report as XML in the format of `JUnit`, which CI systems display.

use crate::verdict::{Outcome, Verdict};
use quick_xml::Writer;
use quick_xml::events::{BytesDecl, BytesText, Event};
use std::io::{self, Write};
use std::time::Duration;

const PROGRAM: &str = env!("CARGO_PKG_NAME");

struct Case<'a> {
    module: &'a str,
    name: &'a str,
    outcome: Outcome,
    text: &'a str,
    time: Duration,
}

/// `problem` is the reason for the status 2. As a further case, it keeps such a run from looking good.
pub(crate) fn write(
    file: impl Write,
    verdicts: &[Verdict],
    problem: Option<&str>,
    time: Duration,
) -> io::Result<()> {
    let checks = verdicts.iter().map(|Verdict { check, outcome, text, time }| Case {
        module: check.module(),
        name: check.name,
        outcome: *outcome,
        text,
        time: *time,
    });
    let outcome = Outcome::NotChecked;
    let run = problem.map(|text| Case { module: PROGRAM, name: "run", outcome, text, time });
    let cases: Vec<Case<'_>> = checks.chain(run).collect();
    let count = |outcome| cases.iter().filter(|it| it.outcome == outcome).count().to_string();

    let mut writer = Writer::new_with_indent(io::BufWriter::new(file), ' ', 2);
    writer.write_event(Event::Decl(BytesDecl::new("1.0", Some("UTF-8"), None)))?;
    let time = ("time", &*seconds(time));
    writer.create_element("testsuites").with_attribute(time).write_inner_content(|writer| {
        writer
            .create_element("testsuite")
            .with_attribute(("name", PROGRAM))
            .with_attribute(("tests", &*cases.len().to_string()))
            .with_attribute(("failures", &*count(Outcome::Failed)))
            .with_attribute(("errors", &*count(Outcome::NotChecked)))
            .with_attribute(("skipped", &*count(Outcome::Skipped)))
            .with_attribute(time)
            .write_inner_content(|writer| cases.iter().try_for_each(|it| it.write(writer)))
            .map(drop)
    })?;
    writer.into_inner().flush()
}

fn seconds(time: Duration) -> String {
    format!("{:.3}", time.as_secs_f64())
}

impl Case<'_> {
    fn write(&self, writer: &mut Writer<impl Write>) -> io::Result<()> {
        let time = seconds(self.time);
        let attributes = [("classname", self.module), ("name", self.name), ("time", &time)];
        let case = writer.create_element("testcase").with_attributes(attributes);
        let kind = match self.outcome {
            Outcome::Passed => return case.write_empty().map(drop),
            Outcome::Failed => "failure",
            Outcome::Skipped => "skipped",
            Outcome::NotChecked => "error",
        };
        // Some systems show only the attribute, and others only the content.
        let content = |writer: &mut Writer<_>| {
            let element = writer.create_element(kind).with_attribute(("message", self.text));
            element.write_text_content(BytesText::new(self.text)).map(drop)
        };
        case.write_inner_content(content).map(drop)
    }
}
