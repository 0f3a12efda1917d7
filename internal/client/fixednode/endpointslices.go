package fixednode

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"time"

	"k8s.io/apimachinery/pkg/watch"
)

// recheckInterval is how often a watch looks for outdated shortcuts.
const recheckInterval = 3 * time.Second

// expired is the event that makes kube-proxy list the EndpointSlices again.
const expired = `{"type": "ERROR", "object": {"apiVersion": "v1", "kind": "Status", "status": "Failure", "code": 410,
	"reason": "Expired", "message": "an allocation on this client has a new address"}}`

// around returns a proxy for the list and the watch of all EndpointSlices. It asks for JSON, which it can change one
// object at a time. Protobuf begins with the length of the whole list, and that may not fit into the task's memory.
func (s *shortcuts) around(proxy httputil.ReverseProxy) http.Handler {
	forward := proxy.Rewrite
	proxy.Rewrite = func(r *httputil.ProxyRequest) {
		forward(r)
		r.Out.Header.Set("Accept", "application/json")
		r.Out.Header.Del("Accept-Encoding") // the transport then decompresses
	}
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.StatusCode != http.StatusOK {
			return nil
		}
		query, copyAll := r.Request.URL.Query(), s.copyList
		if query.Has("watch") {
			copyAll = s.copyEvents
		}
		if query.Has("sendInitialEvents") || !query.Has("watch") && !query.Has("continue") {
			s.forget()
		}
		original := r.Body
		changed, w := io.Pipe()
		go func() {
			defer original.Close()
			w.CloseWithError(copyAll(w, json.NewDecoder(original)))
		}()
		r.Body, r.ContentLength = changed, -1
		r.Header.Del("Content-Length")
		return nil
	}
	return &proxy
}

func (s *shortcuts) copyEvents(w io.Writer, in *json.Decoder) error {
	done := make(chan struct{})
	defer close(done)
	go s.expireWhenOutdated(w, done) // each event is one write, and a pipe does not mix writes
	for out := json.NewEncoder(w); ; {
		var event struct {
			Type   watch.EventType `json:"type"`
			Object json.RawMessage `json:"object"`
		}
		err := in.Decode(&event)
		if err == nil {
			event.Object, err = s.apply(event.Object, event.Type == watch.Deleted)
		}
		if err == nil {
			err = out.Encode(event)
		}
		if err != nil {
			return err
		}
	}
}

func (s *shortcuts) expireWhenOutdated(w io.Writer, done <-chan struct{}) {
	for !s.outdated() {
		select {
		case <-done:
			return
		case <-time.After(recheckInterval):
		}
	}
	_, _ = io.WriteString(w, expired) // if this watch has ended, the next one gets it
}

func (s *shortcuts) copyList(w io.Writer, in *json.Decoder) error {
	out := bufio.NewWriter(w) // Flush returns its first error
	if _, err := in.Token(); err != nil {
		return err
	}
	out.WriteString("{")
	for comma := ""; in.More(); comma = "," {
		key, err := in.Token()
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%s%q:", comma, key)
		var value json.RawMessage
		if key == "items" {
			err = s.copyItems(out, in)
		} else if err = in.Decode(&value); err == nil {
			out.Write(value)
		}
		if err != nil {
			return err
		}
	}
	return errors.Join(copyEnd(out, in), out.Flush())
}

func (s *shortcuts) copyItems(out *bufio.Writer, in *json.Decoder) error {
	if begin, err := in.Token(); begin == nil {
		out.WriteString("null")
		return err
	}
	out.WriteString("[")
	for comma := ""; in.More(); comma = "," {
		var item json.RawMessage
		err := in.Decode(&item)
		if err == nil {
			item, err = s.apply(item, false)
		}
		if err != nil {
			return err
		}
		out.WriteString(comma)
		out.Write(item)
	}
	return copyEnd(out, in)
}

// copyEnd copies a closing bracket. A list that was cut off must not look complete.
func copyEnd(out io.Writer, in *json.Decoder) error {
	end, err := in.Token()
	if err == nil {
		_, err = fmt.Fprint(out, end)
	}
	return err
}
