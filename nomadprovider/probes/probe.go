package probes

import (
	"context"
	"time"
)

// Kind is the kind of a probe. The kubelet uses the same words in events.
type Kind string

// The kinds of probes.
const (
	Liveness  Kind = "Liveness"
	Readiness Kind = "Readiness"
	Startup   Kind = "Startup"
)

// Probe describes one probe of a running container. It is valid until the container exits.
type Probe struct {
	Container string `json:"container"`
	Kind      Kind   `json:"kind"`
	// Run identifies the running instance of the container. It changes with each restart.
	Run       string    `json:"run"`
	StartedAt time.Time `json:"startedAt"`

	InitialDelay     time.Duration `json:"initialDelay,omitempty"`
	Period           time.Duration `json:"period"`
	Timeout          time.Duration `json:"timeout"`
	SuccessThreshold int           `json:"successThreshold,omitempty"`
	FailureThreshold int           `json:"failureThreshold,omitempty"`

	// Known is the probe's last result since the container started, for example from before a restart of the agent, or
	// nil if there is none. If Known is not nil, the first attempt waits for the next multiple of the period.
	Known *bool `json:"known,omitempty"`

	Action Action `json:"action"`
}

// Action is what a probe does. Exactly one of the fields is set.
type Action struct {
	Exec []string `json:"exec,omitempty"`
	HTTP *HTTP    `json:"http,omitempty"`
	TCP  *TCP     `json:"tcp,omitempty"`
	GRPC *GRPC    `json:"grpc,omitempty"`
	// Broken is the reason why the probe cannot run, such as an unknown port name. Such a probe never succeeds.
	Broken string `json:"broken,omitempty"`
}

// HTTP is a GET request.
type HTTP struct {
	Scheme  string   `json:"scheme,omitempty"` // http or https, case-insensitive, http if empty
	Host    string   `json:"host"`
	Port    int      `json:"port"`
	Path    string   `json:"path,omitempty"`
	Headers []Header `json:"headers,omitempty"`
}

// Header is a header of a request. Several headers can have the same name.
type Header struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// TCP is an attempt to connect.
type TCP struct {
	Host string `json:"host"`
	Port int    `json:"port"`
}

// GRPC is a call of grpc.health.v1.Health/Check.
type GRPC struct {
	Host    string `json:"host"`
	Port    int    `json:"port"`
	Service string `json:"service,omitempty"`
}

// Outcome is the outcome of one attempt.
type Outcome string

// The outcomes.
const (
	Success Outcome = "success"
	// Warning is a success with a message for the user.
	Warning Outcome = "warning"
	Failure Outcome = "failure"
	// Unknown means that the attempt could not be made. It does not change the result.
	Unknown Outcome = "unknown"
)

// Prober makes one attempt. Probe must return soon after the probe times out or ctx ends. It returns an error if the
// attempt could not be made.
type Prober interface {
	Probe(ctx context.Context, p Probe) (outcome Outcome, output string, err error)
}

// Report describes an attempt that changed the result of the probe, or whose outcome is not [Success]. Other attempts
// are not reported.
type Report struct {
	Container string    `json:"container"`
	Kind      Kind      `json:"kind"`
	Run       string    `json:"run"`
	At        time.Time `json:"at"` // when the attempt began
	Outcome   Outcome   `json:"outcome"`
	Output    string    `json:"output,omitempty"` // at most MaxOutput bytes
	// Result is the new result of the probe, after applying its thresholds, or nil if this attempt did not change it.
	// The initial results are: alive, not ready, not started.
	Result *bool `json:"result,omitempty"`
}

// Attempt describes an attempt for metrics.
type Attempt struct {
	Container string        `json:"container"`
	Kind      Kind          `json:"kind"`
	Outcome   Outcome       `json:"outcome"`
	Took      time.Duration `json:"took"`
}

// MaxOutput is the maximum output of an attempt in bytes (pkg/probe/exec and pkg/probe/http, maxReadLength). The rest
// is dropped.
const MaxOutput = 10 << 10
