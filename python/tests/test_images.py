"""Images that are made by hand. See remote_checks.py for those of real tools."""

import glob
import gzip
import json
import os
import subprocess
import tarfile

import pytest
from outside import (
    CHANGES,
    PROCESSOR,
    Site,
    configuration,
    digest,
    layer,
    link,
    programs,
    require,
    without_routes,
)

import remuda

NOBODY = "setpriv --reuid 65534 --regid 65534 --clear-groups"


def save_tools(site):
    more = layer({"etc/resolv.conf": link("../run/absent/resolv.conf"), "var/tmp": link("/tmp")})
    site.save("tools.tar", programs(), more, variables=["PATH=/bin", "A=one two", "B=image"])


@pytest.fixture(scope="module")
def site():
    with without_routes(), Site() as site:
        # A stand-in for NVIDIA's driver.
        site.run(r"""mkdir bin; echo driver >libcuda.so.1
            printf '#!/bin/sh\necho "libcuda.so.1 (libc6,x86-64) => %s"' $PWD/libcuda.so.1 >bin/ldconfig
            chmod +x bin/ldconfig; mkdir cloud; echo uncached >cloud/libnvidia-ml.so.1""")
        site.start_cluster(before="CUDA_VISIBLE_DEVICES=5 LD_LIBRARY_PATH=$PWD/cloud")
        save_tools(site)
        site.run("remuda put --image tools.tar tools")
        yield site


def inside(site, script, flags="", fails=False):
    return site.task(f"--image name:tools {flags} -- sh -ec '{script}'", fails)


def test_a_task_has_the_files_and_variables_of_its_image(site):
    script = "echo $A $B; id -un; test ! -e /usr/bin; ls -A $REMUDA_INPUTS; : >$HOME/.a >$TMPDIR/a"
    assert inside(site, script, "--env B=job") == "one two job\nroot"
    assert inside(site, "cat /etc/resolv.conf") == site.run("cat /etc/resolv.conf")
    for path in ("/new", "/bin/sh", "/etc/new"):
        assert "cannot create" in inside(site, f": >{path}", fails=True)
    assert "tools" in inside(site, "remuda progress 50%; remuda ls")
    gpu = "echo $CUDA_VISIBLE_DEVICES; cd $LD_LIBRARY_PATH; cat libcuda.so.1 libnvidia-ml.so.1"
    assert inside(site, gpu, "--resource gpu") == "5\ndriver\nuncached"


def test_a_task_in_an_image_saves_checkpoints_and_is_debugged_there(site):
    script = "test ! -e /usr/bin; echo $A >>n; cat n; remuda checkpoint; exit 3"
    inside(site, script, "--checkpoint 0 --retries 1", fails=True)
    assert site.run("remuda debug last/0 --run 2>notes || echo $?") == "one two\n" * 3 + "3"
    assert site.run("echo 'test -e /usr/bin || echo $B' | remuda debug last/0 2>notes") == "image"


def test_a_debugged_task_has_its_conda_environment(site):
    site.run("""mkdir -p own/bin own/conda-meta; echo '{"files": []}' >own/conda-meta/a.json
        cp /bin/echo own/bin/own-tool; remuda put own own""")
    assert site.task("--conda name:own -- own-tool hello") == "hello"
    assert site.run("remuda debug last/0 --run") == "hello"


def test_no_task_finds_the_temporary_files_of_another(site):
    # Workers do not list a folder that has long been unchanged.
    litter = "test $(({index} % 3)) != 0 || { : >/var/tmp/mark; test -e /tmp/mark; }"
    assert inside(site, f"test ! -e /tmp/mark; {litter}; sleep 0.15", "--array 1-10") == ""


def test_inputs_outputs_and_folders_work_as_without_an_image(site):
    for word in ("first", "second"):
        site.run(f"mkdir -p work; echo {word} >work/1")
        assert inside(site, "cat $REMUDA_INPUTS/work/1", "--input work") == word
    assert inside(site, "cat", "--array 1 --stdin work/{index}") == "second"
    inside(site, "echo {index} >>1", "--workdir work --output 1 --array 1-4")
    assert site.run("remuda cat job:last/3/1") == "second\n4"
    inside(site, "cat work/1 >copy; : >/tmp/litter", "--in-place")
    assert site.run("cat copy work/1") == "second\nsecond"


def test_reuse_sees_what_a_task_in_an_image_reads_of_the_machine(site):
    job = "remuda submit --wait --reuse --image name:tools --in-place -- cat seen"
    first = site.run(f"echo old >seen; {job}")
    assert site.run(job) == first
    assert site.run(f"echo new >seen; {job} >&2; remuda logs last") == "new"


