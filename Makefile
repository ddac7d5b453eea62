# `make run` starts a demo cluster, `make test` runs the tests, `make help` lists all targets.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
# `make -j build install` must not install before it has built. Cargo uses all processors anyway.
.NOTPARALLEL:

ROOT := $(patsubst %/,%,$(dir $(abspath $(lastword $(MAKEFILE_LIST)))))
# All checkouts and CI share one target folder, because the dependencies take long to compile.
DEFAULT_TARGET_DIR := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/picodata/target
CARGO_TARGET_DIR ?= $(DEFAULT_TARGET_DIR)
export CARGO_TARGET_DIR
# luarocks passes a compiler on the command line; each different value would rebuild the C code of dependencies.
unexport CC CFLAGS LIBFLAG
MAKEOVERRIDES :=
RELEASE := $(CARGO_TARGET_DIR)/release
BUILD := $(ROOT)/build
QUICK := $(BUILD)/quick
OLD_BUILDS := $(HOME)/.cache/picodata
VENV := $(BUILD)/venv
PYTHON := $(VENV)/bin/python

# build/ has the last optimized module, which tests and tools load. This folder keeps the last fully optimized one.
FULL := $(BUILD)/full
# `full` for packages and benchmarks, and else `incremental`. The demo keeps the kind that is in build/.
FULL_GOALS := build dist dist-check install% bench tpch \
	$(shell cmp -s $(BUILD)/picodata/core.so $(FULL)/picodata/core.so && echo run)
OPTIMIZATION ?= $(if $(filter $(FULL_GOALS),$(MAKECMDGOALS)),full,incremental)
INCREMENTAL := --config $(ROOT)/.ci/incremental.toml
ifeq ($(OPTIMIZATION),full)
CARGO := $(ROOT)/.ci/cargo
MODULE := $(FULL)
else ifeq ($(OPTIMIZATION),incremental)
CARGO := $(ROOT)/.ci/cargo $(INCREMENTAL)
MODULE := $(BUILD)
else
$(error OPTIMIZATION must be full or incremental)
endif
# Clippy has a target folder of its own, so that it does not wait for a build.
CLIPPY := $(ROOT)/.ci/cargo clippy $(INCREMENTAL) --target-dir $(CARGO_TARGET_DIR)/check --release --workspace --all-targets
# Links the tests with the optimized libraries of the module, but does not optimize the unit tests themselves.
CARGO_TEST := UNOPTIMIZED_TESTS=1 RUSTC_WRAPPER=$(ROOT)/test/rustc $(CARGO) test --release

# Number of cluster tests that run in parallel. They wait much of the time, so three keep two processors busy.
TEST_JOBS ?= 3
# Extra arguments for pytest, such as TEST='-k restart' or TEST='-m sql'.
TEST ?=
# The seed of the random inputs of `make test`. It is fixed, so that a commit passes or fails by its own changes.
TEST_SEED ?= 1

PREFIX ?= /usr/local
BINDIR ?= $(PREFIX)/bin
LUADIR ?= $(PREFIX)/share/lua/5.1
LIBDIR ?= $(PREFIX)/lib/lua/5.1
MANDIR ?= $(PREFIX)/share/man/man1
UNITDIR ?= $(PREFIX)/lib/systemd/system
DATADIR ?= $(PREFIX)/share
BASHDIR ?= $(DATADIR)/bash-completion/completions
ZSHDIR ?= $(DATADIR)/zsh/site-functions
FISHDIR ?= $(DATADIR)/fish/vendor_completions.d
# The user that the systemd unit runs as.
SERVICE_USER ?= tarantool
FILL_IN = sed 's|@BINDIR@|$(BINDIR)|; s|@SERVICE_USER@|$(SERVICE_USER)|g'
INSTALL_TEXT := install -D -m 644 /dev/stdin
DIST := $(BUILD)/dist
# Tarantool loads a separate copy of the trampoline library for each of these packages.
PACKAGES := crud peer role schedule task

