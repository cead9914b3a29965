//! Lists, reads and writes the objects of one bucket, through `object_store`.

mod connector;

use std::fs::File;
use std::io::Seek;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, Waker};

use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::multipart::{MultipartStore, PartId};
use object_store::path::Path;
use object_store::{
    Attribute, Attributes, GetOptions, ObjectMeta, ObjectStore, ObjectStoreExt, PutPayload,
    RetryConfig,
};
use proto::description::MACHINE_CREDENTIALS_VARIABLE;
use remuda::remote::credentials::{self, ENDPOINT, KEY_ID, SECRET_KEY, Settings, VIRTUAL_HOSTS};
use remuda::remote::error::{Error, Result, fail};
use remuda::remote::location::{S3Location, check_key};
use remuda::remote::order::{CHANGED, Listing, Object, Part, Piece, Upload, quoted};

pub(crate) use self::connector::IS_STALE;
use self::connector::{Connector, Destination, IsTruncated};
use crate::http::words_of;
use crate::patience::{Passing, Setback, persist_with};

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
fn builder_of(mut settings: Settings, bucket: &str) -> AmazonS3Builder {
    if settings.get(VIRTUAL_HOSTS).is_some_and(|it| it == "true")
        && let Some(endpoint) = settings.get_mut(ENDPOINT)
    {
        let host = format!("://{bucket}.");
        *endpoint = endpoint.replacen(&host, "://", 1).replacen("://", &host, 1);
    }
    let builder = AmazonS3Builder::new()
        .with_skip_signature(!settings.contains_key(KEY_ID))
        .with_access_key_id(settings.remove(KEY_ID).unwrap_or_default())
        .with_secret_access_key(settings.remove(SECRET_KEY).unwrap_or_default());
    settings.into_iter().fold(builder, |builder, (name, value)| {
        builder
            .with_config(name.to_lowercase().parse().expect("the library has each setting"), value)
    })
}

impl Bucket {
    pub(crate) fn open(location: &S3Location, secret: Option<&str>) -> Result<Bucket> {
        let settings = credentials::settings(secret.unwrap_or_default())?;
        let (has_keys, builder) = match std::env::var(MACHINE_CREDENTIALS_VARIABLE).as_deref() {
            Ok("true") if secret.is_none() => (true, AmazonS3Builder::from_env()),
            _ => (settings.contains_key(KEY_ID), builder_of(settings, &location.bucket)),
        };
        // The library would repeat a request with its old signature.
        let retry = RetryConfig { max_retries: 0, ..RetryConfig::default() };
        let connector = Connector::default();
        let builder = builder.with_bucket_name(&location.bucket).with_retry(retry);
        // Some servers lack the request that deletes many objects, and we delete them one by one.
        let builder = builder.with_http_connector(connector.clone()).with_disable_bulk_delete(true);
        Ok(Bucket { builder, connector, stores: Default::default(), has_keys })
    }

    /// Returns a remark for the user on the objects that were read.
    pub(crate) fn note(&self) -> Option<&str> {
        self.connector.0.note.get().map(String::as_str)
    }

    /// Returns true if the keys are valid, but the last listing was denied to them.
    pub(crate) fn may_not_list(&self) -> bool {
        self.connector.0.may_not_list.load(Ordering::Relaxed)
    }

    fn ask<T>(
        &self,
        key: &str,
        request: impl AsyncFnMut(&AmazonS3, &Path) -> object_store::Result<T>,
    ) -> Result<T> {
        self.ask_with(|| 0, key, request)
    }

    /// Makes a request about a key, and once more if the bucket turns out to be in another region.
    fn ask_with<T>(
        &self,
        progress: impl Fn() -> u64,
        key: &str,
        mut request: impl AsyncFnMut(&AmazonS3, &Path) -> object_store::Result<T>,
    ) -> Result<T> {
        check_key(key)?;
        let path = Path::parse(key).map_err(|it| Error::Invalid(it.to_string()))?;
        let region = &self.connector.0.region;
        persist_with(progress, || {
            loop {
                let before = region.get();
                match self.store(before).and_then(|store| block_on(request(store, &path))) {
                    Err(_) if region.get() != before => {}
                    result => return result.map_err(|error| explain(&error)),
                }
            }
        })
    }

