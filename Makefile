# `make help` lists what there is. Everything that is made goes to .cache/, which is safe to delete.

GO            ?= go
GOLANGCI_LINT := github.com/golangci/golangci-lint/v2/cmd/golangci-lint@v2.15.0
ACTIONLINT    := github.com/rhysd/actionlint/cmd/actionlint@v1.7.7
GOTESTSUM     := gotest.tools/gotestsum@v1.13.0
ENVOY_GATEWAY := github.com/envoyproxy/gateway/cmd/envoy-gateway@v1.9.1
ISTIOD        := istio.io/istio/pilot/cmd/pilot-discovery@v0.0.0-20260827124520-eed52ebb66ad
CONTOUR       := github.com/projectcontour/contour@v1.33.8
KUBE_ROUTER   := github.com/cloudnativelabs/kube-router/v2/cmd/kube-router@v2.1.0
VERSION       ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
IMAGE         ?= ratelimit:$(VERSION)
FUZZTIME      ?= 20s
FOR           ?= 10m
POLICIES      ?= docs/guides/per-user.yaml

BIN  := .cache/bin

# `make test` runs every test without a build tag. A test that must stay out of it has one of these:
#   slow           it takes long, or needs more than Redis and Envoy. `make test-all` runs it
#   alone          it measures times, which other tests would lengthen. `make test-all` runs it last, if it names the package
#   controlplane   it needs a control plane that takes ten minutes to build, and has a target of its own
# test/arch checks that the targets reach every test.
TAGS := slow,alone,controlplane
# This is `go test`, with a line for each package as soon as that is done.
TEST := $(BIN)/gotestsum --format pkgname --format-hide-empty-pkg --hide-summary skipped --
# The race detector runs the product's own tests a second time. It would only slow down these, which use one goroutine.
SEQUENTIAL := ./internal/chart ./internal/match ./internal/tools/generate ./internal/tools/lint ./internal/tools/yamledit \
              ./internal/yamlfile ./pkg/limit ./pkg/policy
CONCURRENT  = $(filter-out $(shell $(GO) list $(SEQUENTIAL)),$(shell $(GO) list ./cmd/... ./internal/... ./pkg/...))

.DEFAULT_GOAL := help
.PHONY: help run try quick test test-all check build lint vet tidy api cross workflows fmt docs contour gateway istio kubernetes bench matrix microbench fuzz simulate image compose release clean

help: ## Show this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | awk -F'\t' '{printf "  make %-10s %s\n", $$1, $$2}'

run: build ## Try it: service, Envoy and backends on this machine; REDIS=1 keeps the limits in Redis, QUOTAS=1 shows quotas
	@scripts/envoy.sh >/dev/null
	@$(GO) build -o $(BIN)/trial ./tools/trial
	@exec $(BIN)/trial run --ratelimit $(BIN)/ratelimit $(if $(REDIS),--redis) $(if $(QUOTAS),--quotas deploy/envoy/quotas.yaml)

try: build ## Run Envoy, the service and a backend with POLICIES=file-or-directory, as the guides do; REDIS=1 adds Redis
	@scripts/envoy.sh >/dev/null
	@$(GO) build -o $(BIN)/trial ./tools/trial
	@exec $(BIN)/trial try --ratelimit $(BIN)/ratelimit --policies "$(POLICIES)" $(if $(REDIS),--redis)

build: ## Build the service into .cache/bin
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-s -w -X main.version=$(VERSION)' -o $(BIN)/ratelimit ./cmd/ratelimit

quick: $(BIN)/gotestsum ## Run the tests for daily work, in about a minute; those that need Redis only if it is installed
	$(TEST) -short ./cmd/... ./internal/... ./pkg/... ./scripts/...

# Most tests wait for Redis or Envoy, so more of them run at a time than a small machine has cores.
test: $(BIN)/gotestsum ## Run the main tests, on real Redis and Envoy; needs Go, Python, Redis and curl, and no root
	scripts/needs.sh redis-server redis-cli curl
	scripts/envoy.sh
	$(TEST) -shuffle=on -p 4 -parallel 4 ./...

