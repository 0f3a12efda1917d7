package volumeapi

import (
	"fmt"
	"time"

	"github.com/nomad-kubelet/nomad-kubelet/internal/contract/dialback"
)

// How the command reaches the leader; see package volumeaccess.
const (
	// Signer is the signerName of the command's CertificateSigningRequest.
	Signer = "nomad-kubelet.io/volume"
	// Invited is the type of the condition whose message is the [Invitation].
	Invited = "Invited"
	// Subprotocol is that of the WebSocket.
	Subprotocol = "v1.volume.nomad-kubelet.io"
)

// Invitation tells the command how to connect.
type Invitation struct {
	// Path is a path of the API server that leads to nomad-kubelet, and Key is the key of the leader.
	Path string       `json:"path,omitempty"`
	Key  dialback.Key `json:"key,omitempty"`
	// Error is why there is no way.
	Error string `json:"error,omitempty"`
}

// Verb is a subcommand. It needs the permission to create the claim's subresource of the same name.
type Verb string

// The verbs.
const (
	List   Verb = "list"
	Move   Verb = "move"
	Export Verb = "export"
	Import Verb = "import"
	Adopt  Verb = "adopt"
	// AcceptDisk needs the permission for all namespaces.
	AcceptDisk Verb = "accept-disk"
)

// Request has the arguments and flags of the command.
type Request struct {
	Verb Verb `json:"verb"`
	// Namespace is empty for all.
	Namespace string   `json:"namespace,omitempty"`
	Claims    []string `json:"claims,omitempty"`
	// From and To are names or IDs of Nomad clients.
	From      string `json:"from,omitempty"`
	To        string `json:"to,omitempty"`
	Apply     bool   `json:"apply,omitempty"`
	Force     bool   `json:"force,omitempty"`
	Live      bool   `json:"live,omitempty"`
	Overwrite bool   `json:"overwrite,omitempty"`
	// Volume is the handle of the data to adopt. With Replace, the claim may have other data.
	Volume  string `json:"volume,omitempty"`
	Replace bool   `json:"replace,omitempty"`
	// Found limits a list to the data without a PersistentVolume.
	Found bool `json:"found,omitempty"`
	// Timeout limits the wait for the pods of one [Step] to end.
	Timeout time.Duration `json:"timeout,omitempty"`
}

// Claim describes a local claim. It is also the output of `volume list -o json`.
type Claim struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Client    string `json:"client"`
	ClientID  string `json:"clientID"`
	Size      int64  `json:"sizeBytes"`
	// Used is nil if the agent has not answered.
	Used *int64   `json:"usedBytes,omitempty"`
	Pods []string `json:"pods,omitempty"`
	// Status says what keeps the claim busy, or what is wrong with it.
	Status string `json:"status,omitempty"`
}

// Step is a part of the plan of a move: claims that move together. Their pods are evicted.
type Step struct {
	Claims []Claim `json:"claims"`
	To     string  `json:"to,omitempty"`
	// Problem is why the step is impossible.
	Problem string `json:"problem,omitempty"`
}

// Progress is the state of a copy. Total is an estimate, or 0.
type Progress struct {
	Claim string `json:"claim"`
	Bytes int64  `json:"bytes"`
	Total int64  `json:"total,omitempty"`
}

// FormatBytes returns a text such as "1.5 GiB".
func FormatBytes(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	value, units := float64(n)/1024, "KMGTPE"
	for value >= 1024 {
		value, units = value/1024, units[1:]
	}
	return fmt.Sprintf("%.1f %ciB", value, units[0])
}
