package install

import (
	"context"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/nodelabels"
	"github.com/nomad-kubelet/nomad-kubelet/internal/cluster/offload"
	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/site"
	"github.com/nomad-kubelet/nomad-kubelet/translate"
)

// workloadKinds are the built-in kinds that create pods, and the pods, which show the other kinds.
var workloadKinds = []struct{ api, kind string }{
	{"/apis/apps/v1", "Deployment"}, {"/apis/apps/v1", "StatefulSet"}, {"/apis/apps/v1", "DaemonSet"},
	{"/apis/apps/v1", "ReplicaSet"}, {"/apis/batch/v1", "CronJob"}, {"/apis/batch/v1", "Job"},
	{"/api/v1", "ReplicationController"}, {"/api/v1", "Pod"},
}

// workload has the fields of all workloadKinds.
type workload struct {
	Metadata metav1.ObjectMeta
	Spec     struct {
		Template    corev1.PodTemplateSpec
		JobTemplate *batchv1.JobTemplateSpec
		Replicas    *int32
	}
	Status struct {
		Conditions                      []struct{ Type, Status string }
		CurrentRevision, UpdateRevision string
	}
}

// staysConfined reports whether the workload's pods have their own kernel, or cannot start, without our chart.
func (w *workload) staysConfined(own site.Name) bool {
	if w.Status.CurrentRevision != w.Status.UpdateRevision {
		return false // a StatefulSet can still create pods from an earlier template
	}
	spec := &w.Spec.Template.Spec
	if w.Spec.JobTemplate != nil {
		spec = &w.Spec.JobTemplate.Spec.Template.Spec
	}
	classes := []string{own.Object(translate.SandboxClass), own.Object("nomad-vm"), own.Object("nomad-vm-pod")}
	return slices.Contains(classes, ptr.Deref(spec.RuntimeClassName, "")) || spec.NodeSelector[nodelabels.Sandbox] == "true"
}

func (w *workload) isFinishedJob() bool {
	return slices.ContainsFunc(w.Status.Conditions, func(c struct{ Type, Status string }) bool {
		return (c.Type == string(batchv1.JobComplete) || c.Type == string(batchv1.JobFailed)) && c.Status == "True"
	})
}

// checkSandboxes returns an error if untrusted code would run without gVisor after the uninstallation. A workload
// without replicas counts, because an autoscaler can start it.
func checkSandboxes(ctx context.Context, kube kubernetes.Interface, own site.Name) error {
	namespaces, err := kube.CoreV1().Namespaces().List(ctx, labelled)
	if err != nil {
		return err
	}
	var found []string
	for _, ns := range namespaces.Items {
		if offload.Mode(ns.Labels[offload.LabelRun]) != offload.Sandbox || site.Of(ns.Labels) != own ||
			strings.HasPrefix(ns.Name, "kube-") {
			continue
		}
		names, err := unconfinedWorkloads(ctx, kube, ns.Name, own)
		if err != nil {
			return fmt.Errorf("list the workloads of namespace %s, which requires gVisor: %w", ns.Name, err)
		}
		if len(names) > 0 {
			found = append(found, "namespace "+ns.Name+": "+some(names))
		}
	}
	if len(found) == 0 {
		return nil
	}
	return fmt.Errorf("these workloads would run without gVisor on the regular nodes:\n%s\ndelete them, or remove the "+
		"label %s from their namespace if you trust them", strings.Join(found, "\n"), offload.LabelRun)
}

func unconfinedWorkloads(ctx context.Context, kube kubernetes.Interface, namespace string, own site.Name) ([]string, error) {
	var names []string
	confined := map[types.UID]bool{} // an owner comes before what it owns
	for _, k := range workloadKinds {
		data, err := kube.CoreV1().RESTClient().Get().SetHeader("Accept", "application/json").
			AbsPath(path.Join(k.api, "namespaces", namespace, strings.ToLower(k.kind)+"s")).DoRaw(ctx)
		var list struct{ Items []workload }
		if err == nil {
			err = json.Unmarshal(data, &list)
		}
		if err != nil {
			return nil, err
		}
		for _, w := range list.Items {
			name, owner := k.kind+" "+w.Metadata.Name, metav1.GetControllerOfNoCopy(&w.Metadata)
			confined[w.Metadata.UID] = w.staysConfined(own)
			ownerConfined, ownerSeen := confined[ptr.Deref(owner, metav1.OwnerReference{}).UID]
			switch {
			case w.Metadata.DeletionTimestamp != nil, w.staysConfined(own):
			case ownerSeen && (!ownerConfined || ptr.Deref(w.Spec.Replicas, 1) == 0): // otherwise, from an earlier template
			case owner != nil && !ownerSeen: // such as the Sandbox of agent-sandbox
				names = append(names, owner.Kind+" "+owner.Name)
			case k.kind != "Pod" && !w.isFinishedJob(): // nothing creates a single pod again
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}
