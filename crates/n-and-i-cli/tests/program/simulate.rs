//! Simulations: tables, objects, and what ends with which exit code.

use n_and_i_core_support::effort::short_or_full;
use serde_json::Value;

use crate::child::{Program, json};

/// Short, and with some of everything.
const SHORT: &[&str] = &["simulate", "--intervals", "120", "--workers", "5"];

/// Exit code, lines on standard output, standard error.
fn run(arguments: &[&[&str]]) -> (Option<i32>, Vec<String>, String) {
    let mut program = Program::start(&arguments.concat());
    let status = program.end();
    (status.code(), program.stdout(), program.stderr().join("\n"))
}

/// Returns the JSON output of runs without violations.
fn objects(arguments: &[&str]) -> Vec<Value> {
    let (code, lines, errors) = run(&[SHORT, &["--json"], arguments]);
    assert_eq!((code, errors.as_str()), (Some(0), ""), "{arguments:?}: {lines:?}");
    let objects: Vec<_> = lines.iter().map(|line| json(line)).collect();
    assert!(objects.iter().all(|object| object["violation"].is_null()), "{lines:?}");
    objects
}

fn number(object: &Value, field: &str) -> f64 {
    object[field].as_f64().unwrap_or_else(|| panic!("{field} in {object}"))
}

#[test]
fn the_same_seed_gives_the_same_output() {
    for format in [&[][..], &["--json"]] {
        let lines = |seed| run(&[SHORT, format, &["--seed", seed]]);
        assert_eq!(lines("3"), lines("3"));
        assert_ne!(lines("3"), lines("4"));
    }
}

#[test]
fn a_single_run_prints_a_table_with_one_row() {
    let (code, lines, errors) = run(&[SHORT, &["--faults", "none", "--interval", "1500ms"]]);
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    let [settings, _, heads, figures, _, verdict] = &lines[..] else { panic!("{lines:#?}") };
    let expected =
        "workers 5, intervals 120, interval_ms 1500, gap 0.15, delay_ms 0.5, scenario storms";
    assert!(settings.starts_with(expected), "{lines:#?}");
    assert_eq!(heads, "settled  served_mean  served_min  first_ownership");
    assert!(figures.starts_with("1.0      1.0          1.0         2."), "{lines:#?}");
    assert_eq!(verdict, "No task had two owners.");
}

#[test]
fn runs_in_which_no_fault_occurred_are_pointed_out() {
    let note = |options: &[&str]| {
        let (code, lines, errors) = run(&[&["simulate"], options]);
        assert_eq!(code, Some(0), "{errors}");
        lines.into_iter().find(|line| line.starts_with("No fault"))
    };
    let expected = "No fault occurred in 1 of 1 runs. Raise --intervals or the fault rates.";
    assert_eq!(note(&["--intervals=14"]).as_deref(), Some(expected));
    assert_eq!(note(&["--intervals=40", "--faults=crash=1e-300"]).as_deref(), Some(expected));
    assert_eq!(note(&["--intervals=40"]), None);
    assert_eq!(note(&["--intervals=14", "--faults=none"]), None);
}

#[test]
fn lists_of_values_run_in_every_combination() {
    let options = ["--faults=none", "--intervals=120", "--gap=0.1,0.3", "--workers=2,4,30"];
    let (code, lines, errors) = run(&[&["simulate"], &options]);
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    assert!(lines[0].starts_with("intervals 120, interval_ms 5000, delay_ms 0.5, "), "{lines:#?}");
    let rows: Vec<Vec<_>> =
        lines[2..9].iter().map(|row| row.split_whitespace().take(3).collect()).collect();
    let expected = [
        ["workers", "gap", "settled"],
        ["2", "0.1", "1.0"],
        ["2", "0.3", "1.0"],
        ["4", "0.1", "1.0"],
        ["4", "0.3", "1.0"],
        ["30", "0.1", "1.0"],
        ["30", "0.3", "1.0"],
    ];
    assert_eq!(rows, expected);

    // A combined invocation gives the same results as separate ones.
    let together = objects(&["--delay", "1ms,90ms", "--seed", "7,8"]);
    let alone = ["1ms", "90ms"]
        .iter()
        .flat_map(|delay| ["7", "8"].map(|seed| objects(&["--delay", delay, "--seed", seed])));
    assert_eq!(together, alone.flatten().collect::<Vec<_>>());
}

