//! Counts the words of each file in a folder, and lets a second job add the counts up.
//!
//! `cargo run --example pipeline FOLDER`

use remuda::{Cluster, Command, Source};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let folder = std::env::args_os().nth(1).ok_or("name a folder of texts")?;
    let cluster = Cluster::connect().await?;
    let texts = cluster.put(folder, "texts").await?.source();
    let files = cluster.list(&texts).await?.into_iter().map(|entry| entry.name);

    // Each task gets one file, and its worker fetches only that one.
    let mut count = Command::script("#!/bin/sh\nwc -w <\"$REMUDA_INPUTS/text\" >count");
    count.lines(files).input("text", texts.join("{line}")).output("count");
    let counts = cluster.submit(&count).await?;

    // The masters start this job when the first is done, even if this program has ended.
    let mut add = Command::script(
        "#!/bin/sh\nawk '{n += $1} END {print n}' \"$REMUDA_INPUTS\"/counts/*/count",
    );
    let total = cluster.submit(add.input("counts", counts.outputs())).await?;
    total.wait_for_success().await?;

    cluster.keep(&total.outputs().join("0/stdout"), "word-count", 0).await?;
    let words = String::from_utf8(cluster.read(&Source::name("word-count")).await?)?;
    println!("{} words", words.trim());
    Ok(())
}
