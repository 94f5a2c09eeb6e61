# Everything here works on a machine that has Go, make and the Go module proxy; `make setup` brings in what else is
# missing. Lists of targets: `make help`.
SHELL       := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := build

GO       ?= go
MODULE   := github.com/baton-ha/baton
VERSION  ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo dev)
LDFLAGS  := -s -w -X $(MODULE)/cmd/cli.version=$(VERSION)
LINT     := $(GO) tool -modfile=scripts/lint/go.mod golangci-lint
LINTARGS := --config scripts/lint/golangci.yml

# What `make test` tests.
PKG      ?= ./...
# The packages with tests that -short shortens. All others run at full length in `make test`.
LONGPKGS  = $(shell for dir in $$($(GO) list ./... | sed 's|^$(MODULE)|.|'); do \
	grep -qs 'testing\.Short()' $$dir/*_test.go && echo $$dir; done)

# The whole-cluster simulation is single-threaded and long: the race detector finds nothing in it and makes it ten
# times slower, so it runs on its own (sim-test). Everything else runs under the detector.
SIM      := ./node/nodetest
SIMTESTS := ^Test(Simulation|Rejections)$$
# The packages with negative tests, and the flags that build them with the switches of scripts/mutants.
FAULTS   ?= $(shell grep -rlx --include='*_test.go' '//go:build faults' ./raftify ./blockstore ./node | xargs -n 1 dirname | sort -u)
MUTANTS  := -tags faults -overlay '$(CURDIR)/bin/_mutants/overlay.json'
# Everything that can happen to three nodes: one goroutine as well, and too long under the detector.
EXPLORE  := ./raftify/raftifytest/explore
# How long `make sim-long` goes on with each simulator.
LONG     ?= 10m
# Seeds of `make sim`, first and last.
SEEDS    ?= 1-200
# How long `make test-full` spends on each fuzz target.
FUZZTIME ?= 30s

.PHONY: help setup build run validator validator-deb validator-test validator-gaia-test validator-horcrux-test deb deb-test s3-test contract contract-check evm-test guide-test test race-test \
	cross raftify-module raftify-module-test mutants faults-test sim-test test-full fixture fuzz sim sim-long \
	explore explore-deep lint fmt bench bench-failover bench-busy bench-handover bench-upgrade bench-bridge bench-index bench-sync bench-validator \
	page-test client-test market market-build market-page chaos chaos-build chaos-short chaos-long chaos-injected chaos-mutants clean

help: ## list the targets
	@echo 'A small mend needs these. The times are rough, for two cores; a first run also compiles for some minutes.'
	@echo '  make test PKG=./node/submit/...   the folder that you have changed: a minute or less for most'
	@echo '  make lint                         up to four minutes'
	@echo '  make test                         about five minutes'
	@echo '.github/CONTRIBUTING.md says which change needs more. All targets:'
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  %-20s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

setup: ## bring in what is missing: the C compiler of the race detector, the modules
	@GO="$(GO)" scripts/setup.sh

build: ## bin/baton
	$(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/baton ./cmd/baton

PLATFORMS ?= linux/arm64 darwin/arm64 freebsd/amd64
cross: ## check that baton and raftify build for other systems (PLATFORMS)
	for p in $(PLATFORMS); do \
		CGO_ENABLED=0 GOOS=$${p%/*} GOARCH=$${p#*/} $(GO) build -trimpath ./cmd/baton ./raftify/example || exit; \
	done

raftify-module: ## dist/raftify: the election as a module of its own, without baton's dependencies
	scripts/raftifymodule/build.sh dist

raftify-module-test: ## test that module, also in one program with hashicorp/raft
	GO="$(GO)" scripts/raftifymodule/test.sh

deb: ## a Debian package, in dist/; NAME and MAIN (its main package) select another program
	@GO="$(GO)" scripts/deb/build.sh dist

