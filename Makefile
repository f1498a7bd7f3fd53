# All commands for developers and CI. `make run` and `make test` need only python3.11+, make and git.
PYTHON ?= $(shell for p in python3.13 python3.12 python3.11 python3 /usr/bin/python3; do \
	$$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo $$p && break; done)
VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.runs
STAMP := $(VENV)/.installed
# The interpreters for `make test-pythons`, beside that of .venv.
PYTHONS ?= python3.11 python3.12 python3.13 python3.14
PYTEST_ARGS ?=
INPUT ?=
SEEDS ?= 100
FROM ?= 0
NODES ?= 3
SECONDS ?= 30
ONCE ?=
MINUTES ?=
SEED ?=
ON ?=
KILLS ?=
PEERS ?= etcd,nats
REPEATS ?=
GIB ?=
PUBLISH ?=
BASE ?=
ROUNDS ?= 9
# Tests start thousands of processes; without bytecode files each takes twice as long to start.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help setup run clean release coverage check docs format lint types imports generate generated
.PHONY: test test-integration test-all test-pythons test-plain test-hosts test-kubernetes test-languages test-kafka-suites
.PHONY: operate chaos sick-nodes simulate fuzz mutants promises model workers bench soak compare

help:
	@echo 'make run [INPUT=file] [ONCE=1]   start three nodes, and test them with real input'
	@echo 'make test [PYTEST_ARGS=...]      run the quick tier: five minutes at most'
	@echo 'make test-integration            run the rest of CI: clusters, containers, browser, pages, releases'
	@echo 'make test-all                    run both tiers, with all slow tests'
	@echo 'make test-pythons [PYTHONS=python3.13] [QUICK=1]   run the unit tests under the other Pythons'
	@echo 'make test-plain                  run the portable tests without the features of Linux'
	@echo 'make operate                     break a cluster until each alert has fired and cleared; takes minutes'
	@echo 'make test-hosts                  run the how-to for three hosts in containers with systemd: minutes'
	@echo 'make test-kubernetes             run the how-to for Kubernetes on a real one: minutes; needs root'
	@echo 'make chaos [MINUTES=2] [SEED=K] [ON=compose|processes] [KILLS=N]   inject faults under load, and check'
	@echo 'make sick-nodes [ONLY=fault-role,...] [SEED=N]   check that no sick node stalls or misleads a client'
	@echo 'make check                       check format, lint, types, imports, generated code and pages'
	@echo 'make generate                    update all generated code, manifests and tables'
	@echo 'make docs                        build the pages of docs/ in docs/_build/html'
	@echo 'make simulate SEEDS=N [FROM=K] [NODES=3|5] [SECONDS=30] [TRACE=seed] [MIX=name]'
	@echo '                                 inject random faults on a simulated clock, network and disk'
	@echo 'make bench [ONLY=case,...] [PEERS=etcd,nats] [REPEATS=5] [GIB=0.5] [PUBLISH=1]   measure speed, and compare with peers'
	@echo 'make soak [MINUTES=60]           load a cluster for a long time, and see what grows'
	@echo 'make compare BASE=COMMIT [ROUNDS=9] [ONLY=case,...]   compare the speed of this checkout with that of another commit'
	@echo 'make fuzz [SECONDS=60] [SEED=N]   feed malformed bytes to every decoder'
	@echo 'make mutants [ONLY=name,...] [BY=tests|runs] [MINUTES=N]   plant bugs; the tests must find each'
	@echo 'make promises [SECONDS=60] [SEED=N] [ONLY=test]   check the guarantees with random calls and faults'
	@echo 'make model [RUNS=2000] [SEED=N]   check retention, compaction, redaction, keys and backups against a model'
	@echo 'make workers [PROGRAMS=2000] [FROM=0]   run generated worker programs; none may lose, repeat or stall'
	@echo 'make test-languages              run the example clients in Go, Rust and Node, and grpcurl'
	@echo 'make test-kafka-suites           run the integration tests of kafka-python, and sarama and Quix Streams'
	@echo 'make release [BASE=image]        build sdist, wheel, image, SBOM and checksums in dist/; publishes nothing'
	@echo 'make format | lint | types | imports | generated | coverage | clean'

setup: $(STAMP)

# The environment for running, without the packages for developers. `make setup` includes it.
$(READY): pyproject.toml
	@test -n "$(PYTHON)" || { echo 'python 3.11 or newer is needed: install it, or set PYTHON=' >&2; exit 1; }
	@if [ $(STAMP) -nt pyproject.toml ]; then touch -r $(STAMP) $@; else \
		echo "making $(VENV) with $$($(PYTHON) --version)" >&2 \
		&& $(PYTHON) tools/make_venv.py $(VENV) \
		&& $(BIN)/python tools/install.py 'installing quorumlog' --editable '.[server,cli]' && touch $@; fi

