package main

import (
	"fmt"
	"math"
	"strings"
)

// latencyChartFile is the path of the latency curves, relative to the bench directory.
const latencyChartFile = "latency.svg"

// The layout of a plot, in pixels. Its vertical axis is logarithmic, from 0.1 ms to 1,000 ms.
const (
	plotWidth, plotHeight = 340, 240
	plotLeft, plotTop     = 64, 44
	lowestPower, decades  = -1, 4
)

var curveColors = map[string]string{"leat": "#0969da", "file": "#1f2328", "disk": "#afb8c1", "jetstream": "#bc4c00"}

// latencyChart returns an SVG image with one plot for p50 and one for p99, and a curve for each system in both.
func latencyChart(s *samples) string {
	const width, height = 2 * panelWidth, plotTop + plotHeight + 84
	var b strings.Builder
	openImage(&b, width, height)
	systems := append([]string{"leat"}, latencySystems...)
	for i, percentile := range []string{"p50", "p99"} {
		fmt.Fprintf(&b, `<g transform="translate(%d %d)">`+"\n", plotLeft+i*panelWidth, plotTop)
		fmt.Fprintf(&b, `<text y="-18" font-weight="bold">%s latency in ms; lower is better</text>`+"\n", percentile)
		drawAxes(&b)
		for row, system := range systems {
			var points []string
			for n, rate := range latencyRates {
				benchmark := fullName(endToEnd(rate), system)
				if s.overloaded(benchmark) {
					fmt.Fprintf(&b, `<text x="%d" y="%d" text-anchor="middle" fill="%s">overloaded</text>`, plotX(n), 14*(len(systems)-row), curveColors[system])
				} else if _, ms := summarize(s.values[series{benchmark, percentile + "-us"}], 1e3, false); ms > 0 {
					points = append(points, fmt.Sprintf("%d,%d", plotX(n), plotY(ms)))
					fmt.Fprintf(&b, `<circle cx="%d" cy="%d" r="3" fill="%s"/>`, plotX(n), plotY(ms), curveColors[system])
				}
			}
			fmt.Fprintf(&b, `<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`+"\n", strings.Join(points, " "), curveColors[system])
		}
		b.WriteString("</g>\n")
	}
	for i, system := range systems {
		x := plotLeft + i*labelWidth
		fmt.Fprintf(&b, `<rect x="%d" y="%d" width="20" height="3" fill="%s"/><text x="%d" y="%d">%s</text>`+"\n",
			x, height-margin-6, curveColors[system], x+26, height-margin, systemLabels[system])
	}
	b.WriteString("</svg>\n")
	return b.String()
}

func drawAxes(b *strings.Builder) {
	for i, tick := range [decades + 1]string{"0.1", "1", "10", "100", "1,000"} {
		ms := math.Pow10(lowestPower + i)
		fmt.Fprintf(b, `<path d="M0 %dh%d" stroke="#d1d9e0"/><text x="-8" y="%d" text-anchor="end">%s</text>`+"\n", plotY(ms), plotWidth, plotY(ms)+4, tick)
	}
	for n, rate := range latencyRates {
		fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="middle">%s</text>`+"\n", plotX(n), plotHeight+20, figure(float64(rate)))
	}
	fmt.Fprintf(b, `<text x="%d" y="%d" text-anchor="middle" fill="#59636e">records of 1 KiB per second</text>`+"\n", plotWidth/2, plotHeight+40)
}

// plotX returns the position of the nth rate.
func plotX(n int) int { return (2*n + 1) * plotWidth / (2 * len(latencyRates)) }

// plotY returns the position of a latency. One outside the axis is drawn at its end.
func plotY(ms float64) int {
	return int(math.Round(plotHeight * (1 - min(max((math.Log10(ms)-lowestPower)/decades, 0), 1))))
}
