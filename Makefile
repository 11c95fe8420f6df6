# Needs Go, make, bash, and a C compiler for the race detector. CONTRIBUTING.md describes the targets.

MODULES := $(patsubst %/go.mod,%,$(wildcard */go.mod internal/test/*/go.mod internal/test/clients/*/go.mod))
ADAPTERS := leatotel watermill
STATICCHECK := go tool -modfile=$(CURDIR)/tools/go.mod staticcheck

# each runs a command ($2) in each of some directories ($1).
each = @for d in $1; do echo "cd $$d && $2"; (cd $$d && $2) || exit 1; done

.PHONY: test check gofmt tidy vet lint race race-slow adapters quickstart two-clients soak dialed examples modules fuzz \
	test-clients test-upgrade check-dashboard check-console check-deploy torture years torture-netns \
	torture-power torture-stopped scale stored bench results matrix api site

# The gate: deterministic checks that every change must pass.

test:
	go test ./...

check:
	.ci/run

gofmt:
	@files=$$(gofmt -l .); if [ -n "$$files" ]; then echo "run gofmt -w on:"; echo "$$files"; exit 1; fi

tidy:
	$(call each,. $(MODULES),go mod tidy -diff)

vet:
	$(call each,. $(MODULES),go vet ./...)

lint:
	$(call each,. $(MODULES),$(STATICCHECK) ./...)

# These packages mostly simulate clusters or long periods, and are the slowest under the race detector. The soak runs them.
RACE_SLOW := /(cmd/leat|console|mirror|replication/replicationtest|internal/(backup/archive|cluster|store)|internal/test/(archtest|availability|compattest|damage|doctest|seams|torture|unattended|e2e/(aggregate|degraded|dialed|lifecycle|privacy|remote|streams|table|topic)))$$

# The timers of a synctest bubble share one context of the race detector, which crashes if two of them fire in parallel
# (go.dev/issue/78156). On one CPU they cannot, and the detector still reports accesses that nothing orders.
# The tests run one at a time, because a busy bubble would starve the tests on the real clock.
RACE_TEST := go test -race -cpu 1 -parallel 1 -vet=off

race:
	@echo "go test -race, without the packages of race-slow"
	@$(RACE_TEST) -timeout 20m $$(go list ./... | grep -Ev '$(RACE_SLOW)')

race-slow:
	$(RACE_TEST) -count=1 -timeout 1h $$(go list ./... | grep -E '$(RACE_SLOW)')

adapters:
	$(call each,$(ADAPTERS) tools,go test ./...)

quickstart:
	go run ./examples/quickstart

GATE_SCENARIOS := create,none,zstd,idempotent,from-start,group-classic,group-consumer,commit-resume,share,admin,transactions
two-clients:
	$(MAKE) test-clients CLIENTS='-target standalone -only franz-go,kafka-clients -scenarios $(GATE_SCENARIOS)'

# The soak, and the targets that it is made of. SEED=0 draws a new seed.

SEED ?= 0
SEEDS ?= 10
DURATION ?= 30s
RACE ?=
SOAK_TEST := LEAT_SOAK=1 go test $(RACE) -count=1 -v -timeout 0

# make soak PARTS='torture fuzz' SEED=7
PARTS ?=
soak:
	@SEED=$(SEED) tools/soak.sh $(PARTS)

# The end-to-end tests on Logs from leat.Dial. internal/test/e2e/fixture/exceptions.go has the reasons for what is left out.
E2E := ./internal/test/e2e
DIALED_LIFECYCLE := $(patsubst %,$(E2E)/lifecycle/%_test.go,callback closed hooks misuse)
DIALED_TEST := LEAT_E2E_DIAL=1 $(if $(RACE),$(RACE_TEST),go test) -count=1
dialed:
	$(DIALED_TEST) -timeout 30m $$(go list $(E2E)/... | grep -Ev '/(degraded|dialed|kafka|lifecycle|remote)$$')
	$(DIALED_TEST) $(E2E)/lifecycle -run "^($$(sed -n 's/^func \(Test[^(]*\).*/\1/p' $(DIALED_LIFECYCLE) | paste -sd '|' -))$$"

