package measure

import (
	"bytes"
	"fmt"
	"math"
	"strings"
)

// A plot has two fields, one above the other, over the same seconds.
const (
	plotWidth, fieldHeight = 860.0, 220.0
	plotLeft, plotTop      = 50.0, 30.0
	fieldGap               = 50.0
)

type line struct {
	name, colour string
	value        func(Sample) float64
	step         bool // it stays until the next sample
}

// plot draws samples as SVG.
func plot(samples []Sample) []byte {
	var b bytes.Buffer
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%.0f" height="%.0f" font-family="sans-serif" font-size="12">`+"\n",
		plotLeft+plotWidth+20, plotTop+2*fieldHeight+fieldGap+30)
	b.WriteString(`<rect width="100%" height="100%" fill="white"/>` + "\n")
	field(&b, plotTop, samples, []line{
		{"users", "#888", func(s Sample) float64 { return float64(s.Users) }, true},
		{"tasks that answer", "#0a7d4f", func(s Sample) float64 { return float64(s.Active) }, true},
		{"tasks on standby", "#d98e04", func(s Sample) float64 { return float64(s.Standby) }, true},
	})
	field(&b, plotTop+fieldHeight+fieldGap, samples, []line{{"99 % of answers within ms", "#b3261e", func(s Sample) float64 { return s.P99Ms }, false}})
	b.WriteString("</svg>\n")
	return b.Bytes()
}

func field(b *bytes.Buffer, top float64, samples []Sample, lines []line) {
	most, end := 1.0, 1.0
	for _, s := range samples {
		end = max(end, s.At)
		for _, l := range lines {
			most = max(most, l.value(s))
		}
	}
	tick := roundTick(most / 4)
	most = tick * math.Ceil(most/tick)
	x := func(v float64) float64 { return plotLeft + v/end*plotWidth }
	y := func(v float64) float64 { return top + fieldHeight - v/most*fieldHeight }
	for v := 0.0; v <= most; v += tick {
		fmt.Fprintf(b, `<line x1="%.0f" x2="%.0f" y1="%.1f" y2="%.1f" stroke="#ddd"/><text x="%.0f" y="%.1f" text-anchor="end">%.0f</text>`+"\n",
			plotLeft, plotLeft+plotWidth, y(v), y(v), plotLeft-6, y(v)+4, v)
	}
	for v := 0.0; v <= end; v += 10 {
		fmt.Fprintf(b, `<text x="%.1f" y="%.1f" text-anchor="middle">%.0f s</text>`+"\n", x(v), top+fieldHeight+16, v)
	}
	for i, l := range lines {
		var path strings.Builder
		move, last := "M", 0.0
		for _, s := range samples {
			v := l.value(s)
			if !l.step && v == 0 {
				move = "M" // nothing is known of that second
				continue
			}
			if l.step && move == "L" {
				fmt.Fprintf(&path, "L%.1f,%.1f ", x(s.At), y(last))
			}
			fmt.Fprintf(&path, "%s%.1f,%.1f ", move, x(s.At), y(v))
			move, last = "L", v
		}
		fmt.Fprintf(b, `<path fill="none" stroke="%s" stroke-width="2" d="%s"/>`+"\n", l.colour, strings.TrimSpace(path.String()))
		fmt.Fprintf(b, `<text x="%.0f" y="%.0f" fill="%s">%s</text>`+"\n", plotLeft+float64(i)*160, top-8, l.colour, l.name)
	}
}

// roundTick rounds an axis step up to 1, 2 or 5 times a power of ten.
func roundTick(v float64) float64 {
	ten := math.Pow(10, math.Floor(math.Log10(v)))
	for _, n := range []float64{1, 2, 5} {
		if v <= n*ten {
			return n * ten
		}
	}
	return 10 * ten
}
