"""Imports from mock servers. See remote_checks.py for real ones."""

import gzip
import json
import os
import time
import urllib.parse
import urllib.request
from xml.sax.saxutils import escape

import pytest
from outside import Site, digest, without_routes

import remuda

LARGE = os.urandom(21 << 20)


@pytest.fixture(scope="module")
def site():
    with without_routes(), Site() as site:
        site.start_closed(slots=2, transfer_timeout_s=2)
        yield site


def imported(site, url):
    return "sha256:" + site.run(f"remuda cat $(remuda put '{url}') | sha256sum")[:64]


def test_a_file_comes_in_ranges_and_only_again_if_it_has_changed(site):
    asked, content = [], LARGE
    url = site.serve(lambda it: (asked.append(it.headers["Range"]), it.send_file(content)))
    assert imported(site, url) == digest(LARGE)
    assert set(asked) == {"bytes=0-0", "bytes=0-16777215", "bytes=16777216-22020095"}
    assert json.loads(site.run("remuda status last --json"))["kept_seconds"] <= 7 * 86400
    asked.clear()
    assert (imported(site, url), set(asked)) == (digest(LARGE), {"bytes=0-0"})
    content = b""
    assert imported(site, url) == digest(b"")


def test_a_server_without_ranges_and_versions_is_read_each_time(site):
    url = site.serve(lambda it: it.reply(403 if it.command == "HEAD" else 200, content))
    for content in (LARGE, LARGE[::-1]):
        assert imported(site, url) == digest(content)


@pytest.mark.parametrize("has_ranges", [True, False])
def test_a_download_goes_on_after_an_error_a_break_and_a_stall(site, has_ranges):
    turns, content = iter(["list", "error", "break", "stall"]), LARGE[:9999]

    def answer(request):
        if (turn := next(turns, "")) == "error":
            return request.reply(503)
        if not has_ranges:
            del request.headers["Range"]
        request.send_file(content, 1000 if turn else None)
        return turn == "stall" and request.rfile.read(1)

    assert imported(site, site.serve(answer)) == digest(content)


def test_two_versions_of_one_date_are_not_joined(site):
    def answer(request):
        headers = {"Last_Modified": request.date_time_string(0)}
        if request.headers.get("Range", "bytes=0-").startswith("bytes=0-"):
            return request.reply(200, b"old old", 4, ETag='W/"old"', **headers)
        return request.reply(206, b"new", ETag='W/"new"', Content_Range="bytes 4-6/7", **headers)

    site.run(f"remuda put {site.serve(answer)}/data", fails=True)
    assert "changed" in site.stderr


def test_inputs_are_named_by_their_path_and_keep_their_query(site):
    url = site.serve(lambda it: it.send_file(it.path.encode()))
    flags = f"--input '{url}/a%20b.fa?x={'1' * 300}' --input 'c={url}/?q=2' --stdin {url}/d"
    printed = site.task(flags + """ -- sh -c 'cd $REMUDA_INPUTS; cat "a b.fa" c -'""")
    assert printed == f"/a%20b.fa?x={'1' * 300}/?q=2/d"
    assert f"{url}/d" in site.run(f"remuda submit --dry-run --cluster ipc://none {flags} -- true")
    with remuda.Client(site.cluster) as client:
        assert client.upload(f"{url}/e/").read_bytes() == b"/e/"
        file = client.upload(f"{url}/e%20f.csv.gz?g=h/i", "kept")
        assert repr(file).endswith("/e f.csv.gz>")
        assert file.read_bytes().decode() == site.run("remuda cat name:kept")
        job = client.submit_command(["sh", "-c", "cat $REMUDA_INPUTS/f"], inputs={"f": f"{url}/f"})
        assert [it.stdout for it in job] == [b"/f"]


def test_a_dry_run_does_not_say_that_the_cluster_has_a_url(site):
    plan = site.run("remuda submit --dry-run --input s3://absent/a --image docker://a -- ls")
    assert "a = s3://absent/a (to be imported; not checked)" in plan
    assert "on the workers" not in plan


