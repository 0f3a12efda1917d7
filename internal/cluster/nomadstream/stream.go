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
	// defaultMaxAge is how long a stream is used after its list has ended. Nomad skips events without an error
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

// Follower keeps the caller's copy of Nomad's state up to date. List and Handle run at the same time, so that no event
// waits for a list. A [Journal] puts them in order.
type Follower struct {
	Client    *api.Client
	Topics    map[api.Topic][]string
	Namespace string
	Log       hclog.Logger
	// Begin is optional. It is called before each stream and its list, while neither List nor Handle runs.
	Begin func()
	// List must reload the caller's copy of Nomad's state, and return the Nomad index of that state.
	List func(ctx context.Context) (index uint64, err error)
	// Handle must apply one event to the caller's copy of Nomad's state. A stream can begin with old events.
	Handle func(Event)
	// Health is optional. The Follower calls it with nil whenever the caller's copy is known to be up to date. It
	// calls Health with the error when List fails or the stream ends.
	Health func(error)

	// heartbeatTimeout, listTimeout and maxAge replace the defaults in tests.
	heartbeatTimeout, listTimeout, maxAge time.Duration
}

// Run follows Nomad until ctx ends. After a failure, it starts again.
func (f *Follower) Run(ctx context.Context) {
	var from uint64
	for backoff := backoffMin; ctx.Err() == nil; {
		if f.Begin != nil {
			f.Begin()
		}
		started, s := time.Now(), f.follow(ctx, from)
		listed, err := f.serve(ctx, s)
		if time.Since(started) > backoffMax {
			backoff = backoffMin
		}
		if err != nil && ctx.Err() == nil {
			f.report(err)
			f.Log.Debug("following Nomad failed, starting again", "error", err, "after", backoff)
			timeutil.Sleep(ctx, backoff) // if only the list has failed, events still arrive
			backoff = min(2*backoff, backoffMax)
		}
		s.end(nil)
		<-s.done
		from = cmp.Or(max(s.last, listed), from)
	}
}

// stream is one request for events.
type stream struct {
	// Context ends with the stream, and has its error as the cause.
	context.Context
	end    context.CancelCauseFunc
	opened bool
	// done is closed after the last call of Handle. last then has the index of that event.
	done chan struct{}
	last uint64
}

// serve lists beside a stream, and then waits until the stream fails or is old. It returns the index of the list.
func (f *Follower) serve(ctx context.Context, s *stream) (uint64, error) {
	if s.opened {
		ctx = s // the next stream must not wait for this list, and needs its own
	}
	index, err := f.list(ctx)
	if err = cmp.Or(context.Cause(ctx), err, context.Cause(s)); err != nil {
		return index, err
	}
	f.report(nil)
	timeutil.Sleep(s, cmp.Or(f.maxAge, defaultMaxAge))
	return index, context.Cause(s)
}

// follow opens a stream, and passes its events to Handle in the background.
func (f *Follower) follow(ctx context.Context, from uint64) *stream {
	s := &stream{done: make(chan struct{})}
	s.Context, s.end = context.WithCancelCause(ctx)
	timeout := cmp.Or(f.heartbeatTimeout, defaultHeartbeatTimeout)
	watchdog := time.AfterFunc(timeout, func() { s.end(errors.New("read Nomad's event stream: no heartbeat")) })
	finish := func(err error) {
		watchdog.Stop()
		s.end(err)
		close(s.done)
	}
	body, err := f.open(s, from)
	if s.opened = err == nil; !s.opened {
		finish(fmt.Errorf("open Nomad's event stream: %w", err))
		return s
	}
	go func() {
		defer body.Close()
		for dec := json.NewDecoder(body); ; watchdog.Reset(timeout) {
			var batch struct {
				Index  uint64
				Events []Event
			}
			if err := dec.Decode(&batch); err != nil {
				finish(fmt.Errorf("read Nomad's event stream: %w", err))
				return
			}
			for _, e := range batch.Events {
				e.Index = cmp.Or(e.Index, batch.Index)
				s.last = e.Index
				f.Handle(e)
			}
		}
	}()
	return s
}

func (f *Follower) list(ctx context.Context) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(f.listTimeout, defaultListTimeout))
	defer cancel()
	return f.List(ctx)
}

func (f *Follower) report(err error) {
	if f.Health != nil {
		f.Health(err)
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
