# All commands for developers and CI. `make run` and `make test` need only python3.11+, make and git.
PYTHON ?= $(shell for p in python3.13 python3.12 python3.11 python3 /usr/bin/python3; do \
	$$p -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null && echo $$p && break; done)
VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.runs
STAMP := $(VENV)/.installed
# The versions that CI tests.
CONSTRAINTS := tools/ci/constraints.txt
# Tests start thousands of processes; without bytecode files each takes twice as long to start.
unexport PYTHONDONTWRITEBYTECODE

# `$(call option,seed,SEED)` is `--seed VALUE` if SEED is set, and nothing otherwise.
option = $(if $($2),--$1 $($2))

.PHONY: help setup run test test-all coverage explore simulate chaos bench compare
.PHONY: check format generate docs release clean

help:
	@echo 'make run [INPUT=file] [ONCE=1]    start three nodes, and test them with real input'
	@echo 'make test [PYTEST_ARGS=...]       run the quick tests'
	@echo 'make test-all PYTEST_ARGS=FOLDER  run every test of a folder, the slow ones too'
	@echo 'make coverage                     measure the branch coverage of each package, child processes included'
	@echo 'make explore [ONLY=kind,...] [CASES=name,...] [MINUTES=N] [RUNS=N] [SEED=N]'
	@echo '                                  search for bugs: simulation, model, client, features, chaos, fuzz,'
	@echo '                                  promises, workers, mutants and sick-nodes'
	@echo 'make simulate [SEEDS=100] [FROM=K] [NODES=3|5] [SECONDS=30] [MIX=name] [TRACE=seed]'
	@echo '                                  inject random faults on a simulated clock, network and disk'
	@echo 'make chaos [MINUTES=2] [SEED=K] [ON=compose|processes] [ONLY=fault,...] [KILLS=N] [PARTITIONS=2]'
	@echo '                                  inject faults into a real cluster under load'
	@echo 'make bench [ONLY=case,...] [PEERS=etcd,nats] [REPEATS=5] [GIB=0.5] [CLIENTS=600] [PUBLISH=1]'
	@echo '                                  measure speed beside peers; ONLY=soak [MINUTES=60] looks for leaks'
	@echo 'make compare BASE=COMMIT [ROUNDS=9] [ONLY=case,...]'
	@echo '                                  compare the speed of this checkout with that of another commit'
	@echo 'make check                        check format, lint, types, imports, generated files and pages'
	@echo 'make format                       format the code, and fix what the linter can'
	@echo 'make generate                     update all generated files'
	@echo 'make docs                         build the pages of docs/ in docs/_build/html'
	@echo 'make release [BASE=image]         build sdist, wheel, image, SBOM and checksums in dist/'
	@echo 'make setup, make clean            create .venv; delete it and all other build output'

setup: $(STAMP)

# The environment for running, without the packages for developers. `make setup` includes it.
$(READY): pyproject.toml $(CONSTRAINTS)
	@test -n "$(PYTHON)" || { echo 'python 3.11 or newer is needed: install it, or set PYTHON=' >&2; exit 1; }
	@if [ $(STAMP) -nt pyproject.toml ] && [ $(STAMP) -nt $(CONSTRAINTS) ]; then touch -r $(STAMP) $@; else \
		echo "making $(VENV) with $$($(PYTHON) --version)" >&2 \
		&& $(PYTHON) tools/make_venv.py $(VENV) \
		&& $(BIN)/python tools/install.py 'installing quorumlog' --constraint $(CONSTRAINTS) \
			--editable '.[server,cli]' && touch $@; fi

$(STAMP): $(READY)
	@$(BIN)/python tools/install.py 'installing what developers need' --constraint $(CONSTRAINTS) \
		--upgrade pip 'setuptools>=80' wheel --editable '.[dev]'
	@touch $@

run: $(READY)
	@exec $(BIN)/quorumlog local --directory var $(if $(INPUT),--input $(INPUT)) $(if $(ONCE),--once)

# tests/support/tiers.py defines the tiers. PYTEST_ARGS narrows a target's tests down, or adds options.
test: setup
	@$(BIN)/python -m pytest --numprocesses auto --dist worksteal --tier quick $(PYTEST_ARGS)