export LUA_PATH := $(ROOT)/lua/?.lua;;
# The optimized build takes precedence over the quick one.
export LUA_CPATH := $(BUILD)/?.so;$(QUICK)/?.so;;

.PHONY: help deps deps-python deps-tests build incremental quick build-tests first-build previous-build install install-module install-strip uninstall env run stop test test-all test-unit test-cluster sim differential \
	random-crud conformance recordings functions lint check verify fix bench tpch chaos chaos-tpcc ledger fuzz fuzz-decoders isolation-specs regression-files clean

help: ## list the targets
	@sed -n 's/^\([a-z-]*\):.*## \(.*\)/  make \1\t\2/p' $(ROOT)/Makefile | expand -t 22

deps: ## install the Debian packages that the build lacks (as root)
	@$(ROOT)/.ci/deps $(VENV)

deps-python: ## also create the Python environment of the demo and the tests
	@$(ROOT)/.ci/deps $(VENV) python

deps-tests: ## also install the test dependencies, such as PostgreSQL and luarocks
	@$(ROOT)/.ci/deps $(VENV) tests

# $(call place,LIBRARY,PATH) puts a library that cargo has built where Tarantool looks for it.
place = mkdir -p $(dir $(2)) && { cmp -s $(1) $(2) || ln -f $(1) $(2) 2>/dev/null || install -m 755 $(1) $(2); }

# $(call compile,PROFILE) builds the module, and nothing else, with a profile of Cargo.toml.
compile = $(CARGO) build --locked --profile $(1) --package picodata --package picodata-trampolines

# $(call place_module,PROFILE,FOLDER) places all libraries of the module.
define place_module
@$(call place,$(CARGO_TARGET_DIR)/$(1)/libpicodata_core.so,$(2)/picodata/core.so)
@$(foreach library,picodata $(PACKAGES:%=picodata/%), \
	$(call place,$(CARGO_TARGET_DIR)/$(1)/libpicodata_trampolines.so,$(2)/$(library).so);)
endef

build: deps ## build the fully optimized module into build/
	@test -e $(BUILD)/picodata/core.so || echo "Building the optimized module. The first build takes" \
		"up to an hour on two cores."
	$(call compile,release)
	$(call place_module,release,$(BUILD))
ifeq ($(OPTIMIZATION),full)
	$(call place_module,release,$(FULL))
endif

incremental: build ## build the module into build/ as the tests do: less optimized, and quick to build after an edit

quick: deps ## build the module with little optimization into build/quick, for trying and developing
	@test -e $(QUICK)/picodata/core.so || echo "Building the module with little optimization. The first build takes" \
		"15 minutes or more on two cores."
	$(call compile,quick)
	$(call place_module,quick,$(QUICK))

# All packages are selected, so that their dependencies get the same features as in the other builds.
build-tests: build ## build the module, and the libraries and programs that only the tests use
	$(CARGO) build --release --workspace --lib --example bind --example plan
	@$(foreach example,bind plan,$(call place,$(RELEASE)/examples/$(example),$(BUILD)/$(example));)
	@$(call place,$(RELEASE)/libchecksum.so,$(BUILD)/checksum.so)
	@$(call place,$(RELEASE)/libpicodata_floor.so,$(BUILD)/floor/picodata/core.so)
	@$(call place,$(RELEASE)/libpicodata_trampolines.so,$(BUILD)/floor/picodata/peer.so)

first-build: $(OLD_BUILDS)/f16df73/build/picodata/core.so ## build the first release, for the upgrade tests

previous-build: $(OLD_BUILDS)/2e1d1d42/build/picodata/core.so ## build the previous release, for the upgrade tests

