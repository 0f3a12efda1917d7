package report

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/printable"
)

// WriteUrgentFirst is like [Report.WriteText], but begins with the failures, and ends with the checks that are ok.
func (r *Report) WriteUrgentFirst(w io.Writer) error {
	return r.writeProblemsAnd(w, r.only(OK).lines())
}

// WriteFolded is like [Report.WriteUrgentFirst], but only counts the checks that are ok. flag is what shows them.
func (r *Report) WriteFolded(w io.Writer, flag string) error {
	const mostPlaces = 8
	var places []string
	counts := map[string]int{}
	for _, c := range r.only(OK).Checks {
		place := c.Where
		if len(places) >= mostPlaces && counts[place] == 0 {
			place = "others"
		}
		if counts[place]++; counts[place] == 1 {
			places = append(places, place)
		}
	}
	var b strings.Builder
	if len(places) > 0 {
		fmt.Fprintf(&b, "checks that are ok (%s shows them)\n", flag)
	}
	for _, place := range places {
		printable.Fprintf(&b, "  %3d  %s\n", counts[place], place)
	}
	return r.writeProblemsAnd(w, b.String())
}

func (r *Report) writeProblemsAnd(w io.Writer, rest string) error {
	var problems Report
	for _, result := range []Result{Fail, Warn, Unknown} {
		problems.Add(foldClients(r.only(result)).Checks...)
	}
	text := problems.lines()
	if text == "" {
		text = "Nothing needs attention.\n"
	}
	if rest != "" {
		text += "\n" + rest
	}
	_, err := io.WriteString(w, text+r.total())
	return err
}

func (r *Report) only(result Result) *Report {
	return &Report{slices.DeleteFunc(slices.Clone(r.Checks), func(c Check) bool { return c.Result != result })}
}

// foldClients lists the clients that have the same problems under one heading.
func foldClients(r *Report) *Report {
	type group struct {
		places []string
		checks []Check
	}
	var all, groups []*group
	for _, c := range r.Checks {
		if len(all) == 0 || all[len(all)-1].places[0] != c.Where {
			all = append(all, &group{places: []string{c.Where}})
		}
		last := all[len(all)-1]
		c.Where, c.SkippedClient = "", ""
		last.checks = append(last.checks, c)
	}
	const prefix = "client "
	for _, g := range all {
		name, isClient := strings.CutPrefix(g.places[0], prefix)
		i := slices.IndexFunc(groups, func(o *group) bool {
			return isClient && strings.HasPrefix(o.places[0], prefix) && slices.Equal(o.checks, g.checks)
		})
		if i < 0 {
			groups = append(groups, g)
		} else {
			groups[i].places = append(groups[i].places, name)
		}
	}
	folded := &Report{}
	for _, g := range groups {
		for _, c := range g.checks {
			c.Where = strings.Join(g.places, ", ")
			folded.Add(c)
		}
	}
	return folded
}
