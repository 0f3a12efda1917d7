package kubelet

import (
	"context"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"
)

type fsStats = statsapi.FsStats

var volumeMetrics = map[*prometheus.Desc]func(fsStats) *uint64{
	volumeDesc("capacity_bytes", "The size of the claim"): func(s fsStats) *uint64 { return s.CapacityBytes },
	volumeDesc("available_bytes", "Bytes that are left"):  func(s fsStats) *uint64 { return s.AvailableBytes },
	volumeDesc("used_bytes", "Bytes in use"):              func(s fsStats) *uint64 { return s.UsedBytes },
	volumeDesc("inodes", "Used and free inodes"):          func(s fsStats) *uint64 { return s.Inodes },
	volumeDesc("inodes_free", "Inodes that are left"):     func(s fsStats) *uint64 { return s.InodesFree },
	volumeDesc("inodes_used", "Inodes in use"):            func(s fsStats) *uint64 { return s.InodesUsed },
}

func volumeDesc(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("kubelet_volume_stats_"+name, help, []string{"namespace", "persistentvolumeclaim"}, nil)
}

// volumeStats is a Prometheus collector for the claims in the summary.
type volumeStats struct{ s *Server }

// Describe implements [prometheus.Collector].
func (volumeStats) Describe(to chan<- *prometheus.Desc) {
	for desc := range volumeMetrics {
		to <- desc
	}
}

// Collect implements [prometheus.Collector]. A node without claims does not wait for its agents.
func (v volumeStats) Collect(to chan<- prometheus.Metric) {
	o := &v.s.o
	if o.Stats == nil || o.List == nil || !slices.ContainsFunc(o.List(), hasClaim) {
		return
	}
	summary, err := o.Stats.Summary(context.Background(), false)
	if err != nil {
		return // resource_scrape_error reports it
	}
	claims := map[statsapi.PVCReference]fsStats{} // pods can share a claim
	for _, p := range summary.Pods {
		for _, volume := range p.VolumeStats {
			if volume.PVCRef != nil {
				claims[*volume.PVCRef] = volume.FsStats
			}
		}
	}
	for claim, stats := range claims {
		for desc, value := range volumeMetrics {
			if n := value(stats); n != nil {
				to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, float64(*n), claim.Namespace, claim.Name)
			}
		}
	}
}

func hasClaim(p *corev1.Pod) bool {
	return slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil || v.Ephemeral != nil
	})
}