test-all: export GORACE = atexit_sleep_ms=0
test-all: $(BIN)/gotestsum $(BIN)/helm ## Run those, the slow ones, the race detector and fuzzing; needs Docker, Prometheus, Chromium and namespaces
	scripts/needs.sh redis-server redis-cli curl gcc jq ip promtool chromium dockerd docker-compose
	scripts/envoy.sh
	$(TEST) -tags slow -shuffle=on -timeout 15m ./...
	@echo "The tests of cmd, internal and pkg, with the race detector"
	@$(TEST) -tags slow -race -shuffle=on -timeout 20m -skip Fit100Columns $(CONCURRENT)
	$(TEST) -race -shuffle=on -run 'TestSource|TestLoad' ./pkg/policy
	scripts/fuzz.sh 2000x blind # a count: at the end of a duration, Go sometimes reports its own deadline as a failure
	$(TEST) ./test/model -run TestGeneratedHistories/embedded -steps 30000
	$(TEST) ./test/model -skip TestGeneratedHistories/embedded -steps 20000
	$(GO) test ./test/simulation -run TestSeeds -seed 100 -seeds 500
	ENVOY=$$(scripts/envoy.sh 1.36.4) $(TEST) -tags slow -count 1 -parallel 4 ./test/generate # the oldest that generate supports
	$(TEST) -tags alone -race -shuffle=on -timeout 15m -p 1 -parallel 1 ./test/drill ./tools/trial

check: vet lint tidy api cross workflows ## Vet, lint, formatting, go.mod, the exported Go API on other systems too, GitHub workflows

vet:
	$(GO) vet -tags $(TAGS) ./...

lint: $(BIN)/golangci-lint
	$(BIN)/golangci-lint run ./...

tidy:
	$(GO) mod tidy -diff
	$(GO) mod verify

api:
	$(GO) test ./test/arch -run PublicAPI

# Programs that embed the public packages run on other systems too. The result is not used, so it is not optimized.
cross:
	for system in windows/amd64 darwin/arm64; do \
	  GOOS=$${system%/*} GOARCH=$${system#*/} $(GO) build -gcflags 'all=-N -l' ./pkg/... ./envoy ./scripts ./deploy/redis || exit; \
	done

