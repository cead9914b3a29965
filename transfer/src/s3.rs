//! Lists, reads and writes the objects of one bucket, through `object_store`.

mod connector;

use std::sync::OnceLock;

use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload,
    RetryConfig,
};
use proto::description::MACHINE_CREDENTIALS_VARIABLE;

use self::connector::{Connector, Destination};
use crate::credentials::{self, ENDPOINT, KEY_ID, REGION, SECRET_KEY, Settings, TOKEN};
use crate::error::{Error, Result, fail};
use crate::location::{S3Location, path_of};
use crate::order::{Listing, Object, Part, Piece, Upload};
use crate::web::{CHANGED, RETRIES, first_pause};

/// The metadata of a multipart object that names its stored file.
const FILE: Attribute = Attribute::Metadata(std::borrow::Cow::Borrowed("remuda-file"));

pub(crate) struct Bucket {
    builder: AmazonS3Builder,
    connector: Connector,
    /// The clients for the region of the settings, and for the one that the server has named.
    stores: [OnceLock<AmazonS3>; 2],
    pub(crate) has_keys: bool,
}

/// Configures a client that takes no keys from its surroundings. Without any, the library would ask
/// a cloud's metadata address, so unsigned requests get empty ones.
fn builder_of(mut settings: Settings) -> AmazonS3Builder {
    let builder = AmazonS3Builder::new()
        .with_skip_signature(!settings.contains_key(KEY_ID))
        .with_access_key_id(settings.remove(KEY_ID).unwrap_or_default())
        .with_secret_access_key(settings.remove(SECRET_KEY).unwrap_or_default());
    settings.into_iter().fold(builder, |builder, (name, value)| match name {
        TOKEN => builder.with_token(value),
        ENDPOINT => builder.with_endpoint(value),
        REGION => builder.with_region(value),
        _ => builder,
    })
}

impl Bucket {
    pub(crate) fn open(location: &S3Location, secret: Option<&str>) -> Result<Bucket> {
        let settings = credentials::settings(secret.unwrap_or_default())?;
        let (has_keys, builder) = match std::env::var(MACHINE_CREDENTIALS_VARIABLE).as_deref() {
            Ok("true") if secret.is_none() => (true, AmazonS3Builder::from_env()),
            _ => (settings.contains_key(KEY_ID), builder_of(settings)),
        };
        let mut retry = RetryConfig { max_retries: RETRIES as usize, ..RetryConfig::default() };
        retry.backoff.init_backoff = 2 * first_pause();
        let connector = Connector::default();
        let builder = builder.with_bucket_name(&location.bucket).with_retry(retry);
        let builder = builder.with_http_connector(connector.clone());
        Ok(Bucket { builder, connector, stores: Default::default(), has_keys })
    }

    /// Makes a request about a key, and once more if the bucket turns out to be in another region.
    fn ask<T>(
        &self,
        key: &str,
        mut request: impl AsyncFnMut(&AmazonS3, &Path) -> object_store::Result<T>,
    ) -> Result<T> {
        let path = path_of(key)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        loop {
            let region = self.connector.region.get();
            match self.store(region).and_then(|store| runtime.block_on(request(store, &path))) {
                Err(_) if self.connector.region.get() != region => {}
                result => return result.map_err(|error| explain(&error)),
            }
        }
    }

    fn store(&self, region: Option<&String>) -> object_store::Result<&AmazonS3> {
        let known = &self.stores[usize::from(region.is_some())];
        known.get().map(Ok).unwrap_or_else(|| {
            let builder =
                region.into_iter().fold(self.builder.clone(), AmazonS3Builder::with_region);
            builder.build().map(|store| known.get_or_init(|| store))
        })
    }

    /// Lists one object, or else those below the key. Stops once it has more than `most`.
    pub(crate) fn list(&self, location: &S3Location, most: usize) -> Result<Listing> {
        let mut listing = Listing { has_ranges: true, ..Listing::default() };
        if !location.is_prefix() {
            listing.objects.extend(self.find(&location.key)?);
        }
        let below = location.join("").key;
        let objects = match listing.objects.first() {
            // Some servers answer for a folder as for an empty object.
            None | Some(Object { length: Some(0), .. }) => self.list_below(&below, most)?,
            Some(_) => Vec::new(),
        };
        if !objects.is_empty() {
            (listing.objects, listing.prefix) = (objects, Some(below));
        }
        Ok(listing)
    }

    /// Returns the object with this key.
    pub(crate) fn find(&self, key: &str) -> Result<Option<Object>> {
        let head = self.ask(key, async |store, path| match store.head(path).await {
            // Keys that may read only below a prefix are refused here. A listing decides.
            Err(object_store::Error::PermissionDenied { .. }) => Ok(None),
            result => optional(result),
        });
        Ok(head?.map(object_of))
    }