$(STAMP): $(READY)
	@$(BIN)/python tools/install.py 'installing what developers need' --upgrade pip 'setuptools>=80' wheel --editable '.[dev]'
	@touch $@

run: $(READY)
	@exec $(BIN)/quorumlog local --directory var $(if $(INPUT),--input $(INPUT)) $(if $(ONCE),--once)

# tests/support/tiers.py defines the tiers. PYTEST_ARGS narrows a target's tests down, or adds options.
PYTEST := $(BIN)/python -m pytest -m 'not operate'
PARALLEL := --numprocesses auto --dist worksteal
IN_PAIRS := --numprocesses 2 --dist loadgroup --no-loadscope-reorder

test: setup
	@$(PYTEST) --tier quick $(PARALLEL) $(PYTEST_ARGS)

# Clusters run last, two at a time: they mostly wait. Exit code 5: PYTEST_ARGS leaves no test in that half.
test-integration: TIER := --tier integration
test-integration test-all: setup
	@$(PYTEST) $(TIER) --clusters none $(PARALLEL) $(PYTEST_ARGS); units=$$?; \
	[ $$units = 0 ] || [ $$units = 5 ] || exit $$units; \
	$(PYTEST) $(TIER) --clusters only $(IN_PAIRS) $(PYTEST_ARGS); clusters=$$?; \
	[ $$clusters = 5 ] && exit $$units || exit $$clusters

# The unit tests that depend on the version of Python, under each of PYTHONS, in separate environments.
# An interpreter that is missing is an error only if PYTHONS was given.
test-pythons: setup
	@for python in $(PYTHONS); do \
		PYTHON=$$python OPTIONAL=$(filter file,$(origin PYTHONS)) tools/test_python.sh $(PYTEST_ARGS) || exit 1; done

# The portable tests, with the features of Linux turned off: see tests/support/plain_posix.
test-plain: setup
	@PYTHONPATH=tests/support/plain_posix $(BIN)/python -m pytest -q $(PARALLEL) \
		tests/unit/client tests/unit/embedded tests/cluster/testing \
		$(addprefix tests/unit/storage/test_,files.py parts.py deleted.py threads.py platform.py) $(PYTEST_ARGS)

# Faults that operators meet, until each alert has fired and cleared in a real Prometheus and Alertmanager.
operate: setup
	@$(BIN)/python -m pytest -m operate $(PYTEST_ARGS)
# docs/how-to/hosts.md as printed, on containers with systemd and sshd.
test-hosts: setup
	@$(PYTEST) --opt-in tests/system/systemd/test_hosts.py $(PYTEST_ARGS)

# The chart and docs/how-to/kubernetes.md on a real Kubernetes of one host; docs/testing.md says what it needs.
test-kubernetes: setup
	@PATH="$(CURDIR)/.venv-kubernetes/bin:$$PATH" $(PYTEST) --opt-in tests/system/kubernetes/test_guide.py $(PYTEST_ARGS)

# Random faults in a cluster under load, from a seed; the last line is JSON. KILLS=30 measures failover instead.
chaos: setup
	@$(BIN)/python -m tests.explore.chaos $(if $(MINUTES),--minutes $(MINUTES)) $(if $(SEED),--seed $(SEED)) \
		$(if $(ON),--on $(ON)) $(if $(ONLY),--only $(ONLY)) $(if $(KILLS),--kills $(KILLS))

# Each fault on the leader and on a follower, beside every kind of client; prints the table of docs/guarantees.md.
sick-nodes: setup
	@$(BIN)/python -m tests.system.sick_nodes $(if $(ONLY),--only $(ONLY)) $(if $(SEED),--seed $(SEED))

# Random faults in simulated clusters, from seeds; the last line is JSON.
simulate: setup
	@$(BIN)/python -m tests.explore.simulation $(if $(TRACE),--trace $(TRACE),--seeds $(SEEDS) --from $(FROM)) \
		--nodes $(NODES) --seconds $(SECONDS) $(if $(MIX),--mix $(MIX))

# Benchmarks on real processes; the results are in var/bench.json. PUBLISH=1 measures the cases of
# docs/performance.md instead, and updates that page and the README.
PUBLISHED = --only $$($(BIN)/python tools/generate_performance.py --cases) --results bench/results/latest.json
bench: setup
	@$(BIN)/python -m bench $(if $(PUBLISH),$(PUBLISHED),$(if $(ONLY),--only $(ONLY))) --peers '$(PEERS)' \
		$(if $(REPEATS),--repeats $(REPEATS)) $(if $(GIB),--gib $(GIB))
	@$(if $(PUBLISH),$(BIN)/python tools/generate_performance.py)