test-all: setup
	@$(BIN)/python -m pytest --numprocesses auto --dist loadfile $(PYTEST_ARGS)

coverage: setup
	@$(BIN)/python -m tools.measure_coverage $(PYTEST_ARGS)

# The last line of each is JSON.
EXPLORE = $(BIN)/python -m tests.explore $(call option,minutes,MINUTES)

explore: setup
	@$(EXPLORE) $(call option,only,ONLY) $(call option,cases,CASES) $(call option,seed,SEED) \
		$(call option,runs,RUNS) $(call option,by,BY)

simulate: setup
	@$(EXPLORE) --only simulation $(if $(TRACE),--trace --seed $(TRACE),--seed $(or $(FROM),0)) \
		--runs $(or $(SEEDS),100) $(call option,nodes,NODES) $(call option,seconds,SECONDS) $(call option,mix,MIX)

chaos: setup
	@$(EXPLORE) --only chaos $(call option,cases,ONLY) $(call option,seed,SEED) $(call option,on,ON) \
		$(call option,kills,KILLS) $(call option,partitions,PARTITIONS)

# Benchmarks on real processes; the results are in var/bench.json. PUBLISH=1 measures the cases of
# docs/reference/performance.md instead, and updates that page and the README. With ONLY=NAME it measures only the
# cases that have their own file, bench/results/NAME.json.
PEERS ?= etcd,nats,postgres,valkey
PUBLISHED = --only $(or $(ONLY),$$($(BIN)/python -m tools.generate.performance --cases)) \
	--results bench/results/$(or $(ONLY),latest).json
bench: setup
ifeq ($(ONLY),soak)
	@$(BIN)/python -m bench.soak --minutes $(or $(MINUTES),60)
else
	@$(BIN)/python -m bench $(if $(PUBLISH),$(PUBLISHED),$(call option,only,ONLY)) --peers '$(PEERS)' \
		$(call option,repeats,REPEATS) $(call option,gib,GIB) $(call option,clients,CLIENTS)
	@$(if $(PUBLISH),$(BIN)/python -m tools.generate.performance)
endif

# The same work for this checkout and another commit, in turns: one ratio for each case.
compare: setup
	@$(BIN)/python -m bench.compare $(BASE) --rounds $(or $(ROUNDS),9) $(call option,only,ONLY)

# Warnings are errors: dead links, pages without an entry in a table of contents, missing names. --fresh-env: Sphinx
# does not repeat warnings of unchanged pages.
CHECK_docs = $(BIN)/python -m sphinx --fail-on-warning --keep-going --fresh-env --quiet --builder html docs docs/_build/html
CHECK_format = $(BIN)/ruff format --check .
CHECK_lint = $(BIN)/ruff check .; code=$$?; $(BIN)/python -m tools.lint && exit $$code
CHECK_types = $(BIN)/mypy --strict -p quorumlog -p bench -p tools.ci -p tools.generate -m tools.lint -m tools.measure_coverage; code=$$?; $(BIN)/mypy --strict examples/*.py deploy/kubernetes/chart/pre_stop.py && exit $$code
CHECK_imports = $(BIN)/lint-imports --no-cache
CHECK_generated = $(BIN)/python -m tools.generate --check

# Every check runs, even after one has failed; the longest start first. `make check-types` runs one alone.
check: setup
	@$(MAKE) --no-print-directory --keep-going --jobs=2 $(addprefix check-,types docs generated imports lint format)

check-%: setup
	@$(or $(CHECK_$*),$(error there is no check named $*))

docs: check-docs

format: setup
	@$(BIN)/ruff format . && $(BIN)/ruff check --fix .

generate: setup
	@$(BIN)/python -m tools.generate

.venv-release/.installed: tools/release/requirements.txt
	@$(PYTHON) tools/make_venv.py $(@D)
	@$(@D)/bin/python tools/install.py 'installing the tools for releases' --requirement $<
	@touch $@

# Builds everything twice, and fails unless both builds are equal: docs/internals/testing.md.
release: .venv-release/.installed
	@.venv-release/bin/python -m tools.release $(if $(BASE),--base $(BASE))

clean:
	rm -rf $(VENV) .venv-* var build dist docs/_build *.egg-info .pytest_cache .mypy_cache .ruff_cache .hypothesis