def test_a_folder_that_has_taken_the_place_of_another_is_seen(site):
    for word in ("old", "new"):
        job = "remuda submit --wait --image name:tools --in-place -- cat word >&2"
        site.run(f"mkdir place; cd place; echo {word} >word; {job}; mv ../place ../{word}")
        assert site.run("remuda logs last") == word


def test_limits_and_signals_work_as_without_an_image(site):
    assert "saved" in inside(
        site, 'trap "echo saved" TERM; sleep 99 & wait', "--time-limit 2s", True
    )
    inside(site, "tail /dev/zero", "--mem 50M", fails=True)
    assert "memory" in site.stderr


def test_a_missing_program_and_a_name_that_is_no_image_are_explained(site):
    assert 'no program "env" in the PATH of the image' in site.task(
        "--image name:tools -- env", True
    )
    assert "the image or environment has no such" in site.task(
        "--image name:tools -- /bin/env", True
    )
    site.run("remuda put tools.tar plain")
    assert "remuda put --image" in site.task("--image name:plain -- sh", fails=True)
    assert "remuda put --conda" in site.task("--conda name:tools -- sh", fails=True)


@pytest.mark.parametrize(
    ("before", "settings", "printed"),
    [
        ("", {}, "nobody"),
        ("", {"mount_way": "plain"}, "nobody"),
        (NOBODY, {"inputs": "materialise"}, "nobody"),
        ("setpriv --bounding-set -sys_admin", {}, "nobody"),
        ("unshare -r ./confined", {"user": "root"}, "this worker cannot enter images"),
    ],
)
def test_workers_with_fewer_rights(before, settings, printed):
    with without_routes(), Site() as site:
        # A container's /proc/sys is read-only, but a new mount of /proc is not.
        limit = "echo 0 >proc/sys/user/max_user_namespaces"
        if "confined" in before:
            trial = f"mkdir proc; unshare -m sh -ec 'mount -t proc proc proc; unshare -r sh -c \"{limit}\"'"
            require("userns", site.start(trial).wait(30) == 0)
            before = f"unshare -m sh -ec 'mount -t proc proc proc; exec \"$@\"' - {before}"
        (site.folder / "confined").write_text(
            f'#!/bin/sh -e\n{limit}\nexec setpriv --bounding-set -sys_admin "$@"'
        )
        site.run("mkdir bin; cp $(which remuda) bin; chmod +x confined")
        site.start_closed(before, **settings)
        save_tools(site)
        script = "test ! -e /usr/bin; : >/tmp/a; id -un"
        assert printed in site.task(f"--image tools.tar -- sh -ec '{script}'", "cannot" in printed)


@pytest.mark.parametrize(("way", "folder"), [("auto", "images"), ("plain", "mount")])
def test_a_mount_that_breaks_under_an_image_costs_only_an_attempt(until, way, folder):
    with without_routes(), Site() as site:
        site.start_closed(mount_way=way)
        site.save("large.tar", programs(), layer({"large": os.urandom(13_000_000)}))
        # The task hides its failure, and needs nothing more from the image to go on.
        script = ": >begun; until test -e go; do :; done; wc -l </large; exit 0"
        site.run(
            f"mkdir -m 777 a; cd a; remuda submit --image ../large.tar --in-place -- sh -c '{script}'"
        )
        until((site.folder / "a/begun").exists)
        mount = site.folder / "own/worker" / folder
        require("fuse" if way == "plain" else "erofs", os.path.ismount(mount))
        number = os.minor(mount.stat().st_dev)
        site.run(
            f"mkdir c; unshare -m sh -ec 'mount -t fusectl none c; echo >c/{number}/abort'; : >a/go"
        )
        assert int(site.run("remuda wait last >&2; remuda logs last")) > 45_000
        assert json.loads(site.run("remuda status last --json"))["lost_attempts"] == 1


@pytest.mark.parametrize(("way", "mounts"), [("mount", "trees/*"), ("plain", "mount")])
def test_no_task_takes_an_unmounted_folder_for_an_empty_one(way, mounts):
    with without_routes(), Site() as site:
        require("fuse", os.path.exists("/dev/fuse"))
        site.start_cluster(f"--workers 1 --slots 2 --inputs {way}")
        save_tools(site)
        site.run("remuda put --image tools.tar tools; mkdir data; : >data/a")
        assert inside(site, "echo $A") == "one two"
        mounts = f"{site.cluster}/worker-1/{mounts}"
        require("fuse" if way == "plain" else "erofs", any(map(os.path.ismount, glob.glob(mounts))))
        site.run(f"umount -l {mounts}")
        assert inside(site, "echo $A", "--array 1-4").splitlines() == ["one two"] * 4

        once = f"mkdir {site.folder}/$0 2>&- && umount -l {mounts}"
        script = f"{once}; ls $REMUDA_INPUTS; true"
        assert site.task(f"--input data -- sh -c '{script}' command") == "data"

        def call(folder):
            subprocess.run(["sh", "-c", once, "call"], check=False, timeout=30)
            return (folder / "a").exists()

        with remuda.Client(site.cluster) as client:
            assert client.submit(call, client.upload(site.folder / "data")).result(60)


