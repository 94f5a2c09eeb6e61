# `make help` lists the targets. A line that begins with ##@ is a heading there, and ## after a target is its text.
SHELL       := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := build

GO       ?= go
MODULE   := github.com/baton-ha/baton
VERSION  ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS  := -s -w -X $(MODULE)/cmd/cli/command.version=$(VERSION)
LINT     := $(GO) tool -modfile=scripts/lint/go.mod golangci-lint
LINTARGS := --config scripts/lint/golangci.yml

# All targets compile with the same flags, so they share the compiled packages. The flags after -trimpath only save time.
# The store does not use Pebble's zstd, so its C version is left out. Programs and tests are linked without DWARF
# anyway. The compiler collects its garbage less often.
TAGS      := pebblegozstd
FASTBUILD := -trimpath -tags=$(TAGS) -gcflags=all=-dwarf=false '-toolexec=env GOGC=400'
USERFLAGS := $(shell $(GO) env GOFLAGS)
export GOFLAGS := $(USERFLAGS) $(if $(findstring -dwarf=false,$(USERFLAGS)),,$(FASTBUILD))
# The packages are built without cgo, so tests, benchmarks and chaos runs are too. Only the race detector needs it.
export CGO_ENABLED := $(if $(findstring -race,$(TESTFLAGS)),1,0)
RACETEST = CGO_ENABLED=1 $(GOTEST) -race
# By default each process with the race detector sleeps for a second before it exits.
export GORACE ?= atexit_sleep_ms=0

# `go test` with a summary. `make lint` and `make vet` have its checks. Tests wait much of their time, so twice as many
# packages as cores run at once.
CORES  = $(shell getconf _NPROCESSORS_ONLN)
GOTEST = $(CURDIR)/bin/gotest -vet=off -timeout 20m -p $(shell echo $$((2 * $(CORES))))
# The packages of `make test` and `make flake`.
PKG ?= ./...
# The packages with mutation tests, and the flags that build them with the switches of scripts/mutants.
FAULTS  ?= $(shell grep -rlx --include='*_test.go' '//go:build faults' ./raftify ./blockstore ./node | xargs -n 1 dirname | sort -u)
MUTANTS := -tags $(TAGS),faults -overlay '$(CURDIR)/bin/_mutants/overlay.json'

# No target is a file.
.PHONY: $(shell sed -n 's/^\([a-z][a-z0-9 -]*\):.*/\1/p' $(MAKEFILE_LIST))

help:
	@awk -F ':.*## ' '/^##@ / {printf "%s%s\n", n++ ? "\n" : "", substr($$0, 5)} \
		/^[a-z0-9-]+:.*## / {printf "  %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

##@ First

run: build ## the demo: three real processes, a killed leader, nothing lost
	bin/baton demo

build: ## bin/baton
	$(GO) build -ldflags '$(LDFLAGS)' -o bin/baton ./cmd/baton

test: gotest ## the quick tests, with Go alone, in minutes (PKG=./node/internal/submit/...; TESTFLAGS=-race, -short=false)
	@$(GOTEST) -short $(TESTFLAGS) $(PKG)

# The linter reads no overlay, so it checks the mutation tests in a copy of the tree. The exceptions for cmd/ do not match
# inside the validator's own module, so flags take their place.
lint: export GOGC = 300
lint: ## the linters
	$(LINT) run $(LINTARGS) ./...
	$(GO) -C cmd/validator tool -modfile=../../scripts/lint/go.mod golangci-lint run \
		--config ../../scripts/lint/golangci.yml --disable forbidigo,contextcheck ./...
	rm -rf bin/_lint && mkdir -p bin/_lint/scripts
	cp -R go.mod go.sum blockstore cmd config node raftify bin/_lint && cp -R scripts/lint bin/_lint/scripts
	$(GO) run ./scripts/mutants bin/_lint
	cd bin/_lint && $(LINT) run $(LINTARGS) --disable lll --build-tags $(TAGS),faults $(FAULTS) ./cmd/cli/command
	rm -rf bin/_lint

fmt: ## format the code as the linters require
	$(LINT) fmt $(LINTARGS) ./...

ROUNDS ?= 3
flake: gotest ## find tests that fail by chance: PKG in random order beside busy loops (ROUNDS, SEED, TESTFLAGS)
	@ROUNDS='$(ROUNDS)' SEED='$(SEED)' scripts/flake.sh $(GOTEST) -short $(TESTFLAGS) $(PKG)

