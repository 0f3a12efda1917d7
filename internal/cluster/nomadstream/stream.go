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
	// Index must return the index that List would return now, with a small request. The first stream begins there.
	// Otherwise, Nomad would send all events that it has kept, and new ones would wait behind them.
	Index func(ctx context.Context) (uint64, error)
	// Begin is optional. It is called before each list and its stream, while neither List nor Handle runs.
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

	// from is the index at which the next stream begins.
	from uint64
	// backoff is the length of the last pause, and paused is its end.
	backoff time.Duration
	paused  time.Time
}

// Run follows Nomad until ctx ends. After a failure, it starts again.
func (f *Follower) Run(ctx context.Context) {
	for ctx.Err() == nil {
		var err error
		if f.from, err = f.read(ctx, f.Index); err == nil {
			break
		}
		f.pause(ctx, err)
	}
	for ctx.Err() == nil {
		f.round(ctx)
	}
}

// round lists beside a new stream, and then waits until the stream fails or is old.
func (f *Follower) round(ctx context.Context) {
	if f.Begin != nil {
		f.Begin()
	}
	first, listed := f.follow(ctx, 0), make(chan struct{})
	var index uint64
	var err error
	go func() { defer close(listed); index, err = f.read(ctx, f.List) }()
	s := f.keepOpen(ctx, first, listed)
	if err = cmp.Or(err, context.Cause(s)); err == nil {
		if f.report(nil); s == first { // otherwise, events can be missing between the streams
			timeutil.Sleep(s, cmp.Or(f.maxAge, defaultMaxAge))
			err = context.Cause(s)
		}
	}
	if err != nil {
		f.pause(ctx, err) // if only the list has failed, events still arrive
	}
	f.stop(s, index)
}

// keepOpen replaces each stream that ends before the list. It returns the last one.
func (f *Follower) keepOpen(ctx context.Context, s *stream, listed <-chan struct{}) *stream {
	for {
		select {
		case <-listed:
			return s
		case <-s.done:
		}
		// A short list needs no stream of its own: the next round is near.
		select {
		case <-listed:
			return s
		case <-time.After(backoffMin):
		}
		f.pause(ctx, context.Cause(s))
		f.stop(s, 0)
		s = f.follow(ctx, f.from)
	}
}

// pause reports a failure, and waits.
func (f *Follower) pause(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	if f.backoff = min(2*f.backoff, backoffMax); time.Since(f.paused) > backoffMax {
		f.backoff = backoffMin
	}
	f.report(err)
	f.Log.Debug("following Nomad failed, retrying", "error", err, "after", f.backoff)
	timeutil.Sleep(ctx, f.backoff)
	f.paused = time.Now()
}

// stop ends a stream, and notes where the next one begins. listed is the index of a list, or 0.
func (f *Follower) stop(s *stream, listed uint64) {
	s.end(nil)
	<-s.done
	f.from = cmp.Or(max(s.last, listed), f.from)
}

// stream is one request for events.
type stream struct {
	// Context ends with the stream, and has its error as the cause.
	context.Context
	end context.CancelCauseFunc
	// done is closed after the last call of Handle. last then has the index of that event.
	done chan struct{}
	last uint64
}

// follow opens a stream, and passes its events after an index to Handle in the background.
func (f *Follower) follow(ctx context.Context, after uint64) *stream {
	s := &stream{done: make(chan struct{})}
	s.Context, s.end = context.WithCancelCause(ctx)
	timeout := cmp.Or(f.heartbeatTimeout, defaultHeartbeatTimeout)
	watchdog := time.AfterFunc(timeout, func() { s.end(errors.New("read Nomad's event stream: no heartbeat")) })
	finish := func(err error) {
		watchdog.Stop()
		s.end(err)
		close(s.done)
	}
	body, err := f.open(s, f.from)
	if err != nil {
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
				if e.Index = cmp.Or(e.Index, batch.Index); e.Index > after {
					s.last = e.Index
					f.Handle(e)
				}
			}
		}
	}()
	return s
}

func (f *Follower) read(ctx context.Context, request func(context.Context) (uint64, error)) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(f.listTimeout, defaultListTimeout))
	defer cancel()
	return request(ctx)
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
