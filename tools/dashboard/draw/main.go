// Command draw reads panels with their data as JSON, and writes them as a PNG image. TestMonitoring provides the data.
package main

import (
	"encoding/json"
	"log"
	"os"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgimg"
)

type panel struct {
	Title, Unit string
	Lines       []struct {
		Legend string
		Points plotter.XYs // X is in seconds
	}
}

func main() {
	var panels []panel
	check(json.NewDecoder(os.Stdin).Decode(&panels))
	plot.DefaultFont.Variant = "Sans"
	tiles := draw.Tiles{Cols: 3, Rows: (len(panels) + 2) / 3, PadX: 20, PadY: 20, PadTop: 8, PadLeft: 8, PadRight: 8}
	image := vgimg.New(1000, font.Length(210*tiles.Rows))
	end := 0.0
	for i, in := range panels {
		p := plot.New()
		p.Title.Text, p.X.Label.Text = in.Title, "seconds"
		p.Y.Label.Text = map[string]string{"s": "seconds", "reqps": "per second"}[in.Unit]
		p.Legend.Top, p.Legend.TextStyle.Font.Size = true, 9
		for j, l := range in.Lines {
			line, err := plotter.NewLine(l.Points)
			check(err)
			line.Color, line.Width = plotutil.DarkColors[j%len(plotutil.DarkColors)], 1.5
			p.Add(line)
			p.Legend.Add(l.Legend, line)
		}
		end = max(end, p.X.Max)
		p.X.Min, p.X.Max, p.Y.Min, p.Y.Max = 0, end, 0, p.Y.Max*1.6 // leave space for the legend
		p.Draw(tiles.At(draw.New(image), i%3, i/3))
	}
	_, err := vgimg.PngCanvas{Canvas: image}.WriteTo(os.Stdout)
	check(err)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
