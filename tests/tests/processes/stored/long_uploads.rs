//! Tests that garbage collection spares uploads in progress, and only those.

use client::{Client, FileWriter, Times};

use crate::support::lab::{Equipment, Lab};

#[test]
fn uploads_outlast_sweeps_and_an_abandoned_one_does_not() {
    let lab = Lab::start(2, Equipment::default());
    let client = Client::connect(vec![lab.site.master_address(1)]).unwrap();
    let [mut kept, mut abandoned] = [1, 2].map(|byte| {
        let mut writer = FileWriter::default();
        writer.write(&client.with_replicas(1), &vec![byte; 5 << 20]).unwrap();
        writer
    });
    abandoned.write(&client, b"never finished").unwrap();
    drop(abandoned);
    lab.site.ok("mkdir folder; seq 2000 | split -l 1 - folder/");
    let mut sweep_at_first_file = |so_far: client::TreeProgress| {
        if so_far.files == 1 {
            lab.site.ok("remuda ring sweep --wait; remuda ring sweep --wait");
        }
    };
    let folder = lab.site.home.place().join("folder");
    let stored = client.put_tree(&folder, Times::Keep, &mut sweep_at_first_file).unwrap();
    client.set_name("folder", stored.pointer, stored.report.stamp).unwrap();
    kept.write(&client, b"end").unwrap();
    let (file, report) = kept.finish_with_report(&client).unwrap();
    client.set_name("file", file, report.stamp).unwrap();

    lab.site.ok("remuda check; remuda get name:folder back; diff -r folder back");
    lab.site.prints("remuda cat name:file | tr -d '\\1'", "end");
    assert!(lab.used_bytes() < 6 << 20, "one file is left, and still has one replica");
}