def test_layers_change_those_below_them(site):
    special = layer({"dev/null": {"type": tarfile.CHRTYPE}, "disk": {"type": tarfile.BLKTYPE}})
    site.save("changes.tar", special, *CHANGES, special)
    site.run("gzip changes.tar; remuda put --image changes.tar.gz changes")
    assert 'left out: "disk"' in site.stderr
    found = site.run("remuda get name:changes; cd changes; test -d d -a -d e; grep -r . | sort")
    wanted = ["a/kept:7", "a/through:9", "a/twin:2", "b/in/new:8", "f:10", "g/new:2", "é x:11"]
    assert found.splitlines() == wanted


def test_bad_archives_are_refused(site):
    huge = tarfile.TarInfo("huge")
    huge.size = 1 << 40
    for content, settings, words in [
        (layer({"a/../../x": b""}), {}, "not a valid path"),
        (layer({"a": link(str(site.folder)), "a/x": b""}), {}, "leads out"),
        (layer({"a": link("../.."), "a/x": b""}), {}, "leads out"),
        (layer({"a": link("../etc/passwd", tarfile.LNKTYPE)}), {}, "leads out"),
        (layer({"a": link("a"), "a/x": b""}), {}, "circle"),
        (layer({"a" * (2 << 20): b""}), {}, "more than 1 MiB"),
        (huge.tobuf(), {}, "128 GiB"),
        (layer({"a": b"1234"})[:514], {}, "middle of a file"),
        (layer({}), {"digests": [digest(b"other")]}, "wrong digest"),
        (layer({}), {"processor": "s390x"}, "is for linux/s390x"),
    ]:
        site.save("bad.tar", content, **settings)
        site.refuses("--image bad.tar", words)
    assert not os.path.exists(site.folder / "x")
    site.run("head -c 9999 tools.tar >cut.tar")
    site.refuses("--image cut.tar", "a whole archive")
    site.refuses("--image certificate.pem", "neither a .sif")
    site.refuses("--image python:3.12", "docker://NAME")


def test_a_registry_with_tokens_and_redirects_serves_each_layer_once(site):
    blobs, pulled, methods = {}, [], []

    def add(content, **fields):
        content = content if isinstance(content, bytes) else json.dumps(content).encode()
        blobs[digest(content)] = content
        return {"digest": digest(content), "size": len(content), **fields}

    def push(tag, content, packed, kind="application/vnd.oci.image.layer.v1.tar"):
        manifest = {
            "config": add(configuration([content])),
            "layers": [add(packed, mediaType=kind)],
        }
        both = {"s390x": {}, PROCESSOR: manifest}.items()
        index = [add(it, platform={"os": "linux", "architecture": name}) for name, it in both]
        blobs[tag] = blobs[add({"manifests": index})["digest"]]

    def store(request):
        pulled.append(blobs[request.path[1:]])
        request.reply(400 if request.headers["Authorization"] else 200, pulled[-1])

    def registry(request):
        given, name = request.headers["Authorization"], request.path.split("/")[-1]
        if name.startswith("token?service=s&scope=repository"):
            return request.reply(200 if given == "Basic YTpi" else 401, b'{"access_token": "t"}')
        if given != "Bearer t":
            return request.reply(401, WWW_Authenticate=f'Bearer realm="{url}/token",service="s"')
        if "/blobs/" in request.path:
            return request.reply(307, Location=f"{elsewhere}/{name}")
        if name not in blobs:
            return request.reply(404)
        methods.append(request.command)
        return request.reply(200, blobs[name], Docker_Content_Digest=digest(blobs[name]))

    url, elsewhere, content = site.serve(registry), site.serve(store), layer({"a": b"pulled"})
    frames = [
        subprocess.check_output("zstd", input=it, timeout=9) for it in (content[:9], content[9:])
    ]
    packed, host = b"P*M\x18\1\0\0\0?".join([*frames, b""]), url.replace("https", "docker")
    push("1", content, packed)
    push("2", content, gzip.compress(content))
    site.refuses(f"--image {host}/a:1", "the credentials are wrong")
    site.run(f"echo a:b | remuda secret set {host}")
    for name in ("a:1", "b:2", f"a:other@{digest(blobs['1'])}"):
        assert site.run(f"remuda cat $(remuda put --image {host}/{name})/a") == "pulled"
    assert [it for it in pulled if not it.startswith(b"{")] == [packed]
    methods.clear()
    site.run(f"remuda put --image {host}/a:1")
    assert methods == ["HEAD"]
    site.refuses(f"--image {host}/a:absent", "no such image or tag")
    push("3", b"3", b"right")
    blobs[digest(b"right")] = b"wrong"
    site.refuses(f"--image {host}/a:3", "wrong digest")
    push("4", b"4", b"4", kind="application/vnd.cncf.helm.chart.provenance.v1.prov")
    site.refuses(f"--image {host}/a:4", "unknown media type")