def test_credentials_do_not_follow_a_redirect_to_another_server(site):
    other = site.serve(lambda it: it.send_file(str(it.headers["Authorization"]).encode()))

    def answer(request):
        if request.headers["Authorization"] != "Bearer planted":
            return request.reply(401)
        return request.reply(308, b"moved", Location={"/a/b": "../c", "/c": other}[request.path])

    url = site.serve(answer, certificate=None)
    site.refuses(f"{url}/a/b", "401 Unauthorized (without a secret")
    site.run(f"echo Bearer planted | remuda secret set {url}")
    assert imported(site, f"{url}/a/b") == digest(b"None")


def test_a_redirect_to_another_file_with_an_equal_etag_is_fetched(site):
    def answer(request):
        if request.path == "/latest":
            return request.reply(302, Location=f"/{version}?Signature={time.time()}")
        asked.append(request.path)
        return request.reply(200, request.path[1:3].encode(), ETag='"5-2"')

    url, counts = site.serve(answer), []
    for version in ("v1", "v2", "v1"):
        asked = []
        assert imported(site, f"{url}/latest") == digest(version.encode())
        counts.append(len(asked))
    assert counts == [2, 2, 1]


def test_an_encoded_file_is_stored_as_it_comes_with_a_note(site):
    packed = gzip.compress(b"text")
    url = site.serve(lambda it: it.reply(200, packed, Content_Encoding="gzip"))
    assert imported(site, f"{url}/#sha256={digest(packed)[7:].upper()}") == digest(packed)
    assert "sends it as gzip" in site.stderr


def test_bad_servers_give_clear_errors(site):
    site.certify("other.pem")
    good = site.serve(lambda it: it.send_file(b"1"), certificate=None)
    for url, words in [
        (site.serve(lambda it: it.reply(404)), "404"),
        (site.serve(lambda it: it.reply(202, b"wait")), "202"),
        (site.serve(lambda it: it.reply(302, Location="/")), "more than 10 times"),
        (site.serve(lambda it: it.reply(302, Location=good)), "not encrypted"),
        (site.serve(lambda it: it.send_file(os.urandom(9))), "changed during"),
        (
            site.serve(lambda it: it.reply(429, b"quota", Retry_After=9999)),
            "quota (it asks to try again",
        ),
        (
            site.serve(lambda it: it.reply(403, b"<Code>Old</Code><Message>sign anew<")),
            "Old: sign anew",
        ),
        ("http://127.0.0.1:1/", "refused"),
        (site.serve(lambda it: it.send_file(b"1"), "other.pem"), "TLS failed"),
        (f"{good}/#sha256={'0' * 64}", "wrong digest"),
        (f"{good}/#md5=0", "only sha256="),
        (good.replace("//", "//ada:planted@"), "would keep the password"),
    ]:
        site.refuses(url, words)


def bucket(
    site,
    objects,
    read=lambda request, content: request.send_file(content),
    refuses=lambda _: False,
    has_tokens=True,
):
    """Serves objects as s3://mock, in a region that the secret does not name."""

    def answer(request):
        url = urllib.parse.urlsplit(request.path)
        query, key = dict(urllib.parse.parse_qsl(url.query)), urllib.parse.unquote(url.path)[6:]
        body = request.rfile.read(int(request.headers.get("Content-Length", 0)))
        if "/far-1/" not in request.headers["Authorization"]:
            return request.reply(301, x_amz_bucket_region="far-1")
        if code := refuses(request):
            return request.reply(400, f"<Error><Code>{code}</Code></Error>".encode())
        if request.command == "PUT":
            objects[key] = body
            return request.reply(200, ETag=f'"{digest(body)}"')
        if key:
            return read(request, objects[key]) if key in objects else request.reply(404)
        keys = sorted(it for it in objects if it.startswith(query.get("prefix", "")))
        keys = [it for it in keys if it > query.get("start-after", "")]
        end = int(query.get("continuation-token", 0)) + 1000
        page = f"<NextContinuationToken>{end}</NextContinuationToken>" * has_tokens
        page = f"{page}<IsTruncated>true</IsTruncated>" * (end < len(keys))
        for it in keys[end - 1000 : end]:
            page += f"<Contents><Key>{escape(it)}</Key><ETag>{digest(objects[it])}</ETag><Size>"
            page += f"{len(objects[it])}</Size><LastModified>2020-01-01T00:00:00Z</LastModified>"
            page += "</Contents>"
        return request.reply(200, f"<ListBucketResult>{page}</ListBucketResult>".encode())

    site.set_keys("mock", endpoint := site.serve(answer, certificate=None))
    return endpoint


