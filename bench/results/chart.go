package main

import (
	"fmt"
	"html"
	"slices"
	"strings"
)

// chartFile is the path of the chart, relative to the bench directory.
const chartFile = "results.svg"

// chartRows returns the panels of the chart. All are rates, so a longer bar is better.
func chartRows() []row {
	return []row{
		newRow("Embedded: produce 1 KiB", produce1KiB, rate, "jetstream-tuned", "disk"),
		newRow("Embedded: job queue", queuePlain, rate, "jetstream-tuned", "goqite"),
		newRow("Three embedded nodes: produce 1 KiB", clusterProduce, rate, "jetstream", "jetstream-tuned"),
		newRow("Three embedded nodes: 128 synchronous producers", clusterSync128, rate, "jetstream"),
		newRow("Kafka protocol: produce 1 KiB", wireProduce1KiB, rate, "kafka", "kafka-flush"),
		newRow("Kafka protocol: consume 1 KiB", wireConsume1KiB, rate, "kafka"),
	}
}

// The chart's layout, in pixels.
const (
	chartColumns            = 2
	margin, captionHeight   = 16, 28
	panelWidth, panelHeight = 420, 104
	labelWidth, longestBar  = 124, 230
	lineHeight              = 22
)

// openImage starts an SVG image. Its background is white also on a dark page.
func openImage(b *strings.Builder, width, height int) {
	fmt.Fprintf(b, `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %d %d" font-family="sans-serif" font-size="13" fill="#1f2328">`+"\n", width, height)
	fmt.Fprintf(b, `<rect width="%d" height="%d" rx="6" fill="#fff"/>`+"\n", width, height)
}

// chart returns an SVG image with one bar chart for each row. Each has its own scale.
func chart(rows []row, s *samples) string {
	const caption = "Records per second; longer is better. leat fsyncs before it acknowledges; JetStream and Kafka by default do not."
	width, height := margin+chartColumns*panelWidth, margin+captionHeight+(len(rows)+chartColumns-1)/chartColumns*panelHeight
	var b strings.Builder
	openImage(&b, width, height)
	fmt.Fprintf(&b, `<text x="%d" y="%d" fill="#59636e">%s</text>`+"\n", margin, height-margin, caption)
	for i, r := range rows {
		x, y := margin+i%chartColumns*panelWidth, margin+i/chartColumns*panelHeight+lineHeight/2
		fmt.Fprintf(&b, `<text x="%d" y="%d" font-weight="bold">%s</text>`+"\n", x, y, html.EscapeString(r.label))
		bars := append([]peer{{"leat", r.leat}}, r.peers...)
		texts, medians := make([]string, len(bars)), make([]float64, len(bars))
		for j, bar := range bars {
			texts[j], medians[j] = summarize(s.values[bar.series], r.divisor, false)
		}
		color := "#0969da"
		for j, bar := range bars {
			y += lineHeight
			length := int(longestBar * medians[j] / max(slices.Max(medians), 1))
			fmt.Fprintf(&b, `<text x="%d" y="%d">%s</text><rect x="%d" y="%d" width="%d" height="16" fill="%s"/><text x="%d" y="%d">%s</text>`+"\n",
				x, y, html.EscapeString(bar.label), x+labelWidth, y-13, length, color, x+labelWidth+length+6, y, strings.Trim(texts[j], "*"))
			color = "#afb8c1"
		}
	}
	b.WriteString("</svg>\n")
	return b.String()
}
