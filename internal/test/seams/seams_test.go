package seams

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestSeams(t *testing.T) {
	cli := buildCLI(t)
	for _, scenario := range testenv.Size(sampleScenarios, allScenarios)() {
		var names []string
		for _, e := range scenario {
			names = append(names, e.name)
		}
		t.Run(strings.Join(names, ","), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { play(newApp(t, cli), scenario) })
		})
	}
	t.Run("control", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) { control(newApp(t, cli)) })
	})
}

// play puts the application through the events.
func play(a *app, scenario []event) {
	for i, e := range scenario {
		a.t.Logf("event: %s", e.name)
		a.write() // the readers are still busy with this round when the event begins
		e.happen(a)
		a.settle()
		a.write()
		a.settle()
		a.awaitNoAlerts()

		// To save time in the gate, the interfaces take turns on a standalone Log.
		useAll := testenv.Soak() || a.isCluster
		for j, via := range interfaces {
			if useAll || j == i%len(interfaces) {
				require.NoError(a.t, a.check(via, a.topics()), "after %s", e.name)
			}
		}
	}
}

// sampleScenarios returns the scenarios of the gate: the events in the order of their table.
func sampleScenarios() [][]event { return [][]event{events} }

// allScenarios returns every ordered pair of events, and all events in some random orders.
func allScenarios() (scenarios [][]event) {
	for _, first := range events {
		for _, second := range events {
			scenarios = append(scenarios, []event{first, second})
		}
	}
	rng := rand.New(rand.NewPCG(testenv.Seed(), 0))
	for range 4 {
		all := slices.Clone(events)
		rng.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		scenarios = append(scenarios, all)
	}
	return scenarios
}

// control changes data without telling the oracle. Every interface must show the difference.
func control(a *app) {
	row := a.oracle.live("customers")[0]
	a.send(leat.Record{Topic: "customers", Key: []byte(row.key)})
	record := a.oracle.live("clicks")[0]
	a.send(leat.Record{Topic: "clicks", Key: []byte(record.key), Value: []byte(record.value)})

	changed := []topic{a.oracle.topics["customers"], a.oracle.topics["clicks"]}
	for _, via := range interfaces {
		readings, err := via.read(a, changed)
		require.NoError(a.t, err, via.name)
		require.GreaterOrEqual(a.t, len(readings), len(changed), via.name)
		for _, r := range readings {
			require.Error(a.t, a.oracle.check(r), "%s: %s of %s", via.name, r.how, r.topic)
		}
	}
}
