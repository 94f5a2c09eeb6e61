package main

import (
	"bytes"
	"cmp"
	"fmt"
	"image/color"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"

	"github.com/baton-ha/baton/node/test/bench/internal/load"
)

// chartColors are from the Okabe-Ito palette, which remains distinct for colour-blind readers.
var chartColors = []color.RGBA{
	{R: 0x00, G: 0x72, B: 0xb2, A: 0xff},
	{R: 0xd5, G: 0x5e, B: 0x00, A: 0xff},
	{R: 0x00, G: 0x9e, B: 0x73, A: 0xff},
	{R: 0xcc, G: 0x79, B: 0xa7, A: 0xff},
	{R: 0xe6, G: 0x9f, B: 0x00, A: 0xff},
	{R: 0x56, G: 0xb4, B: 0xe9, A: 0xff},
}

// chartNames are the legend entries of the peers.
var chartNames = map[string]string{
	peerRaft:          "ledger on hashicorp/raft",
	peerComet:         "ledger on CometBFT",
	peerPostgres:      "ledger on PostgreSQL, a commit per request",
	peerPostgresBatch: "ledger on PostgreSQL, batching front end",
}

// writeChart draws the median latency against the throughput of each system, on logarithmic axes. A line connects the
// loads with one transfer per request. Each other load is a separate point.
func (r *report) writeChart(path string, shapes []load.Shape) error {
	p := plot.New()
	p.Title.Text = fmt.Sprintf("Latency against throughput (%d cores for all nodes and clients, medians of %d rounds)",
		r.Cores, r.Rounds)
	p.X.Label.Text = "transfers per second"
	p.Y.Label.Text = "median latency of a request (ms)"
	p.Legend.Top, p.Legend.Left = true, true
	p.Legend.XOffs, p.Legend.YOffs = vg.Points(8), vg.Points(-8)
	p.Legend.Padding = vg.Points(3)
	for _, style := range []*draw.TextStyle{
		&p.Title.TextStyle, &p.X.Label.TextStyle, &p.Y.Label.TextStyle, &p.X.Tick.Label, &p.Y.Tick.Label,
		&p.Legend.TextStyle,
	} {
		style.Font = chartFont(11)
	}
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = color.Gray{Y: 0xe4}, color.Gray{Y: 0xe4}
	p.Add(grid)

	var singles, others []load.Shape
	for _, shape := range shapes {
		if shape.PerRequest() == 1 {
			singles = append(singles, shape)
		} else {
			others = append(others, shape)
		}
	}
	slices.SortFunc(singles, func(a, b load.Shape) int { return cmp.Compare(a.Clients, b.Clients) })
	for i, system := range r.Systems {
		if err := r.drawSystem(p, system, chartColors[i%len(chartColors)], singles, others); err != nil {
			return err
		}
	}
	key := func(name string, glyph draw.GlyphDrawer) {
		p.Legend.Add(name, &plotter.Scatter{GlyphStyle: glyphStyle(glyph, color.Gray{Y: 0x60})})
	}
	key("one transfer per request, by number of clients", draw.CircleGlyph{})
	for i, shape := range others {
		key(describe(shape), otherGlyph(i))
	}
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		if axis.Min > axis.Max { // there are no points
			axis.Min, axis.Max = 1, 1
		}
		axis.Scale, axis.Tick.Marker = plot.LogScale{}, plot.TickerFunc(logTicks)
		axis.Min /= 1.5
		axis.Max *= 1.5
	}
	p.Y.Max *= 2 // room for the legend
	return saveSVG(p, path)
}

