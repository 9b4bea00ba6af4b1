# make help lists the targets.

GO      ?= go
BIN     := bin/tollgate
VERSION := $(shell scripts/version)
COMMIT  := $(shell git rev-parse --short=12 HEAD 2>/dev/null)$(shell git diff --quiet HEAD 2>/dev/null || echo +dirty)
RELEASE := -trimpath -ldflags '-s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)'
# The first line of a target that needs something says what is missing, and how to get it.
NEEDS   = @GO='$(GO)' scripts/needs $@
SEEDS    := 20000
FROM     := 1
DURATION := 3m
SEED     := 1
KILLS    := 50
PICTURES :=
# Modules of their own, so that the gateway does not depend on what they need: the
# benchmarks, and the tests against other products.
OTHERS   := scripts/counterparts
MODULES  := bench $(OTHERS)
PLATFORMS := linux/arm64 linux/amd64 darwin/arm64 darwin/amd64
# All targets build as RELEASE does, so that each package is compiled once.
export CGO_ENABLED ?= 0
export GOFLAGS := -trimpath $(filter-out -trimpath,$(GOFLAGS))
GOFILES = $(shell git ls-files --cached --others --exclude-standard '*.go' | grep -v '\.pb\.go$$')

.PHONY: help build run demo test race simulate soak chaos failover console check format vet staticcheck arrows references tidy bench bench-peers micro bench-diff scale image test-docker test-install dist release docs generate clean FORCE

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "  %-12s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

build: ## build bin/tollgate
	$(NEEDS) go
	CGO_ENABLED=0 $(GO) build $(RELEASE) -o $(BIN) ./cmd/tollgate

bin/tollgate-bench: FORCE
	$(NEEDS) go
	CGO_ENABLED=0 $(GO) -C bench build $(RELEASE) -o ../$@ ./tollgate-bench

run: build ## three nodes and a demo API on this machine, until Ctrl-C: make run [BASE_PORT=7000]
	@exec $(BIN) dev --nodes 3 $(if $(BASE_PORT),--port $$(($(BASE_PORT) + 1001)))

demo: build ## the same, checked and over: exactly the quota is admitted
	$(NEEDS) go
	@$(GO) run ./scripts/demo $(BIN)

# Most tests wait for something, so more of them run at once than there are cores.
test: ## tests of every kind, in a few minutes
	$(NEEDS) go git bash curl openssl
	$(GO) test -vet=off -short -parallel 8 -timeout 10m ./...
	$(GO) -C bench test -vet=off -short -parallel 8 -timeout 10m ./...

# The first line tests what goroutines share; -exec has programs that these tests build be those of
# a release. The next two have what "make test" leaves out and the race detector would spoil, then
# come other products. vet is a target of its own.
race: ## all tests with the race detector, and what is too long for make test
	$(NEEDS) go race git bash curl openssl
	CGO_ENABLED=1 $(GO) test -race -vet=off -exec 'env CGO_ENABLED=0' -parallel 4 -timeout 20m $$($(GO) list ./... | grep -v -e /scripts/ -e /chaos$$ -e /store/catalog$$ -e /store/quota$$)
	$(GO) test -vet=off -timeout 40m -run 'Flood|Simulation|Region|Agreement|Commands' ./store/quota ./cluster/ledger ./cluster/concurrency ./proxy ./scripts/docs
	$(GO) -C bench test -vet=off -timeout 20m -run 'Cluster|LameDuck|Soak' ./rig ./soak ./regions
	$(GO) test -vet=off -timeout 20m ./cmd/tollgate/internal/chaos
	$(GO) -C $(OTHERS) test -vet=off -timeout 20m ./...

simulate: ## more schedules of the simulations: make simulate SEEDS=100000 [FROM=1]
	$(NEEDS) go
	$(GO) test -timeout 0 -v -run 'TestSimulation$$|TestRegions$$' ./cluster/ledger ./cluster/concurrency -seed $(FROM) -seeds $(SEEDS)

soak: ## calls of every kind at once, and what the node takes afterwards: make soak [DURATION=3m]
	$(NEEDS) go
	$(GO) -C bench test -timeout 0 -v ./soak -soak.duration $(DURATION)

chaos: ## real processes, killed, stopped and cut off for minutes: make chaos [DURATION=3m] [SEED=1]
	$(NEEDS) go
	$(GO) test -timeout 0 -v ./cmd/tollgate/internal/chaos -chaos.duration $(DURATION) -chaos.seed $(SEED)

failover: ## what is felt of kills of the leader under load: make failover [KILLS=50]
	$(NEEDS) go
	$(GO) test -timeout 0 -run - -bench Failover -benchtime $(KILLS)x ./cmd/tollgate/internal/chaos