PART ?= records guides ansible deb s3 evm validator browser systems chaos fuzz replay long-race
test-release: ## all tests that .ci/run leaves out, as root; PART=guides runs one part (.github/CONTRIBUTING.md)
	@scripts/parts.sh $(addprefix part-,$(PART))

# `bin/baton-chaos --help` lists the flags. --injected and --mutants need a program with the switches of scripts/mutants.
DURATION ?= 15m
CHAOS    := bin/baton-chaos
SWITCHES  = $(filter --injected --mutants,$(CHAOSFLAGS))
chaos: chaos-build ## partitions, kills and pauses in real clusters, as root (DURATION=15m; CHAOSFLAGS=--soak, --injected, --mutants)
ifneq ($(SWITCHES),)
	$(GO) run ./scripts/mutants bin/_mutants
	$(GO) build $(MUTANTS) -ldflags '$(LDFLAGS)' -o bin/baton-faults ./cmd/baton
endif
	$(CHAOS) --baton bin/baton$(if $(SWITCHES),-faults) --duration $(DURATION) $(CHAOSFLAGS)

bench: bench-build ## throughput and latency, compared with hashicorp/raft and CometBFT (BENCHFLAGS='--rounds 10')
	bin/bench --baton bin/baton $(BENCHFLAGS)

DIST ?= dist
deb: ## the Debian package, in dist/; NAME=baton-validator, or NAME and MAIN (a main package) for your program
	@GO="$(GO)" scripts/deb/build.sh '$(DIST)'

release: ## archives and packages of both programs for amd64 and arm64, with licences and checksums, in dist/
	@GO="$(GO)" scripts/deb/release.sh '$(DIST)'

lab: ## three machines with systemd and a running cluster, to rehearse a recovery, as root
	@scripts/setup.sh lab
	@deb=$$(GO="$(GO)" scripts/deb/build.sh '$(DIST)') && $(GO) -C scripts/lab run . "$$deb"

##@ Further parts of .ci/run

mutation-test: gotest mutants ## with a rule switched off, a checker must name the broken invariant (FAULTS: packages)
	@$(GOTEST) $(MUTANTS) -run Mutation $(FAULTS)
	@cd cmd/validator && $(GOTEST) -run Mutation ./signstate

SIMPKGS := ./blockstore ./node/sim/protocol ./node/sim/judge ./node/sim/simulated ./raftify/raftifytest/...
sim-test: gotest ## the fixed seeds of all simulators, all states of three nodes, a crash at each disk operation
	@$(GOTEST) $(SIMPKGS)
	@$(GOTEST) ./node/sim -seeds 1-40
	@$(GOTEST) -run '^TestSimulation$$' ./node/sim -operator -seeds 1-40
	@$(GOTEST) -run '^TestSimulation$$' ./node/sim -thief -seeds 1-20
	@$(GOTEST) -run '^TestSimulation$$' ./node/sim -dated -seeds 1-20

# RECORD runs the real cores in the simulator, and writes their steps to files for scripts/proof/replay.js.
PROOF  := $(CURDIR)/bin/_proof
RECORD  = $(GO) test -vet=off -count=1 ./node/sim/protocol
prove: mutants ## the proof of the protocol's specification, and a replay of real runs against it (scripts/proof)
	@scripts/setup.sh proof
	@rm -rf '$(PROOF)'
	node scripts/proof/translate.test.js
	node scripts/proof/prove.js '$(PROOF)/claims'
	$(RECORD) -run '^TestRecordSeeds$$' -seeds 1-100 -record '$(PROOF)/seeds'
	$(RECORD) $(MUTANTS) -run '^TestRecordMutants$$/^02_reconfigured_twice' -record '$(PROOF)/mutants'
	node scripts/proof/replay.js --shortest 10 --mutant '$(PROOF)/mutants/02_reconfigured_twice.json' '$(PROOF)/seeds'

MODULES = $(filter-out scripts/lint/,$(dir $(wildcard cmd/*/go.mod scripts/*/go.mod node/modules/*/*/go.mod)))
vet: ## go vet of all other modules
	for module in $(MODULES); do $(GO) -C $$module vet ./...; done

##@ Longer searches for faults

