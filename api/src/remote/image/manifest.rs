//! Reads the index, the manifest and the configuration of an image, in the forms of OCI and Docker.

use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::remote::error::{Error, Result, fail};
use crate::remote::hashing::Sha256;
use crate::remote::order::{Image, Layer};

/// The longest of these documents. Registries take manifests of 4 MiB.
pub const DOCUMENT_BYTES: u64 = 8 << 20;

/// The most entries of all layers of an image.
pub const ENTRIES: usize = 1_000_000;

/// The most bytes of a layer or an archive, unpacked.
pub const LAYER_BYTES: u64 = 128 << 30;

/// Twice the layers that Docker runs.
const LAYERS: usize = 256;

/// An index, which has `manifests`, or a manifest.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Deserialize)]
struct Descriptor {
    #[serde(rename = "mediaType", default)]
    media_type: String,
    digest: Sha256,
    size: u64,
    platform: Option<Platform>,
}

#[derive(Deserialize)]
struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

#[derive(Deserialize)]
struct Configuration {
    #[serde(flatten)]
    platform: Platform,
    config: Option<Defaults>,
    rootfs: Contents,
}

#[derive(Deserialize)]
struct Defaults {
    #[serde(rename = "Env")]
    variables: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Contents {
    diff_ids: Vec<Sha256>,
}

/// Returns this machine's processor, as images name it.
pub fn processor() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "powerpc64" => "ppc64le",
        other => other,
    }
}

impl Platform {
    fn name(&self) -> String {
        format!("{}/{}", self.os, self.architecture)
    }
}

pub fn check_platform(found: &str, processor: &str) -> Result<()> {
    if found != format!("linux/{processor}") {
        fail!("the image is for {found}, but the worker's processor needs linux/{processor}");
    }
    Ok(())
}

pub fn parse<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes)
        .map_err(|it| Error::Failed(format!("this is not a container image: {it}")))
}

/// Follows an index or a manifest to its image. `read` takes `manifests` or `blobs`, and a digest.
pub fn resolve(
    first: &[u8],
    processor: &str,
    mut read: impl FnMut(&str, &Sha256) -> Result<Vec<u8>>,
) -> Result<Image> {
    let mut verified = |kind, digest: &Sha256| {
        read(kind, digest).and_then(|bytes| digest.verify(&bytes[..]).map(|()| bytes))
    };
    let mut document: Document = parse(first)?;
    // Digests rule out a circle.
    while let Some(all) = document.manifests {
        document = parse(&verified("manifests", &choose(&all, processor)?.digest)?)?;
    }
    let (Some(config), Some(layers)) = (document.config, document.layers) else {
        fail!("the manifest has an outdated or unknown form: copy the image with skopeo");
    };
    let ends = [".tar", ".tar.gzip", ".tar+gzip", ".tar.zstd", ".tar+zstd"];
    if let Some(it) = layers.iter().find(|it| !ends.iter().any(|end| it.media_type.ends_with(end)))
    {
        fail!("a layer has the unknown media type {:?}", it.media_type);
    }
    let blobs = layers.iter().map(|it| (it.digest.to_string(), it.size)).collect();
    configure(&verified("blobs", &config.digest)?, blobs, processor)
}

fn choose<'a>(all: &'a [Descriptor], processor: &str) -> Result<&'a Descriptor> {
    let platforms = || all.iter().filter_map(|it| Some((it, it.platform.as_ref()?)));
    let fitting = platforms().filter(|it| check_platform(&it.1.name(), processor).is_ok());
    // The lowest variant runs on every such processor.
    match (fitting.min_by_key(|it| &it.1.variant), all) {
        (Some((found, _)), _) => Ok(found),
        (None, [first, rest @ ..]) if rest.iter().all(|it| it.digest == first.digest) => Ok(first),
        _ => {
            let names: Vec<_> = platforms().map(|it| it.1.name()).collect();
            if !names.is_empty() {
                check_platform(&names.join(", "), processor)?;
            }
            fail!("it holds {} images: save one by itself", all.len())
        }
    }
}

/// Builds an image from its configuration, and the name and length of each layer.
pub fn configure(
    configuration: &[u8],
    blobs: Vec<(String, u64)>,
    processor: &str,
) -> Result<Image> {
    let Configuration { platform, config, rootfs } = parse(configuration)?;
    check_platform(&platform.name(), processor)?;
    if blobs.len() > LAYERS {
        fail!("the image has more than {LAYERS} layers");
    } else if blobs.len() != rootfs.diff_ids.len() {
        fail!("the image has {} layers, but {} digests", blobs.len(), rootfs.diff_ids.len());
    }
    let layers = blobs.into_iter().zip(rootfs.diff_ids);
    Ok(Image {
        variables: config.and_then(|it| it.variables).unwrap_or_default(),
        layers: layers.map(|((blob, length), content)| Layer { blob, length, content }).collect(),
    })
}
