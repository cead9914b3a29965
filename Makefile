# Developers and continuous integration use the same targets; `make help` lists them.
# Recipes run under `timeout`, so that a hang becomes a failure.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.NOTPARALLEL:
.PHONY: help setup setup-tests build install uninstall dist check-sources check wheel released demo quick test test-long test-all test-workflows test-rust test-processes test-closed test-python test-pythons test-web test-libraries test-remote docs pictures test-install test-source test-snakemake test-gromacs test-work test-ssh test-kubernetes test-slurm test-systemd test-arm64 sim years fuzz chaos life bench figures compare compare-run images test-containers

# Add rustup's folder, for shells that do not have cargo on PATH.
export PATH := $(PATH):$(HOME)/.cargo/bin

# A test that lacks a prerequisite (FUSE, root, network namespaces) appends a line here and passes.
# With REMUDA_REQUIRE=fuse,root,netns it fails instead. The list also includes ignored tests.
SKIPPED := $(CURDIR)/target/skipped-tests

# Seconds. A first build on two cores takes a few minutes.
BUILD_TIMEOUT := 2400
TEST_TIMEOUT := 3600

# Build the program and the Python module with the tests, because other flags would compile everything twice.
build_tests := cargo build --locked --workspace --lib --bins --tests --examples

# The program, the Python module and one test program. The test makes Cargo use the flags of `build_tests`.
build_with_test = cargo build --locked --workspace --lib --bin remuda --test $(1)
build_program := $(call build_with_test,protocol)

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):[^#]*## /\1\t/p' $(MAKEFILE_LIST) | expand -t 16

setup: ## install the missing build and test tools (Debian packages, Python environment)
	@timeout 3600 scripts/setup

setup-tests:
	@timeout 1800 scripts/setup --tests

build: setup ## build the program in release mode
	timeout $(BUILD_TIMEOUT) cargo build --locked --release --package cli

# The destination of `make install`. Packagers can prepend DESTDIR.
PREFIX ?= /usr/local
# The program to install. `make install` builds nothing, so that root does not have to build.
PROGRAM ?= target/release/remuda

install: ## install the result of `make build`: binary, manual, completions; PREFIX=/usr/local, DESTDIR=
	@timeout 120 scripts/install $(PROGRAM) "$(DESTDIR)$(PREFIX)"

uninstall: ## remove the files of `make install`; PURGE=yes also deletes units, configuration, logs and data
	@timeout 3600 scripts/uninstall "$(DESTDIR)" "$(PREFIX)" "$(PURGE)"

dist: build ## pack a release archive into target/dist
	@timeout 300 scripts/dist target/release/remuda target/dist

wheel: setup ## build the wheel of the Python package into target/dist, for glibc 2.28 and later
	@timeout 7200 scripts/wheel

released: setup ## build the previous release into target/released, for the test of a rolling upgrade
	@timeout 7200 scripts/released

deno := timeout 300 env -C gateway/web DENO_NO_UPDATE_CHECK=1 ../../.venv/bin/deno

# The checks that compile nothing.
check-sources: setup-tests
	timeout 300 scripts/check-python
	$(deno) fmt --quiet --check && $(deno) lint --quiet && $(deno) check --quiet .
	timeout 120 cargo fmt --all --check

check: check-sources ## check formatting, clippy, ruff, mypy, the browser code, and the rules of architecture and style
	timeout $(BUILD_TIMEOUT) cargo clippy --locked --workspace --all-targets -- -D warnings
	timeout $(BUILD_TIMEOUT) cargo test --locked --quiet --workspace --test tidy -- --nocapture

quick: setup ## check formatting and architecture, and run the unit tests whose code has changed; needs no root
	timeout 120 cargo fmt --all --check
	@timeout $(TEST_TIMEOUT) cargo test --locked --quiet --workspace --lib --bins --test tidy --test protocol \
	  --config 'target."cfg(unix)".runner="$(CURDIR)/scripts/run-if-changed"'

demo: ## run a job on a temporary cluster, kill a process of each tier, and compare the result with a plain script
	@timeout --foreground 3600 scripts/demo

# Downloads and checks go on during the build. That runs clippy through scripts/rustc, and a second
# build repeats its warnings.
test: ## run setup, all checks and the tests; list the slowest, the skipped ones, and the time of each phase
	@mkdir -p target && rm -f $(SKIPPED) target/phases
	@scripts/phase setup $(MAKE) --no-print-directory setup
	@scripts/phase 'checks of the sources, beside the build' $(MAKE) --no-print-directory check-sources & status=0; \
	scripts/phase build timeout $(BUILD_TIMEOUT) $(build_tests) || status=$$?; wait $$!; exit $$status
	@timeout $(BUILD_TIMEOUT) $(build_tests) --quiet --message-format=json | \
	  awk '/"reason":"compiler-message"/ { found = 1 } END { if (found) print "error: the build has warnings"; exit found }'
	@status=0; scripts/test $(TEST_TIMEOUT) $(SKIPPED) || status=$$?; \
	scripts/skipped $(SKIPPED); echo phases:; cat target/phases; exit $$status

test-long: setup-tests ## run the long searches: all seeds of the simulator, its planted bugs, chaos, life, random scripts and loads; needs root
	@timeout $(BUILD_TIMEOUT) $(build_tests)
	@REMUDA_LONG=1 timeout $(TEST_TIMEOUT) cargo test --locked --workspace --test simulation -- --include-ignored
	@REMUDA_LONG=1 timeout $(TEST_TIMEOUT) cargo test --locked --workspace --test processes -- chaos:: life:: many_jobs_finish plain_and_erofs
	@REMUDA_LONG=1 timeout $(TEST_TIMEOUT) cargo test --locked --workspace --test processes -- --ignored --skip phases::
	@REMUDA_LONG=1 timeout $(TEST_TIMEOUT) scripts/test-python tests/test_{composed,flows,observed}.py

test-all: ## run `make test` and the further checks, which takes hours; goes on after a failure, and lists the results
	@scripts/test-all

test-workflows: ## check the workflows for GitHub; needs actionlint
	timeout 120 actionlint

test-rust: setup-tests ## build everything and run the Rust tests whose names contain TESTS, such as TESTS=jobs::
	@timeout $(BUILD_TIMEOUT) $(build_tests)
	@timeout $(TEST_TIMEOUT) cargo test --locked --workspace --lib --bins --tests -- $(TESTS)

test-processes: setup-tests ## build and run only the tests of real processes; TESTS=jobs:: selects some
	@timeout $(BUILD_TIMEOUT) $(call build_with_test,processes) --examples
	@timeout $(TEST_TIMEOUT) cargo test --locked --workspace --test processes -- $(TESTS)

test-closed: setup-tests ## run the tests of real processes with keys in every local cluster; TESTS=jobs:: selects some
	@timeout $(BUILD_TIMEOUT) $(call build_with_test,processes) --examples
	@timeout $(TEST_TIMEOUT) scripts/test-closed $(TESTS)

test-python: setup-tests ## run only the tests of the Python package; TESTS="-k resume" selects some
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout $(TEST_TIMEOUT) scripts/test-python $(TESTS)

test-pythons: setup-tests ## run the Python tests and 400 composed scripts with each of PYTHONS="python3.9 python3.14"
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 7200 scripts/test-pythons $(or $(PYTHONS),python3)

test-web: setup-tests ## check the dashboard and the metrics with schemathesis, axe, nginx and Prometheus; needs nginx and prometheus
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 600 .venv/bin/pip install --quiet --disable-pip-version-check 'schemathesis>=4,<5' axe-playwright-python
	@timeout $(TEST_TIMEOUT) scripts/test-python --timeout 1200 tests/web_checks.py $(TESTS)

test-libraries: setup-tests ## run the tests of joblib, fsspec and CPython, and real uses of Dask, PyTorch and others; needs root
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@[ -d target/libraries ] || .venv/bin/python -m venv target/libraries
	@timeout 3600 target/libraries/bin/pip install --quiet --disable-pip-version-check -r python/requirements-libraries.txt
	@VENV=$(CURDIR)/target/libraries timeout $(TEST_TIMEOUT) scripts/test-python --slow --timeout 600 -rsf \
	  tests/{library,joblib,embedding}_checks.py tests/test_{executor,fsspec}.py $(TESTS)

test-remote: setup-tests ## check S3, images and conda; needs root, minio, weed, a newer rclone than Debian 12's, docker-registry, skopeo, umoci, apptainer, unsquashfs and micromamba
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout $(TEST_TIMEOUT) scripts/test-python --timeout 600 tests/remote_checks.py $(TESTS)

# Where the site finds the files of the repository that are not pages of the manual. Without it, the
# site gives their paths in place of links.
FILES_URL :=

docs: ## build the manual as a site into target/site; a broken link is an error
	@[ -x target/zensical/bin/pip ] || python3 -m venv target/zensical
	@timeout 600 target/zensical/bin/pip install --quiet --disable-pip-version-check 'zensical>=0.1.6,<0.2'
	@timeout 60 python3 scripts/manual/copy_manual.py "$(FILES_URL)"
	timeout 300 target/zensical/bin/zensical build --clean --strict --config-file mkdocs.yml

pictures: setup-tests ## photograph each page of the dashboard into target/pictures, and renew the README's picture
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@scripts/develop target/debug
	@timeout 900 .venv/bin/python scripts/manual/pictures.py target/pictures docs/job-page.png

test-install: setup-tests wheel ## install the wheel with pip, and run the slow Python tests
	@timeout 5400 scripts/systems/test-install

test-source: ## install the git repository with cargo and with pip, and run each on a closed cluster
	@timeout 5400 scripts/systems/test-source

test-snakemake: setup-tests ## run a workflow through the Snakemake plugin; needs root
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 1800 scripts/systems/test-snakemake

test-gromacs: setup-tests ## run GROMACS through killed workers and a preemption; needs gromacs
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 1800 scripts/systems/test-gromacs target/debug/remuda

test-work: setup-tests ## compare twelve pieces of real work on a cluster with a shell's loop; needs what scripts/systems/test-work lists
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 1800 scripts/systems/test-work target/debug/remuda

test-ssh: setup-tests ## make, repair, upgrade and purge a cluster with `remuda up`; needs root and openssh-server
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@scripts/systems/test-ssh target/debug/remuda

test-kubernetes: setup-tests ## run the Helm chart in real pods; needs a Docker engine, and what scripts/systems/in-kubernetes lists
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 1800 deploy/images/build target/debug/remuda test
	@timeout 300 docker save --output target/kubernetes.tar remuda-kubernetes:test
	@scripts/systems/in-kubernetes scripts/systems/test-kubernetes target/debug/remuda target/kubernetes.tar

test-slurm: setup-tests ## start workers with sbatch, a pool and SlurmCluster; needs root, slurmctld, slurmd, slurm-client and munge
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@scripts/systems/test-slurm target/debug

test-systemd: setup-tests ## run the units in a virtual Debian, with a reboot; needs root, mmdebstrap and qemu-system-x86
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 2400 scripts/systems/test-systemd target/debug/remuda

test-arm64: setup-tests ## cross-build for ARM64, and run an emulated worker; needs what scripts/systems/test-arm64 lists
	@timeout $(BUILD_TIMEOUT) $(build_program)
	@timeout 3600 scripts/systems/test-arm64 target/debug/remuda

# The simulator runs one seed in full (SEED), fresh seeds for some time (MINUTES), or SEEDS seeds.
SEEDS := 400
simulator := --locked --profile sim --package cluster-tests --bin simulate
ifdef PLANTED
world := --planted $(PLANTED)
else ifdef WORLD
world := --$(WORLD)
endif
ifdef SEED
simulate := timeout 3600 cargo run --quiet $(simulator) -- $(world) --seed $(SEED)
else ifdef MINUTES
simulate := timeout $$(( $(MINUTES) * 60 + 600 )) cargo run --quiet $(simulator) -- $(world) --minutes $(MINUTES)
else
simulate := timeout 3600 cargo run --quiet $(simulator) -- $(world) --seeds $(SEEDS)
endif

sim: setup ## simulate clusters under faults: SEED=n, MINUTES=n, or a short run; WORLD=bank, pipeline or folders, or PLANTED=mistake
	timeout $(BUILD_TIMEOUT) cargo build $(simulator)
	$(simulate)

years: setup ## simulate three years of a master with a million jobs, and check that it does not grow
	timeout 3600 cargo run --locked --profile sim --package cluster-tests --bin years

fuzz: setup-tests ## fuzz each decoder for MINUTES=10 and update the corpus; TARGETS="log volume" selects some
	@timeout $$(( $(or $(MINUTES),10) * 400 + $(BUILD_TIMEOUT) )) scripts/fuzz $(or $(MINUTES),10) $(TARGETS)
	@timeout $(BUILD_TIMEOUT) cargo test --locked --workspace --test corpus -- --nocapture

chaos: setup-tests ## disturb a closed cluster of real processes for MINUTES=10, with SEED=1; needs root
	@timeout $(BUILD_TIMEOUT) $(call build_with_test,processes)
	@REMUDA_REQUIRE=root,netns,nft,faketime CHAOS_MINUTES=$(or $(MINUTES),10) CHAOS_SEED=$(or $(SEED),1) \
	  timeout $$(( $(or $(MINUTES),10) * 90 + 600 )) cargo test --locked --workspace --test processes -- --nocapture chaos::

life: setup-tests ## live with a cluster for MINUTES=10, with SEED=1, and compare it with a model; needs root
	@timeout $(BUILD_TIMEOUT) $(call build_with_test,processes)
	@REMUDA_REQUIRE=root,faketime LIFE_MINUTES=$(or $(MINUTES),10) LIFE_SEED=$(or $(SEED),1) \
	  timeout $$(( $(or $(MINUTES),10) * 60 + 600 )) cargo test --locked --workspace --test processes -- --nocapture life::

# The benchmarks that `make bench` runs in turn. BENCH="noop" selects one.
BENCH := pipeline noop spawn latency submit speedup files registers idle recover scale

bench: build ## run the benchmarks on temporary clusters; BENCH="noop latency" selects some
	@for figure in $(BENCH); do timeout 900 target/release/remuda bench $$figure; done

compare: $(if $(WHEEL),,wheel) ## compare with a process pool, Ray, Dask, Snakemake, joblib, GNU parallel and HyperQueue; WHEEL=FILE measures that wheel
	@timeout 7200 scripts/peers/compare $(or $(WHEEL),target/dist/remuda-*.whl) $(CASES)

figures: setup ## measure the figures of the README and the manual, and write them there; needs root, FUSE, parallel, time, zstd and an idle hour
	@rm -rf target/figures
	@timeout $(BUILD_TIMEOUT) pip wheel --quiet --disable-pip-version-check --no-deps --wheel-dir target/figures ./python
	@timeout 7200 scripts/peers/compare target/figures/remuda-*.whl figures

compare-run: build ## compare `remuda run` with xargs and GNU parallel; needs parallel and time; CASES="start files pipe"
	@timeout 7200 python3 scripts/peers/compare_run.py target/release/remuda $(CASES)

# The tag of the container images.
TAG := latest

images: build ## build a container image for each tier from `make build`: TAG=latest (needs a Docker engine)
	@timeout 1800 deploy/images/build target/release/remuda $(TAG)

test-containers: setup-tests ## build the images, and kill one container of each tier of phase 4 while a job runs
	@if docker info >/dev/null 2>&1; then \
	  timeout $(BUILD_TIMEOUT) $(call build_with_test,processes) && \
	  timeout 1800 deploy/images/build target/debug/remuda test && \
	  timeout $(TEST_TIMEOUT) cargo test --locked --workspace --test processes -- --ignored --exact \
	    deployment::phases::phase_4_survives_one_container_of_each_tier; \
	else echo "skipped: there is no Docker engine"; fi
