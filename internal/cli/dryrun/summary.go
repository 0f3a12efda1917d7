package dryrun

import (
	"fmt"
	"io"
	"reflect"

	"sigs.k8s.io/yaml"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/podfit"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// dryRunSummary adds up the verdicts of the translate command.
type dryRunSummary struct {
	node podfit.Node
	run  offload.Mode
	// These count workloads. Those that are leftOut are not judged. helped ones would run with access.
	accepted, rejected, helped, needBoth, leftOut, rejectedButExempt, losePolicy int
	// found counts the containers for the rules of memory, and the workloads for the others.
	found map[podfit.Rule]int
	// rejectedClaims counts only the claims that no workload of the input uses.
	rejectedClaims int
	// unchecked counts the skipped objects that may have pods.
	unchecked int
	// slips counts our names that have no effect, and the unused claims of VMs.
	slips, refusedSlips int
	// access is the node's host access, and what the helped workloads need beyond it.
	access translate.HostAccess
}

func (s *dryRunSummary) add(c dryRunCase, accepted bool) {
	if c.losesPolicy {
		s.losePolicy++
	}
	for _, f := range c.findings {
		s.found[f.Rule]++
	}
	if !c.in.Node.MemoryOversubscription {
		for _, f := range s.node.Memory(c.pod) {
			s.found[f.Rule] += f.Containers
		}
	}
	if accepted {
		s.accepted++
		return
	}
	s.rejected++
	if s.run == "" && exempt(c.pod) {
		s.rejectedButExempt++
	}
	if resolved, runs := c.neededAccess(); runs {
		s.helped++
		for _, r := range resolved {
			grant(&s.access, r)
		}
	} else if len(resolved) > 0 {
		s.needBoth++
	}
}

func (s *dryRunSummary) write(w io.Writer) error {
	all := s.accepted + s.rejected
	fmt.Fprintf(w, "\nSummary: %d of %d workloads can run on virtual node %s.\n", s.accepted, all, s.node.Name)
	for _, line := range []struct {
		count     int
		what, fix string
	}{
		{s.helped, "Workloads that need only more host access", ""},
		{s.needBoth, "Workloads that need other changes, and then host access", ""},
		{s.rejected - s.helped - s.needBoth, "Workloads that need other changes", ""},
		{s.rejectedButExempt, "Of these, run=always leaves on the regular nodes", " (see --run always)"},
		{s.leftOut, "Other workloads, which stay on the regular nodes", ""},
		{s.unchecked, "Skipped objects whose pods, if any, are not checked", ""},
		{s.slips, "Labels, annotations and claims of VMs that have no effect", "; see above"},
		{s.rejectedClaims, "Other claims that get no volume", ""},
		{s.losePolicy, "Workloads whose NetworkPolicy the node does not enforce", "; " + fixPolicy(s.node)},
		{s.found[podfit.NodeLabels] + s.found[podfit.MissingTopology], "Workloads whose scheduling rules the node cannot meet",
			"; a labelled namespace refuses them"},
		{s.found[podfit.FewReplicas], "Workloads of which some pods would stay Pending", "; see the warnings"},
		{s.found[podfit.NoPodNetwork], "Workloads that their Service cannot reach", "; " + s.node.FixNetwork()},
		{s.found[podfit.MissedTraffic], "Workloads that some traffic of their Service would miss", "; see the warnings"},
		{s.found[podfit.CalledByServer], "Workloads that the API server must call", "; see the warnings"},
		{s.found[podfit.DefaultMemory], fmt.Sprintf("Containers with a hard limit of %d MiB", s.node.DefaultMemoryMB),
			"; set their memory, or turn on Nomad's memory oversubscription"},
		{s.found[podfit.RequestedMemory], "Containers whose memory request is their hard limit",
			"; set their limit, or turn on Nomad's memory oversubscription"},
	} {
		if line.count > 0 {
			fmt.Fprintf(w, "- %s: %d%s\n", line.what, line.count, line.fix)
		}
	}
	access := smallestAccess(s.access)
	if reflect.DeepEqual(access, smallestAccess(s.node.HostAccess)) {
		verdict := "is needed"
		if s.needBoth > 0 {
			verdict = "helps before these changes"
		}
		_, err := fmt.Fprintf(w, "No additional hostAccess %s.\n", verdict)
		return err
	}
	text, err := yaml.Marshal(map[string]translate.HostAccess{"hostAccess": access})
	if err == nil {
		_, err = fmt.Fprintf(w, "With this smallest setting of the virtual node, %d of %d can run:\n%s",
			s.accepted+s.helped, all, text)
	}
	return err
}

// err returns the result of the command.
func (s *dryRunSummary) err() error {
	switch {
	case s.rejected > 0:
		return fmt.Errorf("translate: %d of %d pods cannot run on virtual node %s",
			s.rejected, s.accepted+s.rejected, s.node.Name)
	case s.rejectedClaims > 0:
		return fmt.Errorf("translate: %d of the claims cannot get a volume on virtual node %s", s.rejectedClaims, s.node.Name)
	case s.refusedSlips > 0:
		return fmt.Errorf("translate: the cluster refuses %d of the names and claims that have no effect", s.refusedSlips)
	}
	return nil
}