# Whole nodes in virtual time. The changed runtime has each seed take the same course each time. Its first build takes
# minutes, because Go's library is built again. With -break the mutants are added to the overlay.
NODESIM = $(GO) run ./scripts/virtual bin/_virtual && \
	$(if $(findstring -break,$(SIMFLAGS)),$(GO) run ./scripts/mutants bin/_virtual bin/_virtual/overlay.json &&) \
	$(GO) test -overlay bin/_virtual/overlay.json -count=1 -timeout 0 -v ./node/sim -patched

SEEDS ?= 1-200
sim: ## other seeds of the simulators (SEEDS=FROM-TO; SIMFLAGS='-for 60s -log')
	$(NODESIM) -run '^Test(SameCourse|Simulation)$$' -seeds '$(SEEDS)' $(SIMFLAGS)
	BATON_SIM_SEEDS='$(SEEDS)' $(GO) test -count=1 -timeout 0 -run '^TestSimulation$$' -v ./node/sim/protocol

sim-failover: ## the longest wait of any client in 1,000 faults, in virtual time
	$(GO) test -timeout 0 -count=1 -run '^Test(FailoverOf|NoStorm)' -v ./node/sim -faults 100

LONG ?= 10m
sim-long: ## record runs of all simulators, from a clean commit; a changed core begins new records (LONG=10m for each)
	$(GO) test -timeout 0 -count=1 -run '^TestLong$$' -v ./raftify/raftifytest -long $(LONG)
	$(GO) test -timeout 0 -count=1 -run '^TestLong$$' -v ./node/sim/protocol -long $(LONG)
	$(NODESIM) -run '^TestLong$$' -for 35s -long $(LONG)
	$(NODESIM) -run '^TestLong$$' -operator -long $(LONG)

explore: ## all states of three nodes of the election, within bounds (TESTFLAGS=-deep takes hours and gigabytes)
	$(GO) test -timeout 0 -count=1 -run '^TestExplore$$' -v ./raftify/raftifytest/explore $(TESTFLAGS)

FUZZTIME ?= 30s
fuzz: ## each fuzz target (FUZZTIME=30s)
	scripts/fuzz.sh '$(FUZZTIME)'

##@ Other programs

market: market-build ## trade in two browser tabs on three nodes of the example, while you kill the leader
	bin/market

validator: ## bin/baton-validator, a module of its own
	$(GO) -C cmd/validator build -ldflags '-s -w -X main.version=$(VERSION)' -o ../../bin/baton-validator .

validator-test: ## a validator on three machines of a real CometBFT testnet, with faults (TESTFLAGS=-gaia, -horcrux)
	$(GO) -C cmd/validator test -timeout 60m -count=1 -v ./testnet $(TESTFLAGS)

##@ More benchmarks (flags: BENCHFLAGS)

bench-failover: ## the longest wait of any client in a fault, under load, compared with etcd
bench-handover: ## time without service during a leadership transfer, compared with etcd
bench-busy: ## leader changes beside four programs that never sleep
bench-sync: ## fast sync: a restart, an empty node, a node that was away, and the old blocks
bench-backup: ## the cost of a backup and of a restore, at two lengths of the chain
bench-failover bench-handover bench-busy bench-sync bench-backup: bench-build
	bin/bench $(@:bench-%=%) --baton bin/baton $(BENCHFLAGS)

bench-upgrade: build ## time without service at a switch of the application's version
	bin/baton demo --upgrade=20 --clients 64 $(BENCHFLAGS)

bench-validator: ## time to a signature, compared with etcd, horcrux and a file (BATON_BENCH_DIR: the disk to measure)
	$(GO) -C cmd/validator test -timeout 60m -count=1 -v -run '^TestSpeed' ./testnet -votes 300 $(BENCHFLAGS)

##@ Generated files

# solc comes from npm. The package has the compiler in it, so the result is the same everywhere.
contract: ## compile the bridge's contract (needs npm; SOLCFLAGS=--check only compares)
	cd node/modules/bridge/evm/contract && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error && node build.cjs $(SOLCFLAGS)

market-page: market-build ## build the market's page after a change of market.ts or of the client (needs npm)
	scripts/page-test/run.sh market-page

picture: build ## node/docs/failover.png: the status page after its leader was killed (needs npm and Chromium)
	scripts/page-test/run.sh picture

compat: ## record new names of the HTTP API, the configs and the Go packages, and the validator's state
	$(GO) test -count=1 ./scripts/compat -update
	$(GO) -C cmd/validator test -count=1 -run '^TestSignStateIsKept$$' ./signstate -update

