//! Replays the corpus of `make fuzz`.

use std::process::Command;

use cluster_tests::fuzz::TARGETS;

#[test]
fn no_input_of_the_fuzz_corpus_makes_a_decoder_panic() {
    let folder = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../fuzz/corpus.tar.zst");
    let unpacked =
        Command::new("tar").args(["--zstd", "-xf", archive, "-C"]).arg(folder.path()).status();
    assert!(unpacked.unwrap().success());
    for target in TARGETS {
        let inputs = std::fs::read_dir(folder.path().join(target.name)).unwrap();
        let run = |input: std::io::Result<std::fs::DirEntry>| {
            let path = input.unwrap().path();
            let bytes = std::fs::read(&path).unwrap();
            std::panic::catch_unwind(|| (target.run)(&bytes))
                .unwrap_or_else(|_| panic!("{}", path.display()))
        };
        let (accepted, refused): (Vec<bool>, Vec<bool>) = inputs.map(run).partition(|it| *it);
        println!("{}: {} accepted, {} refused", target.name, accepted.len(), refused.len());
        assert!(
            !accepted.is_empty() && !refused.is_empty(),
            "the corpus no longer fits: run `make fuzz`"
        );
    }
}
