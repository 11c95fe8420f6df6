package cron

import (
	"slices"
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// The calendar describes days without the package's rules, by looking at the other days of their month.

func monthOf(t time.Time, keep func(time.Time) bool) (days []int) {
	for d := t.AddDate(0, 0, 1-t.Day()); d.Month() == t.Month(); d = d.AddDate(0, 0, 1) {
		if keep(d) {
			days = append(days, d.Day())
		}
	}
	return days
}

func always(time.Time) bool { return true }

func on(days ...time.Weekday) func(time.Time) bool {
	return func(t time.Time) bool { return slices.Contains(days, t.Weekday()) }
}

func days(days ...int) func(time.Time) bool {
	return func(t time.Time) bool { return slices.Contains(days, t.Day()) }
}

func firstOf(months ...time.Month) func(time.Time) bool {
	return func(t time.Time) bool { return t.Day() == 1 && slices.Contains(months, t.Month()) }
}

func either(a, b func(time.Time) bool) func(time.Time) bool {
	return func(t time.Time) bool { return a(t) || b(t) }
}

// nth counts the days of a kind from 1, or from the month's end if n is negative.
func nth(n int, kind func(time.Time) bool) func(time.Time) bool {
	return func(t time.Time) bool {
		all := monthOf(t, kind)
		i := slices.Index(all, t.Day())
		return i >= 0 && (i == n-1 || i == len(all)+n)
	}
}

var workday = on(1, 2, 3, 4, 5)

func workdayNearest(day int) func(time.Time) bool {
	return func(t time.Time) bool {
		return day <= len(monthOf(t, always)) &&
			t.Day() == slices.MinFunc(monthOf(t, workday), func(a, b int) int { return max(a-day, day-a) - max(b-day, day-b) })
	}
}

// quarters returns times of day, in quarters of an hour.
func quarters(from, to, step int) (all []int) {
	for q := from; q <= to; q += step {
		all = append(all, q)
	}
	return all
}

func TestNextFollowsTheCalendar(t *testing.T) {
	testenv.SkipUnderRace(t, "has one goroutine")
	const quarter, perDay = 15 * 60, 96
	type form struct {
		day      func(time.Time) bool
		quarters []int
	}
	forms := map[string]form{
		"@hourly": {always, quarters(0, 95, 4)}, "@daily": {always, []int{0}}, "@MIDNIGHT": {always, []int{0}}, "@weekly": {on(0), []int{0}},
		"@monthly": {days(1), []int{0}}, "@yearly": {firstOf(1), []int{0}}, "@annually": {firstOf(1), []int{0}},
		"*/15 * * * sun": {on(0), quarters(0, 95, 1)}, "15/30 */6 * * *": {always, []int{1, 3, 25, 27, 49, 51, 73, 75}},
		"0-30/15 0-3 * * *": {always, []int{0, 1, 2, 4, 5, 6, 8, 9, 10, 12, 13, 14}}, " 45\t23,01  * * * ": {always, []int{7, 95}},
	}
	for fields, day := range map[string]func(time.Time) bool{
		"* * *": always, "? * ?": always, "31 * *": days(31), "1,,15 * ?": days(1, 15), "10-20/5 * *": days(10, 15, 20), "*/10 * *": days(1, 11, 21, 31),
		"29/2 * *": days(29, 31), "1 jan,JUL *": firstOf(1, 7), "1 */3 *": firstOf(1, 4, 7, 10), "1 oct-dec *": firstOf(10, 11, 12), "1 2/99 *": firstOf(2),
		"29 2 *": func(t time.Time) bool { return t.Month() == 2 && t.Day() == 29 },
		"L * *":  nth(-1, always), "l-2 * *": nth(-3, always), "L-30 * *": nth(-31, always), "LW * *": nth(-1, workday), "1,L * *": either(days(1), nth(-1, always)),
		"1W * *": workdayNearest(1), "2W * *": workdayNearest(2), "15w * *": workdayNearest(15), "30W * *": workdayNearest(30), "31W * *": workdayNearest(31),
		"* * 0": on(0), "* * 7": on(0), "* * MON-FRI": workday, "* * 1-7": always, "* * 0-7": always, "* * sat-sun": on(6, 0), "* * 5-0": on(5, 6, 0),
		"* * sun-sun": on(0), "* * 7-7": on(0), "* * */2": on(0, 2, 4, 6), "* * 1/2": on(1, 3, 5), "* * 1-7/2": on(1, 3, 5, 0), "* * tue,4": on(2, 4),
		"* * 5L": nth(-1, on(5)), "* * FRIL": nth(-1, on(5)), "* * 7l": nth(-1, on(0)), "* * 1#2": nth(2, on(1)), "* * 7#1": nth(1, on(0)), "* * 5#5": nth(5, on(5)),
		"? * sat#4,0L": either(nth(4, on(6)), nth(-1, on(0))), "13 * 5": either(days(13), on(5)), "L * 1#1": either(nth(-1, always), nth(1, on(1))),
	} {
		forms["30 2 "+fields] = form{day, []int{10}}
	}

	start := time.Date(2011, 1, 1, 0, 0, 0, 0, time.UTC) // Samoa skipped a day of that year
	end, origin := start.AddDate(testenv.Size(2, 10), 0, 0), start.AddDate(0, 0, -2)
	readings := make(map[*time.Location][]int32) // for each quarter from start, in quarters from origin
	for _, name := range []string{"UTC", "Europe/Berlin", "America/Santiago", "Australia/Lord_Howe", "Pacific/Apia"} {
		zone, err := time.LoadLocation(name)
		require.NoError(t, err)
		for at := start.Unix(); at <= end.Unix(); at += quarter {
			_, offset := time.Unix(at, 0).In(zone).Zone()
			readings[zone] = append(readings[zone], int32((at+int64(offset)-origin.Unix())/quarter))
		}
	}
	for text, f := range forms {
		e, err := Parse(text)
		require.NoError(t, err, text)
		var matches []bool // by reading
		for d := origin; d.Before(end.AddDate(0, 0, 2)); d = d.AddDate(0, 0, 1) {
			today := make([]bool, perDay)
			for _, q := range f.quarters {
				today[q] = true
			}
			if !f.day(d) {
				clear(today)
			}
			matches = append(matches, today...)
		}
		hourly := text == "@hourly" || text == "*/15 * * * sun"
		for zone, readings := range readings {
			last, highest := start.In(zone), readings[0]
			for i, reading := range readings {
				due := hourly && i > 0 && matches[reading]
				for ; !hourly && highest < reading; highest++ {
					due = due || matches[highest+1]
				}
				if !due {
					continue
				}
				want := start.Add(time.Duration(i) * quarter * time.Second).In(zone)
				for _, after := range []time.Time{last, want.Add(-time.Millisecond)} {
					if got := e.Next(after); !got.Equal(want) {
						t.Fatalf("%q after %v: got %v, want %v", text, after, got, want)
					}
				}
				last = want
			}
			require.True(t, last.After(start) && e.Next(last).After(end), "%q after %v", text, last)
		}
	}
}

func TestNextFindsRareDates(t *testing.T) {
	for text, want := range map[string]string{"0 0 29 2 *": "2104-02-29", "0 0 * 2 3#5": "2108-02-29", "0 0 * 2 0#5": "2128-02-29", "0 0 30 2 *": "0001-01-01"} {
		e, err := Parse(text)
		require.NoError(t, err)
		require.Equal(t, want, e.Next(time.Date(2096, 3, 1, 0, 0, 0, 0, time.UTC)).Format(time.DateOnly), text)
	}
}

func TestParseNamesTheFault(t *testing.T) {
	for text, want := range map[string]string{
		"": "0 fields", "@reboot": "1 fields", "0 0 0 * * *": "6 fields", "60 * * * *": `"60" in field 1: "60" is not a value from 0 to 59`,
		"? * * * *": "field 1", "0 22-2 * * *": "ends before it starts", "0 0 * * fri-mon": "ends before it starts", "*/0 * * * *": "step", "1/2/3 * * * *": "step",
		"0 , * * *": "field 2 is an empty list", "0 0 0 * *": "from 1 to 31", "0 0 L-31 * *": "from 0 to 30", "0 0 W * *": "from 1 to 31", "0 0 1 1- *": "field 4",
		"0 0 * * 8": "from 0 to 7", "0 0 * * L": "from 0 to 7", "0 0 * * 5#6": "from 1 to 5", "0 0 * * 1-5#2": "from 0 to 7", "0 0 * * 1-x": "from 0 to 7",
		"0 0 */2 * 1": "disagree", "0 0 1 * */2": "disagree",
	} {
		_, err := Parse(text)
		require.ErrorContains(t, err, want, text)
	}
}

func FuzzNext(f *testing.F) {
	zone, err := time.LoadLocation("America/Santiago")
	require.NoError(f, err)
	for _, text := range []string{"*/5 1-3 L * ?", "@weekly", "0 0 30 2 *", " ", "0 * * 2 5#5", "0 0 15W * 7L"} {
		f.Add(text, int64(1_800_000_000_000))
	}
	f.Fuzz(func(t *testing.T, text string, millis int64) {
		if e, err := Parse(text); err == nil {
			after := time.UnixMilli(millis % (1 << 45)).In(zone)
			next := e.Next(after)
			require.True(t, next.IsZero() || next.After(after), next)
		}
	})
}
