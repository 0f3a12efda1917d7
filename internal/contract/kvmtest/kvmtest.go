// Package kvmtest has what a Nomad client's metadata says about our test of KVM, and what the agent adds to the test.
package kvmtest

import (
	"context"
	"encoding/json"
)

// Meta is the key of the [Record]. Nomad leaves a key with this prefix out of a client's class.
const Meta = "unique.nomad_kubelet.kvm_test"

// A Record describes the last test of a client.
type Record struct {
	// Result is the accelerator that a test has stored, or empty. If the client has another one, an operator has set it.
	Result string `json:"result,omitempty"`
	// State is what [Agents.State] was at that test.
	State string `json:"state,omitempty"`
	// Error says why the result is not kvm. With Broken, it says why qemu has run no guest at all in the last test.
	Error  string `json:"error,omitempty"`
	Broken bool   `json:"broken,omitempty"`
}

// In returns the record in a client's metadata, or zero.
func In(meta map[string]string) (r Record) {
	if json.Unmarshal([]byte(meta[Meta]), &r) != nil {
		return Record{}
	}
	return r
}

// String returns the value for [Meta].
func (r Record) String() string {
	text, _ := json.Marshal(r) // it has only strings and a bool
	return string(text)
}

// Due reports whether a client needs a test. accelerator is that of its metadata.
func (r Record) Due(accelerator, state string) bool {
	return accelerator == "" || accelerator == r.Result && state != "" && state != r.State
}

// Task is the only task of the test's job.
const Task = "guest"

// OutputPath is the agent's route for [Agents.Output]. AllocationParam is the ID.
const OutputPath, AllocationParam = "/kvm-test", "allocation"

// Agents are those of the clients.
type Agents interface {
	// State returns a text that changes whenever a client's result may have. It is empty for an earlier release.
	// changed is closed when the answer for any client may be another.
	State(client string) (state string, connected bool, changed <-chan struct{})
	// Output returns the last errors that qemu has printed in an allocation of the test, or "".
	Output(ctx context.Context, client, allocation string) string
}