deb-test: ## install, upgrade, remove and purge it (root: an overlay over this system, or over BATON_DEB_ROOT)
	$(GO) -C scripts/deb test -count=1 -v ./...

s3-test: ## share a chain by a real object store (versitygw, built for it)
	$(GO) -C scripts/s3test test -count=1 -v ./...

# solc comes from npm. The package has the compiler in it, so the result is the same everywhere.
SOLC := cd node/bridge/evm/contract && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error && node build.cjs

contract: ## compile the bridge's contract (needs npm)
	$(SOLC)

contract-check: ## check that the committed code is what the contract compiles to
	$(SOLC) --check

evm-test: ## the bridge's contract, its client and devchain on go-ethereum
	$(GO) -C scripts/evmtest test -count=1 -v ./...

guide-test: ## run every command of the operators' guides (root: machines of network namespaces)
	$(GO) -C scripts/chaos test -count=1 -v ./guide

validator: ## bin/baton-validator, a module of its own
	CGO_ENABLED=0 $(GO) -C cmd/validator build -trimpath -ldflags '-s -w -X main.version=$(VERSION)' -o ../../bin/baton-validator .

validator-deb: validator ## its Debian package, in dist/
	mkdir -p dist
	DEB_ARCH=$$($(GO) env GOARCH) DEB_VERSION='$(subst -,+,$(if $(filter v%,$(VERSION)),$(VERSION:v%=%),0~$(VERSION)))' \
		$(GO) tool -modfile=scripts/deb/go.mod nfpm package --config cmd/validator/nfpm.yaml --packager deb --target dist

validator-test: ## run a validator on three machines of a real CometBFT testnet, and inject faults
	$(GO) -C cmd/validator test -timeout 20m -count=1 -v ./testnet

validator-gaia-test: ## the same with the program of the Cosmos Hub, which takes 10 minutes of CPU time to build
	$(GO) -C cmd/validator test -timeout 60m -count=1 -v -run '^TestGaia$$' ./testnet -gaia

validator-horcrux-test: ## move a validator from real horcrux signers and back; horcrux takes minutes to build
	$(GO) -C cmd/validator test -timeout 60m -count=1 -v -run '^TestHorcrux$$' ./testnet -horcrux

bench-validator: ## compare the time to a signature with etcd as a permission log, horcrux and a file; BATON_BENCH_DIR is a folder on the disk to measure
	$(GO) -C cmd/validator test -timeout 60m -count=1 -v -run '^TestSpeed$$' ./testnet -votes 300

run: build ## three real processes, a killed leader, nothing lost
	bin/baton demo

market: market-build ## trade in two browser tabs on three nodes of the example, while you kill the leader
	bin/market

market-build:
	$(GO) build -trimpath -o bin/market ./node/example/market

# With -race, vet uses the packages that are built for the tests. By default each process with the detector sleeps for a
# second before it exits.
test: setup ## the tests that need no root, under the race detector, the long ones shortened or left to race-test; for one part: PKG=./raftify/...
	$(GO) vet -race $(PKG)
	GORACE=atexit_sleep_ms=0 $(GO) test -race -short -vet=off -timeout 20m $(PKG)

race-test: ## the tests that `make test` shortens or skips, under the race detector at full length
	$(GO) test -race -timeout 20m -skip '$(SIMTESTS)' $(LONGPKGS)

mutants: ## bin/_mutants: copies of the product's files with the switches for negative tests
	$(GO) run ./scripts/mutants bin/_mutants

faults-test: mutants ## the negative twins: with a rule switched off, the checkers must name the broken invariant
	$(GO) test $(MUTANTS) -vet=off -timeout 20m -run Negative $(FAULTS)
	$(GO) -C cmd/validator test -run Negative ./signstate