def test_markers_become_folders_and_each_task_gets_its_object(site):
    markers = dict.fromkeys(["p/", "p/a/", "p/empty/", "p/zero"], b"")
    bucket(site, {**markers, "p/a/1": b"one ", "p/a/2": b"two", "p extra/1": b"", "pq": b"3"})
    listed = site.task("--input s3://mock/p -- sh -c 'cd $REMUDA_INPUTS; ls -p p'")
    assert listed.split() == ["a/", "empty/", "zero"]
    assert site.task("--array 1-2 --stdin s3://mock/p/a/{index} -- cat").split() == ["one", "two"]


def test_only_named_and_changed_objects_are_fetched(site):
    objects, fetched = {f"p/{it}": b"%d\n" % it for it in range(40)}, []

    def read(request, content):
        if request.command == "GET":
            fetched.append(content)
        request.send_file(content)

    bucket(site, objects, read)
    site.run("(echo url; seq -f s3://mock/p/%g 1 3) >sheet")
    rows = "--name rows --reuse=rows --table sheet --input x={url} -- cat {input:x}"
    assert site.task(rows).split() == ["1", "2", "3"]
    objects["p/2"] = b"two\n"
    assert site.task(rows).split() == ["1", "two", "3"]
    assert sorted(fetched) == [b"1\n", b"2\n", b"3\n", b"two\n"]
    site.run("remuda put s3://mock/p/ whole")
    objects["p/7"], fetched[:] = b"seven\n", []
    assert site.run("remuda put s3://mock/p/ whole >&2; remuda cat name:whole/7").strip() == "seven"
    assert fetched == [b"seven\n"]
    site.run("echo s3://mock/p/absent >>sheet")
    assert "row 4" in site.run(f"! remuda submit {rows} 2>&1")


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        (["a//b"], "not a valid path"),
        (["a/../b"], "not a valid path"),
        (["n" * 256], "not a valid path"),
        (["/a"], "begins or ends with a slash"),
        (["a", "a.txt", "a/b"], "both a file and a folder"),
        ([], "no such object"),
    ],
)
def test_keys_that_make_no_tree_are_refused(site, keys, words):
    bucket(site, dict.fromkeys(keys, b"1"))
    site.refuses("s3://mock", words)


def test_a_repeated_command_does_not_take_its_transfer_for_the_last_job(site):
    bucket(site, {"last": b"1"})
    site.run("remuda put s3://mock/last")
    for line in (
        "get job:last s3://mock/out/",
        "submit --input a=job:last -- true",
        "submit --after last -- true",
    ):
        site.run(f"remuda {line}", fails=True)
        assert "the last job is a transfer" in site.stderr


def test_an_object_comes_whole_after_a_break_and_never_without_its_ranges(site):
    breaks = iter([1000, 300_000])
    bucket(site, {"b/a": LARGE}, lambda request, it: request.send_file(it, next(breaks, None)))
    site.run("remuda put s3://mock/b/ broken; remuda get name:broken")
    assert digest((site.folder / "broken/a").read_bytes()) == digest(LARGE)
    bucket(site, {"c/a": LARGE}, lambda request, it: request.reply(200, it, 0))
    site.refuses("s3://mock/c/", "range")


def test_an_empty_object_that_vanishes_becomes_no_folder(site):
    bucket(site, {"v/_SUCCESS": b""}, lambda request, _: request.reply(404))
    site.refuses("s3://mock/v/", "it changed")


