package doctor

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/report"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/localpv"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

const (
	atVolumes   = "local volumes"
	listVolumes = "kubectl nomad volume list -A"
)

// clientVolumes is what is known about the volumes of one Nomad client.
type clientVolumes struct {
	name string
	volumeapi.Listing
	// err is why there is no listing.
	err error
}

// localVolumes compares the PersistentVolumes with the disks of the clients.
func (d *Doctor) localVolumes(ctx context.Context, r *report.Report) {
	if d.Kube == nil {
		return
	}
	list := func() (*corev1.PersistentVolumeList, error) {
		ctx, stop := context.WithTimeout(ctx, callTimeout)
		defer stop()
		return d.Kube.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	}
	before, err := list()
	var clients map[string]*clientVolumes
	var after *corev1.PersistentVolumeList
	if err == nil {
		clients, err = d.askClients(ctx)
	}
	if err == nil {
		after, err = list()
	}
	if err != nil {
		r.Add(report.Check{Where: atVolumes, What: "data", Result: report.Unknown, Found: err.Error(), Remedy: listVolumes})
		return
	}
	r.Add(compareVolumes(d.Config.Site, clients, before.Items, after.Items)...)
}

var errNoAgent = errors.New("no agent runs there")

// askClients returns an entry for each client that Nomad knows.
func (d *Doctor) askClients(ctx context.Context) (map[string]*clientVolumes, error) {
	q, stop := query(ctx, "")
	defer stop()
	nodes, _, err := d.Nomad.Nodes().List(q)
	if err != nil {
		return nil, fmt.Errorf("list Nomad's clients: %w", err)
	}
	agents := d.runningAgents(ctx, &report.Report{}) // another check reports its error
	clients := map[string]*clientVolumes{}
	var mu sync.Mutex
	var g errgroup.Group
	g.SetLimit(8)
	for _, n := range nodes {
		g.Go(func() error {
			c := &clientVolumes{name: n.Name, err: errNoAgent}
			if agent := agents[n.ID]; agent != nil && n.Status == api.NodeStatusReady {
				c.Listing, c.err = d.listing(ctx, agent)
			}
			mu.Lock()
			defer mu.Unlock()
			clients[n.ID] = c
			return nil
		})
	}
	return clients, g.Wait()
}

func (d *Doctor) listing(ctx context.Context, agent *api.Allocation) (l volumeapi.Listing, _ error) {
	out, err := d.runAgent(ctx, agent, volumeapi.ListCommand)
	if err == nil {
		err = json.Unmarshal(out, &l)
	}
	return l, err
}

// compareVolumes takes the PersistentVolumes from before and after the listings, so that it reports no volume that
// has appeared, moved or gone meanwhile.
func compareVolumes(
	own site.Name, clients map[string]*clientVolumes, before, after []corev1.PersistentVolume,
) (checks []report.Check) {
	var all localpv.Survey
	for _, id := range slices.Sorted(maps.Keys(clients)) {
		if c := clients[id]; c.Refusal != "" {
			checks = append(checks, report.Check{Where: atVolumes, What: "disk of " + c.name, Result: report.Fail,
				Found: c.Refusal, Breaks: "the client creates, deletes and opens no volumes",
				Remedy: "mount the disk, or accept a new one: kubectl nomad volume accept-disk " + id})
		} else if c.err == nil {
			all.Add(id, c.Volumes)
		}
	}
	var found, missing, gone, silent []string
	for _, data := range all.Without(slices.Concat(before, after)) {
		text := data.Volume + " on " + clients[data.Client].name
		if l := data.Label; l.Claim != "" {
			text += fmt.Sprintf(" (claim %s/%s of cluster %s)", l.Namespace, l.Claim, l.Cluster)
		}
		if data.Move == "" || !slices.ContainsFunc(after, func(pv corev1.PersistentVolume) bool {
			return pv.Name == localpv.MoveRecord(data.Move)
		}) {
			found = append(found, text)
		}
	}
	old := map[localpv.Place]bool{}
	for _, pv := range before {
		old[localpv.PlaceOf(&pv)] = true
	}
	whole := 0
	for _, pv := range after {
		at, name := localpv.PlaceOf(&pv), pv.Name
		if claim := pv.Spec.ClaimRef; claim != nil {
			name = fmt.Sprintf("%s (claim %s/%s)", name, claim.Namespace, claim.Name)
		}
		switch c := clients[at.Client]; {
		case at.Client == "" || !old[at] || site.Of(pv.Labels) != own || localpv.Doomed(&pv):
		case c == nil:
			gone = append(gone, name)
		case all.Has(at):
			whole++
		case all.Lacks(at):
			missing = append(missing, name+" on "+c.name)
		case c.err != nil && !slices.Contains(silent, c.name+": "+c.err.Error()):
			silent = append(silent, c.name+": "+c.err.Error())
		}
	}
	const adopt = listVolumes + "\nkubectl nomad volume adopt -A"
	for _, p := range []struct {
		report.Check
		items []string
	}{
		{report.Check{What: "PersistentVolumes without data", Result: report.Fail, Remedy: adopt,
			Breaks: "their pods cannot start"}, missing},
		{report.Check{What: "PersistentVolumes without a client", Result: report.Warn,
			Breaks: "their pods wait", Remedy: "start the machine; if it has a new ID in Nomad, run:\n" + adopt}, gone},
		{report.Check{What: "data without a PersistentVolume", Result: report.Warn,
			Breaks: "no pod can use the data, and nothing deletes it",
			Remedy: listVolumes + "\nthen adopt or delete the data (docs/storage/adopt.md)"}, found},
		{report.Check{What: "clients that list no volumes", Result: report.Unknown,
			Remedy: "start or upgrade their agents"}, silent},
	} {
		if len(p.items) > 0 {
			p.Where, p.Found = atVolumes, someOf(p.items)
			checks = append(checks, p.Check)
		}
	}
	if len(checks) == 0 {
		return []report.Check{{Where: atVolumes, What: "data", Result: report.OK,
			Found: fmt.Sprintf("the clients have the %d local PersistentVolumes, and no other data", whole)}}
	}
	return checks
}

// someOf joins the first items of a list.
func someOf(items []string) string {
	const shown = 5
	if len(items) <= shown {
		return strings.Join(items, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(items[:shown], ", "), len(items)-shown)
}
