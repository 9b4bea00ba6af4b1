# make help lists the targets.

GO      ?= go
BIN     := bin/tollgate
VERSION := $(shell scripts/release/version)
COMMIT  := $(shell git rev-parse --short=12 HEAD 2>/dev/null)$(shell git diff --quiet HEAD 2>/dev/null || echo +dirty)
RELEASE := -trimpath -ldflags '-s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)'
# A target's first line checks for the tools it needs, and explains how to install missing ones.
NEEDS   = @GO='$(GO)' scripts/needs $@
SEEDS    := 20000
FROM     := 1
DURATION := 3m
SEED     := 1
KILLS    := 50
PICTURES :=
MUTANTS  := all
FUZZED   := ./...
FUZZTIME := 20000x
# The benchmarks and the tests against other products are separate modules, which keeps
# their dependencies out of the gateway.
OTHERS       := scripts/test/counterparts
COUNTERPARTS := $(OTHERS) $(OTHERS)/kubernetes $(OTHERS)/llm
MODULES      := . bench $(COUNTERPARTS)
# make check runs two lanes of stages side by side. They are ordered so that a stage that needs the CPU overlaps with
# one that mostly waits.
FIRST_LANE  := format layers references tidy vet staticcheck test-sequential test-simulations changed-mutants \
	test-counterparts
SECOND_LANE := test-socket test-converted test-docs test-bench test-chaos test-unraced race
STAGES      := $(FIRST_LANE) $(SECOND_LANE)
RELEASE_STAGES := test-clock test-upgrades test-many-customers fuzz all-mutants
PLATFORMS := linux/arm64 linux/amd64 darwin/arm64 darwin/amd64
# All targets use the same flags as RELEASE, so that each package is compiled only once. RELEASE strips the debug
# information, so the compiler needn't generate it.
COMPILE := -trimpath -gcflags=github.com/tollgate/tollgate/...=-dwarf=false
export CGO_ENABLED ?= 0
export GOFLAGS := $(COMPILE) $(filter-out $(COMPILE),$(GOFLAGS))
# $(call except,PATTERNS) lists the main module's packages, apart from those that match a pattern such as ./cmd/%.
except = $(filter-out $(1),$(patsubst github.com/tollgate/tollgate/%,./%,$(shell $(GO) list -e ./...)))
GOFILES = $(shell git ls-files --cached --others --exclude-standard '*.go' | grep -v '\.pb\.go$$')
# $(call each,MODULES,COMMAND) runs a command in every module, even after it has failed in one.
each = @status=0; for module in $(1); do echo "$@: $$module"; (cd $$module && $(2)) || status=1; done; exit $$status

.PHONY: $(STAGES) $(RELEASE_STAGES) help build run demo test check test-release mutants simulate soak chaos \
	failover console arrows bench bench-peers micro bench-diff scale image test-docker test-install dist release docs \
	generate clean FORCE

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-19s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build bin/tollgate
	$(NEEDS) go
	CGO_ENABLED=0 $(GO) build $(RELEASE) -o $(BIN) ./cmd/tollgate

bin/tollgate-bench: FORCE
	$(NEEDS) go
	CGO_ENABLED=0 $(GO) -C bench build $(RELEASE) -o ../$@ ./tollgate-bench

run: build ## run the demo APIs on three local nodes until you press Ctrl-C: make run [BASE_PORT=7000]
	@exec $(BIN) dev --demo --nodes 3 $(if $(BASE_PORT),--port $$(($(BASE_PORT) + 1001)))

demo: build ## kill the leader of three nodes under load, and show that a limit and an LLM budget still hold
	$(NEEDS) go
	@$(GO) run ./scripts/demo $(BIN)

# The tests share the gateway that make build has built.
TEST = TEST_BINARY='$(abspath $(BIN))' $(GO) test -vet=off -toolexec 'env $(LESS_GC)' -timeout 20m $(TESTFLAGS)
# The tests are limited by CPU time, and the compiler and the simulations save some if they collect garbage less often.
LESS_GC := GOGC=400