# A release is built once and kept outside the checkout, so that a fresh clone finds it.
$(OLD_BUILDS)/%/build/picodata/core.so: OLD = $(OLD_BUILDS)/$*
$(OLD_BUILDS)/%/build/picodata/core.so:
	@git -C $(ROOT) cat-file -e $* || { echo "This clone lacks commit $*: run git fetch --unshallow."; exit 1; }
	rm -rf $(OLD)
	mkdir -p $(OLD)/target/release && cd $(ROOT) && git archive $* | tar x -C $(OLD)
	@# Use the current profile, so that the old build reuses the dependencies whose versions have not changed.
	sed -i '/^\[profile.release\]/,/^\[profile.dev/{/^\[profile.dev/!d}' $(OLD)/Cargo.toml
	sed -n '/^\[profile.release\]/,/^\[profile.quick/{/^\[profile.quick/!p}' $(ROOT)/Cargo.toml >> $(OLD)/Cargo.toml
	cp -a $(RELEASE)/build $(OLD)/target/release/ || true
	CARGO_TARGET_DIR=$(OLD)/target $(MAKE) -C $(OLD) build
	rm -r $(OLD)/target

# `make dist` packages what this target installs.
install: install-module ## install the output of `make build` under PREFIX (/usr/local)
	$(FILL_IN) $(ROOT)/share/picodata@.service | $(INSTALL_TEXT) "$(DESTDIR)$(UNITDIR)/picodata@.service"
	$(FILL_IN) $(ROOT)/share/logrotate.conf | $(INSTALL_TEXT) "$(DESTDIR)$(DATADIR)/picodata/logrotate.conf"
	install -D -m 644 $(ROOT)/share/instance.yaml "$(DESTDIR)$(DATADIR)/picodata/instance.yaml"
	$(ROOT)/lua/bin/picodata --help | sed 's,\\,\\\\,g; s,-,\\-,g' \
		| sed -e '/@COMMANDS@/{r /dev/stdin' -e 'd}' $(ROOT)/share/picodata.1 | $(INSTALL_TEXT) "$(DESTDIR)$(MANDIR)/picodata.1"
	$(ROOT)/lua/bin/picodata completion bash | $(INSTALL_TEXT) "$(DESTDIR)$(BASHDIR)/picodata"
	$(ROOT)/lua/bin/picodata completion zsh | $(INSTALL_TEXT) "$(DESTDIR)$(ZSHDIR)/_picodata"
	$(ROOT)/lua/bin/picodata completion fish | $(INSTALL_TEXT) "$(DESTDIR)$(FISHDIR)/picodata.fish"

