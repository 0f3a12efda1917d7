package nomadstream

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/nomad/api"

	"github.com/nomad-kubelet/nomad-kubelet/internal/base/timeutil"
)

const (
	// defaultHeartbeatTimeout is how long a stream can be silent before the Follower reconnects. Nomad sends a
	// heartbeat every 30 s (command/agent/event_endpoint.go).
	defaultHeartbeatTimeout = 75 * time.Second
	// defaultListTimeout limits a list request, in case the server has disappeared. The kernel's
	// TCP timeout is much longer.
	defaultListTimeout = 2 * time.Minute
	// defaultMaxAge is how long a stream is used before the Follower lists again. Nomad skips events without an error
	// if its buffer overflows, and a server that has lost the other servers keeps sending heartbeats.
	defaultMaxAge = 3 * time.Minute
	backoffMin    = 200 * time.Millisecond
	backoffMax    = 5 * time.Second
)

// Event is one event of the stream, like [api.Event]. Its methods decode the payload.
type Event struct {
	Topic      api.Topic
	Type       string
	Key        string
	Namespace  string
	FilterKeys []string
	Index      uint64
	Payload    json.RawMessage
}

// JobStub has the fields of a job that callers need. The rest can be large, and is not
// decoded.
type JobStub struct {
	ID, Name, Namespace      string
	Stop                     bool
	Meta                     map[string]string
	CreateIndex, ModifyIndex uint64
	// Deleted is true if the event reports the deletion of the job. Nomad sends such events from 1.8 on.
	Deleted bool `json:"-"`
}

type payload struct {
	Allocation *api.Allocation
	Evaluation *api.Evaluation
	Job        *JobStub
	Node       *api.Node
	Deleted    bool
}

func (e *Event) decode() (payload, error) {
	var p payload
	if err := json.Unmarshal(e.Payload, &p); err != nil {
		return p, fmt.Errorf("decode %s event %s: %w", e.Topic, e.Key, err)
	}
	return p, nil
}

// Allocation returns the allocation of an Allocation event. Its Job is nil.
func (e *Event) Allocation() (*api.Allocation, error) {
	p, err := e.decode()
	return p.Allocation, err
}

// Evaluation returns the evaluation of an Evaluation event.
func (e *Event) Evaluation() (*api.Evaluation, error) {
	p, err := e.decode()
	return p.Evaluation, err
}

// Job returns the job of a Job event.
func (e *Event) Job() (*JobStub, error) {
	p, err := e.decode()
	if p.Job != nil {
		p.Job.Deleted = p.Deleted || e.Type == "JobBatchDeregistered"
	}
	return p.Job, err
}

// Node returns the Nomad client of a Node event.
func (e *Event) Node() (*api.Node, error) {
	p, err := e.decode()
	return p.Node, err
}

// Follower keeps the caller's copy of Nomad's state up to date. It calls List to load the state, and then Handle
// for each event, both from one goroutine.
type Follower struct {
	Client    *api.Client
	Topics    map[api.Topic][]string
	Namespace string
	Log       hclog.Logger
	// List must reload the caller's copy of Nomad's state, and return the Nomad index of that state.
	List func(ctx context.Context) (index uint64, err error)
	// Handle must apply one event to the caller's copy of Nomad's state.
	Handle func(Event)
	// Health is optional. The Follower calls it with nil whenever the caller's copy is known to be up to date. It
	// calls Health with the error when List fails or the stream ends.
	Health func(error)

	// heartbeatTimeout, listTimeout and maxAge replace the defaults in tests.
	heartbeatTimeout, listTimeout, maxAge time.Duration
}

// Run calls List, and then passes Nomad's events to Handle. After a failure it starts again, until ctx ends.
func (f *Follower) Run(ctx context.Context) {
	backoff := backoffMin
	for ctx.Err() == nil {
		started := time.Now()
		err := f.once(ctx)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errOld) {
			continue
		}
		if f.Health != nil {
			f.Health(err)
		}
		if time.Since(started) > backoffMax {
			backoff = backoffMin
		}
		f.Log.Debug("event stream ended, listing again", "error", err, "after", backoff)
		timeutil.Sleep(ctx, backoff)
		backoff = min(2*backoff, backoffMax)
	}
}

// errOld ends a stream that has reached its maximum age.
var errOld = errors.New("the event stream is old")

// once calls List, and then reads one event stream until the stream ends. The error is never nil.
func (f *Follower) once(ctx context.Context) error {
	index, err := f.list(ctx)
	if err != nil {
		return err
	}
	timeout := cmp.Or(f.heartbeatTimeout, defaultHeartbeatTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, cmp.Or(f.maxAge, defaultMaxAge), errOld)
	defer cancel()
	watchdog := time.AfterFunc(timeout, cancel)
	defer watchdog.Stop()
	body, err := f.open(ctx, index)
	if err != nil {
		return fmt.Errorf("open Nomad's event stream: %w", err)
	}
	defer body.Close()
	dec := json.NewDecoder(body)
	f.healthy()
	for {
		var batch struct {
			Index  uint64
			Events []Event
		}
		if err := dec.Decode(&batch); errors.Is(context.Cause(ctx), errOld) {
			return errOld
		} else if err != nil {
			return fmt.Errorf("read Nomad's event stream: %w", err)
		}
		watchdog.Reset(timeout)
		for _, e := range batch.Events {
			// Handle only events that are newer than the result of List. The stream can begin with older events,
			// because Nomad does not always start at exactly the requested index.
			if e.Index > index || batch.Index > index {
				f.Handle(e)
			}
		}
		f.healthy()
	}
}

func (f *Follower) list(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(f.listTimeout, defaultListTimeout))
	defer cancel()
	return f.List(ctx)
}

func (f *Follower) healthy() {
	if f.Health != nil {
		f.Health(nil)
	}
}

func (f *Follower) open(ctx context.Context, index uint64) (io.ReadCloser, error) {
	if len(f.Topics) == 0 {
		return nil, errors.New("no topics")
	}
	params := url.Values{}
	for topic, keys := range f.Topics {
		for _, k := range keys {
			params.Add("topic", string(topic)+":"+k)
		}
	}
	params.Set("index", strconv.FormatUint(index, 10))
	q := (&api.QueryOptions{Namespace: f.Namespace}).WithContext(ctx)
	return f.Client.Raw().Response("/v1/event/stream?"+params.Encode(), q)
}
