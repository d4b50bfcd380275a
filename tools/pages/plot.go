package pages

import (
	"bytes"
	"errors"
	"fmt"
	"image/color"
	"math"
	"os"
	"path/filepath"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/text"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgimg"
)

// ink can be read on a white page and on a black one. The background is transparent.
var ink = color.Gray{Y: 0x80}

// lineColors can be told apart by everybody, also on either page: blue and orange of the palette by Okabe and Ito.
var lineColors = []color.Color{color.RGBA{G: 0x82, B: 0xd2, A: 0xff}, color.RGBA{R: 0xe0, G: 0x80, A: 0xff}}

// NewPlot returns a plot in the style of the documents.
func NewPlot(title, x, y string) *plot.Plot {
	plot.DefaultFont = font.Font{Typeface: "Liberation", Variant: "Sans"}
	plotter.DefaultFont = plot.DefaultFont
	p := plot.New()
	p.Title.Text, p.X.Label.Text, p.Y.Label.Text = title, x, y
	p.Legend.Top = true
	p.BackgroundColor = color.Transparent
	p.Title.TextStyle.Color, p.Legend.TextStyle.Color = ink, ink
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Color, axis.Label.TextStyle.Color = ink, ink
		axis.Tick.Color, axis.Tick.Label.Color = ink, ink
	}
	return p
}

// AddLine adds the nth line, of which there can be two, with its name above it around labelAt, where it has points.
func AddLine(p *plot.Plot, n int, name string, points plotter.XYs, labelAt float64) error {
	line, err := plotter.NewLine(points)
	if err != nil {
		return fmt.Errorf("pages: %w", err)
	}
	line.Color, line.Width = lineColors[n], vg.Points(1.5)
	at := plotter.XY{X: labelAt}
	for _, point := range points {
		if math.Abs(point.X-labelAt) < 1 {
			at.Y = max(at.Y, point.Y)
		}
	}
	label, err := plotter.NewLabels(plotter.XYLabels{XYs: plotter.XYs{at}, Labels: []string{name}})
	if err != nil {
		return fmt.Errorf("pages: %w", err)
	}
	label.TextStyle[0].Color, label.TextStyle[0].XAlign = lineColors[n], text.XCenter
	label.Offset.Y = vg.Points(8)
	p.Add(line, label)
	return nil
}

// WritePlot writes a plot as a PNG. The size is in centimetres.
func WritePlot(path string, width, height float64, p *plot.Plot) error {
	size := vgimg.UseWH(vg.Length(width)*vg.Centimeter, vg.Length(height)*vg.Centimeter)
	canvas := vgimg.NewWith(size, vgimg.UseDPI(144))
	p.Draw(draw.New(canvas))
	var out bytes.Buffer
	if _, err := (vgimg.PngCanvas{Canvas: canvas}).WriteTo(&out); err != nil {
		return fmt.Errorf("pages: %w", err)
	}
	return errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, out.Bytes(), 0o644))
}
