//! Measures imports from a local MinIO, compared with `rclone copy` and `remuda put`.

use client::logic::jobs::JobSelector;
use proto::status::Role;
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::cluster::{BenchCluster, memory};
use super::outside::Outside;
use super::report::{Line, Printer, mib};

const PRELUDE: &str = "export AWS_ACCESS_KEY_ID=bench AWS_SECRET_ACCESS_KEY=bench-secret
export AWS_ENDPOINT_URL=http://$SERVER AWS_EC2_METADATA_DISABLED=true MINIO_UPDATE=off MINIO_BROWSER=off
export MINIO_ROOT_USER=bench MINIO_ROOT_PASSWORD=bench-secret RCLONE_S3_ENDPOINT=http://$SERVER
export RCLONE_S3_PROVIDER=Minio RCLONE_S3_ACCESS_KEY_ID=bench RCLONE_S3_SECRET_ACCESS_KEY=bench-secret
export RCLONE_TRANSFERS=16 RCLONE_IGNORE_CHECKSUM=true RCLONE_USE_SERVER_MODTIME=true
export RCLONE_S3_DISABLE_CHECKSUM=true RCLONE_S3_NO_HEAD=true RCLONE_INPLACE=true";

const TUNING: &str = "--no-check-dest --buffer-size 0 --multi-thread-streams 0 \
--local-no-preallocate --local-no-set-modtime --no-update-dir-modtime";

const PEER: &str = "rclone copy with 16 transfers, no checksums and no buffers, then remuda put";

pub(super) fn run(cluster: &BenchCluster, printer: Printer) -> Result<(), Failure> {
    let outside =
        Outside::serve(cluster, PRELUDE, "exec minio server --quiet --address $SERVER minio")?;
    outside.run(r#"rclone mkdir :s3:bench; "$REMUDA" secret set s3://bench --from-environment"#)?;
    // Each side gets other bytes, because the cluster stores equal ones once.
    let fill = |prefix: &str, count: u64, bytes: u64| {
        outside.run(&format!(
            "rm -rf made; mkdir made; head -c {} /dev/urandom | split -a 4 -b {bytes} - made/
             rclone copy --no-check-dest made :s3:bench/{prefix}",
            count * bytes
        ))
    };
    let mut peaks = Vec::new();
    for gib in [1, 10] {
        fill("memory", 1, gib << 30)?;
        outside.run("rm -r made")?;
        peaks.push(peak_memory(cluster, &outside)?);
        outside.run("rclone purge :s3:bench/memory")?;
    }
    for (at, metric) in ["client_mib", "worker_mib", "task_mib"].into_iter().enumerate() {
        let line = Line::new("transfer", metric, mib(peaks[1][at]), "MiB");
        printer.line(&line.beside(mib(peaks[0][at]), "the peak for 1 GiB, in place of 10"))?;
    }
    for (metric, unit, amount, count, bytes) in [
        ("large_mib_per_s", "MiB/s", 2_048.0, 1, 2 << 30),
        ("small_per_s", "files/s", 20_000.0, 20_000, 4 << 10),
    ] {
        fill(&format!("peer-{count}"), count, bytes)?;
        let (_, peer_s) = outside.run(&format!(
            r#"rclone copy {TUNING} :s3:bench/peer-{count} copy; "$REMUDA" put copy"#
        ))?;
        outside.run("rm -r copy")?;
        fill(&format!("own-{count}"), count, bytes)?;
        let (tree, own_s) = outside.run(&format!(r#""$REMUDA" put s3://bench/own-{count}/"#))?;
        if outside.run(r#"chmod -R u=rwX,go=rX made; "$REMUDA" put made"#)?.0 != tree {
            return Err(Failure::failed("the imported files differ from their originals"));
        }
        printer.line(
            &Line::new("transfer", metric, amount / own_s, unit).beside(amount / peer_s, PEER),
        )?;
    }
    Ok(())
}

/// Runs an import. Returns the peak memory of the client, of a worker, and of a task.
fn peak_memory(cluster: &BenchCluster, outside: &Outside<'_>) -> Result<[u64; 3], Failure> {
    let (own, _) = outside.peak_memory(r#"exec "$REMUDA" put s3://bench/memory/ memory"#)?;
    let client = cluster.client();
    let mut peaks = [own, 0, 0];
    for (_, pid) in launch::dev::running(cluster.folder(), Role::Worker)? {
        peaks[1] = peaks[1].max(memory(pid, "VmHWM:")?);
    }
    let job = client.status(JobSelector::Text("last".into())).or_fail()?;
    let mut sections = client.sections(job.job, 0..job.task_count);
    while let Some(section) = sections.next_section().or_fail()? {
        peaks[2] = section
            .entries()
            .or_fail()?
            .iter()
            .map(|it| it.peak_memory_bytes)
            .fold(peaks[2], u64::max);
    }
    Ok(peaks)
}