    fn store(&self, region: Option<&String>) -> object_store::Result<&AmazonS3> {
        let known = &self.stores[usize::from(region.is_some())];
        known.get().map(Ok).unwrap_or_else(|| {
            let builder =
                region.into_iter().fold(self.builder.clone(), AmazonS3Builder::with_region);
            let store = builder.build()?;
            self.connector.0.credentials.get_or_init(|| store.credentials().clone());
            Ok(known.get_or_init(|| store))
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
        self.ask(key, async |store, path| match store.head(path).await {
            Ok(found) => Ok(Some(object_of(found))),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            // Keys that may read only below a prefix are refused here. A listing decides.
            Err(object_store::Error::PermissionDenied { .. }) => {
                match store.list_paginated(Some(key), Default::default()).await {
                    Ok(page) => {
                        Ok(page.result.objects.into_iter().map(object_of).find(|it| it.key == key))
                    }
                    Err(error) if is_passing(&error) => Err(error),
                    Err(_) => Ok(None),
                }
            }
            Err(error) if is_passing(&error) => Err(error),
            // Only the answer to a `GET` has the server's reason.
            Err(error) => Err(store.get_range(path, 0..1).await.err().unwrap_or(error)),
        })
    }

    fn list_below(&self, prefix: &str, most: usize) -> Result<Vec<Object>> {
        let mut objects = Vec::new();
        let mut options = PaginatedListOptions::default();
        let is_truncated = IsTruncated::default();
        options.extensions.insert(is_truncated.clone());
        loop {
            let page = self.ask(prefix, async |store, _| {
                store.list_paginated(Some(prefix), options.clone()).await
            })?;
            let last = page.result.objects.last().map(|it| it.location.to_string());
            // The library drops the last slash, so the marker of this folder lacks the prefix.
            let found = page.result.objects.into_iter().map(object_of);
            objects.extend(found.filter(|it| it.key.starts_with(prefix) || it.length != Some(0)));
            (options.page_token, options.offset) = match page.page_token.filter(|it| !it.is_empty())
            {
                _ if objects.len() > most => return Ok(objects),
                None if !is_truncated.0.load(Ordering::Relaxed) => return Ok(objects),
                // Some servers leave the token out.
                None if last > options.offset => (None, last),
                next if next.is_some() && next != options.page_token => (next, None),
                _ => fail!(
                    "the server cuts its listing after {} objects, and gives no next page",
                    objects.len()
                ),
            };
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
        let (Piece { object, range }, file) = (piece, Arc::new(File::create(to)?));
        let all = range.clone().unwrap_or(0..object.length.unwrap_or(0));
        let position = || (&*file).stream_position().unwrap_or(0);
        let found = self.ask_with(position, &object.key, async |store, path| {
            if object.tag.is_none() || all.start + position() >= all.end {
                (&*file).rewind().map_err(|it| object_store::Error::Generic {
                    store: "file",
                    source: it.into(),
                })?;
            }
            let start = (range.is_some() || position() > 0).then(|| all.start + position());
            let mut options = GetOptions::new()
                .with_if_match(object.tag.clone())
                .with_range(start.map(|it| it..all.end));
            options.extensions.insert(Destination {
                file: file.clone(),
                object: object.clone(),
                start,
            });
            optional(store.get_opts(path, options).await)
        })?;
        if found.is_none() {
            return Ok(false);
        }
        file.set_len(position())?;
        if piece.length() != Some(position()) {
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

/// Runs a request of the library. It is pending only while another thread renews the machine's keys.
fn block_on<T>(request: impl Future<Output = T>) -> T {
    let mut request = std::pin::pin!(request);
    loop {
        match request.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => return result,
            Poll::Pending => std::thread::sleep(std::time::Duration::from_millis(10)),
        }
    }
}

fn is_passing(error: &object_store::Error) -> bool {
    matches!(explain(error), Setback::Passing(_))
}

fn explain(error: &object_store::Error) -> Setback {
    let causes = std::iter::successors(Some(error as &dyn std::error::Error), |it| it.source());
    let cause = causes.last().unwrap_or(error);
    Setback::Lasting(Error::Failed(match (error, cause.downcast_ref::<Passing>()) {
        (_, Some(passing)) => return Setback::Passing(passing.clone()),
        (object_store::Error::Precondition { .. }, _) => CHANGED.into(),
        (object_store::Error::InvalidPath { source }, _) => {
            format!("a key is not a valid path: {source}")
        }
        _ => words_of(&cause.to_string()),
    }))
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