install-strip: install ## install without symbols: a fifth smaller, but backtraces lack function names
	strip -s "$(DESTDIR)$(LIBDIR)/picodata.so" "$(DESTDIR)$(LIBDIR)"/picodata/*.so

uninstall: ## remove the files that `make install` installed
	rm -f "$(DESTDIR)$(BINDIR)/picodata" "$(DESTDIR)$(LIBDIR)/picodata.so" "$(DESTDIR)$(MANDIR)/picodata.1" \
		"$(DESTDIR)$(UNITDIR)/picodata@.service" "$(DESTDIR)$(DATADIR)"/picodata/{instance.yaml,logrotate.conf}
	rm -f "$(DESTDIR)$(BASHDIR)/picodata" "$(DESTDIR)$(ZSHDIR)/_picodata" "$(DESTDIR)$(FISHDIR)/picodata.fish"
	rm -rf "$(DESTDIR)$(LUADIR)/picodata" "$(DESTDIR)$(LIBDIR)/picodata"
	test ! -d "$(DESTDIR)$(DATADIR)/picodata" || rmdir --ignore-fail-on-non-empty "$(DESTDIR)$(DATADIR)/picodata"

# Installs only the module and the command; luarocks uses this target.
install-module:
	@test -e $(MODULE)/picodata/core.so || { echo "There is no fully optimized module to install:" \
		"run 'make build' first." >&2; exit 1; }
	install -D -m 755 -t "$(DESTDIR)$(BINDIR)" $(ROOT)/lua/bin/picodata
	@for file in $$(cd $(ROOT)/lua && find picodata -name '*.lua'); do \
		install -D -m 644 $(ROOT)/lua/$$file "$(DESTDIR)$(LUADIR)/$$file"; done
	install -D -m 755 -t "$(DESTDIR)$(LIBDIR)" $(MODULE)/picodata.so
	install -D -m 755 -t "$(DESTDIR)$(LIBDIR)/picodata" $(MODULE)/picodata/core.so $(PACKAGES:%=$(MODULE)/picodata/%.so)

.PHONY: deps-dist dist dist-check rockspec
deps-dist:
	@$(ROOT)/.ci/deps $(VENV) dist

dist: deps-dist build ## write a relocatable archive and a Debian package to build/dist
	$(ROOT)/packaging/dist $(DIST)

dist-check: dist ## as root, try both packages in a clean Debian 12 root; MIRROR=... overrides apt's mirror
	$(ROOT)/packaging/check $(DIST)

rockspec: ## write a rockspec that installs from a git URL to build/dist; URL=... REF=...
	@$(ROOT)/packaging/rockspec $(DIST) "$(URL)" "$(REF)"

env: ## print the paths that let tarantool find the build; use as eval "$(make -s env)"
	@echo "export LUA_PATH='$(LUA_PATH)'"
	@echo "export LUA_CPATH='$(LUA_CPATH)'"
	@echo "export PATH='$(ROOT)/lua/bin':\"\$$PATH\""

# make evaluates this before it runs any target, so the goals that will build the optimized module count too.
IS_OPTIMIZED := $(wildcard $(BUILD)/picodata/core.so)$(filter build incremental build-tests dist test,$(MAKECMDGOALS))
run: deps-python $(if $(IS_OPTIMIZED),build,quick) ## start four instances, load the demo data, run queries, open an SQL prompt
	@test -n "$(IS_OPTIMIZED)" || echo "This is the quick build: queries are several times slower." \
		"For the optimized one, run: make stop build run"
	@cd $(ROOT) && PYTHON=$(PYTHON) lua/bin/picodata demo start

stop: ## stop the instances that `make run` started
	@cd $(ROOT) && lua/bin/picodata demo stop

# $(call run_tests,MARKERS) runs the Rust tests, and then the cluster tests that a `-m` expression of pytest selects.
run_tests = status=0; $(MAKE) -s test-unit || status=1; $(MAKE) -s test-cluster MARKERS='$(1)' || status=1; exit $$status

test: deps-tests build-tests ## run the tests that CI runs: all except the slow ones and the long ones of `make soak`
	@$(call run_tests,not slow)

test-all: deps-tests build-tests ## run the slow tests too
	@$(call run_tests,)

test-unit: ## run the Rust tests
	PROPTEST_RNG_SEED=$(TEST_SEED) $(CARGO_TEST) --workspace --no-fail-fast

test-cluster: ## run the tests on real processes; needs `make deps-tests build-tests`
	@test -x $(PYTHON) -a -e $(BUILD)/checksum.so || \
		{ echo "The cluster tests are not built: run 'make deps-tests build-tests' first." >&2; exit 1; }
	cd $(ROOT)/test/cluster && PICODATA_TEST_SEED=$(TEST_SEED) PYTHONHASHSEED=$(TEST_SEED) \
		$(PYTHON) -m gate -n $(TEST_JOBS) -m '$(MARKERS)' $(TEST)

.PHONY: stress
# The commit that `make stress` compares the working tree with, and its number of runs.
SINCE ?= main
RUNS ?= 5
stress: deps-tests build-tests ## run the cluster tests changed SINCE=main, RUNS=5 times beside two busy loops
	cd $(ROOT)/test/cluster && $(PYTHON) -m gate.stress --since '$(SINCE)' --runs $(RUNS) --jobs $(TEST_JOBS) -- $(TEST)

.PHONY: soak soak-unit soak-cluster soak-previous soak-balance
# The simulator's seeds in `make soak`, and its parts. Each part runs even if an earlier one has failed.
SOAK_SEEDS ?= 2000
SOAK ?= test-all soak-unit soak-cluster soak-previous soak-balance sim differential random-crud chaos chaos-tpcc ledger fuzz
soak: deps-tests build-tests ## run the long tests, for an hour or more; SOAK='sim chaos' selects parts
	@failed=; for part in $(SOAK); do $(MAKE) -s $$part SEEDS=$(SOAK_SEEDS) || failed+=" $$part"; done; \
	test -z "$$failed" || { echo "failed:$$failed"; exit 1; }

soak-unit: ## run the Rust tests with a new seed
	seed=$$RANDOM && echo "seed $$seed" && $(MAKE) -s test-unit TEST_SEED=$$seed

soak-cluster: previous-build ## run the long forms of the cluster tests, and upgrade from the previous release
	seed=$$RANDOM && echo "seed $$seed" && cd $(ROOT)/test/cluster && \
		PICODATA_TEST_SEED=$$seed PYTHONHASHSEED=$$seed $(PYTHON) -m pytest -n $(TEST_JOBS) -m soak $(TEST)

soak-previous: deps-tests build-tests ## run the previous release's own SQL files and cluster tests against this build
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.previous_release -n $(TEST_JOBS) $(TEST)

soak-balance: ## balance 10,000 random clusters
	BALANCE_CASES=10000 $(CARGO) test --release --package picodata-governor --test scale

# Number of seeds for `make sim`.
SEEDS ?= 10000
sim: ## simulate clusters with SEEDS=10000 seeds; SIM_SEED=4711 SEEDS=1 repeats one run
	SIM_SEEDS=$(SEEDS) $(CARGO) test --release --package picodata-sim --test seeds --test cluster -- --nocapture

# Number of statements for `make differential`, a seed to repeat a run, and extra arguments, such as
# DIFFERENTIAL='--generator short'.
QUERIES ?= 200000
SEED ?=
DIFFERENTIAL ?=
differential: deps-tests ## compare both executors and PostgreSQL on random statements; QUERIES=200000 SEED=...
	$(CARGO) build --release --workspace --lib --example memory_cluster
	cd $(ROOT)/test/differential && $(PYTHON) run.py --memory $(RELEASE)/examples/memory_cluster \
		--queries $(QUERIES) $(if $(SEED),--seed $(SEED)) $(DIFFERENTIAL)

# Number of requests for `make random-crud`.
REQUESTS ?= 100000
random-crud: deps-python build ## compare random picodata.crud requests with equivalent SQL; REQUESTS=100000 SEED=...
	cd $(ROOT)/test/differential && $(PYTHON) crud.py --requests $(REQUESTS) $(if $(SEED),--seed $(SEED))

conformance: deps-python ## write docs/conformance.md from the SQL tests
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.conformance

recordings: deps-tests ## record again what PostgreSQL clients send, in test/cluster/pg/recordings
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.recordings

functions: ## write docs/functions.md from the code
	WRITE_FUNCTIONS=1 $(CARGO_TEST) --package picodata-sql --package picodata-sql-syntax --lib -- function_reference_page

lint: deps-tests ## run the checks of `make verify` that need no build: rustfmt, ruff and luacheck
	cd $(ROOT) && cargo fmt --all --check
	cd $(ROOT)/test && $(VENV)/bin/ruff format --check . && $(VENV)/bin/ruff check .
	cd $(ROOT) && luacheck --quiet lua lua/bin/picodata src test

check: deps ## check the types and lints of the Rust code, without building it
	$(CLIPPY) -- -D warnings

verify: lint check build-tests ## check formatting, lints, style and symbols without changing files
	$(CARGO_TEST) --package picodata-tidy
	cd $(ROOT)/test/cluster && $(PYTHON) -m pytest instance/test_module_loads.py sql/test_conformance.py

fix: ## format the code and apply automatic lint fixes
	$(CLIPPY) --fix --allow-dirty --allow-staged
	cd $(ROOT) && cargo fmt --all
	cd $(ROOT)/test && $(VENV)/bin/ruff check --fix . && $(VENV)/bin/ruff format .

bench: deps-python build-tests ## run the benchmarks and write build/bench.md
	$(CARGO) build --release --workspace --bins
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.operations --out $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.short | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.orm | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.planning | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.shuffles | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.transactions | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.routing | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.tls | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.tasks | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.moves | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.backup | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.imports | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.pg | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.schema_changes | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.growth | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.metrics | tee -a $(BUILD)/bench.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.response_times | tee -a $(BUILD)/bench.md
ifdef JOIN_ORDER_BENCHMARK
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.join_order | tee -a $(BUILD)/bench.md
endif

# The scale factor of `make tpch`: 1 is six million line items.
SF ?= 1
tpch: build deps-tests ## compare TPC-H times with PostgreSQL and DuckDB at scale SF=1, and write build/tpch.md
	cd $(ROOT)/test/cluster && $(PYTHON) -m bench.tpch --scale $(SF) --out $(BUILD)/tpch.md

# Duration of `make chaos` and `make fuzz`, and of `make fuzz-decoders` for each decoder.
MINUTES ?= 10
# Extra arguments for `make chaos` and `make fuzz`, such as CHAOS='--seed 4711'.
CHAOS ?=
FUZZ ?=

chaos: deps-python build ## inject faults under load for MINUTES and check the results; then time the recovery of writes
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.chaos --minutes $(MINUTES) $(CHAOS)
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.recovery

chaos-tpcc: deps-python build ## run TPC-C and writers of constraints under faults for MINUTES, and check snapshots
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.tpcc_chaos --minutes $(MINUTES) $(CHAOS)

ledger: deps-python build ## run 100,000 tasks under faults and count the effects of each
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.ledger

fuzz: deps-python build ## run mutated SQL statements for MINUTES
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.fuzz --minutes $(MINUTES) $(FUZZ)

# The folder of PostgreSQL 15's sources, such as `apt-get source postgresql-15` unpacks.
POSTGRES_SOURCES ?= $(error set POSTGRES_SOURCES to the folder of PostgreSQL's sources)
isolation-specs: deps-python build ## compare with PostgreSQL on its isolation specs; POSTGRES_SOURCES=folder
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.isolation_specs $(abspath $(POSTGRES_SOURCES))/src/test/isolation/specs

regression-files: deps-python build ## the same on its regression files; POSTGRES_SOURCES=folder
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.regression_files $(abspath $(POSTGRES_SOURCES))/src/test/regress/sql
	cd $(ROOT)/test/cluster && $(PYTHON) -m tools.unadapted_files $(abspath $(POSTGRES_SOURCES))/src/test/regress

# Decoders to fuzz (all by default), such as DECODERS='frames texts'.
DECODERS ?=
fuzz-decoders: build ## fuzz each decoder with malformed input for MINUTES; DECODERS='frames ...'
	@$(ROOT)/.ci/deps $(VENV) fuzz
	RUSTC_WORKSPACE_WRAPPER=$(ROOT)/test/fuzz/rustc \
		$(CARGO) build --release --package picodata-fuzz --features libfuzzer --examples
	$(PYTHON) $(ROOT)/test/fuzz/run.py --programs $(RELEASE)/examples --out $(BUILD)/fuzz --minutes $(MINUTES) $(DECODERS)

# The demo is stopped first, because `make stop` finds its instances by the files in .run.
clean: ## stop the demo, and remove its data and build/, but not cargo's target folder
	@test ! -d $(ROOT)/.run || { cd $(ROOT) && lua/bin/picodata demo stop >/dev/null; }
	rm -rf $(BUILD) $(ROOT)/.run