fixture: ## record a data directory after a change of the format on disk; tests open it from then on
	$(GO) test -count=1 -run '^TestOldDirs$$' -v ./node/apptest -fixture

mutants: ## bin/_mutants: copies of the product's files with the switches for mutation tests
	$(GO) run ./scripts/mutants bin/_mutants

clean: ## remove what these targets made
	rm -rf bin dist chaos-report page-shots scripts/{page-test,proof}/node_modules node/client/typescript/{node_modules,dist}
	$(GO) clean -testcache

# The parts of .ci/run that have no target above.

part-race: gotest
	@scripts/setup.sh race
	@$(RACETEST) -short ./...

# The packages with tests that -short skips or shortens, except those of sim-test.
LONGPKGS = $(filter-out $(shell $(GO) list -f '{{.Dir}}' $(SIMPKGS) ./node/sim),$(shell \
	for dir in $$($(GO) list -f '{{.Dir}}' ./...); do grep -qs 'testing\.Short()' $$dir/*_test.go && echo $$dir; done))
part-long: gotest
	@scripts/setup.sh tools
	@$(GOTEST) -count=1 $(LONGPKGS)
	@cd scripts/lab && $(GOTEST) -count=1 -short .

part-short-chaos:
	$(MAKE) chaos CHAOS=scripts/chaos/run.sh DURATION=3m CHAOSFLAGS=--short

# The parts of test-release. Their tests build programs whose sources the test cache does not watch, hence -count=1.

part-records: gotest
	@$(GOTEST) -count=1 -run Records ./scripts/doctest -records

part-guides: gotest
	@scripts/setup.sh lab
	@cd scripts/lab && $(GOTEST) -count=1 -timeout 60m -skip TestGuide/ansible .

part-ansible: gotest
	@scripts/setup.sh lab ansible
	cd scripts/ansible && ansible-lint --offline --strict --project-dir . *.yml roles/* </dev/null
	@cd scripts/lab && $(GOTEST) -count=1 -timeout 60m -run TestGuide/ansible .

part-deb: gotest
	@cd scripts/deb && $(GOTEST) -count=1 -timeout 60m ./...

part-s3: gotest
	@cd node/modules/s3/s3test && $(GOTEST) -count=1 ./...

part-evm: gotest
	@scripts/setup.sh npm
	@cd node/modules/bridge/evmtest && $(GOTEST) -count=1 ./...

part-validator: gotest
	@scripts/setup.sh systemd
	@cd cmd/validator && $(GOTEST) -count=1 ./...
	@cd scripts/bench && $(GOTEST) -count=1 .

part-browser: build market-build payer-build
	scripts/page-test/run.sh
	scripts/page-test/run.sh clients
	scripts/page-test/run.sh payments

PLATFORMS ?= linux/arm64 darwin/arm64 freebsd/amd64
part-systems:
	for p in $(PLATFORMS); do GOOS=$${p%/*} GOARCH=$${p#*/} $(GO) build ./cmd/baton ./raftify/example; done

part-chaos: gotest
	@scripts/setup.sh race
	@cd scripts/chaos && $(RACETEST) -count=1 ./internal/...
	$(MAKE) chaos CHAOS=scripts/chaos/run.sh DURATION=3m CHAOSFLAGS='--short --injected'

# A fixed number of inputs, so that a slow machine tries as many as a fast one.
part-fuzz:
	scripts/fuzz.sh 1000x

# About a fifth of the seeds restore a stale copy, and are not recorded.
part-replay:
	@scripts/setup.sh proof
	@rm -rf '$(PROOF)/release'
	$(RECORD) -run '^TestRecordSeeds$$' -seeds 1-300 -record '$(PROOF)/release'
	node scripts/proof/replay.js --first 200 '$(PROOF)/release'

# With the race detector these tests keep the cores busy. More packages at once would starve the real clusters.
part-long-race: gotest
	@scripts/setup.sh race tools
	@$(RACETEST) -count=1 -timeout 60m -p $(CORES) $(LONGPKGS) $(SIMPKGS) ./node/sim

# Programs that other targets need.

gotest:
	@$(GO) build -o bin/gotest ./scripts/gotest

market-build:
	$(GO) build -o bin/market ./cmd/example/market

payer-build:
	$(GO) build -o bin/payer ./cmd/example/payer

chaos-build: build
	$(GO) -C scripts/chaos build -o ../../bin/baton-chaos .

bench-build: build
	$(GO) -C scripts/bench build -o ../../bin/bench .