# make check divides the packages and tests among its stages. Whatever isn't listed here runs in make race.
SIMULATED := ./cluster/ledger ./cluster/concurrency
CHAOS     := ./cmd/tollgate/internal/chaos
DOCS      := ./scripts/test/docs
# These packages have none of the gateway's concurrent code, so the race detector would only slow them down.
SEQUENTIAL := ./scripts/% ./store/config ./store/config/% ./store/quota ./store/slots ./store/wire %/kong \
	./store/charge %/consumercsv %/httpsyntax %/jsonscan %/jsonstrict
CONCURRENT = $(call except,$(SEQUENTIAL) $(CHAOS))
# In the concurrent packages, these tests measure memory, read documents in bulk or only run other processes.
UNRACED := Test(.*Alloc|Flood|Corpus|ReleasedData|OutsideProgram|LargeImport|TakeInConsumers)
HAVE_UNRACED = $(sort $(dir $(shell grep -lsE '^func $(UNRACED)' $(CONCURRENT:=/*_test.go))))
# In the simulated packages, these tests run in one goroutine.
SIMULATIONS := Simulation$$|^Test(Scale|Mixed(Pairs|FindsFaults.*)|Region(s|sAfterRemoval|Mixes|Outages))$$
# These packages wait a lot, so they start first and overlap with the compilation of the others.
SLOWEST := $(addprefix ./node/e2e/,cluster limits billing admin security) ./node ./cmd/tollgate ./proxy
# make test leaves the chaos tests, the Kong converter, the corpus and the checks of the docs and scripts to make check.
NOT_SHORT := $(CHAOS) %/kong ./scripts/% ./node/reference ./node/e2e/corpus

test: build ## run the short tests
	$(NEEDS) go bash curl openssl
	@$(TEST) -short -p 3 -parallel 8 $(SLOWEST) $(call except,$(SLOWEST) $(NOT_SHORT))

test-sequential: build ## test the packages that have no concurrent code
	$(NEEDS) go git
	@$(LESS_GC) $(TEST) -skip 'CanFail$$' $(call except,$(CONCURRENT) $(CHAOS) $(DOCS))

test-simulations: ## run the quota and concurrency simulations with their default seeds
	$(NEEDS) go
	$(LESS_GC) $(TEST) -run '$(SIMULATIONS)' $(SIMULATED)

RACE = CGO_ENABLED=1 $(TEST) -race -parallel 4

race: build ## test the concurrent packages with the race detector
	$(NEEDS) go race git bash curl openssl
	@$(RACE) -skip '$(UNRACED)' $(SLOWEST) $(filter-out $(SLOWEST) $(SIMULATED),$(CONCURRENT)); status=$$?; \
		$(RACE) -skip '$(UNRACED)|$(SIMULATIONS)' $(SIMULATED) && exit $$status

test-unraced: build ## run the allocation, flood, corpus and compatibility tests, which make race skips
	$(NEEDS) go git
	@$(TEST) -run '$(UNRACED)' $(HAVE_UNRACED)

# This package has a separate implementation for the race detector, so make race doesn't test the one that is released.
test-socket: ## test the socket code without the race detector
	$(NEEDS) go
	$(TEST) ./proxy/internal/socket

test-converted: ## run the proxy's tests with their TOAST documents converted to the native format
	$(NEEDS) go
	$(TEST) -skip '^TestFlood' -parallel 8 ./proxy -converted

test-docs: build ## run the commands and examples in the docs
	$(NEEDS) go git bash curl openssl
	$(TEST) -parallel 8 $(DOCS)

test-bench: build ## test the benchmark module, which includes short soak and multi-region runs
	$(NEEDS) go
	cd bench && $(TEST) -count=1 -parallel 8 ./...

test-chaos: build ## run each test that kills, partitions or upgrades real processes once
	$(NEEDS) go git
	$(TEST) $(CHAOS)

test-counterparts: build ## run the tests against other products
	$(NEEDS) go
	$(call each,$(COUNTERPARTS),$(TEST) -count=1 ./...)

test-clock: ## run the short tests with Go's clock moved ahead: make test-clock [AT=2036-12-31T23:58:00Z]
	$(NEEDS) go bash
	@GO='$(GO)' scripts/test/clock $(AT)

test-upgrades: build ## test the rolling upgrade from every release that supports one
	$(NEEDS) go git
	$(TEST) -timeout 1h -run TestRollingUpgrade $(CHAOS) -chaos.all-releases

test-many-customers: ## open the console's pages with 100,000 customers
	$(NEEDS) go
	cd $(OTHERS) && $(TEST) -v -run TestManyCustomers ./console -many

# go test fuzzes only one target at a time. The other targets replay the saved corpus as ordinary tests.
fuzz: ## run each fuzz target briefly: make fuzz [FUZZED=./proxy/...] [FUZZTIME=1m]
	$(NEEDS) go
	@status=0; dirs=$$($(GO) list -f '{{.Dir}}' $(FUZZED)) || exit 1; for dir in $$dirs; do \
		for target in $$(grep -hos '^func Fuzz[A-Za-z0-9_]*' $$dir/*_test.go | cut -c6-); do \
			$(GO) test -vet=off -run '^$$' -fuzz "^$$target$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 100x $$dir || status=1; \
		done; \
	done; exit $$status

MUTATE = $(GO) test -vet=off -timeout 0 -run 'CanFail$$' ./store/quota ./store/charge $(SIMULATED)

mutants: ## check that the simulations detect each removed rule, and record that: make mutants [MUTANTS=changed]
	$(NEEDS) go
	$(MUTATE) -mutants.record $(if $(filter changed,$(MUTANTS)),,-mutants.all)

changed-mutants: ## run the mutants whose code has changed since make mutants, without recording them
	$(NEEDS) go
	$(MUTATE) -timeout 90m

all-mutants: ## run all mutants, without recording them
	$(NEEDS) go
	$(MUTATE) -mutants.all

simulate: ## run the simulations with more seeds: make simulate SEEDS=100000 [FROM=1]
	$(NEEDS) go
	$(LESS_GC) $(GO) test -timeout 0 -v -run 'Simulation$$|TestRegions$$|TestRegionMixes$$' $(SIMULATED) -seed $(FROM) -seeds $(SEEDS)

soak: ## send mixed traffic and check for resource leaks: make soak [DURATION=3m]
	$(NEEDS) go
	$(GO) -C bench test -timeout 0 -v ./soak -soak.duration $(DURATION)

chaos: ## kill, pause and partition real processes: make chaos [DURATION=3m] [SEED=1]
	$(NEEDS) go
	$(GO) test -timeout 0 -v ./cmd/tollgate/internal/chaos -chaos.duration $(DURATION) -chaos.seed $(SEED)

failover: ## measure the impact of leader failover under load: make failover [KILLS=50]
	$(NEEDS) go
	$(GO) test -timeout 0 -run - -bench Failover -benchtime $(KILLS)x ./cmd/tollgate/internal/chaos

console: ## test the console in Chromium, optionally saving screenshots: make console [PICTURES=DIR]
	$(NEEDS) go
	$(GO) -C $(OTHERS) test -timeout 10m -v ./console -pictures '$(abspath $(PICTURES))'

check: build ## run everything that CI runs, apart from test-install and test-docker
	@scripts/test/stages '$(FIRST_LANE) $(MORE_STAGES)' '$(SECOND_LANE)'

test-release: ## run the checks that are too slow or too random for CI
	@scripts/test/stages '$(RELEASE_STAGES)'

format: ## check formatting with gofmt
	$(NEEDS) go git
	@test -z "$$(gofmt -l $(GOFILES))" || { echo 'not formatted (gofmt -w):'; gofmt -l $(GOFILES); exit 1; }

vet: ## run go vet
	$(NEEDS) go
	$(call each,$(MODULES),$(LESS_GC) $(GO) vet ./...)

staticcheck: ## run the staticcheck version pinned in go.mod
	$(NEEDS) go
	$(call each,$(MODULES),"$$($(GO) -C '$(CURDIR)' tool -n staticcheck)" ./...)

arrows: layers
layers: ## check that imports follow the package layering
	$(NEEDS) go
	$(GO) run ./scripts/lint/arrows

references: ## check the links, anchors and identifiers that docs and comments refer to
	$(NEEDS) go git
	$(GO) run ./scripts/lint/references

tidy: ## check that go.mod is tidy
	$(NEEDS) go
	$(call each,$(MODULES) $(OTHERS)/login/oauth2proxy,$(GO) mod tidy -diff)

bench: build bin/tollgate-bench ## benchmark Tollgate against the other installed gateways (about ten minutes)
	bin/tollgate-bench run --short --out bench/results --page bench/RESULTS.md

bench-peers: ## install the other gateways that make bench compares against
	@scripts/test/bench-peers

micro: ## run the microbenchmarks
	$(NEEDS) go
	$(GO) test -run '^$$' -bench . -skip Scale -benchmem ./...
	$(GO) -C bench test -run '^$$' -bench . -benchmem ./load

bench-diff: ## compare the microbenchmarks with another commit: make bench-diff [BASE=HEAD~1] [BENCH=.] [PKGS=...]
	@BASE='$(BASE)' BENCH='$(BENCH)' PKGS='$(PKGS)' scripts/test/bench-diff

scale: ## simulate 3 to 200 nodes and up to a million counters (bench/SCALE.md)
	$(NEEDS) go
	$(GO) test ./cluster/ledger -run '^$$' -bench Scale -benchtime 1x -timeout 0

image: build ## build the container image tollgate:VERSION from bin/tollgate
	$(NEEDS) docker
	@scripts/release/image $(BIN) tollgate:$(subst +,-,$(VERSION)) $(VERSION) $(COMMIT)

test-docker: ## check that limits stay exact while three containers are killed, partitioned and recovered
	@docker info >/dev/null 2>&1 && $(MAKE) --no-print-directory image || true
	@scripts/test/docker $(BIN) tollgate:$(subst +,-,$(VERSION))

test-install: build ## install Tollgate from the binary, the package, the image and the source, and test each one
	$(NEEDS) go git curl
	@GO='$(GO)' scripts/test/install $(BIN) $(VERSION) $(COMMIT)

dist: build ## build a release in dist/: binaries, packages, images, man pages, completions, SBOM, checksums
	$(NEEDS) go
	@GO='$(GO)' scripts/release/dist $(BIN) $(VERSION) $(COMMIT) dist $(PLATFORMS)

release: build ## check the version numbers, run make test-release and make dist, and save the compatibility baseline: make release VERSION=1.0.0
	$(NEEDS) go
	@scripts/release/check-versions $(VERSION)
	$(MAKE) test-release
	$(MAKE) dist VERSION=$(VERSION)
	$(GO) test -vet=off ./cmd/tollgate -run 'NothingGoes|ReleasedData' -released.binary '$(abspath $(BIN))' -released.name $(VERSION)

docs: references ## regenerate the reference tables and benchmark figures, and check the docs' links, commands and examples
	$(NEEDS) go
	$(GO) test ./node/reference -update
	$(GO) -C bench test . -run Published -update
	$(GO) test ./scripts/test/docs -run 'Command|Comments|Errors|Messages|Sign|Named|Words'

generate: ## regenerate the code for .proto files (requires protoc)
	$(NEEDS) go protoc
	mkdir -p bin
	$(GO) build -o bin/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	PATH="$(CURDIR)/bin:$$PATH" protoc --go_out=. --go_opt=paths=source_relative \
		--go-grpc_out=. --go-grpc_opt=paths=source_relative cluster/clusterpb/cluster.proto

clean: ## remove build output
	rm -rf bin dist