    fn list_below(&self, prefix: &str, most: usize) -> Result<Vec<Object>> {
        let (mut objects, mut options) = (Vec::new(), PaginatedListOptions::default());
        loop {
            let page = self.ask(prefix, async |store, _| {
                store.list_paginated(Some(prefix), options.clone()).await
            })?;
            // The library drops the last slash, so the marker of this folder lacks the prefix.
            let found = page.result.objects.into_iter().map(object_of);
            objects.extend(found.filter(|it| it.key.starts_with(prefix) || it.length != Some(0)));
            match page.page_token.filter(|it| !it.is_empty() && objects.len() <= most) {
                None => return Ok(objects),
                next if next == options.page_token => fail!("the server repeats a page"),
                next => options.page_token = next,
            }
        }
    }

    /// Returns true if a key with a slash appended is a marker, or has objects below it.
    pub(crate) fn is_folder(&self, key: &str) -> Result<bool> {
        self.ask(key, async |store, _| {
            let page = store.list_paginated(Some(&format!("{key}/")), Default::default()).await?;
            Ok(!page.result.objects.is_empty())
        })
    }

    /// Writes a piece into a file. Returns false if there is no such object.
    pub(crate) fn download(&self, piece: &Piece, to: &std::path::Path) -> Result<bool> {
        let Piece { object, range } = piece;
        let mut options =
            GetOptions::new().with_if_match(object.tag.clone()).with_range(range.clone());
        options.extensions.insert(Destination(to.to_owned()));
        let found = self.ask(&object.key, async |store, path| {
            optional(store.get_opts(path, options.clone()).await)
        })?;
        let Some(found) = found else { return Ok(false) };
        // A server may ignore `If-Match`.
        let is_other = object.tag.is_some() && object_of(found.meta).tag != object.tag;
        if is_other || piece.length() != Some(to.metadata()?.len()) {
            fail!("{CHANGED}");
        }
        Ok(true)
    }

    /// Sends an object or a part of one. Returns its ETag.
    pub(crate) fn write(&self, part: &Part, content: Vec<u8>) -> Result<String> {
        let content = PutPayload::from(content);
        self.ask(&part.key, async |store, path| match &part.of {
            Some((id, at)) => Ok(store.put_part(path, id, *at, content.clone()).await?.content_id),
            None => Ok(store.put(path, content.clone()).await?.e_tag.unwrap_or_default()),
        })
    }

    pub(crate) fn delete(&self, key: &str) -> Result<()> {
        self.ask(key, async |store, path| optional(store.delete(path).await).map(drop))
    }

    /// Begins a multipart upload. Returns its ID.
    pub(crate) fn begin(&self, upload: &Upload) -> Result<String> {
        let attributes = || Attributes::from_iter([(FILE, upload.file.clone())]).into();
        self.ask(&upload.key, async |store, path| {
            store.create_multipart_opts(path, attributes()).await
        })
    }

    /// Completes a multipart upload, unless an earlier attempt has. Returns the object's ETag.
    pub(crate) fn complete(&self, upload: &Upload) -> Result<String> {
        let tag = self.ask(&upload.key, async |store, path| {
            let parts = upload.part_tags.iter().map(|it| PartId { content_id: it.clone() });
            let error = match store.complete_multipart(path, &upload.id, parts.collect()).await {
                Ok(done) => return Ok(done.e_tag),
                Err(error) => error,
            };
            let head = store.get_opts(path, GetOptions::new().with_head(true)).await.ok();
            head.filter(|it| it.attributes.get(&FILE).is_some_and(|it| **it == *upload.file))
                .map(|it| it.meta.e_tag)
                .ok_or(error)
        });
        Ok(tag?.unwrap_or_default())
    }

    pub(crate) fn abort(&self, upload: &Upload) -> Result<()> {
        self.ask(&upload.key, async |store, path| {
            optional(store.abort_multipart(path, &upload.id).await).map(drop)
        })
    }
}

/// Returns an ETag in quotes. Some servers leave them out in listings.
pub(crate) fn quoted(tag: &str) -> String {
    format!("\"{}\"", tag.trim_matches('"'))
}

fn object_of(found: ObjectMeta) -> Object {
    let tag = found.e_tag.filter(|it| !it.trim_matches('"').is_empty()).map(|it| quoted(&it));
    Object { key: found.location.into(), length: Some(found.size), tag }
}

fn optional<T>(result: object_store::Result<T>) -> object_store::Result<Option<T>> {
    match result {
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// Keeps only the code and the message of a server's error. The rest may repeat keys and tokens.
fn explain(error: &object_store::Error) -> Error {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    let text = causes.last().map(ToString::to_string).unwrap_or_default();
    let field = |name| text.split_once(name)?.1.split('<').next();
    Error::Failed(match (error, field("<Code>")) {
        (object_store::Error::Precondition { .. }, _) => CHANGED.into(),
        (object_store::Error::InvalidPath { source }, _) => {
            format!("a key is not a valid path: {source}")
        }
        (_, Some(code)) => format!("{code}: {}", field("<Message>").unwrap_or_default()),
        _ => format!("{:.200}", text.split('<').next().unwrap_or_default()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_keys_the_client_has_no_provider_that_asks_for_some() {
        let bucket = Bucket::open(&S3Location::parse("s3://a").unwrap(), None).unwrap();
        let provider = format!("{:?}", bucket.store(None).unwrap().credentials());
        assert!(provider.starts_with("StaticCredentialProvider") && !bucket.has_keys, "{provider}");
    }
}