sim-test: ## the simulations over their fixed seeds, and the store's crash tests at every disk operation, without the race detector
	$(GO) test -timeout 20m -run '$(SIMTESTS)' $(SIM)
	$(GO) test -timeout 20m -run '^TestSeeds$$' ./raftify/raftifytest
	$(GO) test -timeout 20m ./node/simtest -seeds 1-40
	$(GO) test -timeout 20m -run '^TestSimulation$$' ./node/simtest -operator -seeds 1-40
	$(GO) test -timeout 20m ./node/simtest/judge ./node/simtest/simulated
	$(GO) test -timeout 20m ./blockstore

test-full: test race-test faults-test sim-test explore fuzz ## all tests at full length, and every fuzz target for FUZZTIME

fixture: ## after a change of the format on disk: record a data folder of the new format, which tests open from then on
	$(GO) test -count=1 -run '^TestOldFolders$$' -v ./node/apptest -fixture

fuzz: ## every fuzz target for FUZZTIME
	scripts/fuzz.sh '$(FUZZTIME)'

# Whole nodes in virtual time. The changed runtime has each seed take the same course each time. Its first build takes
# minutes, because Go's library is built again. With -break the mutants are added to the overlay.
NODESIM = $(GO) run ./scripts/virtual bin/_virtual && \
	$(if $(findstring -break,$(SIMFLAGS)),$(GO) run ./scripts/mutants bin/_virtual bin/_virtual/overlay.json &&) \
	CGO_ENABLED=0 $(GO) test -overlay bin/_virtual/overlay.json -count=1 -timeout 0 -v ./node/simtest -patched

sim: ## the simulation over other seeds: make sim SEEDS=FROM-TO (flags: SIMFLAGS, such as '-for 60s -log')
	$(NODESIM) -run '^Test(SameCourse|Simulation)$$' -seeds '$(SEEDS)' $(SIMFLAGS)
	BATON_SIM_SEEDS='$(SEEDS)' $(GO) test -count=1 -timeout 0 -run '^TestSimulation$$' -v $(SIM)

explore: ## everything that can happen to three nodes of the election, within bounds
	$(GO) test -timeout 20m -run '^Test(Explore|Symmetry)$$' -v $(EXPLORE)

explore-deep: ## the same with larger bounds: hours and gigabytes; DEEPFLAGS such as -limit 50000000 or -only 'three terms'
	$(GO) test -timeout 0 -count=1 -run '^TestExplore$$' -v $(EXPLORE) -deep $(DEEPFLAGS)

sim-long: ## go on with the seeds of all simulators for LONG each; the records are in their testdata/long.json
	$(GO) test -timeout 0 -count=1 -run '^TestLong$$' -v ./raftify/raftifytest -long $(LONG)
	$(GO) test -timeout 0 -count=1 -run '^TestLong$$' -v $(SIM) -long $(LONG)
	$(NODESIM) -run '^TestLong$$' -for 35s -long $(LONG)
	$(NODESIM) -run '^TestLong$$' -operator -long $(LONG)

# The linter reads no overlay, so it checks the negative tests in a copy of the tree. The exceptions for cmd/ do not match
# inside the validator's own module, so flags take their place.
lint: ## golangci-lint at the version of scripts/lint/go.mod
	$(LINT) run $(LINTARGS) ./...
	$(GO) -C cmd/validator tool -modfile=../../scripts/lint/go.mod golangci-lint run \
		--config ../../scripts/lint/golangci.yml --disable forbidigo,contextcheck ./...
	rm -rf bin/_lint && mkdir -p bin/_lint/scripts
	cp -R go.mod go.sum blockstore cmd config node raftify bin/_lint && cp -R scripts/lint bin/_lint/scripts
	$(GO) run ./scripts/mutants bin/_lint
	cd bin/_lint && $(LINT) run $(LINTARGS) --build-tags faults $(FAULTS) ./cmd/cli
	rm -rf bin/_lint

fmt: ## format the tree as the linter wants it
	$(LINT) fmt $(LINTARGS) ./...

bench: build ## compare baton with a peer on hashicorp/raft; BENCHFLAGS adds flags, such as --rounds 10
	$(GO) -C scripts/bench build -o ../../bin/bench .
	bin/bench --baton bin/baton $(BENCHFLAGS)

