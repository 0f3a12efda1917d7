package translate

import (
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/types"
)

// JobID returns the ID of a pod's job: k8s-<cluster>-<pod UID>. The ID has no dots, because the path of the job's
// Nomad Variable must not contain them. No job ID is a prefix of another.
func JobID(cluster string, uid types.UID) string {
	return fmt.Sprintf("k8s-%s-%s", cluster, uid)
}

// JobIDPrefix returns the prefix that [JobID] uses for all pods of a cluster. No other jobs have it.
func JobIDPrefix(cluster string) string { return "k8s-" + cluster + "-" }

// PodUID extracts the pod's UID from a [JobID]. It returns false if the job is not a pod's job in this cluster.
func PodUID(cluster, jobID string) (uid types.UID, ok bool) {
	rest, ok := strings.CutPrefix(jobID, JobIDPrefix(cluster))
	return types.UID(rest), ok && rest != ""
}

// EphemeralJobID returns the ID of the job of an ephemeral container: k8sx-<cluster>-<pod UID>-<name>.
func EphemeralJobID(cluster string, uid types.UID, name string) string {
	return EphemeralJobPrefix(cluster, uid) + name
}

// EphemeralJobPrefix returns the prefix that identifies the jobs of a pod's ephemeral containers.
func EphemeralJobPrefix(cluster string, uid types.UID) string {
	return ephemeralJobPrefix(cluster) + string(uid) + "-"
}

func ephemeralJobPrefix(cluster string) string { return "k8sx-" + cluster + "-" }

// JobIDPrefixes returns a cluster's job ID prefixes: one for pods and one for ephemeral containers. No other jobs have
// them.
func JobIDPrefixes(cluster string) []string {
	return []string{JobIDPrefix(cluster), ephemeralJobPrefix(cluster)}
}

// uidLength is the length of the UIDs that the API server generates (RFC 4122).
const uidLength = 36

// Owner returns the UID of the pod that a job belongs to. For the job of an ephemeral container, it also returns the
// container's name. ok is false if jobID is not a [JobID] or an [EphemeralJobID] of this cluster.
func Owner(cluster, jobID string) (uid types.UID, ephemeral string, ok bool) {
	if uid, ok := PodUID(cluster, jobID); ok {
		return uid, "", true
	}
	rest, ok := strings.CutPrefix(jobID, ephemeralJobPrefix(cluster))
	if !ok || len(rest) < uidLength+2 || rest[uidLength] != '-' {
		return "", "", false
	}
	return types.UID(rest[:uidLength]), rest[uidLength+1:], true
}

// TaskName returns the name of a container's task. It differs from the container's name only for "alloc", which Nomad
// reserves.
func TaskName(container string) string {
	if container == "alloc" {
		return "alloc-"
	}
	return container
}

// VariablePath returns the path of a job's Nomad Variable. The Variable stores registry credentials, and environment
// values from ConfigMaps and Secrets.
func VariablePath(jobID string) string { return "nomad/jobs/" + jobID }

// maxVariablePath is the maximum length of a Variable's path (nomad/structs/variables.go).
const maxVariablePath = 128
