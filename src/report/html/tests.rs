use super::sample::{C01, HOSTILE, Sample, now};
use super::*;
use crate::apply::journal::{Direction, Evidence};
use crate::diagnose::defect::RenewBefore;
use crate::node::location::Observed;

/// Every element of our pages. Any other element must come from file contents.
const ELEMENTS: [&str; 42] = [
    "a",
    "body",
    "caption",
    "code",
    "dd",
    "desc",
    "div",
    "dl",
    "dt",
    "figcaption",
    "figure",
    "footer",
    "g",
    "h1",
    "h2",
    "head",
    "header",
    "html",
    "li",
    "line",
    "main",
    "meta",
    "nav",
    "ol",
    "p",
    "pre",
    "rect",
    "section",
    "span",
    "style",
    "svg",
    "table",
    "tbody",
    "td",
    "text",
    "th",
    "thead",
    "time",
    "title",
    "tr",
    "ul",
    "!DOCTYPE",
];

/// The element names in order; `true` for closing tags.
fn tags(page: &str) -> Vec<(bool, String)> {
    let tags = page.split('<').skip(1).map(|rest| {
        let inside = rest.split('>').next().unwrap();
        let closes = inside.starts_with('/');
        let name = inside
            .trim_start_matches('/')
            .split([' ', '\n'])
            .next()
            .unwrap();
        (closes, name.to_owned())
    });
    tags.collect()
}

/// The report of a run and the page of `inspect`.
fn pages() -> [String; 2] {
    let sample = Sample::new();
    let rows = crate::diagnose::listing::rows(&sample.before, RenewBefore::Expired);
    let seen = NodeView {
        inventory: &sample.before,
        rows: &rows,
        findings: &sample.findings,
        cause: Some("apiserver expired 35 days ago"),
        version: "0.0.0",
    };
    [report(&sample.view()), inspection(&seen)]
}

#[test]
fn file_contents_never_become_markup() {
    for page in pages() {
        for (_, name) in tags(&page) {
            assert!(ELEMENTS.contains(&name.as_str()), "<{name}>");
        }
        assert!(!page.contains(HOSTILE));
        assert!(page.contains(
            "&lt;script&gt;alert(&#39;x&#39;)&lt;/script&gt;&quot;&amp;\u{fffd}[31m\u{fffd}"
        ));
        assert!(!page.contains("PRIVATE KEY"));
    }
    assert!(pages()[0].contains("OPS-1 X"));
}

#[test]
fn every_element_is_closed_in_order() {
    for page in pages() {
        let mut open: Vec<String> = Vec::new();
        for (closes, name) in tags(&page) {
            if closes {
                assert_eq!(open.pop(), Some(name));
            } else if name != "meta" && name != "!DOCTYPE" {
                open.push(name);
            }
        }
        assert!(open.is_empty(), "{open:?}");
    }
}

#[test]
fn pages_are_reproducible_and_have_no_external_links() {
    let sample = Sample::new();
    assert_eq!(report(&sample.view()), report(&sample.view()));
    for page in pages() {
        let links = page.matches(" href=\"").count();
        assert_eq!(links, page.matches(" href=\"#").count());
        assert!(!page.contains("src=") && !page.contains("url(") && !page.contains("@import"));
        let ids = page.split(" id=\"").skip(1);
        for id in ids.map(|rest| rest.split('"').next().unwrap()) {
            assert_eq!(page.matches(&format!(" id=\"{id}\"")).count(), 1, "{id}");
        }
    }
}

#[test]
fn the_report_shows_changes_and_manual_steps() {
    let sample = Sample::new();
    let page = report(&sample.view());
    let serial = |inventory: &Inventory| inventory.credentials[0].cert().unwrap().serial_hex();
    for text in [
        "<h1>Certificate rescue of cp1</h1>",
        "Done. Certificates issued: 1; places replaced: 2.",
        &serial(&sample.before),
        &serial(&sample.after),
        "read back and compared: 49 files in backup.tar.gz",
        "its end was cut to that of its CA",
        "\u{2212}35 → 365",
        "Checks that passed: 1; failed: 0; could not be made: 1.",
        "systemctl restart kubelet &amp;&amp; true",
        "c02: done: replace /etc/kubernetes/pki/apiserver.crt",
        "63 ms",
        "| cmp -s - SHA256SUMS",
    ] {
        assert!(page.contains(text), "{text}");
    }
}

#[test]
fn the_report_shows_failure_rollback_and_missing_end() {
    let mut sample = Sample::new();
    sample.records.truncate(6);
    let failed = Body::Outcome {
        step: C01,
        way: Direction::Forward,
        result: Err("no space left on device".to_owned()),
    };
    push(&mut sample, failed);
    let view = ReportView {
        after: None,
        verification: None,
        ..sample.view()
    };
    let page = report(&view);
    assert!(page.contains("Unfinished: step c01 failed: no space left on device."));
    assert!(page.contains("rescue-kit rollback") && page.contains(">failed</span>"));
    push(
        &mut sample,
        Body::Resume {
            goal: Direction::Back,
            operator: None,
        },
    );
    let back = Ok(Evidence::Placed(Observed::Absent));
    push(
        &mut sample,
        Body::Outcome {
            step: C01,
            way: Direction::Back,
            result: back,
        },
    );
    push(&mut sample, Body::End(RunEnd::RolledBack));
    let page = report(&sample.view());
    assert!(page.contains("Rolled back: every file is as it was before."));
    assert!(page.contains(">rolled back</span>") && page.contains("ms in 2 processes"));
    sample.plan.purpose = Purpose::Access;
    assert!(report(&sample.view()).contains("No access was given."));
    sample.records.clear();
    assert!(report(&sample.view()).contains("Unfinished: the journal has no end."));
}

fn push(sample: &mut Sample, body: Body) {
    let seq = sample.records.len() as u64;
    let mut record = sample.records[0].clone();
    (record.seq, record.at, record.body) = (seq, now(), body);
    record.elapsed_ms = if matches!(record.body, Body::Resume { .. }) {
        0
    } else {
        5 * seq
    };
    sample.records.push(record);
}