# A steady load for a long time: memory, open files, threads and disks of the nodes must not grow.
soak: setup
	@$(BIN)/python -m bench.soak --minutes $(or $(MINUTES),60)

# The same work for this checkout and another commit, in turns: one ratio for each case.
compare: setup
	@$(BIN)/python -m bench.compare $(BASE) --rounds $(ROUNDS) $(if $(ONLY),--only $(ONLY))

# Every decoder of bytes from network or disk, with mutated samples; findings go to tests/explore/fuzz/corpus.
fuzz: setup
	@$(BIN)/python -m tests.explore.fuzz $(if $(SECONDS),--seconds $(SECONDS)) $(if $(SEED),--seed $(SEED)) $(if $(ONLY),--only $(ONLY))

# Planted bugs, one at a time: the tests of their area and random simulated runs must find each.
mutants: setup
	@$(BIN)/python -m tests.explore.mutants $(if $(ONLY),--only $(ONLY)) $(if $(BY),--by $(BY)) \
		$(if $(MINUTES),--minutes $(MINUTES))

# Random checks of both promises in docs/guarantees.md; CI runs a minute of them with seed 1.
promises: export QUORUMLOG_PROMISES_SEED = $(or $(SEED),$(shell $(BIN)/python -c 'import random; print(random.randrange(2**32))'))
promises: export QUORUMLOG_PROMISES_SECONDS = $(if $(filter command line environment,$(origin SECONDS)),$(SECONDS),60)
promises: setup
	@$(BIN)/python -m pytest tests/explore/promises -p no:cacheprovider $(if $(ONLY),-k '$(ONLY)')

# Random runs of retention, compaction, redaction, keys and backups together; the last line is JSON.
model: setup
	@$(BIN)/python -m tests.explore.model --runs $(or $(RUNS),2000) $(if $(SEED),--seed $(SEED))

# Worker programs generated from seeds, against a real node; the last line is JSON.
workers: setup
	@$(BIN)/python -m tests.explore.workers --programs $(or $(PROGRAMS),2000) --from $(FROM)

check: lint types imports generated docs

# Warnings are errors: dead links, pages without an entry in a table of contents, missing names. --fresh-env: Sphinx
# does not repeat warnings of unchanged pages.
docs: setup
	@$(BIN)/python -m sphinx --fail-on-warning --keep-going --fresh-env --quiet --builder html docs docs/_build/html

format: setup
	@$(BIN)/ruff format . && $(BIN)/ruff check --fix .

lint: setup
	@$(BIN)/ruff format --check . && $(BIN)/ruff check .

types: setup
	@$(BIN)/mypy --strict -p quorumlog -p bench
	@$(BIN)/mypy --strict examples/*.py

imports: setup
	@$(BIN)/lint-imports --no-cache

# `generate` writes the generated files; `generated` only checks that they are current.
generated: CHECK := --check
generate generated: setup
	@for name in proto sync monitoring kubernetes performance kafka; do \
		$(BIN)/python tools/generate_$$name.py $(CHECK) || exit 1; done

# docs/how-to/languages.md as printed. A language whose tools are missing is skipped.
test-languages: setup
	@$(PYTEST) --opt-in tests/system/languages/test_languages.py $(PYTEST_ARGS)

# Other people's Kafka clients and tests, which are downloaded into build/; docs/testing.md says what they need.
test-kafka-suites: setup
	@$(PYTEST) --opt-in tests/system/kafka_suites $(PYTEST_ARGS)

.venv-release/.installed: tools/release/requirements.txt
	@$(PYTHON) tools/make_venv.py $(@D)
	@$(@D)/bin/python tools/install.py 'installing the tools for releases' --requirement $<
	@touch $@

# Builds everything twice, and fails unless both builds are equal: docs/releases.md.
release: .venv-release/.installed
	@.venv-release/bin/python -m tools.release $(if $(BASE),--base $(BASE))

# Branch coverage of the quick tier; child processes are not measured.
coverage: setup
	@$(PYTEST) --tier quick $(PARALLEL) --cov --cov-report=term-missing:skip-covered $(PYTEST_ARGS)

clean:
	rm -rf $(VENV) .venv-* var build dist docs/_build *.egg-info .pytest_cache .mypy_cache .ruff_cache .hypothesis
