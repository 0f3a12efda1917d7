package controller

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"path"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/nomadimport"
	"github.com/nomad-kubelet/nomad-kubelet/netbridge/internal/nomadwatch"
)

const (
	// nomadInterval is the pause between two reads of a service in Nomad, and of a client's checks.
	nomadInterval = time.Second
	// What one Kubernetes namespace can import from Nomad. Older Services come first.
	maxNomadImports, maxNomadEndpoints = 256, 2000
)

// nomadUse is what the Services of one Kubernetes namespace import from Nomad.
type nomadUse struct {
	services  []nomadimport.Service
	endpoints int
}

// nomadSource is a service in Nomad's own registry.
//
// Unlike in Consul, one that vanishes loses its endpoints at once. Only a leader answers, and if it does not know an
// allocation, the client stops it, and another job can get its port.
type nomadSource struct {
	state   func(nomadimport.Service) nomadwatch.State
	service nomadimport.Service
}

func nomadProblem(format string, args ...any) error {
	return fmt.Errorf("%s: %w", annotationPath(nomadimport.AnnotationImport), fmt.Errorf(format, args...))
}

// fromNomad returns the source of a Service that has [nomadimport.AnnotationImport]. The Service may have a selector: its
// pods and Nomad's instances then share the traffic, which is how a job moves to pods.
func (i *importer) fromNomad(p *importPass, svc *corev1.Service) (source, error) {
	service, err := nomadimport.Parse(svc.Annotations[nomadimport.AnnotationImport])
	if err == nil {
		err = i.grants.Check(svc.Namespace, service)
	}
	use := p.nomad[svc.Namespace]
	switch {
	case err != nil:
	case i.nomad == nil:
		err = errors.New("the controller does not use Nomad: remove podNetwork.controller.nomad.disabled")
	case svc.Spec.Type == corev1.ServiceTypeExternalName:
		err = errors.New("a Service of type ExternalName cannot have endpoints: change spec.type")
	case slices.Equal(svc.Spec.IPFamilies, []corev1.IPFamily{corev1.IPv6Protocol}):
		err = errors.New("only IPv4 addresses are imported: add IPv4 to spec.ipFamilies")
	case len(use.services) == maxNomadImports:
		err = fmt.Errorf("%d Services of this namespace import from Nomad, which is the limit: delete one", maxNomadImports)
	}
	if err != nil {
		return nil, nomadProblem("%w", err)
	}
	use.services = append(use.services, service)
	p.nomad[svc.Namespace] = use
	return nomadSource{i.nomad.State, service}, nil
}

// nomadOwners charges each service to the namespace with the fewest imports among those that import it. So a namespace
// with many imports slows down only its own.
func (p *importPass) nomadOwners() map[nomadimport.Service]string {
	owners := map[nomadimport.Service]string{}
	for namespace, use := range p.nomad {
		for _, s := range use.services {
			if other, taken := owners[s]; !taken || len(use.services) < len(p.nomad[other].services) {
				owners[s] = namespace
			}
		}
	}
	return owners
}

