// Package otherclusters finds the jobs of pods that have another cluster ID. After a rebuild of Kubernetes, nothing
// stops them, and they can still write to volumes.
package otherclusters

import (
	"context"
	"fmt"
	"regexp"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/config"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/volumeapi"
)

var (
	// podJob matches the results of translate.JobID.
	podJob = regexp.MustCompile(`^k8s-([a-z0-9]+)-[0-9a-f-]{36}$`)
	// ofKubernetes matches what the default IDs of all releases in one Kubernetes have in common.
	ofKubernetes = regexp.MustCompile(`^[0-9a-f]{8}`)
)

// Jobs returns the unfinished jobs of other clusters than own, in the Nomad namespaces of the virtual nodes.
func Jobs(ctx context.Context, nomad *api.Client, nodes []config.VirtualNode, own string) ([]volumeapi.Job, error) {
	var jobs []volumeapi.Job
	var seen []string
	for _, n := range nodes {
		if slices.Contains(seen, n.Namespace) {
			continue
		}
		seen = append(seen, n.Namespace)
		stubs, _, err := nomad.Jobs().List((&api.QueryOptions{Namespace: n.Namespace, Prefix: "k8s-"}).WithContext(ctx))
		if err != nil {
			return nil, fmt.Errorf("list the jobs of Nomad namespace %s: %w", n.Namespace, err)
		}
		for _, s := range stubs {
			if cluster, ok := otherCluster(s.ID, own); ok && s.Status != "dead" {
				jobs = append(jobs, volumeapi.Job{Cluster: cluster, Namespace: s.Namespace, ID: s.ID, Pod: s.Name})
			}
		}
	}
	return jobs, nil
}

func otherCluster(job, own string) (cluster string, ok bool) {
	m := podJob.FindStringSubmatch(job)
	if m == nil || m[1] == own {
		return "", false
	}
	kubernetes := ofKubernetes.FindString(own)
	return m[1], kubernetes == "" || kubernetes != ofKubernetes.FindString(m[1])
}