page-test: build ## test the status page in Chromium; screenshots go to page-shots/; root installs missing programs
	scripts/page-test/run.sh

client-test: market-build ## test the clients for TypeScript and Python, the OpenAPI document and the market's page
	scripts/page-test/run.sh clients

market-page: market-build ## build the market's page again after a change of market.ts or of the client (needs npm)
	scripts/page-test/run.sh market-page

# These targets need Linux and either root or user namespaces. CHAOSFLAGS adds flags, such as --seed 7; `bin/baton-chaos
# --help` lists them.
DURATION ?= 2h
chaos: chaos-build ## inject faults into real clusters for 15 minutes; the report goes to chaos-report/
	bin/baton chaos --duration 15m $(CHAOSFLAGS)

chaos-long: chaos-build ## like chaos, for DURATION (default 2h)
	bin/baton chaos --duration $(DURATION) $(CHAOSFLAGS)

chaos-short: chaos-build ## like chaos, for 3 minutes; counts as skipped without namespaces
	scripts/chaos/short.sh $(CHAOSFLAGS)

# scripts/mutants adds clock and disk faults to the program, and rules that can be switched off.
chaos-injected: chaos-build mutants ## like chaos-short, with clock jumps and disk faults
	$(GO) build -trimpath $(MUTANTS) -ldflags '$(LDFLAGS)' -o bin/baton-faults ./cmd/baton
	bin/baton-chaos --baton bin/baton-faults --injected --short --duration 3m $(CHAOSFLAGS)

chaos-mutants: chaos-build mutants ## switch rules off and check that chaos runs report the broken invariants
	$(GO) build -trimpath $(MUTANTS) -ldflags '$(LDFLAGS)' -o bin/baton-faults ./cmd/baton
	bin/baton-chaos --baton bin/baton-faults --mutants $(CHAOSFLAGS)

chaos-build: build
	$(GO) -C scripts/chaos build -trimpath -o ../../bin/baton-chaos .

bench-failover: build ## time without service after a leader is killed, compared with etcd (flags: BENCHFLAGS, such as --how worker)
	$(GO) -C scripts/bench build -o ../../bin/bench .
	bin/bench failover --baton bin/baton $(BENCHFLAGS)

bench-busy: build ## leader changes next to four programs that never sleep (flags: BENCHFLAGS, such as --for 10m)
	$(GO) -C scripts/bench build -o ../../bin/bench .
	bin/bench busy --baton bin/baton $(BENCHFLAGS)

bench-upgrade: build ## time without service at a switch of the application's version, which should be at most 100 ms (flags: DEMOFLAGS)
	bin/baton demo --upgrade=20 --clients 64 $(DEMOFLAGS)

bench-handover: build ## time without service during a leadership transfer, compared with etcd (flags: BENCHFLAGS)
	$(GO) -C scripts/bench build -o ../../bin/bench .
	bin/bench handover --baton bin/baton $(BENCHFLAGS)

bench-bridge: build ## deposits and withdrawals, and the cost of wallets' signatures (flags: BENCHFLAGS)
	$(GO) -C scripts/bench build -o ../../bin/bench .
	bin/bench bridge --baton bin/baton $(BENCHFLAGS)

bench-index: build ## how fast an index is built and follows, with SQLite and PostgreSQL (flags: BENCHFLAGS)
	$(GO) -C scripts/bench build -o ../../bin/bench .
	bin/bench index --baton bin/baton $(BENCHFLAGS)

bench-sync: build ## duration of a state sync, and its effect on transaction latency (flags: BENCHFLAGS)
	$(GO) -C scripts/bench build -o ../../bin/bench .
	bin/bench sync --baton bin/baton $(BENCHFLAGS)

clean: ## remove what these targets made
	rm -rf bin dist chaos-report page-shots scripts/page-test/node_modules node/client/typescript/{node_modules,dist}
	$(GO) clean -testcache