def test_a_changed_object_and_an_error_that_quotes_the_keys_leave_nothing(site):
    bucket(site, {"a/b": b"1"}, lambda request, _: request.send_file(b"2"))
    site.refuses("s3://mock/a/", "a/b: it changed")
    error = b"<Error><Code>Denied</Code><Message>planted-id</Message><S>planted-secret</S></Error>"
    bucket(site, {"a/b": b"1"}, lambda request, _: request.reply(403, error))
    site.refuses("s3://mock/a/", "Denied: *** (with the secret s3://mock)")
    found = site.run("grep -rls planted- own/log own/worker/{tasks,cache} .remuda || true").split()
    assert {it.split("/")[1] for it in found} == {"master-1"}
    site.run("AWS_ENDPOINT_URL=http://127.0.0.1:1 remuda put s3://other/a", fails=True)
    assert "secret set s3://other" in site.stderr


@pytest.mark.parametrize("retry", ["true", "remuda retry last --failed --cancelled --wait"])
def test_a_failed_import_keeps_its_finished_tasks(until, retry):
    asked, is_broken = [], True

    def read(request, content):
        asked.append(content)
        if is_broken and content == b"z":
            until(lambda: json.loads(site.run("remuda status last --json"))["done"])
            return request.reply(403)
        return request.send_file(content)

    with without_routes(), Site() as site:
        site.start_cluster("--workers 1 --slots 1")
        bucket(site, {**{f"m/{it}": b"%d" % it for it in range(1000)}, "m/z": b"z"}, read)
        site.refuses("s3://mock/m/", "m/z: ")
        asked, is_broken = [], False
        site.run(retry)
        assert site.run("remuda get $(remuda put s3://mock/m/) m; cat m/0 m/999 m/z") == "0999z"
        assert (asked, len(os.listdir(site.folder / "m"))) == ([b"z"], 1001)


def test_a_download_goes_on_while_it_makes_progress_and_obeys_retry_after(site):
    times, content = [], LARGE[:20_000]

    def answer(request):
        times.append(time.monotonic())
        return (
            request.reply(429, Retry_After=3)
            if len(times) == 4
            else request.send_file(content, 1000)
        )

    assert imported(site, site.serve(answer)) == digest(content)
    assert (len(times), times[4] - times[3] >= 3) == (22, True)


def test_a_digest_decides_among_mirrors_and_without_a_server(site):
    url = site.serve(lambda it: it.reply(200, b"same", ETag=f'"{time.time()}"'))
    for it in (url, "http://127.0.0.1:1"):
        assert imported(site, f"{it}/#sha256={digest(b'same')[7:]}") == digest(b"same")


def test_a_login_page_behind_a_cookie_is_named(site):
    def answer(request):
        if request.headers["Cookie"] != "a=1":
            return request.reply(302, Location="/login", Set_Cookie="a=1; Path=/")
        return request.reply(200, b"<html>", Content_Type="text/html")

    site.run(f"remuda put {site.serve(answer)}/samples.csv")
    assert "sends a web page" in site.stderr


def test_an_export_outlasts_errors_and_goes_on_with_new_keys(site):
    objects, sent, errors = {}, [], ["SlowDown", "RequestTimeout"] * 4

    def refuses(request):
        if request.command != "PUT":
            return None
        if "Content-MD5" not in request.headers:
            return "InvalidRequest"
        if request.path.endswith("/z") and is_expired:
            return (
                "ExpiredToken"
                if json.loads(site.run("remuda status last --json"))["done"]
                else "SlowDown"
            )
        return errors.pop() if request.path.endswith("/1") and errors else sent.append(request.path)

    bucket(site, objects, refuses=refuses, has_tokens=False)
    site.run("mkdir many; for it in {1..1000} z; do echo $it >many/$it; done; remuda put many many")
    for is_expired in (True, False):
        site.run("remuda get name:many s3://mock/many/", fails=is_expired)
        assert ("ExpiredToken" in site.stderr) == is_expired
    assert (len(sent), len(objects), errors) == (1001, 1001, [])