#[test]
fn combinations_of_settings_are_generated_lazily_and_over_a_billion_are_refused() {
    let list = |last: u32| (1..=last).map(|value| value.to_string()).collect::<Vec<_>>().join(",");
    let thousands = list(5_000);
    let many =
        ["simulate", "--json", "--intervals=10", "--seed", &thousands, "--workers", &list(2_000)];
    let program = Program::start(&many);
    assert_eq!(json(&program.wait_for(r#""seed":2,"#))["workers"], 1);
    drop(program);

    let (code, lines, message) = run(&[&many, &["--partitions", &list(101)]]);
    assert_eq!((code, lines.len()), (Some(2), 0), "{message}");
    assert!(message.contains("combinations, must be at most 1000000000"), "{message}");
}

#[test]
fn the_json_output_includes_every_setting() {
    let options = [
        "--gap=0.2",
        "--delay=2ms",
        "--faults=crash=0.1,lost-reply",
        "--seed=9",
        "--partitions=60",
    ];
    let expected = r#"{"workers": 5, "intervals": 120, "interval_ms": 5000, "gap": 0.2,
        "delay_ms": 2.0, "scenario": "storms", "every": null, "faults": "crash=0.1,lost-reply",
        "partitions": 60, "seed": 9}"#;
    let object = &objects(&options)[0];
    for (field, value) in json(expected).as_object().expect("an object") {
        assert_eq!(&object[field], value, "{field}");
    }
    assert!(number(&object["idle"], "starting") > 0.0, "{object}");
}

#[test]
fn faults_happen_as_often_as_asked_for() {
    let lists = ["none", "crash", "crash=3,lost-reply=1", "all,crash=0"];
    let options: Vec<_> = lists.iter().flat_map(|list| ["--faults", list]).collect();
    let objects = objects(&options);
    let count = |run: usize, fault: &str| objects[run]["fault_counts"][fault].as_u64().unwrap_or(0);
    assert_eq!(objects[0]["fault_counts"], json("{}"));
    assert!((1..20).contains(&count(1, "crash")) && count(1, "lost-reply") == 0, "{objects:#?}");
    assert!(count(2, "crash") > 100 && count(2, "lost-reply") > 50, "{objects:#?}");
    assert!(count(3, "crash") == 0 && count(3, "lost-reply") > 0, "{objects:#?}");
    assert!(number(&objects[0], "served_mean") > number(&objects[3], "served_mean"));
}

#[test]
fn each_scenario_reports_the_cost_of_its_own_kinds_of_change() {
    let scenarios = "rolling-restart,join-and-leave,one-of-each";
    let objects = objects(&["--scenario", scenarios, "--every", "8"]);
    let kinds = ["lost_per_restart", "lost_per_join", "lost_per_leave", "lost_per_crash"];
    for (object, costs) in
        objects.iter().zip([&kinds[..1], &kinds[1..3], &[kinds[0], kinds[1], kinds[3]]])
    {
        assert_eq!((&object["every"], &object["faults"]), (&8.0.into(), &"none".into()));
        assert!((0.5..1.0).contains(&number(object, "served_mean")), "{object}");
        for kind in kinds {
            let cost = object[kind].as_f64();
            assert_eq!(cost.is_some(), costs.contains(&kind), "{kind} in {object}");
            let usual = if kind == "lost_per_restart" { 0.0..0.1 } else { 0.3..3.0 };
            assert!(cost.is_none_or(|cost| usual.contains(&cost)), "{kind} in {object}");
        }
    }
}

#[test]
fn a_joining_worker_interrupts_far_less_work_with_partitions_than_with_pairs() {
    let planned = ["--scenario=join-and-leave", "--every=8", "--partitions=0,256"];
    let objects = objects(&planned);
    let [pairs, partitions] = [0, 1].map(|run| number(&objects[run], "lost_per_join"));
    assert!(3.0 * partitions < pairs, "{partitions}, {pairs}");
    assert!(objects[0]["partitions"].is_null() && objects[1]["partitions"] == 256);
}

#[test]
fn a_slower_rolling_restart_leaves_more_tasks_served() {
    let restart = ["--scenario", "rolling-restart", "--every", "2,4,16", "--workers", "10"];
    let (code, lines, _) = run(&[&["simulate", "--json"], &restart]);
    assert_eq!(code, Some(0));
    let served: Vec<_> = lines.iter().map(|line| number(&json(line), "served_mean")).collect();
    assert!(served.len() == 3 && served.is_sorted() && served[0] < served[2], "{served:?}");
}

#[test]
fn a_run_in_which_no_task_is_ever_served_still_prints_its_row_and_exits_with_0() {
    let (code, lines, errors) = run(&[SHORT, &["--faults", "none", "--delay", "1ms,4s"]]);
    assert_eq!((code, errors.as_str()), (Some(0), ""));
    let rows = lines[2..5].iter().map(|row| row.split_whitespace().collect::<Vec<_>>());
    let rows: Vec<_> = rows.map(|row| (row[0], row[1], row[4] == "-")).collect();
    assert_eq!(rows[1..], [("1.0", "1.0", false), ("4000.0", "0.0", true)], "{lines:#?}");
}

/// Returns the seeds for runs of which at least one must violate exclusivity: twenty, or three in
/// a short search.
pub(crate) fn seeds_for_a_violation() -> &'static str {
    short_or_full("1,2,3", "1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20")
}

#[test]
fn an_exclusivity_violation_is_reported_and_exits_with_1() {
    // Exclusivity is not guaranteed with two interval lengths and total data loss.
    let options = ["--faults", "flush=0.5,other-interval=2", "--intervals", "2000"];
    let seeds = ["--seed", seeds_for_a_violation()];
    let runs = seeds_for_a_violation().split(',').count();
    let (code, lines, errors) = run(&[&["simulate", "--json", "--workers=4"], &options, &seeds]);
    assert_eq!((code, lines.len()), (Some(1), runs), "{errors}");
    let violations = lines.iter().map(|line| json(line)["violation"].clone());
    let violations: Vec<_> = violations.filter(|violation| !violation.is_null()).collect();
    let broken = violations.len();
    let alarm =
        format!("n-and-i: {broken} of {runs} runs broke an invariant: see the violation field");
    assert_eq!(errors, alarm);

    let (code, lines, errors) = run(&[&["simulate", "--workers=4"], &options, &seeds]);
    assert_eq!((code, errors), (Some(1), alarm));
    for violation in violations {
        let violation = violation.as_str().expect("a text");
        assert!(lines.iter().any(|row| row.ends_with(violation)), "{violation}: {lines:#?}");
    }
    assert!(!lines.iter().any(|line| line.contains("No task")), "{lines:#?}");
}

#[test]
fn wrong_arguments_are_usage_errors() {
    const RESTART: &str = "--scenario=rolling-restart";
    let table: &[(&[&str], &[&str])] = &[
        (&["--workers", "5,0"], &["'0' for '--workers <COUNT>'", "1..=10000"]),
        (&["--intervals", "9"], &["'9' for '--intervals <COUNT>'", "10..=10000000"]),
        (
            &["--interval", "1s,0s"],
            &["interval is 0ns, must be from 1ms", "Usage: n-and-i simulate"],
        ),
        (
            &["--interval", "5"],
            &["'5' for '--interval", "a number and a unit, such as 300ms, 5s, 1m or 2h"],
        ),
        (&["--gap", "0.1,0.5"], &["gap is 0.5, must be", "less than 0.5"]),
        (&["--gap", "-0.1"], &["gap is -0.1, must be greater than 0"]),
        (&["--gap", "0.1,"], &["'' for '--gap <FRACTION>'", "must be a number, such as 0.2"]),
        (&["--delay", "50days"], &["delay is 4320000s, must be at most"]),
        (&["--interval=40days", "--workers=1000"], &["make up 110990 years", "at most 100"]),
        (&["--faults", "crsh"], &["no fault is called \"crsh\"", "slow-message", "all or none"]),
        (&["--faults", "crash,all"], &["no fault is called \"all\"", "can only come first"]),
        (&["--faults", "crash=x"], &["the rate of crash is \"x\", must be from 0 to 100"]),
        (&["--faults", "duplicate=2"], &["the rate of duplicate is \"2\", must be from 0 to 1"]),
        (&["--scenario", "calm"], &["'calm' for '--scenario", "storms, rolling-restart, join-"]),
        (&["--every", "4"], &["every is 4, but storms has no planned changes", "--scenario"]),
        (&[RESTART, "--every", "4,0"], &["every is 0, must be from 0.1 to 1000000"]),
        (&[RESTART, "--every", "x"], &["'x' for '--every <INTERVALS>'", "must be a number"]),
        (
            &[RESTART, "--intervals", "19"],
            &["intervals is 19, must be more than 19 for rolling-restart with --every 4"],
        ),
    ];
    for (arguments, expected) in table {
        let (code, lines, message) = run(&[&["simulate"], arguments]);
        assert_eq!((code, lines.len()), (Some(2), 0), "{arguments:?}: {message}");
        for part in *expected {
            assert!(message.contains(part), "{arguments:?} lacks {part:?}: {message}");
        }
    }
}

#[test]
fn the_help_lists_every_field_and_fault() {
    let (code, lines, _) = run(&[&["simulate", "--help"]]);
    assert_eq!(code, Some(0));
    let text = lines.join("\n");
    let objects = objects(&[]);
    let options = ["interval_ms", "delay_ms"];
    for field in objects[0].as_object().expect("an object").keys() {
        assert!(text.contains(field) || options.contains(&field.as_str()), "{field}: {text}");
    }
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for fault in n_and_i_sim::Fault::ALL {
        let entry = format!("{fault}={}: {}", fault.usual_rate(), fault.description());
        assert!(words.contains(&entry), "no {entry:?} in {text}");
    }
}

#[test]
fn a_list_of_leads_may_start_with_a_negative_number() {
    let runs = objects(&["--scenario", "rolling-restart", "--lead", "-0.2,0.2"]);
    let leads: Vec<_> = runs.iter().map(|run| run["lead"].to_string()).collect();
    assert_eq!(leads, ["-0.2", "0.2"]);
}