// wanted gives each instance its own EndpointSlice. Most have their own port anyway, and the instance's client can then
// replace address and port for its kube-proxy (package fixednode).
func (n nomadSource) wanted(p *importPass, s serviceImport) (map[string]*discoveryv1.EndpointSlice, bool) {
	state, use := n.state(n.service), p.nomad[s.svc.Namespace]
	defer func() { p.nomad[s.svc.Namespace] = use }()
	tag := s.svc.Annotations[nomadimport.AnnotationTag]
	instances := slices.DeleteFunc(slices.Clone(state.Instances), func(in nomadwatch.Instance) bool {
		return tag != "" && !slices.Contains(in.Tags, tag)
	})
	p.nomadProblems.add(s.svc, n.problemOf(state, len(instances)))
	port, err := importedPort(s.svc, nomadimport.AnnotationPort, "Nomad")
	if err != nil {
		p.nomadProblems.add(s.svc, err)
		return nil, true
	}
	if !state.Answered {
		use.endpoints += len(s.slices)
		return nil, false
	}
	wanted := map[string]*discoveryv1.EndpointSlice{}
	var unusable []string
	doubtful := map[nomadwatch.Doubt][]string{}
	for _, in := range instances {
		addr, ok := endpointAddress(in.Address, in.Port)
		if !ok {
			unusable = append(unusable, fmt.Sprintf("%.64q port %d", in.Address, in.Port))
			continue
		}
		if in.Doubt != nomadwatch.NoDoubt {
			doubtful[in.Doubt] = append(doubtful[in.Doubt], in.Job)
		}
		name := fmt.Sprintf("%s-nomad-%.8x", s.svc.Name, sha256.Sum256(fmt.Appendln(nil, in.Allocation, addr, in.Port)))
		// In doubt, nothing changes. The EndpointSlices remember that through a restart of the controller.
		if in.Health == nomadwatch.Unhealthy || in.Health == nomadwatch.Unknown && s.slices[name] == nil {
			continue
		}
		if use.endpoints >= maxNomadEndpoints {
			p.nomadProblems.add(s.svc, nomadProblem("instances are left out, because this namespace has reached its limit "+
				"of %d endpoints from Nomad: import fewer", maxNomadEndpoints))
			break
		}
		use.endpoints++
		wanted[name] = newSlice(s.svc, name, port, int32(in.Port), []netip.Addr{addr})
		wanted[name].Annotations = map[string]string{nomadimport.AllocationAnnotation: in.Allocation}
	}
	if len(unusable) > 0 {
		p.nomadProblems.add(s.svc, nomadProblem("instances without a port or a routable IPv4 address are left out, such as "+
			"%s: change port, address or address_mode in the job's service block", slices.Min(unusable)))
	}
	for doubt, jobs := range doubtful {
		p.nomadProblems.add(s.svc, nomadProblem("in the job %.80q, %s", slices.Min(jobs), doubtTexts[doubt]))
	}
	return wanted, true
}

// doubtTexts has the effect and the fix for each doubt. A job's definition can have secrets, so none quotes it.
var doubtTexts = map[nomadwatch.Doubt]string{
	nomadwatch.NotRun: "Nomad reports a check of this service only for another one, so the instance is an endpoint " +
		"without it: give the check a new name that no other check of the group has",
	nomadwatch.Mixed: "the checks of several service blocks cannot be told apart, so each counts for all of them: " +
		"give each check its own name, and use no variables in the names of blocks that share a port",
	nomadwatch.NoResult: "an instance has no result for its checks, so it stays as it is, and a new one waits: " +
		"compare the job with nomad alloc checks, and give each check its own name without variables",
}

// problemOf explains why endpoints are missing or old. tagged counts the instances that have the wanted tag.
func (n nomadSource) problemOf(state nomadwatch.State, tagged int) error {
	switch {
	case state.Failure == nomadwatch.Denied:
		return nomadProblem("Nomad rejects the controller's token, so the endpoints stay as they are: " +
			"if that lasts, an operator can run nomad-kubelet nomad-setup --rotate --apply")
	case state.Failure == nomadwatch.Unavailable:
		return nomadProblem("Nomad does not answer, so the endpoints stay as they are: " +
			"the log of netbridge-controller has the error")
	case !state.Answered:
	case state.Truncated:
		return nomadProblem("only %d instances of %s are read: split the service", nomadwatch.MaxInstances, n.service)
	case len(state.Instances) == 0:
		return nomadProblem("Nomad has no instance of %s: compare the name with nomad service list -namespace %s, "+
			`and set provider = "nomad" in the job's service block`, n.service, n.service.Namespace)
	case tagged == 0:
		return fmt.Errorf("%s: no instance has this tag: compare it with nomad service info -namespace %s %s",
			annotationPath(nomadimport.AnnotationTag), n.service.Namespace, n.service.Name)
	}
	return nil
}

// mistypedImport returns an error for the first annotation of a Service that only resembles those for Nomad.
func mistypedImport(annotations map[string]string) error {
	known := []string{nomadimport.AnnotationImport, nomadimport.AnnotationPort, nomadimport.AnnotationTag}
	_, imports := annotations[nomadimport.AnnotationImport]
	for _, key := range slices.Sorted(maps.Keys(annotations)) {
		name := strings.ToLower(path.Base(key))
		similar := name == path.Base(nomadimport.AnnotationImport) || path.Dir(key) == path.Dir(nomadimport.AnnotationImport) &&
			!strings.HasPrefix(name, "consul") && (strings.Contains(name, "nomad") || strings.Contains(name, "import"))
		if similar && !(imports && slices.Contains(known, key)) {
			return fmt.Errorf("%s has no effect: write %s, to which you can add %s and %s",
				annotationPath(key), known[0], known[1], known[2])
		}
	}
	return nil
}