def test_scripts_come_first_then_the_job_then_the_driver(site):
    script = b"source /more; cd /; export SAW=$SEED SEED=1 LD_LIBRARY_PATH=${LD_LIBRARY_PATH:-/own}"
    site.save(
        "sif.tar",
        programs(),
        layer({".singularity.d/env/90-environment.sh": script, "more": b"export M=m"}),
    )
    look = "-- sh -c 'echo $SEED $SAW $M ${LD_LIBRARY_PATH%:*}; cat ${LD_LIBRARY_PATH#*:}/libcuda*'"
    assert site.task(f"--image sif.tar --env SEED=42 {look}") == "42 42 m /own\ndriver"
    assert site.task("--image sif.tar -- sh -c pwd") != "/"
    assert site.task(f"--image name:tools --env LD_LIBRARY_PATH=/job {look}") == "/job\ndriver"


def test_the_home_of_an_image_is_writable_and_new_for_each_task(site):
    files = layer({"home/lab/.rc": b"kept", "home/lab/large": bytes(100_000)})
    site.save("home.tar", programs(), files, variables=["HOME=/home/lab"])
    printed = site.task(
        "--image home.tar --array 1-6 -- sh -ec 'cd; echo + >>.rc; cat .rc; [ ! -L large ]; wc -c <large'"
    )
    assert printed.split() == ["kept+", "100000"] * 6


def test_a_stored_image_needs_no_free_slot(site, until):
    site.run("remuda submit --name busy --priority 5 --array 1-9 -- sleep 1000")
    try:
        until(lambda: json.loads(site.run("remuda status busy --json"))["running"] == 2)
        job = site.run("timeout 60 remuda submit --image tools.tar -- id")
    finally:
        site.run("remuda cancel busy")
    site.run(f"remuda wait {job}")


def test_a_redirected_pull_goes_on_with_a_new_token_after_a_break(site):
    content, tokens = layer({"a": os.urandom(9999)}), []
    parts = {"config": configuration([content]), "layers": content}
    named = {key: {"digest": digest(it), "size": len(it)} for key, it in parts.items()}
    blobs = {digest(it): it for it in parts.values()}
    named["layers"]["mediaType"] = "application/vnd.oci.image.layer.v1.tar"
    blobs["1"] = json.dumps({**named, "layers": [named["layers"]]}).encode()

    def registry(request):
        name = request.path.split("/")[-1]
        if name.startswith("token"):
            tokens.append(f"t{len(tokens)}")
            return request.reply(200, json.dumps({"token": tokens[-1]}).encode())
        if not tokens or request.headers["Authorization"] != f"Bearer {tokens[-1]}":
            return request.reply(401, WWW_Authenticate=f'Bearer realm="{url}/token"')
        if blobs.get(name) == content and request.command == "GET" and "expired" not in tokens:
            tokens.append("expired")
            return request.send_file(content, 1000)
        return request.send_file(blobs[name]) if name in blobs else request.reply(404)

    url = site.serve(registry)
    front = site.serve(lambda it: it.reply(307, Location=url + it.path)).replace("https", "docker")
    site.run(f"remuda put --image {front}/a:1 pulled")
    assert site.run("remuda cat name:pulled/a | wc -c") == "9999"
    assert "expired" in tokens[:-1]


def test_a_setting_of_the_solver_builds_a_conda_environment_anew(site):
    (site.folder / "bin/micromamba").write_text("""#!/bin/sh
        mkdir -p $5/conda-meta; echo '{"files": []}' >$5/conda-meta/a.json
        echo ${CONDA_OVERRIDE_CUDA:-none} >$5/cuda""")
    site.run("chmod +x bin/micromamba; echo 'dependencies: [torch]' >e.yml")
    for before, cuda in [("", "none"), ("CONDA_OVERRIDE_CUDA=12", "12")]:
        assert site.run(f"remuda cat $({before} remuda put --conda e.yml)/cuda") == cuda