// saveSVG writes a plot with a white margin, so that it is also legible on a dark page.
func saveSVG(p *plot.Plot, path string) error {
	const width, height, margin vg.Length = 660, 440, 10
	svg := vgsvg.New(width, height)
	canvas := draw.New(svg)
	canvas.SetColor(color.White)
	canvas.Fill(canvas.Path())
	p.Draw(draw.Crop(canvas, margin, -margin, margin, -margin))
	var out bytes.Buffer
	if _, err := svg.WriteTo(&out); err != nil {
		return err
	}
	// Without a fallback, a browser that lacks the font uses a serif font. Arial has the same metrics.
	text := strings.ReplaceAll(out.String(), "Liberation Sans", "Liberation Sans,Arial,sans-serif")
	return os.WriteFile(path, []byte(text), 0o644)
}

// drawSystem adds the points of one system. It omits a load under which no request finished, because a logarithmic axis
// has no zero.
func (r *report) drawSystem(p *plot.Plot, system string, c color.Color, singles, others []load.Shape) error {
	point := func(shape load.Shape) (plotter.XY, bool) {
		runs := r.runs(system, shape)
		xy := plotter.XY{X: median(values(runs, perSecond)), Y: median(values(runs, p50))}
		return xy, xy.X > 0 && xy.Y > 0
	}
	var curve plotter.XYLabels
	for _, shape := range singles {
		if xy, ok := point(shape); ok {
			curve.XYs = append(curve.XYs, xy)
			curve.Labels = append(curve.Labels, shape.String())
		}
	}
	line, dots, err := plotter.NewLinePoints(curve)
	if err != nil {
		return err
	}
	line.Color, line.Width = c, vg.Points(1.5)
	dots.GlyphStyle = glyphStyle(draw.CircleGlyph{}, c)
	p.Add(line, dots)
	// All curves have the same numbers of clients, and are too close together to label each of them.
	if system == r.Systems[0] {
		labels, err := plotter.NewLabels(curve)
		if err != nil {
			return err
		}
		labels.Offset = vg.Point{X: vg.Points(-5), Y: vg.Points(3)}
		for i := range labels.TextStyle {
			style := &labels.TextStyle[i]
			style.Font, style.Color, style.XAlign = chartFont(9), c, draw.XRight
		}
		p.Add(labels)
	}
	p.Legend.Add(cmp.Or(chartNames[system], system), line)
	for i, shape := range others {
		if xy, ok := point(shape); ok {
			p.Add(&plotter.Scatter{XYs: plotter.XYs{xy}, GlyphStyle: glyphStyle(otherGlyph(i), c)})
		}
	}
	return nil
}

// describe returns the legend entry of a load with several transfers per request.
func describe(s load.Shape) string {
	text := fmt.Sprintf("%d clients", s.Clients)
	if s.List > 1 {
		text += fmt.Sprintf(", batches of %d transactions", s.List)
	}
	if s.Transfers > 1 {
		text += fmt.Sprintf(", %d transfers per transaction", s.Transfers)
	}
	return text
}

func otherGlyph(i int) draw.GlyphDrawer {
	glyphs := []draw.GlyphDrawer{draw.BoxGlyph{}, draw.PyramidGlyph{}, draw.CrossGlyph{}, draw.RingGlyph{}}
	return glyphs[i%len(glyphs)]
}

func glyphStyle(shape draw.GlyphDrawer, c color.Color) draw.GlyphStyle {
	return draw.GlyphStyle{Shape: shape, Color: c, Radius: vg.Points(3.5)}
}

func chartFont(points float64) font.Font {
	return font.Font{Typeface: "Liberation", Variant: "Sans", Size: vg.Points(points)}
}

// logTicks marks 1, 2 and 5 times each power of ten. The library's ticks use exponents, and label only the powers.
func logTicks(low, high float64) []plot.Tick {
	var ticks []plot.Tick
	for exponent := int(math.Floor(math.Log10(low))); math.Pow10(exponent) <= high; exponent++ {
		for _, factor := range []float64{1, 2, 5} {
			if value := factor * math.Pow10(exponent); low <= value && value <= high {
				ticks = append(ticks, plot.Tick{Value: value, Label: strconv.FormatFloat(value, 'f', -1, 32)})
			}
		}
	}
	return ticks
}