console: ## the console in Chromium; its pictures: make console [PICTURES=docs/images]
	$(NEEDS) go
	$(GO) -C $(OTHERS) test -timeout 10m -v ./console -pictures '$(abspath $(PICTURES))'

check: format vet staticcheck arrows references tidy test race ## what CI runs

format: ## fails on files that gofmt would change
	$(NEEDS) go git
	@test -z "$$(gofmt -l $(GOFILES))" || { echo 'not formatted (gofmt -w):'; gofmt -l $(GOFILES); exit 1; }

vet: ## go vet
	$(NEEDS) go
	$(GO) vet ./...
	@for module in $(MODULES); do echo $(GO) -C $$module vet ./...; $(GO) -C $$module vet ./... || exit 1; done

staticcheck: ## staticcheck, pinned in go.mod
	$(NEEDS) go
	$(GO) tool staticcheck ./...
	@check=$$($(GO) tool -n staticcheck); for module in $(MODULES); do echo staticcheck: $$module; (cd $$module && $$check ./...) || exit 1; done

arrows: ## packages import only what the house allows
	$(NEEDS) go
	$(GO) run ./scripts/arrows

references: ## what comments and pages cite is there: links, anchors, names in the code
	$(NEEDS) go git
	$(GO) run ./scripts/references

tidy: ## fails if go mod tidy would change anything
	$(NEEDS) go
	$(GO) mod tidy -diff
	@for module in $(MODULES); do $(GO) -C $$module mod tidy -diff || exit 1; done

bench: build bin/tollgate-bench ## measure it under load, beside the peers that are installed, in under ten minutes
	bin/tollgate-bench run --out bench/results --page bench/RESULTS.md

bench-peers: ## install the peers that bench measures, as far as they are to be had
	@scripts/bench-peers

micro: ## the benchmarks beside the code
	$(NEEDS) go
	$(GO) test -run '^$$' -bench . -skip Scale -benchmem ./...
	$(GO) -C bench test -run '^$$' -bench . -benchmem ./load

bench-diff: ## the benchmarks beside the code against a commit: make bench-diff [BASE=HEAD~1] [BENCH=.] [PKGS=...]
	@BASE='$(BASE)' BENCH='$(BENCH)' PKGS='$(PKGS)' scripts/bench-diff

scale: ## simulate 3 to 200 nodes and up to a million counters (bench/SCALE.md)
	$(NEEDS) go
	$(GO) test ./cluster/ledger -run '^$$' -bench Scale -benchtime 1x -timeout 0

image: build ## the container image tollgate:VERSION, from scratch, around bin/tollgate
	$(NEEDS) docker
	@scripts/image $(BIN) tollgate:$(subst +,-,$(VERSION)) $(VERSION) $(COMMIT)

test-docker: ## three nodes in containers that are killed, cut off, lost and recovered, judged to the call
	@docker info >/dev/null 2>&1 && $(MAKE) --no-print-directory image || true
	@scripts/test-docker $(BIN) tollgate:$(subst +,-,$(VERSION))

test-install: build ## install Tollgate from the binary, the package, the image and the source, and call an API each time
	$(NEEDS) go git curl
	@GO='$(GO)' scripts/test-install $(BIN) $(VERSION) $(COMMIT)

dist: build ## a release in dist/: binaries, packages, images, man pages, completions, SBOM, checksums
	$(NEEDS) go
	@GO='$(GO)' scripts/dist $(BIN) $(VERSION) $(COMMIT) dist $(PLATFORMS)

release: build ## check that number, changelog and chart agree, make dist, and keep what tests compare with: make release VERSION=1.0.0
	$(NEEDS) go
	@scripts/release $(VERSION)
	$(MAKE) dist VERSION=$(VERSION)
	$(GO) test -vet=off ./cmd/tollgate -run 'NothingGoes|ReleasedData' -released.binary '$(abspath $(BIN))' -released.name $(VERSION)

docs: references ## write the tables of the pages, and check links, anchors, commands and examples of all pages
	$(NEEDS) go
	$(GO) test ./node/reference -update
	$(GO) test ./scripts/docs -run 'Command|Comments|Errors|Messages|Sign|Named|Words'

generate: ## the code made from .proto files; needs protoc
	$(NEEDS) go protoc
	mkdir -p bin
	$(GO) build -o bin/ google.golang.org/protobuf/cmd/protoc-gen-go google.golang.org/grpc/cmd/protoc-gen-go-grpc
	PATH="$(CURDIR)/bin:$$PATH" protoc --go_out=. --go_opt=paths=source_relative \
		--go-grpc_out=. --go-grpc_opt=paths=source_relative cluster/clusterpb/cluster.proto

clean: ## remove what was built
	rm -rf bin dist
