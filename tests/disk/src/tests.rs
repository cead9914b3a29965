//! Tests that the disk loses what a real one can lose, and nothing else.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use fastrand::Rng;
use node::files::{Files, Open, read_all, replace};

use crate::{FakeDisk, Syncs};

fn folder(files: &FakeDisk) -> PathBuf {
    let path = PathBuf::from("/data");
    files.create_dir_all(&path).unwrap();
    files.sync_dir(Path::new("/")).unwrap();
    path
}

#[test]
fn power_loss_keeps_synced_data_and_a_prefix_of_the_rest() {
    let mut torn = 0;
    for seed in 0..200 {
        let files = FakeDisk::default();
        let path = folder(&files).join("log");
        let file = files.open(&path, Open::New).unwrap();
        files.sync_dir(Path::new("/data")).unwrap();
        file.write_all_at(b"synced", 0).unwrap();
        file.sync_data().unwrap();
        file.write_all_at(b" first", 6).unwrap();
        file.write_all_at(b" second", 12).unwrap();
        let lost = files.lose_power(&mut Rng::with_seed(seed), 500);
        let content = read_all(&files, &path).unwrap();
        assert!(b"synced first second".starts_with(&content), "{content:?}");
        assert!(content.len() >= 6);
        torn += lost.torn;
    }
    assert!(torn > 20);
}

#[test]
fn a_name_is_lost_unless_its_folder_is_synced() {
    let files = FakeDisk::default();
    let path = folder(&files).join("log");
    let file = files.open(&path, Open::New).unwrap();
    file.write_all_at(b"x", 0).unwrap();
    file.sync_data().unwrap();
    files.lose_power(&mut Rng::with_seed(1), 0);
    assert_eq!(files.open(&path, Open::Existing).err().unwrap().kind(), ErrorKind::NotFound);
}

#[test]
fn replacing_a_file_is_atomic_under_power_loss() {
    let (mut old, mut new) = (0, 0);
    for seed in 0..300 {
        let mut rng = Rng::with_seed(seed);
        let files = FakeDisk::default();
        let path = folder(&files).join("state");
        replace(&files, &path, b"old").unwrap();
        files.fail_after(rng.u64(0..8));
        let done = replace(&files, &path, b"new content").is_ok();
        files.lose_power(&mut rng, 500);
        match read_all(&files, &path).unwrap().as_slice() {
            b"old" => {
                assert!(!done);
                old += 1;
            }
            b"new content" => new += 1,
            other => panic!("{other:?}"),
        }
    }
    assert!(old > 50 && new > 50, "{old} {new}");
}

#[test]
fn a_disk_that_fakes_syncs_loses_synced_data() {
    let files = FakeDisk::default();
    let path = folder(&files).join("state");
    replace(&files, &path, b"old").unwrap();
    files.set_syncs(Syncs::Lie);
    replace(&files, &path, b"new").unwrap();
    files.lose_power(&mut Rng::with_seed(1), 0);
    assert_eq!(read_all(&files, &path).unwrap(), b"");
}

#[test]
fn data_is_durable_once_its_file_and_name_are_synced() {
    let files = FakeDisk::default();
    let path = folder(&files).join("log");
    let file = files.open(&path, Open::New).unwrap();
    file.write_all_at(&[7; 100], 50).unwrap();
    assert!(files.unsure().has(&[7; 100]));
    file.sync_data().unwrap();
    assert!(files.unsure().has(&[7; 100]), "the name is not");
    files.sync_dir(Path::new("/data")).unwrap();
    assert!(!files.unsure().has(&[7; 100]));
    file.write_all_at(&[8; 100], 150).unwrap();
    assert!(!files.unsure().has(&[7; 100]) && files.unsure().has(&[8; 100]));
}

#[test]
fn bit_rot_flips_one_bit_under_the_given_folder() {
    let files = FakeDisk::default();
    let path = folder(&files).join("state");
    replace(&files, &path, &[0; 9]).unwrap();
    files.rot(&mut Rng::with_seed(1), Path::new("/elsewhere"));
    assert_eq!(read_all(&files, &path).unwrap(), [0; 9]);
    files.rot(&mut Rng::with_seed(1), Path::new("/data"));
    let bits: u32 = read_all(&files, &path).unwrap().iter().map(|byte| byte.count_ones()).sum();
    assert_eq!(bits, 1);
}

#[test]
fn a_full_disk_refuses_writes_and_keeps_existing_data() {
    let files = FakeDisk::default();
    let path = folder(&files).join("state");
    replace(&files, &path, b"old").unwrap();
    files.leave_free(Some(10));
    let error = replace(&files, &path, &[7; 9000]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::StorageFull);
    assert_eq!(read_all(&files, &path).unwrap(), b"old");
    files.leave_free(None);
    replace(&files, &path, &[7; 9000]).unwrap();
    assert_eq!(read_all(&files, &path).unwrap(), [7; 9000]);
}

#[test]
fn reads_see_a_flipped_bit() {
    let files = FakeDisk::default();
    let path = folder(&files).join("state");
    replace(&files, &path, b"a").unwrap();
    files.flip_bit(&path, 0, 1);
    assert_eq!(read_all(&files, &path).unwrap(), b"c");
}

#[test]
fn shortening_and_extending_leaves_zeros() {
    let files = FakeDisk::default();
    let path = folder(&files).join("log");
    let file = files.open(&path, Open::New).unwrap();
    file.write_all_at(&[1; 10_000], 0).unwrap();
    file.set_len(5_000).unwrap();
    file.set_len(10_000).unwrap();
    let content = read_all(&files, &path).unwrap();
    assert!(content[..5_000].iter().all(|&b| b == 1));
    assert!(content[5_000..].iter().all(|&b| b == 0));
    assert_eq!(content.len(), 10_000);
}
