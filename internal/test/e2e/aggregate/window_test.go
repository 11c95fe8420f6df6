package aggregate

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestWindowsDivideTime(t *testing.T) {
	testenv.Sequential(t)
	windows := map[string]leat.Window{"7 minutes": leat.Every(7 * time.Minute), "week": leat.Every(168 * time.Hour)}
	for _, name := range []string{"UTC", "Europe/Berlin", "America/Asuncion", "America/Havana", "Pacific/Apia", "Asia/Kathmandu", "Australia/Lord_Howe"} {
		zone, err := time.LoadLocation(name)
		require.NoError(t, err)
		windows["days "+name], windows["months "+name] = leat.Days(zone), leat.Months(zone)
	}
	for name, w := range windows {
		for at := time.Date(2011, 1, 1, 0, 10, 0, 0, time.UTC); at.Year() < 2018; at = at.Add(7 * time.Hour) {
			start, end := w.Start(at), w.End(at)
			if start.After(at) || !end.After(at) || w.Start(end) != end || w.Start(end.Add(-1)) != start || w.End(start.Add(-1)) != start {
				t.Fatalf("%s at %v: %v to %v", name, at, start, end)
			}
		}
	}
	at := time.Date(2026, 3, 29, 12, 0, 0, 0, time.UTC)
	require.Equal(t, time.Date(2026, 3, 26, 0, 0, 0, 0, time.UTC), windows["week"].Start(at)) // the epoch was a Thursday
	require.Equal(t, 23*time.Hour, windows["days Europe/Berlin"].End(at).Sub(windows["days Europe/Berlin"].Start(at)))
	require.Equal(t, time.Date(2026, 3, 31, 22, 0, 0, 0, time.UTC), windows["months Europe/Berlin"].End(at))
	for _, invalid := range []leat.Window{{}, leat.Every(-1), leat.Days(nil)} {
		require.Panics(t, func() { invalid.Start(at) })
	}
}
