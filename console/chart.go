package console

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/base/bytesize"
)

// The size of a chart in SVG units. The page scales it.
const (
	chartWidth  = 600
	chartHeight = 120
)

// chart is a line chart of the last minutes. It is rendered on the server and needs no script.
type chart struct {
	Title string
	Top   string // label of the y axis maximum
	From  string // label of the x axis start
	Lines []chartLine
}

// chartLine is one series of a chart.
type chartLine struct {
	Name string
	Now  string // the latest value
	Path string // SVG path
	Area string // Path closed down to the x axis; only for the first line
}

// point is a value at a time. An unknown value breaks the line.
type point struct {
	at    time.Time
	value float64
}

// newChart draws lines that end at now. format formats values, and thousand is the factor between
// their units: 1000 or 1024.
func newChart(title string, now time.Time, thousand float64, format func(float64) string, names []string, lines ...[]point) chart {
	top := 0.0
	for _, l := range lines {
		for _, p := range l {
			top = max(top, p.value)
		}
	}
	top = niceTop(top, thousand)
	span := time.Minute
	for _, l := range lines {
		if len(l) > 0 {
			span = min(max(span, now.Sub(l[0].at)), historySpan)
		}
	}
	c := chart{Title: title, Top: format(top), From: formatAgo(span)}
	for i, l := range lines {
		if len(l) == 0 {
			continue
		}
		line := chartLine{Name: names[i], Now: format(l[len(l)-1].value)}
		var b strings.Builder
		first, last, whole := 0.0, 0.0, true
		for j, p := range l {
			if p.value < 0 {
				whole = false
				continue
			}
			x := chartWidth * (1 - now.Sub(p.at).Seconds()/span.Seconds())
			y := chartHeight * (1 - p.value/top)
			b.WriteString(map[bool]string{true: "M", false: "L"}[j == 0 || l[j-1].value < 0])
			b.WriteString(strconv.FormatFloat(max(x, 0), 'f', 1, 64) + " " + strconv.FormatFloat(y, 'f', 1, 64))
			last = max(x, 0)
			if j == 0 {
				first = last
			}
		}
		line.Path = b.String()
		if i == 0 && whole {
			line.Area = line.Path + "L" + strconv.FormatFloat(last, 'f', 1, 64) + " 120L" + strconv.FormatFloat(first, 'f', 1, 64) + " 120Z"
		}
		c.Lines = append(c.Lines, line)
	}
	return c
}

// niceTop rounds f up to 1, 2, 5, 10, 20, … of a unit.
func niceTop(f, thousand float64) float64 {
	if f <= 1 {
		return 1
	}
	if f >= thousand {
		return thousand * niceTop(f/thousand, thousand)
	}
	ten := math.Pow(10, math.Floor(math.Log10(f)))
	for _, m := range []float64{1, 2, 5} {
		if f <= m*ten {
			return m * ten
		}
	}
	return 10 * ten
}

// rates returns a counter's per-second growth between samples. Samples without the counter are
// skipped, and a sample with a gap has an unknown rate.
func rates(samples []sample, of func(*sample) (n int64, ok, gap bool)) (out []point) {
	for i := 1; i < len(samples); i++ {
		a, ok, _ := of(&samples[i-1])
		b, ok2, gap := of(&samples[i])
		if d := samples[i].at.Sub(samples[i-1].at).Seconds(); gap {
			out = append(out, point{samples[i].at, unknown})
		} else if ok && ok2 && d > 0 {
			out = append(out, point{samples[i].at, float64(max(b-a, 0)) / d})
		}
	}
	return out
}

// charts returns the charts of the overview page.
func charts(samples []sample, now time.Time) []chart {
	stored := rates(samples, func(s *sample) (int64, bool, bool) { return s.stored, true, s.storedGap })
	read := rates(samples, func(s *sample) (int64, bool, bool) { return s.read, !s.past, s.readGap })
	in := rates(samples, func(s *sample) (int64, bool, bool) { return s.in, true, s.inGap })
	out := rates(samples, func(s *sample) (int64, bool, bool) { return s.out, !s.past && s.out >= 0, false })
	size := func(f float64) string { return bytesize.Format(int64(f)) + "/s" }
	count := func(f float64) string { return formatRate(f) + "/s" }
	return []chart{
		newChart("Records", now, 1000, count, []string{"stored", "committed by groups"}, stored, read),
		newChart("Bytes", now, 1024, size, []string{"stored", "read"}, in, out),
	}
}

// lagChart returns the chart of a group's lag.
func lagChart(samples []sample, group string, now time.Time) chart {
	var lag []point
	for _, s := range samples {
		if n, ok := s.groupLag[group]; ok {
			lag = append(lag, point{s.at, float64(n)})
		}
	}
	return newChart("Consumer lag", now, 1000, func(f float64) string { return formatCount(int64(f)) }, []string{"lag"}, lag)
}