workflows: $(BIN)/actionlint
	$(BIN)/actionlint .github/workflows/*.yaml

fmt: $(BIN)/golangci-lint ## Format the code
	$(BIN)/golangci-lint fmt ./...

docs: $(BIN)/helm ## Write what is generated: tables in docs/, deploy/istio, and deploy/kubernetes from the Helm chart
	$(GO) test -tags slow ./cmd/ratelimit ./internal/telemetry ./pkg/failure ./test/deploy -run 'Reference|Catalogue|Causes|Table|Manifests' -update

# Rebuilt when the Makefile, and so perhaps the pinned version, changes. It takes a minute or two, once.
$(BIN)/golangci-lint: Makefile
	GOBIN=$(abspath $(BIN)) $(GO) install $(GOLANGCI_LINT)
	@touch $@

$(BIN)/gotestsum: Makefile
	GOBIN=$(abspath $(BIN)) $(GO) install $(GOTESTSUM)
	@touch $@

$(BIN)/actionlint: Makefile
	GOBIN=$(abspath $(BIN)) $(GO) install $(ACTIONLINT)
	@touch $@

# For the tests of the Helm chart, and for releases.
$(BIN)/helm: Makefile
	GOBIN=$(abspath $(BIN)) $(GO) install helm.sh/helm/v4/cmd/helm@v4.3.2
	@touch $@

# PEER=/path/to/ratelimit runs them with envoyproxy/ratelimit, GATEWAY_FLAGS='-run Gateway/Redis' only some.
gateway: $(BIN)/envoy-gateway ## Run the tests under a real Envoy Gateway, which is built once, in ten minutes
	scripts/needs.sh redis-server ip
	$(GO) test -tags controlplane -count 1 $(GATEWAY_FLAGS) ./test/gateway

# Not rebuilt when the Makefile changes: remove it after a change of its version.
$(BIN)/envoy-gateway:
	GOBIN=$(abspath $(BIN)) $(GO) install $(ENVOY_GATEWAY)

# ISTIO_FLAGS='-v -run Istio/Both' runs only some.
istio: $(BIN)/pilot-discovery ## Run the generated resources under a real istiod, which is built once, in ten minutes
	scripts/needs.sh redis-server ip iptables
	$(GO) test -tags controlplane -count 1 $(ISTIO_FLAGS) ./test/istio

# Istio 1.31. Not rebuilt when the Makefile changes: remove it after a change of its version.
$(BIN)/pilot-discovery:
	CGO_ENABLED=0 GOBIN=$(abspath $(BIN)) $(GO) install -tags vtprotobuf,disable_pgv $(ISTIOD)

# CONTOUR_FLAGS='-v -run Contour/Limits' runs only some. Contour 1.33 comes with Envoy 1.38.
contour: $(BIN)/contour .cache/contour/crds.yaml ## Run the generated settings under a real Contour, which is built once; needs micromamba
	scripts/needs.sh redis-server ip
	ENVOY=$$(scripts/envoy.sh 1.38.3) $(GO) test -tags controlplane -count 1 -exec $(abspath test/contour/network.sh) $(CONTOUR_FLAGS) ./test/contour

# These two are not rebuilt when the Makefile changes: remove them after a change of a version.
$(BIN)/contour:
	CGO_ENABLED=0 GOBIN=$(abspath $(BIN)) $(GO) install $(subst @,/cmd/contour@,$(CONTOUR))

.cache/contour/crds.yaml: | $(BIN)/contour
	micromamba create --yes --quiet --prefix $(abspath $(@D)) --channel conda-forge kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16
	cp "$$($(GO) env GOMODCACHE)/$(CONTOUR)/examples/contour/01-crds.yaml" $@

# KUBERNETES_FLAGS='-run /SideBySide/EnvoyGateway' runs only some. CONTRIBUTING.md says how to get a shell in the cluster.
kubernetes: build $(BIN)/helm $(BIN)/envoy-gateway $(BIN)/kube-router ## Try the chart and Envoy Gateway in a real Kubernetes; needs root
	test/kubernetes/prepare.sh
	$(GO) test -tags controlplane -count 1 -v -parallel 4 -timeout 20m -exec $(abspath test/kubernetes/cluster.sh) $(KUBERNETES_FLAGS) ./test/kubernetes

$(BIN)/kube-router:
	GOBIN=$(abspath $(BIN)) $(GO) install $(KUBE_ROUTER)

# PEER=/path/to/ratelimit measures envoyproxy/ratelimit in the same rounds, and RELEASE=/path/to/ratelimit an earlier release in the floods.
# BENCH_FLAGS='-only latency' measures less. '-only flood' is bursts, overload and bystander; '-subject this' floods one service.
bench: build ## Measure latency, throughput, outages and floods (20 minutes) into docs/internals/benchmarks.md
	scripts/needs.sh redis-server
	@$(GO) build -o $(BIN)/bench ./tools/bench && exec $(BIN)/bench $(BENCH_FLAGS)

# MATRIX_FLAGS='-only sentinel' plays a part of it.
matrix: build ## Break Redis in every way, alone, under Sentinels and as a Cluster (10 minutes), into docs/internals/failure-matrix.md
	scripts/needs.sh redis-server
	@$(GO) build -o $(BIN)/matrix ./tools/matrix && exec $(BIN)/matrix $(MATRIX_FLAGS)

microbench: ## Run the benchmarks of single functions, and count the instructions of Redis and Envoy for a request
	scripts/needs.sh redis-server valgrind
	$(GO) test -run '^$$' -bench . -benchmem ./cmd/... ./internal/... ./pkg/... ./scripts/... ./tools/bench

fuzz: ## Run every fuzz target for FUZZTIME (20s) each
	scripts/fuzz.sh $(FUZZTIME)

# Without a package argument, go test shows the summary of a run that passes too.
simulate: ## Play new random histories of failures for FOR (10m), or SEEDS of them; findings are saved in .cache/findings
	scripts/needs.sh redis-server
	$(GO) -C test/simulation test -run TestSeeds -timeout 0 -seed 0 $(if $(SEEDS),-seeds $(SEEDS),-for $(FOR))

image: ## Build the container image
	docker build --target ratelimit --build-arg VERSION=$(VERSION) -t $(IMAGE) .

# Docker has Compose as a plugin (docker compose) or as a program of its own (docker-compose).
COMPOSE = $(shell docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)

compose: ## Bring up docker-compose.yaml: the same trial in containers, with Redis; SETUP=ha or cluster for more of it
	VERSION=$(VERSION) $(COMPOSE) $(if $(SETUP),--env-file deploy/compose/$(SETUP).env) up --build

release: $(BIN)/helm ## Build programs, images, Helm chart, SBOM and checksums into .cache/release
	scripts/needs.sh buildah
	scripts/release.sh $(VERSION)

clean: ## Delete .cache
	rm -rf .cache