# Each example checks its own outcome.
examples:
	@for dir in $(sort $(dir $(wildcard examples/*/*.go))); do echo "go run ./$$dir"; go run ./$$dir || exit 1; done
	$(call each,$(patsubst %/example/main.go,%,$(wildcard */example/main.go)),go run ./example)

modules:
	$(call each,$(MODULES),go test ./...)

# make fuzz FUZZTIME=10m FUZZJOBS=4 FUZZONLY=recordbatch
FUZZTIME ?= 5s
fuzz:
	FUZZTIME=$(FUZZTIME) tools/fuzz.sh

# make test-clients CLIENTS='-only sarama,kafka-clients -v'; see docs/reference/clients.md.
CLIENTS ?=
test-clients:
	cd internal/test/clients/run && go run . $(CLIENTS)

# OLD=COMMIT upgrades from that commit instead of the previous release.
test-upgrade:
	tools/upgrade.sh $(OLD)

check-dashboard:
	LEAT_SOAK=1 go test -count=1 ./deploy/dashboard

# make check-console PICTURES=docs/console also replaces the screenshots in the docs.
PICTURES ?=
check-console:
	LEAT_CHECK_CONSOLE=1 go test -count=1 -run '^TestBrowser' ./console -leat.pictures='$(if $(PICTURES),$(abspath $(PICTURES)))'

check-deploy:
	LEAT_CHECK_DEPLOY=1 go test -count=1 -v -timeout 30m ./deploy

# make torture SEEDS=200 SEED=1 DURATION=30s FAULTS=kill-leader,isolate; DURATION=0 injects each fault once.
FAULTS ?=
torture:
	$(SOAK_TEST) ./internal/test/torture -run 'TestTorture$$' -leat.torture-seeds=$(SEEDS) -leat.torture-seed=$(SEED) -leat.torture-duration=$(DURATION) -leat.torture-faults=$(FAULTS)

years:
	$(SOAK_TEST) ./internal/test/torture -run 'TestYears$$' -leat.years-seed=$(SEED) -leat.years-duration=$(DURATION)

torture-netns:
	$(SOAK_TEST) ./internal/test/torture -run 'TestNetworkNamespaces$$' -leat.torture-seed=$(SEED) -leat.torture-duration=$(DURATION)

torture-power:
	cd internal/test/power && $(SOAK_TEST) . -run 'TestPower$$' -leat.power-seeds=$(SEEDS) -leat.power-seed=$(SEED) -leat.power-duration=$(DURATION)

STOPPED ?= 30s
torture-stopped:
	$(SOAK_TEST) ./internal/test/torture -run 'TestStoppedProcesses$$' -leat.stopped=$(STOPPED)

# make scale SCALE='-size 1TiB'; make scale SCALE='-real -size 30GiB -dir /data'; see bench/README.md.
SCALE ?=
scale:
	go run ./internal/test/scale $(SCALE)

# Other targets.

# make stored RELEASE=v1.2.3 writes the directories and buckets that all later versions must open.
stored:
	go test ./internal/test/compattest -run 'TestWrite(Directories|Buckets)$$' -v -leat.release=$(RELEASE)

# make bench BENCH=Produce BENCHTIME=5s
BENCH ?= .
BENCHTIME ?= 1s
bench:
	cd bench && go test -run '^$$' -bench '$(BENCH)' -benchtime $(BENCHTIME) -timeout 0 ./...

# Measures leat and its peers, and rewrites the tables of bench/RESULTS.md and README.md.
# make results RESULTS='-only ^kafka/'; see bench/README.md.
RESULTS ?=
results:
	cd bench && go run ./results $(RESULTS)

MATRIX ?= .
matrix:
	cd bench && go test ./matrix -v -count 1 -timeout 0 -matrix '$(MATRIX)'

# Rewrites docs/api.txt after an intended change of the exported API.
api:
	go test ./internal/test/apitest -update

# Builds the manual as a site with search, in dist/site.
site:
	tools/site/build.sh
