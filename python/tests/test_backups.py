"""Backups to a mock of S3. See remote_checks.py for real servers."""

import hashlib
import signal
import urllib.parse

import pytest
from outside import KEYS, Site, without_routes

BACKUP = "remuda cluster backup s3://lab/b --key key --files"


class Bucket:
    """It has Object Lock, and deletes only single objects. `refuses` returns a status and a code."""

    def __init__(self):
        self.objects = {}
        self.fetched = []
        self.refuses = lambda method, path: None

    def answer(self, request):
        url = urllib.parse.urlsplit(request.path)
        key = url.path.removeprefix("/lab/")
        body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
        refusal = self.refuses(request.command, request.path)
        if request.command == "PUT" and "content-md5" not in request.headers["Authorization"]:
            is_unsigned = "Content-MD5" in request.headers
            refusal = (403, "AccessDenied") if is_unsigned else (400, "InvalidRequest")
        if refusal:
            return request.reply(refusal[0], f"<Error><Code>{refusal[1]}</Code></Error>".encode())
        if request.command == "PUT":
            self.objects[key] = body
            return request.reply(200, ETag=f'"{hashlib.md5(body).hexdigest()}"')
        if request.command == "DELETE":
            self.objects.pop(key, None)
            return request.reply(204)
        if "list-type" in url.query:
            return request.reply(200, self.listing(urllib.parse.parse_qs(url.query)["prefix"][0]))
        if key not in self.objects:
            return request.reply(404)
        self.fetched.append(key)
        return request.send_file(self.objects[key])

    def listing(self, prefix):
        rows = (
            f"<Contents><Key>{key}</Key><Size>{len(content)}</Size>"
            "<LastModified>2030-01-01T00:00:00Z</LastModified></Contents>"
            for key, content in sorted(self.objects.items())
            if key.startswith(prefix)
        )
        return f"<ListBucketResult>{''.join(rows)}</ListBucketResult>".encode()

    def packs(self):
        return [key for key in self.objects if key.endswith(".pack")]


@pytest.fixture
def bucket():
    return Bucket()


@pytest.fixture
def site(bucket):
    with without_routes(), Site() as site:
        site.start_cluster()
        url = site.serve(lambda request: bucket.answer(request), certificate=None)
        site.env.update(KEYS, AWS_ENDPOINT_URL=url)
        site.run("openssl rand -base64 32 >key; echo first >a; remuda put a a")
        yield site


def test_a_backup_goes_on_without_downloads_and_drops_what_a_failed_one_has_left(site, bucket):
    bucket.refuses = lambda method, path: path.endswith(".index") and (400, "ExpiredToken")
    site.run(BACKUP, fails=True)
    (left,) = bucket.packs()
    site.run(f"echo second >a; remuda put a a; {BACKUP}", fails=True)
    (second,) = bucket.packs()
    bucket.refuses = lambda method, path: None
    assert "\n0 blocks" in site.run(BACKUP)
    assert bucket.packs() == [second] != [left]
    assert not set(bucket.fetched) & {left, second}
    site.run(f"echo third >a; remuda put a a; {BACKUP} --keep 2")
    assert site.run("remuda cluster read s3://lab/b --key key --at 1 cat name:a") == "second"


def test_refused_keys_are_no_damage(site, bucket):
    site.run(BACKUP)
    bucket.refuses = lambda method, path: ".pack" in path and (403, "InvalidAccessKeyId")
    site.run(f"{BACKUP} --verify", fails=True)
    assert "InvalidAccessKeyId" in site.stderr and "damaged" not in site.stderr


def test_a_signal_ends_a_backup_that_waits_and_no_plain_state_is_left(site, bucket, until):
    site.run(f"{BACKUP}; echo second >a; remuda put a a; mkdir tmp")
    refused = []
    bucket.refuses = lambda method, path: method == "PUT" and (
        refused.append(path) or 503,
        "SlowDown",
    )
    backup = site.start(f"TMPDIR=$PWD/tmp exec {BACKUP}")
    until(lambda: refused)
    assert not list((site.folder / "tmp").iterdir())
    backup.terminate()
    assert backup.wait(60) in (-signal.SIGTERM, 128 + signal.SIGTERM)