def test_a_profile_from_windows_gives_keys_and_endpoint(site):
    url = site.serve(
        lambda it: it.reply(400, f"it has {'from-file' in it.headers['Authorization']}".encode())
    )
    lines = [
        "\ufeff[profile lab]",
        "output = json",
        "aws_access_key_id = from-file",
        "aws_secret_access_key = planted",
    ]
    (site.folder / "aws").write_text("\r\n".join([*lines, f"endpoint_url = {url}"]))
    line = "AWS_CONFIG_FILE=aws remuda secret set s3://profile --from-environment"
    site.run(f"AWS_PROFILE=absent {line}", fails=True)
    site.run(f"AWS_PROFILE=lab {line}")
    site.refuses("s3://profile/a", "it has True")


def test_proxies_count_as_for_curl_and_a_long_outage_ends_a_transfer():
    with without_routes(), Site() as site:
        proxy = site.serve(lambda it: it.send_file(it.path.encode()), certificate=None)
        site.start_closed(
            f"env http_proxy={proxy} no_proxy='a.test, 127.0.0.0/8'", transfer_timeout_s=1
        )
        assert imported(site, "http://data.test/a") == digest(b"http://data.test/a")
        assert imported(site, f"{proxy}/a") == digest(b"/a")
        site.run("remuda put " + site.serve(lambda it: it.reply(200, b"123", most=1)), fails=True)
        assert "waiting up to 20s" in site.stderr and "no progress for 20s" in site.stderr


def test_an_export_that_goes_on_spares_the_object_of_a_colleague(site):
    objects, errors = {}, ["Denied"]
    bucket(site, objects, refuses=lambda it: it.command == "PUT" and errors and errors.pop())
    site.run("echo mine >x; remuda put x x; remuda get name:x s3://mock/x", fails=True)
    for content in (b"hers\n", b"mine\n"):
        objects["x"] = content
        site.run("remuda get name:x s3://mock/x", fails=content != b"mine\n")
        assert objects == {"x": content}


def test_odd_headers_of_objects_and_keys_that_may_not_list_do_no_harm(site):
    def read(request, content):
        headers = {"ETag": f'"{digest(content)}"', "Last_Modified": request.date_time_string(0)}
        headers["Content_Range"] = f"bytes 0-{len(content) - 1}/{len(content)}"
        request.reply(
            206, content, x_amz_meta_site="caf\xc3\xa9", Content_Encoding="gzip", **headers
        )

    objects = {"odd/a": gzip.compress(b"text")}
    bucket(site, objects, read, lambda it: "prefix=drop" in it.path and "AccessDenied")
    site.run("remuda put s3://mock/odd/ odd")
    assert "gzip" in site.stderr
    site.run("remuda get name:odd s3://mock/drop/ --overwrite")
    assert objects["drop/a"] == objects["odd/a"]


def test_http_sets_a_secret_and_exports_with_it(site):
    objects, keys = {}, []
    endpoint = bucket(site, objects, refuses=lambda it: keys.append(it.headers["Authorization"]))
    site.run("echo text >x; remuda put x over-http")
    with remuda.Client(site.cluster) as client:
        base, secret = client.dashboard_link.split("/#/?login=")

        def ask(method, path, login="", **body):
            data = json.dumps(body).encode() if body else None
            headers = {"Authorization": f"Bearer {login}", "Content-Type": "application/json"}
            request = urllib.request.Request(f"{base}/api/v1/{path}", data, headers, method=method)
            with urllib.request.urlopen(request, timeout=100) as answer:
                return json.loads(answer.read() or "null")

        login = ask("POST", "login", secret=secret)["login"]
        value = f"AWS_ACCESS_KEY_ID=own\nAWS_SECRET_ACCESS_KEY=hidden\nAWS_ENDPOINT_URL={endpoint}"
        ask("PUT", "secrets", login, name="s3://mock/http", value=value)
        assert "s3://mock/http" in [it["name"] for it in ask("GET", "secrets", login)]
        ask("POST", "exports", login, source="name:over-http", url="s3://mock/http/x")
        ask("DELETE", "secrets?name=s3://mock/http", login)
        assert "s3://mock/http" not in client.secrets()
    assert objects == {"http/x": b"text\n"}
    assert all("Credential=own/" in it for it in keys)
