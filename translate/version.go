package translate

import "github.com/nomad-kubelet/nomad-kubelet/internal/base/versions"

// OldestNomad is the oldest supported version of Nomad. Older versions could run a second copy of a pod when its client
// disconnects. The job setting max_client_disconnect should prevent that, but is not reliable in those versions.
const OldestNomad = "1.6.3"

// Feature is a Nomad feature that was added after [OldestNomad]. The string is the first Nomad version with the
// feature. A job uses the feature only if [NodeProfile.NomadHas] returns true.
type Feature string

// Nomad features, each with the version that added it.
const (
	// FeatureDisconnect is support for the "disconnect" block in a task group. The block replaces the setting
	// max_client_disconnect, which Nomad 1.10 and later ignore.
	FeatureDisconnect Feature = "1.8.0"
	// FeatureHostVolumes is support for dynamic host volumes and their access modes.
	FeatureHostVolumes Feature = "1.10.0"
)

// NomadHas reports whether the Nomad servers and all clients of the virtual node have the feature. An unknown version
// counts as [OldestNomad].
func (p *NodeProfile) NomadHas(f Feature) bool {
	return !OlderNomad(p.Nomad, string(f))
}

// OlderNomad reports whether the first version is older than the second. An empty or invalid version is older than all
// others.
func OlderNomad(a, b string) bool { return versions.Older(a, b) }

// LowestNomad returns the older of two versions. An empty version is unknown and is ignored.
func LowestNomad(a, b string) string { return versions.Lowest(a, b) }
